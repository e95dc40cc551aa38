//! Why a write or commit did not happen.

use crate::{
    base::{ids::TableId, limits::DELETED_RANGES_MAX, sqlstate::SqlState},
    error::{Effect, Error, NotOwner},
};

/// The error at the end of the range of timestamps.
#[cold]
pub(crate) fn out_of_timestamps() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the range of transaction timestamps is used up")
        .with_detail(
            "Timestamps have reached the year 2109. They never go back, even if a wrong clock took them there.",
        )
        .with_hint(
            "The data can still be read. Check the clocks, and move it to a new node or cluster with `distdb dump`.",
        )
}

/// A failed call of this layer.
#[derive(Debug)]
pub enum Failure {
    /// An insert of a user key that lives already. The layer above knows which constraint that is (23505).
    Duplicate {
        key: Vec<u8>,
        /// The transaction's snapshot does not see it, but a later one would.
        is_newer: bool,
    },
    /// Everything else.
    Error(Error),
    /// Either, met by the write of a row of the statement's input, counted from 1.
    OfRow(u64, Box<Failure>),
}

impl Failure {
    /// See [`interrupted`].
    pub(super) fn interrupted(self) -> Failure {
        if let Failure::Error(error) = self { Failure::Error(interrupted(error)) } else { self }
    }

    /// Says which row of the statement's input it is about, if that is known (not 0).
    pub(super) fn of_row(self, row: u64) -> Failure {
        if row == 0 { self } else { Failure::OfRow(row, Box::new(self)) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Error(error)
    }
}

/// Another transaction has committed, or is about to commit, a key first (40001).
pub(super) fn conflict() -> Failure {
    Failure::Error(concurrent_update())
}

/// A key has a version that the transaction's snapshot does not see (40001); a later snapshot would do.
pub(super) fn stale() -> Failure {
    Failure::Error(stale_snapshot())
}

/// The same for whoever finds out by itself.
pub fn stale_snapshot() -> Error {
    concurrent_update().with_stale_snapshot()
}

fn concurrent_update() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "could not serialize access due to concurrent update")
        .with_hint("Run the transaction again.")
}

/// A wait that would never end (40P01).
pub(super) fn deadlock() -> Failure {
    Failure::Error(
        Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected")
            .with_detail(
                "Another transaction waits, directly or by way of others, for a row or table that this one has changed.",
            )
            .with_hint(
                "Run the transaction again; transactions that change rows and tables in the same order do not block each other.",
            ),
    )
}

/// A wait for a row or table took longer than `lock_timeout` (55P03).
pub(super) fn lock_timeout() -> Failure {
    Failure::Error(Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"))
}

/// More writers wait than may (53000).
pub(super) fn too_many_waits() -> Failure {
    Failure::Error(
        Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many transactions wait for locks")
            .with_hint("Try again later, or with fewer connections."),
    )
}

/// Earlier deletions of ranges are still remembered (53400), maybe because of tables that cannot be written anew.
pub(super) fn too_many_ranges(damage: &[Error]) -> Failure {
    let error =
        Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many ranges of keys were deleted").with_detail(format!(
            "{DELETED_RANGES_MAX} are kept until what they delete has left the tables, which waits for all transactions and \
             scans that began before."
        ));
    Failure::Error(match damage {
        [] => error
            .with_hint("End transactions that are open for long, and try again; or delete fewer and larger ranges."),
        [damage, ..] => error.with_hint(format!("A damaged table cannot let go of them: {damage}. Restore it first.")),
    })
}

/// The table is not as it was when the statement was planned (40001); planned again, at a later snapshot, it may go.
pub(super) fn table_changed(table: TableId) -> Failure {
    Failure::Error(
        Error::new(SqlState::SERIALIZATION_FAILURE, "table was changed by another session")
            .with_detail(format!("The table's oid is {table}."))
            .with_hint("Run the transaction again.")
            .with_stale_snapshot()
            .with_stale_catalog(),
    )
}

/// A transaction that should have writes here has none: it was rolled back in the meantime (40001).
pub(super) fn gone() -> Failure {
    Failure::Error(
        Error::new(SqlState::SERIALIZATION_FAILURE, "transaction was rolled back by the server")
            .with_detail("It was idle for too long, or its session was taken for dead.")
            .with_hint("Run the transaction again."),
    )
}

/// Versions that the snapshot needs may have been collected (72000).
#[cold]
pub(super) fn snapshot_too_old() -> Failure {
    Failure::Error(
        Error::new(SqlState::SNAPSHOT_TOO_OLD, "snapshot too old")
            .with_detail("Its node was out of reach for too long, and old row versions were removed.")
            .with_hint("Run the transaction again."),
    )
}

/// The key belongs to another tablet now, or did at the snapshot (40001); a later snapshot, and a newer catalog, would do.
pub(super) fn moved() -> Failure {
    Failure::Error(
        Error::new(SqlState::SERIALIZATION_FAILURE, MOVED)
            .with_detail("A partition was split or merged after the transaction began.")
            .with_hint("Run the transaction again.")
            .with_stale_snapshot()
            .with_stale_catalog(),
    )
}

/// What was deleted since then may be forgotten (72000).
pub(super) fn too_long_ago() -> Failure {
    Failure::Error(Error::new(SqlState::SNAPSHOT_TOO_OLD, "what has changed since then is not known any more"))
}

/// The partition is led by another replica since the transaction began (40001).
pub(super) fn taken_over() -> Failure {
    Failure::Error(
        Error::new(SqlState::SERIALIZATION_FAILURE, "a tablet was taken over by another replica")
            .with_detail("Whatever the transaction had written there before is lost.")
            .with_hint("Run the transaction again."),
    )
}

/// For a call that may have buffered writes: turns the loss of a leader into 40001, because the router would send the call again and
/// the next leader may have those writes. The statement can be rolled back and run again. Other errors stay.
pub fn interrupted(error: Error) -> Error {
    if !error.has_lost_leader() || error.effect() != Effect::NotDone {
        return error;
    }
    Error::new(SqlState::SERIALIZATION_FAILURE, "a tablet changed its leader while the statement wrote to it")
        .with_hint("Run the transaction again.")
        .with_stale_snapshot()
        .with_not_owner(NotOwner { leader: None, replicas: Vec::new() })
        .with_cause(error)
}

const MOVED: &str = "rows have moved to another place in the cluster";

/// Whether a tablet has refused rows that it did not own at the snapshot.
pub fn is_moved(error: &Error) -> bool {
    error.is_stale_snapshot() && error.message() == MOVED
}

/// The message of a multi-leader replica that is asked for rows which it no longer owns.
pub const RECORDS_MOVED: &str = "rows have moved to another tablet";

/// Whether a tablet of any replication mode has refused a read that another partition map would send elsewhere.
pub fn is_misrouted(error: &Error) -> bool {
    is_moved(error) || error.is_stale_snapshot() && error.message() == RECORDS_MOVED
}

/// Whether an error comes from [`interrupted`].
pub fn is_interrupted(error: &Error) -> bool {
    error.state() == SqlState::SERIALIZATION_FAILURE && error.not_owner().is_some()
}
