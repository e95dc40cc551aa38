//! Changes of the catalog.
//!
//! A statement changes a copy of the catalog that belongs to its transaction; the commit makes it everybody's (see
//! `end.rs`). Each existing table that is changed is fenced on every core: writers that have begun finish first, others wait
//! and are planned anew. The catalog has a fence as well, so one transaction at a time changes it (`fence.rs`). New storages
//! are filled under the same transaction: a crash or a rollback leaves nothing behind.

mod alter;
mod end;
mod fence;
mod fill;
mod index;
mod schema;
mod stamp;
mod table;
mod undo;

pub(super) use end::commit_definition;
pub(super) use fence::unfence;
pub(super) use stamp::CatalogStamp;
pub(super) use undo::{undo_definition, undo_definition_to_savepoint};

use super::{prepared::Prepared, session::Session, transaction::Definition};
use crate::{
    base::{
        ids::{StorageId, TableId},
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        text::cut_to_bytes,
    },
    catalog::{Catalog, Table},
    error::{Error, Result},
    sql::{
        define::Define,
        plan::{Body, Statement},
    },
};
use std::sync::Arc;

impl Session {
    /// Carries out a DDL statement; gives the command tag.
    pub(super) async fn run_define(&mut self, prepared: &Prepared) -> Result<String> {
        let statement = self.lock_for(prepared).await?;
        let define = as_define(&statement)?;
        match define {
            Define::CreateDatabase { name } => self.create_database(name)?,
            Define::DropDatabase { name, if_exists } => self.drop_database(name, *if_exists).await?,
            Define::CreateSchema { name, if_not_exists } => self.create_schema(name, *if_not_exists)?,
            Define::DropSchema { names, if_exists, cascade } => self.drop_schemas(names, *if_exists, *cascade).await?,
            Define::CreateTable(create) => self.create_table(create)?,
            Define::DropTable { tables, missing } => self.drop_tables(tables, missing).await?,
            Define::DropAbsent { tag: _, kind, missing } => self.skip_missing(kind, missing),
            Define::Truncate { tables } => self.truncate(tables).await?,
            Define::CreateIndex(create) => self.create_index(create).await?,
            Define::DropIndex { indexes, missing } => self.drop_indexes(indexes, missing).await?,
            Define::AlterTable { table, actions } => self.alter_table(*table, actions).await?,
            Define::AlterMissingTable { name } => {
                let message = format!("relation \"{name}\" does not exist, skipping");
                self.skipping(SqlState::SUCCESSFUL_COMPLETION, message);
            }
        }
        Ok(tag_of(define).to_string())
    }

    /// Waits until nobody else writes to the tables that a statement changes, nor changes the catalog; gives the statement
    /// as bound to what there is now.
    async fn lock_for(&mut self, prepared: &Prepared) -> Result<Arc<Statement>> {
        loop {
            let catalog = self.catalog();
            let statement = prepared.statement(self).await?;
            let define = as_define(&statement)?;
            self.check_writable(tag_of(define))?;
            let tables = fence::tables_changed(define, &catalog, self.database);
            // Fences carry the number of their statement, by which a savepoint tells those that came after it.
            self.begin_statement();
            for &table in &tables {
                self.fence(table).await?;
            }
            self.begin_definition().await?;
            // From here on it stays as it is.
            let current = self.catalog();
            if current.version() == catalog.version() {
                return Ok(statement);
            }
            if current.tablets() != catalog.tablets() {
                // Those that have come since have no fence yet.
                self.open_transaction().fences.retain(|fenced, _| !tables.contains(fenced));
            }
        }
    }

    /// Makes the transaction one that changes the catalog.
    pub(super) async fn begin_definition(&mut self) -> Result<()> {
        self.begin_statement();
        self.fence_catalog().await?;
        let core = self.core.clone();
        // Each time: what is read of a table must have all that was written before its fence stood.
        self.cancel.clone().race(core.shard.catch_up()).await?;
        if self.open_transaction().definition.is_none() {
            let read_at = core.shard.sequencer().now();
            // Another leader may have taken the fence along of a change that is not decided yet, so what this core has
            // heard of may be old. This waits for the decision.
            self.cancel.clone().race(crate::shard::refresh_catalog(&core.shard)).await?;
            let base = core.shard.catalog();
            let current = base.clone();
            self.open_transaction().definition = Some(Definition { current, base, read_at });
        }
        Ok(())
    }

