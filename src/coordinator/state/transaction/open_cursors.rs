//! What the open cursors of a transaction need from its later statements: their tables keep their definitions, and `WHERE CURRENT OF`
//! finds a row that has left its key.
//!
//! A stored row has no identity besides its primary key. So while a cursor may be asked for its row, the write pipeline records each
//! key that the transaction deletes or changes in that table.

use crate::{
    base::{ids::TableId, sqlstate::SqlState},
    error::{Error, Result},
    sql::execute::memory::{Budget, Held},
};
use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
};

/// What it takes to record a move, besides its keys.
pub const MOVE_BYTES: usize = 128;
/// The part of the statement memory that the moves of one transaction may take.
const BUDGET_PART: usize = 4;

/// Owned by a cursor, which counts as open until it drops this.
pub struct CursorUse {
    tables: Vec<TableId>,
    /// The tables whose rows `WHERE CURRENT OF` may ask for.
    followed: Vec<TableId>,
    /// The last statement whose writes the cursor sees.
    pub statement: u32,
    /// The transaction was not READ ONLY when the cursor was opened. As in PostgreSQL, a later change does not concern it.
    pub may_lock: bool,
}

/// A user key, and the statement that took a row away from it.
type Departure = (Vec<u8>, u32);

/// The open cursors of one transaction, and the deletes and key changes that it has made under them.
#[derive(Default)]
pub struct OpenCursors {
    uses: Vec<Weak<CursorUse>>,
    /// The new keys; `None` for a deleted row.
    moves: BTreeMap<Departure, Option<Vec<u8>>>,
    /// No move is from a later statement.
    last_move: u32,
    /// The moves up to this statement were dropped for lack of memory.
    forgotten: u32,
    held: Option<Held>,
}

impl OpenCursors {
    /// Registers a cursor that sees the writes up to `statement`.
    pub fn open(
        &mut self,
        tables: Vec<TableId>,
        followed: Vec<TableId>,
        statement: u32,
        may_lock: bool,
    ) -> Rc<CursorUse> {
        self.uses.retain(|cursor| cursor.strong_count() > 0);
        if self.iter().all(|cursor| cursor.followed.is_empty()) {
            (self.moves, self.held) = (BTreeMap::new(), None);
        }
        let cursor = Rc::new(CursorUse { tables, followed, statement, may_lock });
        self.uses.push(Rc::downgrade(&cursor));
        cursor
    }

    fn iter(&self) -> impl Iterator<Item = Rc<CursorUse>> {
        self.uses.iter().filter_map(Weak::upgrade)
    }

    /// Whether no cursor is open.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.uses.iter().all(|cursor| cursor.strong_count() == 0)
    }

    /// False for a cursor WITH HOLD of an earlier transaction.
    pub fn contains(&self, cursor: &Rc<CursorUse>) -> bool {
        self.iter().any(|other| Rc::ptr_eq(&other, cursor))
    }

    /// The tables that the cursors read.
    pub fn tables(&self) -> Vec<TableId> {
        self.iter().flat_map(|cursor| cursor.tables.clone()).collect()
    }

    /// Whether the moves of a table's rows must be recorded.
    pub fn follows(&self, table: TableId) -> bool {
        self.iter().any(|cursor| cursor.statement >= self.forgotten && cursor.followed.contains(&table))
    }

    /// Records that a statement has deleted a row or changed its key. Most cursors never ask, so a lack of memory fails only those that do.
    pub fn note_move(&mut self, statement: u32, from: &[u8], to: Option<Vec<u8>>, budget: &Budget) {
        if statement <= self.forgotten {
            return;
        }
        let held = self.held.get_or_insert_with(|| budget.hold(0));
        let bytes = MOVE_BYTES + from.len() + to.as_ref().map_or(0, Vec::len);
        if held.grow(bytes).is_err() || held.bytes() > budget.limit() / BUDGET_PART {
            (self.moves, self.held, self.forgotten) = (BTreeMap::new(), None, statement);
            return;
        }
        self.moves.insert((from.to_vec(), statement), to);
        self.last_move = statement;
    }

    /// Forgets the moves of the statements from `first` on, which were rolled back.
    pub fn discard_from(&mut self, first: u32) {
        if self.last_move >= first {
            self.moves.retain(|(_, statement), _| *statement < first);
            self.last_move = first.saturating_sub(1);
        }
    }

    /// The present key of the row that a cursor has read at `key`; `None` if the transaction has deleted the row.
    pub fn present_key(&self, cursor: &CursorUse, mut key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        if cursor.statement < self.forgotten {
            let message = "too many rows were deleted or given new keys for WHERE CURRENT OF to find its row";
            return Err(Error::new(SqlState::OUT_OF_MEMORY, message).with_hint("Name the row by its primary key."));
        }
        // A statement moves a row once. What it moves away from the new key is another row.
        let mut after = cursor.statement;
        while let Some(((from, statement), to)) = self.moves.range((key.clone(), after + 1)..).next()
            && *from == key
        {
            let Some(to) = to else { return Ok(None) };
            (key, after) = (to.clone(), *statement);
        }
        Ok(Some(key))
    }
}
