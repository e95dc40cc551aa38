//! Functions about the running cluster. The coordinator computes them (`coordinator/execution/host/backend.rs`).

use super::integer;
use crate::{
    base::{
        features::Feature,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::expr::{
        host,
        kinds::{ANY, BOOL, INET, INT4, INT4_ARRAY, INT8, OID, TEXT, TIMESTAMPTZ},
        registry::{Entry, ScalarKernel, scalar},
        resolve::Slot,
    },
};

const VOID: Slot = Slot::Exact(DataType::of(TypeKind::Void));

/// What these functions ask for.
#[derive(Clone, Copy, Debug)]
pub enum BackendCall {
    /// The sessions that the one with this process id waits for.
    BlockingSessions(i32),
    /// How often the table or index with this oid was scanned.
    Scans(u32),
    /// The estimated rows of the table with this oid.
    LiveRows(u32),
    ResetStatements,
    /// Zeroes the counters of the session's database and its tables.
    ResetCounters,
    /// The wall clock of a single node is right, and rows may expire by it.
    ConfirmClock,
    ExportSnapshot,
    StartTime,
    /// Of the session's own client.
    ClientAddress,
    ClientPort,
    /// The text of the client's statement.
    Statement,
}

const fn hosted(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    scalar(name, arguments, result, run).volatile().on_coordinator()
}

fn ask(call: BackendCall) -> Result<Value> {
    host::call(host::HostCall::Backend(call))
}

fn restore_statistics(pairs: &[Value], is_of_column: bool) -> Result<Value> {
    host::call(host::HostCall::RestoreStatistics { pairs: pairs.to_vec(), is_of_column })
}

pub(crate) const ENTRIES: &[Entry] = &[
    hosted("pg_blocking_pids", &[INT4], INT4_ARRAY, |_, all| {
        ask(BackendCall::BlockingSessions(integer(all, 0)? as i32))
    }),
    hosted("pg_stat_get_numscans", &[OID], INT8, |_, all| ask(BackendCall::Scans(integer(all, 0)? as u32))),
    hosted("pg_stat_get_live_tuples", &[OID], INT8, |_, all| ask(BackendCall::LiveRows(integer(all, 0)? as u32))),
    // As `n_dead_tup`: old versions are not counted.
    scalar("pg_stat_get_dead_tuples", &[OID], INT8, |_, _| Ok(Value::Int8(0))).stable(),
    hosted("pg_stat_statements_reset", &[], VOID, |_, _| ask(BackendCall::ResetStatements)),
    hosted("pg_stat_reset", &[], VOID, |_, _| ask(BackendCall::ResetCounters)),
    hosted("distdb_confirm_clock", &[], VOID, |_, _| ask(BackendCall::ConfirmClock))
        .needs_feature(Feature::CorrectedResults),
    hosted("pg_restore_relation_stats", &[ANY], BOOL, |_, all| restore_statistics(all, false)).variadic().nullable(),
    hosted("pg_restore_attribute_stats", &[ANY], BOOL, |_, all| restore_statistics(all, true)).variadic().nullable(),
    hosted("pg_export_snapshot", &[], TEXT, |_, _| ask(BackendCall::ExportSnapshot)),
    hosted("pg_postmaster_start_time", &[], TIMESTAMPTZ, |_, _| ask(BackendCall::StartTime)),
    // A node reads its configuration only when it starts.
    hosted("pg_conf_load_time", &[], TIMESTAMPTZ, |_, _| ask(BackendCall::StartTime)),
    hosted("inet_client_addr", &[], INET, |_, _| ask(BackendCall::ClientAddress)).stable(),
    hosted("inet_client_port", &[], INT4, |_, _| ask(BackendCall::ClientPort)).stable(),
    hosted("current_query", &[], TEXT, |_, _| ask(BackendCall::Statement)),
];
