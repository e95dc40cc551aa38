//! Publications and replica identities: which changes a stream sends, and how it names a changed row.
//!
//! A publication lies in no schema. It lists its tables itself, so publishing changes no table's version and waits for no writer.

use super::{
    Catalog, Column, ReplicationMode, StoredSql, Table, TableKind, TriggerEvent, objects::Entry, salting::NO_SCHEMA,
};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, SchemaId, TableId},
        sqlstate::SqlState,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A read-only setting that only a replication connection has.
///
/// A PostgreSQL subscriber leaves generated columns out of its first copy unless the server reports version 18, although the stream
/// sends them. So such a connection sees the published ones as ordinary columns, in `pg_attribute` and in COPY TO.
pub const REPLICATION_CONNECTION: &str = "distdb.replication_connection";

/// A named set of tables whose changes can be streamed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Publication {
    pub oid: u32,
    pub database: DatabaseId,
    pub name: String,
    pub all_tables: bool,
    pub actions: Actions,
    /// Partitions are no tables, so their changes are the table's either way.
    pub via_partition_root: bool,
    /// Tables without a column list send their stored generated columns too.
    pub has_generated_columns: bool,
    /// Ordered by table.
    pub listed: Vec<ListedTable>,
    pub schemas: Vec<ListedSchema>,
}

/// The kinds of changes that are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actions {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

impl Actions {
    pub const ALL: Actions = Actions { insert: true, update: true, delete: true, truncate: true };
}

/// A table that a publication names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ListedTable {
    pub oid: u32,
    pub table: TableId,
    /// Ascending. Empty if it has no column list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<ColumnId>,
    /// Immutable, and without functions or types of users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<StoredSql>,
}

/// A schema of TABLES IN SCHEMA.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSchema {
    pub oid: u32,
    pub schema: SchemaId,
}

/// What some publications together send of a table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Published {
    pub actions: Actions,
    /// Positions in stored rows, ascending.
    pub columns: Vec<usize>,
    /// A row is sent if it meets one of the conditions, or if there is none.
    pub insert_filter: Vec<StoredSql>,
    pub update_filter: Vec<StoredSql>,
    pub delete_filter: Vec<StoredSql>,
}

/// The columns by which a subscriber finds an updated or deleted row. The names are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaIdentity {
    /// Those of the primary key.
    #[default]
    Default,
    Full,
    Nothing,
    /// Those of the index with this oid; none once it is dropped.
    Index(u32),
}

impl ReplicaIdentity {
    /// Its code in `pg_class` and in the stream.
    pub fn letter(self) -> char {
        match self {
            ReplicaIdentity::Default => 'd',
            ReplicaIdentity::Full => 'f',
            ReplicaIdentity::Nothing => 'n',
            ReplicaIdentity::Index(_) => 'i',
        }
    }
}

impl Publication {
    /// The entry that names a table.
    pub fn listing(&self, table: TableId) -> Option<&ListedTable> {
        self.listed.binary_search_by_key(&table, |it| it.table).ok().map(|place| &self.listed[place])
    }

    /// Whether it takes all publishable tables of a schema.
    pub fn covers(&self, catalog: &Catalog, schema: SchemaId) -> bool {
        self.all_tables && catalog.schema(schema).is_some_and(|it| it.database == self.database)
            || self.schemas.iter().any(|it| it.schema == schema)
    }

    /// Whether it sends the changes of a table.
    pub fn includes(&self, catalog: &Catalog, table: &Table) -> bool {
        (self.covers(catalog, table.schema) || self.listing(table.id).is_some()) && is_publishable(catalog, table)
    }

    /// The tables whose changes it sends, oldest first.
    pub fn tables<'c>(&self, catalog: &'c Catalog) -> Vec<&'c Arc<Table>> {
        let schemas = catalog.schemas(self.database).filter(|schema| self.covers(catalog, schema.id));
        let mut ids = Vec::from_iter(schemas.flat_map(|schema| catalog.tables_of(schema.id)));
        ids.extend(self.listed.iter().map(|it| it.table));
        ids.sort_unstable();
        ids.dedup();
        ids.into_iter().filter_map(|id| catalog.table(id)).filter(|table| is_publishable(catalog, table)).collect()
    }

    /// The entry whose filter and column list apply to a table. Its whole schema overrides it.
    pub fn restriction(&self, table: &Table) -> Option<&ListedTable> {
        self.listing(table.id).filter(|_| self.schemas.iter().all(|it| it.schema != table.schema))
    }

    /// The positions of the columns that it sends of one of its tables.
    pub fn columns(&self, table: &Table) -> Vec<usize> {
        let listed = self.restriction(table).map(|it| &it.columns).filter(|columns| !columns.is_empty());
        let is_sent = |column: &Column| match listed {
            Some(listed) => listed.contains(&column.id),
            None => column.generated.is_none() || self.has_generated_columns && !column.is_virtual,
        };
        table.live_columns().filter(|(_, column)| is_sent(column)).map(|(position, _)| position).collect()
    }

    /// The oids of its entries for tables and schemas.
    pub fn parts(&self) -> impl Iterator<Item = u32> + '_ {
        self.listed.iter().map(|it| it.oid).chain(self.schemas.iter().map(|it| it.oid))
    }
}

