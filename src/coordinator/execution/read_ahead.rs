//! Reads the rows of a pipeline's point reads together, when the first of them runs.
//!
//! The statements still run one after the other, each with its own plan, privileges, timeout and errors. They only find their rows
//! here instead of asking a tablet.
//!
//! Invariants:
//! - A row is read after the client has sent its statement, and nothing runs in between but point reads without side effects. Any
//!   other statement, any failure, and any read that is not the expected one discard all rows.
//! - In a transaction the rows are read at its snapshot, and only while it has no writes.
//! - Outside of one, a read must not see an older state than the read before it. So the rows end with the first one that does not
//!   predate the batch (`kv/reads.rs`), and the others are read again.

use super::{Execution, keyed::is_plain, pipelined::QueriesAhead, point::locate};
use crate::{
    base::{ids::TabletId, time::Timestamp},
    catalog::Table,
    coordinator::state::connection::Connection,
    error::Result,
    kv::{
        Level,
        followers::has_followers,
        reads::{self, BATCH_KEYS_MAX},
    },
    sql::{
        execute::memory::Held,
        expr::{Context, Expr},
        plan::{Body, MultiUse, PointRead, Statement},
    },
    tablet::reads::{BatchView, REPLY_BYTES},
    txn::{Broken, TableUse},
};
use std::collections::VecDeque;

/// The reads that follow the running statement, and their rows.
#[derive(Default)]
pub struct ReadAhead {
    /// Not read yet.
    expected: Vec<ExpectedRead>,
    rows: VecDeque<(TableUse, Vec<u8>, Option<Vec<u8>>)>,
    /// That of the transaction whose rows they are.
    snapshot: Option<Timestamp>,
    held: Option<Held>,
    /// How many reads to expect at most, since a batch has ended early. It bounds the rows that are read in vain.
    window: Option<usize>,
    /// The same for a run of statements that begins with another query than a point read.
    pub queries: QueriesAhead,
}

/// The row that a point read is about to ask for.
pub struct ExpectedRead {
    table: TableUse,
    tablet: TabletId,
    key: Vec<u8>,
}

/// The read of a statement that does nothing but read one row by key.
pub fn plain_read(statement: &Statement) -> Option<&PointRead> {
    let Body::PointRead(read) = &statement.body else { return None };
    let is_leaf = |expr: &Expr| matches!(expr, Expr::Literal { .. } | Expr::Parameter { .. });
    // The key is evaluated outside a fiber.
    let is_short = |expr: &Expr| match expr {
        Expr::Cast { operand, .. } => is_leaf(operand) && is_plain(expr),
        expr => is_leaf(expr),
    };
    let has_no_effects = statement.subplans.is_empty()
        && statement.multi_use == MultiUse::None
        && read.key.iter().all(is_short)
        && read.project.iter().flatten().all(is_plain);
    has_no_effects.then_some(read)
}

impl ExpectedRead {
    /// `None` if the row cannot be read ahead.
    pub fn of(connection: &Connection, read: &PointRead, context: &Context) -> Option<ExpectedRead> {
        let catalog = &context.session.catalog;
        if has_followers(connection.core.shard.kv(), catalog.keyspace(read.table.keyspace)?) {
            return None;
        }
        let (tablet, key) = locate(&read.table, &read.key, catalog, context).ok()??;
        Some(ExpectedRead { table: TableUse::of(&read.table), tablet, key })
    }
}

/// Whether the next statements of a session may be read for, if they are plain reads.
pub fn is_possible(connection: &Connection) -> bool {
    connection.settings.consistency().max_staleness.is_none()
        && connection.transaction.as_ref().is_none_or(|open| {
            // READ COMMITTED takes a snapshot for each statement.
            open.kv.level() != Level::ReadCommitted
                && open.kv.participants().is_empty()
                && open.kv.catalog_change().is_none()
        })
        && reads::is_available(connection.core.shard.kv())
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

    /// The next row, if it is this one. `snapshot` is that of the open transaction.
    pub fn take(&mut self, table: &Table, key: &[u8], snapshot: Option<Timestamp>) -> Option<Option<Vec<u8>>> {
        let next = self.rows.pop_front();
        let row = next.filter(|row| (row.0, &row.1[..], self.snapshot) == (TableUse::of(table), key, snapshot));
        if row.is_none() || self.rows.is_empty() {
            self.clear();
        }
        row.map(|(_, _, value)| value)
    }

    /// Whether [`fetch`] has something to read.
    pub fn has_expected(&self) -> bool {
        !self.expected.is_empty()
    }
}

/// Reads the row of the running statement and the expected ones, at the snapshot of the open transaction if there is one.
pub async fn fetch(
    execution: &mut Execution<'_>,
    table: &Table,
    (tablet, key): (TabletId, Vec<u8>),
    snapshot: Option<Timestamp>,
) -> Result<()> {
    let (shard, ahead) = (&execution.connection.core.shard, &mut execution.state.ahead);
    let wanted = std::iter::once(ExpectedRead { table: TableUse::of(table), tablet, key });
    let wanted = wanted.chain(std::mem::take(&mut ahead.expected));
    let (tables, keys): (Vec<_>, Vec<_>) = wanted.map(|read| (read.table, (read.tablet, read.key))).unzip();
    let now = shard.transactions().begin_snapshot();
    let catalog = execution.state.planned_with;
    let view = BatchView { snapshot: snapshot.unwrap_or(now.timestamp()), is_latest: snapshot.is_none(), catalog };
    let fetching = reads::fetch(shard.kv(), view, &keys);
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
