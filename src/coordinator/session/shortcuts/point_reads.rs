//! Answers a run of prepared reads by primary key without opening a transaction, and without portals, contexts or retry state.
//!
//! The listener adds the reads that it has received, has their rows read, and takes the answers in order. The checks of the session,
//! the clock readings and the snapshot are shared by the run. A read that gets no answer has had no effect, and its messages are
//! carried out later.
//!
//! Invariants:
//! - Either each read is a whole transaction, or all of them together are one. Then they read one snapshot, and all or none get an
//!   answer, because no later statement could read at that snapshot. In a cluster it is taken without the timestamp oracle, and is
//!   current if no row has changed after it (`kv/reads.rs`).
//! - Each read has a plan that is valid for the session and the current catalog, so the session has the privileges for it.
//! - Every row is read after the client has sent its statement, and none shows an older state than the one before it. So the rows of
//!   a batch end with the first that does not predate it (`kv/reads.rs`).
//! - Only the first read waits for a commit or a leader, under its own timeout.

use crate::{
    base::{
        batch::{Batch, Column},
        ids::TabletId,
        text::Style,
        types::DataType,
        value::Value,
    },
    coordinator::{
        execution::{
            admission::ahead::{ReadPermit, within_time},
            program,
        },
        session::{Session, activity, prepared::Prepared, retry::may_read_again},
        state::connection::Connection,
    },
    error::Result,
    kv::{
        followers::has_followers,
        reads::{self, BATCH_KEYS_MAX},
        vouched,
    },
    sql::{
        execute::memory::{Budget, Held},
        program::read::{Arguments, KeyRead, Source, Step},
        statement::Statement,
    },
    tablet::{
        LocalRead,
        reads::{BatchView, REPLY_BYTES},
    },
    txn::{Broken, ReadView, SchemaVersion, Snapshot, TableUse},
};
use std::{rc::Rc, time::Duration};

/// Rows of more bytes are charged to the core's budget, and their buffers are not kept for the next run.
const UNCHARGED_BYTES: usize = 4 << 10;
/// The most transactions that take the general path after one without the oracle has got no answer.
const PAUSE_MAX: u32 = 64;

/// The state of a run. Its buffers last from one run to the next.
#[derive(Default)]
pub struct ReadRun {
    /// Present while it lasts.
    permit: Option<ReadPermit>,
    /// Present if the reads are one transaction.
    shared: Option<Snapshot>,
    /// That snapshot may lack what other nodes have acknowledged.
    may_lag: bool,
    /// How many such transactions are still to take the general path, and the length of the next pause. It doubles while they keep
    /// failing, which bounds the rows that are read twice.
    pause: u32,
    next_pause: u32,
    statements: Vec<(Rc<Prepared>, TableUse)>,
    keys: Vec<(TabletId, Vec<u8>)>,
    /// The stored rows of the first reads, and their total length.
    rows: Vec<Result<Option<Vec<u8>>>>,
    bytes: usize,
    held: Option<Held>,
    answered: usize,
    /// Each read's share of the run's time.
    took: Duration,
    /// The most reads in a run, since one has ended early. It bounds the rows that are read in vain.
    window: Option<usize>,
    row: PointRow,
}

/// The decoded row of a read.
#[derive(Default)]
pub struct PointRow {
    batch: Batch,
    types: Vec<DataType>,
    /// The column of each field; empty if they have the same order.
    picked: Vec<usize>,
    held: Option<Held>,
}

impl PointRow {
    /// A column whose only value is that of a field of the statement.
    #[inline]
    pub fn column(&self, field: usize) -> &Column {
        &self.batch.columns[self.picked.get(field).copied().unwrap_or(field)]
    }

