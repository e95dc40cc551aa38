//! Statements about tables and indexes: which one it is, and TRUNCATE.

use super::{
    alter::alter_table,
    create_table::create_table,
    index::{alter_index, create_index, reindex},
};
use crate::{
    base::{fiber, ids::TableId, sqlstate::SqlState},
    catalog::{Privileges, Table, TableKind},
    error::{Error, Result},
    sql::{bind::Binder, define::Define, syntax::table::TableStatement},
};
use sqlparser::ast;
use std::sync::Arc;

pub(in crate::sql::bind) fn table_statement(binder: &mut Binder<'_>, statement: &TableStatement) -> Result<Define> {
    match statement {
        TableStatement::Create(tree) => create_table(binder, tree),
        TableStatement::Alter { name, if_exists, actions } => alter_table(binder, name, *if_exists, actions),
        TableStatement::CreateIndex(tree) => create_index(binder, tree),
        TableStatement::AlterIndex { name, if_exists, set, reset } => {
            alter_index(binder, name, *if_exists, (set, reset))
        }
        TableStatement::Reindex { target, name, concurrently } => reindex(binder, *target, name, *concurrently),
        TableStatement::Truncate { names, restart_identity, cascade } => {
            truncate_tables(binder, names, *restart_identity, *cascade)
        }
    }
}

/// The table of a name, which must not be a materialized view.
pub(super) fn plain_table(
    binder: &mut Binder<'_>,
    tree: &ast::ObjectName,
    privileges: Privileges,
) -> Result<Arc<Table>> {
    let name = binder.name(tree)?;
    let table = binder.table(&name, privileges)?;
    if table.kind == TableKind::MaterializedView {
        return Err(binder.error(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name), name.span));
    }
    Ok(table)
}

fn truncate_tables(
    binder: &mut Binder<'_>,
    names: &[ast::ObjectName],
    restart_identity: bool,
    cascade: bool,
) -> Result<Define> {
    let mut tables: Vec<TableId> = Vec::new();
    for name in names {
        fiber::charge(100 + tables.len());
        let id = plain_table(binder, name, Privileges::TRUNCATE)?.id;
        tables.extend(Some(id).filter(|id| !tables.contains(id)));
    }
    let (catalog, named, mut next) = (binder.context.catalog, tables.len(), 0);
    while let Some(parent) = tables.get(next).and_then(|id| catalog.table(*id)) {
        next += 1;
        for child in parent.referenced_by.iter().filter_map(|child| catalog.table(*child)) {
            fiber::charge(100 + tables.len());
            if tables.contains(&child.id) {
                continue;
            }
            if !cascade {
                catalog.require_on_table(binder.context.actor.role, parent.id, Privileges::TRUNCATE)?;
                return Err(still_referenced(parent, child));
            }
            binder.depend(child);
            binder.need(child, Privileges::TRUNCATE);
            tables.push(child.id);
        }
    }
    Ok(Define::Truncate { cascaded: tables.len() - named, tables, cascade, restart_identity })
}

fn still_referenced(parent: &Table, child: &Table) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot truncate a table referenced in a foreign key constraint")
        .with_detail(format!("Table \"{}\" references \"{}\".", child.name, parent.name))
        .with_hint(format!("Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.", child.name))
}
