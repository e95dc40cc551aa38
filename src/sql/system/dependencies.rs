//! Dependencies, comments and extensions.
//!
//! `pg_depend` has PostgreSQL's shape, since pg_dump orders its output by it: a default, and the rule of a view, are objects of
//! their own there.

use super::{
    PG_CATALOG_OID, Provider, Viewer,
    class::{self, Class, Source},
    columns::default_oid,
    constraints::{self, Constraint, Kind, number},
    functions::{self, PLPGSQL_LANGUAGE_OID},
    policies,
    relations::rule_oid,
    routines::language_oid,
    row::{Row, row},
    text_search,
};
use crate::{
    base::{
        ids::{ColumnId, RoleId, SchemaId},
        types::{DeclaredType, TypeKind},
    },
    catalog::{
        Address, Dependency, DependencyKind, Index, Object, RoutineLanguage, StoredSql, Table, TypeDefinition,
        dump_tools::marked_comment, key_constraint_oid,
    },
    sql::edit::extension::EXTENSIONS,
};
use std::collections::{BTreeMap, BTreeSet};

/// The oids of the catalogs that hold each kind of object.
const CLASS: u32 = 1259;
const TYPE: u32 = 1247;
const PROC: u32 = 1255;
const DATABASE: u32 = 1262;
const AUTHID: u32 = 1260;
const ATTRDEF: u32 = 2604;
const CONSTRAINT: u32 = 2606;
const LANGUAGE: u32 = 2612;
const NAMESPACE: u32 = 2615;
const REWRITE: u32 = 2618;
const TRIGGER: u32 = 2620;
const COLLATION: u32 = 3456;
const EXTENSION: u32 = 3079;
const POLICY: u32 = 3256;
const SEARCH_DICTIONARY: u32 = 3600;
const SEARCH_CONFIGURATION: u32 = 3602;
const SEARCH_TEMPLATE: u32 = 3764;
const STATISTICS: u32 = 3381;
const PUBLICATION: u32 = 6104;
const PLPGSQL_EXTENSION_OID: u32 = 13_560;
/// The comment that pg_dump expects of a schema `public` that was never changed.
const PUBLIC_SCHEMA_COMMENT: &str = "standard public schema";

pub(super) const ROWS: &[Provider] = &[
    ("pg_depend", dependencies),
    ("pg_shdepend", owners),
    ("pg_description", descriptions),
    ("pg_shdescription", shared_descriptions),
    ("pg_extension", extensions),
    ("pg_available_extensions", available_extensions),
    ("pg_available_extension_versions", available_versions),
];

/// A catalog, an object in it, and a column of that or 0.
type Place = (u32, u32, usize);

/// Where PostgreSQL would have an object of the session's database.
fn place(viewer: &Viewer<'_>, address: Address) -> Option<Place> {
    let oid = address.oid;
    let catalog = match viewer.catalog.object(oid) {
        Some(Object::Database(_)) => return None,
        Some(Object::Publication(_)) => {
            super::publications::all(viewer).any(|it| it.oid == oid).then_some(PUBLICATION)?
        }
        Some(Object::Schema(id)) => viewer.has_schema(id).then_some(NAMESPACE)?,
        Some(_) if !viewer.has_schema(viewer.catalog.schema_and_name(oid)?.0) => return None,
        Some(Object::Type(_)) if address.column.is_none() => TYPE,
        Some(Object::Routine(_)) => PROC,
        Some(Object::Extension(_)) => EXTENSION,
        Some(Object::TextSearch(_)) if viewer.catalog.search_object(oid)?.is_configuration() => SEARCH_CONFIGURATION,
        Some(Object::TextSearch(_)) => SEARCH_DICTIONARY,
        Some(Object::Collation(_)) => COLLATION,
        Some(_) => CLASS,
        None if viewer.catalog.relation_by_oid(oid).is_some() => class::find(viewer, oid).map(|_| CLASS)?,
        None if policies::find(viewer, oid).is_some() => POLICY,
        None if constraints::find_trigger(viewer, oid).is_some() => TRIGGER,
        None if super::statistics_objects::find(viewer, oid).is_some() => STATISTICS,
        None => constraints::find(viewer, oid).map(|_| CONSTRAINT)?,
    };
    Some((catalog, oid, address.column.map_or(0, number)))
}

