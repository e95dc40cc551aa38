//! The LIKE clause of CREATE TABLE.

use super::{Binder, constraint::located};
use crate::{
    base::{fiber, ids::ColumnId, limits::TABLE_COLUMNS_MAX, sqlstate::SqlState},
    catalog::{Privileges, Table},
    error::Result,
    sql::{
        define::{ColumnDefinition, CreateTable},
        parse::LIKE_CLAUSE,
    },
};
use sqlparser::{ast, tokenizer::Span};

impl Binder<'_> {
    /// If the column stands for a LIKE clause, adds the other table's columns with their types and NOT NULL, and what is included.
    pub(super) fn like_clause(&mut self, tree: &ast::ColumnDef, table: &mut CreateTable) -> Result<bool> {
        let ast::ColumnDef { name, data_type: ast::DataType::Custom(source, included), options } = tree else {
            return Ok(false);
        };
        let (name, span) = located(name);
        if name != LIKE_CLAUSE || !options.is_empty() {
            return Ok(false);
        }
        let includes = |option: &str| included.iter().any(|included| included == option);
        let source = self.name(source)?;
        let source = self.table(&source, Privileges::SELECT)?;
        let first = table.columns.len();
        for (_, column) in source.live_columns() {
            fiber::charge(10 * table.columns.len());
            if table.columns.iter().any(|other| other.name == column.name) {
                let message = format!("column \"{}\" specified more than once", column.name);
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, span));
            }
            table.columns.push(ColumnDefinition {
                name: column.name.clone(),
                data_type: column.data_type,
                not_null: column.not_null,
                default: column
                    .default
                    .as_ref()
                    .map(|it| it.text().to_owned())
                    .filter(|_| includes("defaults") || column.crdt.is_some()),
                crdt: column.crdt,
            });
        }
        if table.columns.len() > TABLE_COLUMNS_MAX {
            let message = format!("tables can have at most {TABLE_COLUMNS_MAX} columns");
            return Err(self.error(SqlState::TOO_MANY_COLUMNS, message, span));
        }
        if includes("indexes") {
            self.copy_keys(&source, first, table, span)?;
        }
        Ok(true)
    }

    /// The primary key and the UNIQUE constraints of a table whose columns were added from position `first` on.
    fn copy_keys(&self, source: &Table, first: usize, table: &mut CreateTable, span: Span) -> Result<()> {
        let position =
            |id: ColumnId| source.live_columns().position(|(_, column)| column.id == id).map(|at| first + at);
        if let Some(key) = &source.primary_key {
            if table.primary_key.is_some() {
                let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
                return Err(self.error(SqlState::INVALID_TABLE_DEFINITION, message, span));
            }
            table.primary_key = Some((None, key.columns.iter().filter_map(|&id| position(id)).collect()));
        }
        for index in &source.indexes {
            if !index.constraint {
                let error = self.unsupported("LIKE INCLUDING INDEXES of a table with CREATE INDEX", span);
                return Err(error.with_hint("Add EXCLUDING INDEXES, and create the keys and indexes afterwards."));
            }
            table.unique.push((None, index.columns.iter().filter_map(|part| position(part.column)).collect()));
        }
        Ok(())
    }
}
