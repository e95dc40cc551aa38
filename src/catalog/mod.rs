//! Row 2: what exists. Databases, schemas, tables, indexes, keyspaces and their partition maps, as pure data.
//!
//! A [`Catalog`] is an immutable, versioned picture. Every core holds the newest one. A transaction that changes it works
//! on a copy; its commit writes what differs as rows of the system keyspace ([`stored`]) and then hands the new picture to
//! every core. Nothing here reads a disk, a clock or a network, and nothing here checks privileges.
//!
//! Invariants: names are unique within their schema (tables and indexes share one name space); ids and storages are never
//! used twice; every table's keyspace and schema exist. Start with [`Catalog::bootstrap`], then `stored.rs`.

mod descriptor;
mod map;
mod statistics;
mod stored;

pub use descriptor::{Column, Database, Index, IndexColumn, Keyspace, PrimaryKey, Schema, Table};
pub use statistics::{ColumnStatistics, TableStatistics};
pub use stored::{SYSTEM_PREFIX, differences, from_rows, header_key};

use map::Map;
use stored::Header;

use crate::{
    base::ids::{DatabaseId, IndexId, KeyspaceId, PartitionId, SchemaId, ShardId, StorageId, TableId, TabletId},
    base::key,
    base::limits::PARTITIONS_PER_TABLET,
};
use std::{collections::BTreeSet, sync::Arc};

/// The system keyspace: one partition, on the first shard.
pub const SYSTEM_KEYSPACE: KeyspaceId = KeyspaceId(1);
/// The tablet of the system keyspace in a cluster.
pub const CLUSTER_SYSTEM_TABLET: TabletId = TabletId::FIRST_REPLICATED;
/// The keyspace of SQL tables made without options.
pub const SQL_KEYSPACE: KeyspaceId = KeyspaceId(2);
/// The keyspace of the key-value namespace.
pub const KEY_VALUE_KEYSPACE: KeyspaceId = KeyspaceId(3);
/// Where the catalog's own rows lie.
pub const SYSTEM_STORAGE: StorageId = StorageId(1);
/// Where the key-value namespace lies.
pub const KEY_VALUE_STORAGE: StorageId = StorageId(2);

/// Partitions per core that a SQL keyspace starts with.
const SQL_PARTITIONS_PER_SHARD: u16 = 4;
/// Partitions of the key-value namespace.
const KEY_VALUE_PARTITIONS: u16 = 128;
/// The first id that users' objects get, as in PostgreSQL.
const FIRST_USER_OID: u32 = 16_384;
/// The first storage of users' tables; those below are the system's own.
pub const FIRST_USER_STORAGE: StorageId = StorageId(100);

/// Everything that exists, at one version. A copy takes constant time, and a change of it logarithmic time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// Counters and version, stored as a row of its own, so that two changes at once collide there.
    header: Header,
    databases: Map<DatabaseId, Arc<Database>>,
    schemas: Map<SchemaId, Arc<Schema>>,
    keyspaces: Map<KeyspaceId, Arc<Keyspace>>,
    tables: Map<TableId, Arc<Table>>,
    /// Of tables that were analyzed.
    statistics: Map<TableId, Arc<TableStatistics>>,
    /// Derived: tables and their indexes by name.
    relations: Map<SchemaId, Map<Arc<str>, Relation>>,
    /// Derived: schemas by name.
    schema_names: Map<DatabaseId, Map<Arc<str>, SchemaId>>,
    /// Derived: which table a storage belongs to.
    storages: Map<StorageId, TableId>,
}

/// What a relation name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Table(TableId),
    /// An index of a table, by its position in `Table::indexes`; `None` is the primary key's.
    Index(TableId, Option<IndexId>),
}

impl Catalog {
    /// The catalog of a new node with `shards` cores: the databases `distdb` and `postgres`, each with a schema `public`.
    pub fn bootstrap(shards: u16) -> Catalog {
        let homes = (0..shards).map(|shard| TabletId::home(ShardId(shard)));
        Catalog::spread(TabletId::home(ShardId(0)), homes.collect(), SQL_PARTITIONS_PER_SHARD * shards)
    }

