//! The counts and logs of the writes that have lost last-write-wins conflicts.
//!
//! Replicas find them (`tablet/multi/losers.rs`) and report them to the system tablet, where they outlast any move:
//!
//! ```text
//! 0 · storage u32                          Tally, as MessagePack
//! 1 · storage u32 · stamp u64 · hash u64   LostWrite
//! ```
//!
//! Every change of a storage's log also writes its tally, so concurrent changes conflict.

use super::{Kv, Transaction, WriteBatch};
use crate::{
    base::{
        hash,
        ids::{PartitionId, StorageId, TabletId},
        key::{self, system::CONFLICTS},
        msgpack,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, SYSTEM_STORAGE, system_tablet},
    error::{Error, Result},
    rpc::calls::{self, KeyValue},
    storage::lsm::{Direction, View},
    tablet::multi::{LoserReport, LostWrite},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Bound, time::Duration};

const TALLY: u8 = 0;
const ENTRY: u8 = 1;
/// The bytes of one table's log. The oldest entries make room for new ones.
pub const QUOTA_BYTES: u64 = 4 << 20;
const PAGE_ROWS: u32 = 1024;
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// The losers of one table.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    pub losers: u64,
    /// The entries of its log, and their size.
    pub logged: u64,
    pub logged_bytes: u64,
    /// By tablet and node: the incarnation of the replica, and the count that it has last reported.
    reported: BTreeMap<(u32, u32), (u32, u64)>,
}

impl Tally {
    fn decode(value: &[u8]) -> Result<Tally> {
        msgpack::decode(value).map_err(|_| Error::corrupt("the conflict count of a table cannot be decoded"))
    }

    fn encode(&self) -> Result<Vec<u8>> {
        msgpack::encode(self).map_err(|_| Error::internal("the conflict count of a table cannot be encoded"))
    }
}

fn row_key(kind: u8, storage: StorageId) -> Vec<u8> {
    [&key::prefix(SYSTEM_STORAGE, CONFLICTS, PartitionId(0))[..], &[kind], &storage.0.to_be_bytes()].concat()
}

fn entry_of(write: &LostWrite) -> KeyValue {
    let mut key = row_key(ENTRY, write.storage);
    key.extend(write.stamp.0.to_be_bytes());
    key.extend(hash::bytes(&write.key).to_be_bytes());
    (key, write.encode())
}

/// One table's tally and log, in a transaction.
pub struct ConflictLog<'a> {
    pub tally: Tally,
    kv: &'a Kv,
    transaction: Transaction,
    storage: StorageId,
    /// The first key of the next page.
    next: Vec<u8>,
    writes: Vec<Write>,
}

