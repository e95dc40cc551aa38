//! The host calls by which a locking clause locks many rows at once.

use super::{
    bytea,
    locks::{TransactionCall, ask, locked_table},
};
use crate::{
    base::{
        batch::Batch,
        ids::TableId,
        lock_mode::{LockWait, RowLockMode},
        value::Value,
    },
    error::Result,
    sql::expr::Expr,
};
use std::{cell::RefCell, collections::VecDeque, rc::Rc};

/// How the rows of one item of FROM are locked.
#[derive(Clone, Copy, Debug)]
pub struct Clause {
    pub table: TableId,
    pub mode: RowLockMode,
    pub wait: LockWait,
    /// The column with their keys.
    position: usize,
}

impl Clause {
    /// Reads a condition made by [`row_lock`](super::locks::row_lock).
    pub fn of(condition: &Expr) -> Option<Clause> {
        let (table, Expr::Call { arguments, .. }) = (locked_table(condition)?, condition) else { return None };
        let [Expr::Column { position, .. }, _, mode, wait] = &arguments[..] else { return None };
        let number = |expr: &Expr| match expr {
            Expr::Literal { value: Value::Int8(number), .. } => Some(*number as usize),
            _ => None,
        };
        let (mode, wait) = (*RowLockMode::ALL.get(number(mode)?)?, *LockWait::ALL.get(number(wait)?)?);
        Some(Clause { table, mode, wait, position: *position })
    }

    /// `None` where an outer join has no row of the table.
    pub(crate) fn key_of(self, batch: &Batch, row: usize) -> Result<Option<Vec<u8>>> {
        match batch.columns[self.position].value(row) {
            Value::Null => Ok(None),
            key => Ok(Some(bytea(&[key], 0)?.to_vec())),
        }
    }
}

/// A clause with a key for each row.
pub type ClauseKeys = (Clause, Vec<Option<Vec<u8>>>);

/// Rows to lock, in their order.
#[derive(Debug)]
pub struct LockBatch {
    pub keys: Vec<ClauseKeys>,
    pub rows: usize,
    /// No more may be locked. The further rows stand in for skipped ones.
    pub wanted: usize,
}

/// What became of the first rows of a [`LockBatch`]. The others have no new lock.
#[derive(Debug, Default)]
pub struct Verdicts {
    /// False for a skipped row.
    pub is_granted: VecDeque<bool>,
    /// The next row must be locked by itself, which may wait or fail.
    pub is_next_alone: bool,
    /// The rows must come out one at a time, each after a [`TransactionCall::ReturnRow`].
    pub is_for_cursor: bool,
}

impl LockBatch {
    pub(crate) fn ask(self) -> Result<Verdicts> {
        let verdicts = Rc::new(RefCell::new(Verdicts::default()));
        ask(TransactionCall::LockRows(Box::new(self), verdicts.clone()))?;
        Ok(verdicts.take())
    }
}

/// Tells a cursor the keys of the one row in this batch. False if it skips the row.
pub(crate) fn return_row(clauses: &[Clause], row: &Batch) -> Result<bool> {
    let mut keys = Vec::with_capacity(clauses.len());
    for clause in clauses {
        keys.extend(clause.key_of(row, 0)?.map(|key| (clause.table, key)));
    }
    ask(TransactionCall::ReturnRow(keys)).map(|answer| matches!(answer, Value::Bool(true)))
}
