//! Which replicas to look after: a core may have thousands, of which nearly all sleep, and these must cost next to nothing.
//!
//! A replica is looked after each time as long as its group is awake, its transactions hold something, or its tree has work left.
//! The others have their turn one after the other, so that nothing is forgotten for ever.

use super::{Inner, Replica, Replicas};
use crate::{base::ids::TabletId, txn::Transactions};
use std::{collections::BTreeMap, ops::Bound, rc::Rc};

/// Sleeping replicas are looked after every so many times.
pub(super) const TURNS: usize = 8;

/// How far somebody has come who looks after sleeping replicas in turn.
#[derive(Default)]
pub struct Turn {
    /// How many of [`TURNS`] are over.
    round: usize,
    /// The last replica that was looked after.
    after: Option<TabletId>,
}

impl Replicas {
    /// See the module.
    pub fn due(&self, turn: &mut Turn) -> Vec<Rc<Replica>> {
        let in_turn = self.in_turn(turn).into_iter().map(|replica| (replica.tablet, replica));
        let mut due: BTreeMap<TabletId, Rc<Replica>> = in_turn.collect();
        for replica in self.0.awake.borrow().iter() {
            if !replica.group.borrow().is_asleep() && self.0.keeps(replica) {
                due.insert(replica.tablet, replica.clone());
            }
        }
        // They may be busy for longer than they are awake.
        due.values().filter(|replica| replica.is_busy()).for_each(|replica| self.0.note_use(replica));
        self.0.used.borrow_mut().retain(|replica| {
            let is_used = self.0.keeps(replica) && replica.is_busy();
            replica.is_used.set(is_used);
            if is_used {
                due.insert(replica.tablet, replica.clone());
            }
            is_used
        });
        due.into_values().collect()
    }

    /// The next part of all replicas.
    fn in_turn(&self, turn: &mut Turn) -> Vec<Rc<Replica>> {
        let by_tablet = self.0.by_tablet.borrow();
        let (all, round) = (by_tablet.len(), turn.round);
        let is_last = round + 1 == TURNS;
        // Some may have come since the first round.
        let count = if is_last { all } else { all * (round + 1) / TURNS - all * round / TURNS };
        let from = turn.after.map_or(Bound::Unbounded, Bound::Excluded);
        let part = by_tablet.range((from, Bound::Unbounded)).take(count);
        let part: Vec<Rc<Replica>> = part.map(|(_, replica)| replica.clone()).collect();
        *turn = match is_last {
            true => Turn::default(),
            false => Turn { round: round + 1, after: part.last().map(|last| last.tablet).or(turn.after) },
        };
        part
    }

    /// The transactions of a tablet, if it is led here, for somebody who may leave something there.
    pub fn use_transactions(&self, tablet: TabletId) -> Option<Transactions> {
        if let Some((followed, _)) = tablet.as_follower() {
            if self.is_pinned(followed) {
                return self.reader(followed);
            }
            return self.replica(followed)?.closed_reader(self);
        }
        let (replica, transactions) = self.leading(tablet)?;
        self.0.note_use(&replica);
        Some(transactions)
    }
}

impl Inner {
    fn note_use(&self, replica: &Rc<Replica>) {
        if !replica.is_used.replace(true) {
            self.used.borrow_mut().push(replica.clone());
        }
    }
}
