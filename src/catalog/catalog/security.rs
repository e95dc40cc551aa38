//! Who owns an object, and who holds which privileges on it.
//!
//! This lies beside the object's descriptor, under its oid, so a grant changes no table version and disturbs no writer. Oids are
//! never used twice: an object that is created under an old name has none of the old grants.

use super::{Acl, Catalog, Database, ObjectKind, Policy, Privileges, Table, descriptor::SecuredFunction};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, RoleId, SchemaId, TableId},
        sqlstate::SqlState,
        types::DeclaredType,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// Something that has an owner and privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Object {
    Database(DatabaseId),
    Schema(SchemaId),
    /// Also a materialized view.
    Table(TableId),
    View(u32),
    Sequence(u32),
    /// Also one of [`Database::secured_functions`].
    Routine(u32),
    Type(u32),
    Extension(u32),
    /// A text search configuration or dictionary.
    TextSearch(u32),
    Collation(u32),
    Publication(u32),
}

impl Object {
    /// Its kind.
    pub fn kind(self) -> ObjectKind {
        match self {
            Object::Database(_) => ObjectKind::Database,
            Object::Schema(_) => ObjectKind::Schema,
            Object::Table(_) | Object::View(_) => ObjectKind::Table,
            Object::Sequence(_) => ObjectKind::Sequence,
            Object::Routine(_) => ObjectKind::Function,
            Object::Type(_) => ObjectKind::Type,
            Object::Extension(_) => ObjectKind::Extension,
            Object::TextSearch(_) => ObjectKind::TextSearch,
            Object::Collation(_) => ObjectKind::Collation,
            Object::Publication(_) => ObjectKind::Publication,
        }
    }

    /// Its oid, which no object of another kind has.
    pub fn oid(self) -> u32 {
        match self {
            Object::Database(DatabaseId(oid)) | Object::Schema(SchemaId(oid)) | Object::Table(TableId(oid)) => oid,
            Object::View(oid)
            | Object::Sequence(oid)
            | Object::Routine(oid)
            | Object::Type(oid)
            | Object::TextSearch(oid)
            | Object::Collation(oid)
            | Object::Publication(oid)
            | Object::Extension(oid) => oid,
        }
    }
}

/// The owner and the grants of an object. There is none for an object of the administrator that has its initial privileges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    pub object: Object,
    pub owner: RoleId,
    /// `None` until something is granted or revoked.
    pub acl: Option<Acl>,
    /// The columns that have grants.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<ColumnId, Acl>,
}

/// The privileges that a role has on an object, and those that it may grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldPrivileges {
    pub privileges: Privileges,
    pub grantable: Privileges,
}

impl Catalog {
    /// Whether it stores anything about roles. Builds from before roles cannot read such a catalog.
    pub fn uses_roles(&self) -> bool {
        self.roles.stored.iter().next().is_some() || self.security.iter().next().is_some()
    }

    /// The objects that have another owner than the administrator, or other privileges than their initial ones.
    pub fn secured_objects(&self) -> impl Iterator<Item = &Security> {
        self.security.values().map(Arc::as_ref)
    }

    /// The owner of an object.
    pub fn owner(&self, object: Object) -> RoleId {
        self.security.get(&object.oid()).map_or(RoleId::ADMINISTRATOR, |security| security.owner)
    }

    /// The list of an object, if anything was ever granted or revoked on it.
    pub fn changed_acl(&self, object: Object) -> Option<&Acl> {
        self.security.get(&object.oid())?.acl.as_ref()
    }

