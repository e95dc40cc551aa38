//! The replication options of CREATE TABLE and ALTER TABLE, and what a multi-leader table may be declared with.

use super::placement::{PlacementOptions, changed_partitioning, invalid};
use crate::{
    base::{
        modes::{Conflict, CrdtKind, Failover, Graph, Links, Quorum, REPLICATION_FACTOR_MAX},
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::Value,
        zone::Zone,
    },
    catalog::{HiddenColumn, MultiOptions, Replication, ReplicationMode, Table, auto, replacement},
    error::{Error, Result},
    sql::{
        bind::BindContext,
        define::CreateTable,
        names,
        parse::SourceText,
        syntax::table_change::{AlterTable, ColumnChange, ColumnDefinition},
    },
};
use sqlparser::ast;

/// The options that belong to one replication mode.
pub(super) const MODE_OPTIONS: &[(&str, ReplicationMode)] = &[
    ("conflict", ReplicationMode::Multi),
    ("write_quorum", ReplicationMode::Multi),
    ("read_quorum", ReplicationMode::Multi),
    ("sloppy", ReplicationMode::Multi),
    ("conflict_log", ReplicationMode::Multi),
    ("topology", ReplicationMode::Multi),
    ("sync_followers", ReplicationMode::Leader),
    ("failover", ReplicationMode::Leader),
];

/// The options that change without a copy of the rows.
const IN_DESCRIPTOR: [&str; 4] = ["write_quorum", "read_quorum", "sloppy", "conflict_log"];
/// A graph is stored in the table's descriptor.
const GRAPH_BYTES_MAX: usize = 16 << 10;
const TOPOLOGIES: &str =
    r#"Valid values are 'mesh', 'ring', 'star', and graphs such as '{"node1":["node2"],"node2":["node1"]}'."#;

/// Sets the replication options of a table whose columns and keys are bound. Quorums are checked against the replication
/// factor when the table is created, since the default factor is the cluster's.
pub(super) fn replicate(options: &PlacementOptions<'_>, is_namespace: bool, table: &mut CreateTable) -> Result<()> {
    table.placement.replication = replication(options, Replication::default())?;
    if table.placement.replication.mode == ReplicationMode::Multi {
        let has_crdt = table.columns.iter().any(|column| column.crdt.is_some());
        let conflict = if has_crdt { Conflict::Crdt } else { Conflict::Lww };
        table.multi =
            Some(multi_options(options, MultiOptions { conflict, sloppy: is_namespace, ..Default::default() })?);
    }
    check_declarations(table)
}

/// The options that decide the pool. Those that are not given are as in `old`, unless they belong to a mode that ends.
fn replication(options: &PlacementOptions<'_>, old: Replication) -> Result<Replication> {
    let mode = match options.word("replication", &["raft", "leader", "multi"])? {
        Some("leader") => ReplicationMode::Leader,
        Some("multi") => ReplicationMode::Multi,
        Some(_) => ReplicationMode::Raft,
        None => old.mode,
    };
    check_mode(options, mode)?;
    let of_mode = if mode == old.mode { old } else { Replication::default() };
    let factor = options.count("replication_factor", REPLICATION_FACTOR_MAX.into())?.map(|factor| factor as u8);
    let followers = |value: &str| value.trim().parse::<u8>().ok().filter(|count| *count < REPLICATION_FACTOR_MAX);
    let valid = "Valid values are whole numbers from 0 to the replication factor less one.";
    let sync_followers = options.value("sync_followers", valid, followers)?.unwrap_or(of_mode.sync_followers);
    let failover = match options.word("failover", &["freshest", "sequential"])? {
        Some("sequential") => Failover::Sequential,
        Some(_) => Failover::Freshest,
        None => of_mode.failover,
    };
    let links = if options.get("topology").is_some() { topology(options)?.0 } else { of_mode.links };
    let leader_zone = options.value("leader_zone", Zone::HINT, Zone::parse)?.or(old.leader_zone);
    Ok(Replication { mode, factor: factor.or(old.factor), links, sync_followers, failover, leader_zone })
}

