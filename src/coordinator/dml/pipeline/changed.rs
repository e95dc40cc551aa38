//! The rows that one part of a statement has updated or deleted, and that its other parts skip.
//!
//! Their keys are remembered, because reading a row again does not tell a part's change from a routine's. Once the keys take too
//! much memory the rows are read again after all, and only updates that leave a row as it was are remembered.

use super::rows::Row;
use crate::{
    error::Result,
    sql::{
        execute::memory::{Budget, Held},
        modify::Layout,
    },
};
use std::collections::BTreeSet;

/// What it takes to remember a row, besides its key.
pub const REMEMBERED_BYTES: usize = 64;
/// The part of a core's statement memory up to which all keys are remembered.
const BUDGET_PART: usize = 8;

pub struct ChangedRows {
    keys: BTreeSet<Vec<u8>>,
    held: Held,
    complete_bytes_max: usize,
}

impl ChangedRows {
    pub fn new(budget: &Budget) -> ChangedRows {
        ChangedRows { keys: BTreeSet::new(), held: budget.hold(0), complete_bytes_max: budget.limit() / BUDGET_PART }
    }

    /// Whether [`ChangedRows::contains`] knows all rows.
    pub fn is_complete(&self) -> bool {
        self.held.bytes() <= self.complete_bytes_max
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    /// Takes the rows that a part has written.
    pub fn add(&mut self, layout: &Layout<'_>, rows: &[Row]) -> Result<()> {
        for row in rows.iter().filter(|row| !row.key.is_empty()) {
            if self.is_complete() || !row.new.is_empty() && layout.encode(&row.old) == layout.encode(&row.new) {
                self.held.grow(row.key.len() + REMEMBERED_BYTES)?;
                self.keys.insert(row.key.clone());
            }
        }
        Ok(())
    }
}