    /// The list that holds for an object.
    pub fn acl(&self, object: Object) -> Cow<'_, Acl> {
        match self.changed_acl(object) {
            Some(acl) => Cow::Borrowed(acl),
            None => Cow::Owned(Acl::initial(object.kind(), self.owner(object), self.initially_public(object))),
        }
    }

    fn initially_public(&self, object: Object) -> Privileges {
        let is_shared = |id: SchemaId| {
            self.schema(id).is_some_and(|schema| schema.name == "public" || self.is_temporary(id))
                || self.records_entry().is_some_and(|entry| entry.schema == id)
        };
        match object {
            Object::Schema(id) if is_shared(id) => Privileges::USAGE,
            _ => object.kind().public_privileges(),
        }
    }

    /// The name of an object; `None` if it does not exist.
    pub fn name_of(&self, object: Object) -> Option<&str> {
        match object {
            Object::Database(id) => self.databases.get(&id).map(|database| database.name.as_str()),
            Object::Schema(id) => self.schema(id).map(|schema| schema.name.as_str()),
            Object::Routine(oid) if self.routine(oid).is_none() => self.secured_function_of(oid)?.1.split(' ').next(),
            _ => self.schema_and_name(object.oid()).map(|(_, name)| name),
        }
    }

    /// What messages call an object.
    pub fn kind_name(&self, object: Object) -> &'static str {
        match object {
            Object::View(_) => "view",
            Object::TextSearch(oid) if let Some(found) = self.search_object(oid) => found.kind_name(),
            Object::Table(id) if self.materialized_view(id).is_some() => "materialized view",
            _ => object.kind().name(),
        }
    }

    /// What an object lies in: the schema of a table, the database of a schema.
    pub fn parent_of(&self, object: Object) -> Option<Object> {
        match object {
            Object::Database(_) => None,
            Object::Publication(oid) => super::publication::by_oid(self, oid).map(|it| Object::Database(it.database)),
            Object::Schema(id) => self.schema(id).map(|schema| Object::Database(schema.database)),
            Object::Routine(oid) if self.routine(oid).is_none() => {
                Some(Object::Database(self.secured_function_of(oid)?.0))
            }
            _ => self.schema_and_name(object.oid()).map(|(schema, _)| Object::Schema(schema)),
        }
    }

    /// An object, and what it lies in, up to the database.
    pub fn ancestry(&self, object: Object) -> impl Iterator<Item = Object> {
        std::iter::successors(Some(object), move |object| self.parent_of(*object))
    }

    /// What a role, or [`RoleId::PUBLIC`], holds on an object.
    pub fn held(&self, role: RoleId, object: Object) -> HeldPrivileges {
        let all = object.kind().known_privileges();
        if self.roles.is_superuser(role) {
            return HeldPrivileges { privileges: all, grantable: all };
        }
        let (roles, mut held) = (self.roles.inherited(role), HeldPrivileges::default());
        if roles.is_empty() && role != RoleId::PUBLIC {
            return held;
        }
        for grant in self.acl(object).grants() {
            if grant.grantee == RoleId::PUBLIC || roles.contains(&grant.grantee) {
                held.privileges = held.privileges | grant.privileges;
                held.grantable = held.grantable | grant.grantable;
            }
        }
        if roles.contains(&self.owner(object)) {
            held.grantable = all;
        }
        if roles.contains(&self.owner(object)) || roles.contains(&RoleId::MAINTAIN) {
            held.privileges = held.privileges | (Privileges::MAINTAIN & all);
        }
        let write = Privileges::INSERT | Privileges::UPDATE | Privileges::DELETE;
        for (predefined, privileges) in [(RoleId::READ_ALL_DATA, Privileges::SELECT), (RoleId::WRITE_ALL_DATA, write)] {
            if roles.contains(&predefined) && !matches!(object, Object::Routine(_) | Object::Type(_)) {
                // On a sequence USAGE would allow `nextval`.
                let usage = if object.kind() == ObjectKind::Schema { Privileges::USAGE } else { Privileges::NONE };
                held.privileges = held.privileges | ((privileges | usage) & all);
            }
        }
        held
    }

    /// Fails with 42501 unless a role owns a table or has MAINTAIN on it.
    pub fn require_maintainer(&self, role: RoleId, table: TableId) -> Result<()> {
        let object = Object::Table(table);
        if self.allows(role, object, Privileges::MAINTAIN) { Ok(()) } else { self.require_owner(role, object) }
    }

    /// Whether a role has all of these privileges on an object.
    pub fn allows(&self, role: RoleId, object: Object, privileges: Privileges) -> bool {
        privileges.is_empty() || self.held(role, object).privileges.contains(privileges)
    }

    /// Fails with 42501 unless it has.
    pub fn require(&self, role: RoleId, object: Object, privileges: Privileges) -> Result<()> {
        if self.allows(role, object, privileges) {
            return Ok(());
        }
        let (kind, missing) = (self.kind_name(object), privileges - self.held(role, object).privileges);
        let message = format!("permission denied for {kind} {}", self.name_of(object).unwrap_or_default());
        let hint = format!("Ask the owner of the {kind} to grant {}.", missing.names());
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint(hint))
    }

    /// The same for a table, which also needs USAGE on its schema.
    pub fn require_on_table(&self, role: RoleId, table: TableId, privileges: Privileges) -> Result<()> {
        if let Some(schema) = self.parent_of(Object::Table(table)) {
            self.require(role, schema, Privileges::USAGE)?;
        }
        self.require(role, Object::Table(table), privileges)
    }

    /// Fails with 42501 unless a role may name a relation, type or routine, for which it needs USAGE on its schema.
    pub fn require_schema_of(&self, role: RoleId, oid: u32) -> Result<()> {
        let found = self.schema_and_name(oid).or_else(|| self.schema_and_name(self.holder_of(oid)?));
        found.map_or(Ok(()), |(schema, _)| self.require(role, Object::Schema(schema), Privileges::USAGE))
    }

    /// The same for a type that may be built in, or an array. Gives the type back.
    pub fn nameable_type(&self, role: RoleId, declared: DeclaredType) -> Result<DeclaredType> {
        declared.dependency().map_or(Ok(()), |oid| self.require_schema_of(role, oid)).map(|()| declared)
    }

    /// Whether a role may act as the owner of an object.
    pub fn is_owned_by(&self, object: Object, role: RoleId) -> bool {
        self.roles.has_privileges_of(role, self.owner(object))
    }

    /// Whether a role may have lost an attribute, a membership, a privilege or an ownership that it had in `old`.
    pub fn has_withdrawn_from(&self, old: &Catalog, role: RoleId) -> bool {
        if self.roles.is_superuser(role) {
            return false;
        }
        let roles = old.roles.memberships(role);
        let has_changed = |id: RoleId| {
            let [before, now] = [old, self].map(|catalog| catalog.roles.get(id));
            before.map(|it| &it.member_of) != now.map(|it| &it.member_of)
                || before.map(super::footprint::attributes) != now.map(super::footprint::attributes)
        };
        let has_less = |object: Object| {
            let (before, now) = (old.held(role, object), self.held(role, object));
            !now.privileges.contains(before.privileges)
                || !now.grantable.contains(before.grantable)
                || old.column_acls(object).any(|(column, acl)| self.column_acl(object, column) != Some(acl))
                || old.is_owned_by(object, role) && !self.is_owned_by(object, role)
        };
        let changed = old.security.changes(&self.security);
        old.roles.stored.changes(&self.roles.stored).any(|(id, ..)| roles.contains(&id) && has_changed(id))
            || changed.filter_map(|(oid, ..)| old.object(oid).and(self.object(oid))).any(has_less)
    }

    /// Fails with 42501 unless it may.
    pub fn require_owner(&self, role: RoleId, object: Object) -> Result<()> {
        if self.is_owned_by(object, role) {
            return Ok(());
        }
        let message =
            format!("must be owner of {} {}", self.kind_name(object), self.name_of(object).unwrap_or_default());
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Ask its owner or an administrator."))
    }

    /// Gives a new object its owner, and the privileges that the owner has made the default.
    pub fn adopt(&mut self, object: Object, owner: RoleId) {
        let defaults = self.roles.get(owner).into_iter().flat_map(|role| &role.default_privileges);
        let ancestry: Vec<Object> = self.ancestry(object).collect();
        let defaults =
            defaults.filter(|it| it.kind == object.kind() && ancestry.contains(&Object::Database(it.database)));
        let mut acl = defaults.clone().find(|it| it.schema.is_none()).map(|it| it.acl.clone());
        for added in defaults.filter(|it| it.schema.is_some_and(|id| ancestry.contains(&Object::Schema(id)))) {
            let acl = acl.get_or_insert_with(|| Acl::initial(object.kind(), owner, object.kind().public_privileges()));
            added.acl.grants().iter().for_each(|grant| acl.grant(*grant));
        }
        self.put_security(Security { object, owner, acl, columns: BTreeMap::new() });
    }

    /// Changes the owner of an object, and of the sequences that belong to it.
    pub fn set_owner(&mut self, object: Object, owner: RoleId) {
        let mut security = self.security_of(object);
        let former = std::mem::replace(&mut security.owner, owner);
        security
            .acl
            .iter_mut()
            .chain(security.columns.values_mut())
            .for_each(|acl| *acl = acl.with_owner(former, owner));
        self.put_security(security);
        if let Object::Table(table) = object {
            self.owned_sequences(table).into_iter().for_each(|oid| self.set_owner(Object::Sequence(oid), owner));
        }
    }

    /// Replaces the list of an object.
    pub fn set_acl(&mut self, object: Object, acl: Acl) {
        self.put_security(Security { acl: Some(acl), ..self.security_of(object) });
    }

    /// The object that has the privileges of a built-in function; `None` if they were never changed. Most databases have no such
    /// function, so the key is made only on demand.
    pub fn secured_function(&self, database: DatabaseId, key: impl FnOnce() -> String) -> Option<Object> {
        let database = self.databases.get(&database).filter(|it| !it.secured_functions.is_empty())?;
        database.secured_functions.get(&key()).map(|function| Object::Routine(function.oid))
    }

    /// The database and the key of such an object.
    pub fn secured_function_of(&self, oid: u32) -> Option<(DatabaseId, &str)> {
        self.databases().find_map(|database| {
            let (key, _) = database.secured_functions.iter().find(|(_, function)| function.oid == oid)?;
            Some((database.id, key.as_str()))
        })
    }

    /// Finds or creates the object that has the privileges of a built-in function; `None` if the database does not exist.
    pub fn secure_function(&mut self, database: DatabaseId, key: String, extension: Option<u32>) -> Option<Object> {
        self.secured_function(database, || key.clone()).or_else(|| {
            let mut database = Database::clone(self.databases.get(&database)?);
            let oid = self.next_oid();
            database.secured_functions.insert(key, SecuredFunction { oid, extension });
            self.put_database(database);
            Some(Object::Routine(oid))
        })
    }

    /// Gives the chosen built-in functions their initial privileges again.
    pub fn forget_secured_functions(
        &mut self,
        database: DatabaseId,
        is_chosen: impl Fn(&Catalog, SecuredFunction) -> bool,
    ) {
        let Some(old) = self.databases.get(&database).cloned() else { return };
        let mut new = Database::clone(&old);
        for (key, function) in &old.secured_functions {
            if is_chosen(self, *function) {
                new.secured_functions.remove(key);
                self.security.remove(&function.oid);
            }
        }
        if new != *old {
            self.put_database(new);
        }
    }

    pub(super) fn security_of(&self, object: Object) -> Security {
        match self.security.get(&object.oid()) {
            Some(security) => Security { object, ..Security::clone(security) },
            None => Security { object, owner: RoleId::ADMINISTRATOR, acl: None, columns: BTreeMap::new() },
        }
    }

    pub(super) fn put_security(&mut self, security: Security) {
        match security {
            Security { object, owner: RoleId::ADMINISTRATOR, acl: None, columns } if columns.is_empty() => {
                _ = self.security.remove(&object.oid())
            }
            security => self.security.insert(security.object.oid(), Arc::new(security)),
        }
    }
}