    /// The tablets of a new cluster: the system's, then so many of SQL tables.
    pub fn tablets_of_cluster(tablets: u32) -> impl Iterator<Item = TabletId> {
        (0..=tablets).map(|number| TabletId(CLUSTER_SYSTEM_TABLET.0 + number))
    }

    /// The catalog of a new cluster with these tablets.
    pub fn bootstrap_cluster(tablets: impl IntoIterator<Item = TabletId>) -> Catalog {
        let tablets: Vec<TabletId> = tablets.into_iter().filter(|tablet| *tablet != CLUSTER_SYSTEM_TABLET).collect();
        let partitions = (tablets.len() as u16).saturating_mul(PARTITIONS_PER_TABLET);
        Catalog::spread(CLUSTER_SYSTEM_TABLET, tablets, partitions)
    }

    fn spread(system: TabletId, tablets: Vec<TabletId>, sql_partitions: u16) -> Catalog {
        let mut catalog = Catalog {
            header: Header { version: 1, next_oid: FIRST_USER_OID, next_storage: FIRST_USER_STORAGE.0 },
            ..Catalog::default()
        };
        let spread = |partitions: u16| tablets.iter().copied().cycle().take(usize::from(partitions)).collect();
        for (id, name, partitions) in [
            (SYSTEM_KEYSPACE, "system", vec![system]),
            (SQL_KEYSPACE, "sql", spread(sql_partitions)),
            (KEY_VALUE_KEYSPACE, "key_value", spread(KEY_VALUE_PARTITIONS)),
        ] {
            catalog.keyspaces.insert(id, Arc::new(Keyspace { id, name: name.into(), partitions }));
        }
        for (database, name, schema) in [(5, "postgres", 2200), (6, "distdb", 2201)] {
            let (id, schema) = (DatabaseId(database), SchemaId(schema));
            catalog.databases.insert(id, Arc::new(Database { id, name: name.into() }));
            catalog.put_schema(Schema { id: schema, database: id, name: "public".into() });
        }
        catalog
    }

    /// Grows with every change.
    pub fn version(&self) -> u64 {
        self.header.version
    }

    /// Whether nothing was ever made in it.
    pub fn is_first(&self) -> bool {
        self.header.version == 1
    }

    /// Marks this copy as the successor of the catalog it was made from.
    pub fn advance(&mut self) {
        self.header.version += 1;
    }

    /// A new id for a database, schema, table or index.
    pub fn next_oid(&mut self) -> u32 {
        self.header.next_oid += 1;
        self.header.next_oid - 1
    }

    /// Oids from this one on are not given yet.
    pub fn oids_end(&self) -> u32 {
        self.header.next_oid
    }

    /// A new place for rows.
    pub fn next_storage(&mut self) -> StorageId {
        self.header.next_storage += 1;
        StorageId(self.header.next_storage - 1)
    }

    /// Storages from this one on do not exist yet.
    pub fn storages_end(&self) -> StorageId {
        StorageId(self.header.next_storage)
    }

    /// This catalog with the id counters of a copy that has drawn more ids; `None` if the copy has drawn none.
    pub fn with_counters_of(&self, copy: &Catalog) -> Option<Catalog> {
        let next_oid = self.header.next_oid.max(copy.header.next_oid);
        let next_storage = self.header.next_storage.max(copy.header.next_storage);
        let header = Header { next_oid, next_storage, ..self.header };
        (header != self.header).then(|| Catalog { header, ..self.clone() })
    }

    /// All databases.
    pub fn databases(&self) -> impl Iterator<Item = &Arc<Database>> {
        self.databases.values()
    }

    /// A database by name.
    pub fn database(&self, name: &str) -> Option<&Arc<Database>> {
        self.databases.values().find(|database| database.name == name)
    }

    /// All schemas of a database.
    pub fn schemas(&self, database: DatabaseId) -> impl Iterator<Item = &Arc<Schema>> {
        self.schemas.values().filter(move |schema| schema.database == database)
    }

