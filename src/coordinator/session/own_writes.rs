//! Fails a statement that may have missed writes of its own transaction, because their partition has moved (`kv/transaction/moves.rs`).

use super::Session;
use crate::{
    base::sqlstate::SqlState,
    error::{Effect, Error, Result},
};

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