    fn definition(&mut self) -> Result<&mut Definition> {
        let definition = self.transaction.as_mut().and_then(|transaction| transaction.definition.as_mut());
        definition.ok_or_else(|| Error::internal("the catalog is changed outside of a transaction"))
    }

    /// The transaction's own copy of the catalog.
    pub(super) fn catalog_mut(&mut self) -> Result<&mut Catalog> {
        Ok(Arc::make_mut(&mut self.definition()?.current))
    }

    /// A storage that nobody knows of if the transaction rolls back.
    fn new_storage(&mut self) -> Result<StorageId> {
        Ok(self.catalog_mut()?.next_storage())
    }

    fn table(&self, id: TableId) -> Result<Arc<Table>> {
        let catalog = self.catalog();
        let table = catalog.table(id).cloned();
        table.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, "the table does not exist any more"))
    }

    /// Whether a name is used in a table's schema, or by the table itself, which may not be in the catalog yet.
    fn is_name_taken(&self, table: &Table, name: &str) -> bool {
        table.name == name
            || table.primary_key.as_ref().is_some_and(|key| key.name == name)
            || table.indexes.iter().any(|index| index.name == name)
            || self.catalog().relation(table.schema, name).is_some()
    }

    /// A free name for an index over these columns: `<table>_<columns>_<suffix>`, with a number after it if that is taken. As in
    /// PostgreSQL, the longer of the first two parts is shortened until the name fits.
    fn free_name(&self, table: &Table, positions: &[usize], suffix: &str) -> String {
        let columns: Vec<&str> = positions.iter().map(|&position| table.columns[position].name.as_str()).collect();
        let columns = columns.join("_");
        let mut label = suffix.to_owned();
        let mut number = 0;
        loop {
            let room = IDENTIFIER_BYTES_MAX - label.len() - 1 - usize::from(!columns.is_empty());
            let second = columns.len().min((room / 2).max(room.saturating_sub(table.name.len())));
            let parts = [cut_to_bytes(&table.name, room - second), cut_to_bytes(&columns, second), label.as_str()];
            let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_");
            if !self.is_name_taken(table, &name) {
                return name;
            }
            number += 1;
            label = format!("{suffix}{number}");
        }
    }

    fn skip_missing(&mut self, kind: &str, missing: &[String]) {
        for name in missing {
            self.skipping(SqlState::SUCCESSFUL_COMPLETION, format!("{kind} \"{name}\" does not exist, skipping"));
        }
    }

    fn skipping(&mut self, state: SqlState, message: String) {
        self.notice(Error::new(state, message));
    }
}

fn as_define(statement: &Statement) -> Result<&Define> {
    match &statement.body {
        Body::Define(define) => Ok(define),
        _ => Err(Error::internal("not a change of the catalog")),
    }
}

fn relation_exists(name: &str) -> Error {
    Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}

fn tag_of(define: &Define) -> &'static str {
    match define {
        Define::CreateDatabase { .. } => "CREATE DATABASE",
        Define::DropDatabase { .. } => "DROP DATABASE",
        Define::CreateSchema { .. } => "CREATE SCHEMA",
        Define::DropSchema { .. } => "DROP SCHEMA",
        Define::CreateTable(_) => "CREATE TABLE",
        Define::DropTable { .. } => "DROP TABLE",
        Define::DropAbsent { tag, .. } => tag,
        Define::Truncate { .. } => "TRUNCATE TABLE",
        Define::CreateIndex(_) => "CREATE INDEX",
        Define::DropIndex { .. } => "DROP INDEX",
        Define::AlterTable { .. } | Define::AlterMissingTable { .. } => "ALTER TABLE",
    }
}
