//! Which tables a DDL statement locks.

use crate::{
    base::ids::TableId,
    catalog::Catalog,
    sql::{
        access::{Scope, dropped_tables},
        define::Define,
        syntax::table_change::AlterTable,
    },
};

/// The existing tables that a statement changes.
pub fn tables_changed(define: &Define, catalog: &Catalog, scope: Scope<'_>) -> Vec<TableId> {
    let own = scope.database;
    let mut tables: Vec<TableId> = match define {
        Define::CreateDatabase { .. }
        | Define::CreateSchema { .. }
        | Define::Edit(_)
        | Define::AlterMissingTable { .. } => Vec::new(),
        Define::Access(statement) => dropped_tables(statement, catalog, scope),
        Define::DropDatabase { name, .. } => {
            let database = catalog.database(name).filter(|database| database.id != own);
            let schemas = database.into_iter().flat_map(|database| catalog.schemas(database.id));
            schemas.flat_map(|schema| catalog.tables_of(schema.id)).collect()
        }
        Define::Truncate { tables, .. } => tables.clone(),
        Define::CreateIndex(create) => vec![create.table],
        Define::CreateTable(create) => create.steps.iter().filter_map(AlterTable::parent).collect(),
        Define::AlterTable { table, actions } => {
            actions.iter().filter_map(AlterTable::parent).chain([*table]).collect()
        }
        Define::Reindex(reindex) => reindex.tables.clone(),
        Define::AlterIndex { table, .. } => Vec::from_iter(*table),
    };
    // Always in the same order, so that two who change the same tables do not block each other.
    tables.sort_unstable();
    tables.dedup();
    tables
}