struct Graph<'v, 'a> {
    viewer: &'v Viewer<'a>,
    edges: BTreeSet<(Place, Place, char)>,
}

impl Graph<'_, '_> {
    fn add(&mut self, from: Place, on: Place, kind: char) {
        self.edges.insert((from, on, kind));
    }

    fn add_schema(&mut self, from: Place, schema: SchemaId) {
        self.add(from, (NAMESPACE, schema.0, 0), 'n');
    }

    fn add_all(&mut self, from: Place, dependencies: impl IntoIterator<Item = Dependency>) {
        for dependency in dependencies {
            let kind = match dependency.kind {
                DependencyKind::Normal => 'n',
                DependencyKind::Auto => 'a',
                DependencyKind::Internal => 'i',
            };
            if let Some(on) = place(self.viewer, dependency.on) {
                self.add(from, on, kind);
            }
        }
    }

    fn add_columns(&mut self, from: Place, relation: u32, columns: impl IntoIterator<Item = ColumnId>, kind: char) {
        columns.into_iter().for_each(|column| self.add(from, (CLASS, relation, number(column)), kind));
    }

    /// What an expression over the rows of a relation needs.
    fn add_expression(&mut self, from: Place, relation: u32, stored: &StoredSql, kind: char) {
        self.add_columns(from, relation, stored.row_columns(), kind);
        self.add_all(from, stored.dependencies());
    }

    fn add_type(&mut self, from: Place, declared: DeclaredType) {
        if let Some(oid) = declared.dependency() {
            self.add(from, (TYPE, oid, 0), 'n');
        }
        let collation = declared.data_type.collation();
        if let Some(found) = collation.and_then(|it| crate::catalog::collation::numbered(self.viewer.catalog, it)) {
            self.add(from, (COLLATION, found.oid, 0), 'n');
        }
    }

    fn add_class(&mut self, class: &Class<'_>) {
        let (own, row_type) = ((CLASS, class.oid, 0), (TYPE, class.oid, 0));
        match &class.source {
            Source::Index(table, index) => return self.add_index(table, index),
            Source::Composite(_) => self.add(own, row_type, 'i'),
            Source::Sequence(sequence) => {
                self.add_schema(own, class.schema);
                self.add_all(own, sequence.dependencies());
            }
            _ => {
                self.add_schema(own, class.schema);
                self.add(row_type, own, 'i');
            }
        }
        for attribute in class.live_attributes() {
            let (column, default) =
                ((CLASS, class.oid, attribute.number), (ATTRDEF, default_oid(class.oid, attribute.number), 0));
            self.add_type(column, attribute.declared);
            if let Some(stored) = attribute.expression {
                self.add(default, column, if attribute.is_generated() { 'i' } else { 'a' });
                self.add_expression(default, class.oid, stored, 'n');
            }
        }
        for trigger in class.triggers() {
            let from = (TRIGGER, trigger.oid, 0);
            self.add(from, own, 'a');
            self.add(from, (PROC, trigger.function, 0), 'n');
            self.add_columns(from, class.oid, trigger.columns.iter().copied(), 'n');
            trigger.condition.iter().for_each(|stored| self.add_expression(from, class.oid, stored, 'n'));
        }
    }

