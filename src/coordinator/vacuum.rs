//! VACUUM and ANALYZE. The first removes the row versions and tombstones that no snapshot can see, on every replica.

use crate::{
    base::{boxed::boxed, ids::StorageId, sqlstate::SqlState},
    catalog::Object,
    coordinator::{
        ddl::erase::erase_dropped_columns,
        execution::Execution,
        jobs::analyze::{all_tables, analyze},
        state::connection::Connection,
    },
    error::{Error, Result},
    sql::utility::AnalyzeTable,
};

/// The options of VACUUM.
#[derive(Clone, Copy)]
pub struct Vacuum {
    /// It also erases the values of dropped columns.
    pub full: bool,
}

/// Vacuums or analyzes these tables, or all if none is named.
pub async fn maintain(
    execution: &mut Execution<'_>,
    tables: &[AnalyzeTable],
    (vacuums, analyzes): (Option<Vacuum>, bool),
    verbose: bool,
) -> Result<()> {
    let Some(tables) = permitted(execution.connection, tables, if vacuums.is_some() { "vacuum" } else { "analyze" })
    else {
        return Ok(());
    };
    if let Some(Vacuum { full }) = vacuums {
        if full {
            let all =
                tables.is_empty().then(|| all_tables(&execution.connection.catalog(), execution.connection.database));
            let ids = all.as_ref().unwrap_or(&tables).iter().map(|one| one.table).collect();
            boxed(erase_dropped_columns(execution, ids)).await?;
        }
        vacuum(execution, &tables).await?;
    }
    if analyzes { analyze(execution, &tables, verbose).await } else { Ok(()) }
}

/// As in PostgreSQL, the tables of other owners are skipped with a warning. `None` if no table is left.
fn permitted(connection: &mut Connection, tables: &[AnalyzeTable], verb: &str) -> Option<Vec<AnalyzeTable>> {
    let catalog = connection.catalog();
    let role = connection.actor(&catalog).role;
    if catalog.roles().is_superuser(role) {
        return Some(tables.to_vec());
    }
    let mut tables = if tables.is_empty() { all_tables(&catalog, connection.database) } else { tables.to_vec() };
    let owns_database = catalog.is_owned_by(Object::Database(connection.database), role);
    tables.retain(|one| {
        let is_permitted = owns_database || catalog.require_maintainer(role, one.table).is_ok();
        if let Some(table) = catalog.table(one.table).filter(|_| !is_permitted) {
            let message = format!("skipping \"{}\" --- only table or database owner can {verb} it", table.name);
            connection.warning(Error::new(SqlState::WARNING, message));
        }
        is_permitted
    });
    Some(tables).filter(|tables| !tables.is_empty())
}

/// Compacts these tables with their indexes, or everything if none is named.
async fn vacuum(execution: &mut Execution<'_>, tables: &[AnalyzeTable]) -> Result<()> {
    let connection = &mut *execution.connection;
    let (catalog, control) = (connection.catalog(), connection.core.shard.control().clone());
    let storages: Vec<StorageId> = tables.iter().filter_map(|one| Some(catalog.table(one.table)?.storage)).collect();
    let compacting = control.compact((!tables.is_empty()).then_some(&storages));
    let unreachable = connection.cancel.race(compacting).await?;
    let topology = control.topology();
    for member in unreachable.iter().filter_map(|node| topology.members.get(node)) {
        let message = format!("skipping the replicas on node {}: it cannot be reached", member.name);
        connection.warning(Error::new(SqlState::WARNING, message));
    }
    Ok(())
}
