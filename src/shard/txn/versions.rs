//! What a leader knows when it reads committed versions for the change stream (`tablet/versions.rs`).

use super::{Broken, Failure, Transactions, applying::Work, record::Encoder};
use crate::{
    base::{sqlstate::SqlState, time::Timestamp},
    error::Error,
};

/// Whether this leader has closed a timestamp: all commits up to it are in its tree and durable, and no leader makes another.
pub(crate) fn is_closed(leader: &Transactions, at: Timestamp) -> bool {
    at <= leader.0.state.borrow().closed_at || leader.is_broken(Broken::ReadsUnclosedChanges)
}

pub(crate) fn note_closed(leader: &Transactions, at: Timestamp) {
    let mut state = leader.0.state.borrow_mut();
    state.closed_at = state.closed_at.max(at);
}

/// Fails unless the tablet is still led here, and has all versions after `since`.
pub(crate) fn check_kept(leader: &Transactions, since: Timestamp) -> Result<(), Failure> {
    leader.check_leads()?;
    let is_kept = leader.admit_snapshot(since).is_ok() && since >= leader.0.retained.retention.horizon.get();
    if is_kept { Ok(()) } else { Err(changes_gone("Compaction may have removed them.").into()) }
}

/// The error for changes that cannot be read any more (72000).
pub(crate) fn changes_gone(cause: &str) -> Error {
    Error::new(SqlState::SNAPSHOT_TOO_OLD, "the changes after this position are no longer stored")
        .with_detail(cause)
        .with_hint("Create a new replication slot, and copy the tables again.")
}

/// Keeps a single node from drawing timestamps up to `at` after a restart with a clock that was set back. Recovery starts the
/// clock after the records of all cores, so a record on one of them is enough. A cluster's oracle has its own reservation.
pub(crate) async fn log_clock(own: &Transactions, at: Timestamp) -> Result<(), Error> {
    if own.0.sequencer.follows() || own.is_confirmed_at(at) || own.is_broken(Broken::ReadsUnclosedChanges) {
        return Ok(());
    }
    let mut record = Vec::new();
    Encoder::commit(&mut record, at, &[]).writes(std::iter::empty());
    let end = own.0.journal.append(&record)?;
    own.0.state.borrow_mut().applying.push(end, Work::Nothing);
    own.0.journal.durable(end).await?;
    own.note_confirmed_at(at);
    Ok(())
}
