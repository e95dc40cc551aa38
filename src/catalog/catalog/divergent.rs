//! The table `system.divergent_ops`, which keeps the rows that a failover of a leader-follower table has lost.
//!
//! It is an ordinary Raft table, so that DELETE works on it. A database gets it with its first leader-follower table, and has an
//! empty view of that name until then. Listings leave it out.

use super::{Catalog, Column, PrimaryKey, SQL_KEYSPACE, Schema, Table};
use crate::base::{
    ids::{ColumnId, DatabaseId, SchemaId, TableId},
    types::{DataType, TypeKind},
};
use std::sync::Arc;

const SCHEMA_NAME: &str = "system";

/// The table's name in schema `system`.
pub const DIVERGENT_OPS: &str = "divergent_ops";

/// Its columns. All but the last two are its primary key.
pub const DIVERGENT_OPS_COLUMNS: &[(&str, DataType)] = &[
    ("schema_name", DataType::of(TypeKind::Text)),
    ("table_name", DataType::of(TypeKind::Text)),
    ("node", DataType::of(TypeKind::Text)),
    ("epoch", DataType::of(TypeKind::Int8)),
    ("key", DataType::of(TypeKind::Text)),
    ("data", DataType::of(TypeKind::Jsonb)),
    ("written_at", DataType::of(TypeKind::Timestamptz)),
];

impl Catalog {
    /// The table `system.divergent_ops` of a database.
    pub fn divergent_ops(&self, database: DatabaseId) -> Option<&Arc<Table>> {
        self.resolve_table(database, &[], Some(SCHEMA_NAME), DIVERGENT_OPS)
    }

    /// Whether this is that table of some database.
    pub fn is_divergent_ops(&self, table: &Table) -> bool {
        table.name == DIVERGENT_OPS
            && table.columns.iter().map(|column| column.name.as_str()).eq(DIVERGENT_OPS_COLUMNS.iter().map(|it| it.0))
            && self.schema(table.schema).is_some_and(|schema| schema.name == SCHEMA_NAME)
    }

    /// Whether a schema holds nothing but that table.
    pub fn is_divergent_ops_schema(&self, schema: &Schema) -> bool {
        let table = self.divergent_ops(schema.database).filter(|table| table.schema == schema.id);
        table.is_some_and(|table| self.tables_of(schema.id) == [table.id])
    }

    /// Creates the table, unless its name is taken. Returns the id of a new one.
    pub fn add_divergent_ops(&mut self, database: DatabaseId) -> Option<TableId> {
        let schema = self.resolve_schema(database, SCHEMA_NAME).map(|schema| schema.id).unwrap_or_else(|| {
            let id = SchemaId(self.next_oid());
            self.put_schema(Schema { id, database, name: SCHEMA_NAME.into() });
            id
        });
        let key_name = format!("{DIVERGENT_OPS}_pkey");
        if self.relation(schema, DIVERGENT_OPS).or(self.relation(schema, &key_name)).is_some() {
            return None;
        }
        let key: Vec<ColumnId> = (0..).map(ColumnId).take(DIVERGENT_OPS_COLUMNS.len() - 2).collect();
        let columns = (0..)
            .map(ColumnId)
            .zip(DIVERGENT_OPS_COLUMNS)
            .map(|(id, &(name, data_type))| Column { not_null: key.contains(&id), ..Column::new(id, name, data_type) });
        let (id, columns) = (TableId(self.next_oid()), columns.collect());
        let table = Table::new(id, schema, DIVERGENT_OPS, SQL_KEYSPACE, self.next_storage());
        let primary_key = Some(PrimaryKey::new(key_name, self.next_oid(), key));
        self.put_table(Table { columns, primary_key, ..table });
        Some(id)
    }
}