    #[inline]
    fn decode(&mut self, stored: &[u8], read: &DirectRead<'_>, budget: &Budget) -> Result<()> {
        let types = read.source.stored.iter().map(|(data_type, _)| data_type);
        if self.held.is_none() && self.types.iter().eq(types.clone()) {
            self.batch.clear();
        } else {
            (self.batch, self.held) = (read.source.batch(1), None);
            self.types.clear();
            self.types.extend(types);
        }
        self.picked.clear();
        if !read.picked.is_empty() {
            self.picked.extend_from_slice(read.picked);
        }
        read.source.push(stored, &mut self.batch)?;
        // The row is there a second time in the form that it is sent in.
        let bytes = 2 * self.batch.bytes();
        if bytes <= UNCHARGED_BYTES {
            return Ok(());
        }
        self.held = Some(budget.hold_result(bytes));
        budget.check_results(bytes)
    }
}

/// The parts of a program that returns stored columns of one row.
struct DirectRead<'a> {
    key: &'a KeyRead,
    source: &'a Source,
    picked: &'a [usize],
}

impl<'a> DirectRead<'a> {
    #[inline]
    fn of(statement: &'a Statement) -> Option<DirectRead<'a>> {
        let program = program::of(statement)?;
        let key = program.plain_key()?;
        let picked: &[usize] = match &program.chain.steps[..] {
            [] => &[],
            [Step::Pick(positions)] => positions,
            _ => return None,
        };
        Some(DirectRead { key, source: &program.chain.source, picked })
    }
}

/// The outcome of a read.
pub struct PointAnswer<'a> {
    pub prepared: &'a Prepared,
    pub row: Result<Option<&'a PointRow>>,
}

/// A session's run of reads. The order of calls is `begin`, `add`, `try_read`, `read` if that was not enough, `answer` and `finish`.
pub struct PointReads<'a>(pub &'a mut Session);

