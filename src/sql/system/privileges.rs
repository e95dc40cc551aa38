//! `has_table_privilege` and related functions.

use super::{describe, namespace_oid};
use crate::{
    base::{
        ids::{DatabaseId, RoleId, SchemaId, TableId},
        sqlstate::SqlState,
        types::TypeKind,
        value::Value,
    },
    catalog::{Catalog, HeldPrivileges, Object, Privileges},
    error::{Error, Result},
    sql::{access::find_role, expr::Context},
};

/// The kind of object that a privilege is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Securable {
    Table,
    Column,
    AnyColumn,
    Schema,
    Database,
    Role,
    Sequence,
}

impl Securable {
    fn privileges(self) -> &'static str {
        match self {
            Securable::Table => "select insert update delete truncate references trigger rule",
            Securable::Column | Securable::AnyColumn => "select insert update references",
            Securable::Schema => "create usage",
            Securable::Database => "create connect temporary temp",
            Securable::Role => "member usage",
            Securable::Sequence => "usage select update",
        }
    }
}

/// The arguments are `[role,] object, [column,] privileges`. A name of nothing is an error, an oid of nothing gives NULL.
pub(crate) fn has_privilege(context: &Context, kind: Securable, arguments: &[Value]) -> Result<Value> {
    let needed = if kind == Securable::Column { 3 } else { 2 };
    let Some((role, [object, column @ .., Value::Text(privileges)])) =
        arguments.split_at_checked(arguments.len().saturating_sub(needed))
    else {
        return Err(Error::internal("a privilege is asked for without an object"));
    };
    let catalog = &*context.session.catalog;
    let role = match role {
        [] => context.session.current_role(),
        [Value::Text(role)] if &**role == "public" && kind != Securable::Role => RoleId::PUBLIC,
        [role, ..] => role_id(context, role)?,
    };
    let found = match kind {
        Securable::Table | Securable::AnyColumn | Securable::Column => relation(context, object, column.first())?,
        Securable::Sequence => no_sequence(context, object)?,
        Securable::Schema => schema(context, object)?,
        Securable::Database => database(context, object)?.map(|id| Target::Object(Object::Database(id))),
        Securable::Role => Some(Target::Role(role_id(context, object)?)),
    };
    let mut has_any = false;
    for written in privileges.split(',').map(str::trim) {
        let lower = written.to_ascii_lowercase();
        let admin = lower.strip_suffix(" with admin option").filter(|_| kind == Securable::Role);
        let with_option = lower.strip_suffix(" with grant option").or(admin);
        let privilege = with_option.unwrap_or(&lower);
        if !kind.privileges().split(' ').any(|known| known == privilege) {
            let error =
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized privilege type: \"{written}\""));
            return Err(error.with_hint(format!("The privileges are: {}.", kind.privileges().replace(' ', ", "))));
        }
        has_any |= found.is_some_and(|target| target.is_held(catalog, role, privilege, with_option.is_some()));
    }
    Ok(found.map_or(Value::Null, |_| Value::Bool(has_any)))
}

/// What a privilege is asked for.
#[derive(Clone, Copy)]
enum Target {
    Object(Object),
    /// A relation or schema of the system, on which everybody has these privileges.
    System(Privileges),
    Role(RoleId),
}

impl Target {
    fn is_held(self, catalog: &Catalog, role: RoleId, privilege: &str, with_option: bool) -> bool {
        let held = match self {
            Target::Role(group) if with_option => return catalog.roles().is_admin_of(role, group),
            Target::Role(group) if privilege == "member" => return catalog.roles().is_member(role, group),
            Target::Role(group) => return catalog.roles().has_privileges_of(role, group),
            _ if catalog.roles().is_superuser(role) => return true,
            Target::System(privileges) => HeldPrivileges { privileges, grantable: Privileges::NONE },
            Target::Object(object) => catalog.held(role, object),
        };
        Privileges::named(privilege)
            .is_some_and(|it| if with_option { held.grantable } else { held.privileges }.contains(it))
    }
}