/// Privileges on single columns of tables and views. They add to those on the whole relation.
impl Catalog {
    /// The columns of a relation that have grants, with their lists.
    #[inline]
    pub fn column_acls(&self, object: Object) -> impl Iterator<Item = (ColumnId, &Acl)> {
        let columns = self.security.get(&object.oid()).into_iter().flat_map(|security| &security.columns);
        columns.map(|(column, acl)| (*column, acl))
    }

    /// The list of one column, if it has grants.
    pub fn column_acl(&self, object: Object, column: ColumnId) -> Option<&Acl> {
        self.security.get(&object.oid())?.columns.get(&column)
    }

    /// Replaces the lists of some columns.
    pub fn set_column_acls(&mut self, object: Object, lists: impl IntoIterator<Item = (ColumnId, Acl)>) {
        let mut security = self.security_of(object);
        security.columns.extend(lists);
        security.columns.retain(|_, acl| !acl.grants().is_empty());
        self.put_security(security);
    }

    /// What a role holds on a column, by grants on it or on its relation.
    pub fn held_on_column(&self, role: RoleId, object: Object, column: ColumnId) -> HeldPrivileges {
        self.held_with(role, object, self.column_acl(object, column).into_iter())
    }

    /// What it holds on a relation or on at least one of its columns.
    pub fn held_on_any_column(&self, role: RoleId, object: Object) -> HeldPrivileges {
        self.held_with(role, object, self.column_acls(object).map(|(_, acl)| acl))
    }

