//! What a change of the catalog writes, and what it relies on.
//!
//! The footprint is derived from the difference between two catalogs, so no statement can forget a lock. Two changes whose footprints
//! do not conflict can commit in either order (`rebase.rs`). Statistics are estimates, and conflict with nothing.

use super::{
    Acl, Catalog, Database, DefaultPrivileges, Edge, Node, Object, Role, Security, StoredSetting, Table,
    key_constraint_oid, objects::Entry, relations_of,
};
use crate::base::{
    ids::{KeyspaceId, RoleId, TEMPORARY_OIDS, TableId},
    types::TypeKind,
};
use std::collections::BTreeSet;

/// An aspect of an object. The numbers are in the names of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Aspect {
    /// Exclusive for a drop. Every other use of the object shares it.
    Existence = 1,
    /// Its row of the catalog.
    Descriptor = 2,
    /// What the objects that depend on it were bound to.
    Definition = 3,
    Grants = 4,
    Comments = 5,
    /// The parts of a role that change independently, so that a role cannot delay the loss of its own privileges.
    Password = 6,
    Memberships = 7,
    DefaultPrivileges = 8,
    Settings = 9,
    /// That a role joins no further role, which could close a cycle.
    NewMemberships = 10,
    /// Names within the object. Relations and types share theirs.
    RelationName = 11,
    RoutineName = 12,
    ExtensionName = 13,
    SchemaName = 14,
    DatabaseName = 15,
    RoleName = 16,
    CollationName = 30,
    /// The number that stands for a collation in types.
    CollationNumber = 31,
    PublicationName = 36,
}

/// The oid of what belongs to no object.
const CLUSTER: u32 = 0;

/// Something that a schema change locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    oid: u32,
    aspect: Aspect,
    /// The hash of a name, or the database of a role's entries. Names with the same hash wait for each other needlessly.
    detail: u32,
}

impl Resource {
    fn of(aspect: Aspect, oid: u32) -> Resource {
        Resource { oid, aspect, detail: 0 }
    }

    fn name(aspect: Aspect, within: u32, name: &str) -> Resource {
        Resource { oid: within, aspect, detail: xxhash_rust::xxh3::xxh3_64(name.as_bytes()) as u32 }
    }

    /// Its aspect, which is never 0, its object and its detail.
    pub fn numbers(self) -> [u32; 3] {
        [self.aspect as u32, self.oid, self.detail]
    }
}

/// The resources of a change.
#[derive(Debug, Default)]
pub struct Footprint {
    pub exclusive: BTreeSet<Resource>,
    pub shared: BTreeSet<Resource>,
}

impl Footprint {
    /// That of the change from `old` to `new`. It leaves out the objects that `committed` does not know, as no other transaction does.
    pub fn between(old: &Catalog, new: &Catalog, committed: &Catalog) -> Footprint {
        let mut found = Collector { old, new, footprint: Footprint::default() };
        found.containers();
        for (id, before, after) in old.tables.changes(&new.tables).filter(|(id, ..)| !id.is_temporary()) {
            found.table(id, before, after);
        }
        for (oid, before, after) in old.objects.entries.changes(&new.objects.entries) {
            if !TEMPORARY_OIDS.contains(&oid) {
                found.entry(oid, before, after);
            }
        }
        old.roles.stored.changes(&new.roles.stored).for_each(|(id, ..)| found.role(id));
        for (oid, before, after) in old.security.changes(&new.security) {
            if !TEMPORARY_OIDS.contains(&oid) {
                found.security(oid, before, after);
            }
        }
        for (oid, ..) in old.objects.comments.changes(&new.objects.comments) {
            found.comments(oid.checked_sub(key_constraint_oid(0)).unwrap_or(oid));
        }
        let Footprint { mut exclusive, mut shared } = found.footprint;
        let is_known = |it: &Resource| committed.header.has_issued_oid(it.oid);
        // A drop needs no other lock of its object. With one it could deadlock with a change that waits for the drop.
        let dropped =
            BTreeSet::from_iter(exclusive.iter().filter(|it| it.aspect == Aspect::Existence).map(|it| it.oid));
        let is_needed = |it: &Resource| is_known(it) && (it.aspect == Aspect::Existence || !dropped.contains(&it.oid));
        exclusive.retain(is_needed);
        shared.retain(|it| is_needed(it) && !exclusive.contains(it));
        Footprint { exclusive, shared }
    }

