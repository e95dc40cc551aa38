//! The shard-local key-value calls of the library: no hop to another core, and no copy where it can be avoided.
//!
//! They work on the rows of `kv.records` whose tablets this core leads, and fail with 55000 for others. Writes are blind: the last
//! one wins. A batch is atomic, and durable when its call returns, except with [`Shard::local_batch_unsynced`]. Writes also fail
//! with 55000 if the table has an index, a trigger or a further column. [`records`] does the work.
//!
//! If `kv.records` is a multi-leader table, they work on every core that has a replica. Reads then ask that replica alone, writes
//! wait for the table's write quorum, and a batch is atomic only within one tablet and up to 1 MiB.

use super::Shard;
use crate::{
    base::{
        ids::{PartitionId, TabletId},
        time::Timestamp,
        write::Write,
    },
    error::Result,
    kv::records::{self, Change, KeyBuffer},
};
use std::collections::BTreeMap;

impl Shard {
    /// The hash bucket that a key is stored under. It does not change when partitions are split, merged or moved.
    pub fn key_value_partition(&self, key: &[u8]) -> PartitionId {
        // The calls that take the bucket report what is wrong.
        records::layout(self.kv()).and_then(|layout| layout.bucket_of(key)).unwrap_or_default()
    }

    /// The longest row or value that this node stores.
    pub fn row_bytes_max(&self) -> usize {
        self.transactions().row_bytes_max()
    }

    /// Whether this core leads the tablet of a key now.
    pub fn owns(&self, key: &[u8]) -> bool {
        let tablet = records::layout(self.kv()).and_then(|layout| layout.tablet_of(key));
        tablet.is_ok_and(|tablet| self.tablets().peek(tablet).is_some())
    }

    /// The write that changes a key of any core, and the tablet that takes it. It does not maintain indexes.
    pub fn key_value_write(&self, key: &[u8], value: Option<&[u8]>) -> Result<(TabletId, Write)> {
        records::check_value(self.kv(), value)?;
        let layout = records::writable_layout(self.kv())?;
        layout.check_ordered("a transactional write")?;
        layout.write(key, value)
    }

    /// Gives the value of a key to `read`. On a single node it is not copied.
    pub async fn local_get_with<R>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
        records::get_here(self.kv(), key, read).await.inspect(|_| self.count_local(key))
    }

    /// A copy of a key's value.
    pub async fn local_get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.local_get_with(key, <[u8]>::to_vec).await
    }

    /// Writes a value.
    pub async fn local_put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        records::write_here(self.kv(), &[(key, Some(value))]).await.inspect(|()| self.count_local(key))
    }

    /// Removes a key.
    pub async fn local_delete(&self, key: &[u8]) -> Result<()> {
        records::write_here(self.kv(), &[(key, None)]).await.inspect(|()| self.count_local(key))
    }

    /// Writes values and removes keys (`None`), all or nothing. All keys must be this core's; of two changes of one key the
    /// last counts.
    pub async fn local_batch<'a>(&self, changes: impl IntoIterator<Item = Change<'a>>) -> Result<()> {
        let mut collected = records::OneOrMany::of(changes.into_iter());
        let changes = collected.as_mut_slice();
        records::write_here(self.kv(), changes).await?;
        changes.iter().for_each(|(key, _)| self.count_local(key));
        Ok(())
    }

    /// The same **without waiting for the device: what it acknowledges can be lost.**
    ///
    /// It returns when the changes have their place in the log, which goes to the device every few milliseconds. Others see
    /// them from then on. If the process or the machine dies, the writes of the last moments are lost (those of [`SOON`] and of
    /// a sync): on each core the latest ones, and never a part of a batch. For what can be had again, as a cache; everything
    /// else is for [`Shard::local_batch`].
    ///
    /// It waits for the sync after all in a cluster, for a long batch, and while the table is locked or a key is being moved.
    ///
    /// [`SOON`]: crate::storage::log::SOON
    pub async fn local_batch_unsynced<'a>(&self, changes: impl IntoIterator<Item = Change<'a>>) -> Result<()> {
        records::write_unsynced_here(self.kv(), changes.into_iter().inspect(|(key, _)| self.count_local(key))).await
    }

    /// Removes all keys of one bucket from `from` to `to`, which stays, or to the bucket's end. The bucket must be this core's.
    /// Rows that SQL has stored under these keys with a clustering key are removed too.
    ///
    /// It costs as much as to remove one key, however many there are; what they take on disk is free when compaction has come
    /// by. Until then the range is remembered: of [`DELETED_RANGES_MAX`](crate::base::limits::DELETED_RANGES_MAX) in a tablet
    /// further ones wait, and fail with 53400 when transactions or scans that are open for long keep it from getting on. So this
    /// is for many keys; few are removed with [`Shard::local_batch`]. With history or a replication slot, a tree that is close to
    /// that limit deletes the keys one by one in a transaction instead. At the limit, a steady writer of them can fail it with 40001.
    ///
    /// It is ordered after the existing versions, as other writes are. It fails with 40001 while the bucket is being moved or is
    /// spread over several tablets, and while a transaction that is too long for one log record is writing to the table.
    pub async fn local_delete_range(&self, partition: PartitionId, from: &[u8], to: Option<&[u8]>) -> Result<()> {
        records::replace_range_here(self.kv(), partition, (from, to), &[]).await
    }

    /// The same, and then writes values and removes keys (`None`) of the same tablet, all or nothing.
    pub async fn local_replace_range<'a>(
        &self,
        partition: PartitionId,
        from: &[u8],
        to: Option<&[u8]>,
        changes: impl IntoIterator<Item = Change<'a>>,
    ) -> Result<()> {
        let changes = Vec::from_iter(changes);
        records::replace_range_here(self.kv(), partition, (from, to), &changes).await?;
        changes.iter().for_each(|(key, _)| self.count_local(key));
        Ok(())
    }

    /// Calls `visit` for each key of one bucket from `from` on, in key order and at one snapshot, until it gives false. The bucket
    /// must be this core's. If a split has spread it over several cores, any of them reads all of it.
    pub async fn local_scan(
        &self,
        partition: PartitionId,
        from: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<()> {
        records::scan_here(self.kv(), partition, from, visit).await
    }

    /// The first keys of this core from `from` on, `limit` at most, with their values as they were at the time of a snapshot
    /// that is open. Fails with 40001 if keys have moved here since then.
    pub async fn local_first(&self, from: &[u8], limit: usize, at: Timestamp) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        records::first_here(self.kv(), from, limit, at).await
    }

    /// Counts a call for the detection of hot spots. Most calls of a busy core are only sampled.
    #[inline]
    fn count_local(&self, key: &[u8]) {
        if let Some(weight) = self.kv().ops().weight_of_local_call() {
            self.count_weighted(key, weight);
        }
    }

    #[inline(never)]
    fn count_weighted(&self, key: &[u8], weight: u64) {
        let (Ok(layout), mut buffer) = (records::layout(self.kv()), KeyBuffer::default()) else { return };
        if let Ok((stored, _)) = layout.locate(key, &mut buffer) {
            let ops = self.kv().ops();
            self.transactions().with_catalog(|catalog| ops.record_weighted(catalog, layout.table(), stored, weight));
        }
    }
}
