//! Moving a transaction's snapshot forward, so that a statement that came too late for it runs again instead of failing.
//!
//! A statement that is to write a key of which there is a version after the transaction's snapshot cannot: it would undo
//! what it has not seen (40001). But nobody outside can tell *when* a transaction took its snapshot. If all that the
//! transaction has read so far is the same at a later one, the transaction is as it would be had it begun there, and the
//! statement, of which the client has seen nothing, runs again at the later snapshot.
//!
//! Why that is snapshot isolation. Let the snapshot move from S to T.
//! - What was read outside of own writes reads the same at T: it is remembered here and read again at both (`Reread`). When
//!   more was read than is remembered, the snapshot stays.
//! - What was read under a lock (an UPDATE by key) has had no newer version when it was read, and none has come since:
//!   whoever writes it takes the lock first, and who takes none dooms the holder. A rollback to a savepoint gives locks
//!   back; after one the snapshot stays.
//! - Own writes lie over both snapshots alike. Each key written had no version after S when it was written, and none has
//!   come since, for the same reason. So none of them was written by anybody between S and the commit, and so not between T
//!   and the commit: the first committer wins as ever.
//! - Every snapshot is one of `Sequencer::last`; what is visible at T is decided when T is drawn, on every core.
//! - The old snapshot is let go only after the new one is registered, so that what either sees is kept meanwhile.
//!
//! The locks of the statement that failed are kept while it runs again, and given back after that where it has not written. So
//! it meets nobody on those keys the second time; and it does not come with a commit in one go, which would take no lock: of
//! many who change one row, each would be overtaken by the others.
//! The short cut for an UPDATE of one row, which moves the snapshot on the row's core, is `Transactions::lock`.

use super::{connection::Connection, shared::all, transaction::Transaction, visibility::Made};
use crate::{
    base::{ids::TabletId, limits::READS_REMEMBERED_MAX, time::Timestamp},
    control::OVERDUE,
    error::Result,
    rpc::{Reread, calls},
    sql::{expr::Context, plan::Node},
};
use futures_lite::future;
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// What a transaction has read that others may change meanwhile.
#[derive(Default)]
pub struct Reads {
    list: Vec<(TabletId, Reread)>,
    /// More was read than is remembered, or what was read cannot be watched.
    unknown: bool,
}

impl Reads {
    /// A row was read by its key.
    pub fn key(&mut self, shard: TabletId, key: Vec<u8>) {
        self.add(shard, Reread::Key(key));
    }

    /// A fragment has run on these shards.
    pub fn scans(&mut self, shards: impl IntoIterator<Item = TabletId>, plan: &Arc<Node>, context: &Arc<Context>) {
        for shard in shards {
            self.add(shard, Reread::Scans { plan: plan.clone(), context: context.clone() });
        }
    }

    fn add(&mut self, shard: TabletId, read: Reread) {
        if self.unknown || self.list.len() >= READS_REMEMBERED_MAX {
            return self.give_up();
        }
        self.list.push((shard, read));
    }

    /// From here on the snapshot stays.
    pub fn give_up(&mut self) {
        self.unknown = true;
        self.list = Vec::new();
    }

    /// Forgets what was read since a mark; false if more was read before it than is remembered.
    fn go_back(&mut self, mark: Mark) -> bool {
        if mark.reads == 0 && !mark.unknown {
            *self = Reads::default();
        }
        self.list.truncate(mark.reads);
        !self.unknown
    }

    /// Whether nothing was read.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty() && !self.unknown
    }
}

/// Where a transaction stood before a statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mark {
    reads: usize,
    unknown: bool,
    statement: u32,
}

/// Where the transaction stands, if there is one.
pub fn read_mark(connection: &Connection) -> Mark {
    let Some(open) = &connection.transaction else { return Mark::default() };
    Mark { reads: open.reads.list.len(), unknown: open.reads.unknown, statement: open.statement }
}

