//! Sequences, routines, types, views, extensions and comments: their rows, and the indexes that find them by name.

use super::{
    Address, Catalog, Extension, Object, Relation, View, add_name,
    collation::UserCollation,
    map::Map,
    publication::{self, Publication, ReplicaIdentity},
    remove_name,
    routine::Routine,
    salting::NO_SCHEMA,
    sequence::Sequence,
    text_search::SearchObject,
    user_type::{TypeDefinition, UserType},
};
use crate::base::{
    ids::{ColumnId, DatabaseId, SchemaId, TableId},
    types::{TypeKind, user_array_oid},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The row of an object. The names of the variants are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Entry {
    Sequence(Arc<Sequence>),
    Routine(Arc<Routine>),
    Type(Arc<UserType>),
    View(Arc<View>),
    Extension(Arc<Extension>),
    TextSearch(Arc<SearchObject>),
    Collation(Arc<UserCollation>),
    Publication(Arc<Publication>),
}

/// The row of the comments on an object and its columns, in the order of the columns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Comments {
    pub oid: u32,
    pub texts: Vec<(Option<ColumnId>, String)>,
}

/// Sets of OIDs, by a key.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct OidSets<K: Ord + Clone>(Map<K, Map<u32, ()>>);

impl<K: Ord + Clone> Default for OidSets<K> {
    fn default() -> Self {
        OidSets(Map::default())
    }
}

impl<K: Ord + Clone> OidSets<K> {
    pub fn get(&self, key: &K) -> impl Iterator<Item = u32> + use<'_, K> {
        self.0.get(key).into_iter().flat_map(|set| set.iter().map(|(oid, ())| *oid))
    }

    /// An empty set has no entry, so that equal catalogs are equal whatever their history.
    pub fn set(&mut self, key: K, oid: u32, is_member: bool) {
        let mut set = self.0.remove(&key).unwrap_or_default();
        match is_member {
            true => set.insert(oid, ()),
            false => _ = set.remove(&oid),
        }
        if set.iter().next().is_some() {
            self.0.insert(key, set);
        }
    }
}

/// The part of a catalog that this file maintains.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Objects {
    pub entries: Map<u32, Arc<Entry>>,
    pub comments: Map<u32, Arc<Comments>>,
    /// Derived: the entries of each schema.
    pub members: OidSets<SchemaId>,
    /// Derived, for writes to look at.
    pub has_publications: bool,
    /// Derived: the tables whose rows expire, and those with another replica identity than the default.
    pub expiring: Map<TableId, ()>,
    pub identified: Map<TableId, ()>,
    /// Derived: the same by name, which the overloads of a routine and objects of different kinds share.
    pub names: OidSets<(SchemaId, String)>,
    /// Derived: the OIDs of collations by their numbers.
    pub collations: Map<u16, u32>,
    /// Derived: the tables and entries that depend on an OID.
    pub users: OidSets<u32>,
    /// Derived: the table, view or domain that an index, constraint or trigger belongs to.
    pub holders: Map<u32, u32>,
    /// Derived: the same by the names of the parts that are not relations.
    pub holders_by_name: OidSets<Arc<str>>,
}

impl Objects {
    /// Brings the sets of tables up to date with a descriptor, or with its removal.
    pub fn note_table(&mut self, id: TableId, table: Option<&super::Table>) {
        let table = table.filter(|table| !table.is_companion() && !id.is_temporary());
        let expires = table.is_some_and(|table| table.expiry.is_some());
        let is_identified = table.is_some_and(|table| table.replica_identity != ReplicaIdentity::Default);
        for (set, is_member) in [(&mut self.expiring, expires), (&mut self.identified, is_identified)] {
            match (set.get(&id).is_some(), is_member) {
                (false, true) => set.insert(id, ()),
                (true, false) => _ = set.remove(&id),
                _ => {}
            }
        }
    }
}

impl Entry {
    pub fn identity(&self) -> (u32, SchemaId, &str) {
        match self {
            Entry::Sequence(it) => (it.oid, it.schema, &it.name),
            Entry::Routine(it) => (it.oid, it.schema, &it.name),
            Entry::Type(it) => (it.oid, it.schema, &it.name),
            Entry::View(it) => (it.oid, it.schema, &it.name),
            Entry::Extension(it) => (it.oid, it.schema, &it.name),
            Entry::TextSearch(it) => (it.oid, it.schema, &it.name),
            Entry::Collation(it) => (it.oid, it.schema, &it.name),
            Entry::Publication(it) => (it.oid, NO_SCHEMA, &it.name),
        }
    }

