//! Functions about the session, and those that tools ask the catalog with.
//!
//! Those that describe objects are in `sql::system::entries`.

use super::{Call, boolean, integer, text};
use crate::{
    base::{sqlstate::SqlState, types::DataType, value::Value},
    error::{Error, Result},
    sql::{
        expr::{
            context::SettingChange,
            kinds::{ANY, BOOL, FLOAT8, INET, INT4, INT8, NAME, NAME_ARRAY, NUMERIC, OID, REGTYPE, TEXT, UUID},
            registry::{Entry, overload, overloaded},
        },
        settings,
    },
};

/// What `version()` and `server_version` say: the PostgreSQL release whose behaviour is followed.
pub const SERVER_VERSION: &str = "15.0";

pub const CURRENT_USER: Entry = overloaded(
    "CurrentUser",
    &[
        overload(222, "current_user", &[], NAME).stable(),
        overload(223, "current_role", &[], NAME).stable(),
        overload(224, "session_user", &[], NAME).stable(),
        overload(225, "user", &[], NAME).stable(),
    ],
    |call, _| Ok(Value::text(&call.context.session.user)),
);

pub const TYPE_OF: Entry =
    overloaded("TypeOf", &[overload(229, "pg_typeof", &[ANY], REGTYPE).nullable().stable()], |call, _| {
        Ok(Value::Oid(call.types.first().map_or(0, DataType::oid)))
    });

pub(crate) const ENTRIES: &[Entry] = &[
    CURRENT_USER,
    TYPE_OF,
    overloaded("GenUuid", &[overload(219, "gen_random_uuid", &[], UUID).volatile()], |call, _| {
        Ok(Value::Uuid(random_uuid(call.context.draw())))
    }),
    overloaded(
        "CurrentDatabase",
        &[overload(220, "current_database", &[], NAME).stable(), overload(221, "current_catalog", &[], NAME).stable()],
        |call, _| Ok(Value::text(&call.context.session.database)),
    ),
    overloaded("Version", &[overload(226, "version", &[], TEXT).stable()], |_, _| {
        Ok(Value::text(format!(
            "PostgreSQL {SERVER_VERSION} (distdb {}) on {}-{}, 64-bit",
            env!("CARGO_PKG_VERSION"),
            std::env::consts::ARCH,
            std::env::consts::OS
        )))
    }),
    overloaded("CurrentSchema", &[overload(227, "current_schema", &[], NAME).stable()], |call, _| {
        Ok(call.context.session.search_path.iter().find(is_listed).map_or(Value::Null, Value::text))
    }),
    overloaded(
        "CurrentSchemas",
        &[overload(228, "current_schemas", &[BOOL], NAME_ARRAY).stable()],
        |call, arguments| {
            let (listed, temporary): (Vec<&String>, Vec<&String>) =
                call.context.session.search_path.iter().partition(is_listed);
            let implicit = temporary.into_iter().map(Value::text).chain([Value::text("pg_catalog")]);
            let implicit = boolean(arguments, 0)?.then_some(implicit).into_iter().flatten();
            Ok(Value::array(implicit.chain(listed.into_iter().map(Value::text)).collect()))
        },
    ),
    overloaded(
        "CurrentSetting",
        &[overload(230, "current_setting", &[TEXT, BOOL], TEXT).optional(1).stable()],
        current_setting,
    )
    .reads_settings(),
    overloaded(
        "SetConfig",
        &[overload(231, "set_config", &[TEXT, TEXT, BOOL], TEXT).nullable().volatile()],
        set_config,
    )
    .reads_settings()
    .on_coordinator(),
    overloaded("Sleep", &[overload(232, "pg_sleep", &[FLOAT8], TEXT).volatile()], |call, arguments| {
        if let [Value::Float8(seconds)] = arguments {
            call.context.sleep(*seconds);
        }
        Ok(Value::text(""))
    })
    .sleeps()
    .once_per_batch(),
    overloaded("BackendPid", &[overload(233, "pg_backend_pid", &[], INT4).stable()], |call, _| {
        Ok(Value::Int4(call.context.session.process_id))
    }),
    overloaded(
        "AlwaysNull",
        &[
            overload(244, "inet_server_addr", &[], INET).stable(),
            overload(245, "inet_server_port", &[], INT4).stable(),
            overload(253, "pg_get_partkeydef", &[OID], TEXT).stable(),
            overload(254, "pg_tablespace_location", &[OID], TEXT).stable(),
        ],
        |_, _| Ok(Value::Null),
    ),
    // All objects of these kinds are in `pg_catalog`.
    overloaded(
        "IsVisible",
        &[
            overload(234, "pg_statistics_obj_is_visible", &[OID], BOOL).stable(),
            overload(235, "pg_conversion_is_visible", &[OID], BOOL).stable(),
            overload(236, "pg_ts_config_is_visible", &[OID], BOOL).stable(),
        ],
        |_, _| Ok(Value::Bool(true)),
    ),
    overloaded("EncodingName", &[overload(237, "pg_encoding_to_char", &[INT4], NAME).stable()], |_, arguments| {
        Ok(Value::text(if integer(arguments, 0)? == UTF8_ENCODING { "UTF8" } else { "" }))
    }),
    overloaded("EncodingNumber", &[overload(238, "pg_char_to_encoding", &[NAME], INT4).stable()], |_, arguments| {
        Ok(Value::Int4(if text(arguments, 0)?.eq_ignore_ascii_case("UTF8") { UTF8_ENCODING as i32 } else { -1 }))
    }),
    overloaded(
        "ClientEncoding",
        &[
            overload(239, "getdatabaseencoding", &[], NAME).stable(),
            overload(240, "pg_client_encoding", &[], NAME).stable(),
        ],
        |_, _| Ok(Value::text("UTF8")),
    ),
    overloaded("IsInRecovery", &[overload(241, "pg_is_in_recovery", &[], BOOL).stable()], |_, _| {
        Ok(Value::Bool(false))
    }),
    overloaded(
        "SizePretty",
        &[overload(242, "pg_size_pretty", &[INT8], TEXT), overload(243, "pg_size_pretty", &[NUMERIC], TEXT)],
        |_, arguments| size_pretty(&arguments[0]),
    ),
];