/// A publication by its oid.
pub fn by_oid(catalog: &Catalog, oid: u32) -> Option<&Arc<Publication>> {
    if let Entry::Publication(found) = catalog.entry(oid)? { Some(found) } else { None }
}

/// Those of all databases, oldest first.
pub fn all(catalog: &Catalog) -> impl Iterator<Item = &Arc<Publication>> {
    catalog.objects.members.get(&NO_SCHEMA).filter_map(|oid| by_oid(catalog, oid))
}

/// Those of one database.
pub fn of_database(catalog: &Catalog, database: DatabaseId) -> impl Iterator<Item = &Arc<Publication>> {
    all(catalog).filter(move |it| it.database == database)
}

/// Those that send the changes of a table.
pub fn of_table<'c>(catalog: &'c Catalog, table: &'c Table) -> impl Iterator<Item = &'c Arc<Publication>> {
    all(catalog).filter(move |it| it.includes(catalog, table))
}

/// Whether any publication sends the changes of a table. Transactions then list them in their change journals.
#[inline]
pub fn is_published(catalog: &Catalog, table: &Table) -> bool {
    catalog.objects.has_publications && of_table(catalog, table).next().is_some()
}

/// Whether an update that `changes` the columns at some stored positions may free a value of a unique index.
pub fn may_free_unique(table: &Table, changes: impl Fn(usize) -> bool) -> bool {
    table.indexes.iter().filter(|index| index.unique).any(|index| {
        index.stored_sql().next().is_some() || index.columns.iter().any(|part| changes(usize::from(part.column.0)))
    })
}

/// Whether any publication sends the column at a stored position.
pub fn sends_column(catalog: &Catalog, table: &Table, position: usize) -> bool {
    of_table(catalog, table).any(|it| it.columns(table).contains(&position))
}

/// A publication by its name.
pub fn named<'c>(catalog: &'c Catalog, database: DatabaseId, name: &str) -> Option<&'c Arc<Publication>> {
    catalog.entries_named(NO_SCHEMA, name).filter_map(|oid| by_oid(catalog, oid)).find(|it| it.database == database)
}

/// Adds one, or replaces the one with its oid. The caller has checked that its name is free.
pub fn put(catalog: &mut Catalog, mut publication: Publication) {
    publication.listed.sort_by_key(|it| it.table);
    catalog.put_entry(Entry::Publication(Arc::new(publication)));
}

/// Removes one of [`Publication::parts`].
pub fn remove_part(catalog: &mut Catalog, part: u32) {
    let Some(old) = catalog.holder_of(part).and_then(|holder| by_oid(catalog, holder)) else { return };
    let mut new = Publication::clone(old);
    new.listed.retain(|it| it.oid != part);
    new.schemas.retain(|it| it.oid != part);
    put(catalog, new);
}

pub(super) fn remove_all(catalog: &mut Catalog, database: DatabaseId) {
    for oid in Vec::from_iter(of_database(catalog, database).map(|it| it.oid)) {
        catalog.remove_object(oid);
    }
}

/// Whether a catalog has anything that builds without the feature `change_streams` would misread.
pub fn is_used(catalog: &Catalog) -> bool {
    !catalog.objects.identified.is_empty() || !catalog.roles.replicating.is_empty() || catalog.objects.has_publications
}

/// What a table is, if that keeps it from being published.
pub fn obstacle(catalog: &Catalog, table: &Table) -> Option<&'static str> {
    match (table.kind, catalog.keyspace(table.keyspace).map(|it| it.replication.mode)) {
        (TableKind::Temporary, _) => Some("temporary"),
        (TableKind::MaterializedView, _) => Some("a materialized view"),
        _ if !catalog.is_user_table(table) => Some("built in"),
        _ if table.unlogged => Some("unlogged"),
        (_, Some(ReplicationMode::Raft)) => None,
        _ if table.is_multi() => Some("a multi-leader table"),
        _ => Some("a leader-follower table"),
    }
}

/// Whether a table is a permanent Raft table of a user.
pub fn is_publishable(catalog: &Catalog, table: &Table) -> bool {
    obstacle(catalog, table).is_none()
}

