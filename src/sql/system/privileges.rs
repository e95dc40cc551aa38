//! `has_table_privilege` and related functions.

use super::{
    Viewer,
    class::{self, Source},
    describe, functions, namespace_oid,
};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, RoleId, SchemaId},
        sqlstate::SqlState,
        types::TypeKind,
        value::Value,
    },
    catalog::{Catalog, HeldPrivileges, Object, Privileges},
    error::{Error, Result},
    sql::{access::find_role, expr::Context, resolve::reg},
};

/// The kind of object that a privilege is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Securable {
    Table,
    Column,
    AnyColumn,
    Schema,
    Database,
    Role,
    Sequence,
    Function,
    Type,
    Language,
    Tablespace,
    Parameter,
}

impl Securable {
    fn privileges(self) -> &'static [&'static str] {
        match self {
            Securable::Table => {
                &["select", "insert", "update", "delete", "truncate", "references", "trigger", "maintain", "rule"]
            }
            Securable::Column | Securable::AnyColumn => &["select", "insert", "update", "references"],
            Securable::Schema => &["create", "usage"],
            Securable::Database => &["create", "connect", "temporary", "temp"],
            Securable::Role => &["member", "usage", "set"],
            Securable::Sequence => &["usage", "select", "update"],
            Securable::Function => &["execute"],
            Securable::Type | Securable::Language => &["usage"],
            Securable::Tablespace => &["create"],
            Securable::Parameter => &["set", "alter system"],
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
        Securable::Table | Securable::Column => relation(context, object, column.first())?,
        Securable::AnyColumn => relation(context, object, None)?.map(|target| target.on_column(None)),
        Securable::Sequence => sequence(context, object)?,
        Securable::Function => function_or_type(context, object, TypeKind::Regprocedure, Privileges::EXECUTE)?,
        Securable::Type => function_or_type(context, object, TypeKind::Regtype, Privileges::USAGE)?,
        Securable::Language => built_in(object, "language", &functions::LANGUAGES, Privileges::USAGE)?,
        Securable::Tablespace => built_in(object, "tablespace", &super::database::TABLESPACES, Privileges::NONE)?,
        // Privileges on settings cannot be granted.
        Securable::Parameter => Some(Target::System(Privileges::NONE)),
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
        if !kind.privileges().contains(&privilege) {
            let error =
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized privilege type: \"{written}\""));
            return Err(error.with_hint(format!("The privileges are: {}.", kind.privileges().join(", "))));
        }
        has_any |= found.is_some_and(|target| target.is_held(catalog, role, privilege, with_option.is_some()));
    }
    Ok(found.map_or(Value::Null, |_| Value::Bool(has_any)))
}

/// What a privilege is asked for.
#[derive(Clone, Copy)]
enum Target {
    Object(Object),
    /// A column of a relation, or any of them.
    Column(Object, Option<ColumnId>),
    /// A relation or schema of the system, on which everybody has these privileges.
    System(Privileges),
    Role(RoleId),
}

impl Target {
    fn on_column(self, column: Option<ColumnId>) -> Target {
        if let Target::Object(object) = self { Target::Column(object, column) } else { self }
    }

    fn is_held(self, catalog: &Catalog, role: RoleId, privilege: &str, with_option: bool) -> bool {
        let held = match self {
            Target::Role(group) if with_option => return catalog.roles().is_admin_of(role, group),
            Target::Role(group) if privilege == "set" => return catalog.roles().is_member(role, group),
            Target::Role(group) if privilege == "member" => {
                return catalog.roles().is_superuser(role) || catalog.roles().memberships(role).contains(&group);
            }
            Target::Role(group) => return catalog.roles().has_privileges_of(role, group),
            _ if catalog.roles().is_superuser(role) => return true,
            Target::System(privileges) => HeldPrivileges { privileges, grantable: Privileges::NONE },
            Target::Object(object) => catalog.held(role, object),
            Target::Column(object, Some(column)) => catalog.held_on_column(role, object, column),
            Target::Column(object, None) => catalog.held_on_any_column(role, object),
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

/// The oid of an object that is given by its oid or by its name.
fn named_oid(context: &Context, object: &Value, kind: TypeKind) -> Result<u32> {
    let Some(name) = object.as_text() else { return Ok(oid(object)) };
    reg::reg_oid(Viewer::of(context).names(), context.session.login_name(), kind, name)
}

fn sequence(context: &Context, object: &Value) -> Result<Option<Target>> {
    match class::find(&Viewer::of(context), named_oid(context, object, TypeKind::Regclass)?) {
        Some(class) if class.kind() != 'S' => {
            Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a sequence", class.name)))
        }
        found => Ok(found.and_then(|class| class.object()).map(Target::Object)),
    }
}

fn function_or_type(context: &Context, object: &Value, kind: TypeKind, public: Privileges) -> Result<Option<Target>> {
    let oid = named_oid(context, object, kind)?;
    let own = context.session.catalog.object(oid).filter(|it| matches!(it, Object::Routine(_) | Object::Type(_)));
    let own = own.or_else(|| functions::find(oid)?.secured(&Viewer::of(context)));
    Ok(describe::object_name(context, oid, kind)
        .filter(|_| oid != 0)
        .map(|_| own.map_or(Target::System(public), Target::Object)))
}

fn built_in(object: &Value, what: &str, known: &[(u32, &str)], public: Privileges) -> Result<Option<Target>> {
    match object.as_text() {
        Some(name) if known.iter().all(|it| it.1 != name) => {
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{what} \"{name}\" does not exist")))
        }
        None if known.iter().all(|it| it.0 != oid(object)) => Ok(None),
        _ => Ok(Some(Target::System(public))),
    }
}

fn relation(context: &Context, object: &Value, column: Option<&Value>) -> Result<Option<Target>> {
    let oid = named_oid(context, object, TypeKind::Regclass)?;
    let Some(class) = class::find(&Viewer::of(context), oid) else { return Ok(None) };
    let target = match class.source {
        Source::System(system) if !system.is_for_superusers() => Target::System(Privileges::SELECT),
        Source::Index(..) => Target::System(Privileges::NONE),
        _ => class.object().map_or(Target::System(Privileges::NONE), Target::Object),
    };
    let Some(column) = column else { return Ok(Some(target)) };
    let (relation, mut columns) = (class.name, class.live_attributes());
    let on_column = |it: class::Attribute<'_>| target.on_column(Some(ColumnId(it.number as u16 - 1)));
    let Some(name) = column.as_text() else {
        return Ok(columns.find(|it| column.as_integer() == Some(it.number as i64)).map(on_column));
    };
    columns.find(|it| it.name == name).map(on_column).map(Some).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" of relation \"{relation}\" does not exist"))
    })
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
    Ok(describe::object_name(context, oid, TypeKind::Regnamespace).filter(|_| oid != 0).map(|_| target))
}

fn database(context: &Context, object: &Value) -> Result<Option<DatabaseId>> {
    let catalog = &context.session.catalog;
    let Some(name) = object.as_text() else {
        return Ok(catalog.databases().map(|database| database.id).find(|id| id.0 == oid(object)));
    };
    let missing = || Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"));
    catalog.database(name).map(|database| Some(database.id)).ok_or_else(missing)
}