    fn add_index(&mut self, table: &Table, index: &Index) {
        let own = (CLASS, index.oid, 0);
        let columns = index.columns.iter().filter(|part| part.expression().is_none()).map(|part| part.column);
        let holder = if index.constraint { (CONSTRAINT, key_constraint_oid(index.oid), 0) } else { own };
        self.add_columns(holder, table.id.0, columns.clone().chain(index.include.iter().copied()), 'a');
        if index.constraint {
            self.add(own, holder, 'i');
        } else if columns.count() == 0 {
            self.add(own, (CLASS, table.id.0, 0), 'a');
        }
        let collations = index.key_options.iter().filter_map(|it| self.viewer.catalog.collation(it.collation?));
        self.add_all(own, Vec::from_iter(collations.map(|it| Dependency::normal(it.oid))));
        index.stored_sql().for_each(|stored| self.add_expression(own, table.id.0, stored, 'a'));
    }

    fn add_constraint(&mut self, constraint: &Constraint<'_>) {
        let own = (CONSTRAINT, constraint.oid, 0);
        match constraint.kind {
            Kind::Key(..) => {}
            Kind::Check(table, check) => {
                self.add_columns(own, table.id.0, check.columns.iter().copied(), 'a');
                self.add_expression(own, table.id.0, &check.expression, 'n');
                if check.columns.is_empty() {
                    self.add(own, (CLASS, table.id.0, 0), 'a');
                }
            }
            Kind::Foreign(table, key) => {
                self.add_columns(own, table.id.0, key.columns.iter().copied(), 'a');
                self.add_columns(own, key.parent.0, key.parent_columns.iter().copied(), 'n');
                if let Some((_, _, index)) = constraints::referenced(self.viewer, key) {
                    self.add(own, (CLASS, index.oid, 0), 'n');
                }
            }
            Kind::Trigger(_, trigger) => self.add(own, (TRIGGER, trigger.oid, 0), 'i'),
            Kind::Domain(found, _, check) => {
                self.add(own, (TYPE, found.oid, 0), 'a');
                self.add_all(own, check.expression.dependencies());
            }
        }
    }

    /// Views, policies, types and routines.
    fn add_others(&mut self) {
        let viewer = self.viewer;
        for view in viewer.views() {
            let rule = (REWRITE, rule_oid(view.oid), 0);
            self.add(rule, (CLASS, view.oid, 0), 'i');
            self.add_all(rule, view.query.dependencies());
        }
        for (table, policy) in policies::all(viewer) {
            let (own, whole) = ((POLICY, policy.oid, 0), Address::of(table.id.0));
            self.add(own, (CLASS, table.id.0, 0), 'a');
            self.add_all(own, policy.conditions().flat_map(StoredSql::dependencies).filter(|it| it.on != whole));
        }
        for found in viewer.user_types() {
            let own = (TYPE, found.oid, 0);
            self.add_schema(own, found.schema);
            if let TypeDefinition::Domain(domain) = &found.definition {
                self.add_type(own, domain.base);
                self.add_all(own, domain.default.iter().flat_map(|stored| stored.dependencies()));
            }
        }
        for routine in viewer.routines() {
            let own = (PROC, routine.oid, 0);
            self.add_schema(own, routine.schema);
            routine
                .parameters
                .iter()
                .map(|it| it.declared)
                .chain([routine.result])
                .for_each(|it| self.add_type(own, it));
            self.add_all(own, routine.uses.iter().copied().map(Dependency::normal));
            let defaults = routine.parameters.iter().flat_map(|it| &it.default);
            self.add_all(own, defaults.flat_map(|it| it.dependencies()).filter(|it| it.on.oid != routine.oid));
            if routine.language == RoutineLanguage::PlPgSql {
                self.add(own, (LANGUAGE, language_oid(routine.language), 0), 'n');
            }
        }
    }

