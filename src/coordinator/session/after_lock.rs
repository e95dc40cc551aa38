//! The points at which a snapshot follows a lock (`state/granted.rs`): only between the client's statements, and never under an
//! open cursor.

use super::{Session, prepared::Prepared};
use crate::{
    error::Result,
    sql::{
        plan::{Body, MultiUse},
        utility::Utility,
    },
    txn::stale_snapshot,
};

/// Precedes a client's statement. The one before it has not come to its end if a row limit has suspended it.
pub(super) async fn before_statement(session: &mut Session, prepared: &Prepared) -> Result<()> {
    if !session.connection.granted.is_pending() && !session.connection.advisory.is_in_use() {
        return Ok(());
    }
    let gives_locks_back = matches!(
        prepared.plan().last().body,
        Body::Utility(Utility::Commit { .. } | Utility::Rollback { .. } | Utility::RollbackTo(_))
    );
    session.connection.check_lease(gives_locks_back)?;
    if gives_locks_back || !session.connection.granted.is_pending() {
        return Ok(());
    }
    Box::pin(follow(session, false, false)).await
}

/// Follows a client's statement. With `is_unseen` the client has received nothing of it, and an error makes it run again.
pub(super) async fn after_statement(session: &mut Session, is_unseen: bool) -> Result<()> {
    if !session.connection.granted.is_pending() {
        return Ok(());
    }
    let state = &session.state;
    let has_committed = state.has_ended_transaction.as_ref().is_some_and(|has_ended| has_ended.get());
    let may_run_again = is_unseen && !has_committed && state.multi_use == MultiUse::None;
    let is_last = state.last_in_batch && session.connection.transaction.as_ref().is_none_or(|open| !open.explicit);
    // Boxed: every statement would have to have room for it.
    Box::pin(follow(session, may_run_again, is_last)).await
}

async fn follow(session: &mut Session, may_run_again: bool, is_last: bool) -> Result<()> {
    if session.portals.has_open_cursor() {
        session.connection.granted.dismiss();
        return session.connection.check_own_indexes().await;
    }
    // Rows that a pipeline has read ahead belong to the old snapshot.
    session.state.ahead.clear();
    match session.connection.follow_locks(may_run_again, is_last).await? {
        true => Err(stale_snapshot().with_detail("Rows that the statement had read changed before it got its lock.")),
        false => Ok(()),
    }
}