/// `pg_get_userbyid`. While clients need not log in, the administrator is shown by the name that the session came with.
pub(crate) fn role_name(context: &Context, oid: u32) -> String {
    let (session, login) = (&context.session, context.session.login_name());
    match session.catalog.roles().get(RoleId(oid)) {
        Some(role) if find_role(&session.catalog, login, login).is_ok_and(|own| own.id == role.id) => login.into(),
        Some(role) => role.name.clone(),
        None => format!("unknown (OID={oid})"),
    }
}

fn role_id(context: &Context, role: &Value) -> Result<RoleId> {
    match role.as_text() {
        Some(name) => find_role(&context.session.catalog, name, context.session.login_name()).map(|role| role.id),
        None => Ok(RoleId(oid(role))),
    }
}

fn oid(object: &Value) -> u32 {
    object.as_integer().map_or(0, |number| number as u32)
}

fn relation_oid(context: &Context, object: &Value) -> Result<u32> {
    let Some(name) = object.as_text() else { return Ok(oid(object)) };
    describe::relation_oid(context, name)
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))
}

fn no_sequence(context: &Context, object: &Value) -> Result<Option<Target>> {
    match describe::object_name(context, relation_oid(context, object)?, TypeKind::Regclass) {
        Some(name) => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence"))),
        None => Ok(None),
    }
}

fn relation(context: &Context, object: &Value, column: Option<&Value>) -> Result<Option<Target>> {
    let oid = relation_oid(context, object)?;
    let Some(relation) = describe::object_name(context, oid, TypeKind::Regclass) else { return Ok(None) };
    let (target, columns): (Target, Vec<(usize, &str)>) = match context.session.catalog.table(TableId(oid)) {
        Some(table) => {
            let columns = table.live_columns().map(|(position, column)| (position, column.name.as_str()));
            (Target::Object(Object::Table(table.id)), columns.collect())
        }
        None => match super::all().find(|system| system.oid == oid) {
            Some(system) => {
                let public = if system.is_for_superusers() { Privileges::NONE } else { Privileges::SELECT };
                (Target::System(public), system.columns.iter().map(|(name, _)| *name).enumerate().collect())
            }
            // An index.
            None => return Ok(Some(Target::System(Privileges::NONE))),
        },
    };
    let Some(column) = column else { return Ok(Some(target)) };
    let Some(name) = column.as_text() else {
        return Ok(columns
            .iter()
            .any(|(position, _)| column.as_integer() == Some(*position as i64 + 1))
            .then_some(target));
    };
    if columns.iter().all(|(_, known)| *known != name) {
        let message = format!("column \"{name}\" of relation \"{relation}\" does not exist");
        return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
    }
    Ok(Some(target))
}

fn schema(context: &Context, object: &Value) -> Result<Option<Target>> {
    let session = &context.session;
    let oid = match object.as_text() {
        None => oid(object),
        Some(name) => namespace_oid(name)
            .or_else(|| session.catalog.resolve_schema(session.database_id, name).map(|schema| schema.id.0))
            .ok_or_else(|| Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")))?,
    };
    let target = match session.catalog.schema(SchemaId(oid)) {
        Some(schema) => Target::Object(Object::Schema(schema.id)),
        None => Target::System(Privileges::USAGE),
    };
    Ok(describe::object_name(context, oid, TypeKind::Regnamespace).map(|_| target))
}

fn database(context: &Context, object: &Value) -> Result<Option<DatabaseId>> {
    let catalog = &context.session.catalog;
    let Some(name) = object.as_text() else {
        return Ok(catalog.databases().map(|database| database.id).find(|id| id.0 == oid(object)));
    };
    let missing = || Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
    catalog.database(name).map(|database| Some(database.id)).ok_or_else(missing)
}