/// What the publications with these names send of a table; `None` if none of them exists and includes it.
pub fn published(
    catalog: &Catalog,
    database: DatabaseId,
    names: &[String],
    table: &Table,
) -> Result<Option<Published>> {
    let existing = names.iter().filter_map(|name| named(catalog, database, name));
    let including = Vec::from_iter(existing.filter(|it| it.includes(catalog, table)));
    let Some(columns) = including.first().map(|first| first.columns(table)) else { return Ok(None) };
    if including[1..].iter().any(|other| other.columns(table) != columns) {
        let message =
            format!("cannot use different column lists for table \"{}\" in different publications", table.name);
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Read these publications through separate slots."));
    }
    let merged = |sends: fn(Actions) -> bool| {
        let sending = || including.iter().filter(move |it| sends(it.actions));
        let filters: Option<Vec<StoredSql>> = sending().map(|it| it.restriction(table)?.filter.clone()).collect();
        (sending().next().is_some(), filters.unwrap_or_default())
    };
    let (insert, insert_filter) = merged(|it| it.insert);
    let (update, update_filter) = merged(|it| it.update);
    let (delete, delete_filter) = merged(|it| it.delete);
    let actions = Actions { insert, update, delete, truncate: including.iter().any(|it| it.actions.truncate) };
    Ok(Some(Published { actions, columns, insert_filter, update_filter, delete_filter }))
}

/// The oid of the index or primary key that is a table's replica identity.
pub fn identity_index(table: &Table) -> Option<u32> {
    let key = table.primary_key.as_ref().map(|key| key.oid);
    match table.replica_identity {
        ReplicaIdentity::Default => key,
        ReplicaIdentity::Index(oid) if key == Some(oid) => key,
        ReplicaIdentity::Index(oid) => {
            table.indexes.iter().any(|it| it.oid == oid && it.is_immediate() && it.is_built()).then_some(oid)
        }
        ReplicaIdentity::Full | ReplicaIdentity::Nothing => None,
    }
}

/// The positions of the columns of a table's replica identity, ascending.
pub fn identity_columns(table: &Table) -> Vec<usize> {
    if table.replica_identity == ReplicaIdentity::Full {
        return table.live_columns().map(|(position, _)| position).collect();
    }
    let Some(oid) = identity_index(table) else { return Vec::new() };
    let mut positions: Vec<usize> = match table.indexes.iter().find(|index| index.oid == oid) {
        Some(index) => index.columns.iter().map(|key| usize::from(key.column.0)).collect(),
        None => table.key_positions().collect(),
    };
    positions.sort_unstable();
    positions.dedup();
    positions
}

/// Fails for an update or a delete that is published, but whose row no subscriber could find.
#[inline]
pub fn check_change(catalog: &Catalog, table: &Table, event: TriggerEvent) -> Result<()> {
    match catalog.objects.has_publications {
        true => check_identity(catalog, table, event),
        false => Ok(()),
    }
}

fn check_identity(catalog: &Catalog, table: &Table, event: TriggerEvent) -> Result<()> {
    let (is_update, verb, changes) = match event {
        TriggerEvent::Update => (true, "update", "updates"),
        TriggerEvent::Delete => (false, "delete from", "deletes"),
        TriggerEvent::Insert | TriggerEvent::Truncate => return Ok(()),
    };
    let (refusal, is_full) =
        (|| format!("cannot {verb} table \"{}\"", table.name), table.replica_identity == ReplicaIdentity::Full);
    for publication in
        of_table(catalog, table).filter(|it| if is_update { it.actions.update } else { it.actions.delete })
    {
        let (identity, sent, listed) =
            (identity_columns(table), publication.columns(table), publication.restriction(table));
        let mut filtered = listed.into_iter().flat_map(|it| &it.filter).flat_map(StoredSql::row_columns);
        let is_sent = identity.iter().all(|position| sent.binary_search(position).is_ok());
        let detail = if filtered.any(|column| !identity.contains(&usize::from(column.0))) {
            "Column used in the publication WHERE expression is not part of the replica identity."
        } else if listed.is_some_and(|it| !it.columns.is_empty()) && (is_full || !is_sent) {
            "Column list used by the publication does not cover the replica identity."
        } else if !is_sent {
            "Replica identity must not contain unpublished generated columns."
        } else if identity.is_empty() && !is_full {
            let message = format!("{} because it does not have a replica identity and publishes {changes}", refusal());
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Add a primary key, or set REPLICA IDENTITY with ALTER TABLE."));
        } else {
            continue;
        };
        let hint = format!("Change publication \"{}\", or the table's REPLICA IDENTITY.", publication.name);
        return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, refusal()).with_detail(detail).with_hint(hint));
    }
    Ok(())
}
