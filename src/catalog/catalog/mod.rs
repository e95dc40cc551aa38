//! Row 2: what exists. Databases, schemas, tables, indexes, keyspaces and their partition maps, as pure data.
//!
//! A [`Catalog`] is an immutable, versioned picture. Every core holds the newest one. A transaction that changes it works
//! on a copy; its commit writes what differs as rows of the system keyspace ([`stored`]) and then hands the new picture to
//! every core. Nothing here reads a disk, a clock or a network.
//!
//! Invariants: names are unique within their schema (tables and indexes share one name space); ids and storages are never
//! used twice; every table's keyspace exists, and its schema too but for those of `salting.rs`. Start with [`Catalog::bootstrap`], then `stored.rs`.

mod acl;
mod address;
pub mod auto;
pub mod collation;
pub mod constraint;
pub mod control_rows;
pub mod deal;
pub mod defaults;
mod delta;
mod derived;
mod descriptor;
mod divergent;
pub mod dump_tools;
mod duplicate;
mod edges;
pub mod expiry;
mod footprint;
mod header;
pub mod index;
pub mod index_conversion;
pub mod index_keyspace;
pub mod key_text;
mod keyspace;
mod map;
mod multi;
mod objects;
mod own_entries;
mod partitioner;
pub mod past;
pub mod publication;
mod rebase;
pub mod recorded;
mod records;
pub mod recovery;
mod redefinition;
pub mod repartition;
pub mod replacement;
mod restore;
pub mod retired;
pub mod revocation;
pub mod ring;
mod roles;
pub mod routine;
mod row_security;
mod salting;
mod security;
pub mod sequence;
pub mod sequence_blocks;
pub mod sequence_reset;
mod statistics;
mod stored;
mod stored_sql;
mod temporary;
pub mod temporary_rows;
pub mod text_search;
pub mod trigger;
pub(crate) mod user_type;
mod verifier;
mod view;

pub use acl::{Acl, Grant, ObjectKind, Privileges};
pub use address::{Address, Dependency, DependencyKind};
pub use constraint::{CheckConstraint, Deferral, ForeignKey, ReferentialAction};
pub use defaults::{Defaults, Locale, Preset, Provider};
pub use delta::{Delta, DeltaLog};
pub use descriptor::{Column, Database, Engine, Identity, PrimaryKey, Schema, Table, TableKind};
pub use divergent::{DIVERGENT_OPS, DIVERGENT_OPS_COLUMNS};
pub use duplicate::{columns_of_key, duplicate_key, show_value, violated_key};
pub use edges::{Edge, Node, Part, PartKind, key_constraint_oid};
pub use footprint::{Footprint, Resource};
pub use header::{Header, IdKind, IdSlot};
pub use index::{Index, IndexColumn, IndexExpression, IndexMethod, IndexState, KeyExpression, KeyOptions};
pub use index_keyspace::IndexPlacement;
pub use keyspace::{Keyspace, Partition, Partitioning, Placement, Replication, ReplicationMode};
pub use multi::{HiddenColumn, MultiOptions, RowRules};
pub use own_entries::put_own_entries_first;
pub use partitioner::Partitioner;
pub use rebase::{rebase, remove_unused_keyspaces};
pub use records::{RECORDS_COLUMNS, RECORDS_STORAGE, RecordsEntry, without_records};
pub use roles::{ADMINISTRATOR_NAME, DefaultPrivileges, Membership, Role, Roles, StoredSetting, TokenId};
pub use routine::{BodyForm, ParameterMode, Routine, RoutineLanguage, RoutineParameter, RoutineVolatility};
pub use row_security::{Policy, PolicyCommand, RowSecurity};
pub use salting::{SaltedKey, Salting};
pub use security::{HeldPrivileges, Object, Security};
pub use sequence::{OwnedBy, Sequence, SequenceOptions, SequenceValue};
pub use statistics::{ColumnStatistics, TableStatistics};
pub use stored::{SYSTEM_PREFIX, apply, differences, from_rows, header_key, system_keyspace_key};
pub use stored_sql::{Meanings, NamedObject, StoredLiteral, StoredSql};
pub use temporary::{TEMPORARY_PREFIX, TEMPORARY_SCHEMA, TemporaryCounters, temporary_alias};
pub use temporary_rows::TEMPORARY_KEYSPACE;
pub use trigger::{Trigger, TriggerEvent, TriggerFiring, TriggerTiming};
pub use user_type::{Domain, DomainCheck, TypeDefinition, UserType};
pub use verifier::Verifier;
pub use view::{CheckOption, Extension, View, ViewColumn};

