//! Serves `pg_logical_emit_message`.

use crate::{
    base::{sqlstate::SqlState, time::Timestamp, value::Value, write::check_row_bytes},
    coordinator::{
        execution::{Execution, views::slot_views::lsn},
        state::{
            connection::Connection,
            transaction::journal::{
                self,
                entry::{Entry, Message},
            },
        },
    },
    error::{Effect, Error, Result},
    sql::expr::functions::messages::MessageCall,
};

/// Returns the LSN that readers find in the message.
pub async fn serve(execution: &mut Execution<'_>, call: MessageCall) -> Result<Value> {
    let content = match &call.content {
        Value::Bytea(bytes) => bytes,
        text => text.as_text().unwrap_or_default().as_bytes(),
    };
    let (connection, prefix) = (&mut *execution.connection, call.prefix.as_text().unwrap_or_default());
    check_row_bytes(prefix.len() + content.len(), connection.core.shard.row_bytes_max())
        .map_err(|error| error.with_hint("A message may be as long as a row. Split it into several."))?;
    let message = Message { is_transactional: call.is_transactional, lsn: Timestamp::MIN, prefix, content };
    if !message.is_transactional {
        return emit_alone(connection, message).await.map(lsn);
    }
    let message = Message { lsn: connection.core.shard.sequencer().next(), ..message };
    journal::record(connection, &Entry::Message(message)).await.map(|()| lsn(message.lsn))
}

/// Its errors say nothing of the session's transaction, and must not make the statement run again.
async fn emit_alone(connection: &Connection, message: Message<'_>) -> Result<Timestamp> {
    journal::commit_alone(connection, message).await.map_err(|cause| {
        let (state, outcome) = match cause.effect() {
            Effect::NotDone => (cause.state(), "the message was not stored"),
            _ => (SqlState::CONNECTION_FAILURE, "whether the message was stored is not known"),
        };
        Error::new(state, outcome).with_detail(cause.message().to_owned()).with_hint("Send it again if it may repeat.")
    })
}
