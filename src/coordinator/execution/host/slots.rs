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
    kv::{
        Level,
        slots::{self, Client, NewSlot},
    },
    sql::expr::functions::slots::SlotCall,
};

pub async fn serve(execution: &mut Execution<'_>, call: SlotCall) -> Result<Value> {
    let (session, cancel) = (execution.connection.facts(), execution.connection.cancel.clone());
    let uses_slot = !matches!(call, SlotCall::Position | SlotCall::EndOfStream);
    if uses_slot && !session.catalog.roles().may_replicate(session.current_role()) {
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to use replication slots")
            .with_hint("Only roles with the REPLICATION attribute may use replication slots."));
    }
    cancel.race(answer(execution, call)).await
}

async fn answer(execution: &mut Execution<'_>, call: SlotCall) -> Result<Value> {
    let connection = &*execution.connection;
    let kv = connection.core.shard.kv();
    let (name, position) = match call {
        SlotCall::Position => return slots::position(kv).await.map(lsn),
        SlotCall::EndOfStream => return end_of_stream(execution).await.map(lsn),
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

/// With a slot that exists already, Debezium lists the tables, asks for this position, copies the rows in the same transaction, and
/// streams from the position. At the snapshot of its first query it would lose the commits in between.
async fn end_of_stream(execution: &mut Execution<'_>) -> Result<Timestamp> {
    let kv = execution.connection.core.shard.kv().clone();
    let present = slots::present(&kv).await?;
    let present = renew_unused_snapshot(execution).await?.unwrap_or(present);
    let end = slots::end_of_stream(&kv, present).await?;
    if end > present {
        renew_unused_snapshot(execution).await?;
    }
    Ok(end)
}

/// Moves a lasting snapshot to the present, if neither the transaction nor the running statement uses any rows. Returns its new time.
async fn renew_unused_snapshot(execution: &mut Execution<'_>) -> Result<Option<Timestamp>> {
    let (made, is_alone) =
        (execution.connection.made_by_now(), execution.state.depth == 0 && execution.state.tables_in_use.is_empty());
    let Some(open) = execution.connection.transaction.as_mut().filter(|_| is_alone) else { return Ok(None) };
    let is_unused = open.kv.has_read_nothing() && open.kv.statement() == 0 && open.kv.catalog_change().is_none();
    // A routine in the query of a cursor reads only at a fetch.
    let may_move = is_unused && open.pending.cursors.is_empty() && open.kv.level() != Level::ReadCommitted;
    if !may_move || !open.kv.move_snapshot_to_now().await? {
        return Ok(None);
    }
    open.made = made;
    Ok(open.kv.snapshot().map(|snapshot| snapshot.timestamp()))
}

fn client(connection: &Connection) -> Client {
    Client { pid: connection.process_id, user: connection.login.name.clone(), ..Client::default() }
}

async fn advance(connection: &Connection, name: &str, to: Timestamp) -> Result<Timestamp> {
    let hint = "pg_current_wal_lsn() gives the position that skips all changes so far.";
    if to == Timestamp::MIN {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid target WAL LSN").with_hint(hint));
    }
    let kv = connection.core.shard.kv();
    // The end stands still without commits. So a slot may be past it, and may not move for longer than `slot-retention`.
    let is_end = to == slots::last_end_of_stream(kv).await?;
    let reader = slots::acquire(kv, name, Some(connection.database), client(connection)).await?;
    reader.skip_to(to).await?;
    if is_end {
        reader.served();
    }
    let reached = reader.confirmed();
    reader.release().await?;
    if to < reached && !is_end {
        let message = format!("cannot advance replication slot to {}, minimum is {}", lsn_text(to), lsn_text(reached));
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
    }
    Ok(reached)
}
