//! The items for owners, privileges and roles, and for the properties of the database itself.

use super::{Dump, Step, block, order::Phase, setting_list};
use crate::{
    base::ids::{ColumnId, RoleId},
    catalog::{Acl, Address, DefaultPrivileges, Grant, Object, ObjectKind, Privileges},
    sql::{
        builtin::functions::built_in,
        names::quote,
        settings,
        system::{class, definitions::literal, functions},
    },
};

/// Stands for the name of the database that is restored into. No name or text can contain it.
const DATABASE: char = '\0';

/// The name of a role, which the restore then needs.
pub fn role(dump: &mut Dump<'_>, id: RoleId) -> String {
    if id == RoleId::PUBLIC {
        return "PUBLIC".into();
    }
    dump.roles.insert(id);
    quote(dump.viewer.catalog.roles().get(id).map_or("", |role| role.name.as_str()))
}

/// A statement as a step, with the name of the database filled in when it runs.
fn step(statement: String) -> Step {
    let Some((before, after)) = statement.split_once(DATABASE) else { return Step::print(statement) };
    let (before, after) = (literal(before), literal(after));
    Step::print(block(&format!("EXECUTE {before} || quote_ident(current_database()) || {after}")))
}

pub fn owner(dump: &mut Dump<'_>, object: Object, target: &str) {
    if dump.contents.owners {
        let owner = dump.viewer.catalog.owner(object);
        let statement = format!("ALTER {target} OWNER TO {}", role(dump, owner));
        dump.add_steps(Phase::Owners, &[object.oid()], vec![step(statement)]);
    }
}

/// The grants on an object and on its columns.
pub fn privileges(dump: &mut Dump<'_>, object: Object, target: &str) {
    if !dump.contents.owners {
        return;
    }
    let (catalog, mut statements) = (dump.viewer.catalog, Vec::new());
    let (owner, mut grants) = (catalog.owner(object), Vec::new());
    if let Some(acl) = catalog.changed_acl(object) {
        statements.push(format!("REVOKE ALL ON {target} FROM PUBLIC, {}", role(dump, owner)));
        grants.extend(in_granting_order(acl, owner, Acl::default()).into_iter().map(|grant| (grant, String::new())));
    }
    let attributes = catalog.column_acls(object).next().and_then(|_| class::find(dump.viewer, object.oid()));
    for attribute in attributes.iter().flat_map(|class| class.live_attributes()) {
        let Some(acl) = catalog.column_acl(object, ColumnId(attribute.number as u16 - 1)) else { continue };
        let ordered = in_granting_order(acl, owner, catalog.acl(object).into_owned());
        grants.extend(ordered.into_iter().map(|grant| (grant, format!(" ({})", quote(&attribute.name)))));
    }
    for (grant, column) in grants {
        let is_passed_on = grant.grantor != owner;
        statements.extend(is_passed_on.then(|| format!("SET ROLE {}", role(dump, grant.grantor))));
        statements.extend(grant_statements(dump, grant, &column, target));
        statements.extend(is_passed_on.then(|| "RESET ROLE".to_owned()));
    }
    if !statements.is_empty() {
        dump.add_steps(Phase::Privileges, &[object.oid()], statements.into_iter().map(step).collect());
    }
}

/// The entries of a list, split and ordered so that each grantor has the grant option by its turn. `granted` comes before them.
fn in_granting_order(acl: &Acl, owner: RoleId, mut granted: Acl) -> Vec<Grant> {
    let (mut pending, mut ordered) = (acl.grants().to_vec(), Vec::new());
    loop {
        let before = ordered.len();
        for grant in &mut pending {
            let allowed = if grant.grantor == owner { grant.privileges } else { granted.grantable_by(grant.grantor) };
            let privileges = grant.privileges & allowed;
            if !privileges.is_empty() {
                let part = Grant { privileges, grantable: grant.grantable & privileges, ..*grant };
                granted.grant(part);
                ordered.push(part);
                (grant.privileges, grant.grantable) = (grant.privileges - privileges, grant.grantable - privileges);
            }
        }
        pending.retain(|grant| !grant.privileges.is_empty());
        if ordered.len() == before {
            return [ordered, pending].concat();
        }
    }
}

