//! The rows of SHOW DATABASES, SHOW TABLES and SHOW CREATE TABLE.

use super::definitions::{self, TableDefinition};
use crate::{
    base::{
        ids::DatabaseId,
        key,
        modes::{Graph, Links},
        sqlstate::SqlState,
        text,
    },
    catalog::{
        Catalog, Engine, Keyspace, Partitioner, Replication, ReplicationMode, SQL_KEYSPACE, Schema, Table, TableKind,
        auto, expiry,
    },
    error::{Error, Result},
    sql::{builtin::placement, names::quote, utility::Listing},
};

/// The rows for a session in this database, sorted.
pub fn rows(listing: &Listing, catalog: &Catalog, database: DatabaseId) -> Result<Vec<Vec<String>>> {
    let mut rows: Vec<Vec<String>> = match listing {
        Listing::Databases => catalog.databases().map(|database| vec![database.name.clone()]).collect(),
        Listing::Tables { schema: wanted } => {
            let is_system = wanted.as_deref() == Some(placement::SCHEMA);
            if let Some(name) =
                wanted.as_ref().filter(|name| !is_system && catalog.resolve_schema(database, name).is_none())
            {
                let error = Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"));
                return Err(error.with_hint("SHOW TABLES FROM takes a schema that holds users' tables."));
            }
            let is_wanted = |schema: &Schema| wanted.as_ref().is_none_or(|name| *name == schema.name);
            let tables = catalog.tables().filter_map(|table| Some((catalog.schema(table.schema)?, table)));
            let tables = tables.filter(|(schema, _)| schema.database == database && is_wanted(schema));
            let views = placement::ALL.iter().filter(|_| is_system);
            let views = views.map(|view| vec![view.schema.to_owned(), view.name.to_owned()]);
            tables.map(|(schema, table)| vec![schema.name.clone(), table.name.clone()]).chain(views).collect()
        }
        Listing::CreateTable(id) => {
            let row = catalog.table(*id).and_then(|table| {
                let (schema, keyspace) = (catalog.schema(table.schema)?, catalog.keyspace(table.keyspace)?);
                Some(definition(catalog, schema, table, keyspace).map(|text| vec![table.name.clone(), text]))
            });
            vec![row.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, "the table has been dropped"))??]
        }
    };
    rows.sort();
    // `system.divergent_ops` is a view until it becomes a table.
    rows.dedup();
    Ok(rows)
}

/// The statements that create the table and its indexes.
fn definition(catalog: &Catalog, schema: &Schema, table: &Table, keyspace: &Keyspace) -> Result<String> {
    let TableDefinition { items, indexes } = definitions::table(catalog, schema.database, table)?;
    let items: Vec<String> = items.iter().map(|item| format!("\n    {item}")).collect();
    let kind = match table.kind {
        TableKind::Temporary => "TEMPORARY TABLE",
        _ if table.unlogged => "UNLOGGED TABLE",
        _ => "TABLE",
    };
    let schema = if table.kind == TableKind::Temporary { "pg_temp".to_owned() } else { quote(&schema.name) };
    let mut text = format!("CREATE {kind} {schema}.{} ({}\n)", quote(&table.name), items.join(","));
    text += &placement(catalog, table, keyspace);
    indexes.iter().for_each(|index| text.push_str(&format!(";\n{index}")));
    // The definition of a constraint has no parameters.
    for index in table.indexes.iter().filter(|index| index.constraint && index.declared_placement().is_some()) {
        text += &format!(";\nALTER INDEX {schema}.{} SET (placement = 'global')", quote(&index.name));
    }
    let identity = super::publications::identity_statement(table, &format!("{schema}.{}", quote(&table.name)));
    text.extend(identity.map(|statement| format!(";\n{statement}")));
    Ok(text + ";")
}

/// PARTITION BY and WITH, as they follow the columns of CREATE TABLE.
pub(super) fn placement(catalog: &Catalog, table: &Table, keyspace: &Keyspace) -> String {
    let mut text = String::new();
    let is_range = table.is_auto || keyspace.partitioner().is_ordered();
    if is_range && !table.is_auto || table.partition_columns.is_some() {
        let strategy = if is_range { "RANGE" } else { "HASH" };
        text.push_str(&format!(" PARTITION BY {strategy} ({})", column_list(table, table.partition_positions())));
    }
    let options = options(catalog, table, keyspace);
    if !options.is_empty() {
        text.push_str(&format!(" WITH ({})", options.join(", ")));
    }
    text
}

