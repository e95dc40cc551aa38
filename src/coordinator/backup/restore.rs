//! The steps of a restore. All state is in the catalog (`catalog/restore.rs`), so any core of any node takes any step, and each
//! may be repeated after a failure.

use super::{
    backup_rows,
    leaders::{await_followers, has_followers},
    malformed,
};
use crate::{
    base::{
        ids::{IndexId, StorageId, TableId, TabletId},
        join::join_all,
        key,
        limits::{LOAD_PACK_BYTES, RECORD_ENCODED_KEY_BYTES_MAX},
        merge::{self, Change, Mutation},
        modes::Quorum,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind, check_key_bytes},
    },
    catalog::{self, Catalog, Table},
    coordinator::{
        jobs::{change_catalog, spread::place},
        state::shared::Core,
    },
    error::{Error, Result},
    kv::{
        Kv, Transaction,
        quorum::{Consistency, Quorums},
    },
    rpc::calls::{self, CommitResult, KeyValue},
    txn::{Counts, ReadView, TableUse},
};
use std::{cell::RefCell, collections::BTreeMap, future::pending, rc::Rc, time::Duration};

pub(super) const LOCK_TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));
/// How far a node's own timestamps may have been ahead of a snapshot that sees its rows.
const ROW_ID_MARGIN_MILLIS: u64 = 1000;
/// The beginning of the year 2108. Timestamps end in 2109, and the cluster's must be able to go on from the backup's.
const BACKUP_MILLIS_MAX: u64 = 4_354_819_200_000;

/// One step. `restore` is what [`RestoreStep::Begin`] has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// With the catalog's rows: stages the tables of a backup of this timestamp, if the cluster is empty.
    Begin { timestamp: Timestamp },
    /// With some rows of a part: stores them durably.
    Write { restore: StorageId, table: TableId, index: IndexId },
    /// With the catalog's rows: publishes the tables, if the cluster is still empty.
    Finish { restore: StorageId },
    /// Drops the staged tables of one restore, or of any.
    Discard { restore: Option<StorageId> },
}

/// Takes a step. Only the first returns something.
pub async fn run(core: &Rc<Core>, step: RestoreStep, rows: &[u8]) -> Result<Option<StorageId>> {
    match step {
        RestoreStep::Begin { timestamp } => return begin(core, &decode_catalog(rows)?, timestamp).await.map(Some),
        RestoreStep::Write { restore, table, index } => write(core.shard.kv(), restore, table, index, rows).await?,
        RestoreStep::Finish { restore } => finish(core.shard.kv(), &decode_catalog(rows)?, restore).await?,
        RestoreStep::Discard { restore } => {
            let discard = |catalog: &mut Catalog| {
                catalog.discard_restore(restore);
                Ok(())
            };
            change_catalog(core, discard).await?;
        }
    }
    Ok(None)
}

/// The catalog in the rows of a backup; 22023 if it is malformed.
pub fn decode_catalog(rows: &[u8]) -> Result<Catalog> {
    let rows = backup_rows(rows).map(|row| row.map(|row| (row.key.to_vec(), row.value.to_vec())));
    let catalog = catalog::from_rows(rows.collect::<Result<Vec<_>>>()?).map_err(|error| malformed(error.message()))?;
    if catalog.databases().next().is_none() || catalog.records_entry().is_none() || catalog.oids_end() > i32::MAX as u32
    {
        return Err(malformed("the catalog is not complete"));
    }
    Ok(catalog)
}

/// Locks `kv.records` and the catalog.
async fn lock(kv: &Kv) -> Result<Transaction> {
    kv.control().refresh_catalog().await?;
    let mut transaction = Transaction::begin(kv);
    transaction.begin_statement();
    if let Some(records) = kv.router().catalog().records_table() {
        transaction.lock_table(records.id, LOCK_TIMEOUT, pending()).await?;
    }
    transaction.lock_catalog(LOCK_TIMEOUT, pending()).await?;
    Ok(transaction)
}

