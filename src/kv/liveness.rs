//! The liveness of the nodes that have transactions open on this core.
//!
//! A transaction keeps its locks until its coordinator ends it. A dead node never will, and the messages of one that was cut off may
//! be lost. So each core records since when it has heard from each node without a break, and aborts that node's transactions that
//! were last used before. Raft alone makes every node send something several times a second.

use crate::base::{
    ids::{NodeId, ShardId, TransactionId},
    time::Timestamp,
};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};

/// After so much silence a node's transactions count as orphaned.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// What this core has heard from each node.
#[derive(Default)]
pub(super) struct Liveness(RefCell<BTreeMap<NodeId, Life>>);

#[derive(Default)]
struct Life {
    /// What each of its cores has drawn at its last start, and how many starts of it were heard of.
    boots: BTreeMap<ShardId, (u64, u32)>,
    /// The most starts of a core: the node's.
    starts: u32,
    /// Heard without a break from here on, and up to here.
    since: Duration,
    last: Duration,
}

impl Liveness {
    /// A core of a node has said something. Tells whether it is the first sign of a start of the node after others.
    pub fn note(&self, (node, core): (NodeId, ShardId), boot: u64, now: Duration) -> bool {
        let mut lives = self.0.borrow_mut();
        // The first contact is no break: transactions of the node that are here already were handed over by another leader.
        let life = lives.entry(node).or_insert_with(|| Life { last: now, ..Life::default() });
        let (known, starts) = life.boots.entry(core).or_insert((boot, 0));
        if *known != boot {
            (*known, *starts) = (boot, *starts + 1);
        }
        // The other cores of a node that has started again are heard later, when sessions of this one are at work.
        let has_restarted = *starts > life.starts;
        if has_restarted || now.saturating_sub(life.last) > SILENCE_MAX {
            (life.starts, life.since) = (life.starts.max(*starts), now);
        }
        life.last = now;
        has_restarted
    }

    /// Whether a transaction's session is gone, that has last used it here at some time.
    pub fn has_left(&self, transaction: TransactionId, used: Duration, now: Duration) -> bool {
        let lives = self.0.borrow();
        let life = lives.get(&NodeId(Timestamp(transaction.0).node()));
        // What is given up after a silence and could not be ended is given up again after another one.
        let silent = |life: &Life| now.saturating_sub(life.last.max(used)) > SILENCE_MAX;
        life.is_some_and(|life| used < life.since || silent(life))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_leave_with_their_node_or_after_a_silence() {
        let (heard, at) = (Liveness::default(), Duration::from_secs);
        let (theirs, own) = (TransactionId((5 * Timestamp::STEP) | 2), TransactionId((5 * Timestamp::STEP) | 1));
        assert!(!heard.has_left(theirs, at(1), at(100)), "nothing is known of it");
        let (first, second) = ((NodeId(2), ShardId(0)), (NodeId(2), ShardId(1)));
        for time in 10..20 {
            heard.note(first, 7, at(time));
            heard.note(second, 8, at(time));
        }
        assert!(!heard.has_left(theirs, at(11), at(19)) && !heard.has_left(own, at(1), at(19)));
        // It is silent, and then goes on: what it had open is over, what it opens is not.
        assert!(!heard.has_left(theirs, at(11), at(21)) && heard.has_left(theirs, at(11), at(22)));
        assert!(
            !heard.has_left(theirs, at(22), at(24)) && heard.has_left(theirs, at(22), at(25)),
            "once is not enough"
        );
        heard.note(first, 7, at(30));
        assert!(heard.has_left(theirs, at(11), at(30)) && !heard.has_left(theirs, at(30), at(30)));
        // It has started again, however quickly.
        assert!(heard.note(second, 9, at(31)), "a restart");
        assert!(heard.has_left(theirs, at(30), at(31)) && !heard.has_left(theirs, at(31), at(31)));
        assert!(!heard.note(first, 10, at(32)), "which is told once");
        assert!(!heard.has_left(theirs, at(31), at(32)), "it is the same start");
        heard.note(first, 11, at(33));
        assert!(heard.has_left(theirs, at(32), at(33)));
    }
}