/// After a statement failed because of the snapshot's age: takes its writes back and moves the snapshot to now. False if
/// the transaction has read something that is not the same now.
pub async fn refresh_snapshot(connection: &mut Connection, mark: Mark) -> Result<bool> {
    let (core, made) = (connection.core.clone(), connection.made_by_now());
    let Some(transaction) = connection.transaction.as_mut().filter(|open| open.definition.is_none()) else {
        return Ok(false);
    };
    if !transaction.reads.go_back(mark) {
        return Ok(false);
    }
    if transaction.snapshot.is_none() {
        return Ok(true);
    }
    let statements = mark.statement + 1..=transaction.statement;
    transaction.earlier_runs = Some(statements.clone()).filter(|runs| !runs.is_empty());
    catch_up_with_writes(connection).await?;
    connection.cancel.clone().race(connection.open_transaction().take_back(&core, statements, true)).await?;
    move_snapshot_to_now(connection, made).await
}

/// The same between two statements. `made` is what was made before the clock was brought up to date.
pub async fn move_snapshot_to_now(connection: &mut Connection, made: Made) -> Result<bool> {
    let (core, cancel) = (connection.core.clone(), connection.cancel.clone());
    let transaction = connection.open_transaction();
    let Some(old) = transaction.snapshot.clone() else { return Ok(true) };
    if transaction.reads.unknown || transaction.definition.is_some() {
        return Ok(false);
    }
    let new = core.shard.begin_snapshot();
    let (from, to) = (old.timestamp(), new.timestamp());
    let mut by_tablet: BTreeMap<TabletId, Vec<Reread>> = BTreeMap::new();
    for (shard, read) in &transaction.reads.list {
        by_tablet.entry(*shard).or_default().push(read.clone());
    }
    let rereads = by_tablet.into_iter();
    let rereads = rereads
        .map(|(shard, reads)| core.shard.router().call(shard, calls::ValidateReads { reads, from, to }))
        .collect();
    let answers = cancel.race(all(rereads)).await?;
    let same = answers.iter().all(|unchanged| *unchanged);
    if same {
        (transaction.snapshot, transaction.made) = (Some(Rc::new(new)), made);
    }
    Ok(same)
}

/// After a statement has succeeded: gives back what only its earlier runs have locked, if the transaction goes on.
pub async fn give_back_locks(connection: &mut Connection) {
    let Some(transaction) = &mut connection.transaction else { return };
    let Some(statements) = transaction.earlier_runs.take() else { return };
    if let Err(error) = transaction.take_back(&connection.core, statements, false).await {
        tracing::warn!(%error, "locks that are not needed stay until their transaction ends");
    }
}

impl Transaction {
    /// A statement has read at a later snapshot, which it could because nothing was read before.
    pub fn move_to(&mut self, shard: &crate::shard::Shard, moved: Timestamp) {
        if let Some(snapshot) = &self.snapshot {
            self.snapshot = Some(Rc::new(shard.move_snapshot(snapshot, moved)));
        }
    }
}

/// Before a snapshot is taken that has what the transaction's writes have met.
pub async fn catch_up_with_writes(connection: &Connection) -> Result<()> {
    let shard = &connection.core.shard;
    let by_tablets = async {
        shard.control().without_epoch_for(OVERDUE).await;
        // Tables that were made since must be seen, too.
        if let Some(open) = connection.transaction.as_ref().filter(|open| open.made == connection.made_by_now())
            && ask_for_times(connection, open.known_at().into_iter().map(|tablet| (tablet, None))).await.is_ok()
        {
            return Ok(());
        }
        future::pending().await
    };
    connection.cancel.race(Box::pin(future::or(shard.control().catch_up(), by_tablets))).await
}

pub async fn ask_for_times(
    connection: &Connection,
    asked: impl IntoIterator<Item = (TabletId, Option<Vec<u8>>)>,
) -> Result<()> {
    let shard = &connection.core.shard;
    let calls = asked.into_iter().map(|(tablet, key)| shard.router().call(tablet, calls::LatestTimestamp { key }));
    for at in all(calls.collect()).await? {
        shard.sequencer().shared().observe(at);
    }
    Ok(())
}