    /// What neither belongs to a relation nor depends on one, so that no lookup needs it.
    fn add_unrelated(&mut self) {
        let viewer = self.viewer;
        viewer.collations().for_each(|collation| self.add_schema((COLLATION, collation.oid, 0), collation.schema));
        viewer.extensions().for_each(|extension| self.add_schema((EXTENSION, extension.oid, 0), extension.schema));
        for function in functions::built_in().filter(|function| !function.is_operator()) {
            if let Some(extension) = function.extension(viewer) {
                self.add((PROC, function.oid, 0), (EXTENSION, extension.oid, 0), 'e');
            }
        }
        for found in text_search::objects(viewer) {
            let own = (if found.is_configuration() { SEARCH_CONFIGURATION } else { SEARCH_DICTIONARY }, found.oid, 0);
            self.add_schema(own, found.schema);
            self.add_all(own, found.dependencies());
        }
        if let Some(oid) = text_search::unaccent(viewer).map(|extension| extension.oid) {
            self.add((SEARCH_DICTIONARY, oid, 0), (EXTENSION, oid, 0), 'e');
            self.add((SEARCH_TEMPLATE, oid, 0), (EXTENSION, oid, 0), 'e');
        }
        if let Some(citext) = viewer.extensions().find(|extension| extension.name == TypeKind::Citext.name()) {
            self.add((TYPE, TypeKind::Citext.oid(), 0), (EXTENSION, citext.oid, 0), 'e');
            self.add((TYPE, TypeKind::Citext.array_oid(), 0), (TYPE, TypeKind::Citext.oid(), 0), 'i');
        }
        self.add((LANGUAGE, PLPGSQL_LANGUAGE_OID, 0), (EXTENSION, PLPGSQL_EXTENSION_OID, 0), 'e');
    }
}

fn dependencies(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut graph = Graph { viewer, edges: BTreeSet::new() };
    class::of_users(viewer).iter().for_each(|class| graph.add_class(class));
    constraints::all(viewer).iter().for_each(|constraint| graph.add_constraint(constraint));
    graph.add_others();
    if viewer.only.is_none() {
        graph.add_unrelated();
    }
    let row = |(from, on, kind): (Place, Place, char)| {
        row! { classid: from.0, objid: from.1, objsubid: from.2, refclassid: on.0, refobjid: on.1, refobjsubid: on.2, deptype: kind }
    };
    graph.edges.into_iter().map(row).collect()
}

/// The roles that own, or hold privileges on, the objects of the session's database and the databases themselves.
fn owners(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let built_in: BTreeMap<u32, u32> =
        functions::built_in().filter_map(|it| Some((it.secured(viewer)?.oid(), it.oid))).collect();
    for security in viewer.catalog.secured_objects() {
        let (database, catalog, oid) = match (security.object, place(viewer, Address::of(security.object.oid()))) {
            (Object::Database(id), _) => (0, DATABASE, id.0),
            (_, Some((catalog, oid, _))) => (viewer.database.0, catalog, oid),
            (object, None) => match built_in.get(&object.oid()) {
                Some(oid) => (viewer.database.0, PROC, *oid),
                None => continue,
            },
        };
        let grantees = security.lists().flat_map(|acl| acl.grants()).map(|grant| grant.grantee);
        for role in BTreeSet::from_iter(grantees.chain([security.owner])) {
            if ![RoleId::PUBLIC, RoleId::ADMINISTRATOR].contains(&role) {
                let kind = if role == security.owner { 'o' } else { 'a' };
                rows.push(row! { dbid: database, classid: catalog, objid: oid, refclassid: AUTHID, refobjid: role, deptype: kind });
            }
        }
    }
    for (_, policy) in policies::all(viewer) {
        for role in policy.roles.iter().filter(|role| ![RoleId::PUBLIC, RoleId::ADMINISTRATOR].contains(role)) {
            let own = row! { dbid: viewer.database.0, classid: POLICY, objid: policy.oid };
            rows.push(own.and(row! { refclassid: AUTHID, refobjid: *role, deptype: 'r' }));
        }
    }
    rows
}

