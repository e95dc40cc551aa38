//! Reads the rows of a pipeline's point reads together, when the first of them runs.
//!
//! The statements still run one after the other, each with its own plan, privileges, timeout and errors. They only find their rows
//! here instead of asking a tablet.
//!
//! Invariants:
//! - A row is read after the client has sent its statement, and nothing runs in between but point reads without side effects. Any
//!   other statement, any failure, and any read that is not the expected one discard all rows.
//! - In a transaction the rows are read at its snapshot, with its own writes. Under READ COMMITTED that is the snapshot of the first
//!   read, which is taken after all have arrived and after every earlier statement has its locks.
//! - A read that is a transaction of its own must not see an older state than the read before it. So the rows end with the first one
//!   that does not predate the batch (`kv/reads.rs`), and the others are read again.

use super::{
    Execution,
    catch_up::reads_latest,
    pipelined::QueriesAhead,
    program::{self, Mode, Reads, Run, Stop},
};
use crate::{
    base::{batch::Batch, features::Feature, ids::TabletId, time::Timestamp, value::Value},
    catalog::Catalog,
    coordinator::state::connection::Connection,
    error::{Error, Result},
    kv::{
        Level,
        followers::has_followers,
        reads::{self, BATCH_KEYS_MAX, Fetched},
    },
    rpc::{
        Router,
        batch::{BatchAction, BatchResult, BatchStep, add_step, run_parts},
        reads::follower_term,
        row_change::RowWriter,
    },
    sql::{
        execute::memory::Held,
        plan::Statement,
        program::{ReadProgram, read::Arguments},
    },
    tablet::reads::{BatchView, REPLY_BYTES},
    txn::{Broken, ReadView, TableUse},
};
use std::{collections::VecDeque, time::Duration};

/// For a transaction that has written: how long the first statement waits for a batch.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The reads that follow the running statement, and their rows.
#[derive(Default)]
pub struct ReadAhead {
    /// Not read yet.
    expected: Vec<ExpectedRead>,
    rows: VecDeque<(TableUse, Vec<u8>, Option<Vec<u8>>)>,
    /// That of the transaction whose rows they are. Under READ COMMITTED, where any will do, it is the greatest timestamp.
    snapshot: Option<Timestamp>,
    held: Option<Held>,
    /// How many reads to expect at most, since a batch has ended early. It bounds the rows that are read in vain.
    window: Option<usize>,
    /// A read has not found its row in this core's memory since the last batch.
    pub has_waited: bool,
    /// The same for a run of statements that begins with another query than a point read.
    pub queries: QueriesAhead,
}

/// The row that a point read is about to ask for.
pub struct ExpectedRead {
    table: TableUse,
    tablet: TabletId,
    key: Vec<u8>,
}

/// The program of a statement that does nothing but read one row by key.
pub fn plain_read(statement: &Statement) -> Option<&ReadProgram> {
    program::of(statement).filter(|program| program.plain_key().is_some())
}

impl ExpectedRead {
    /// `None` if the row cannot be read ahead.
    pub fn of(
        connection: &Connection,
        catalog: &Catalog,
        program: &ReadProgram,
        values: &[Value],
    ) -> Option<ExpectedRead> {
        let table = &program.chain.source.table;
        let keyspace = catalog.keyspace(table.keyspace).filter(|it| !has_followers(connection.core.shard.kv(), it))?;
        let (tablet, key) = program.plain_key()?.locate(Arguments::of(values), keyspace)?;
        Some(ExpectedRead { table: TableUse::of(table), tablet, key })
    }
}

/// Whether the next statements of a session may be read for, if they are plain reads.
pub fn may_read_keys(connection: &Connection) -> bool {
    connection.settings.consistency().max_staleness.is_none()
        && connection.catalog_change().is_none()
        && reads::is_available(connection.core.shard.kv())
}