    /// Fails with 42501 unless a role has privileges on a column.
    pub fn require_on_column(&self, role: RoleId, object: Object, column: ColumnId, wanted: Privileges) -> Result<()> {
        self.require(role, object, wanted - self.held_on_column(role, object, column).privileges)
    }

    /// The same for a relation. With [`Privileges::BY_COLUMNS`] any one column will do.
    pub fn require_on_relation(&self, role: RoleId, object: Object, wanted: Privileges) -> Result<()> {
        match wanted.contains(Privileges::BY_COLUMNS) {
            true => {
                let held = self.held_on_any_column(role, object).privileges;
                self.require(role, object, wanted - Privileges::BY_COLUMNS - held)
            }
            false => self.require(role, object, wanted),
        }
    }

    fn held_with<'a>(&self, role: RoleId, object: Object, lists: impl Iterator<Item = &'a Acl>) -> HeldPrivileges {
        let (mut held, mut grants) = (self.held(role, object), lists.flat_map(Acl::grants).peekable());
        if grants.peek().is_none() {
            return held;
        }
        let roles = self.roles.inherited(role);
        let is_public = !roles.is_empty() || role == RoleId::PUBLIC;
        for grant in grants.filter(|it| roles.contains(&it.grantee) || is_public && it.grantee == RoleId::PUBLIC) {
            held.privileges = held.privileges | grant.privileges;
            held.grantable = held.grantable | grant.grantable;
        }
        held
    }
}