    /// A schema by id.
    pub fn schema(&self, id: SchemaId) -> Option<&Arc<Schema>> {
        self.schemas.get(&id)
    }

    /// A schema by name.
    pub fn resolve_schema(&self, database: DatabaseId, name: &str) -> Option<&Arc<Schema>> {
        self.schemas.get(self.schema_names.get(&database)?.get(name)?)
    }

    /// A keyspace by id.
    pub fn keyspace(&self, id: KeyspaceId) -> Option<&Arc<Keyspace>> {
        self.keyspaces.get(&id)
    }

    /// All keyspaces.
    pub fn keyspaces(&self) -> impl Iterator<Item = &Arc<Keyspace>> {
        self.keyspaces.values()
    }

    /// A table by id.
    pub fn table(&self, id: TableId) -> Option<&Arc<Table>> {
        self.tables.get(&id)
    }

    /// All tables, of every database.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values()
    }

    /// The tables of a schema, oldest first.
    pub fn tables_of(&self, schema: SchemaId) -> Vec<TableId> {
        let relations = self.relations.get(&schema).into_iter().flat_map(|names| names.values());
        let tables = relations.filter_map(|relation| match relation {
            Relation::Table(id) => Some(*id),
            Relation::Index(..) => None,
        });
        let mut tables: Vec<TableId> = tables.collect();
        tables.sort_unstable();
        tables
    }

    /// The table whose rows lie in a storage.
    pub fn table_of_storage(&self, storage: StorageId) -> Option<&Arc<Table>> {
        self.tables.get(self.storages.get(&storage)?)
    }

    /// Whether a storage was a table's once and is none's any more. Of one that is newer than this catalog nobody can say so.
    pub fn is_gone(&self, storage: StorageId) -> bool {
        (FIRST_USER_STORAGE..self.storages_end()).contains(&storage) && self.storages.get(&storage).is_none()
    }

    /// What a name in a schema stands for.
    pub fn relation(&self, schema: SchemaId, name: &str) -> Option<Relation> {
        self.relations.get(&schema)?.get(name).copied()
    }

    /// What a name means for a session: in the schema given, or in the first schema of the search path that has it.
    pub fn resolve_relation(
        &self,
        database: DatabaseId,
        search_path: &[String],
        schema: Option<&str>,
        name: &str,
    ) -> Option<Relation> {
        let find = |schema: &str| self.relation(self.resolve_schema(database, schema)?.id, name);
        match schema {
            Some(schema) => find(schema),
            None => search_path.iter().find_map(|schema| find(schema)),
        }
    }

    /// A table by name, as [`Catalog::resolve_relation`].
    pub fn resolve_table(
        &self,
        database: DatabaseId,
        search_path: &[String],
        schema: Option<&str>,
        name: &str,
    ) -> Option<&Arc<Table>> {
        match self.resolve_relation(database, search_path, schema, name)? {
            Relation::Table(id) => self.table(id),
            Relation::Index(..) => None,
        }
    }

    /// The tablet that holds a partition of a keyspace.
    pub fn tablet_of(&self, keyspace: KeyspaceId, partition: PartitionId) -> Option<TabletId> {
        self.keyspaces.get(&keyspace)?.partitions.get(usize::from(partition.0)).copied()
    }

    /// The tablet that holds a user key.
    pub fn tablet_of_key(&self, key: &[u8]) -> Option<TabletId> {
        let (storage, _, partition, _) = key::split(key)?;
        let keyspace = match storage {
            SYSTEM_STORAGE => SYSTEM_KEYSPACE,
            KEY_VALUE_STORAGE => KEY_VALUE_KEYSPACE,
            _ => self.table_of_storage(storage)?.keyspace,
        };
        self.tablet_of(keyspace, partition)
    }

    /// Every tablet that holds partitions, once.
    pub fn tablets(&self) -> BTreeSet<TabletId> {
        self.keyspaces.values().flat_map(|keyspace| keyspace.partitions.iter().copied()).collect()
    }

    /// Adds or replaces a database.
    pub fn put_database(&mut self, database: Database) {
        self.databases.insert(database.id, Arc::new(database));
    }

    /// Removes a database, its schemas and their tables.
    pub fn remove_database(&mut self, id: DatabaseId) {
        let schemas: Vec<SchemaId> = self.schemas(id).map(|schema| schema.id).collect();
        schemas.into_iter().for_each(|schema| self.remove_schema(schema));
        self.databases.remove(&id);
    }

    /// Adds or replaces a schema.
    pub fn put_schema(&mut self, schema: Schema) {
        self.forget_schema(schema.id);
        add_name(&mut self.schema_names, schema.database, &schema.name, schema.id);
        self.schemas.insert(schema.id, Arc::new(schema));
    }

    /// Removes a schema and its tables.
    pub fn remove_schema(&mut self, id: SchemaId) {
        self.tables_of(id).into_iter().for_each(|table| self.remove_table(table));
        self.forget_schema(id);
    }

    fn forget_schema(&mut self, id: SchemaId) {
        if let Some(schema) = self.schemas.remove(&id) {
            remove_name(&mut self.schema_names, schema.database, &schema.name);
        }
    }

    /// Adds or replaces a keyspace.
    pub fn put_keyspace(&mut self, keyspace: Keyspace) {
        self.keyspaces.insert(keyspace.id, Arc::new(keyspace));
    }

    /// Adds a table, or replaces the one with its id. The caller has seen to it that its names are free.
    pub fn put_table(&mut self, table: Table) {
        self.forget_table(table.id);
        for (name, relation) in relations_of(&table) {
            add_name(&mut self.relations, table.schema, name, relation);
        }
        self.storages.insert(table.storage, table.id);
        self.tables.insert(table.id, Arc::new(table));
    }

    /// Removes a table with its indexes and statistics.
    pub fn remove_table(&mut self, id: TableId) {
        self.forget_table(id);
        self.statistics.remove(&id);
    }

    /// What was found out about a table, if its rows are still those that were looked at.
    pub fn statistics(&self, table: &Table) -> Option<&Arc<TableStatistics>> {
        self.statistics.get(&table.id).filter(|found| found.storage == table.storage)
    }

    /// Adds or replaces the statistics of a table.
    pub fn put_statistics(&mut self, statistics: TableStatistics) {
        self.statistics.insert(statistics.table, Arc::new(statistics));
    }

    fn forget_table(&mut self, id: TableId) {
        let Some(table) = self.tables.remove(&id) else { return };
        for (name, _) in relations_of(&table) {
            remove_name(&mut self.relations, table.schema, name);
        }
        self.storages.remove(&table.storage);
    }
}

