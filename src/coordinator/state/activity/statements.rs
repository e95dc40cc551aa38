//! One core's part of `pg_stat_statements`: the times of the statements that it has coordinated, by normalised text.
//!
//! A prepared statement holds its [`Entry`], so counting a run needs no lookup.

use crate::{
    base::{
        hash::HashMap,
        ids::{DatabaseId, RoleId},
    },
    rpc::activity::StatementReport,
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// Statements that a core tracks. Beyond that it evicts the tenth with the fewest calls.
pub const STATEMENTS_MAX: usize = 1000;

/// Identifies a row of `pg_stat_statements`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct StatementKey {
    pub role: RoleId,
    pub database: DatabaseId,
    pub query_id: i64,
}

#[derive(Clone, Copy, Default)]
struct Totals {
    calls: u64,
    rows: u64,
    total_ms: f64,
    min_ms: f64,
    max_ms: f64,
    squares: f64,
}

/// The totals of one statement.
pub struct Entry {
    pub key: StatementKey,
    text: String,
    /// It was evicted or reset, so its holders need a new one.
    pub is_removed: Cell<bool>,
    totals: Cell<Totals>,
}

impl Entry {
    /// Counts a run that succeeded.
    #[inline]
    pub fn count(&self, ms: f64, rows: u64) {
        self.totals.update(|old| Totals {
            calls: old.calls + 1,
            rows: old.rows + rows,
            total_ms: old.total_ms + ms,
            min_ms: if old.calls == 0 { ms } else { old.min_ms.min(ms) },
            max_ms: old.max_ms.max(ms),
            squares: old.squares + ms * ms,
        });
    }

    fn report(&self) -> StatementReport {
        let Totals { calls, rows, total_ms, min_ms, max_ms, squares } = self.totals.get();
        let (role, database, query_id) = (self.key.role.0, self.key.database.0, self.key.query_id);
        let text = self.text.clone();
        StatementReport { role, database, query_id, text, calls, rows, total_ms, min_ms, max_ms, squares }
    }
}

/// The statements that a core tracks.
#[derive(Default)]
pub struct Statements {
    entries: RefCell<HashMap<StatementKey, Rc<Entry>>>,
    pub evictions: Cell<u64>,
    /// In microseconds since the Unix epoch; 0 if they were never reset.
    pub reset_at: Cell<i64>,
}

impl Statements {
    /// The entry of a statement. `text` is called only for a new one.
    pub fn entry(&self, key: StatementKey, text: impl FnOnce() -> String) -> Rc<Entry> {
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.get(&key) {
            return entry.clone();
        }
        if entries.len() >= STATEMENTS_MAX {
            let mut by_calls: Vec<Rc<Entry>> = entries.values().cloned().collect();
            by_calls.sort_unstable_by_key(|entry| (entry.totals.get().calls, entry.key.query_id));
            for entry in by_calls.iter().take(STATEMENTS_MAX / 10) {
                entry.is_removed.set(true);
                entries.remove(&entry.key);
            }
            self.evictions.update(|count| count + 1);
        }
        let entry = Rc::new(Entry { key, text: text(), is_removed: Cell::new(false), totals: Cell::default() });
        entries.insert(key, entry.clone());
        entry
    }

    pub fn reset(&self, now_micros: i64) {
        self.entries.take().values().for_each(|entry| entry.is_removed.set(true));
        self.evictions.set(0);
        self.reset_at.set(now_micros);
    }

    /// The statements that have succeeded at least once.
    pub fn report(&self) -> Vec<StatementReport> {
        self.entries.borrow().values().filter(|entry| entry.totals.get().calls > 0).map(|it| it.report()).collect()
    }
}
