//! Functions that describe what the catalog has: definitions, sizes, names.

use super::{Call, integer, text};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::{
        expr::{
            function::Function as F,
            kinds::{ANY, BOOL, INT4, INT8, NAME, OID, REGCLASS, TEXT},
            resolve::{Signature, signature},
        },
        system::{
            describe::{self, Part},
            functions,
            privileges::{self, Securable},
        },
    },
};

/// Functions of this file.
pub const SIGNATURES: &[Signature<F>] = &[
    signature("pg_table_is_visible", F::TableIsVisible, &[OID], BOOL).stable(),
    signature("pg_relation_size", F::RelationSize(Part::Own), &[REGCLASS, TEXT], INT8).optional(1).stable(),
    signature("pg_table_size", F::RelationSize(Part::Own), &[REGCLASS], INT8).stable(),
    signature("pg_indexes_size", F::RelationSize(Part::Indexes), &[REGCLASS], INT8).stable(),
    signature("pg_total_relation_size", F::RelationSize(Part::All), &[REGCLASS], INT8).stable(),
    signature("pg_database_size", F::DatabaseSize, &[NAME], INT8).stable(),
    signature("pg_database_size", F::DatabaseSize, &[OID], INT8).stable(),
    signature("pg_get_partkeydef", F::AlwaysNull, &[OID], TEXT).stable(),
    signature("pg_get_statisticsobjdef_columns", F::AlwaysNull, &[OID], TEXT).stable(),
    signature("pg_tablespace_location", F::AlwaysNull, &[OID], TEXT).stable(),
    signature("pg_get_userbyid", F::RoleName, &[OID], NAME).stable(),
    signature("pg_column_size", F::ColumnSize, &[ANY], INT4).stable(),
    signature("has_table_privilege", F::HasPrivilege(Securable::Table), &[ANY, TEXT], BOOL).stable(),
    signature("has_table_privilege", F::HasPrivilege(Securable::Table), &[ANY, ANY, TEXT], BOOL).stable(),
    signature("has_any_column_privilege", F::HasPrivilege(Securable::AnyColumn), &[ANY, TEXT], BOOL).stable(),
    signature("has_any_column_privilege", F::HasPrivilege(Securable::AnyColumn), &[ANY, ANY, TEXT], BOOL).stable(),
    signature("has_column_privilege", F::HasPrivilege(Securable::Column), &[ANY, ANY, TEXT], BOOL).stable(),
    signature("has_column_privilege", F::HasPrivilege(Securable::Column), &[ANY, ANY, ANY, TEXT], BOOL).stable(),
    signature("has_schema_privilege", F::HasPrivilege(Securable::Schema), &[ANY, TEXT], BOOL).stable(),
    signature("has_schema_privilege", F::HasPrivilege(Securable::Schema), &[ANY, ANY, TEXT], BOOL).stable(),
    signature("has_database_privilege", F::HasPrivilege(Securable::Database), &[ANY, TEXT], BOOL).stable(),
    signature("has_database_privilege", F::HasPrivilege(Securable::Database), &[ANY, ANY, TEXT], BOOL).stable(),
    signature("has_sequence_privilege", F::HasPrivilege(Securable::Sequence), &[ANY, TEXT], BOOL).stable(),
    signature("has_sequence_privilege", F::HasPrivilege(Securable::Sequence), &[ANY, ANY, TEXT], BOOL).stable(),
    signature("pg_has_role", F::HasPrivilege(Securable::Role), &[ANY, TEXT], BOOL).stable(),
    signature("pg_has_role", F::HasPrivilege(Securable::Role), &[ANY, ANY, TEXT], BOOL).stable(),
];

/// Computes a function of this file.
pub(crate) fn call(call: &Call<'_>, arguments: &[Value]) -> Result<Option<Value>> {
    let context = call.context;
    let shown = |found: Option<String>| found.map_or(Value::Null, Value::text);
    let counted = |found: Option<i64>| found.map_or(Value::Null, Value::Int8);
    Ok(Some(match call.function {
        F::ToRegclass => describe::relation_oid(context, text(arguments, 0)?).map_or(Value::Null, Value::Oid),
        F::TableIsVisible => describe::is_visible(context, oid(arguments)?).map_or(Value::Null, Value::Bool),
        F::RelationSize(part) => {
            let bytes = describe::relation_bytes(context, oid(arguments)?, part);
            counted(if is_main_fork(arguments.get(1))? { bytes } else { bytes.map(|_| 0) })
        }
        F::DatabaseSize => database_size(call, arguments)?,
        F::IndexDefinition => {
            let column = if arguments.len() > 1 { integer(arguments, 1)? } else { 0 };
            // PostgreSQL shows the whole for any column that cannot be.
            shown(describe::index_definition(context, oid(arguments)?, usize::try_from(column).unwrap_or(0)))
        }
        F::ConstraintDefinition => shown(describe::constraint_definition(context, oid(arguments)?)),
        F::FunctionArguments => shown(functions::arguments(oid(arguments)?)),
        F::FunctionResult => shown(functions::result(oid(arguments)?)),
        F::RoleName => Value::text(privileges::role_name(context, oid(arguments)?)),
        F::HasPrivilege(kind) => privileges::has_privilege(context, kind, arguments)?,
        F::ColumnSize => {
            let bytes = arguments.iter().zip(call.types).map(|(value, of)| describe::value_bytes(value, *of));
            Value::Int4(i32::try_from(bytes.sum::<usize>()).unwrap_or(i32::MAX))
        }
        _ => return Ok(None),
    }))
}

fn oid(arguments: &[Value]) -> Result<u32> {
    Ok(integer(arguments, 0)? as u32)
}

/// PostgreSQL's other forks are maps of free space and visibility, which take no room here.
fn is_main_fork(fork: Option<&Value>) -> Result<bool> {
    match fork.and_then(Value::as_text) {
        None | Some("main") => Ok(true),
        Some("fsm" | "vm" | "init") => Ok(false),
        Some(_) => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid fork name")
            .with_hint("Valid fork names are main, fsm, vm and init.")),
    }
}

fn database_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if let Some(Value::Text(name)) = arguments.first() {
        let Some(bytes) = describe::database_bytes(call.context, Some(name), 0) else {
            let message = format!("database \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        return Ok(Value::Int8(bytes));
    }
    Ok(describe::database_bytes(call.context, None, oid(arguments)?).map_or(Value::Null, Value::Int8))
}
