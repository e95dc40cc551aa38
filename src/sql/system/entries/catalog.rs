//! Functions that describe what the catalog has: definitions, sizes, names.

use crate::{
    base::{sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::{
        expr::{
            functions::{Call, integer},
            kinds::{ANY, BOOL, INT4, INT8, NAME, OID, REGCLASS, TEXT},
            registry::{Entry, overload, overloaded},
        },
        system::{
            describe::{self, Part},
            privileges::{self, Securable},
        },
    },
};

pub(crate) const ENTRIES: &[Entry] = &[
    overloaded("TableIsVisible", &[overload(246, "pg_table_is_visible", &[OID], BOOL).stable()], |call, arguments| {
        Ok(describe::is_visible(call.context, oid(arguments)?).map_or(Value::Null, Value::Bool))
    })
    .reads_catalog(),
    overloaded(
        "DatabaseSize",
        &[
            overload(251, "pg_database_size", &[NAME], INT8).stable(),
            overload(252, "pg_database_size", &[OID], INT8).stable(),
        ],
        database_size,
    )
    .reads_sizes(),
    overloaded("RoleName", &[overload(255, "pg_get_userbyid", &[OID], NAME).stable()], |call, arguments| {
        Ok(Value::text(privileges::role_name(call.context, oid(arguments)?)))
    })
    .reads_catalog(),
    overloaded("ColumnSize", &[overload(256, "pg_column_size", &[ANY], INT4).stable()], |call, arguments| {
        let bytes = arguments.iter().zip(call.types).map(|(value, of)| describe::value_bytes(value, *of));
        Ok(Value::Int4(i32::try_from(bytes.sum::<usize>()).unwrap_or(i32::MAX)))
    }),
    overloaded(
        "RelationSize(Own)",
        &[
            overload(247, "pg_relation_size", &[REGCLASS, TEXT], INT8).optional(1).stable(),
            overload(248, "pg_table_size", &[REGCLASS], INT8).stable(),
        ],
        |call, arguments| relation_size(call, arguments, Part::Own),
    )
    .reads_sizes(),
    overloaded(
        "RelationSize(Indexes)",
        &[overload(249, "pg_indexes_size", &[REGCLASS], INT8).stable()],
        |call, arguments| relation_size(call, arguments, Part::Indexes),
    )
    .reads_sizes(),
    overloaded(
        "RelationSize(All)",
        &[overload(250, "pg_total_relation_size", &[REGCLASS], INT8).stable()],
        |call, arguments| relation_size(call, arguments, Part::All),
    )
    .reads_sizes(),
    overloaded(
        "HasPrivilege(Table)",
        &[
            overload(257, "has_table_privilege", &[ANY, TEXT], BOOL).stable(),
            overload(258, "has_table_privilege", &[ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::Table, arguments),
    )
    .reads_catalog(),
    overloaded(
        "HasPrivilege(Column)",
        &[
            overload(261, "has_column_privilege", &[ANY, ANY, TEXT], BOOL).stable(),
            overload(262, "has_column_privilege", &[ANY, ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::Column, arguments),
    )
    .reads_catalog(),
    overloaded(
        "HasPrivilege(AnyColumn)",
        &[
            overload(259, "has_any_column_privilege", &[ANY, TEXT], BOOL).stable(),
            overload(260, "has_any_column_privilege", &[ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::AnyColumn, arguments),
    )
    .reads_catalog(),
    overloaded(
        "HasPrivilege(Schema)",
        &[
            overload(263, "has_schema_privilege", &[ANY, TEXT], BOOL).stable(),
            overload(264, "has_schema_privilege", &[ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::Schema, arguments),
    )
    .reads_catalog(),
    overloaded(
        "HasPrivilege(Database)",
        &[
            overload(265, "has_database_privilege", &[ANY, TEXT], BOOL).stable(),
            overload(266, "has_database_privilege", &[ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::Database, arguments),
    )
    .reads_catalog(),
    overloaded(
        "HasPrivilege(Role)",
        &[
            overload(269, "pg_has_role", &[ANY, TEXT], BOOL).stable(),
            overload(270, "pg_has_role", &[ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::Role, arguments),
    )
    .reads_catalog(),
    overloaded(
        "HasPrivilege(Sequence)",
        &[
            overload(267, "has_sequence_privilege", &[ANY, TEXT], BOOL).stable(),
            overload(268, "has_sequence_privilege", &[ANY, ANY, TEXT], BOOL).stable(),
        ],
        |call, arguments| privileges::has_privilege(call.context, Securable::Sequence, arguments),
    )
    .reads_catalog(),
];

fn relation_size(call: &Call<'_>, arguments: &[Value], part: Part) -> Result<Value> {
    let bytes = describe::relation_bytes(call.context, oid(arguments)?, part);
    let bytes = if is_main_fork(arguments.get(1))? { bytes } else { bytes.map(|_| 0) };
    Ok(bytes.map_or(Value::Null, Value::Int8))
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
