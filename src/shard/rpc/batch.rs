//! The statements of a transaction that travel together, with one call to each core. `fragment/batch.rs` runs them.

use super::{
    Router,
    calls::ChangeBatch,
    reads::last_leader,
    row_change::{RowStep, RowWriter},
};
use crate::{
    base::{
        ids::{Seat, TabletId},
        join::join_all,
        sqlstate::SqlState,
        value::Value,
        write::Write,
    },
    error::{Error, Result},
    txn::TableUses,
};

/// The statements of a batch that concern one tablet, in their order.
#[derive(Clone, Debug)]
pub struct BatchPart {
    pub tablet: TabletId,
    /// Its lock timeout is that of the first step. The others wait for no lock.
    pub writer: RowWriter,
    pub steps: Vec<BatchStep>,
}

/// A statement in a batch.
#[derive(Clone, Debug)]
pub struct BatchStep {
    pub statement: u32,
    pub tables: TableUses,
    pub action: BatchAction,
}

/// What a statement does at its tablet.
#[derive(Clone, Debug)]
pub enum BatchAction {
    Change(RowStep),
    Insert(Vec<Write>),
    /// Reads a user key at the snapshot.
    Read(Vec<u8>),
    ReadLatest(Vec<u8>),
    /// Changes the rows whose user keys begin with the step's key. If it is the only step of its call, its error fails the call, and
    /// the caller rolls the statement back.
    ChangePrefix(RowStep),
}

/// What a tablet has done with its part.
#[derive(Debug, Default)]
pub struct PartOutcome {
    /// Of the first steps.
    pub results: Vec<BatchResult>,
    /// The other steps have left no write and no lock.
    pub is_settled: bool,
}

/// The result of a step that has succeeded.
#[derive(Debug)]
pub enum BatchResult {
    /// It has changed or locked its row, and returns these values.
    Changed(Vec<Value>),
    /// The stored row, if there is one.
    Row(Option<Vec<u8>>),
    ChangedRows(ChangedRows),
}

/// The result of a change by a prefix of the key.
#[derive(Debug, Default)]
pub struct ChangedRows {
    pub count: u32,
    /// The values of RETURNING, row after row.
    pub returned: Vec<Value>,
}

impl BatchAction {
    /// Whether it takes a lock.
    pub fn locks(&self) -> bool {
        matches!(self, BatchAction::Change(_) | BatchAction::ChangePrefix(_) | BatchAction::Insert(_))
    }
}

impl BatchResult {
    /// The memory of its values.
    pub fn bytes(&self) -> usize {
        match self {
            BatchResult::Changed(values) | BatchResult::ChangedRows(ChangedRows { returned: values, .. }) => {
                values.iter().map(Value::heap_bytes).sum()
            }
            BatchResult::Row(row) => row.as_ref().map_or(0, Vec::len),
        }
    }
}

/// Whether an error has ended a wait for a lock. Its statement fails, and must not wait again.
pub fn ends_wait(error: &Error) -> bool {
    [SqlState::DEADLOCK_DETECTED, SqlState::LOCK_NOT_AVAILABLE].contains(&error.state())
}

/// Adds a step to the part of its tablet. `writer` is for a new part.
pub fn add_step(parts: &mut Vec<BatchPart>, tablet: TabletId, step: BatchStep, writer: impl FnOnce() -> RowWriter) {
    match parts.iter_mut().find(|part| part.tablet == tablet) {
        Some(part) => part.steps.push(step),
        None => parts.push(BatchPart { tablet, writer: writer(), steps: vec![step] }),
    }
}

/// Runs all parts at the same time. The tablets of a call that has failed are left out, unless its error [`ends_wait`].
pub async fn run_parts(router: &Router, parts: Vec<BatchPart>) -> Result<Vec<(TabletId, PartOutcome)>> {
    let mut groups: Vec<(Option<Seat>, Vec<BatchPart>)> = Vec::new();
    for part in parts {
        let seat = last_leader(router, part.tablet);
        match groups.iter_mut().find(|(known, _)| seat.is_some() && *known == seat) {
            Some((_, group)) => group.push(part),
            None => groups.push((seat, vec![part])),
        }
    }
    // This core runs its own statements while the others run theirs.
    groups.sort_by_key(|(seat, _)| *seat == Some(Seat { node: router.node(), core: router.core() }));
    let calls = groups.into_iter().map(|(_, parts)| Box::pin(call_core(router, parts)));
    let mut outcomes = Vec::new();
    for reply in join_all(calls.collect()).await {
        match reply {
            Ok(of_core) => outcomes.extend(of_core),
            Err(error) if ends_wait(&error) => return Err(error),
            Err(_) => {}
        }
    }
    Ok(outcomes)
}

async fn call_core(router: &Router, parts: Vec<BatchPart>) -> Result<Vec<(TabletId, PartOutcome)>> {
    let tablets = Vec::from_iter(parts.iter().map(|part| part.tablet));
    let outcomes = router.call(tablets[0], ChangeBatch { parts }).await?;
    Ok(tablets.into_iter().zip(outcomes).collect())
}
