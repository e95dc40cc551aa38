//! How an API request names a table and one of its keys.

use crate::{
    base::{ids::IndexId, key, sqlstate::SqlState, text, types::TypeKind, value::Value},
    catalog::{Catalog, Keyspace, Relation, Table},
    error::{Error, Result},
    sql::bounds::parse_bound,
};
use std::sync::Arc;

const DEFAULT_DATABASE: &str = "distdb";

/// The table that a request is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableName {
    /// The namespace `records` where one table is needed, else all tables.
    Unspecified,
    /// A table of schema `kv`. Its `bytea` keys are given as plain text.
    Namespace(String),
    /// `table` or `schema.table`, spelled as in the catalog.
    Table { database: Option<String>, name: String },
}

/// The rows of a table, or the entries of an index with its own keyspace.
pub(super) struct Partitioned {
    pub table: Arc<Table>,
    pub index: IndexId,
    pub keyspace: Arc<Keyspace>,
}

impl Partitioned {
    /// `table` or `index`, and its name.
    pub fn kind_and_name(&self) -> (&'static str, &str) {
        self.table.index(self.index).map_or(("table", self.table.name.as_str()), |it| ("index", it.name.as_str()))
    }

    /// The same as one text.
    pub fn label(&self) -> String {
        let (kind, name) = self.kind_and_name();
        format!("{kind} {name}")
    }
}

impl TableName {
    /// A table of schema `public` in the default database, or `schema.table`.
    pub fn table(name: &str) -> TableName {
        TableName::Table { database: None, name: name.into() }
    }

    /// Fails with 42P01 if there is no such table.
    pub fn resolve(&self, catalog: &Catalog) -> Result<Arc<Table>> {
        let find = |database: &str, schema: &str, name: &str| {
            catalog.resolve_table(catalog.database(database)?.id, &[], Some(schema), name).cloned()
        };
        let (found, shown) = match self {
            TableName::Unspecified => return TableName::Namespace("records".into()).resolve(catalog),
            TableName::Namespace(name) if name == "records" => {
                (catalog.records_table().cloned(), format!("namespace \"{name}\""))
            }
            TableName::Namespace(name) => (find(DEFAULT_DATABASE, "kv", name), format!("namespace \"{name}\"")),
            TableName::Table { database, name } => {
                let database = database.as_deref().unwrap_or(DEFAULT_DATABASE);
                let qualified = name.split_once('.').and_then(|(schema, name)| find(database, schema, name));
                (qualified.or_else(|| find(database, "public", name)), format!("table \"{name}\""))
            }
        };
        found.ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_TABLE, format!("{shown} does not exist")).with_hint(
                "`SELECT * FROM system.tables` lists the tables. For another database than distdb, give `database`.",
            )
        })
    }

    /// The table, and the keyspace that the name stands for: the table's, or that of an index which has its own.
    pub(super) fn resolve_partitioned(&self, catalog: &Catalog) -> Result<Partitioned> {
        let (table, index) = match self.resolve(catalog) {
            Ok(table) => (table, IndexId::PRIMARY),
            Err(error) => self.find_index(catalog).ok_or(error)?,
        };
        if let Some(index) = table.index(index).filter(|index| index.keyspace.is_none()) {
            let message = format!("index \"{}\" has no partitions of its own", index.name);
            return Err(Error::new(SqlState::UNDEFINED_TABLE, message)
                .with_hint("Name its table, or run ALTER INDEX … SET (placement = 'global')."));
        }
        let keyspace = catalog.keyspace(table.keyspace_of(index)).cloned();
        let keyspace = keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?;
        Ok(Partitioned { table, index, keyspace })
    }

    fn find_index(&self, catalog: &Catalog) -> Option<(Arc<Table>, IndexId)> {
        let TableName::Table { database, name } = self else { return None };
        let database = catalog.database(database.as_deref().unwrap_or(DEFAULT_DATABASE))?.id;
        let find = |schema: &str, name: &str| match catalog.resolve_relation(database, &[], Some(schema), name)? {
            Relation::Index(table, index) => catalog.table(table).cloned().zip(index),
            _ => None,
        };
        name.split_once('.').and_then(|(schema, name)| find(schema, name)).or_else(|| find("public", name))
    }

    /// Encodes a value of the table's first partition column.
    pub(super) fn bound(&self, table: &Table, written: &str) -> Result<Vec<u8>> {
        let first = table.partition_positions().next().map(|position| table.columns[position].data_type);
        match first.filter(|first| first.kind == TypeKind::Bytea && !first.array) {
            Some(bytea) if !matches!(self, TableName::Table { .. }) => {
                let mut encoded = Vec::new();
                key::encode_value(&Value::Bytea(written.as_bytes().into()), bytea, false, false, &mut encoded);
                Ok(encoded)
            }
            _ => parse_bound(table, written),
        }
    }

    /// Encodes a whole partition key: a value, or a JSON array of values if it has several columns.
    pub(super) fn partition_key(&self, table: &Table, written: &str) -> Result<Vec<u8>> {
        let columns: Vec<_> = table.partition_positions().map(|position| &table.columns[position]).collect();
        if columns.len() == 1 {
            return self.bound(table, written);
        }
        let invalid = || {
            let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
            let hint = match names.is_empty() {
                true => "The table has no primary key, so its rows cannot be located.".into(),
                false => format!("Give a JSON array with values for {}.", names.join(", ")),
            };
            let message = format!("the key is no partition key of table \"{}\"", table.name);
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
        };
        let values: Vec<serde_json::Value> = serde_json::from_str(written).map_err(|_| invalid())?;
        if columns.is_empty() || values.len() != columns.len() {
            return Err(invalid());
        }
        let mut encoded = Vec::new();
        for (value, column) in values.iter().zip(&columns) {
            let written = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let parsed = text::parse(&written, column.data_type).ok().filter(|_| !value.is_null());
            key::encode_value(&parsed.ok_or_else(invalid)?, column.data_type, false, false, &mut encoded);
        }
        Ok(encoded)
    }
}

pub(super) fn keyspace_of<'a>(catalog: &'a Catalog, table: &Table) -> Result<&'a Keyspace> {
    let keyspace = catalog.keyspace(table.keyspace).map(|keyspace| &**keyspace);
    keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))
}