    /// Whether the two changes cannot both commit.
    pub fn conflicts_with(&self, other: &Footprint) -> bool {
        !self.exclusive.is_disjoint(&other.exclusive)
            || !self.exclusive.is_disjoint(&other.shared)
            || !self.shared.is_disjoint(&other.exclusive)
    }
}

struct Collector<'c> {
    old: &'c Catalog,
    new: &'c Catalog,
    footprint: Footprint,
}

impl Collector<'_> {
    fn needs(&mut self, oid: u32) {
        self.footprint.shared.insert(Resource::of(Aspect::Existence, oid));
    }

    fn writes(&mut self, aspect: Aspect, oid: u32) {
        self.footprint.exclusive.insert(Resource::of(aspect, oid));
        self.needs(oid);
    }

    /// A changed or dropped descriptor, and the names that it takes. A name that it gives up stays taken for other transactions.
    fn descriptor<T>(&mut self, oid: u32, old: Option<&T>, new: Option<&T>, names: impl Fn(&T) -> Vec<Resource>) {
        let Some(new) = new else { return self.writes(Aspect::Existence, oid) };
        self.writes(Aspect::Descriptor, oid);
        let had = old.map(&names).unwrap_or_default();
        for name in names(new).into_iter().filter(|name| !had.contains(name)) {
            self.footprint.exclusive.insert(name);
            self.needs(name.oid);
        }
    }

    fn containers(&mut self) {
        let (old, new) = (self.old, self.new);
        for (id, before, after) in old.databases.changes(&new.databases) {
            self.descriptor(id.0, before, after, |it| vec![Resource::name(Aspect::DatabaseName, CLUSTER, &it.name)]);
            let extensions = |it: &Database| it.secured_functions.values().filter_map(|it| it.extension).collect();
            self.needs_new(before.map(extensions), after.map(extensions));
        }
        for (id, before, after) in old.schemas.changes(&new.schemas).filter(|(id, ..)| !new.is_temporary(*id)) {
            self.descriptor(id.0, before, after, |it| {
                vec![Resource::name(Aspect::SchemaName, it.database.0, &it.name)]
            });
        }
        for (KeyspaceId(id), ..) in old.keyspaces.changes(&new.keyspaces) {
            // The rows of a new table were routed by it.
            self.writes(Aspect::Existence, id);
        }
        if old.records != new.records {
            self.writes(Aspect::Descriptor, CLUSTER);
        }
    }

    fn table(&mut self, TableId(oid): TableId, old: Option<&Table>, new: Option<&Table>) {
        self.descriptor(oid, old, new, |table| {
            relations_of(table).map(|(name, _)| Resource::name(Aspect::RelationName, table.schema.0, name)).collect()
        });
        let Some(new) = new else { return };
        if old.is_some_and(|old| {
            (old.schema, &old.name, &old.columns, old.unlogged) != (new.schema, &new.name, &new.columns, new.unlogged)
        }) {
            self.writes(Aspect::Definition, oid);
        }
        if old.is_none_or(|old| old.keyspace != new.keyspace) {
            self.needs(new.keyspace.0);
        }
        let roles = |it: &Table| it.row_security.policies.iter().flat_map(|it| &it.roles).map(|role| role.0).collect();
        self.needs_new(old.map(roles), Some(roles(new)));
        // No edge leads to a routine that a body finds by name, yet a change of it must see the index.
        let built = new.indexes.iter().filter(|index| old.is_none_or(|old| old.index(index.id).is_none()));
        for &routine in built.flat_map(|index| &index.zone_rules).flat_map(|rules| &rules.routines) {
            self.needs(routine);
            self.footprint.shared.insert(Resource::of(Aspect::Definition, routine));
        }
        self.dependencies(oid, &self.old.edges_of(oid));
    }

    fn entry(&mut self, oid: u32, old: Option<&Entry>, new: Option<&Entry>) {
        let database = self.database_of(oid).map_or(CLUSTER, Object::oid);
        self.descriptor(oid, old, new, |entry| {
            let (_, schema, name) = entry.identity();
            let relation = Resource::name(Aspect::RelationName, schema.0, name);
            match entry {
                Entry::Routine(_) => vec![Resource::name(Aspect::RoutineName, schema.0, name)],
                // It may bring a type of its name.
                Entry::Extension(_) => vec![relation, Resource::name(Aspect::ExtensionName, database, name)],
                Entry::Collation(it) => vec![
                    Resource::name(Aspect::CollationName, schema.0, name),
                    Resource { oid: CLUSTER, aspect: Aspect::CollationNumber, detail: it.number.number().into() },
                ],
                Entry::Publication(it) => vec![Resource::name(Aspect::PublicationName, it.database.0, name)],
                _ => vec![relation],
            }
        });
        let Some(new) = new else { return };
        let is_same_for_users = match (old, new) {
            (Some(Entry::Sequence(_) | Entry::Publication(_)), _) => true,
            (Some(Entry::View(old)), Entry::View(new)) => (&old.columns, &old.query) == (&new.columns, &new.query),
            _ => false,
        };
        if !is_same_for_users || old.is_some_and(|old| old.identity() != new.identity()) {
            self.writes(Aspect::Definition, oid);
        }
        self.dependencies(oid, &if is_same_for_users { self.old.edges_of(oid) } else { Vec::new() });
    }

    fn database_of(&self, oid: u32) -> Option<Object> {
        self.new.ancestry(self.new.object(oid)?).last()
    }

    /// The dropped parts of an object, and all that it depends on besides `known`. Indirect dependencies count: a new constraint of
    /// a domain must see every column that holds its values, and two changes must not close a cycle.
    fn dependencies(&mut self, holder: u32, known: &[Edge]) {
        let (old, new) = (self.old, self.new);
        for part in old.parts_of(holder).into_iter().filter(|part| new.holder_of(part.oid).is_none()) {
            self.writes(Aspect::Existence, part.oid);
        }
        let edges = new.edges_of(holder).into_iter().filter(|edge| known.binary_search(edge).is_err());
        // Each with whether the holder may store values of it.
        let mut open = Vec::from_iter(edges.map(|edge| (edge.on.oid, edge.on.column.is_none())));
        let mut seen = BTreeSet::from([(holder, true), (holder, false)]);
        while let Some((oid, is_whole)) = open.pop() {
            if !seen.insert((oid, is_whole)) {
                continue;
            }
            let oid = match self.database_of(holder) {
                Some(Object::Database(database)) if oid == TypeKind::Citext.oid() => {
                    new.extension_named(database, TypeKind::Citext.name()).map_or(oid, |extension| extension.oid)
                }
                _ => oid,
            };
            self.needs_with_holder(oid);
            self.footprint.shared.insert(Resource::of(Aspect::Definition, oid));
            let is_followed = |edge: &Edge| match new.entry(oid) {
                Some(Entry::Sequence(_)) => false,
                Some(_) => true,
                None => is_whole && matches!(edge.from, Node::Column(..)),
            };
            let further = new.edges_of(oid).into_iter().filter(is_followed);
            open.extend(further.map(|edge| (edge.on.oid, edge.on.column.is_none())));
        }
    }

    fn needs_with_holder(&mut self, oid: u32) {
        self.needs(oid);
        self.new.holder_of(oid).into_iter().for_each(|holder| self.needs(holder));
    }

    fn comments(&mut self, oid: u32) {
        self.writes(Aspect::Comments, oid);
        self.needs_with_holder(oid);
        // A comment on a column needs that column.
        self.footprint.shared.insert(Resource::of(Aspect::Definition, oid));
    }

    fn security(&mut self, oid: u32, old: Option<&Security>, new: Option<&Security>) {
        self.writes(Aspect::Grants, oid);
        let owner = |security: Option<&Security>| security.map_or(RoleId::ADMINISTRATOR, |it| it.owner);
        // Or an open change of the former owner would later run with the privileges of the new one.
        if owner(old) != owner(new) {
            self.writes(Aspect::Descriptor, oid);
        }
        // A table's new sequences get its owner.
        if owner(old) != owner(new) && self.new.table(TableId(oid)).is_some() {
            self.writes(Aspect::Definition, oid);
        }
        // A grant on a column needs that column.
        if new.is_some_and(|it| !it.columns.is_empty()) {
            self.footprint.shared.insert(Resource::of(Aspect::Definition, oid));
        }
        let roles = |it: &Security| it.lists().flat_map(roles_in).chain([it.owner.0]).collect();
        self.needs_new(old.map(roles), new.map(roles));
    }

    /// A drop of the other oids would find the references that were there before.
    fn needs_new(&mut self, old: Option<BTreeSet<u32>>, new: Option<BTreeSet<u32>>) {
        new.unwrap_or_default().difference(&old.unwrap_or_default()).for_each(|oid| self.needs(*oid));
    }

    fn role(&mut self, id: RoleId) {
        let (before, after) = (&self.old.roles, &self.new.roles);
        let (old, new) = (before.get(id), after.get(id));
        if old.map(attributes) != new.map(attributes) {
            self.descriptor(id.0, old, new, |it| vec![Resource::name(Aspect::RoleName, CLUSTER, &it.name)]);
        }
        self.needs_new(old.map(references), new.map(references));
        let Some((old, new)) = old.zip(new) else { return };
        let differs =
            [(Aspect::Password, old.verifier != new.verifier), (Aspect::Memberships, old.member_of != new.member_of)];
        differs.into_iter().filter(|(_, differs)| *differs).for_each(|(aspect, _)| self.writes(aspect, id.0));
        let per_database = [
            (Aspect::DefaultPrivileges, changed_databases(&old.default_privileges, &new.default_privileges)),
            (Aspect::Settings, changed_databases(&old.settings, &new.settings)),
        ];
        for (aspect, databases) in per_database {
            self.footprint.exclusive.extend(databases.into_iter().map(|detail| Resource { oid: id.0, aspect, detail }));
        }
        self.needs(id.0);
        for joined in new.member_of.iter().filter(|it| old.member_of.iter().all(|had| had.role != it.role)) {
            self.writes(Aspect::NewMemberships, id.0);
            let above = after.memberships(joined.role).into_iter();
            self.footprint.shared.extend(above.map(|role| Resource::of(Aspect::NewMemberships, role.0)));
        }
    }
}

