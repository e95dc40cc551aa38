//! The key-value namespace on the own core: the library's calls without a hop, and without a copy where it can be avoided.
//!
//! Keys lie in [`KEY_VALUE_STORAGE`], in the partition that the key hashes to. Writes are blind: the last one wins; a batch is
//! atomic. Each is durable when its call returns, but for [`Shard::local_batch_unsynced`]. What another core owns is refused.

use super::Shard;
use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId},
        key::{self, PREFIX_BYTES},
        limits,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind, check_key_bytes, check_row_bytes},
    },
    catalog::{KEY_VALUE_KEYSPACE, KEY_VALUE_STORAGE},
    error::{Error, Result},
    storage::lsm::Direction,
    txn::{Look, ReadView},
};
use std::{
    collections::BTreeMap,
    ops::{Bound, Range},
};

/// Keys up to this length are put together on the stack.
const SHORT_KEY_BYTES: usize = 120;
/// How many rows a scan gives before it lets others have their turn.
const ROWS_BETWEEN_YIELDS: usize = 16;

/// A user key, on the stack if it is short.
enum UserKey {
    Short([u8; SHORT_KEY_BYTES + PREFIX_BYTES], usize),
    Long(Vec<u8>),
}

impl UserKey {
    fn bytes(&self) -> &[u8] {
        match self {
            UserKey::Short(bytes, length) => &bytes[..*length],
            UserKey::Long(bytes) => bytes,
        }
    }

    /// With a new value, or none to remove it.
    fn into_write(self, value: Option<&[u8]>) -> Write {
        let key = match self {
            UserKey::Long(bytes) => bytes,
            short => short.bytes().to_vec(),
        };
        Write { key, kind: value.map_or(WriteKind::Delete, |value| WriteKind::Put(value.to_vec())) }
    }
}

/// A new value, if it is not too long.
fn checked(value: Option<&[u8]>) -> Result<Option<&[u8]>> {
    check_row_bytes(value.map_or(0, <[u8]>::len), limits::ROW_BYTES_MAX)?;
    Ok(value)
}

fn check_length(key: &[u8]) -> Result<()> {
    check_key_bytes(key.len(), limits::KEY_BYTES_MAX - PREFIX_BYTES)
}

/// The user keys of a partition from `from` to `to`, which is not among them, or to its end.
fn user_range(partition: PartitionId, from: &[u8], to: Option<&[u8]>) -> Result<Range<Vec<u8>>> {
    check_length(from)?;
    check_length(to.unwrap_or_default())?;
    if to.is_some_and(|to| to < from) {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "the range of keys ends before it begins")
            .with_hint("Give the lesser key first; the other one is not part of the range."));
    }
    let prefix = key::prefix(KEY_VALUE_STORAGE, IndexId::PRIMARY, partition);
    let end = to.map(|to| [&prefix, to].concat()).or_else(|| key::prefix_end(&prefix));
    let end = end.ok_or_else(|| Error::internal("the key-value namespace has no end"))?;
    Ok([&prefix, from].concat()..end)
}

impl Shard {
    /// The partition of the key-value namespace that a key lies in.
    pub fn key_value_partition(&self, key: &[u8]) -> PartitionId {
        let catalog = self.catalog();
        let partitions = catalog.keyspace(KEY_VALUE_KEYSPACE).map_or(1, |keyspace| keyspace.partitioner().buckets());
        key::partition_of(key, partitions)
    }

    /// The longest row or value that this node stores.
    pub(crate) fn row_bytes_max(&self) -> usize {
        self.transactions().row_bytes_max()
    }

