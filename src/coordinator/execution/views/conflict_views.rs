//! The rows of `system.conflicts` and `system.conflict_log`. A role sees those of the tables that it may read.

use super::{Row, int8};
use crate::{
    base::{
        ids::{DatabaseId, NodeId, RoleId},
        json::Json,
        key::PREFIX_BYTES,
        modes::Conflict,
        time::Timestamp,
        value::Value,
    },
    catalog::{Catalog, Table, key_text},
    coordinator::state::{connection::UNIX_TO_2000_MICROS, shared::Core},
    error::Result,
    kv::conflicts::ConflictLog,
    sql::{execute::memory::Held, record::json_members},
    tablet::multi::LostWrite,
};

/// The last-write-wins tables that a role may read, with the names of their schemas.
fn readable(catalog: &Catalog, (database, role): (DatabaseId, RoleId)) -> impl Iterator<Item = (&str, &Table)> {
    catalog.tables().filter(|table| table.conflict() == Some(Conflict::Lww)).filter_map(move |table| {
        let schema = catalog.schema(table.schema).filter(|schema| schema.database == database)?;
        let may_read = catalog.reveals_rows(role, table) && catalog.require_schema_of(role, table.id.0).is_ok();
        may_read.then_some((schema.name.as_str(), &**table))
    })
}

pub async fn count_rows(core: &Core, catalog: &Catalog, reader: (DatabaseId, RoleId)) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in readable(catalog, reader) {
        let tally = ConflictLog::open(core.shard.kv(), table.storage).await?.tally;
        rows.push(vec![
            Value::text(schema),
            Value::text(&table.name),
            int8(tally.losers),
            Value::Bool(table.has_conflict_log()),
            int8(tally.logged),
            int8(tally.logged_bytes),
        ]);
    }
    Ok(rows)
}

pub async fn log_rows(
    core: &Core,
    catalog: &Catalog,
    reader: (DatabaseId, RoleId),
    held: &mut Held,
) -> Result<Vec<Row>> {
    let (topology, types, mut rows) = (core.shard.control().topology(), catalog.types(), Vec::new());
    let node = |stamp: Timestamp| Value::text(topology.name_of(NodeId(stamp.node())));
    for (schema, table) in readable(catalog, reader).filter(|(_, table)| table.has_conflict_log()) {
        let data = |row: &[u8]| -> Result<Value> {
            let row = core.shard.tablets().multi().complete_or_null(&core.shard.catalog(), table, row)?;
            let mut text = String::new();
            Json::object(json_members(table, &row, &types)?).write(&mut text);
            Ok(Value::text(text))
        };
        let mut log = ConflictLog::open(core.shard.kv(), table.storage).await?;
        while let Some(page) = log.next_page().await? {
            for (_, value) in page {
                let lost = LostWrite::decode(&value)?;
                let row = vec![
                    Value::text(schema),
                    Value::text(&table.name),
                    Value::text(key_text::primary_key(table, lost.key.get(PREFIX_BYTES..).unwrap_or_default(), &types)),
                    Value::text(if lost.is_delete { "delete" } else { "write" }),
                    if lost.row.is_empty() { Value::Null } else { data(&lost.row)? },
                    node(lost.stamp),
                    Value::Timestamptz(lost.stamp.millis() as i64 * 1000 - UNIX_TO_2000_MICROS),
                    Value::Int8(lost.stamp.0 as i64),
                    node(lost.winner),
                    Value::Int8(lost.winner.0 as i64),
                ];
                held.grow(row.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum())?;
                rows.push(row);
                core.shard.env().yield_if_needed().await;
            }
        }
    }
    Ok(rows)
}