/// The tablet of the system keyspace.
pub fn system_tablet(catalog: &Catalog) -> TabletId {
    catalog.tablet_of(SYSTEM_KEYSPACE, PartitionId(0)).unwrap_or_default()
}

/// The names a table takes in its schema.
fn relations_of(table: &Table) -> impl Iterator<Item = (&str, Relation)> {
    let primary = table.primary_key.iter().map(|key| (key.name.as_str(), Relation::Index(table.id, None)));
    let indexes = table.indexes.iter().map(|index| (index.name.as_str(), Relation::Index(table.id, Some(index.id))));
    std::iter::once((table.name.as_str(), Relation::Table(table.id))).chain(primary).chain(indexes)
}

fn add_name<Parent: Ord + Copy, T: Clone>(all: &mut Map<Parent, Map<Arc<str>, T>>, parent: Parent, name: &str, it: T) {
    let mut names = all.remove(&parent).unwrap_or_default();
    names.insert(name.into(), it);
    all.insert(parent, names);
}

/// A parent without names has no entry, so that equal catalogs are equal whatever their history.
fn remove_name<Parent: Ord + Copy, T: Clone>(all: &mut Map<Parent, Map<Arc<str>, T>>, parent: Parent, name: &str) {
    let Some(mut names) = all.remove(&parent) else { return };
    names.remove(name);
    if names.iter().next().is_some() {
        all.insert(parent, names);
    }
}