use crate::{
    base::ids::{DatabaseId, IndexId, KeyspaceId, PartitionId, SchemaId, StorageId, TableId, TabletId},
    base::key,
    base::position::Position,
};
use derived::{add_name, count_down, count_up, relations_of, remove_name, tablets_of};
use map::Map;
use std::{collections::BTreeSet, sync::Arc};

/// The system keyspace: one partition, on the first shard.
pub const SYSTEM_KEYSPACE: KeyspaceId = KeyspaceId(1);
/// The tablet of the system keyspace in a cluster.
pub const CLUSTER_SYSTEM_TABLET: TabletId = TabletId::FIRST_REPLICATED;
/// The keyspace of SQL tables made without options.
pub const SQL_KEYSPACE: KeyspaceId = KeyspaceId(2);
/// The keyspace of the built-in table `kv.records`.
pub const KEY_VALUE_KEYSPACE: KeyspaceId = KeyspaceId(3);
/// Where the catalog's own rows lie.
pub const SYSTEM_STORAGE: StorageId = crate::base::key::system::STORAGE;
/// Where format 1 kept the keys and values of the key-value calls, as plain bytes.
pub const KEY_VALUE_STORAGE: StorageId = StorageId(2);

/// Partitions per core that a SQL keyspace starts with.
pub const SQL_PARTITIONS_PER_SHARD: u16 = 4;
/// The first id that users' objects get, as in PostgreSQL.
pub const FIRST_USER_OID: u32 = 16_384;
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
    /// Which table the key-value calls use.
    records: Option<Arc<RecordsEntry>>,
    roles: Roles,
    /// Owners and grants, by the oid of their object.
    security: Map<u32, Arc<Security>>,
    objects: objects::Objects,
    /// Whether it has ever had something that only builds with the feature `application_sql` understand.
    has_application_sql: bool,
    has_auto_partitioning: bool,
    defaults_row: Option<defaults::DefaultsRow>,
    /// Derived: tables, indexes, views, sequences and composite types by name.
    relations: Map<SchemaId, Map<Arc<str>, Relation>>,
    /// Derived: schemas by name.
    schema_names: Map<DatabaseId, Map<Arc<str>, SchemaId>>,
    /// Derived: which table a storage belongs to.
    storages: Map<StorageId, TableId>,
    /// Derived: how many tables each keyspace has, and how many keyspaces have rows in each tablet or are moving some there.
    keyspace_tables: Map<KeyspaceId, usize>,
    tablet_keyspaces: Map<TabletId, usize>,
    /// Derived: the table of each keyspace that belongs to an index.
    index_keyspaces: Map<KeyspaceId, TableId>,
    /// Derived from the default keyspace.
    temporary_keyspace: Option<Arc<Keyspace>>,
    overlay: temporary::Overlay,
}

/// What a relation name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Table(TableId),
    /// An index of a table, by its position in `Table::indexes`; `None` is the primary key's.
    Index(TableId, Option<IndexId>),
    Sequence(u32),
    /// One that is not materialized.
    View(u32),
    Composite(u32),
}

impl Catalog {
    /// The catalog of a new node with `shards` cores: the databases `distdb` and `postgres`, each with a schema `public`, and
    /// the table `kv.records`.
    pub fn bootstrap(shards: u16) -> Catalog {
        let tablets = (0..shards).map(|shard| TabletId(shard.into())).collect();
        Catalog::spread(TabletId(0), tablets, usize::from(SQL_PARTITIONS_PER_SHARD) * usize::from(shards))
    }

    /// The catalog of a new cluster with these tablets.
    pub fn bootstrap_cluster(tablets: impl IntoIterator<Item = TabletId>) -> Catalog {
        let tablets: Vec<TabletId> = tablets.into_iter().filter(|tablet| *tablet != CLUSTER_SYSTEM_TABLET).collect();
        let partitions = tablets.len();
        Catalog::spread(CLUSTER_SYSTEM_TABLET, tablets, partitions)
    }