/// The same for short queries.
pub fn is_possible(connection: &Connection) -> bool {
    may_read_keys(connection)
        && connection.kv().is_none_or(|open| open.level() != Level::ReadCommitted && open.participants().is_empty())
}

impl ReadAhead {
    /// How many point reads may be expected after the next one.
    pub fn room(&self) -> usize {
        self.window.unwrap_or(BATCH_KEYS_MAX - 1)
    }

    /// Announces the reads that directly follow the next statement.
    pub fn expect(&mut self, reads: Vec<ExpectedRead>) {
        self.expected = reads;
    }

    /// Whether it has neither rows nor reads to make.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.expected.is_empty() && self.rows.is_empty() && self.queries.is_empty()
    }

    /// Discards all rows and expected reads.
    pub fn clear(&mut self) {
        self.expected.clear();
        self.rows.clear();
        self.held = None;
        self.queries.clear();
    }

    /// Whether [`fetch`] has something to read.
    pub fn has_expected(&self) -> bool {
        !self.expected.is_empty()
    }
}

/// The read of the running statement, and the snapshot of its transaction. `None` if the row has to be read by itself.
fn own_read(
    execution: &mut Execution<'_>,
    program: &ReadProgram,
    values: &[Value],
) -> Option<(ExpectedRead, Option<Timestamp>)> {
    let read = ExpectedRead::of(execution.connection, &execution.connection.catalog(), program, values)?;
    let snapshot = match execution.connection.kv().map(|open| open.level()) {
        None => None,
        Some(Level::ReadCommitted) => Some(Timestamp::MAX),
        Some(_) => Some(execution.read_view().snapshot),
    };
    // A snapshot that lags is checked again for each row.
    let is_alone = execution.state.reads_followers || snapshot.is_some() && execution.connection.lags;
    (!is_alone).then_some((read, snapshot))
}

/// The row of the running statement, if it is the next of those that were read ahead.
#[inline]
pub fn take(execution: &mut Execution<'_>, program: &ReadProgram, values: &[Value]) -> Option<Option<Vec<u8>>> {
    let (table, key, row) = execution.state.ahead.rows.pop_front()?;
    let (own, ahead) = (own_read(execution, program, values), &mut execution.state.ahead);
    let is_next = own.is_some_and(|(read, snapshot)| (read.table, read.key, snapshot) == (table, key, ahead.snapshot));
    if !is_next || ahead.rows.is_empty() {
        ahead.clear();
    }
    is_next.then_some(row)
}

/// Reads the row of the running statement and the expected ones, at the snapshot of the open transaction if there is one.
pub async fn fetch(execution: &mut Execution<'_>, program: &ReadProgram, values: &[Value]) -> Result<()> {
    let Some((own, snapshot)) = own_read(execution, program, values).filter(|_| !reads_latest(execution)) else {
        execution.state.ahead.clear();
        return Ok(());
    };
    let open = snapshot.map(|_| execution.read_view());
    let (shard, ahead) = (&execution.connection.core.shard, &mut execution.state.ahead);
    let wanted = std::iter::once(own).chain(std::mem::take(&mut ahead.expected));
    let (tables, keys): (Vec<_>, Vec<_>) = wanted.map(|read| (read.table, (read.tablet, read.key))).unzip();
    let now = shard.transactions().begin_snapshot();
    let catalog = execution.state.planned_with;
    let view = BatchView {
        snapshot: open.map_or(now.timestamp(), |open| open.snapshot),
        is_latest: snapshot.is_none(),
        catalog,
    };
    let fetching = async {
        let sees_writes = !shard.transactions().is_broken(Broken::IgnoresPipelineOrder);
        let Some(open) = open.filter(|open| open.transaction.is_some() && sees_writes) else {
            return reads::fetch(shard.kv(), view, &keys).await;
        };
        shard.env().timeout(WAIT_MAX, fetch_for_writer(shard.router(), open, &tables, &keys)).await.unwrap_or_default()
    };
    let fetched = match execution.connection.time_left() {
        // The tablets of later statements must not use up the time of this one.
        Some(left) => shard.env().timeout(left / 4, fetching).await.unwrap_or_default(),
        None => fetching.await,
    };
    let keeps_order = view.is_latest && !shard.transactions().is_broken(Broken::IgnoresPipelineOrder);
    let (asked, mut bytes) = (keys.len(), 0);
    ahead.rows.clear();
    for ((table, (_, key)), fetched) in tables.into_iter().zip(keys).zip(fetched) {
        let Some(fetched) = fetched else { break };
        bytes += key.len() + fetched.value.as_ref().map_or(0, Vec::len);
        ahead.rows.push_back((table, key, fetched.value));
        if keeps_order && !fetched.predates || bytes >= REPLY_BYTES {
            break;
        }
    }
    let window = match ahead.window {
        _ if ahead.rows.len() < asked => 2 * ahead.rows.len() + 2,
        Some(window) => 4 * window,
        None => BATCH_KEYS_MAX,
    };
    ahead.window = Some(window).filter(|window| *window < BATCH_KEYS_MAX);
    (ahead.snapshot, ahead.held) = (snapshot, Some(shard.scratch().budget().hold_result(bytes)));
    execution.connection.cancel.check()
}