impl PointReads<'_> {
    /// Begins an empty run, if the session can answer this statement in one.
    #[inline]
    pub fn begin(&mut self, first: &Prepared) -> bool {
        self.0.connection.transaction.is_none() && DirectRead::of(&first.plan().last()).is_some() && self.open()
    }

    fn open(&mut self) -> bool {
        let Session { connection, shortcuts, reads, deferred_portal, .. } = &mut *self.0;
        let is_next = deferred_portal.is_none() && shortcuts.is_idle() && !connection.core.stopping.get();
        let has_room = !connection.core.shard.scratch().budget().has_many_results();
        reads.permit = if is_next && has_room { ReadPermit::of(connection) } else { None };
        reads.permit.is_some()
    }

    /// Makes the reads of the run one transaction, of which the caller must add all. False if the last ones have failed for lack
    /// of the timestamp oracle.
    pub fn share_snapshot(&mut self) -> bool {
        let (shard, run) = (&self.0.connection.core.shard, &mut self.0.reads);
        run.may_lag = !shard.control().is_clock_current();
        if run.may_lag && run.pause > 0 {
            run.pause -= 1;
            return false;
        }
        run.shared = Some(shard.begin_snapshot());
        true
    }

    /// The prepared statement of this name, if it has a plan and the run has room for another read.
    #[inline]
    pub fn statement(&self, name: &str) -> Option<Rc<Prepared>> {
        let run = &self.0.reads;
        if run.keys.len() >= run.window.filter(|_| run.shared.is_none()).unwrap_or(BATCH_KEYS_MAX) {
            return None;
        }
        self.0.prepared.get(name)?.plan.get()
    }

    /// See [`Session::style`].
    pub fn style(&self) -> Style {
        self.0.style()
    }

    /// Adds a read. `None` if it cannot be part of a run. No parameter or field may name an object, as regclass does.
    #[inline]
    pub fn add(&mut self, prepared: Rc<Prepared>, values: &[Value]) -> Option<()> {
        let (connection, run) = (&self.0.connection, &mut self.0.reads);
        let (permit, statement) = (run.permit.as_ref()?, prepared.plan().last());
        let read = DirectRead::of(&statement)?;
        let keyspace = permit.catalog().keyspace(read.source.table.keyspace)?;
        if !permit.admits(connection, prepared.plan())
            || !prepared.user_types.is_empty()
            || has_followers(connection.core.shard.kv(), keyspace)
        {
            return None;
        }
        let values = prepared.literals.as_deref().unwrap_or(values);
        run.keys.push(read.key.locate(Arguments::of(values), keyspace)?);
        let table = TableUse::of(&read.source.table);
        drop(statement);
        run.statements.push((prepared, table));
        Some(())
    }

    /// Starts the timers, and reads rows for as long as they are in this core's memory. False if others are left.
    pub fn try_read(&mut self) -> bool {
        if let Err(error) = self.0.begin_running() {
            self.0.reads.rows.push(Err(error));
            return true;
        } else if self.0.reads.may_lag {
            // Only a batch tells when its rows have changed.
            return false;
        }
        let (connection, run) = (&self.0.connection, &mut self.0.reads);
        let (router, snapshot) = (connection.core.shard.router(), connection.core.shard.begin_snapshot());
        while let Some((tablet, key)) = run.keys.get(run.rows.len()).filter(|_| run.bytes < REPLY_BYTES) {
            match router.try_read(*tablet, &run.next_view(connection, &snapshot), key, <[u8]>::to_vec) {
                Ok(LocalRead::Committed(row)) => run.keep(row),
                // A call finds the new leader, or reports the error.
                _ => return false,
            }
        }
        true
    }

    /// Reads the other rows, or the first of them.
    pub async fn read(&mut self) {
        let session = &mut *self.0;
        activity::note_resume(session, &session.reads.statements[0].0);
        let (connection, run) = (&session.connection, &mut session.reads);
        run.charge(connection);
        let mut outcome = Ok(());
        if run.keys.len() > 1 {
            outcome = connection.cancel.race(Box::pin(run.read_batch(connection))).await;
        }
        if run.rows.is_empty() && run.shared.is_none() && outcome.is_ok() {
            outcome = connection.cancel.race(Box::pin(run.read_first(connection))).await;
        }
        match outcome {
            Ok(()) => {}
            Err(error) if may_read_again(session, &error) => {}
            // The client sees the first read as the one that runs.
            Err(error) => session.reads.rows = vec![Err(error)],
        }
    }

    /// Counts the next read as a statement, and gives its outcome. An error ends the run.
    #[inline]
    pub fn answer(&mut self) -> Option<PointAnswer<'_>> {
        let session = &mut *self.0;
        let (connection, run) = (&session.connection, &mut session.reads);
        let (core, place) = (&connection.core, run.answered);
        let stored = std::mem::replace(run.rows.get_mut(place)?, Ok(None));
        if place == 0 {
            if run.shared.is_some() && run.rows.len() < run.keys.len() && stored.is_ok() {
                return None;
            }
            run.took = core.shard.env().now().saturating_sub(session.began) / run.rows.len() as u32;
            run.charge(connection);
        } else if run.shared.is_none() && connection.committed_catalog_version() != run.catalog_version() {
            // A later transaction must not outlast its privileges while the client is slow to take the earlier rows.
            return None;
        }
        let statement = run.statements[place].0.plan().last();
        let read = DirectRead::of(&statement)?;
        core.shard.kv().ops().record(run.permit.as_ref()?.catalog(), &read.source.table, &run.keys[place].1);
        let has_row = stored.and_then(|stored| match stored {
            Some(stored) => run.row.decode(&stored, &read, core.shard.scratch().budget()).map(|()| true),
            None => Ok(false),
        });
        drop(statement);
        run.answered += 1;
        session.rows_in_run = usize::from(matches!(has_row, Ok(true)));
        let (run, prepared) = (&session.reads, &*session.reads.statements[place].0);
        prepared.note_run();
        activity::note_start(session, prepared, &prepared.plan().last_shared());
        if has_row.is_ok() {
            core.metrics.statement.observe_duration(run.took);
            activity::note_end(session, run.took, session.rows_in_run as u64);
        }
        Some(PointAnswer { prepared, row: has_row.map(|has_row| has_row.then_some(&run.row)) })
    }

    /// The first read has got no answer. Its next attempt keeps its deadline, and any cancel request.
    pub fn hand_over(&mut self) {
        self.0.keeps_timer = true;
    }

    /// Ends the run.
    pub fn finish(&mut self) {
        let run = &mut self.0.reads;
        if run.shared.take().is_none() && run.keys.len() > 1 {
            let window =
                if run.answered < run.keys.len() { Some(2 * run.answered + 3) } else { run.window.map(|it| 4 * it) };
            run.window = window.filter(|window| *window < BATCH_KEYS_MAX);
        }
        run.statements.clear();
        run.keys.clear();
        run.rows.clear();
        (run.permit, run.held, run.bytes, run.answered, run.may_lag) = (None, None, 0, 0, false);
        if run.row.held.is_some() {
            run.row = PointRow::default();
        }
    }
}