impl Security {
    /// The list of the object, if it was changed, and those of its columns.
    pub fn lists(&self) -> impl Iterator<Item = &Acl> {
        self.acl.iter().chain(self.columns.values())
    }
}

/// Row-level security.
impl Catalog {
    /// Whether the policies of a table bind a role.
    #[inline]
    pub fn restricts_rows(&self, role: RoleId, table: &Table) -> bool {
        let bypasses = || self.roles.get(role).is_some_and(|it| it.is_superuser || it.bypasses_row_security);
        table.row_security.is_enabled
            && !bypasses()
            && (table.row_security.is_forced || !self.is_owned_by(Object::Table(table.id), role))
    }

    /// Whether a role may see any value of a table, as in statistics, bounds and the details of errors.
    pub fn reveals_rows(&self, role: RoleId, table: &Table) -> bool {
        self.allows(role, Object::Table(table.id), Privileges::SELECT) && !self.restricts_rows(role, table)
    }

    /// The same for the values of one column.
    pub fn reveals_column(&self, role: RoleId, table: &Table, column: ColumnId) -> bool {
        let held = self.held_on_column(role, Object::Table(table.id), column);
        held.privileges.contains(Privileges::SELECT) && !self.restricts_rows(role, table)
    }

    /// Fails with 42501 if policies bind a role, for a way to the rows that cannot apply them.
    #[inline]
    pub fn require_all_rows(&self, role: RoleId, table: &Table) -> Result<()> {
        if !self.restricts_rows(role, table) {
            return Ok(());
        }
        let message =
            format!("permission denied: this request cannot apply the row-level security of table {}", table.name);
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Use SQL, or a role with BYPASSRLS."))
    }

    /// All policies, each with its table, in all databases.
    pub fn policies(&self) -> impl Iterator<Item = (&Table, &Policy)> {
        let tables = self.tables_to_back_up();
        tables.flat_map(|table| table.row_security.policies.iter().map(move |policy| (&**table, policy)))
    }
}