/// `column` is empty, or follows each privilege.
fn grant_statements(dump: &mut Dump<'_>, grant: Grant, column: &str, target: &str) -> Vec<String> {
    let grantee = role(dump, grant.grantee);
    let parts = [(grant.privileges - grant.grantable, ""), (grant.grantable, " WITH GRANT OPTION")];
    let parts = parts.into_iter().filter(|(privileges, _)| !privileges.is_empty());
    let listed = |privileges: Privileges| {
        Vec::from_iter(privileges.each().map(|(_, name, _)| format!("{name}{column}"))).join(", ")
    };
    parts.map(|(privileges, option)| format!("GRANT {} ON {target} TO {grantee}{option}", listed(privileges))).collect()
}

/// What belongs to no schema. This comes after all other items, since it creates the roles that they name.
pub fn database(dump: &mut Dump<'_>) {
    let viewer = dump.viewer;
    let (catalog, object, target) = (viewer.catalog, Object::Database(viewer.database), format!("DATABASE {DATABASE}"));
    if catalog.owner(object) != RoleId::ADMINISTRATOR {
        owner(dump, object, &target);
    }
    privileges(dump, object, &target);
    let comment = catalog.comment(Address::of(object.oid()));
    let mut statements = Vec::from_iter(comment.map(|text| format!("COMMENT ON {target} IS {}", literal(text))));
    for setting in catalog.roles().settings().filter(|setting| setting.database == Some(viewer.database)) {
        let holder = match setting.role {
            Some(_) if !dump.contents.owners => continue,
            Some(id) => format!("ROLE {} IN {target}", role(dump, id)),
            None => target.clone(),
        };
        let values = settings::schema_names(&setting.value).filter(|_| setting.name == "search_path");
        let values = values.map_or_else(|| literal(&setting.value), |values| setting_list(&values));
        statements.push(format!("ALTER {holder} SET {} TO {values}", quote(&setting.name)));
    }
    dump.add_steps(Phase::Database, &[], statements.into_iter().map(step).collect());
    if !dump.contents.owners {
        return create_roles(dump);
    }
    for function in built_in() {
        let Some(object) = function.secured(viewer) else { continue };
        let arguments = functions::arguments_for(viewer, function.oid).unwrap_or_default();
        privileges(dump, object, &format!("FUNCTION {}({arguments})", quote(function.name())));
    }
    for creator in catalog.roles().iter() {
        let own = creator.default_privileges.iter().filter(|defaults| defaults.database == viewer.database);
        own.for_each(|defaults| default_privileges(dump, creator.id, defaults));
    }
    create_roles(dump);
}

fn default_privileges(dump: &mut Dump<'_>, creator: RoleId, defaults: &DefaultPrivileges) {
    let target = match defaults.kind {
        ObjectKind::Schema => "SCHEMAS",
        ObjectKind::Table => "TABLES",
        ObjectKind::Sequence => "SEQUENCES",
        ObjectKind::Function => "FUNCTIONS",
        ObjectKind::Type => "TYPES",
        // No statement gives these default privileges.
        ObjectKind::Database
        | ObjectKind::Extension
        | ObjectKind::TextSearch
        | ObjectKind::Collation
        | ObjectKind::Publication => return,
    };
    let creator = role(dump, creator);
    let (scope, mut changes) = match defaults.schema {
        Some(schema) => (format!(" IN SCHEMA {}", quote(dump.viewer.schema_name(schema))), Vec::new()),
        None => (String::new(), vec![format!("REVOKE ALL ON {target} FROM PUBLIC, {creator}")]),
    };
    changes.extend(defaults.acl.grants().iter().flat_map(|grant| grant_statements(dump, *grant, "", target)));
    for change in changes {
        dump.add(Phase::Database, &[], format!("ALTER DEFAULT PRIVILEGES FOR ROLE {creator}{scope} {change}"));
    }
}

/// Roles belong to the cluster, and a dump holds no password. So the restore only makes sure that they exist.
fn create_roles(dump: &mut Dump<'_>) {
    let catalog = dump.viewer.catalog;
    let named = std::mem::take(&mut dump.roles).into_iter().filter_map(|id| catalog.roles().get(id));
    let mut names = Vec::new();
    for role in named.filter(|role| role.id != RoleId::ADMINISTRATOR && !role.is_predefined()) {
        let (name, text) = (quote(&role.name), literal(&role.name));
        let body =
            format!("IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {text}) THEN CREATE ROLE {name}; END IF");
        dump.add(Phase::Start, &[], block(&body));
        names.push(name);
    }
    if !names.is_empty() {
        dump.warn(format!(
            "the passwords, attributes and memberships of these roles are left out: {}",
            names.join(", ")
        ));
    }
}
