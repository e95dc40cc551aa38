//! The transaction of a session: a [`kv::Transaction`] and what SQL adds to it.

pub mod checkpoint;
pub mod cursor_rows;
pub mod deferred;
pub mod journal;
pub mod lifecycle;
pub mod notifications;
pub mod open_cursors;
pub mod pending_work;
pub mod replica_constraints;
pub mod sealing;
pub mod snapshots;
pub mod subtransaction;
pub mod visibility;

use crate::{
    base::boxed::Boxed,
    error::Result,
    kv::{self, Kv},
};
use pending_work::{PendingWork, WorkMark};
use visibility::Made;

/// A session's open transaction.
pub struct SessionTransaction {
    pub kv: kv::Transaction,
    /// The catalog that its snapshot shows.
    pub made: Made,
    /// Begun by BEGIN, so that it lasts until COMMIT or ROLLBACK.
    pub explicit: bool,
    /// A statement failed: only ROLLBACK (also to a savepoint) is taken.
    pub failed: bool,
    pub pending: PendingWork,
    /// The last statement number before the client's running statement.
    pub(super) earlier_statements: u32,
    /// A statement before the running one has taken a snapshot.
    pub has_queried: bool,
    /// How many rows it has locked ahead of changing them.
    pub(crate) locks_before_change: usize,
    /// See `advisory.rs`.
    pub(super) link: Option<kv::Link>,
    /// At the same positions as those of `kv`.
    savepoints: Vec<Savepoint>,
    /// The snapshots that others may import until it ends.
    exports: Vec<kv::exports::SnapshotExport>,
    /// What now() says, in microseconds since the Unix epoch.
    pub started_micros: i64,
}

struct Savepoint {
    name: String,
    /// Portals made since this mark end with it.
    portals: u64,
    work: WorkMark,
    /// The first statement after it.
    statement: u32,
}

impl SessionTransaction {
    /// Begins an implicit transaction.
    pub fn begin(kv: &Kv) -> SessionTransaction {
        SessionTransaction {
            kv: kv::Transaction::begin(kv),
            made: Made::default(),
            explicit: false,
            failed: false,
            pending: PendingWork::default(),
            earlier_statements: 0,
            has_queried: false,
            locks_before_change: 0,
            link: None,
            savepoints: Vec::new(),
            exports: Vec::new(),
            started_micros: kv.router().env().wall_micros(),
        }
    }

    /// Its part of [`Connection::has_only_rows_pending`](super::connection::Connection::has_only_rows_pending).
    pub(super) fn has_only_rows_pending(&self) -> bool {
        // No `..`: a new field must not compile until it is decided whether it gives the commit work.
        let SessionTransaction {
            kv,
            pending,
            made: _,
            explicit: _,
            failed: _,
            earlier_statements: _,
            has_queried: _,
            locks_before_change: _,
            link: _,
            savepoints: _,
            exports: _,
            started_micros: _,
        } = self;
        kv.catalog_change().is_none() && pending.is_empty()
    }

    /// Between two statements: under READ COMMITTED the next one takes a new snapshot.
    pub fn end_statement_snapshot(&mut self) {
        self.has_queried |= self.kv.snapshot().is_some();
        if self.kv.level() == kv::Level::ReadCommitted {
            self.kv.drop_snapshot();
        }
    }

    /// Before a transaction block waits for its client, which may take hours. Portals and cursors keep their own snapshots.
    #[inline]
    pub fn release_idle_snapshot(&mut self) {
        if self.kv.level() == kv::Level::ReadCommitted && self.kv.snapshot().is_some() {
            self.end_statement_snapshot();
        }
    }

    /// Number of savepoints that are set.
    pub fn savepoints(&self) -> usize {
        self.savepoints.len()
    }

    /// The first statement after the newest savepoint, or 0.
    pub fn undoable_from(&self) -> u32 {
        self.savepoints.last().map_or(0, |savepoint| savepoint.statement)
    }

    /// How many of the points that a rollback or a retry can return to lie before a statement.
    pub(super) fn undo_points_before(&self, statement: u32) -> usize {
        self.savepoints.partition_point(|savepoint| savepoint.statement <= statement)
            + usize::from(self.earlier_statements < statement)
    }

    pub fn set_savepoint(&mut self, name: &str, portals: u64) -> Result<()> {
        self.kv.savepoint()?;
        self.savepoints.push(Savepoint {
            name: name.to_string(),
            portals,
            work: self.pending.mark(),
            statement: self.kv.statement() + 1,
        });
        Ok(())
    }

    /// The position of the newest savepoint of a name, and its mark of portals.
    pub fn find_savepoint(&self, name: &str) -> Option<(usize, u64)> {
        let position = self.savepoints.iter().rposition(|savepoint| savepoint.name == name)?;
        Some((position, self.savepoints[position].portals))
    }

    pub fn release_savepoint(&mut self, position: usize) {
        self.savepoints.truncate(position);
        self.kv.release_savepoint(position);
    }

    /// See [`kv::Transaction::rollback_to_savepoint`].
    async fn rollback_to_savepoint(&mut self, position: usize, interrupt: Boxed<'_, ()>) -> Result<bool> {
        self.savepoints.truncate(position + 1);
        let work = self.savepoints.last().map(|savepoint| savepoint.work).unwrap_or_default();
        self.pending.discard_from(work, self.undoable_from());
        self.kv.rollback_to_savepoint(position, interrupt).await
    }
}
