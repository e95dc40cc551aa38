//! The definition that a table has after a change of its replication, and what cannot carry over.

use crate::{
    base::{ids::TableId, sqlstate::SqlState},
    catalog::{
        Catalog, IndexPlacement, IndexState, MultiOptions, ReplicationMode, Table, index_keyspace, publication,
        replacement,
    },
    cluster::Topology,
    coordinator::jobs::home,
    error::{Error, Result},
    sql::{bind::multi_rules, parse},
};

/// The table with these multi-leader options or none, still in its old keyspace and storage.
pub fn changed(catalog: &Catalog, table: &Table, multi: Option<&MultiOptions>) -> Result<Table> {
    check_movable(catalog, table)?;
    // The table may have been published since its job began.
    if let Some(target) =
        replacement::pending_for(catalog, table.id).and_then(|it| catalog.keyspace(it.hidden.keyspace))
    {
        check_mode(catalog, table, target.replication.mode)?;
    }
    let mut changed = table.clone();
    match (table.is_multi(), multi) {
        (false, Some(options)) => {
            changed.set_multi(options.clone());
            // As after CREATE INDEX … USING hash on such a table.
            changed.indexes.iter_mut().for_each(|index| (index.hash, index.collated) = (false, Vec::new()));
            changed.indexes.iter_mut().for_each(|index| index.keyspace = None);
        }
        (true, None) => {
            check_may_leave_multi(catalog, table)?;
            changed.columns.iter_mut().for_each(|column| column.hidden = None);
            changed.multi = None;
        }
        _ => changed.multi = multi.cloned(),
    }
    if changed.is_multi() {
        multi_rules::check_definition(catalog, &changed)?;
    }
    Ok(changed)
}

/// Fails if a publication or row expiry keeps a table from a mode.
pub fn check_mode(catalog: &Catalog, table: &Table, mode: ReplicationMode) -> Result<()> {
    if mode != ReplicationMode::Raft
        && let Some(found) = publication::of_table(catalog, table).next()
    {
        let reason = format!("it is part of publication \"{}\"", found.name);
        return Err(refused(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, table, &reason)
            .with_hint("Only Raft tables can be published. Take it out of the publication first."));
    }
    if mode == ReplicationMode::Multi && table.expiry.is_some() {
        return Err(refused(SqlState::FEATURE_NOT_SUPPORTED, table, "its rows expire")
            .with_hint("Multi-leader tables have no row expiry. Use RESET (ttl) first."));
    }
    Ok(())
}

/// Fails if an index was declared to have its own keyspace, which the table's new options rule out.
pub fn check_none_declared_global(table: &Table) -> Result<()> {
    let declared = table.indexes.iter().find(|index| index.declared_placement() == Some(IndexPlacement::Global));
    let Some(index) = declared else { return Ok(()) };
    Err(refused(SqlState::FEATURE_NOT_SUPPORTED, table, &format!("index \"{}\" has placement = 'global'", index.name))
        .with_hint("That needs Raft and no ring. Use ALTER INDEX … RESET (placement) first."))
}

/// Replaces the keyspaces of the indexes of `changed`, which has its new keyspace already, by ones in that pool. Those of an
/// `earlier` replacement are used again, since they may have sampled bounds.
pub fn place_indexes(
    catalog: &mut Catalog,
    topology: &Topology,
    changed: &mut Table,
    earlier: Option<&Table>,
) -> Result<()> {
    let rows = catalog.keyspace(changed.keyspace).cloned().ok_or_else(super::copy::outdated)?;
    let is_possible = index_keyspace::obstacle(catalog, changed).is_none();
    if !is_possible {
        check_none_declared_global(changed)?;
    }
    let earlier = earlier.filter(|earlier| earlier.columns == changed.columns);
    for place in 0..changed.indexes.len() {
        let index = &changed.indexes[place];
        let is_implied = changed.is_auto && index.is_global() && index.is_maintained();
        let keyspace = match earlier.and_then(|earlier| earlier.own_keyspace_of(index.id)) {
            _ if !is_possible || index.keyspace.is_none() && !is_implied => None,
            Some(kept) => Some(kept),
            None => {
                let bounds = index.keyspace.and_then(|id| catalog.keyspace(id)).map(|old| home::bounds_of(old));
                Some(home::add_keyspace(catalog, topology, changed, rows.replication, bounds.unwrap_or_default())?)
            }
        };
        changed.indexes[place].keyspace = keyspace;
    }
    Ok(())
}

/// The error that says why a table keeps its replication.
pub(super) fn refused(state: SqlState, table: &Table, reason: &str) -> Error {
    Error::new(state, format!("cannot change the replication of table \"{}\": {reason}", table.name))
}

/// Fails for a table that cannot change its replication, whatever the new options are.
pub fn check_movable(catalog: &Catalog, table: &Table) -> Result<()> {
    let (state, reason, hint) = if table.id.is_temporary() {
        (SqlState::FEATURE_NOT_SUPPORTED, "it is temporary", "Use a permanent table.")
    } else if catalog.is_built_in(table) || table.has_record_limits() {
        (SqlState::FEATURE_NOT_SUPPORTED, "it is built in", "Create a namespace with these options.")
    } else if table.salting().is_some() {
        (SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "it has salted keys", "End their salting with buckets=1.")
    } else {
        return Ok(());
    };
    Err(refused(state, table, reason).with_hint(hint))
}

fn check_may_leave_multi(catalog: &Catalog, table: &Table) -> Result<()> {
    if let Some((name, kind)) = table.live_columns().find_map(|(_, column)| Some((&column.name, column.crdt?))) {
        let reason = format!("column \"{name}\" has the CRDT type {}", kind.name());
        return Err(refused(SqlState::FEATURE_NOT_SUPPORTED, table, &reason)
            .with_hint("Copy its values into an ordinary column, and drop it."));
    }
    // Stored SQL records no dependency on a hidden column, so its text has to tell.
    let mut texts = Vec::new();
    for user in catalog.users_of(table.id.0) {
        texts.extend(catalog.view(user).map(|view| ("view", &view.name, view.query.text())));
        texts.extend(catalog.routine(user).map(|routine| ("routine", &routine.name, routine.body.as_str())));
        for policy in catalog.table(TableId(user)).into_iter().flat_map(|table| &table.row_security.policies) {
            texts.extend(policy.conditions().map(|sql| ("policy", &policy.name, sql.text())));
        }
    }
    for (kind, name, text) in texts {
        let names = parse::names_in(text);
        if let Some((_, column)) = table.hidden_columns().find(|(_, column)| names.contains(column.name())) {
            let reason = format!("{kind} \"{name}\" names its hidden column \"{}\"", column.name());
            return Err(refused(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, table, &reason)
                .with_hint("Drop or replace the views, routines and policies that read it."));
        }
    }
    Ok(())
}

/// Fails with 55006 during CREATE INDEX CONCURRENTLY, which would not find its place in another storage.
pub fn check_indexes_built(table: &Table) -> Result<()> {
    let Some(index) = table.indexes.iter().find(|index| index.state == IndexState::Building) else { return Ok(()) };
    Err(refused(SqlState::OBJECT_IN_USE, table, &format!("index \"{}\" is being built", index.name))
        .with_hint("Wait for the build. If it was interrupted, use REINDEX or drop the index."))
}