impl<'a> ConflictLog<'a> {
    /// Reads the tally.
    pub async fn open(kv: &'a Kv, storage: StorageId) -> Result<ConflictLog<'a>> {
        let mut transaction = Transaction::begin_current(kv).await?;
        let tally = transaction.get(row_key(TALLY, storage)).await?.as_deref().map(Tally::decode).transpose()?;
        let (tally, next) = (tally.unwrap_or_default(), row_key(ENTRY, storage));
        Ok(ConflictLog { tally, kv, transaction, storage, next, writes: Vec::new() })
    }

    /// The next entries, oldest first. Each value is an encoded [`LostWrite`].
    pub async fn next_page(&mut self) -> Result<Option<Vec<KeyValue>>> {
        let (view, end) = (self.transaction.view(), key::prefix_end(&row_key(ENTRY, self.storage)));
        let scan = calls::ScanRange { view, start: self.next.clone(), end, limit: PAGE_ROWS, owned: None };
        let rows = self.kv.router().call(system_tablet(&self.transaction.catalog()), scan).await?;
        let Some((last, _)) = rows.last() else { return Ok(None) };
        self.next = key::successor(last);
        Ok(Some(rows))
    }

    async fn append(&mut self, mut entries: BTreeMap<Vec<u8>, Vec<u8>>) -> Result<()> {
        let (view, keys) = (self.transaction.view(), entries.keys().cloned().collect());
        for (known, _) in self.transaction.get_many(view, keys, |_| Ok(())).await? {
            entries.remove(&known);
        }
        for (key, value) in entries {
            self.tally.logged += 1;
            self.tally.logged_bytes += (key.len() + value.len()) as u64;
            self.writes.push(Write { key, kind: WriteKind::Put(value) });
        }
        self.trim(QUOTA_BYTES).await
    }

    async fn trim(&mut self, bytes_max: u64) -> Result<()> {
        while self.tally.logged_bytes > bytes_max
            && let Some(page) = self.next_page().await?
        {
            for (key, value) in page {
                if self.tally.logged_bytes > bytes_max {
                    self.tally.logged = self.tally.logged.saturating_sub(1);
                    self.tally.logged_bytes = self.tally.logged_bytes.saturating_sub((key.len() + value.len()) as u64);
                    self.writes.push(Write { key, kind: WriteKind::Delete });
                }
            }
        }
        Ok(())
    }

    async fn commit(mut self) -> Result<()> {
        let is_finished = self.tally.logged == 0 && self.transaction.catalog().is_gone(self.storage);
        let kind = if is_finished { WriteKind::Delete } else { WriteKind::Put(self.tally.encode()?) };
        self.writes.push(Write { key: row_key(TALLY, self.storage), kind });
        let mut batch = WriteBatch::new(self.transaction.catalog(), Vec::new());
        batch.push_all(self.writes)?;
        self.transaction.commit_with(batch, Some(LOCK_TIMEOUT)).await.map(drop)
    }
}

/// Adds a replica's report. It may be repeated after a failure.
pub async fn add(kv: &Kv, report: &LoserReport) -> Result<()> {
    let (tablet, (node, incarnation)) = report.source();
    let (catalog, topology) = (kv.router().catalog(), kv.router().topology());
    for (&storage, &count) in report.counts.iter().filter(|(storage, _)| !catalog.is_gone(**storage)) {
        let mut log = ConflictLog::open(kv, storage).await?;
        let Tally { losers, reported, .. } = &mut log.tally;
        let before = reported.get(&(tablet.0, node.0)).filter(|(own, _)| *own == incarnation).map_or(0, |it| it.1);
        *losers += count.saturating_sub(before);
        reported.retain(|(tablet, _), _| !topology.is_removed(TabletId(*tablet)));
        reported.insert((tablet.0, node.0), (incarnation, count.max(before)));
        log.append(report.writes.iter().filter(|write| write.storage == storage).map(entry_of).collect()).await?;
        log.commit().await?;
    }
    Ok(())
}

/// On the leader of the system tablet, removes a part of what dropped and truncated tables have left, and of the logs that were
/// turned off. Tells whether it found any. It sends no message otherwise.
pub async fn sweep(kv: &Kv) -> Result<bool> {
    let catalog = kv.router().catalog();
    let Some(system) = kv.router().tablets().peek(system_tablet(&catalog)) else { return Ok(false) };
    let range = (Bound::Included(row_key(TALLY, StorageId(0))), Bound::Excluded(row_key(ENTRY, StorageId(0))));
    let mut tallies = system.lsm().cursor(View::at(Timestamp::MAX), range, Direction::Forward);
    while tallies.next().await? {
        let storage = StorageId(tallies.key().last_chunk().copied().map_or(0, u32::from_be_bytes));
        let is_off = |catalog: &Catalog| catalog.table_of_storage(storage).is_some_and(|it| !it.has_conflict_log());
        if catalog.is_gone(storage) || is_off(&catalog) && Tally::decode(tallies.value())?.logged > 0 {
            let mut log = ConflictLog::open(kv, storage).await?;
            // This core's catalog may have been behind the one that has turned the log on.
            let current = log.transaction.catalog();
            if !current.is_gone(storage) && !is_off(&current) {
                continue;
            }
            let kept = log.tally.logged_bytes.saturating_sub(QUOTA_BYTES / 8);
            log.trim(kept).await?;
            return log.commit().await.map(|()| true);
        }
    }
    Ok(false)
}