pub(super) fn column_list(table: &Table, positions: impl Iterator<Item = usize>) -> String {
    positions.map(|position| quote(&table.columns[position].name)).collect::<Vec<_>>().join(", ")
}

/// The options that are not implied. The number of partitions and the bounds are the current ones.
fn options(catalog: &Catalog, table: &Table, keyspace: &Keyspace) -> Vec<String> {
    let mut options = Vec::new();
    match keyspace.partitioner() {
        _ if table.is_auto => options.push("partitioning = 'auto'".into()),
        _ if keyspace.id == SQL_KEYSPACE && auto::is_default_in(catalog, table.schema) => {
            options.push("partitioning = 'hash'".into());
        }
        _ if keyspace.id == SQL_KEYSPACE || table.kind == TableKind::Temporary => {}
        Partitioner::Hash { .. } => options.push(format!("partitions = {}", keyspace.partitions().len())),
        Partitioner::Ring { tokens_per_node, .. } => {
            options.push(format!("partitioning = 'ring', partitions_per_node = {tokens_per_node}"));
        }
        Partitioner::Range => options.extend(bounds(table, keyspace).map(|bounds| format!("bounds = {bounds}"))),
    }
    options.extend(keyspace.replication.factor.map(|factor| format!("replication_factor = {factor}")));
    options.extend(keyspace.replication.leader_zone.map(|zone| format!("leader_zone = '{zone}'")));
    options.extend(mode_options(table, &keyspace.replication).into_iter().map(|(name, value)| match name {
        "sloppy" | "conflict_log" | "sync_followers" => format!("{name} = {value}"),
        _ => format!("{name} = '{}'", value.replace('\'', "''")),
    }));
    match table.engine {
        Engine::Lsm => {}
        Engine::Memory => options.push("engine = 'memory'".into()),
    }
    options.extend(expiry::options(table).into_iter().map(|(name, value)| match name {
        expiry::TTL => format!("{name} = {}", definitions::literal(&expiry::clear_ttl(value))),
        expiry::TTL_PAUSED => format!("{name} = {value}"),
        _ => format!("{name} = {}", definitions::literal(value)),
    }));
    options.extend(table.parameters.iter().map(|parameter| parameter.replacen('=', " = ", 1)));
    options
}

/// The replication mode with all of its options, as names and values; nothing for Raft.
pub fn mode_options(table: &Table, replication: &Replication) -> Vec<(&'static str, String)> {
    let mode = ("replication", replication.mode.name().to_owned());
    match (&table.multi, replication.mode) {
        (Some(multi), _) => {
            let topology = match replication.links {
                Links::Mesh => "mesh".into(),
                Links::Ring => "ring".into(),
                Links::Star => "star".into(),
                Links::Graph(_) => multi.graph.as_ref().map(Graph::to_json).unwrap_or_default(),
            };
            let mut options = vec![
                mode,
                ("conflict", multi.conflict.name().into()),
                ("write_quorum", multi.write_quorum.to_string()),
                ("read_quorum", multi.read_quorum.to_string()),
                ("sloppy", multi.sloppy.to_string()),
                ("topology", topology),
            ];
            options.extend(multi.conflict_log.then(|| ("conflict_log", true.to_string())));
            options
        }
        (None, ReplicationMode::Leader) => {
            let followers = ("sync_followers", replication.sync_followers.to_string());
            vec![mode, followers, ("failover", replication.failover.name().into())]
        }
        (None, _) => Vec::new(),
    }
}

/// The bounds that were declared or split by hand, as `ARRAY[…]`.
fn bounds(table: &Table, keyspace: &Keyspace) -> Option<String> {
    let literals: Vec<String> = bound_literals(table, keyspace).into_iter().flatten().collect();
    (!literals.is_empty()).then(|| format!("ARRAY[{}]", literals.join(", ")))
}

/// Each of these bounds; `None` for one that the option cannot express, as it takes only values of the first partition column.
pub(super) fn bound_literals(table: &Table, keyspace: &Keyspace) -> Vec<Option<String>> {
    let chosen = keyspace.partitions().iter().skip(1).filter(|it| !it.is_automatic && !it.is_merging);
    let literals = chosen.map(|partition| {
        let data_type = table.columns.get(table.partition_positions().next()?)?.data_type;
        let mut rest = partition.start.as_slice();
        let value = key::decode_value(&mut rest, data_type, false).ok()?;
        let is_declarable = rest.is_empty() && !value.is_null() && !data_type.array;
        is_declarable.then(|| definitions::literal(&text::to_text(&value, data_type.with_modifier(-1))))
    });
    literals.collect()
}