    fn spread(system: TabletId, tablets: Vec<TabletId>, sql_partitions: usize) -> Catalog {
        let mut catalog = Catalog { header: Header::first(FIRST_USER_OID, FIRST_USER_STORAGE), ..Catalog::default() };
        catalog.put_keyspace(Keyspace::hashed(SYSTEM_KEYSPACE, "system", 1, 1, &[system]));
        catalog.put_keyspace(Keyspace::hashed(SQL_KEYSPACE, "sql", 1, sql_partitions, &tablets));
        for (database, name, schema) in [(5, "postgres", 2200), (6, "distdb", 2201)] {
            let (id, schema) = (DatabaseId(database), SchemaId(schema));
            catalog.databases.insert(id, Arc::new(Database::new(id, name)));
            catalog.put_schema(Schema { id: schema, database: id, name: "public".into() });
        }
        catalog.put_records(DatabaseId(6), &tablets, false);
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

    /// Records that this version is committed under the lock of the whole catalog.
    pub fn mark_exclusive(&mut self) {
        self.header.exclusive_version = self.header.version;
    }

    /// Which ids it has issued.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Makes this copy draw its ids from a slot, whose lock the caller holds.
    pub fn draw_from(&mut self, slot: IdSlot) {
        self.overlay.id_slot = slot;
    }

    /// A new id for a database, schema, keyspace, table or index.
    pub fn next_oid(&mut self) -> u32 {
        self.header.draw(IdKind::Oid, self.overlay.id_slot)
    }

    /// What [`Catalog::next_oid`] would give.
    pub fn oids_end(&self) -> u32 {
        self.header.next(IdKind::Oid, self.overlay.id_slot)
    }

    /// A new place for rows.
    pub fn next_storage(&mut self) -> StorageId {
        StorageId(self.header.draw(IdKind::Storage, self.overlay.id_slot))
    }

    /// What [`Catalog::next_storage`] would give.
    pub fn storages_end(&self) -> StorageId {
        StorageId(self.header.next(IdKind::Storage, self.overlay.id_slot))
    }

    /// This catalog with the id counters of a copy that has drawn more ids; `None` if the copy has drawn none.
    pub fn with_counters_of(&self, copy: &Catalog) -> Option<Catalog> {
        let mut header = self.header.clone();
        header.include(&copy.header);
        (header != self.header).then(|| Catalog { header, ..self.clone() })
    }

    /// The roles.
    #[inline]
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// The roles, to be changed.
    pub fn roles_mut(&mut self) -> &mut Roles {
        &mut self.roles
    }

    /// All databases.
    pub fn databases(&self) -> impl Iterator<Item = &Arc<Database>> {
        self.databases.values()
    }

    /// A database by name.
    pub fn database(&self, name: &str) -> Option<&Arc<Database>> {
        self.databases.values().find(|database| database.name == name)
    }

    /// A database by id.
    pub fn database_by_id(&self, id: DatabaseId) -> Option<&Arc<Database>> {
        self.databases.get(&id)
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
    #[inline]
    pub fn keyspace(&self, id: KeyspaceId) -> Option<&Arc<Keyspace>> {
        if id == TEMPORARY_KEYSPACE { self.temporary_keyspace.as_ref() } else { self.keyspaces.get(&id) }
    }

    /// All keyspaces that are stored, which that of temporary tables is not.
    pub fn keyspaces(&self) -> impl Iterator<Item = &Arc<Keyspace>> {
        self.keyspaces.values()
    }

    /// The keyspaces that were created since `base`, from which this catalog was made.
    pub fn keyspaces_since(&self, base: &Catalog) -> Vec<Arc<Keyspace>> {
        let [_, changed] = base.keyspaces.unshared(&self.keyspaces);
        changed.into_values().filter(|keyspace| base.keyspace(keyspace.id).is_none()).cloned().collect()
    }

    /// The keyspaces in which a position belongs to another tablet than in `base`, as `base` has them.
    pub fn keyspaces_before_moves(&self, base: &Catalog) -> Vec<Arc<Keyspace>> {
        let [_, changed] = base.keyspaces.unshared(&self.keyspaces);
        let before = |now: &Keyspace| base.keyspace(now.id).filter(|then| then.tablets().ne(now.tablets())).cloned();
        changed.into_values().filter_map(|now| before(now)).collect()
    }

    /// A table by id.
    #[inline]
    pub fn table(&self, id: TableId) -> Option<&Arc<Table>> {
        self.tables.get(&id)
    }

    /// All tables, of every database.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values()
    }

    /// The tables of a schema but the built-in one, oldest first.
    pub fn tables_of(&self, schema: SchemaId) -> Vec<TableId> {
        let relations = self.relations.get(&schema).into_iter().flat_map(|names| names.values());
        let tables = relations.filter_map(|relation| match relation {
            Relation::Table(id) => self.table(*id).filter(|table| !self.is_built_in(table)).map(|table| table.id),
            _ => None,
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
        match storage < FIRST_USER_STORAGE {
            true => self.is_built_in_storage_gone(storage),
            false => self.header.has_issued_storage(storage) && self.storages.get(&storage).is_none(),
        }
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
            Some(schema) => find(temporary_alias(schema, search_path)),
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
            _ => None,
        }
    }

    /// The tablet in which a bucket of a hash keyspace begins.
    pub fn tablet_of(&self, keyspace: KeyspaceId, bucket: PartitionId) -> Option<TabletId> {
        let keyspace = self.keyspaces.get(&keyspace).filter(|found| bucket.0 < found.partitioner().buckets())?;
        Some(keyspace.tablet_at(&Position::hashed(bucket, 0)))
    }

    /// The keyspace and position of a row or index entry; `None` if this catalog does not have its table or index. For a
    /// temporary table they are those of its bucket's anchor.
    #[inline]
    pub fn position_of_key<'k>(&self, key: &'k [u8]) -> Option<(&Keyspace, Position<'k>)> {
        let (storage, index, bucket, _) = key::split(key)?;
        if storage.is_temporary() {
            let default = self.keyspaces.get(&SQL_KEYSPACE)?;
            return Some((default, temporary_rows::anchor(default, bucket)));
        }
        let table = self.table_of_storage(storage)?;
        let keyspace = self.keyspaces.get(&table.keyspace_of(index))?;
        Some((keyspace, keyspace.partitioner().position_of_key(table, key)?))
    }

    /// Whether a key belongs to a table or index that was created after this version of the catalog.
    pub fn is_older_than_key(&self, key: &[u8]) -> bool {
        key::split(key).is_some_and(|(storage, index, ..)| match self.table_of_storage(storage) {
            _ if storage.is_temporary() => false,
            Some(table) => index >= table.next_index,
            None => storage >= FIRST_USER_STORAGE && !self.header.has_issued_storage(storage),
        })
    }

    /// The tablet that holds a user key.
    pub fn tablet_of_key(&self, key: &[u8]) -> Option<TabletId> {
        match key::split(key)? {
            (SYSTEM_STORAGE, _, bucket, _) => self.tablet_of(SYSTEM_KEYSPACE, bucket),
            _ => self.position_of_key(key).map(|(keyspace, position)| keyspace.tablet_at(&position)),
        }
    }

    /// Every tablet that has partitions or is about to get some, once.
    pub fn tablets(&self) -> BTreeSet<TabletId> {
        self.tablet_keyspaces.iter().map(|(tablet, _)| *tablet).collect()
    }

    /// Adds or replaces a database.
    pub fn put_database(&mut self, database: Database) {
        self.databases.insert(database.id, Arc::new(database));
    }

    /// Removes a database, its schemas and their tables.
    pub fn remove_database(&mut self, id: DatabaseId) {
        let schemas: Vec<SchemaId> = self.schemas(id).map(|schema| schema.id).collect();
        schemas.into_iter().for_each(|schema| self.remove_schema(schema));
        publication::remove_all(self, id);
        self.forget_secured_functions(id, |_, _| true);
        self.databases.remove(&id);
        self.security.remove(&id.0);
        self.objects.comments.remove(&id.0);
        self.roles.remove_defaults(|defaults| defaults.database == id);
        self.rehome_records(id);
    }

    /// Adds or replaces a schema.
    pub fn put_schema(&mut self, schema: Schema) {
        self.forget_schema(schema.id);
        add_name(&mut self.schema_names, schema.database, &schema.name, schema.id);
        self.schemas.insert(schema.id, Arc::new(schema));
    }

    /// Removes a schema and all that is in it. The built-in table stays, and so does its schema.
    pub fn remove_schema(&mut self, id: SchemaId) {
        self.members_of(id).into_iter().for_each(|member| self.remove_object(member));
        self.objects.comments.remove(&id.0);
        self.security.remove(&id.0);
        self.roles.remove_defaults(|defaults| defaults.schema == Some(id));
        if !self.release_schema(id) {
            self.forget_schema(id);
        }
    }

    fn forget_schema(&mut self, id: SchemaId) {
        if let Some(schema) = self.schemas.remove(&id) {
            remove_name(&mut self.schema_names, schema.database, &schema.name);
        }
    }

    /// Adds or replaces a keyspace.
    pub fn put_keyspace(&mut self, keyspace: Keyspace) {
        self.remove_keyspace(keyspace.id);
        if keyspace.id == SQL_KEYSPACE {
            self.temporary_keyspace = Some(Arc::new(temporary_rows::temporary_keyspace(&keyspace)));
        }
        tablets_of(&keyspace).into_iter().for_each(|tablet| count_up(&mut self.tablet_keyspaces, tablet));
        self.keyspaces.insert(keyspace.id, Arc::new(keyspace));
    }

    fn remove_keyspace(&mut self, id: KeyspaceId) {
        let tablets = self.keyspaces.remove(&id).map(|keyspace| tablets_of(&keyspace)).unwrap_or_default();
        tablets.into_iter().for_each(|tablet| count_down(&mut self.tablet_keyspaces, tablet));
    }

    /// Adds a table, or replaces the one with its id. The caller has seen to it that its names are free.
    pub fn put_table(&mut self, table: Table) {
        self.relinked(table.id.0, |catalog| {
            catalog.forget_table(table.id);
            for (name, relation) in relations_of(&table) {
                add_name(&mut catalog.relations, table.schema, name, relation);
            }
            catalog.storages.insert(table.storage, table.id);
            table.keyspaces().for_each(|keyspace| count_up(&mut catalog.keyspace_tables, keyspace));
            table.keyspaces().skip(1).for_each(|keyspace| catalog.index_keyspaces.insert(keyspace, table.id));
            catalog.tables.insert(table.id, Arc::new(table));
        });
    }

    /// The tables that `base`, from which this catalog was made, has otherwise or not at all; and those that only it has.
    pub fn tables_changed_since(&self, base: &Catalog) -> BTreeSet<TableId> {
        base.tables.changes(&self.tables).map(|(id, ..)| id).collect()
    }

    /// Whether builds without the feature `application_sql` refuse it.
    pub fn has_application_sql(&self) -> bool {
        self.has_application_sql
    }

    /// Whether it has got something since `base` that such builds would ignore or misread.
    pub fn needs_application_sql(&self, base: &Catalog) -> bool {
        let is_new = |table: &Arc<Table>| {
            let is_new = |it: &Column| !it.data_type.is_released() || it.default.iter().any(|sql| !sql.is_plain());
            table.needs_application_sql() || table.columns.iter().any(is_new)
        };
        let [_, roles] = base.roles.stored.unshared(&self.roles.stored);
        let mut defaults = roles.into_values().flat_map(|role| &role.default_privileges);
        self.objects.entries.iter().next().is_some()
            || self.objects.comments.iter().next().is_some()
            || self.roles.settings().next().is_some()
            || defaults.any(|it| matches!(it.kind, ObjectKind::Function | ObjectKind::Type))
            || self.tables_changed_since(base).into_iter().filter_map(|id| self.table(id)).any(is_new)
    }

    /// Adds the row that makes such builds refuse it.
    pub fn mark_application_sql(&mut self) {
        self.has_application_sql = true;
    }

    /// Removes a table with its indexes and statistics, and its keyspaces unless they are built in or have other tables.
    pub fn remove_table(&mut self, id: TableId) {
        replacement::discard(self, id);
        if let Some(companion) = self.table(id).and_then(|table| table.salting()).map(|salting| salting.companion) {
            self.forget_table(companion);
            self.security.remove(&companion.0);
        }
        let keyspaces = Vec::from_iter(self.table(id).into_iter().flat_map(|table| table.keyspaces()));
        self.relinked(id.0, |catalog| {
            catalog.forget_table(id);
            catalog.forget_entry(id.0);
        });
        self.objects.comments.remove(&id.0);
        rebase::remove_if_unused(self, keyspaces);
        self.statistics.remove(&id);
        self.security.remove(&id.0);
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
        if self.storages.get(&table.storage) == Some(&id) {
            self.storages.remove(&table.storage);
        }
        for keyspace in table.keyspaces() {
            count_down(&mut self.keyspace_tables, keyspace);
            if self.index_keyspaces.get(&keyspace) == Some(&id) {
                self.index_keyspaces.remove(&keyspace);
            }
        }
    }
}

/// The tablet of the system keyspace.
pub fn system_tablet(catalog: &Catalog) -> TabletId {
    catalog.tablet_of(SYSTEM_KEYSPACE, PartitionId(0)).unwrap_or_default()
}
