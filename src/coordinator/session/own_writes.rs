//! Keeps a statement from missing writes of its own transaction: a row that is still at the coordinator
//! (`kv/transaction/deferred_row.rs`), or writes whose partition has moved (`kv/transaction/moves.rs`).

use super::Session;
use crate::{
    base::sqlstate::SqlState,
    error::{Effect, Error, Result},
    kv::DeferredRow,
    txn::Broken,
};

/// Whether [`send_deferred`] is due before anything but the end of the transaction.
#[inline]
pub(super) fn has_deferred(session: &Session) -> bool {
    session.connection.kv().is_some_and(|open| open.has_deferred_row())
        && !session.connection.core.shard.transactions().is_broken(Broken::HidesDeferredRow)
}

/// Sends the row that the last statement has left at the coordinator.
pub(super) async fn send_deferred(session: &mut Session) -> Result<()> {
    let connection = &mut session.connection;
    let Some(open) = &mut connection.transaction else { return Ok(()) };
    connection.cancel.race(Box::pin(DeferredRow::send(&mut open.kv))).await
}

/// Precedes the report that a statement has succeeded, or that it has more rows.
pub(super) async fn check(session: &mut Session) -> Result<()> {
    let connection = &mut session.connection;
    if let Some(open) = &mut connection.transaction
        && !open.failed
        && open.kv.may_have_lost_writes()
    {
        connection.cancel.race(Box::pin(open.kv.check_own_writes())).await?;
    }
    Ok(())
}

/// The error for a statement that has failed. A missing row can cause any error of data, such as that of a foreign key, after which
/// the client would not run the transaction again.
pub(super) async fn explain(session: &mut Session, error: Error) -> Error {
    if error.is_retryable() || error.has_lost_leader() || error.effect() == Effect::Unknown {
        return error;
    }
    match check(session).await {
        Err(lost) if lost.state() == SqlState::SERIALIZATION_FAILURE => lost,
        _ => error,
    }
}
