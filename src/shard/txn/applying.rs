//! Log records on their way into the tree, in log order.
//!
//! The tree is told, with everything that is applied, up to where the log is applied *without a gap*; what it has flushed
//! it may then ask the log to forget. So commits are applied in the order of their records, when those are durable.
//! Records that have nothing to apply then, or were applied before, only move the mark.
//!
//! While the device is busy with a batch of the core's own log, its commits are *entered*: put into the tree, where nobody sees
//! them yet, for whoever reads at their time waits for their gates.

use super::pending::{Pending, PendingNumber};
use crate::{
    base::time::Timestamp,
    storage::{log::LogPosition, lsm::DeletedRange},
};
use std::{collections::VecDeque, rc::Rc};

/// User keys with their new values; `None` where the key is deleted.
pub type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// What to do when a record is durable.
pub enum Work {
    /// Nothing but to move the mark.
    Nothing,
    /// Apply a commit, unless that is done, then let go of its pending keys.
    Commit { pending: Rc<Pending>, number: PendingNumber, versions: Vec<Timestamp>, is_entered: bool },
    /// The same of one that deletes a range of keys first.
    DeleteRange { range: Rc<DeletedRange>, pending: Rc<Pending>, number: PendingNumber },
}

/// The queue.
#[derive(Default)]
pub struct Applying {
    records: VecDeque<(LogPosition, Work)>,
    /// So many of them, from the front on, were looked at by `enter`.
    entered: usize,
    /// Everything before is applied, and durable.
    applied: LogPosition,
}

impl Applying {
    /// Starts with everything up to `applied` done.
    pub fn new(applied: LogPosition) -> Applying {
        Applying { records: VecDeque::new(), entered: 0, applied }
    }

    /// Adds the record that was just appended and ends at `end`.
    pub fn push(&mut self, end: LogPosition, work: Work) {
        debug_assert!(self.records.back().is_none_or(|(before, _)| *before < end), "records are added in log order");
        self.records.push_back((end, work));
    }

    /// The same for a record that was applied before it is durable. Such records come by the thousand, so neighbours share an
    /// entry, and the mark moves over them together.
    pub fn push_applied(&mut self, end: LogPosition) {
        const NEIGHBOURS_BYTES: u64 = 64 << 10;
        let is_near = |before: &LogPosition| before.0 / NEIGHBOURS_BYTES == end.0 / NEIGHBOURS_BYTES;
        match self.records.back_mut() {
            Some((before, Work::Nothing)) if is_near(before) => *before = end,
            _ => self.push(end, Work::Nothing),
        }
    }

    /// Takes the next record off, if it is durable, and moves the mark behind it: the caller applies it at once.
    pub fn pop(&mut self, durable: LogPosition) -> Option<(LogPosition, Work)> {
        self.records.front().filter(|(end, _)| *end <= durable)?;
        let (end, work) = self.records.pop_front()?;
        self.entered = self.entered.saturating_sub(1);
        self.applied = end;
        Some((end, work))
    }

    /// Gives `put` the commits up to `end` that are not in the tree, to put them there.
    pub fn enter(&mut self, end: LogPosition, mut put: impl FnMut(Timestamp, &Changes)) {
        while let Some((_, work)) = self.records.get_mut(self.entered).filter(|(record_end, _)| *record_end <= end) {
            self.entered += 1;
            if let Work::Commit { pending, is_entered, .. } = work {
                *is_entered = true;
                put(pending.proposed, &pending.changes);
            }
        }
    }

    /// Everything before is applied.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// Whether the mark is behind all records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// How many records wait.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.records.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_moves_only_over_durable_records() {
        let mut applying = Applying::new(LogPosition(10));
        applying.push(LogPosition(20), Work::Nothing);
        applying.push(LogPosition(30), Work::Nothing);
        assert!(applying.pop(LogPosition(19)).is_none());
        assert_eq!(applying.applied(), LogPosition(10));
        assert_eq!(applying.pop(LogPosition(29)).unwrap().0, LogPosition(20));
        assert!(applying.pop(LogPosition(29)).is_none());
        assert_eq!((applying.applied(), applying.len()), (LogPosition(20), 1));
    }

    #[test]
    fn commits_are_entered_once_and_in_order() {
        let changes = |name: u8| vec![(vec![name], None)];
        let commit = |name: u8| {
            let pending = Rc::new(Pending::new(Timestamp(name.into()), changes(name)));
            Work::Commit { pending, number: PendingNumber::default(), versions: Vec::new(), is_entered: false }
        };
        let mut applying = Applying::new(LogPosition(10));
        applying.push(LogPosition(20), commit(2));
        applying.push(LogPosition(30), Work::Nothing);
        applying.push(LogPosition(40), commit(4));
        let enter = |applying: &mut Applying, end| {
            let mut entered = Vec::new();
            applying.enter(LogPosition(end), |at, changes| entered.push((at.0 as u8, changes.clone())));
            entered
        };
        assert_eq!(enter(&mut applying, 19), []);
        assert_eq!(enter(&mut applying, 39), [(2, changes(2))]);
        assert_eq!(enter(&mut applying, 39), []);
        let is_entered = |popped: Option<(LogPosition, Work)>| match popped {
            Some((end, Work::Commit { pending, is_entered, .. })) => {
                let (at, left) = (pending.proposed, pending.changes.clone());
                assert_eq!((end.0, left), (at.0 * 10, changes(at.0 as u8)));
                is_entered
            }
            _ => panic!("a commit was to come"),
        };
        assert!(is_entered(applying.pop(LogPosition(20))));
        assert_eq!(enter(&mut applying, 40), [(4, changes(4))]);
        applying.push(LogPosition(50), commit(5));
        assert!(applying.pop(LogPosition(30)).is_some());
        assert!(is_entered(applying.pop(LogPosition(50))));
        assert!(!is_entered(applying.pop(LogPosition(50))));
        assert_eq!(enter(&mut applying, 50), []);
    }
}
