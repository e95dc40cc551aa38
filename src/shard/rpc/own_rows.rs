//! The last rows that a transaction has changed by key, kept at its coordinator so that reading them takes no call.
//!
//! A tablet answers such a read from the transaction's buffer, whatever the snapshot. So a copy is right until the transaction writes
//! the row again or rolls it back:
//! - Every write has a new statement number. The copies cover an unbroken run of statements that have each reported their only row,
//!   and serve no reader that sees a later statement.
//! - Any rollback of statements drops them (`registry.rs`).
//!
//! If the tablet has lost the transaction meanwhile, the read still shows the transaction's own write, and the commit fails.

use std::collections::VecDeque;

/// The longest row that a tablet sends back.
pub const OWN_ROW_BYTES_MAX: usize = 512;
const ROWS_MAX: usize = 8;

/// A row as a statement has left it.
pub struct OwnRow {
    pub statement: u32,
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

/// The rows of consecutive statements, oldest first.
#[derive(Default)]
pub(super) struct OwnRows(VecDeque<OwnRow>);

impl OwnRows {
    pub fn add(&mut self, row: OwnRow) {
        if self.0.back().is_some_and(|last| last.statement + 1 != row.statement) {
            self.0.clear();
        } else if self.0.len() == ROWS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(row);
    }

    /// The value for a reader that sees the statements before `statement`.
    pub fn get(&self, key: &[u8], statement: u32) -> Option<&[u8]> {
        self.0.back().filter(|last| statement <= last.statement + 1)?;
        self.0.iter().rfind(|row| row.statement < statement && row.key == key).map(|row| &row.value[..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_serves_only_readers_whose_last_writes_are_all_known() {
        let row = |statement: u32, key| OwnRow { statement, key: vec![key], value: vec![statement as u8] };
        let seen = |rows: &OwnRows, key, statement| rows.get(&[key], statement).map(|value| value[0]);
        let mut rows = OwnRows::default();
        [row(1, 7), row(2, 8), row(3, 7)].into_iter().for_each(|row| rows.add(row));
        assert_eq!([1, 2, 3, 4, 5].map(|reader| seen(&rows, 7, reader)), [None, Some(1), Some(1), Some(3), None]);
        rows.add(row(5, 8));
        assert_eq!([seen(&rows, 7, 6), seen(&rows, 8, 6)], [None, Some(5)]);
        (6..30).for_each(|statement| rows.add(row(statement, 9)));
        assert_eq!(rows.0.len(), ROWS_MAX);
    }
}