async fn check_empty(transaction: &mut Transaction) -> Result<()> {
    let catalog = transaction.catalog();
    let found = match (catalog.first_user_object(), catalog.records_table()) {
        (Some(object), _) => object,
        (None, Some(records)) if !transaction.scan(records, &[], None, 1).await?.is_empty() => {
            "records in kv.records".into()
        }
        (None, _) => return Ok(()),
    };
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the cluster is not empty")
        .with_detail(format!("It has {found}. A restore never overwrites data."))
        .with_hint("Restore into a new cluster, or into a new data directory with --data-dir."))
}

async fn begin(core: &Rc<Core>, backup: &Catalog, timestamp: Timestamp) -> Result<StorageId> {
    let kv = core.shard.kv();
    let mut transaction = lock(kv).await?;
    check_empty(&mut transaction).await?;
    let has_row_ids = backup.tables_to_back_up().any(|table| table.primary_key.is_none());
    let mut placed = Vec::new();
    for keyspace in backup.keyspaces_to_restore() {
        placed.push(place(core, keyspace).await?);
    }
    let catalog = transaction.catalog_mut()?;
    let restore = catalog.stage_restore(backup, placed)?;
    prepare_target(core, catalog, backup, restore, has_row_ids.then_some(timestamp))?;
    transaction.commit().await?;
    tracing::info!(%restore, "a restore has begun");
    Ok(restore)
}

/// Records what staged tables need of the target. `row_ids` is the backup's timestamp if they have hidden row ids.
pub(super) fn prepare_target(
    core: &Core,
    catalog: &mut Catalog,
    backup: &Catalog,
    restore: StorageId,
    row_ids: Option<Timestamp>,
) -> Result<()> {
    let (kv, clock) = (core.shard.kv(), core.shard.sequencer());
    let floor_millis = row_ids.map_or(0, |timestamp| timestamp.millis() + ROW_ID_MARGIN_MILLIS);
    if floor_millis > BACKUP_MILLIS_MAX {
        return Err(malformed("its timestamp is out of range"));
    }
    catalog.note_restore_time(restore, kv.router().tablets().multi().now());
    if backup.has_application_sql() {
        catalog.mark_application_sql();
    }
    if crate::catalog::defaults::is_marked(backup) {
        crate::catalog::defaults::mark(catalog);
    }
    if catalog::auto::is_marked(backup) {
        catalog::auto::mark(catalog);
    }
    if kv.control().clock_may_lag() {
        catalog.raise_clock_floor(floor_millis);
    } else {
        clock.shared().observe(Timestamp::from_millis(floor_millis));
    }
    Ok(())
}

async fn finish(kv: &Kv, backup: &Catalog, restore: StorageId) -> Result<()> {
    let mut transaction = lock(kv).await?;
    if transaction.catalog().has_finished(restore) {
        transaction.rollback().await;
        return Ok(());
    }
    check_empty(&mut transaction).await?;
    let catalog = transaction.catalog_mut()?;
    *catalog = catalog.restored(backup, restore)?;
    // Taking the lock has brought an epoch above the clock floor. The other nodes need it before they make row ids.
    kv.control().share_clock().await;
    transaction.commit().await?;
    tracing::info!(%restore, "a restore has finished");
    Ok(())
}