impl ReadRun {
    #[inline]
    fn catalog_version(&self) -> u64 {
        self.permit.as_ref().map_or(0, |permit| permit.catalog().version())
    }

    /// The view for the next row: the shared snapshot, or else its latest version, which `snapshot` keeps from being collected.
    #[inline]
    fn next_view(&self, connection: &Connection, snapshot: &Snapshot) -> ReadView {
        let at = match &self.shared {
            Some(shared) => shared.timestamp(),
            None => connection.core.shard.control().read_timestamp_for_latest(snapshot.timestamp()),
        };
        let table = Some(self.statements[self.rows.len()].1);
        ReadView { schema: Some(SchemaVersion { catalog: self.catalog_version(), table }), ..ReadView::at(at) }
    }

    #[inline]
    fn keep(&mut self, row: Option<Vec<u8>>) {
        self.bytes += row.as_ref().map_or(0, Vec::len);
        self.rows.push(Ok(row));
    }

    #[inline]
    fn charge(&mut self, connection: &Connection) {
        if self.bytes > UNCHARGED_BYTES {
            self.held = Some(connection.core.shard.scratch().budget().hold_result(self.bytes));
        }
    }

    /// Reads with one call to each core, and waits for no commit and no leader.
    async fn read_batch(&mut self, connection: &Connection) -> Result<()> {
        let shard = &connection.core.shard;
        let snapshot = shard.begin_snapshot();
        let at = self.shared.as_ref().unwrap_or(&snapshot).timestamp();
        let is_latest = self.shared.is_none() || self.may_lag;
        let view = BatchView { snapshot: at, is_latest, catalog: self.catalog_version() };
        let fetched = within_time(connection, reads::fetch(shard.kv(), view, &self.keys[self.rows.len()..])).await;
        let keeps_order = self.shared.is_none() && !shard.transactions().is_broken(Broken::IgnoresPipelineOrder);
        let takes_newer = !self.may_lag || shard.transactions().is_broken(Broken::IgnoresNewerRows);
        for fetched in fetched.into_iter().map_while(|row| row.filter(|it| takes_newer || it.changed <= at)) {
            self.keep(fetched.value);
            if keeps_order && !fetched.predates || self.bytes >= REPLY_BYTES {
                break;
            }
        }
        (self.pause, self.next_pause) = match self.may_lag && self.rows.len() < self.keys.len() {
            true => (self.next_pause, (2 * self.next_pause + 1).min(PAUSE_MAX)),
            false => (0, 0),
        };
        Ok(())
    }

    async fn read_first(&mut self, connection: &Connection) -> Result<()> {
        let (shard, (tablet, key)) = (&connection.core.shard, self.keys[0].clone());
        let snapshot = shard.begin_snapshot();
        let found = vouched::get(shard.kv(), tablet, self.next_view(connection, &snapshot), key).await?;
        self.keep(found.into_value());
        Ok(())
    }
}
