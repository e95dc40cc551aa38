//! Statements about tables and indexes: which one it is, and TRUNCATE.

use super::Binder;
use crate::{
    base::{fiber, ids::TableId, sqlstate::SqlState},
    catalog::{Privileges, Table, TableKind},
    error::{Error, Result},
    sql::{define::Define, parse::table::TableStatement},
};
use sqlparser::ast;
use std::sync::Arc;

impl Binder<'_> {
    pub(super) fn table_statement(&mut self, statement: &TableStatement) -> Result<Define> {
        match statement {
            TableStatement::Create(tree) => self.create_table(tree),
            TableStatement::Alter { name, if_exists, actions } => self.alter_table(name, *if_exists, actions),
            TableStatement::CreateIndex(tree) => self.create_index(tree),
            TableStatement::AlterIndex { name, if_exists, set, reset } => {
                self.alter_index(name, *if_exists, (set, reset))
            }
            TableStatement::Reindex { target, name, concurrently } => self.reindex(*target, name, *concurrently),
            TableStatement::Truncate { names, restart_identity, cascade } => {
                self.truncate_tables(names, *restart_identity, *cascade)
            }
        }
    }

    /// The table of a name, which must not be a materialized view.
    pub(super) fn plain_table(&mut self, tree: &ast::ObjectName, privileges: Privileges) -> Result<Arc<Table>> {
        let name = self.name(tree)?;
        let table = self.table(&name, privileges)?;
        if table.kind == TableKind::MaterializedView {
            return Err(self.error(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a table", name.name),
                name.span,
            ));
        }
        Ok(table)
    }

    fn truncate_tables(&mut self, names: &[ast::ObjectName], restart_identity: bool, cascade: bool) -> Result<Define> {
        let mut tables: Vec<TableId> = Vec::new();
        for name in names {
            fiber::charge(100 + tables.len());
            let id = self.plain_table(name, Privileges::TRUNCATE)?.id;
            tables.extend(Some(id).filter(|id| !tables.contains(id)));
        }
        let (catalog, named, mut next) = (self.context.catalog, tables.len(), 0);
        while let Some(parent) = tables.get(next).and_then(|id| catalog.table(*id)) {
            next += 1;
            for child in parent.referenced_by.iter().filter_map(|child| catalog.table(*child)) {
                fiber::charge(100 + tables.len());
                if tables.contains(&child.id) {
                    continue;
                }
                if !cascade {
                    return Err(still_referenced(parent, child));
                }
                self.depend(child);
                self.need(child, Privileges::TRUNCATE);
                tables.push(child.id);
            }
        }
        Ok(Define::Truncate { cascaded: tables.len() - named, tables, restart_identity })
    }
}

fn still_referenced(parent: &Table, child: &Table) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot truncate a table referenced in a foreign key constraint")
        .with_detail(format!("Table \"{}\" references \"{}\".", child.name, parent.name))
        .with_hint(format!("Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.", child.name))
}
