//! The list of settings.

use crate::{
    base::{datetime::tzdb, limits, sqlstate::SqlState},
    error::Error,
};
use std::sync::LazyLock;

/// How a value is checked and shown.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// Text, which some settings check in a way of their own.
    Text,
    /// on/off, true/false, yes/no, 1/0; shown as on or off.
    Bool,
    /// A whole number within limits.
    Integer(i64, i64),
    /// A number within limits.
    Real(f64, f64),
    /// Milliseconds, with units ms, s, min, h, d; shown with the largest unit that is exact.
    Duration,
    /// Up to `max` of a unit of time. It takes the units of `Duration`, and is shown as a bare number.
    Time { unit: &'static str, max: u64 },
    /// Kibibytes, with units B, kB, MB, GB, TB; shown with the largest unit that is exact. At least so many; -1 is for none, if
    /// there may be none.
    Size { least: i64 },
    /// One of these words.
    Word(&'static [&'static str]),
    /// One of the first words; the others are values of PostgreSQL that are not implemented.
    Only(&'static [&'static str], &'static [&'static str]),
    /// `default`, or a value of the table options `write_quorum` and `read_quorum`.
    Quorum,
    /// The name of a locale that formats as C does.
    Locale,
    /// The encoding of text, of which there is one.
    Encoding,
    /// Cannot be set.
    ReadOnly,
    /// Likewise, but `pg_settings` shows it with the type and unit of another kind.
    Fixed(&'static Kind),
}

/// One setting as it is defined.
pub struct Definition {
    pub name: &'static str,
    default: &'static str,
    pub kind: Kind,
    /// Whether clients are told of changes (ParameterStatus).
    pub reported: bool,
}

impl Definition {
    pub fn default_value(&self) -> &'static str {
        // The node chooses its time zone rules when it starts.
        if self.name == TIMEZONE_VERSION { tzdb::version() } else { self.default }
    }
}

const TIMEZONE_VERSION: &str = "timezone_version";

/// The stored setting with which the PostgreSQL port refuses unencrypted TCP connections.
pub const REQUIRE_TLS: &str = "distdb.require_tls";

/// The range that Linux takes for the timers of TCP keepalive.
const KEEPALIVE_TIME: Kind = Kind::Time { unit: "s", max: 32_767 };

pub(super) const fn setting(name: &'static str, default: &'static str, kind: Kind) -> Definition {
    Definition { name, default, kind, reported: false }
}

const fn reported(name: &'static str, default: &'static str, kind: Kind) -> Definition {
    Definition { name, default, kind, reported: true }
}

const ISOLATION_LEVELS: &[&str] = &["serializable", "repeatable read", "read committed", "read uncommitted"];
const MESSAGE_LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "debug", "log", "info", "notice", "warning", "error"];

/// The version of PostgreSQL whose behaviour clients may expect.
const SERVER_VERSION: &str = "15.0 (distdb)";

