//! A stream's reads from tablets. Every leader has the same committed versions, so a failed page is simply read again.

use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId, TabletId},
        key,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{self, Catalog, Keyspace, Table},
    error::{Effect, Error, Result},
    fragment::scratch::{Sorted, Sorter},
    kv::versions::{CommittedVersion, VersionScan},
    rpc::{calls::ScanVersions, past_catalog},
    shard::Shard,
    txn::{ReadView, Span},
};
use std::{cell::RefCell, time::Duration};

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The tablet also bounds the bytes of a page.
const PAGE_ROWS: u32 = 1024;

/// The cluster as a stream sees it.
pub struct Source {
    pub shard: Shard,
    obstacle: RefCell<Option<Error>>,
}

impl Source {
    pub fn new(shard: &Shard) -> Source {
        Source { shard: shard.clone(), obstacle: RefCell::default() }
    }

    pub fn obstacle(&self) -> Option<Error> {
        self.obstacle.borrow().clone()
    }

    pub fn sorter(&self) -> Sorter {
        Sorter::new(self.shard.scratch())
    }

    /// The space that this node's disk has beyond its reserve.
    pub fn available_bytes(&self) -> u64 {
        self.shard.tablets().reserve().available_bytes().unwrap_or(u64::MAX)
    }

    pub async fn catalog_at(&self, position: Timestamp) -> Result<Catalog> {
        self.shard.kv().catch_up().await?;
        // A read moves the clocks up to its timestamp, and this one may come from a client.
        if position > self.shard.sequencer().next() {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "the start of the change stream is in the future",
            )
            .with_hint("Start at a position that this cluster has sent, or at 0/0 for that of the slot."));
        }
        catalog::from_rows(past_catalog::catalog_rows(self.shard.router(), position).await.map_err(explained)?)
    }

    /// A timestamp at or after every acknowledged commit.
    pub async fn present(&self) -> Result<Timestamp> {
        while self.settle(self.shard.kv().catch_up().await, &[]).await?.is_none() {}
        Ok(self.shard.begin_snapshot().timestamp())
    }

    /// The next page of a scan of these tablets.
    pub async fn page(
        &self,
        scan: &mut VersionScan,
        tablets: &[TabletId],
    ) -> Result<Option<(TabletId, Vec<CommittedVersion>)>> {
        loop {
            if let Some(page) = self.settle(scan.next().await, tablets).await? {
                return Ok(page);
            }
        }
    }

    /// The answer to a call of these tablets, or `None` after a pause if the call should be repeated.
    async fn settle<T>(&self, answer: Result<T>, tablets: &[TabletId]) -> Result<Option<T>> {
        self.obstacle.replace(answer.as_ref().err().cloned());
        let error = match answer {
            Ok(answer) => return Ok(Some(answer)),
            Err(error) => explained(error),
        };
        if let Some(removed) = tablets.iter().find(|tablet| self.shard.router().topology().is_removed(**tablet)) {
            return Err(changes_lost(format!("Tablet {removed} was removed.")));
        }
        let is_transient = matches!(&error.state().as_str()[..2], "08" | "40" | "53" | "57");
        if !is_transient && error.effect() == Effect::NotDone {
            return Err(error);
        }
        self.shard.env().sleep(RETRY_PAUSE).await;
        Ok(None)
    }
}

fn explained(error: Error) -> Error {
    let is_lost = error.state() == SqlState::SNAPSHOT_TOO_OLD;
    if is_lost { changes_lost(format!("A tablet answers: {error}.")) } else { error }
}

fn changes_lost(why: String) -> Error {
    Error::new(SqlState::SNAPSHOT_TOO_OLD, "the changes after this position are no longer stored")
        .with_detail(why)
        .with_hint("Create a new slot, and copy the tables again.")
}

/// What the keys of an index begin with, in all buckets.
pub fn index_prefix(storage: StorageId, index: IndexId) -> Vec<u8> {
    key::prefix(storage, index, PartitionId(0))[..key::PREFIX_BYTES - size_of::<PartitionId>()].to_vec()
}

/// Reads the rows of a table, or the entries of an index, as they were at a past timestamp, in no particular order.
pub struct PastRows<'a> {
    table: &'a Table,
    keyspace: &'a Keyspace,
    at: Timestamp,
    prefix: Vec<u8>,
    /// Each with its positions and the key to go on from.
    tablets: Vec<(TabletId, Span, Vec<u8>)>,
    page: Vec<(Vec<u8>, Vec<u8>)>,
}

impl<'a> PastRows<'a> {
    /// `catalog` is that of the timestamp. It need not have the table's storage.
    pub fn new(catalog: &'a Catalog, table: &'a Table, index: IndexId, at: Timestamp) -> Result<PastRows<'a>> {
        let keyspace = catalog.keyspace(table.keyspace_of(index));
        let keyspace = keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?;
        let prefix = index_prefix(table.storage, index);
        let tablets = keyspace.tablets().map(|(tablet, positions)| {
            (tablet, Span { keyspace: keyspace.id, positions: positions.clone() }, prefix.clone())
        });
        Ok(PastRows { table, keyspace, at, tablets: tablets.collect(), prefix, page: Vec::new() })
    }

    /// The next user key and its value.
    pub async fn next(&mut self, source: &Source) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        source.shard.env().yield_if_needed().await;
        while self.page.is_empty()
            && let Some((tablet, owned, start)) = self.tablets.last_mut()
        {
            let (view, end) = (ReadView::of_past(self.at), key::prefix_end(&self.prefix).unwrap_or_default());
            let call = ScanVersions { view, start: start.clone(), end, limit: PAGE_ROWS, owned: owned.clone() };
            let answer =
                source.shard.router().call(*tablet, call).await.map_err(|error| match error.is_stale_snapshot() {
                    true => Error::new(SqlState::SNAPSHOT_TOO_OLD, error.message().to_owned()),
                    false => error,
                });
            let Some(page) = source.settle(answer, &[*tablet]).await? else { continue };
            let owner = Some(*tablet);
            match page.last().filter(|_| ScanVersions::may_have_more(&page, PAGE_ROWS)) {
                Some(((last, _), _)) => *start = key::successor(last),
                None => drop(self.tablets.pop()),
            }
            self.page = page.into_iter().rev().map(|(row, _)| row).collect();
            // A tablet also has rows that were moving to it, or had moved away.
            self.page.retain(|(key, _)| self.keyspace.tablet_of_key(self.table, key) == owner);
        }
        Ok(self.page.pop())
    }
}

/// The rows with which a transaction has filled a storage.
pub enum Rows<'a> {
    /// They are still as they were.
    Stored(PastRows<'a>),
    /// They are the next ones of these, by their keys.
    Sorted(&'a mut Sorted, StorageId),
}

impl Rows<'_> {
    /// The next user key and its row.
    pub async fn next(&mut self, source: &Source) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        match self {
            Rows::Stored(rows) => rows.next(source).await,
            Rows::Sorted(rows, storage) => rows.next_with(&storage.0.to_be_bytes()).await,
        }
    }
}
