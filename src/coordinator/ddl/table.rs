//! CREATE TABLE, DROP TABLE, TRUNCATE.

use super::relation_exists;
use crate::{
    base::{
        ids::{ColumnId, IndexId, TableId},
        limits,
        sqlstate::SqlState,
        types::DataType,
    },
    catalog::{Column, Index, IndexColumn, PrimaryKey, SQL_KEYSPACE, Table},
    coordinator::session::Session,
    error::{Error, Result},
    sql::{
        bind::stored_default,
        define::{ColumnDefinition, CreateTable},
    },
};

impl Session {
    pub(super) fn create_table(&mut self, create: &CreateTable) -> Result<()> {
        if self.catalog().relation(create.schema, &create.name).is_some() {
            if create.if_not_exists {
                let message = format!("relation \"{}\" already exists, skipping", create.name);
                self.skipping(SqlState::DUPLICATE_TABLE, message);
                return Ok(());
            }
            return Err(relation_exists(&create.name));
        }
        if create.columns.len() > limits::TABLE_COLUMNS_MAX {
            let message = format!("tables can have at most {} columns", limits::TABLE_COLUMNS_MAX);
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let storage = self.new_storage()?;
        let id = TableId(self.catalog_mut()?.next_oid());
        let columns = create.columns.iter().enumerate();
        let columns = columns.map(|(position, column)| self.stored_column(position, column));
        let columns = columns.collect::<Result<Vec<Column>>>()?;
        let mut table = Table {
            id,
            schema: create.schema,
            name: create.name.clone(),
            keyspace: SQL_KEYSPACE,
            storage,
            version: 1,
            columns,
            primary_key: None,
            indexes: Vec::new(),
            next_index: IndexId(1),
            partition_columns: None,
            engine: Default::default(),
        };
        if let Some((name, positions)) = &create.primary_key {
            self.set_primary_key(&mut table, name.as_deref(), positions)?;
        }
        for (name, positions) in &create.unique {
            let parts = positions.iter().map(|&position| plain_part(position)).collect();
            let name = name.clone().unwrap_or_else(|| self.free_name(&table, positions, "key"));
            let index = self.new_index(&mut table, name, parts, true)?;
            table.indexes.push(Index { constraint: true, ..index });
        }
        self.catalog_mut()?.put_table(table);
        self.open_transaction().note_fence(id);
        Ok(())
    }

    /// A column as it is kept, at its place among the stored ones.
    pub(super) fn stored_column(&mut self, position: usize, column: &ColumnDefinition) -> Result<Column> {
        Ok(Column {
            id: ColumnId(position as u16),
            name: column.name.clone(),
            data_type: column.data_type,
            not_null: column.not_null,
            default: self.default_to_keep(column.default.as_deref(), column.data_type)?,
            missing: None,
            dropped: false,
        })
    }

    /// The text of a default to store, with its literals read now: `'now'` is the time at which the default is made.
    pub(super) fn default_to_keep(&mut self, text: Option<&str>, data_type: DataType) -> Result<Option<String>> {
        let Some(text) = text else { return Ok(None) };
        let context = self.context(Vec::new());
        self.with_bind_context(&self.catalog(), self.settings.style(), |bind| {
            stored_default(text, data_type, bind, &context)
        })
    }

    /// Gives a table its primary key; the columns become NOT NULL.
    pub(super) fn set_primary_key(&mut self, table: &mut Table, name: Option<&str>, positions: &[usize]) -> Result<()> {
        let name = match name {
            Some(name) if self.is_name_taken(table, name) => return Err(relation_exists(name)),
            Some(name) => name.to_string(),
            None => self.free_name(table, &[], "pkey"),
        };
        for &position in positions {
            table.columns[position].not_null = true;
        }
        let columns = positions.iter().map(|&position| ColumnId(position as u16)).collect();
        let oid = self.catalog_mut()?.next_oid();
        table.primary_key = Some(PrimaryKey { name, oid, columns });
        Ok(())
    }

    /// An index descriptor with the next free number of its table.
    pub(super) fn new_index(
        &mut self,
        table: &mut Table,
        name: String,
        columns: Vec<IndexColumn>,
        unique: bool,
    ) -> Result<Index> {
        if self.is_name_taken(table, &name) {
            return Err(relation_exists(&name));
        }
        let id = table.next_index;
        table.next_index = IndexId(id.0.checked_add(1).ok_or_else(|| {
            Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the table has had too many indexes")
                .with_hint("TRUNCATE or recreate the table.")
        })?);
        let oid = self.catalog_mut()?.next_oid();
        Ok(Index { id, oid, name, columns, unique, constraint: false, hash: false })
    }

    pub(super) async fn drop_tables(&mut self, tables: &[TableId], missing: &[String]) -> Result<()> {
        self.skip_missing("table", missing);
        for &id in tables {
            self.table(id)?;
            self.catalog_mut()?.remove_table(id);
        }
        Ok(())
    }

    /// Gives tables new, empty storages.
    pub(super) async fn truncate(&mut self, tables: &[TableId]) -> Result<()> {
        for &id in tables {
            let mut table = Table::clone(&*self.table(id)?);
            table.storage = self.new_storage()?;
            table.version += 1;
            self.catalog_mut()?.put_table(table);
        }
        Ok(())
    }
}

/// An ascending index column with NULLs last.
pub(super) fn plain_part(position: usize) -> IndexColumn {
    IndexColumn { column: ColumnId(position as u16), descending: false, nulls_first: false }
}
