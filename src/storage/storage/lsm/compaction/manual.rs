//! Compaction of a key range on request: by VACUUM, or because the range is full of dead entries.
//!
//! A request passes through the levels once, from the top, so it ends however much is written meanwhile. Below level 0 each step
//! merges one SSTable with those that it overlaps further down, or rewrites it if nothing is there and it holds garbage.

use super::pick::{Choice, Reason, close_over_older, numbers, overlapping};
use crate::{
    base::ids::StorageId,
    error::Result,
    storage::lsm::{
        manifest::edit::{LEVELS, State, TableMeta},
        retention::Gone,
    },
};
use std::cell::{Cell, RefCell};

/// A key range to compact, and how far that has come.
pub struct Request {
    /// The first and the last key.
    start: Vec<u8>,
    end: Vec<u8>,
    /// Tables from this number on were written after the request, so rewriting them gains nothing.
    first_new_table: u64,
    level: Cell<usize>,
    /// The last key of the last table that was taken from `level`.
    passed: RefCell<Option<Vec<u8>>>,
    /// Set when it is over.
    pub outcome: RefCell<Option<Result<()>>>,
}

impl Request {
    pub fn new(start: &[u8], end: &[u8], first_new_table: u64) -> Request {
        let (level, passed, outcome) = Default::default();
        Request { start: start.to_vec(), end: end.to_vec(), first_new_table, level, passed, outcome }
    }

    /// The next compaction; `None` when there is none left.
    pub fn next_step(&self, state: &State, gone: &Gone) -> Option<Choice> {
        if self.level.get() == 0 {
            self.level.set(1);
            if let Some(choice) = self.level_zero(state) {
                return Some(choice);
            }
        }
        while self.level.get() < LEVELS {
            let (level, passed) = (self.level.get(), self.passed.take());
            let mut in_range = overlapping(state, level, &self.start, &self.end).iter();
            let Some(table) = in_range.find(|table| passed.as_deref() < Some(table.largest())) else {
                self.level.set(level + 1);
                continue;
            };
            self.passed.replace(Some(table.largest().to_vec()));
            let mut inputs = vec![(level, table.number)];
            let below = |target| (target, overlapping(state, target, table.smallest(), table.largest()));
            if let Some((target, below)) = (level + 1..LEVELS).map(below).find(|(_, below)| !below.is_empty()) {
                inputs.extend(numbers(target, below));
                return Some(Choice { reason: Reason::Hidden, inputs, target: Some(target), is_move: false });
            }
            if table.number < self.first_new_table && may_have_garbage(state, table, gone) {
                return Some(Choice { reason: Reason::Rewrite, inputs, target: Some(level), is_move: false });
            }
        }
        None
    }

    /// Merges the tables of level 0 that touch the range into level 1, with the older ones under them.
    fn level_zero(&self, state: &State) -> Option<Choice> {
        let zero: Vec<&TableMeta> = state.levels[0].iter().collect();
        let mut taken: Vec<_> = zero.iter().copied().filter(|table| table.overlaps(&self.start, &self.end)).collect();
        close_over_older(&zero, &mut taken);
        let smallest = taken.iter().map(|table| table.smallest()).min()?;
        let largest = taken.iter().map(|table| table.largest()).max()?;
        taken.sort_by_key(|table| std::cmp::Reverse(table.number));
        let mut inputs = numbers(0, taken);
        inputs.extend(numbers(1, overlapping(state, 1, smallest, largest)));
        Some(Choice { reason: Reason::Depth, inputs, target: Some(1), is_move: false })
    }
}

fn may_have_garbage(state: &State, table: &TableMeta, gone: &Gone) -> bool {
    let properties = &table.properties;
    let has = |storage| properties.storages.contains(storage);
    properties.superseded + properties.tombstones > 0
        || has(&StorageId::JOURNAL)
        || !table.provisionals().is_empty()
        || state.deleted.iter().any(|range| table.may_have(range))
        || gone.storages.iter().any(has)
        || gone.indexes.iter().any(|(storage, _)| has(storage))
}