async fn write(kv: &Kv, restore: StorageId, table: TableId, index: IndexId, rows: &[u8]) -> Result<()> {
    if kv.router().catalog().staged_table(restore, table).is_err() {
        kv.control().refresh_catalog().await?;
    }
    let catalog = kv.router().catalog();
    let table = catalog.staged_table(restore, table)?;
    let keyspace =
        catalog.keyspace(table.keyspace_of(index)).ok_or_else(|| Error::internal("a table has no keyspace"))?;
    let mut by_tablet: BTreeMap<TabletId, Vec<KeyValue>> = BTreeMap::new();
    for row in backup_rows(rows) {
        let row = row?;
        check_key_bytes(row.key.len(), 2 * RECORD_ENCODED_KEY_BYTES_MAX)?;
        let partition_key =
            table.partition_key_of(index, row.key).filter(|_| index == IndexId::PRIMARY || !table.is_multi());
        let position =
            keyspace.partitioner().position(partition_key.ok_or_else(|| malformed("there is no such index"))?);
        let key = [&key::prefix(table.storage, index, position.bucket())[..], row.key].concat();
        by_tablet.entry(keyspace.tablet_at(&position)).or_default().push((key, row.value.to_vec()));
        kv.router().env().yield_if_needed().await;
    }
    let inserted = by_tablet.values().map(|rows| rows.len() as u64).sum();
    let written = if table.is_multi() {
        merge_records(kv, table, by_tablet.into_values().flatten()).await
    } else {
        let writes = by_tablet.into_iter().map(|(tablet, rows)| Box::pin(put_rows(kv, table, tablet, rows)));
        join_all(writes.collect()).await.into_iter().collect()
    };
    if written.is_err() {
        // A partition may have moved.
        kv.control().try_refresh_catalog().await;
    } else if index == IndexId::PRIMARY {
        kv.router().tablets().own().changed().add_batch(table.storage, Counts { inserted, ..Counts::default() });
    }
    written
}

/// Commits rows in one tablet. Nobody can read them yet, so the tablets need no common transaction.
async fn put_rows(kv: &Kv, table: &Table, tablet: TabletId, rows: Vec<KeyValue>) -> Result<()> {
    let (router, mut rows) = (kv.router(), rows.into_iter().peekable());
    let again = |why: &str| Error::new(SqlState::SERIALIZATION_FAILURE, why).with_hint("Send the rows again.");
    while rows.peek().is_some() {
        let (mut writes, mut bytes) = (Vec::new(), 0);
        while bytes < LOAD_PACK_BYTES
            && let Some((key, value)) = rows.next()
        {
            bytes += key.len() + value.len();
            writes.push(Write { key, kind: WriteKind::Put(value) });
        }
        let may_lose = has_followers(&router.topology(), tablet);
        let keys: Vec<_> = writes.iter().filter(|_| may_lose).map(|write| (tablet, write.key.clone())).collect();
        let commit = calls::CommitOne { snapshot: Timestamp::MAX, writes, tables: vec![TableUse::of(table)].into() };
        if let CommitResult::Locked(_) = router.call(tablet, commit).await? {
            return Err(again("the partition is being moved"));
        }
        if may_lose {
            await_followers(router, tablet).await?;
            if kv.get_many(ReadView::at(Timestamp::MAX), &keys, |_| Ok(())).await?.contains(&None) {
                return Err(again("a failover has lost restored rows"));
            }
        }
    }
    Ok(())
}

/// Stores records of a multi-leader table with their own stamps, so that siblings, vectors and tallies stay as they were. Stamps
/// from the future are brought back, because replicas would hold them back.
///
/// All replicas must take them: anti-entropy would drop a record that is older than its replica's purge mark, and an origin may
/// continue the tally of a node with its number only if it has all of that tally.
async fn merge_records(kv: &Kv, table: &Table, records: impl Iterator<Item = KeyValue>) -> Result<()> {
    let start = table.restore_began().ok_or_else(|| {
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the restore was begun by an older release")
            .with_hint("Run the restore again.")
    })?;
    let limit = merge::stamp_limit(start);
    let mutation = |(key, record): KeyValue| {
        let record = merge::with_stamps_up_to(record, start, limit).map_err(|error| malformed(error.message()))?;
        Ok(Mutation { key, change: Change::Merge(record) })
    };
    let mutations = records.map(mutation).collect::<Result<Vec<_>>>()?;
    let consistency = Consistency { write: Some(Quorum::All), read: None, sloppy: Some(false) };
    let session = RefCell::default();
    match (Quorums { kv, table, consistency, session: &session }).write(mutations, false).await {
        Err(error) if error.state() == SqlState::CANNOT_CONNECT_NOW => {
            Err(error.with_hint("A restore needs all replicas of multi-leader tables. Start or resume every node."))
        }
        written => written.map(drop),
    }
}
