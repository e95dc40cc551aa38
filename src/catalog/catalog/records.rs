//! The built-in table `kv.records`, which the key-value calls find by its recorded name.
//!
//! It is an ordinary table to SQL, but release 0.1.0 had neither it nor its schema, and scripts of that time must keep working:
//! - Listings, and statements that concern all tables, leave it out.
//! - `CREATE SCHEMA kv` takes over the built-in schema, and dropping the schema or its database keeps the table.
//! - A user's table that needs its name gets it; the built-in one is renamed.
//!
//! Its ids are fixed, so users' objects are numbered alike in new and in upgraded catalogs.

use super::{
    Catalog, Column, KEY_VALUE_KEYSPACE, KEY_VALUE_STORAGE, Keyspace, PrimaryKey, SQL_KEYSPACE, Schema, Table,
};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, SchemaId, StorageId, TableId, TabletId},
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The columns of a table that the key-value calls can use, in this order.
pub const RECORDS_COLUMNS: [&str; 3] = ["partition_key", "clustering_key", "value"];
/// Where the rows of the built-in table lie until it is truncated or rewritten. No table has a lesser storage.
pub const RECORDS_STORAGE: StorageId = StorageId(3);
/// Buckets of its keyspace, and the partitions that it begins with.
pub(super) const RECORDS_BUCKETS: u16 = 128;

const DATABASE_NAME: &str = "distdb";
const SCHEMA_NAME: &str = "kv";
const TABLE_NAME: &str = "records";
const SCHEMA: SchemaId = SchemaId(16_300);
const TABLE: TableId = TableId(16_301);
const PRIMARY_KEY_OID: u32 = 16_302;

/// The catalog's row about the key-value calls. Catalogs of format 1 have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsEntry {
    /// It always exists.
    pub schema: SchemaId,
    /// The table of this name serves the calls, whoever has created it.
    pub name: String,
    /// Whether a user has created the schema, or would have if it had not been there.
    pub is_schema_claimed: bool,
    /// The keys of format 1 are still being copied into the table.
    pub is_copying: bool,
}

impl Table {
    /// Whether it may have the longest keys and values of the key-value calls, which exceed the limits of other rows once encoded.
    pub fn has_record_limits(&self) -> bool {
        self.keyspace == KEY_VALUE_KEYSPACE
    }

    /// The type of its keys, `text` or `bytea`, if it has the columns and the primary key of a key-value namespace. Its values have
    /// the same type, or are counters or sets.
    pub fn namespace_type(&self) -> Option<TypeKind> {
        let data_type = self.columns.first()?.data_type;
        let fits = |(column, name): (&Column, &str)| {
            let is_plain = column.data_type == data_type && column.missing.is_none();
            column.name == name && !column.dropped && (is_plain || column.crdt.is_some())
        };
        let fitting = self.columns.iter().zip(RECORDS_COLUMNS).filter(|pair| fits(*pair)).count();
        let is_namespace = fitting == RECORDS_COLUMNS.len() && self.key_positions().eq([0, 1]);
        [TypeKind::Text, TypeKind::Bytea].into_iter().find(|kind| is_namespace && DataType::of(*kind) == data_type)
    }
}

impl Catalog {
    /// Where the key-value calls look for their table; `None` in a catalog of format 1.
    pub fn records_entry(&self) -> Option<&RecordsEntry> {
        self.records.as_deref()
    }

    /// The schema of the key-value namespaces: `kv` of database `distdb`.
    pub fn namespace_schema(&self) -> Option<SchemaId> {
        Some(self.resolve_schema(self.database(DATABASE_NAME)?.id, SCHEMA_NAME)?.id)
    }

    /// The table that has the recorded name, whatever its columns are.
    pub fn records_table(&self) -> Option<&Arc<Table>> {
        let entry = self.records_entry()?;
        match self.relation(entry.schema, &entry.name)? {
            super::Relation::Table(id) => self.table(id),
            _ => None,
        }
    }

