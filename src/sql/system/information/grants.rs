//! Roles and grants. The views named `role_*_grants` leave out what was granted to PUBLIC.

use super::routines::specific;
use crate::{
    base::ids::{ColumnId, RoleId},
    catalog::{Acl, Object, Privileges, TypeDefinition},
    sql::system::{
        Provider, Viewer, class, roles,
        row::{Row, row},
    },
};
use std::collections::BTreeSet;

pub(in crate::sql::system) const ROWS: &[Provider] = &[
    ("table_privileges", |viewer| Grants::new(viewer, true).on_tables()),
    ("role_table_grants", |viewer| Grants::new(viewer, false).on_tables()),
    ("column_privileges", |viewer| Grants::new(viewer, true).on_columns()),
    ("role_column_grants", |viewer| Grants::new(viewer, false).on_columns()),
    ("routine_privileges", |viewer| Grants::new(viewer, true).on_routines()),
    ("role_routine_grants", |viewer| Grants::new(viewer, false).on_routines()),
    ("usage_privileges", |viewer| Grants::new(viewer, true).of_usage()),
    ("role_usage_grants", |viewer| Grants::new(viewer, false).of_usage()),
    ("udt_privileges", |viewer| Grants::new(viewer, true).on_row_types()),
    ("role_udt_grants", |viewer| Grants::new(viewer, false).on_row_types()),
    ("enabled_roles", |viewer| {
        enabled(viewer).into_iter().map(|it| row! { role_name: viewer.role_name(it) }).collect()
    }),
    ("applicable_roles", |viewer| applicable_roles(viewer, false)),
    ("administrable_role_authorizations", |viewer| applicable_roles(viewer, true)),
];

/// The roles whose privileges the session has.
fn enabled(viewer: &Viewer<'_>) -> BTreeSet<RoleId> {
    match viewer.catalog.roles().is_superuser(viewer.role()) {
        true => roles::listed(viewer).map(|role| role.id).collect(),
        false => viewer.catalog.roles().inherited(viewer.role()),
    }
}

fn applicable_roles(viewer: &Viewer<'_>, only_administrable: bool) -> Vec<Row> {
    let mut rows = Vec::new();
    for member in enabled(viewer).into_iter().filter_map(|id| viewer.catalog.roles().get(id)) {
        for it in member.member_of.iter().filter(|it| it.is_admin || !only_administrable) {
            let (grantee, role) = (viewer.role_name(member.id), viewer.role_name(it.role));
            rows.push(row! { grantee: grantee, role_name: role, is_grantable: it.is_admin });
        }
    }
    rows
}

/// The grants by or to the session's roles.
struct Grants<'v, 'a> {
    viewer: &'v Viewer<'a>,
    enabled: BTreeSet<RoleId>,
    with_public: bool,
}

impl<'v, 'a> Grants<'v, 'a> {
    fn new(viewer: &'v Viewer<'a>, with_public: bool) -> Grants<'v, 'a> {
        Grants { viewer, enabled: enabled(viewer), with_public }
    }

    /// One row for each privilege on an object.
    fn on(&self, object: Object) -> Vec<(Privileges, Row)> {
        self.in_list(object, &self.viewer.catalog.acl(object))
    }

    fn in_list(&self, object: Object, acl: &Acl) -> Vec<(Privileges, Row)> {
        let (viewer, mut rows) = (self.viewer, Vec::new());
        for grant in acl.grants() {
            let is_public = grant.grantee == RoleId::PUBLIC;
            let is_own = self.enabled.contains(&grant.grantor) || self.enabled.contains(&grant.grantee);
            if !(is_own || self.with_public && is_public) {
                continue;
            }
            let grantee = if is_public { "PUBLIC".into() } else { viewer.role_name(grant.grantee) };
            let is_owner = viewer.catalog.is_owned_by(object, grant.grantee);
            rows.extend(grant.privileges.each().map(|(privilege, name, _)| {
                let (grantor, is_grantable) =
                    (viewer.role_name(grant.grantor), is_owner || grant.grantable.contains(privilege));
                (
                    privilege,
                    row! { grantor: grantor, grantee: &grantee, privilege_type: name, is_grantable: is_grantable },
                )
            }));
        }
        rows
    }

    /// Calls `add` for each privilege on each table and view.
    fn each_of_relations(&self, mut add: impl FnMut(&class::Class<'_>, Privileges, Row)) {
        for class in class::of_users(self.viewer).iter().filter(|class| matches!(class.kind(), 'r' | 'v')) {
            for (privilege, row) in class.object().map(|object| self.on(object)).unwrap_or_default() {
                add(class, privilege, row.and(place!("table", self.viewer, class.schema, class.name)));
            }
        }
    }

    fn on_tables(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        self.each_of_relations(|_, it, row| rows.push(row.and(row! { with_hierarchy: it == Privileges::SELECT })));
        rows
    }

    fn on_columns(&self) -> Vec<Row> {
        let (catalog, mut rows) = (self.viewer.catalog, Vec::new());
        for class in class::of_users(self.viewer).iter().filter(|class| matches!(class.kind(), 'r' | 'v')) {
            let Some(object) = class.object() else { continue };
            let (whole, table) = (catalog.acl(object), place!("table", self.viewer, class.schema, class.name));
            for attribute in class.live_attributes() {
                let (mut acl, own) =
                    (Acl::clone(&whole), catalog.column_acl(object, ColumnId(attribute.number as u16 - 1)));
                own.into_iter().flat_map(Acl::grants).for_each(|grant| acl.grant(*grant));
                let granted =
                    self.in_list(object, &acl).into_iter().filter(|(it, _)| Privileges::OF_COLUMNS.contains(*it));
                rows.extend(granted.map(|(_, row)| row.and(table.clone()).and(row! { column_name: &*attribute.name })));
            }
        }
        rows
    }

    fn on_routines(&self) -> Vec<Row> {
        let (viewer, mut rows) = (self.viewer, Vec::new());
        for routine in viewer.routines() {
            let names = specific(viewer, routine).and(place!("routine", viewer, routine.schema, &routine.name));
            rows.extend(self.on(Object::Routine(routine.oid)).into_iter().map(|(_, row)| row.and(names.clone())));
        }
        rows
    }

    fn on_row_types(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for class in class::of_users(self.viewer).iter().filter(|class| class.kind() == 'c') {
            let names = place!("udt", self.viewer, class.schema, class.name).and(row! { privilege_type: "TYPE USAGE" });
            rows.extend(self.on(Object::Type(class.oid)).into_iter().map(|(_, row)| row.and(names.clone())));
        }
        rows
    }

    fn of_usage(&self) -> Vec<Row> {
        let (viewer, mut rows) = (self.viewer, Vec::new());
        let sequences = viewer.sequences().map(|it| (Object::Sequence(it.oid), it.schema, &it.name, "SEQUENCE"));
        let domains = viewer.user_types().filter(|it| matches!(it.definition, TypeDefinition::Domain(_)));
        for (object, schema, name, kind) in
            sequences.chain(domains.map(|it| (Object::Type(it.oid), it.schema, &it.name, "DOMAIN")))
        {
            let names = place!("object", viewer, schema, name).and(row! { object_type: kind });
            let usages = self.on(object).into_iter().filter(|(privilege, _)| *privilege == Privileges::USAGE);
            rows.extend(usages.map(|(_, row)| row.and(names.clone())));
        }
        rows
    }
}