/// Reads keys as a transaction that has written sees them, with one call to each core. A key gets `None` if it has to be read by itself.
async fn fetch_for_writer(
    router: &Router,
    view: ReadView,
    tables: &[TableUse],
    keys: &[(TabletId, Vec<u8>)],
) -> Vec<Option<Fetched>> {
    let (mut fetched, mut parts) = (vec![None; keys.len()], Vec::new());
    let Some(transaction) = view.transaction.filter(|_| router.is_enabled(Feature::RowPrograms)) else {
        return fetched;
    };
    for (table, (tablet, key)) in tables.iter().zip(keys) {
        let (tables, action) = (vec![*table].into(), BatchAction::Read(key.clone()));
        add_step(&mut parts, *tablet, BatchStep { statement: view.statement, tables, action }, || {
            let (tables, lock_timeout, follower) =
                (Default::default(), Some(Duration::ZERO), follower_term(router, *tablet));
            RowWriter { transaction, view, tables, lock_timeout, may_move: false, follower, is_latest: false }
        });
    }
    for (tablet, outcome) in run_parts(router, parts).await.unwrap_or_default() {
        let places = (0..keys.len()).filter(|place| keys[*place].0 == tablet);
        for (place, result) in places.zip(outcome.results) {
            if let BatchResult::Row(value) = result {
                fetched[place] = Some(Fetched { value, changed: Timestamp::MAX, predates: false });
            }
        }
    }
    fetched
}

/// The result of a [`plain_read`] whose row a batch has read and recorded.
pub async fn result_of_row(
    execution: &mut Execution<'_>,
    statement: &Statement,
    parameters: &[Value],
    row: Option<Vec<u8>>,
) -> Result<Batch> {
    let not_plain = || Error::internal("a batch has read for a statement that is no point read");
    let program = plain_read(statement).ok_or_else(not_plain)?;
    let source = &program.chain.source;
    if program.chain.steps.is_empty() {
        let mut batch = source.batch(1);
        return row.iter().try_for_each(|row| source.push(row, &mut batch)).map(|()| batch);
    }
    let context = program.evaluates.then(|| execution.context(parameters.to_vec()));
    let (shard, catalog) = (&execution.connection.core.shard, execution.connection.catalog());
    let (view, mode, reads) = (ReadView::at(Timestamp::MAX), Mode::Ahead(row), Reads::default());
    let mut run = Run { shard, catalog: &catalog, parameters, context: context.as_deref(), view, mode, reads };
    let rows = execution.connection.cancel.race(Box::pin(async { Ok(run.rows(program).await) })).await?;
    rows.map_err(|stop| if let Stop::Failed(error) = stop { error } else { not_plain() })
}
