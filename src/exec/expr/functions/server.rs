//! Functions that administration and monitoring tools call, and whose answers need nothing of the cluster.

use super::{Call, integer, rows_of};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Expr, constant,
        function::Function,
        kinds::{ANY, BOOL, INT4, INTERVAL, LSN, REGCLASS, TEXT, TIMESTAMPTZ},
        registry::{Entry, scalar, table},
        resolve::Slot,
    },
};

const VOID: Slot = Slot::Exact(DataType::of(TypeKind::Void));

const PARTITION_COLUMNS: &[(&str, Slot)] =
    &[("relid", REGCLASS), ("parentrelid", REGCLASS), ("isleaf", BOOL), ("level", INT4)];

/// A function that is NULL in PostgreSQL too where there is no such thing.
const fn absent(name: &'static str, arguments: &'static [Slot], result: Slot) -> Entry {
    scalar(name, arguments, result, |_, _| Ok(Value::Null)).stable()
}

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("pg_sleep_for", &[INTERVAL], VOID, sleep_for).volatile().sleeps(),
    scalar("pg_sleep_until", &[TIMESTAMPTZ], VOID, sleep_until).volatile().sleeps(),
    // The statistics views are read anew by each statement, and count it at once.
    scalar("pg_stat_clear_snapshot", &[], VOID, |_, _| Ok(Value::text(""))).volatile(),
    scalar("pg_stat_force_next_flush", &[], VOID, |_, _| Ok(Value::text(""))).volatile(),
    scalar("system_user", &[], TEXT, system_user)
        .stable()
        .reads_catalog()
        .reads_settings()
        .on_coordinator()
        .overridable(),
    scalar("pg_jit_available", &[], BOOL, |_, _| Ok(Value::Bool(false))).stable(),
    scalar("pg_encoding_max_length", &[INT4], INT4, encoding_max_length),
    // Transaction ids do not wrap around, so nothing ages.
    scalar("mxid_age", &[Slot::Exact(DataType::of(TypeKind::Xid))], INT4, |_, _| Ok(Value::Int4(0))).stable(),
    // No node is a standby.
    scalar("pg_is_wal_replay_paused", &[], BOOL, |_, _| {
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is not in progress")
            .with_hint("Call it only if pg_is_in_recovery() is true."))
    })
    .volatile()
    .overridable(),
    absent("pg_last_wal_receive_lsn", &[], LSN),
    absent("pg_last_wal_replay_lsn", &[], LSN),
    absent("pg_last_xact_replay_timestamp", &[], TIMESTAMPTZ),
    // No relation has a file of its own, and no value is compressed by itself.
    absent("pg_relation_filepath", &[REGCLASS], TEXT),
    absent("pg_column_compression", &[ANY], TEXT),
    // No table is a partition.
    table("pg_partition_tree", &[REGCLASS], PARTITION_COLUMNS, |_, _| Ok(rows_of(Vec::new()))),
];

fn sleep_for(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let data_type = DataType::of(TypeKind::Timestamptz);
    let now = Expr::Literal { value: Value::Timestamptz(call.context.clock_timestamp()), data_type };
    let length = Expr::Literal { value: arguments[0].clone(), data_type: DataType::of(TypeKind::Interval) };
    let end = constant(&Expr::Call { function: Function::Add, arguments: vec![now, length], data_type }, call.context)?;
    sleep_until(call, &[end])
}

fn sleep_until(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Timestamptz(end)] = arguments else { return Err(Error::internal("a sleep has no end")) };
    call.context.sleep(end.saturating_sub(call.context.clock_timestamp()) as f64 / 1e6);
    Ok(Value::text(""))
}

/// How the client has logged in, and as whom. It is NULL while clients need not.
fn system_user(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    let session = &call.context.session;
    Ok(match session.catalog.roles().require_authentication() {
        true => Value::text(format!("scram-sha-256:{}", session.login_name())),
        false => Value::Null,
    })
}

/// UTF8 is the only encoding with a number here.
fn encoding_max_length(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(if integer(arguments, 0)? == super::session::UTF8_ENCODING { Value::Int4(4) } else { Value::Null })
}