/// Every setting that has a name of its own; any name with a dot in it may be set too, unless it begins with `distdb.`.
pub const DEFINITIONS: &[Definition] = &[
    reported("DateStyle", "ISO, MDY", Kind::Text),
    reported("IntervalStyle", "postgres", Kind::Word(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"])),
    reported("TimeZone", "UTC", Kind::Text),
    reported("application_name", "", Kind::Text),
    setting("archive_mode", "off", Kind::ReadOnly),
    setting("array_nulls", "on", Kind::Bool),
    setting("autovacuum", "on", Kind::ReadOnly),
    setting("backslash_quote", "safe_encoding", Kind::Only(&["safe_encoding", "on"], &["off"])),
    setting("block_size", "8192", Kind::ReadOnly),
    setting("bytea_output", "hex", Kind::Word(&["hex", "escape"])),
    setting("check_function_bodies", "on", Kind::Bool),
    reported("client_encoding", "UTF8", Kind::Encoding),
    setting("client_min_messages", "notice", Kind::Word(MESSAGE_LEVELS)),
    setting("client_connection_check_interval", "0", Kind::Duration),
    setting("constraint_exclusion", "partition", Kind::Word(&["partition", "on", "off"])),
    setting("cpu_index_tuple_cost", "0.005", Kind::Real(0.0, f64::MAX)),
    setting("cpu_operator_cost", "0.0025", Kind::Real(0.0, f64::MAX)),
    setting("cpu_tuple_cost", "0.01", Kind::Real(0.0, f64::MAX)),
    setting("cursor_tuple_fraction", "0.1", Kind::Real(0.0, 1.0)),
    setting("data_checksums", "on", Kind::ReadOnly),
    setting("deadlock_timeout", "1s", Kind::Duration),
    setting("default_statistics_target", "100", Kind::Integer(1, 10_000)),
    setting("default_table_access_method", "heap", Kind::Word(&["heap"])),
    setting("default_tablespace", "", Kind::Word(&["", "pg_default"])),
    setting("default_text_search_config", "pg_catalog.english", Kind::Text),
    setting("default_toast_compression", "pglz", Kind::Word(&["pglz", "lz4"])),
    setting("default_transaction_deferrable", "off", Kind::Bool),
    setting("default_transaction_isolation", "repeatable read", Kind::Word(ISOLATION_LEVELS)),
    reported("default_transaction_read_only", "off", Kind::Bool),
    setting("default_with_oids", "off", Kind::Only(&["off"], &["on"])),
    setting("distdb.check_merge_limits", "on", Kind::Bool),
    setting("distdb.check_zones", "on", Kind::Bool),
    setting("distdb.dump_records", "off", Kind::Bool),
    setting("distdb.dumpall_version", "15", Kind::Word(&["15", "16"])),
    setting("distdb.exchange", "auto", Kind::Word(&["auto", "off", "repartition", "broadcast"])),
    setting("distdb.max_staleness", "1s", Kind::Duration),
    setting("distdb.mixed_transactions", "off", Kind::Bool),
    setting("distdb.read_from", "leader", Kind::Word(&["leader", "any", "closed"])),
    setting("distdb.read_quorum", "default", Kind::Quorum),
    setting(REQUIRE_TLS, "off", Kind::Bool),
    setting("distdb.row_programs", "on", Kind::Bool),
    setting("distdb.session", "s1", Kind::Text),
    setting("distdb.shortcuts", "on", Kind::Bool),
    setting("distdb.sloppy", "default", Kind::Word(&["default", "on", "off"])),
    setting("distdb.write_quorum", "default", Kind::Quorum),
    setting("effective_cache_size", "4GB", Kind::Size { least: 8 }),
    setting("effective_io_concurrency", "1", Kind::Integer(0, 1000)),
    setting("enable_async_append", "on", Kind::Bool),
    setting("enable_bitmapscan", "on", Kind::Bool),
    setting("enable_gathermerge", "on", Kind::Bool),
    setting("enable_hashagg", "on", Kind::Bool),
    setting("enable_hashjoin", "on", Kind::Bool),
    setting("enable_incremental_sort", "on", Kind::Bool),
    setting("enable_indexonlyscan", "on", Kind::Bool),
    setting("enable_indexscan", "on", Kind::Bool),
    setting("enable_material", "on", Kind::Bool),
    setting("enable_memoize", "on", Kind::Bool),
    setting("enable_mergejoin", "on", Kind::Bool),
    setting("enable_nestloop", "on", Kind::Bool),
    setting("enable_parallel_append", "on", Kind::Bool),
    setting("enable_parallel_hash", "on", Kind::Bool),
    setting("enable_partition_pruning", "on", Kind::Bool),
    setting("enable_partitionwise_aggregate", "off", Kind::Bool),
    setting("enable_partitionwise_join", "off", Kind::Bool),
    setting("enable_seqscan", "on", Kind::Bool),
    setting("enable_sort", "on", Kind::Bool),
    setting("enable_tidscan", "on", Kind::Bool),
    setting("escape_string_warning", "on", Kind::Bool),
    setting("extra_float_digits", "1", Kind::Integer(-15, 3)),
    setting("force_parallel_mode", "off", Kind::Word(&["off", "on", "regress"])),
    setting("from_collapse_limit", "8", Kind::Integer(1, i32::MAX as i64)),
    setting("geqo", "on", Kind::Bool),
    setting("geqo_threshold", "12", Kind::Integer(2, i32::MAX as i64)),
    setting("hash_mem_multiplier", "2", Kind::Real(1.0, 1000.0)),
    setting("idle_in_transaction_session_timeout", "0", Kind::Duration),
    setting("idle_session_timeout", "0", Kind::Duration),
    reported("in_hot_standby", "off", Kind::ReadOnly),
    reported("integer_datetimes", "on", Kind::ReadOnly),
    reported("is_superuser", "on", Kind::ReadOnly),
    setting("jit", "off", Kind::Bool),
    setting("jit_above_cost", "100000", Kind::Real(-1.0, f64::MAX)),
    setting("jit_inline_above_cost", "500000", Kind::Real(-1.0, f64::MAX)),
    setting("jit_optimize_above_cost", "500000", Kind::Real(-1.0, f64::MAX)),
    setting("join_collapse_limit", "8", Kind::Integer(1, i32::MAX as i64)),
    setting("lc_collate", "C", Kind::ReadOnly),
    setting("lc_ctype", "C", Kind::ReadOnly),
    setting("lc_messages", "C", Kind::Locale),
    setting("lc_monetary", "C", Kind::Locale),
    setting("lc_numeric", "C", Kind::Locale),
    setting("lc_time", "C", Kind::Locale),
    setting("lock_timeout", "0", Kind::Duration),
    setting("log_statement", "none", Kind::Only(&["none"], &["ddl", "mod", "all"])),
    setting("maintenance_work_mem", "64MB", Kind::Size { least: 1024 }),
    setting("max_connections", "1000", Kind::ReadOnly),
    setting("max_function_args", "100", Kind::ReadOnly),
    setting("max_identifier_length", "63", Kind::ReadOnly),
    setting("max_index_keys", "32", Kind::ReadOnly),
    setting("max_parallel_maintenance_workers", "2", Kind::Integer(0, 1024)),
    setting("max_parallel_workers", "8", Kind::Integer(0, 1024)),
    setting("max_parallel_workers_per_gather", "2", Kind::Integer(0, 1024)),
    setting("max_prepared_transactions", "0", Kind::ReadOnly),
    setting("max_replication_slots", "64", Kind::ReadOnly),
    setting("max_stack_depth", "2MB", Kind::Size { least: 100 }),
    setting("max_wal_senders", "64", Kind::ReadOnly),
    setting("min_parallel_index_scan_size", "512kB", Kind::Size { least: 0 }),
    setting("min_parallel_table_scan_size", "8MB", Kind::Size { least: 0 }),
    setting("parallel_leader_participation", "on", Kind::Bool),
    setting("parallel_setup_cost", "1000", Kind::Real(0.0, f64::MAX)),
    setting("parallel_tuple_cost", "0.1", Kind::Real(0.0, f64::MAX)),
    setting("password_encryption", "scram-sha-256", Kind::Word(&["md5", "scram-sha-256"])),
    setting("plan_cache_mode", "auto", Kind::Word(&["auto", "force_generic_plan", "force_custom_plan"])),
    // 0 on a node that does not serve PostgreSQL's protocol.
    setting("port", "0", Kind::Fixed(&Kind::Integer(0, 65535))),
    setting("quote_all_identifiers", "off", Kind::Only(&["off"], &["on"])),
    setting("random_page_cost", "4", Kind::Real(0.0, f64::MAX)),
    setting("role", "none", Kind::Text),
    setting("row_security", "on", Kind::Bool),
    reported("search_path", "\"$user\", public", Kind::Text),
    setting("seq_page_cost", "1", Kind::Real(0.0, f64::MAX)),
    reported("server_encoding", "UTF8", Kind::ReadOnly),
    reported("server_version", SERVER_VERSION, Kind::ReadOnly),
    setting("server_version_num", "150000", Kind::ReadOnly),
    reported("session_authorization", "", Kind::Text),
    setting("session_replication_role", "origin", Kind::Word(&["origin", "replica", "local"])),
    reported("standard_conforming_strings", "on", Kind::Word(&["on"])),
    setting("statement_timeout", "0", Kind::Duration),
    setting("superuser_reserved_connections", "3", Kind::ReadOnly),
    setting("synchronize_seqscans", "on", Kind::Bool),
    // `off` permits an early answer and does not demand one. Every commit is synced all the same.
    setting("synchronous_commit", "on", Kind::Word(&["on", "off", "local", "remote_write", "remote_apply"])),
    setting("tcp_keepalives_count", "6", Kind::Integer(0, 127)),
    setting("tcp_keepalives_idle", "60", KEEPALIVE_TIME),
    setting("tcp_keepalives_interval", "10", KEEPALIVE_TIME),
    setting("tcp_user_timeout", "0", Kind::Time { unit: "ms", max: i32::MAX as u64 }),
    setting("temp_buffers", "8MB", Kind::Size { least: 800 }),
    setting("timezone_abbreviations", "Default", Kind::Only(&["Default"], &["Australia", "India"])),
    setting(TIMEZONE_VERSION, "", Kind::ReadOnly),
    setting("track_activities", "on", Kind::ReadOnly),
    setting("track_activity_query_size", "1kB", Kind::ReadOnly),
    setting("track_commit_timestamp", "off", Kind::ReadOnly),
    setting("track_counts", "on", Kind::ReadOnly),
    setting("transaction_deferrable", "off", Kind::Bool),
    setting("transaction_isolation", "repeatable read", Kind::Word(ISOLATION_LEVELS)),
    setting("transaction_read_only", "off", Kind::Bool),
    setting("transaction_timeout", "0", Kind::Duration),
    setting("transform_null_equals", "off", Kind::Only(&["off"], &["on"])),
    setting("temp_file_limit", "16GB", Kind::Size { least: -1 }),
    setting("wal_level", "logical", Kind::ReadOnly),
    setting("work_mem", "64MB", Kind::Size { least: 64 }),
    setting("xmloption", "content", Kind::Word(&["content", "document"])),
];

pub fn definition(name: &str) -> Option<&'static Definition> {
    static BY_LENGTH: LazyLock<Vec<Vec<&'static Definition>>> = LazyLock::new(|| {
        let all = DEFINITIONS.iter().chain(super::FOR_TOOLS);
        let longest = all.clone().map(|it| it.name.len()).max().unwrap_or(0);
        (0..=longest).map(|length| all.clone().filter(|it| it.name.len() == length).collect()).collect()
    });
    BY_LENGTH.get(name.len())?.iter().copied().find(|definition| definition.name.eq_ignore_ascii_case(name))
}

/// The name as it is defined; names with a dot are lower case.
pub fn canonical(name: &str) -> String {
    match definition(name) {
        Some(definition) => definition.name.to_string(),
        None => name.to_ascii_lowercase(),
    }
}

pub fn unknown(name: &str) -> Error {
    let error = Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""));
    // To compare takes as long as the names are together.
    let known = DEFINITIONS.iter().filter(|_| name.len() <= limits::IDENTIFIER_BYTES_MAX);
    let near = known.map(|definition| (strsim::levenshtein(name, definition.name), definition.name)).min();
    match near {
        // One mistake in three letters; more make another word.
        Some((distance, near)) if 3 * distance <= name.len() => {
            error.with_hint(format!("Perhaps you meant \"{near}\"."))
        }
        _ => error,
    }
}
