//! The catalog of a past time, and what a plan keeps of it.

use super::{Catalog, Keyspace, Table};
use crate::{
    base::{
        datetime::{UNIX_EPOCH_MICROS, arithmetic::timestamptz_add, timestamp_is_infinite},
        ids::{KeyspaceId, TabletId},
        sqlstate::SqlState,
        system_time,
        text::{self, Style},
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};
use std::sync::Arc;

/// A wall-clock time with the snapshot that stands for it.
#[derive(Clone, Copy, Debug)]
pub struct PastTime {
    /// As it was asked for, since the Unix epoch.
    pub micros: i64,
    pub snapshot: Timestamp,
    pub imprecision: Option<Imprecision>,
}

/// Why a snapshot may lack more than the commits of the last interval before its time.
#[derive(Clone, Copy, Debug)]
pub enum Imprecision {
    /// The last sample was taken so long before.
    Gap { millis: u32 },
    /// The nodes' clocks were so far apart.
    Skew { millis: u32 },
    /// The clock was set back, and has shown the time again.
    Repeated,
}

/// The time that a text, a timestamp or a negative interval names. It and `now_micros` count from the Unix epoch.
pub fn time_of(value: &Value, style: &Style, now_micros: i64) -> Result<i64> {
    let refuse = |message: &str| {
        Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Give a time such as '2026-03-01 14:30:00+00', or a negative interval such as '-10s'."))
    };
    match (value, value.as_text()) {
        (_, Some(written)) => system_time::parse(written, style).or_else(|error| {
            let interval = text::parse_with(written, DataType::of(TypeKind::Interval), style).map_err(|_| error)?;
            time_of(&interval, style, now_micros)
        }),
        (Value::Interval(interval), _) => {
            let now = now_micros - UNIX_EPOCH_MICROS;
            match timestamptz_add(now, interval, &style.zone)? {
                then if then <= now => time_of(&Value::Timestamptz(then), style, now_micros),
                _ => refuse("a positive interval names a time in the future"),
            }
        }
        (Value::Timestamptz(micros), _) if !timestamp_is_infinite(*micros) => {
            Ok(micros.saturating_add(UNIX_EPOCH_MICROS))
        }
        _ => refuse("a past time cannot be null or infinite"),
    }
}

impl PastTime {
    /// Stands for a time that each run of a statement has to find. A plan with it only describes the statement.
    pub const OPEN: PastTime = PastTime { micros: 0, snapshot: Timestamp::MAX, imprecision: None };

    /// Whether it is [`PastTime::OPEN`].
    pub fn is_open(&self) -> bool {
        self.snapshot == Timestamp::MAX
    }

    /// The warning for a reader, if the snapshot may not be that of the time which was meant.
    pub fn warning(&self) -> Option<Error> {
        let seconds = |millis: u32| format!("{:.1} seconds", f64::from(millis) / 1000.0);
        let cause = match self.imprecision? {
            Imprecision::Gap { millis } => format!("no history was recorded for the {} before it", seconds(millis)),
            Imprecision::Skew { millis } => format!("the clocks of the nodes were {} apart", seconds(millis)),
            Imprecision::Repeated => "the clock was set back, and this is the first occurrence of that time".into(),
        };
        let message = format!("the data as of {} may lack earlier commits: {cause}", system_time::show(self.micros));
        Some(
            Error::new(SqlState::WARNING, message)
                .with_hint("Check the rows before you use them, and try a later time."),
        )
    }
}

/// The definitions and the partition map at a snapshot.
pub struct PastCatalog {
    pub time: PastTime,
    pub catalog: Catalog,
    /// Tablets that were out of reach then. Later commits of theirs may lie below the snapshot.
    pub unsealed: Vec<TabletId>,
}

/// A table as it was defined and placed at a past time.
#[derive(Debug)]
pub struct PastTable {
    pub time: PastTime,
    pub table: Arc<Table>,
    /// That of its rows, and those of its indexes.
    pub keyspaces: Vec<Arc<Keyspace>>,
}

impl PastCatalog {
    /// Whether its ids surely mean the same objects in a later catalog. A restore of a whole backup brings the backup's ids, which
    /// may be those of dropped objects. It also replaces every storage, so one that has stayed rules it out.
    pub fn shares_ids_with(&self, later: &Catalog) -> bool {
        self.catalog.tables_to_back_up().any(|table| later.table_of_storage(table.storage).is_some())
    }

    /// The keyspaces of a table, if the snapshot shows its rows and index entries as they were.
    pub fn keyspaces_of(&self, table: &Table) -> Result<Vec<Arc<Keyspace>>> {
        table.keyspaces().map(|id| self.sealed_keyspace(table, id).cloned()).collect()
    }

    fn sealed_keyspace(&self, table: &Table, id: KeyspaceId) -> Result<&Arc<Keyspace>> {
        let keyspace = self.catalog.keyspace(id);
        let keyspace = keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?;
        if keyspace.replication.mode != super::ReplicationMode::Raft {
            let (name, mode) = (&table.name, keyspace.replication.mode.name());
            let message = format!("table \"{name}\" has no history, because its replication was '{mode}'");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Only Raft tables can be read as of a past time. Restore this one from a backup."));
        }
        if keyspace.tablets().any(|(tablet, _)| self.unsealed.contains(&tablet)) {
            let (name, time) = (&table.name, system_time::show(self.time.micros));
            let message = format!("a partition of table \"{name}\" was unavailable at {time}");
            return Err(
                Error::new(SqlState::SNAPSHOT_TOO_OLD, message).with_hint("Choose a time before or after that outage.")
            );
        }
        Ok(keyspace)
    }
}