    /// What it is in the name space of relations. A materialized view is there as its table.
    fn relation(&self) -> Option<Relation> {
        match self {
            Entry::Sequence(it) => Some(Relation::Sequence(it.oid)),
            Entry::View(it) if !it.is_materialized => Some(Relation::View(it.oid)),
            Entry::Type(it) if matches!(it.definition, TypeDefinition::Composite(_)) => {
                Some(Relation::Composite(it.oid))
            }
            _ => None,
        }
    }
}

macro_rules! accessors {
    ($variant:ident: $descriptor:ty, $all:ident, $put:ident $(, $one:ident)?) => {
        $(
            /// One by its OID.
            pub fn $one(&self, oid: u32) -> Option<&Arc<$descriptor>> {
                if let Entry::$variant(found) = self.entry(oid)? { Some(found) } else { None }
            }
        )?

        /// Those of all databases, oldest first.
        pub fn $all(&self) -> impl Iterator<Item = &Arc<$descriptor>> {
            let entries = self.objects.entries.values();
            entries.filter_map(|entry| if let Entry::$variant(found) = &**entry { Some(found) } else { None })
        }

        /// Adds one, or replaces the one with its OID. The caller has checked that its name is free.
        pub fn $put(&mut self, descriptor: $descriptor) {
            self.put_entry(Entry::$variant(Arc::new(descriptor)));
        }
    };
}

impl Catalog {
    accessors!(Sequence: Sequence, sequences, put_sequence, sequence);
    accessors!(Routine: Routine, routines, put_routine, routine);
    accessors!(Type: UserType, user_types, put_type);
    accessors!(View: View, views, put_view, view);
    accessors!(Extension: Extension, extensions, put_extension, extension);
    accessors!(Collation: UserCollation, collations, put_collation, collation);
    accessors!(TextSearch: SearchObject, search_objects, put_search_object, search_object);