/// A role without the parts that are locked separately, and without its logouts, which need no lock.
pub(super) fn attributes(role: &Role) -> Role {
    let (member_of, default_privileges, settings, logged_out) = Default::default();
    Role { verifier: None, member_of, default_privileges, settings, logged_out, ..role.clone() }
}

/// An entry in a role's row that is locked and merged together with the others of its database.
pub(super) trait PerDatabase: Clone + PartialEq {
    fn database(&self) -> u32;
}

impl PerDatabase for DefaultPrivileges {
    fn database(&self) -> u32 {
        self.database.0
    }
}

impl PerDatabase for StoredSetting {
    fn database(&self) -> u32 {
        self.database.map_or(CLUSTER, |id| id.0)
    }
}

/// The databases whose entries differ.
pub(super) fn changed_databases<T: PerDatabase>(old: &[T], new: &[T]) -> BTreeSet<u32> {
    let mut databases = BTreeSet::from_iter(old.iter().chain(new).map(T::database));
    databases.retain(|database| {
        let is_of = |entry: &&T| entry.database() == *database;
        old.iter().filter(is_of).ne(new.iter().filter(is_of))
    });
    databases
}

fn roles_in(acl: &Acl) -> impl Iterator<Item = u32> {
    acl.grants().iter().flat_map(|grant| [grant.grantee.0, grant.grantor.0])
}

/// The roles, databases and schemas that a role's row names.
fn references(role: &Role) -> BTreeSet<u32> {
    let mut oids = BTreeSet::from_iter(role.member_of.iter().map(|membership| membership.role.0));
    for defaults in &role.default_privileges {
        oids.extend(roles_in(&defaults.acl).chain([defaults.database.0]).chain(defaults.schema.map(|id| id.0)));
    }
    oids
}