    /// Whether this is the built-in table under its recorded name. Once renamed by a user, it is that user's.
    pub fn is_built_in(&self, table: &Table) -> bool {
        table.id == TABLE && self.records_table().is_some_and(|found| found.id == TABLE)
    }

    /// Whether the key-value calls write the rows of this table.
    pub fn is_namespace(&self, table: &Table) -> bool {
        self.is_built_in(table) || self.namespace_schema() == Some(table.schema) && table.namespace_type().is_some()
    }

    /// All tables but the built-in ones and the companions of salted tables.
    pub fn user_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables().filter(|table| self.is_user_table(table))
    }

    /// Whether it is one of [`Catalog::user_tables`].
    pub fn is_user_table(&self, table: &Table) -> bool {
        !self.is_built_in(table) && !table.is_companion() && !self.is_divergent_ops(table)
    }

    /// Whether a schema exists only to hold the built-in table.
    pub fn is_built_in_schema(&self, id: SchemaId) -> bool {
        self.records_entry().is_some_and(|entry| entry.schema == id && !entry.is_schema_claimed)
            && self.members_of(id).is_empty()
    }

    /// Gives a catalog of format 1 the table. With `is_copying`, the old keys are kept until [`Catalog::finish_copying_records`].
    pub fn add_records(&mut self, is_copying: bool) -> Result<()> {
        let database = self.database(DATABASE_NAME).or_else(|| self.databases().next());
        let database = database.ok_or_else(|| Error::corrupt("the catalog has no database"))?.id;
        // Format 1 did not move this keyspace when it merged tablets, so it may name some that are gone. Its old keys are not
        // affected: they are looked for in every tablet.
        let partitions = self.keyspace(SQL_KEYSPACE).into_iter().flat_map(|keyspace| keyspace.partitions());
        let tablets: BTreeSet<TabletId> = partitions.map(|partition| partition.destination()).collect();
        self.put_records(database, &Vec::from_iter(tablets), is_copying);
        Ok(())
    }

    /// Records that the table has all keys of format 1. Garbage collection then drops their old storage.
    pub fn finish_copying_records(&mut self) {
        self.edit_records_entry(|entry| entry.is_copying = false);
    }

    /// Lets `CREATE SCHEMA` succeed although the schema exists; false if it has to fail.
    pub fn claim_schema(&mut self, id: SchemaId) -> bool {
        let is_free = self.is_built_in_schema(id);
        if is_free {
            self.edit_records_entry(|entry| entry.is_schema_claimed = true);
        }
        is_free
    }

    /// Whether a new table with these columns is to get the name of the built-in one. A table with the columns of the key-value
    /// calls is not: whoever creates it means that very table.
    pub fn displaces_records<'c>(&self, schema: SchemaId, name: &str, columns: impl Iterator<Item = &'c str>) -> bool {
        let built_in = self.records_table().filter(|table| table.id == TABLE);
        built_in.is_some_and(|table| table.schema == schema && table.name == name)
            && !columns.take(RECORDS_COLUMNS.len()).eq(RECORDS_COLUMNS)
    }

    /// Gives the built-in table another name, and returns it. Its version stays, as its rows and writers are not affected.
    pub fn rename_records(&mut self) -> Option<String> {
        let mut table = Table::clone(self.records_table()?);
        let name = self.free_table_name(table.schema);
        table.name = name.clone();
        table.primary_key.iter_mut().for_each(|key| key.name = format!("{name}_pkey"));
        self.put_table(table);
        self.edit_records_entry(|entry| entry.name = name.clone());
        Some(name)
    }

    /// Moves the built-in schema back into a database `distdb` that was created anew.
    pub fn return_records_to(&mut self, database: DatabaseId) {
        let is_home = self.database(DATABASE_NAME).is_some_and(|home| home.id == database);
        let schema = self.records_entry().map(|entry| entry.schema);
        if let Some(schema) = schema.filter(|schema| is_home && self.is_built_in_schema(*schema)) {
            self.move_schema(schema, database);
        }
    }

    /// Keeps the schema of the key-value calls when a user drops it; false for any other schema.
    pub(super) fn release_schema(&mut self, id: SchemaId) -> bool {
        let is_kept = self.records_entry().is_some_and(|entry| entry.schema == id);
        if is_kept {
            self.edit_records_entry(|entry| entry.is_schema_claimed = false);
        }
        is_kept
    }

    /// Moves the schema of the key-value calls to another database if its own was dropped.
    pub(super) fn rehome_records(&mut self, dropped: DatabaseId) {
        let schema = self.records_entry().and_then(|entry| self.schema(entry.schema));
        let orphan = schema.filter(|schema| schema.database == dropped).map(|schema| schema.id);
        let other = self.database(DATABASE_NAME).or_else(|| self.databases().next()).map(|database| database.id);
        if let Some((schema, database)) = orphan.zip(other) {
            self.move_schema(schema, database);
        }
    }

    /// Whether a storage below those of users' tables has held rows that nothing refers to any more.
    pub(super) fn is_built_in_storage_gone(&self, storage: StorageId) -> bool {
        self.records_entry().is_some_and(|entry| match storage {
            KEY_VALUE_STORAGE => !entry.is_copying,
            RECORDS_STORAGE => self.table_of_storage(storage).is_none(),
            _ => false,
        })
    }

    pub(super) fn put_records(&mut self, database: DatabaseId, tablets: &[TabletId], is_copying: bool) {
        let partitions = usize::from(RECORDS_BUCKETS);
        self.put_keyspace(Keyspace::hashed(KEY_VALUE_KEYSPACE, "key_value", RECORDS_BUCKETS, partitions, tablets));
        let of_user = self.resolve_schema(database, SCHEMA_NAME).map(|schema| schema.id);
        if of_user.is_none() {
            self.put_schema(Schema { id: SCHEMA, database, name: SCHEMA_NAME.into() });
        }
        let schema = of_user.unwrap_or(SCHEMA);
        let name = self.free_table_name(schema);
        self.put_table(built_in_table(schema, &name));
        self.records = Some(Arc::new(RecordsEntry { schema, name, is_schema_claimed: of_user.is_some(), is_copying }));
    }

    fn move_schema(&mut self, id: SchemaId, database: DatabaseId) {
        let name = free_name(SCHEMA_NAME, |name| self.resolve_schema(database, name).is_none());
        self.put_schema(Schema { id, database, name });
    }

    fn free_table_name(&self, schema: SchemaId) -> String {
        let is_free = |name: &str| self.relation(schema, name).is_none();
        free_name(TABLE_NAME, |name| is_free(name) && is_free(&format!("{name}_pkey")))
    }

    fn edit_records_entry(&mut self, edit: impl FnOnce(&mut RecordsEntry)) {
        if let Some(entry) = &mut self.records {
            edit(Arc::make_mut(entry));
        }
    }
}