/// The session's temporary schema is searched without being listed in `search_path`.
fn is_listed(schema: &&String) -> bool {
    !schema.starts_with(crate::catalog::TEMPORARY_PREFIX)
}

/// PostgreSQL's number for UTF8.
pub(super) const UTF8_ENCODING: i64 = 6;

/// Version 4, variant 1: all other bits random.
fn random_uuid(bits: u128) -> [u8; 16] {
    let mut bytes = bits.to_be_bytes();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

fn current_setting(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let name = text(arguments, 0)?;
    let missing_ok = arguments.len() > 1 && boolean(arguments, 1)?;
    match call.context.setting(name) {
        Some(value) => Ok(Value::text(value)),
        None if missing_ok => Ok(Value::Null),
        None => {
            let message = format!("unrecognized configuration parameter \"{name}\"");
            Err(Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint("SHOW ALL lists the parameters that exist."))
        }
    }
}

fn set_config(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [name, value, local] = arguments else { return Err(Error::internal("set_config wants three arguments")) };
    let Value::Text(name) = name else {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"));
    };
    let (context, name) = (call.context, settings::check_changeable(name)?);
    let value = match (value.as_text(), context.session.initial_settings.get(&name)) {
        (Some(value), _) => settings::checked(&name, value, &|name| context.setting(name))?,
        // NULL resets it.
        (None, Some(initial)) => initial.clone(),
        (None, None) => settings::definition(&name).map_or("", |definition| definition.default_value()).to_owned(),
    };
    let local = local.as_bool().unwrap_or(false);
    context.change_setting(SettingChange { name, value: value.clone(), local })?;
    Ok(Value::text(value))
}

pub const SIZE_UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];

fn size_pretty(size: &Value) -> Result<Value> {
    let mut bytes = match size {
        Value::Numeric(number) => i128::from(super::arithmetic::small_whole(number)?),
        other => i128::from(other.as_integer().unwrap_or(0)),
    };
    const STEP_AT: i128 = 10 * 1024;
    let mut unit = 0;
    // PostgreSQL halves last, so that the shown number is rounded.
    if bytes.abs() < STEP_AT {
        return Ok(Value::text(format!("{bytes} bytes")));
    }
    bytes /= 512;
    unit += 1;
    while bytes.abs() >= 2 * STEP_AT - 1 && unit + 1 < SIZE_UNITS.len() {
        bytes /= 1024;
        unit += 1;
    }
    let rounded = (bytes + bytes.signum()) / 2;
    Ok(Value::text(format!("{rounded} {}", SIZE_UNITS[unit])))
}