    /// Whether this core owns a key of the namespace.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.place_of(key).is_ok_and(|(owner, _)| self.is_own(owner))
    }

    /// The user key of a key of the namespace, if this core owns it.
    fn own_key(&self, key: &[u8]) -> Result<UserKey> {
        let (owner, user_key) = self.place_of(key)?;
        self.check_own("key", owner)?;
        Ok(user_key)
    }

    /// Fails in a cluster, where keys and values without a table cannot be had.
    pub fn check_alone(&self) -> Result<()> {
        self.tablets().local_id().map(drop).ok_or_else(|| Error::unsupported("the key-value namespace in a cluster"))
    }

    /// Whether a tablet is this core's own tree.
    fn is_own(&self, tablet: TabletId) -> bool {
        self.tablets().local_id() == Some(tablet)
    }

    fn check_own(&self, what: &str, owner: TabletId) -> Result<()> {
        if self.is_own(owner) {
            return Ok(());
        }
        self.check_alone()?;
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("the {what} is owned by another core"))
            .with_detail(format!("This is shard {}; the owner is tablet {owner}.", self.id()))
            .with_hint(format!("Run the call on the core that owns the {what}.")))
    }

    /// Fails if this core does not own a partition.
    fn check_partition(&self, partition: PartitionId) -> Result<()> {
        let owner = self.transactions().with_catalog(|catalog| catalog.tablet_of(KEY_VALUE_KEYSPACE, partition));
        let missing = || {
            let message = format!("the key-value namespace has no partition {partition}");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        };
        self.check_own("partition", owner.ok_or_else(missing)?)
    }

    /// A change of a key of any core as a transaction makes it, and who owns the key.
    pub fn key_value_write(&self, key: &[u8], value: Option<&[u8]>) -> Result<(TabletId, Write)> {
        let (owner, user_key) = self.place_of(key)?;
        Ok((owner, user_key.into_write(checked(value)?)))
    }

    /// Who owns a key, and its user key.
    fn place_of(&self, key: &[u8]) -> Result<(TabletId, UserKey)> {
        check_length(key)?;
        let partition = self.transactions().with_catalog(|catalog| {
            let keyspace = catalog.keyspace(KEY_VALUE_KEYSPACE)?;
            let position = keyspace.partitioner().position(key);
            Some((position.bucket(), keyspace.tablet_at(&position)))
        });
        let Some((partition, owner)) = partition else {
            return Err(Error::internal("the key-value namespace is not in the catalog"));
        };
        let prefix = key::prefix(KEY_VALUE_STORAGE, IndexId::PRIMARY, partition);
        let user_key = if key.len() <= SHORT_KEY_BYTES {
            let mut bytes = [0; SHORT_KEY_BYTES + PREFIX_BYTES];
            bytes[..PREFIX_BYTES].copy_from_slice(&prefix);
            bytes[PREFIX_BYTES..][..key.len()].copy_from_slice(key);
            UserKey::Short(bytes, PREFIX_BYTES + key.len())
        } else {
            UserKey::Long([&prefix, key].concat())
        };
        Ok((owner, user_key))
    }

    /// Gives the value of a key to `read` where it lies, without copying it.
    pub async fn local_get_with<R>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
        let user_key = self.own_key(key)?;
        let view = ReadView::at(self.sequencer().now());
        let mut read = Some(read);
        let once = |value: &[u8]| read.take().map(|read| read(value));
        match self.transactions().look_with(&view, user_key.bytes(), once) {
            Ok(Look::Value(value) | Look::Own(value)) => return Ok(value.flatten()),
            Ok(Look::Wait(_) | Look::Read) => {}
            Err(failure) => return Err(self.tablets().error(failure)),
        }
        let Some(read) = read else { return Ok(None) };
        // It takes longer, so what the snapshot needs must be kept.
        let snapshot = self.begin_snapshot();
        let view = ReadView::at(snapshot.timestamp());
        self.transactions()
            .get_with(&view, user_key.bytes(), read)
            .await
            .map_err(|failure| self.tablets().error(failure))
    }

    /// A copy of a key's value.
    pub async fn local_get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.local_get_with(key, <[u8]>::to_vec).await
    }

    /// Writes a value.
    pub async fn local_put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        self.local_batch([(key, Some(value))]).await
    }

    /// Removes a key.
    pub async fn local_delete(&self, key: &[u8]) -> Result<()> {
        self.local_batch([(key, None)]).await
    }

    /// Writes values and removes keys (`None`), all or nothing. All keys must be this core's; of two changes of one key the
    /// last counts.
    pub async fn local_batch<'a>(&self, changes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Result<()> {
        self.write_synced(self.own_changes(changes)?).await
    }

    /// The same **without waiting for the device: what it acknowledges can be lost.**
    ///
    /// It returns when the changes have their place in the log, which goes to the device every few milliseconds. Others see
    /// them from then on. If the process or the machine dies, the writes of the last moments are lost (those of [`SOON`] and of
    /// a sync): on each core the latest ones, and never a part of a batch. For what can be had again, as a cache; everything
    /// else is for [`Shard::local_batch`].
    ///
    /// [`SOON`]: crate::storage::log::SOON
    pub async fn local_batch_unsynced<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<()> {
        let changes = self.own_changes(changes)?;
        let keys_and_values = changes.iter().map(|(key, value)| (key.bytes(), *value));
        let written = self.transactions().write_ahead(keys_and_values).await;
        match written.map_err(|failure| self.tablets().error(failure))? {
            true => Ok(()),
            false => self.write_synced(changes).await,
        }
    }

    fn own_changes<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<Vec<(UserKey, Option<&'a [u8]>)>> {
        changes.into_iter().map(|(key, value)| Ok((self.own_key(key)?, checked(value)?))).collect()
    }

    /// Removes all keys of one partition from `from` to `to`, which stays, or to the partition's end. The partition must be this
    /// core's.
    ///
    /// It costs as much as to remove one key, however many there are; what they take on disk is free when compaction has come
    /// by. Until then the range is remembered: of [`DELETED_RANGES_MAX`](limits::DELETED_RANGES_MAX) on a core further ones
    /// wait, and fail with 53400 when transactions or scans that are open for long keep it from getting on. So this is for
    /// many keys; few are removed with [`Shard::local_batch`].
    ///
    /// It comes after whatever is there, as other writes do. While somebody is in the middle of a batch for the namespace that is
    /// too long for one record, it fails with 40001: try again then.
    pub async fn local_delete_range(&self, partition: PartitionId, from: &[u8], to: Option<&[u8]>) -> Result<()> {
        self.local_replace_range(partition, from, to, std::iter::empty()).await
    }

    /// The same, and then writes values and removes keys (`None`) as [`Shard::local_batch`] does, all or nothing.
    pub async fn local_replace_range<'a>(
        &self,
        partition: PartitionId,
        from: &[u8],
        to: Option<&[u8]>,
        changes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<()> {
        self.check_partition(partition)?;
        let keys = user_range(partition, from, to)?;
        let changes = self.own_changes(changes)?;
        if keys.is_empty() {
            return self.write_synced(changes).await;
        }
        let writes = changes.into_iter().map(|(key, value)| key.into_write(value));
        self.transactions().delete_range(keys, writes.collect()).await.map_err(|failure| self.tablets().error(failure))
    }

    async fn write_synced(&self, changes: Vec<(UserKey, Option<&[u8]>)>) -> Result<()> {
        let writes = changes.into_iter().map(|(key, value)| key.into_write(value));
        self.transactions().commit_blind(writes.collect()).await.map_err(|failure| self.tablets().error(failure))
    }

    /// Calls `visit` for each key of one partition from `from` on, in key order, until it gives false. The partition must be
    /// this core's.
    pub async fn local_scan(
        &self,
        partition: PartitionId,
        from: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<()> {
        self.check_partition(partition)?;
        let snapshot = self.begin_snapshot();
        self.scan_partition(partition, snapshot.timestamp(), from, visit).await
    }

    /// The first keys of this core from `from` on, `limit` at most, with their values as they were at the time of a snapshot
    /// that is open.
    pub async fn local_first(&self, from: &[u8], limit: usize, at: Timestamp) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let catalog = self.catalog();
        let owners =
            (0..).map(PartitionId).map_while(|bucket| Some((bucket, catalog.tablet_of(KEY_VALUE_KEYSPACE, bucket)?)));
        let own = owners.filter(|(_, owner)| self.is_own(*owner));
        let mut first = BTreeMap::new();
        for (partition, _) in own {
            let visit = |key: &[u8], value: &[u8]| {
                let is_full = first.len() >= limit;
                if is_full && first.last_key_value().is_none_or(|(last, _): (&Vec<u8>, _)| key > last.as_slice()) {
                    return false;
                }
                first.insert(key.to_vec(), value.to_vec());
                if is_full {
                    first.pop_last();
                }
                true
            };
            self.scan_partition(partition, at, from, visit).await?;
        }
        Ok(first)
    }

    async fn scan_partition(
        &self,
        partition: PartitionId,
        at: Timestamp,
        from: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<()> {
        let prefix = key::prefix(KEY_VALUE_STORAGE, IndexId::PRIMARY, partition);
        let end = key::prefix_end(&prefix).map_or(Bound::Unbounded, Bound::Excluded);
        let view = ReadView::at(at);
        let range = (Bound::Included([&prefix, from].concat()), end);
        let mut scan = self.transactions().scan(view, range, Direction::Forward).await;
        let mut rows = 0usize;
        while scan.next().await.map_err(|failure| self.tablets().error(failure))? {
            let user_key = scan.key().get(PREFIX_BYTES..).unwrap_or_default();
            if !visit(user_key, scan.value()) {
                return Ok(());
            }
            rows += 1;
            // It looks at the clock, which costs as much as a row.
            if rows.is_multiple_of(ROWS_BETWEEN_YIELDS) {
                self.env().yield_if_needed().await;
            }
        }
        Ok(())
    }
}