    /// The oids of the entries of any kind with a name.
    pub(super) fn entries_named(&self, schema: SchemaId, name: &str) -> impl Iterator<Item = u32> + use<'_> {
        self.objects.names.get(&(schema, name.to_owned()))
    }

    /// A type by its OID or by that of its array type.
    pub fn user_type(&self, oid: u32) -> Option<&Arc<UserType>> {
        let element = oid.checked_sub(user_array_oid(0)).unwrap_or(oid);
        if let Entry::Type(found) = self.entry(element)? { Some(found) } else { None }
    }

    /// The overloads of a name.
    pub fn routines_named<'c>(
        &'c self,
        schema: SchemaId,
        name: &str,
    ) -> impl Iterator<Item = &'c Arc<Routine>> + use<'c> {
        self.objects.names.get(&(schema, name.to_owned())).filter_map(|oid| self.routine(oid))
    }

    /// An enum, composite type or domain by name.
    pub fn type_named(&self, schema: SchemaId, name: &str) -> Option<&Arc<UserType>> {
        self.objects.names.get(&(schema, name.to_owned())).find_map(|oid| self.user_type(oid))
    }

    /// The OID of what has a name in the name space of types: a type, or a table or view as its row type.
    pub fn type_oid_named(&self, schema: SchemaId, name: &str) -> Option<u32> {
        match self.relation(schema, name) {
            Some(Relation::Table(TableId(oid)) | Relation::View(oid)) => Some(oid),
            _ if name == TypeKind::Citext.name()
                && self.objects.names.get(&(schema, name.to_owned())).any(|oid| self.extension(oid).is_some()) =>
            {
                Some(TypeKind::Citext.oid())
            }
            _ => self.type_named(schema, name).map(|found| found.oid),
        }
    }

    /// An extension of a database by name.
    pub fn extension_named(&self, database: DatabaseId, name: &str) -> Option<&Arc<Extension>> {
        let mut named = self.schemas(database).flat_map(|it| self.objects.names.get(&(it.id, name.to_owned())));
        named.find_map(|oid| self.extension(oid))
    }

    /// Whether an extension is installed in a database.
    pub fn has_extension(&self, database: DatabaseId, name: &str) -> bool {
        self.extension_named(database, name).is_some()
    }

    /// The query of a table that is a materialized view.
    pub fn materialized_view(&self, table: TableId) -> Option<&Arc<View>> {
        self.view(table.0)
    }

    /// The tables and other objects of a schema, oldest first. The built-in table is not among them.
    pub fn members_of(&self, schema: SchemaId) -> Vec<u32> {
        let tables = self.tables_of(schema).into_iter().map(|table| table.0);
        let mut members: Vec<u32> = tables.chain(self.objects.members.get(&schema)).collect();
        members.sort_unstable();
        members.dedup();
        members
    }

    /// What an OID stands for, if that has an owner.
    pub fn object(&self, oid: u32) -> Option<Object> {
        if self.table(TableId(oid)).is_some() {
            return Some(Object::Table(TableId(oid)));
        }
        Some(match self.entry(oid) {
            Some(Entry::Sequence(_)) => Object::Sequence(oid),
            Some(Entry::Routine(_)) => Object::Routine(oid),
            Some(Entry::Type(_)) => Object::Type(oid),
            Some(Entry::View(_)) => Object::View(oid),
            Some(Entry::Extension(_)) => Object::Extension(oid),
            Some(Entry::TextSearch(_)) => Object::TextSearch(oid),
            Some(Entry::Collation(_)) => Object::Collation(oid),
            Some(Entry::Publication(_)) => Object::Publication(oid),
            None if self.schema(SchemaId(oid)).is_some() => Object::Schema(SchemaId(oid)),
            None => Object::Database(self.databases.get(&DatabaseId(oid))?.id),
        })
    }

    /// The OID of a relation in `pg_class`.
    pub fn relation_oid(&self, relation: Relation) -> Option<u32> {
        match relation {
            Relation::Table(TableId(oid))
            | Relation::Sequence(oid)
            | Relation::View(oid)
            | Relation::Composite(oid) => Some(oid),
            Relation::Index(table, Some(index)) => Some(self.table(table)?.index(index)?.oid),
            Relation::Index(table, None) => Some(self.table(table)?.primary_key.as_ref()?.oid),
        }
    }

    /// The relation of an OID.
    pub fn relation_by_oid(&self, oid: u32) -> Option<Relation> {
        if let Some(table) = self.table(TableId(oid)) {
            return Some(Relation::Table(table.id));
        }
        let Some(table) = self.table_of_part(oid) else { return self.entry(oid)?.relation() };
        match table.indexes.iter().find(|index| index.oid == oid) {
            Some(index) => Some(Relation::Index(table.id, Some(index.id))),
            None => table.primary_key.as_ref().filter(|key| key.oid == oid).map(|_| Relation::Index(table.id, None)),
        }
    }

    /// The schema and the name of a relation.
    pub fn relation_name(&self, relation: Relation) -> Option<(SchemaId, &str)> {
        let Relation::Index(table, index) = relation else { return self.schema_and_name(self.relation_oid(relation)?) };
        let table = self.table(table)?;
        let name = match index {
            Some(index) => &table.index(index)?.name,
            None => &table.primary_key.as_ref()?.name,
        };
        Some((table.schema, name))
    }

    /// The schema and the name of a table, view, sequence, routine, type or extension.
    pub fn schema_and_name(&self, oid: u32) -> Option<(SchemaId, &str)> {
        match self.table(TableId(oid)) {
            Some(table) => Some((table.schema, &table.name)),
            None => self.entry(oid).map(Entry::identity).map(|(_, schema, name)| (schema, name)),
        }
    }

    /// Gives one of these another schema or name. The caller has checked that it is free.
    pub fn rename_object(&mut self, oid: u32, schema: SchemaId, name: &str) {
        if let Some(table) = self.table(TableId(oid)) {
            self.put_table(super::Table { schema, name: name.into(), ..(**table).clone() });
        }
        let name = name.to_owned();
        match self.entry(oid).cloned() {
            Some(Entry::Sequence(it)) => self.put_sequence(Sequence { schema, name, ..Arc::unwrap_or_clone(it) }),
            Some(Entry::Routine(it)) => self.put_routine(Routine { schema, name, ..Arc::unwrap_or_clone(it) }),
            Some(Entry::Type(it)) => self.put_type(UserType { schema, name, ..Arc::unwrap_or_clone(it) }),
            Some(Entry::View(it)) => self.put_view(View { schema, name, ..Arc::unwrap_or_clone(it) }),
            Some(Entry::Extension(it)) => self.put_extension(Extension { schema, name, ..Arc::unwrap_or_clone(it) }),
            Some(Entry::TextSearch(it)) => {
                self.put_search_object(SearchObject { schema, name, ..Arc::unwrap_or_clone(it) })
            }
            Some(Entry::Collation(it)) => {
                self.put_collation(UserCollation { schema, name, ..Arc::unwrap_or_clone(it) })
            }
            Some(Entry::Publication(it)) => publication::put(self, Publication { name, ..Arc::unwrap_or_clone(it) }),
            None => {}
        }
    }

    /// Removes one of these with its owner, grants and comments, but not what depends on it.
    pub fn remove_object(&mut self, oid: u32) {
        if self.table(TableId(oid)).is_some() {
            return self.remove_table(TableId(oid));
        }
        if let Some(database) = self.extension(oid).and_then(|it| self.schema(it.schema)).map(|it| it.database) {
            self.forget_secured_functions(database, |_, function| function.extension == Some(oid));
        }
        self.relinked(oid, |catalog| catalog.forget_entry(oid));
        self.security.remove(&oid);
        self.objects.comments.remove(&oid);
    }

    /// The comment on an object or column.
    pub fn comment(&self, on: Address) -> Option<&str> {
        let texts = &self.objects.comments.get(&on.oid)?.texts;
        texts.iter().find(|(column, _)| *column == on.column).map(|(_, text)| text.as_str())
    }

    /// The object and those of its columns that have a comment.
    pub fn commented(&self, oid: u32) -> impl Iterator<Item = Address> {
        let texts = self.objects.comments.get(&oid).into_iter().flat_map(|row| &row.texts);
        texts.map(move |(column, _)| Address { oid, column: *column })
    }

    /// The comments of all databases.
    pub fn comments(&self) -> impl Iterator<Item = (Address, &str)> {
        self.objects.comments.values().flat_map(|row| {
            row.texts.iter().map(|(column, text)| (Address { oid: row.oid, column: *column }, text.as_str()))
        })
    }

    /// Sets or removes a comment.
    pub fn set_comment(&mut self, on: Address, text: Option<String>) {
        let mut texts = self.objects.comments.remove(&on.oid).map(|row| row.texts.clone()).unwrap_or_default();
        texts.retain(|(column, _)| *column != on.column);
        texts.extend(text.map(|text| (on.column, text)));
        texts.sort();
        if !texts.is_empty() {
            self.objects.comments.insert(on.oid, Arc::new(Comments { oid: on.oid, texts }));
        }
    }

    pub(super) fn entry(&self, oid: u32) -> Option<&Entry> {
        self.objects.entries.get(&oid).map(Arc::as_ref)
    }

    pub(super) fn put_entry(&mut self, entry: Entry) {
        let (oid, schema, name) = entry.identity();
        self.relinked(oid, |catalog| {
            catalog.forget_entry(oid);
            catalog.objects.members.set(schema, oid, true);
            catalog.objects.names.set((schema, name.to_owned()), oid, true);
            if let Some(relation) = entry.relation() {
                add_name(&mut catalog.relations, schema, name, relation);
            }
            if let Entry::Collation(it) = &entry {
                catalog.objects.collations.insert(it.number.number(), oid);
            }
            catalog.objects.has_publications |= matches!(entry, Entry::Publication(_));
            catalog.objects.entries.insert(oid, Arc::new(entry.clone()));
        });
    }

    pub(super) fn forget_entry(&mut self, oid: u32) {
        let Some(entry) = self.objects.entries.remove(&oid) else { return };
        let (_, schema, name) = entry.identity();
        self.objects.members.set(schema, oid, false);
        self.objects.names.set((schema, name.to_owned()), oid, false);
        if let Entry::Collation(it) = &*entry {
            self.objects.collations.remove(&it.number.number());
        }
        if matches!(*entry, Entry::Publication(_)) {
            let has_others = publication::all(self).next().is_some();
            self.objects.has_publications = has_others;
        }
        if entry.relation().is_some() {
            remove_name(&mut self.relations, schema, name);
        }
    }
}