/// The options of a multi-leader table. Those that are not given are as in `old`.
fn multi_options(options: &PlacementOptions<'_>, old: MultiOptions) -> Result<MultiOptions> {
    let named = options.word("conflict", &Conflict::ALL.map(Conflict::name))?;
    Ok(MultiOptions {
        conflict: Conflict::ALL.into_iter().find(|conflict| Some(conflict.name()) == named).unwrap_or(old.conflict),
        write_quorum: quorum(options, "write_quorum")?.unwrap_or(old.write_quorum),
        read_quorum: quorum(options, "read_quorum")?.unwrap_or(old.read_quorum),
        sloppy: boolean(options, "sloppy")?.unwrap_or(old.sloppy),
        conflict_log: boolean(options, "conflict_log")?.unwrap_or(old.conflict_log),
        graph: if options.get("topology").is_some() { topology(options)?.1 } else { old.graph },
        salting: None,
    })
}

/// Whether ALTER TABLE … RESET takes a placement option. These have defaults that SET cannot name.
pub(super) fn is_resettable(name: &str) -> bool {
    matches!(name, "replication_factor" | "rf" | "leader_zone")
}

/// The action of ALTER TABLE … SET, or of a RESET of the options `reset`. `None` if no placement option changes.
pub(super) fn change(
    context: &BindContext<'_>,
    source: &SourceText,
    table: &Table,
    options: &PlacementOptions<'_>,
    reset: &[String],
) -> Result<Option<AlterTable>> {
    let catalog = context.catalog;
    let old = catalog.keyspace(table.keyspace).map(|keyspace| keyspace.replication).unwrap_or_default();
    let mut new = replication(options, old)?;
    for name in reset {
        match name.as_str() {
            "leader_zone" => new.leader_zone = None,
            _ => new.factor = None,
        }
    }
    let first = || MultiOptions { sloppy: catalog.is_namespace(table), ..Default::default() };
    let multi = (new.mode == ReplicationMode::Multi).then(|| table.multi.clone().unwrap_or_else(first));
    let multi = multi.map(|old| multi_options(options, old)).transpose()?;
    let is_fixed = |name: &&str| match *name {
        "conflict" => table.is_multi() && table.conflict() != multi.as_ref().map(|new| new.conflict),
        name => name == "engine",
    };
    if let Some(name) = options.names().find(is_fixed) {
        let error = Error::unsupported(format_args!("changing the option \"{name}\" of a table"));
        return Err(error.with_hint("Create a table with the new options, and fill it with INSERT … SELECT."));
    }
    let partitioning = changed_partitioning(context, source, table, options, new.mode)?
        .filter(|wanted| new != old || !auto::has_partitioning(catalog, table, wanted));
    if partitioning.is_some() && table.is_multi() && multi.is_some() {
        // The fence that closes the table for the switch would also close its copy in the same tablets.
        return Err(Error::unsupported("changing the partitioning of a table that stays multi-leader")
            .with_hint("Set replication = 'raft' in the same statement, and 'multi' again afterwards."));
    }
    // While a job runs, the current options are not those that the table will have.
    let names_pool = !reset.is_empty() || options.names().any(|name| !IN_DESCRIPTOR.contains(&name));
    if new != old || partitioning.is_some() || names_pool && replacement::pending_for(catalog, table.id).is_some() {
        return Ok(Some(AlterTable::SetReplication { replication: new, multi, partitioning }));
    }
    let (write, read) = (quorum(options, "write_quorum")?, quorum(options, "read_quorum")?);
    let action = AlterTable::SetQuorums {
        write,
        read,
        sloppy: boolean(options, "sloppy")?,
        conflict_log: boolean(options, "conflict_log")?,
    };
    Ok(options.names().any(|name| IN_DESCRIPTOR.contains(&name)).then_some(action))
}

