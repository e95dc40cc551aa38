//! Serves the host calls for row locks, advisory locks and notifications.

use super::{Execution, catch_up::before_nested_reads};
use crate::{
    base::{limits::IDENTIFIER_BYTES_MAX, lock_mode::LockMode, sqlstate::SqlState, value::Value},
    coordinator::state::{connection::Connection, notifications::Action},
    error::{Error, Result},
    kv::{AdvisoryKey, KeyState},
    rpc::calls::Notification,
    sql::expr::functions::locks::{Advisory, TransactionCall},
};

/// As in PostgreSQL, a payload is shorter than this.
const PAYLOAD_BYTES: usize = 8000;

/// Answers one call.
pub async fn serve(execution: &mut Execution<'_>, call: TransactionCall) -> Result<Value> {
    let database = execution.connection.database.0;
    let named = |Advisory { key: [class, object], is_pair, mode }: Advisory| -> (AdvisoryKey, LockMode) {
        (AdvisoryKey { database, class, object, sub: 1 + u16::from(is_pair) }, mode)
    };
    Ok(match call {
        TransactionCall::LockRow { table, key, mode, wait } => {
            execution.connection.check_writable(&format!("SELECT {}", mode.clause()))?;
            before_nested_reads(execution).await?;
            if execution.state.depth == 0 {
                execution.connection.cursor_rows.note_lock(table, &key);
            }
            // The lock needs the snapshot.
            execution.transaction();
            let table = execution.connection.catalog().table(table).cloned();
            let table = table.ok_or_else(|| crate::txn::stale_snapshot().with_stale_catalog())?;
            Value::Bool(execution.connection.lock_rows(&table, vec![key], mode, wait).await? != [KeyState::Skipped])
        }
        TransactionCall::Lock { lock, is_for_session, waits } => {
            Value::Bool(execution.connection.lock_advisory(named(lock), is_for_session, waits).await?)
        }
        TransactionCall::Unlock(lock) => {
            let was_held = execution.connection.advisory.unlock(named(lock)).await;
            if !was_held {
                let message = format!("you don't own a lock of type {}", lock.mode.name());
                execution.connection.warning(Error::new(SqlState::WARNING, message));
            }
            Value::Bool(was_held)
        }
        TransactionCall::UnlockAll => {
            execution.connection.advisory.unlock_all().await;
            Value::Null
        }
        TransactionCall::Notify { channel, payload } => {
            notify(execution.connection, channel, payload).map(|()| Value::Null)?
        }
        TransactionCall::Channels => {
            Value::Record(execution.connection.listening.channels().map(Value::text).collect())
        }
    })
}

/// Sends a notification when the transaction commits.
pub(super) fn notify(connection: &mut Connection, channel: String, payload: String) -> Result<()> {
    let refusal = match (channel.len(), payload.len()) {
        (0, _) => "channel name cannot be empty",
        (bytes, _) if bytes > IDENTIFIER_BYTES_MAX => "channel name too long",
        (_, PAYLOAD_BYTES..) => "payload string too long",
        _ => {
            let (database, sender) = (connection.database, connection.process_id);
            return connection.on_commit(Action::Notify(Notification { database, channel, payload, sender }));
        }
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, refusal))
}
