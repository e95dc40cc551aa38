//! The parts of the calls that run a write program at a row's tablet.
//!
//! Cores of one node share the program. Another node gets its id, which is a hash of its contents. A core that does not know the id
//! refuses the call without effect, and the caller repeats the call with the whole program.

use crate::{
    base::{ids::TransactionId, sqlstate::SqlState, time::Timestamp, value::Value, write::Write},
    error::Error,
    sql::program::change::{Applied, CompiledChange},
    tablet::raft::FollowerTerm,
    txn::{ReadView, TableUses},
};
use std::{sync::Arc, time::Duration};

const UNKNOWN: &str = "the row program is not known on this core";

/// How a call names its program.
#[derive(Clone, Debug)]
pub enum ChangeRef {
    /// It arrives at another node as [`ChangeRef::Id`].
    Shared(Arc<CompiledChange>),
    Id([u8; 16]),
    /// The receiver keeps it under its id.
    Whole(Arc<CompiledChange>),
}

/// One run of a program.
#[derive(Clone, Debug)]
pub struct RowStep {
    pub change: ChangeRef,
    /// The row's user key.
    pub key: Vec<u8>,
    pub arguments: Vec<Value>,
}

/// The statement of an open transaction that runs a step.
#[derive(Clone, Debug)]
pub struct RowWriter {
    pub transaction: TransactionId,
    /// Its statement number is the writer's.
    pub view: ReadView,
    pub tables: TableUses,
    pub lock_timeout: Option<Duration>,
    /// See [`Modify::may_move`](super::Modify::may_move).
    pub may_move: bool,
    /// For this and the next, see [`Vouch`](crate::tablet::confirm::Vouch).
    pub follower: Option<FollowerTerm>,
    pub is_latest: bool,
}

/// What a step has done in an open transaction.
#[derive(Debug)]
pub struct StepOutcome {
    pub applied: Applied,
    /// The index entries of other tablets, which the coordinator must write.
    pub remote: Vec<Write>,
    /// The later snapshot at which it has read the row.
    pub moved: Option<Timestamp>,
    /// The new row, if the caller wants it and it is short (`own_rows.rs`).
    pub row: Option<Vec<u8>>,
}

/// What a tablet has done with the candidates of a claim.
#[derive(Debug)]
pub struct ClaimOutcome {
    pub applied: Applied,
    /// So many first rows were locked or had changed.
    pub skipped: u32,
    pub committed: Option<Timestamp>,
}

impl ClaimOutcome {
    /// Nothing was done, and the statement needs a transaction.
    pub fn declined() -> ClaimOutcome {
        ClaimOutcome { applied: Applied::GaveUp, skipped: 0, committed: None }
    }
}

/// The refusal of an id.
pub fn unknown_program() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, UNKNOWN)
}

/// Whether an error is [`unknown_program`].
pub fn is_unknown_program(error: &Error) -> bool {
    error.state() == SqlState::SERIALIZATION_FAILURE && error.message() == UNKNOWN
}
