//! Groups of settings in the form in which statements use them.

use crate::{
    base::{
        datetime::{DateFormat, DateOrder, IntervalStyle, Zone},
        modes::Quorum,
        text::{ByteaOutput, Style},
    },
    env::Keepalive,
    sql::settings::duration_millis,
};
use std::time::Duration;

/// The `distdb.*` settings. `None` leaves the choice to the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consistency {
    pub write_quorum: Option<Quorum>,
    pub read_quorum: Option<Quorum>,
    pub sloppy: Option<bool>,
    /// Leader-follower tables are read on this node's follower.
    pub read_from_any: bool,
    /// If set, Raft tables are read on this node's replicas, at a snapshot of at most this age.
    pub max_staleness: Option<Duration>,
    /// Multi-leader tables may be written in a transaction block, and read in a serializable one.
    pub mixed_transactions: bool,
    /// Statements may make as many siblings and elements of a set as merges can.
    pub is_restore: bool,
}

/// How long things may take; `None` is for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `statement_timeout`: from a statement's start to its end.
    pub statement: Option<Duration>,
    /// `lock_timeout`: waiting for a lock of another transaction.
    pub lock: Option<Duration>,
    /// `idle_in_transaction_session_timeout`: waiting for the client in an open transaction.
    pub idle_in_transaction: Option<Duration>,
    /// `idle_session_timeout`: waiting for the client outside of one.
    pub idle_session: Option<Duration>,
    /// `transaction_timeout`: from a transaction's start to its end.
    pub transaction: Option<Duration>,
    /// The `tcp_*` settings: waiting for a client that has vanished.
    pub keepalive: Keepalive,
}

impl Limits {
    /// `text` gives the value of a setting.
    pub(super) fn read<'a>(text: impl Fn(&str) -> &'a str) -> Limits {
        let duration = |name: &str| time_limit(text(name));
        // As in PostgreSQL, 0 selects the default.
        let timer = |name: &str, default: i32| text(name).parse::<i32>().ok().filter(|it| *it > 0).unwrap_or(default);
        let default = Keepalive::default();
        Limits {
            statement: duration("statement_timeout"),
            lock: duration("lock_timeout"),
            idle_in_transaction: duration("idle_in_transaction_session_timeout"),
            idle_session: duration("idle_session_timeout"),
            transaction: duration("transaction_timeout"),
            keepalive: Keepalive {
                idle_seconds: timer("tcp_keepalives_idle", default.idle_seconds),
                interval_seconds: timer("tcp_keepalives_interval", default.interval_seconds),
                count: timer("tcp_keepalives_count", default.count),
                user_timeout_millis: timer("tcp_user_timeout", default.user_timeout_millis),
            },
        }
    }
}

/// The value of a setting in which 0 means that there is no limit.
pub(super) fn time_limit(value: &str) -> Option<Duration> {
    duration_millis(value).filter(|&millis| millis > 0).map(Duration::from_millis)
}

/// How much rows of a statement may take before they go elsewhere, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryLimits {
    /// `work_mem`: memory of an operator.
    pub work: usize,
    /// `temp_file_limit`: temporary files of a statement on one core.
    pub temporary: u64,
}

/// How values are read and written as text.
pub(super) fn style<'s>(text: impl Fn(&str) -> &'s str) -> Style {
    Style {
        bytea: if text("bytea_output") == "escape" { ByteaOutput::Escaped } else { ByteaOutput::Hexadecimal },
        extra_float_digits: text("extra_float_digits").parse().unwrap_or(1),
        date_format: text("DateStyle").split(',').next().and_then(DateFormat::named).unwrap_or_default(),
        date_order: match text("DateStyle").rsplit(' ').next() {
            Some("DMY") => DateOrder::DayMonthYear,
            Some("YMD") => DateOrder::YearMonthDay,
            _ => DateOrder::MonthDayYear,
        },
        interval: match text("IntervalStyle") {
            "postgres_verbose" => IntervalStyle::PostgresVerbose,
            "sql_standard" => IntervalStyle::SqlStandard,
            "iso_8601" => IntervalStyle::Iso8601,
            _ => IntervalStyle::Postgres,
        },
        array_nulls: text("array_nulls") == "on",
        zone: Zone::named(text("TimeZone")).unwrap_or_default(),
        ..Style::default()
    }
}
