//! The replication slots of the cluster, for the system views and the HTTP API.

use super::{
    int8,
    statistics_views::{may_watch, timestamp},
};
use crate::{
    base::{
        text,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::{Interval, Value},
    },
    coordinator::state::shared::Core,
    error::Result,
    kv::slots::{self, Invalidation, SlotStatus},
    sql::system::{
        Viewer,
        row::{Row, ToValue, row},
    },
};
use serde_json::json;

/// How far below its position the rows of a transaction begin: 15.5 ms. Commits are near the start of a millisecond, so a row
/// hardly ever has the LSN of one.
pub const ROWS_BELOW: u64 = 31 << 21;

/// The least LSN that a slot can have sent. Debezium refuses to resume from an LSN below it, and so notices a slot that was created
/// anew. The confirmed position would be too high: Debezium stores the LSN of a row, and an idle slot advances by itself.
fn restart_lsn(slot: &SlotStatus) -> Value {
    lsn(Timestamp(slot.created.0.saturating_sub(ROWS_BELOW)))
}

/// A position as a `pg_lsn`.
pub fn lsn(position: Timestamp) -> Value {
    Value::bytea(position.0.to_be_bytes())
}

pub fn lsn_text(position: Timestamp) -> String {
    format!("{:X}/{:X}", position.0 >> 32, position.0 as u32)
}

/// The rows of `pg_replication_slots`, `pg_stat_replication` or `pg_stat_replication_slots`.
pub async fn postgres_rows(core: &Core, viewer: &Viewer<'_>, view: &str) -> Result<Vec<Row>> {
    let row = |slot: &SlotStatus| match view {
        "pg_replication_slots" => Some(slot_row(core, slot)),
        "pg_stat_replication" => reader_row(viewer, slot),
        _ => Some(totals_row(slot)),
    };
    Ok(slots::list(core.shard.kv()).await?.iter().filter_map(row).collect())
}

fn slot_row(core: &Core, slot: &SlotStatus) -> Row {
    let (is_valid, bytes_max) = (slot.invalidation.is_none(), core.shard.router().topology().settings.slot_bytes());
    row! {
        slot_name: &slot.name,
        plugin: slots::PLUGIN,
        slot_type: "logical",
        datoid: slot.database.map(|id| id.0),
        database: database(core, slot),
        temporary: slot.is_temporary,
        active: slot.holder.is_some(),
        active_pid: pid(slot),
        restart_lsn: is_valid.then(|| restart_lsn(slot)),
        confirmed_flush_lsn: lsn(slot.confirmed),
        wal_status: if is_valid { "reserved" } else { "lost" },
        safe_wal_size: is_valid.then(|| bytes_max.saturating_sub(slot.retained_bytes)),
        two_phase: false,
        inactive_since: slot.holder.is_none().then(|| timestamp(slot.used_micros)),
        conflicting: false,
        invalidation_reason: slot.invalidation.map(|it| if it == Invalidation::TooOld { "idle_timeout" } else { "wal_removed" }),
        failover: true,
        synced: false,
    }
}

/// Uncommitted transactions are never decoded, so none is spilled or streamed.
fn totals_row(slot: &SlotStatus) -> Row {
    row! {
        slot_name: &slot.name,
        spill_txns: 0,
        spill_count: 0,
        spill_bytes: 0,
        stream_txns: 0,
        stream_count: 0,
        stream_bytes: 0,
        total_txns: slot.totals.transactions,
        total_bytes: slot.totals.bytes,
    }
}

fn reader_row(viewer: &Viewer<'_>, slot: &SlotStatus) -> Option<Row> {
    let reader = slot.holder.as_ref().filter(|_| slot.has_reader)?;
    let client = &reader.client;
    let role = viewer.catalog.roles().named(&client.user).map(|role| role.id);
    let public = row! { pid: client.pid, usesysid: role, usename: &client.user, application_name: &client.application };
    if !may_watch(viewer, role.map_or(u32::MAX, |role| role.0)) {
        return Some(public);
    }
    let host = client.address.map(|address| address.ip().to_canonical().to_string());
    let lag = || Value::Interval(Interval { months: 0, days: 0, micros: slot.lag.as_micros() as i64 });
    Some(public.and(row! {
        client_addr: host.and_then(|host| text::parse(&host, DataType::of(TypeKind::Inet)).ok()),
        client_port: client.address.map_or(-1, |address| i32::from(address.port())),
        backend_start: timestamp(reader.since_micros),
        state: "streaming",
        sent_lsn: lsn(slot.sent),
        write_lsn: lsn(slot.confirmed),
        flush_lsn: lsn(slot.confirmed),
        replay_lsn: lsn(slot.confirmed),
        write_lag: lag(),
        flush_lag: lag(),
        replay_lag: lag(),
        sync_priority: 0,
        sync_state: "async",
        reply_time: timestamp(slot.used_micros),
    }))
}

/// The rows of `system.replication_slots`.
pub async fn system_rows(core: &Core) -> Result<Vec<super::Row>> {
    let row = |slot: &SlotStatus| {
        vec![
            Value::text(&slot.name),
            database(core, slot).to_value(),
            Value::text(state(slot)),
            Value::Bool(slot.is_temporary),
            node(core, slot).to_value(),
            pid(slot).to_value(),
            lsn(slot.confirmed),
            lag_seconds(slot).to_value(),
            int8(slot.retained_bytes),
            slot.invalidation.map(Invalidation::cause).to_value(),
        ]
    };
    Ok(slots::list(core.shard.kv()).await?.iter().map(row).collect())
}

/// The same as JSON, with the limits.
pub async fn report(core: &Core) -> Result<serde_json::Value> {
    let object = |slot: &SlotStatus| {
        json!({
            "slot_name": slot.name,
            "database": database(core, slot),
            "state": state(slot),
            "temporary": slot.is_temporary,
            "node": node(core, slot),
            "pid": pid(slot),
            "confirmed_lsn": lsn_text(slot.confirmed),
            "lag_seconds": lag_seconds(slot),
            "retained_bytes": slot.retained_bytes,
            "invalidation": slot.invalidation.map(Invalidation::cause),
        })
    };
    let slots = Vec::from_iter(slots::list(core.shard.kv()).await?.iter().map(object));
    let settings = core.shard.router().topology().settings;
    Ok(
        json!({ "slots": slots, "slot_retention": settings.slot_retention().as_secs(), "slot_bytes": settings.slot_bytes() }),
    )
}

fn database(core: &Core, slot: &SlotStatus) -> Option<String> {
    Some(core.shard.catalog().database_by_id(slot.database?)?.name.clone())
}

fn node(core: &Core, slot: &SlotStatus) -> Option<String> {
    Some(core.shard.router().topology().name_of(slot.holder.as_ref()?.seat.node))
}

fn pid(slot: &SlotStatus) -> Option<i32> {
    Some(slot.holder.as_ref()?.client.pid)
}

fn lag_seconds(slot: &SlotStatus) -> Option<f64> {
    slot.invalidation.is_none().then_some(slot.lag.as_millis() as f64 / 1000.0)
}

fn state(slot: &SlotStatus) -> &'static str {
    match (slot.invalidation, &slot.holder) {
        (Some(_), _) => "invalid",
        (None, Some(_)) => "active",
        (None, None) => "inactive",
    }
}
