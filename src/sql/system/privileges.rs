//! `has_table_privilege` and related functions. Every role holds every privilege, so what remains is to check the arguments.

use super::{OWNER_OID, check_role, describe, namespace_oid};
use crate::{
    base::{ids::TableId, sqlstate::SqlState, types::TypeKind, value::Value},
    error::{Error, Result},
    sql::expr::Context,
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
}

impl Securable {
    fn privileges(self) -> &'static str {
        match self {
            Securable::Table => "select insert update delete truncate references trigger rule",
            Securable::Column | Securable::AnyColumn => "select insert update references",
            Securable::Schema => "create usage",
            Securable::Database => "create connect temporary temp",
            Securable::Role => "member usage",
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
    if let [Value::Text(role)] = role
        && (&**role != "public" || kind == Securable::Role)
    {
        check_role(role, &context.session.user)?;
    }
    let exists = match kind {
        Securable::Table | Securable::AnyColumn | Securable::Column => {
            relation_exists(context, object, column.first())?
        }
        Securable::Schema => schema_exists(context, object)?,
        Securable::Database => database_exists(context, object)?,
        Securable::Role => {
            object.as_text().map_or(Ok(()), |role| check_role(role, &context.session.user)).map(|()| true)?
        }
    };
    for written in privileges.split(',').map(str::trim) {
        let lower = written.to_ascii_lowercase();
        let admin = lower.strip_suffix(" with admin option").filter(|_| kind == Securable::Role);
        let privilege = lower.strip_suffix(" with grant option").or(admin).unwrap_or(&lower);
        if !kind.privileges().split(' ').any(|known| known == privilege) {
            let error =
                Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized privilege type: \"{written}\""));
            return Err(error.with_hint(format!("The privileges are: {}.", kind.privileges().replace(' ', ", "))));
        }
    }
    Ok(if exists { Value::Bool(true) } else { Value::Null })
}

/// `pg_get_userbyid`.
pub(crate) fn role_name(context: &Context, oid: u32) -> String {
    if oid == OWNER_OID { context.session.user.clone() } else { format!("unknown (OID={oid})") }
}

fn oid(object: &Value) -> u32 {
    object.as_integer().map_or(0, |number| number as u32)
}

fn relation_exists(context: &Context, object: &Value, column: Option<&Value>) -> Result<bool> {
    let oid = match object.as_text() {
        None => oid(object),
        Some(name) => describe::relation_oid(context, name)
            .ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))?,
    };
    let Some(relation) = describe::object_name(context, oid, TypeKind::Regclass) else { return Ok(false) };
    let Some(column) = column else { return Ok(true) };
    let columns: Vec<(usize, &str)> = match context.session.catalog.table(TableId(oid)) {
        Some(table) => table.live_columns().map(|(position, column)| (position, column.name.as_str())).collect(),
        None => match super::all().find(|system| system.oid == oid) {
            Some(system) => system.columns.iter().map(|(name, _)| *name).enumerate().collect(),
            None => return Ok(true),
        },
    };
    let Some(name) = column.as_text() else {
        return Ok(columns.iter().any(|(position, _)| column.as_integer() == Some(*position as i64 + 1)));
    };
    if columns.iter().all(|(_, known)| *known != name) {
        let message = format!("column \"{name}\" of relation \"{relation}\" does not exist");
        return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
    }
    Ok(true)
}

fn schema_exists(context: &Context, object: &Value) -> Result<bool> {
    let Some(name) = object.as_text() else {
        return Ok(describe::object_name(context, oid(object), TypeKind::Regnamespace).is_some());
    };
    let session = &context.session;
    if namespace_oid(name).is_none() && session.catalog.resolve_schema(session.database_id, name).is_none() {
        return Err(Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")));
    }
    Ok(true)
}

fn database_exists(context: &Context, object: &Value) -> Result<bool> {
    let catalog = &context.session.catalog;
    match object.as_text() {
        None => Ok(catalog.databases().any(|database| database.id.0 == oid(object))),
        Some(name) if catalog.database(name).is_some() => Ok(true),
        Some(name) => Err(Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))),
    }
}