fn check_mode(options: &PlacementOptions<'_>, mode: ReplicationMode) -> Result<()> {
    let foreign = MODE_OPTIONS.iter().find(|(name, owner)| *owner != mode && options.get(name).is_some());
    let Some((name, owner)) = foreign else { return Ok(()) };
    let message = format!("parameter \"{name}\" does not apply to a table with replication = '{}'", mode.name());
    Err(invalid(message, format!("It belongs to replication = '{}'. Leave it out.", owner.name())))
}

fn quorum(options: &PlacementOptions<'_>, name: &str) -> Result<Option<Quorum>> {
    let valid = "Valid values are 'quorum', 'one', 'all', and whole numbers from 1 to the replication factor.";
    options.value(name, valid, Quorum::parse)
}

fn boolean(options: &PlacementOptions<'_>, name: &str) -> Result<Option<bool>> {
    options.value(name, "Valid values are true and false.", |value| {
        text::parse(value, DataType::of(TypeKind::Bool)).ok().map(|truth| matches!(truth, Value::Bool(true)))
    })
}

fn topology(options: &PlacementOptions<'_>) -> Result<(Links, Option<Graph>)> {
    let read = |value: &str| match value.to_ascii_lowercase().as_str() {
        "mesh" => Some((Links::Mesh, None)),
        "ring" => Some((Links::Ring, None)),
        "star" => Some((Links::Star, None)),
        _ if value.len() > GRAPH_BYTES_MAX => None,
        _ => {
            let graph = Graph(serde_json::from_str(value).ok()?);
            (!graph.0.is_empty()).then(|| (Links::Graph(graph.fingerprint()), Some(graph)))
        }
    };
    let (links, graph) = options.value("topology", TOPOLOGIES, read)?.unwrap_or_default();
    if let Some((source, target)) = graph.as_ref().and_then(Graph::missing_path) {
        let message = format!("the topology has no path from \"{source}\" to \"{target}\"");
        return Err(invalid(message, "Add links until every node reaches every other one."));
    }
    Ok((links, graph))
}

fn check_declarations(table: &CreateTable) -> Result<()> {
    let conflict = table.multi.as_ref().map(|options| options.conflict);
    table.columns.iter().try_for_each(|column| check_column(column, conflict))?;
    let keys = table.primary_key.iter().flat_map(|(_, positions)| positions);
    if let Some(column) = keys.map(|&position| &table.columns[position]).find(|column| column.crdt.is_some()) {
        let message = format!("CRDT column \"{}\" cannot be part of a key", column.name);
        return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message).with_hint("Use an ordinary column."));
    }
    if conflict.is_some() && table.primary_key.is_none() {
        return Err(no_primary_key(&table.name));
    }
    let has_unique = table.steps.iter().any(|step| matches!(step, AlterTable::AddKey(_)));
    if conflict.is_some() && has_unique { Err(no_unique()) } else { Ok(()) }
}

/// Checks a new column of a table with this way of merging.
pub(super) fn check_column(column: &ColumnDefinition, conflict: Option<Conflict>) -> Result<()> {
    check_name(&column.name, conflict)?;
    let Some(kind) = column.crdt.filter(|_| conflict != Some(Conflict::Crdt)) else { return Ok(()) };
    let message = format!("column \"{}\" of type {} needs a table that merges CRDTs", column.name, kind.name());
    Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
        .with_hint("Create the table WITH (replication = 'multi', conflict = 'crdt')."))
}

/// Fails with 42701 for the name of a hidden column.
pub(crate) fn check_name(name: &str, conflict: Option<Conflict>) -> Result<()> {
    if !conflict.is_some_and(|conflict| HiddenColumn::of(conflict).iter().any(|hidden| hidden.name() == name)) {
        return Ok(());
    }
    let message = format!("column name \"{name}\" conflicts with a hidden column of multi-leader tables");
    Err(Error::new(SqlState::DUPLICATE_COLUMN, message).with_hint("Choose another name."))
}