/// The comment on an object or column.
pub fn comment<'a>(viewer: &Viewer<'a>, on: Address) -> Option<&'a str> {
    let is_public = || on.column.is_none() && viewer.schema_name(SchemaId(on.oid)) == "public";
    if [PLPGSQL_EXTENSION_OID, PLPGSQL_LANGUAGE_OID].contains(&on.oid) {
        return EXTENSIONS.iter().find(|extension| extension.0 == "plpgsql").map(|extension| extension.2);
    }
    let text = viewer.catalog.comment(on).or_else(|| is_public().then_some(PUBLIC_SCHEMA_COMMENT))?;
    // The objects of other databases are hidden, but databases and roles belong to all.
    let is_shared = matches!(viewer.catalog.object(on.oid), Some(Object::Database(_)))
        || viewer.catalog.roles().get(RoleId(on.oid)).is_some();
    (is_shared || place(viewer, on).is_some()).then_some(text)
}

fn descriptions(viewer: &Viewer<'_>) -> Vec<Row> {
    let mut commented: BTreeSet<Address> = match viewer.only {
        Some(only) => only.iter().flat_map(|oid| viewer.catalog.commented(*oid)).collect(),
        None => viewer.catalog.comments().map(|(on, _)| on).collect(),
    };
    commented.extend(viewer.schemas().map(|schema| Address::of(schema.id.0)));
    let tool = viewer.dump_tool();
    let marked =
        viewer.sequences().filter_map(|it| Some((Address::of(it.oid), marked_comment(tool, viewer.catalog, it)?)));
    let marked = BTreeMap::from_iter(marked);
    commented.extend(marked.keys().copied());
    let built_in = [(EXTENSION, PLPGSQL_EXTENSION_OID), (LANGUAGE, PLPGSQL_LANGUAGE_OID)];
    let built_in = built_in.map(|(catalog, oid)| (Address::of(oid), (catalog, oid, 0)));
    let row = |(on, (catalog, oid, column)): (Address, Place)| {
        let text = marked.get(&on).map(String::as_str).or_else(|| comment(viewer, on))?;
        Some(row! { objoid: oid, classoid: catalog, objsubid: column, description: text })
    };
    commented.into_iter().filter_map(|on| Some((on, place(viewer, on)?))).chain(built_in).filter_map(row).collect()
}

fn shared_descriptions(viewer: &Viewer<'_>) -> Vec<Row> {
    let databases = viewer.catalog.databases().map(|database| (DATABASE, database.id.0));
    let all = databases.chain(viewer.catalog.roles().iter().map(|role| (AUTHID, role.id.0)));
    let row = |(catalog, oid): (u32, u32)| {
        Some(row! { objoid: oid, classoid: catalog, description: viewer.catalog.comment(Address::of(oid))? })
    };
    all.filter_map(row).collect()
}

fn extensions(viewer: &Viewer<'_>) -> Vec<Row> {
    let (oid, owner) = (PLPGSQL_EXTENSION_OID, RoleId::ADMINISTRATOR);
    let language =
        row! { oid: oid, extname: "plpgsql", extowner: owner, extnamespace: PG_CATALOG_OID, extversion: "1.0" };
    let installed = viewer.extensions().map(|extension| {
        row! {
            oid: extension.oid,
            extname: &extension.name,
            extowner: viewer.catalog.owner(Object::Extension(extension.oid)),
            extnamespace: extension.schema,
            extrelocatable: true,
            extversion: &extension.version,
        }
    });
    std::iter::once(language).chain(installed).collect()
}

fn is_installed(viewer: &Viewer<'_>, name: &str) -> bool {
    name == "plpgsql" || viewer.catalog.has_extension(viewer.database, name)
}

fn available_extensions(viewer: &Viewer<'_>) -> Vec<Row> {
    let rows = EXTENSIONS.iter().map(|&(name, version, comment)| {
        let installed = is_installed(viewer, name).then_some(version);
        row! { name: name, default_version: version, installed_version: installed, comment: comment }
    });
    rows.collect()
}

fn available_versions(viewer: &Viewer<'_>) -> Vec<Row> {
    let rows = EXTENSIONS.iter().map(|&(name, version, comment)| {
        row! { name: name, version: version, installed: is_installed(viewer, name), superuser: false, trusted: true }
            .and(row! { relocatable: name != "plpgsql", comment: comment })
    });
    rows.collect()
}
