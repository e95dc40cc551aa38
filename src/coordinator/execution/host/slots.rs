//! Serves the functions of replication slots (`sql/expr/functions/slots.rs`). As in PostgreSQL, no rollback undoes them.

use crate::{
    base::{sqlstate::SqlState, time::Timestamp, value::Value},
    coordinator::{
        execution::{
            Execution,
            views::slot_views::{lsn, lsn_text},
        },
        state::connection::Connection,
    },
    error::{Error, Result},
    kv::slots::{self, Client, NewSlot},
    sql::expr::functions::slots::SlotCall,
};

pub async fn serve(execution: &mut Execution<'_>, call: SlotCall) -> Result<Value> {
    let (session, connection) = (execution.connection.facts(), &*execution.connection);
    if !matches!(call, SlotCall::Position) && !session.catalog.roles().may_replicate(session.current_role()) {
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to use replication slots")
            .with_hint("Only roles with the REPLICATION attribute may use replication slots."));
    }
    connection.cancel.race(answer(connection, call)).await
}

async fn answer(connection: &Connection, call: SlotCall) -> Result<Value> {
    let kv = connection.core.shard.kv();
    let (name, position) = match call {
        SlotCall::Position => return slots::position(kv).await.map(lsn),
        SlotCall::Drop(name) => return slots::drop(kv, &name, connection.process_id).await.map(|()| Value::text("")),
        SlotCall::Advance(name, to) => (Value::text(&name), advance(connection, &name, to).await?),
        SlotCall::Create { name, plugin, is_temporary } => {
            slots::check_plugin(&plugin)?;
            let new = NewSlot {
                name: name.clone(),
                database: Some(connection.database),
                is_temporary,
                client: client(connection),
            };
            let created = slots::create(kv, new).await?;
            connection.temporary_slots.keep(created.temporary);
            (Value::text(name), created.position)
        }
    };
    Ok(Value::Record([name, lsn(position)].into()))
}

fn client(connection: &Connection) -> Client {
    Client { pid: connection.process_id, user: connection.login.name.clone(), ..Client::default() }
}

async fn advance(connection: &Connection, name: &str, to: Timestamp) -> Result<Timestamp> {
    let hint = "Take positions from distdb_stream_position(). Those of pg_current_wal_lsn() are unrelated.";
    if to == Timestamp::MIN {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid target WAL LSN").with_hint(hint));
    }
    let reader =
        slots::acquire(connection.core.shard.kv(), name, Some(connection.database), client(connection)).await?;
    reader.skip_to(to).await?;
    let reached = reader.confirmed();
    reader.release().await?;
    if to < reached {
        let message = format!("cannot advance replication slot to {}, minimum is {}", lsn_text(to), lsn_text(reached));
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
    }
    Ok(reached)
}