/// Refuses the actions of ALTER TABLE that a multi-leader table or a CRDT column does not take.
pub(super) fn check_action(table: &Table, action: &AlterTable) -> Result<()> {
    let is_crdt = |name: &str| table.column_by_name(name).is_some_and(|(_, column)| column.crdt.is_some());
    let is_computed = |name: &str| table.column_by_name(name).is_some_and(|(position, _)| table.is_computed(position));
    let is_key = |name: &str| table.primary_key.as_ref().is_some_and(|key| key.name == name);
    let refused = |feature: &str, hint: &'static str| Err(Error::unsupported(feature).with_hint(hint));
    match action {
        AlterTable::AddColumn { column } => {
            check_column(column, table.conflict())?;
            match column.crdt {
                Some(kind) if column.default.as_deref() != Some(empty_default(kind)) => {
                    refused("adding a CRDT column with a DEFAULT", "Leave it out: the column starts at 0 or empty.")
                }
                _ => Ok(()),
            }
        }
        AlterTable::Column { name: _, change: ColumnChange::Rename(name) } => check_name(name, table.conflict()),
        AlterTable::AddKey(key) if table.is_multi() && !key.is_primary => Err(no_unique()),
        AlterTable::SetTypes(changes) if changes.iter().any(|change| is_crdt(&change.column)) => {
            refused("changing the type of a CRDT column", "Add a column of the new type, and fill it with UPDATE.")
        }
        AlterTable::SetTypes(changes) if changes.iter().any(|change| is_computed(&change.column)) => {
            refused("changing the type of a generated column that replicas compute", "Drop it, and add it again.")
        }
        AlterTable::Column { name, change: ColumnChange::DropExpression { .. } } if is_computed(name) => refused(
            "DROP EXPRESSION of a generated column that replicas compute",
            "Add an ordinary column, and fill it with UPDATE.",
        ),
        AlterTable::Column { name: _, change: ColumnChange::SetExpression(_) } if table.is_multi() => {
            refused("SET EXPRESSION on a multi-leader table", "Drop the column, and add it again.")
        }
        AlterTable::DropConstraint { name, .. } if table.is_multi() && is_key(name) => refused(
            "dropping the primary key of a multi-leader table",
            "Create a table with another key, and fill it with INSERT … SELECT.",
        ),
        AlterTable::Column { name, change: ColumnChange::NotNull(false) | ColumnChange::Default(None) }
            if is_crdt(name) =>
        {
            refused("a CRDT column that can be NULL", "A CRDT column keeps NOT NULL and a DEFAULT.")
        }
        _ => Ok(()),
    }
}

/// The error for a multi-leader table without a primary key.
pub(crate) fn no_primary_key(table: &str) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, format!("multi-leader table \"{table}\" has no primary key"))
        .with_hint("Add a PRIMARY KEY: replicas merge the rows that have the same key.")
}

/// The error for a unique constraint or index on a multi-leader table.
pub fn no_unique() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a multi-leader table cannot have a UNIQUE constraint or index")
        .with_detail("Replicas accept writes without asking each other, so two of them could accept the same value.")
        .with_hint("Make the columns the primary key, or use replication = 'raft'.")
}

/// The CRDT type that a column is declared with, if it is one.
pub(super) fn crdt_type(tree: &ast::DataType) -> Option<CrdtKind> {
    let ast::DataType::Custom(name, modifiers) = tree else { return None };
    let ([ast::ObjectNamePart::Identifier(name)], []) = (&name.0[..], &modifiers[..]) else { return None };
    CrdtKind::parse(&names::fold(name))
}

/// The default of a CRDT column that is declared without one.
pub(super) fn empty_default(kind: CrdtKind) -> &'static str {
    if kind.is_counter() { "0" } else { "'{}'" }
}
