//! Makes a READ COMMITTED statement a holder of its tables (`state/holds.rs`), unless a job is switching one of them.

use crate::{
    coordinator::state::{connection::Connection, holds::Use, pauses},
    error::Result,
    kv::Level,
    sql::{
        statement::{Body, Statement},
        utility::Utility,
    },
};
use std::sync::Arc;

#[inline]
fn is_paused(connection: &Connection, used: &Use) -> bool {
    !connection.core.pauses.is_empty() && pauses::delay_of(&connection.core, &connection.activity, used).is_some()
}

/// False if the statement must [`wait`], and then be planned again.
#[inline]
pub(super) fn try_hold(connection: &Connection, statement: &Arc<Statement>) -> bool {
    if connection.settings.level() != Level::ReadCommitted
        || matches!(statement.body, Body::Utility(Utility::Empty | Utility::Begin { .. } | Utility::Rollback { .. }))
    {
        return true;
    }
    let used = Use { statement: statement.clone() };
    if is_paused(connection, &used) {
        return false;
    }
    connection.activity.holds.begin_statement(used, connection.activity.began());
    true
}

/// The same for a statement that runs ahead of its turn. Its reads need no hold: if they fail, it runs again in its turn.
#[inline]
pub(super) fn try_hold_ahead(connection: &Connection, statement: &Arc<Statement>) -> bool {
    if connection.settings.level() != Level::ReadCommitted {
        return true;
    }
    let used = Use { statement: statement.clone() };
    if is_paused(connection, &used) {
        return false;
    }
    connection.activity.holds.add_writes(&used, connection.activity.began());
    true
}

/// Waits for the end of the switch. Fails only if the statement is cancelled.
pub(super) async fn wait(connection: &Connection, statement: &Arc<Statement>) -> Result<()> {
    let waiting = async {
        pauses::wait(&connection.core, &connection.activity, &Use { statement: statement.clone() }).await;
        Ok(())
    };
    connection.cancel.race(waiting).await
}