/// `wanted`, or else the first free one of `wanted_1`, `wanted_2` and so on.
fn free_name(wanted: &str, is_free: impl Fn(&str) -> bool) -> String {
    let numbered = (1..=u32::MAX).map(|number| format!("{wanted}_{number}"));
    std::iter::once(wanted.to_owned()).chain(numbered).find(|name| is_free(name)).unwrap_or_default()
}

fn built_in_table(schema: SchemaId, name: &str) -> Table {
    let key = vec![ColumnId(0), ColumnId(1)];
    let column = |(id, name): (ColumnId, &str)| Column {
        not_null: key.contains(&id),
        ..Column::new(id, name, DataType::of(TypeKind::Bytea))
    };
    Table {
        columns: (0..).map(ColumnId).zip(RECORDS_COLUMNS).map(column).collect(),
        primary_key: Some(PrimaryKey::new(format!("{name}_pkey"), PRIMARY_KEY_OID, key)),
        partition_columns: Some(1),
        ..Table::new(TABLE, schema, name, KEY_VALUE_KEYSPACE, RECORDS_STORAGE)
    }
}

/// The catalog as format 1 had it, for tests of the upgrade.
pub fn without_records(catalog: &Catalog) -> Catalog {
    let mut old = Catalog { records: None, ..catalog.clone() };
    old.remove_table(TABLE);
    old.remove_schema(SCHEMA);
    old
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::{Database, differences, from_rows};

    fn name_of_records(catalog: &Catalog) -> String {
        let table = catalog.records_table().unwrap();
        let schema = catalog.schema(table.schema).unwrap();
        let database = catalog.databases().find(|database| database.id == schema.database).unwrap();
        format!("{}.{}.{}", database.name, schema.name, table.name)
    }

    #[test]
    fn an_upgraded_catalog_equals_a_new_one() {
        let new = Catalog::bootstrap(3);
        let mut upgraded = without_records(&new);
        assert!(!upgraded.is_gone(KEY_VALUE_STORAGE) && !upgraded.is_gone(RECORDS_STORAGE));
        upgraded.add_records(true).unwrap();
        assert!(!upgraded.is_gone(KEY_VALUE_STORAGE), "the old keys are still needed");
        upgraded.finish_copying_records();
        assert!(upgraded.is_gone(KEY_VALUE_STORAGE) && !upgraded.is_gone(RECORDS_STORAGE));
        assert_eq!(upgraded, new);
        upgraded.remove_table(TABLE);
        assert!(upgraded.is_gone(RECORDS_STORAGE));
    }

    #[test]
    fn a_users_table_keeps_its_name() {
        let mut catalog = without_records(&Catalog::bootstrap(1));
        let (schema, database) = (SchemaId(catalog.next_oid()), catalog.database("distdb").unwrap().id);
        catalog.put_schema(Schema { id: schema, database, name: "kv".into() });
        let (id, storage) = (TableId(catalog.next_oid()), catalog.next_storage());
        catalog.put_table(Table { id, storage, keyspace: SQL_KEYSPACE, ..built_in_table(schema, "records") });
        catalog.add_records(false).unwrap();
        let rows = differences(None, &catalog).unwrap().into_iter().map(|(key, value)| (key, value.unwrap()));
        let mut catalog = from_rows(rows).unwrap();
        assert_eq!(name_of_records(&catalog), "distdb.kv.records_1");
        assert_eq!(catalog.tables_of(schema), [id]);
        assert!(!catalog.claim_schema(schema));
    }

    #[test]
    fn the_table_outlives_its_database() {
        let mut catalog = Catalog::bootstrap(1);
        let (id, database) = (SchemaId(catalog.next_oid()), catalog.database("postgres").unwrap().id);
        catalog.put_schema(Schema { id, database, name: "kv".into() });
        catalog.remove_database(catalog.database("distdb").unwrap().id);
        assert_eq!(name_of_records(&catalog), "postgres.kv_1.records");
        let id = DatabaseId(catalog.next_oid());
        catalog.put_database(Database::new(id, "distdb"));
        catalog.return_records_to(id);
        assert_eq!(name_of_records(&catalog), "distdb.kv.records");
    }

    #[test]
    fn the_upgrade_leaves_out_tablets_that_format_1_has_merged_away() {
        let mut catalog = without_records(&Catalog::bootstrap(3));
        catalog.put_keyspace(Keyspace::hashed(SQL_KEYSPACE, "sql", 12, 12, &[TabletId(0), TabletId(2)]));
        catalog.add_records(false).unwrap();
        assert_eq!(catalog.tablets(), BTreeSet::from([TabletId(0), TabletId(2)]));
    }
}
