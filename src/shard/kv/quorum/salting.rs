//! Salted keys: the writes of one hot row go to one of several buckets, which lie in different tablets (`catalog/salting.rs`).
//!
//! A bucket is a last-write-wins row that holds the written row, or NULL for a delete. A point read merges the row with all its
//! buckets. A scan first has that merge written back to the row, with its old stamp, so that filters and indexes see it.
//!
//! Invariants:
//! - Every write of a salted key is in a bucket, and no bucket is emptied. So an old bucket cannot undo a delete whose tombstone was
//!   purged from the row.
//! - Salting ends in three steps: writes go to the row as well, the buckets of all replicas are merged into it, and the mark is removed.

use super::{Consistency, Quorums, Receipt, WriteOptions, partly_written};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{IndexId, TabletId},
        key::{self, PREFIX_BYTES},
        merge::{self, Change, Mutation},
        modes::Quorum,
        row::{RowEncoder, RowReader},
    },
    catalog::{Keyspace, SaltedKey, Table},
    error::Result,
};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// The salted keys of a table, in this core's current catalog.
pub(super) struct SaltedKeys {
    table: Arc<Table>,
    companion: Arc<Table>,
    keyspace: Arc<Keyspace>,
}

impl SaltedKeys {
    fn all(&self) -> impl Iterator<Item = &SaltedKey> {
        self.table.salting().into_iter().flat_map(|salting| &salting.keys)
    }

    fn find(&self, user_key: &[u8]) -> Option<&SaltedKey> {
        self.all().find(|salted| user_key.get(PREFIX_BYTES..) == Some(&salted.primary_key))
    }

    fn user_key(&self, table: &Table, primary_key: &[u8]) -> Vec<u8> {
        let bucket = self.keyspace.partitioner().position(table.partition_key(primary_key)).bucket();
        [&key::prefix(table.storage, IndexId::PRIMARY, bucket), primary_key].concat()
    }

    /// The salt of a bucket, and its user key. The row's user key has the table's storage, so TRUNCATE leaves all buckets behind.
    fn bucket(&self, user_key: &[u8], salted: &SaltedKey, number: u8) -> ([u8; 16], Vec<u8>) {
        let salt = xxh3_128(&[user_key, &salted.generation.to_be_bytes(), &[number]].concat()).to_be_bytes();
        let mut primary_key = [0; 64];
        let length = key::write_bytes(&salt, &mut primary_key);
        (salt, self.user_key(&self.companion, &primary_key[..length]))
    }

    /// The write to a bucket that stands for a mutation, if its key is salted. `choice` selects the bucket.
    fn divert(&self, mutation: &Mutation, choice: u64) -> Option<Mutation> {
        let salted = self.find(&mutation.key)?;
        let (salt, key) = self.bucket(&mutation.key, salted, (choice % u64::from(salted.buckets.max(1))) as u8);
        let mut row = Vec::new();
        let mut encoder = RowEncoder::new(self.companion.version, 2, &mut row);
        encoder.push_bytes(&salt);
        match &mutation.change {
            Change::Put(written) => encoder.push_bytes(written),
            Change::Delete => encoder.push_null(),
            _ => return None,
        }
        Some(Mutation { key, change: Change::Put(row) })
    }
}

/// The row's record that a bucket's record stands for.
fn unwrap_bucket(record: &[u8]) -> Result<Option<Vec<u8>>> {
    let header = merge::header(record)?;
    let Some(row) = header.row else { return Ok(None) };
    let [_, written] = RowReader::new(row)?.leading_bytes()?;
    written.map_or(Change::Delete, |row| Change::Put(row.to_vec())).apply(None, header.stamp).map(Some)
}

impl<'a> Quorums<'a> {
    /// `None` if the table has none. A plan's descriptor may be older, since salting does not change the table's version.
    pub(super) fn salted_keys(self) -> Option<SaltedKeys> {
        self.router().tablets().own().with_catalog(|catalog| {
            let table = catalog.table(self.table.id)?;
            let companion = catalog.table(table.salting()?.companion)?.clone();
            Some(SaltedKeys { table: table.clone(), companion, keyspace: catalog.keyspace(table.keyspace)?.clone() })
        })
    }

    /// The same quorums for the buckets. They are strict: a write that only substitutes have could arrive after salting has ended.
    fn on_buckets(self, salted: &'a SaltedKeys) -> Quorums<'a> {
        let (options, Consistency { write, read, .. }) = (self.table.multi.as_ref(), self.consistency);
        let (write, read) = (write.or(options.map(|it| it.write_quorum)), read.or(options.map(|it| it.read_quorum)));
        Quorums { table: &salted.companion, consistency: Consistency { write, read, sloppy: Some(false) }, ..self }
    }

    /// Merges the buckets of a key into the record of its row. False if they add nothing.
    pub(super) async fn merge_buckets(
        self,
        all: &SaltedKeys,
        key: &[u8],
        record: &mut Option<Vec<u8>>,
    ) -> Result<bool> {
        let Some(salted) = all.find(key) else { return Ok(false) };
        let keys = Vec::from_iter((0..salted.used_buckets).map(|number| all.bucket(key, salted, number).1));
        let mut has_changed = false;
        for bucket in self.on_buckets(all).read_rows(&keys).await?.into_iter().flatten() {
            let newer = match (&*record, unwrap_bucket(&bucket)?) {
                (Some(known), Some(written)) => merge::merge(known, &written)?,
                (_, written) => written,
            };
            if newer.is_some() {
                (*record, has_changed) = (newer, true);
            }
        }
        Ok(has_changed)
    }

    /// [`Quorums::write`] for a table with salted keys.
    pub(super) async fn write_salted(
        self,
        all: &SaltedKeys,
        mutations: Vec<Mutation>,
        options: WriteOptions,
    ) -> Result<Vec<Receipt>> {
        // The quorums of two buckets do not overlap, so only a read of all buckets orders a write after the earlier ones.
        let salted = mutations.iter().filter(|it| it.change.is_stamped() && all.find(&it.key).is_some());
        let keys = Vec::from_iter(salted.map(|it| it.key.clone()));
        if !keys.is_empty() && self.write_quorum(usize::MAX) > 1 {
            let consistency = Consistency { read: self.on_buckets(all).consistency.write, ..self.consistency };
            Quorums { consistency, ..self }.read(&keys).await?;
        }
        // One choice for the call keeps the mutations of a key in order.
        let choice = self.router().env().random_u64();
        let (places, diverted): (Vec<usize>, Vec<Mutation>) =
            mutations.iter().enumerate().filter_map(|(place, it)| Some((place, all.divert(it, choice)?))).unzip();
        let mut receipts = vec![None; mutations.len()];
        for (&place, receipt) in places.iter().zip(self.on_buckets(all).write_rows(diverted, options).await?) {
            let record = receipt.record.as_deref().map(unwrap_bucket).transpose()?.flatten();
            receipts[place] = Some(Receipt { record, ..receipt });
        }
        // If salting has begun to end meanwhile, the merge of the buckets may have missed these writes.
        let is_current = self.salted_keys().is_some_and(|now| now.companion == all.companion);
        let is_done = |key: &[u8]| is_current && all.find(key).is_some_and(|salted| salted.buckets > 1);
        let rest =
            mutations.into_iter().enumerate().filter(|(place, it)| receipts[*place].is_none() || !is_done(&it.key));
        let (rest_places, rest): (Vec<usize>, Vec<Mutation>) = rest.unzip();
        let written = self.write_rows(rest, options).await;
        let written = written.map_err(|error| if places.is_empty() { error } else { partly_written(error) })?;
        rest_places.into_iter().zip(written).for_each(|(place, receipt)| receipts[place] = Some(receipt));
        Ok(receipts.into_iter().flatten().collect())
    }

    /// Brings the salted rows of a tablet up to date on its nearest replica, before a scan.
    pub(super) async fn merge_back(self, all: &SaltedKeys, tablet: TabletId) -> Result<()> {
        let nearest = Consistency { write: Some(Quorum::One), sloppy: Some(false), ..self.consistency };
        for key in all.all().map(|salted| all.user_key(self.table, &salted.primary_key)) {
            if self.tablet_of(&all.keyspace, &key)? != tablet {
                continue;
            }
            let mut record = self.read_rows(std::slice::from_ref(&key)).await?.pop().flatten();
            let (is_absent, has_changed) = (record.is_none(), self.merge_buckets(all, &key, &mut record).await?);
            let Some(record) = record.filter(|_| has_changed) else { continue };
            if !is_absent || merge::header(&record)?.row.is_some() {
                let mutations = vec![Mutation { key, change: Change::Merge(record) }];
                Quorums { consistency: nearest, ..self }.write_rows(mutations, WriteOptions::default()).await?;
            }
        }
        Ok(())
    }

    /// The second step of ending the salting of a key, which needs all replicas. Returns the companion table that it has read, or
    /// `None` if the key is not in that step.
    pub fn drain_buckets(self, primary_key: &'a [u8]) -> Boxed<'a, Result<Option<Arc<Table>>>> {
        boxed(async move {
            let Some(all) = self.salted_keys() else { return Ok(None) };
            let (key, mut record) = (all.user_key(self.table, primary_key), None);
            if all.find(&key).is_none_or(|salted| salted.buckets > 1) {
                return Ok(None);
            }
            let consistency = Consistency { write: Some(Quorum::All), read: Some(Quorum::All), sloppy: Some(false) };
            let everywhere = Quorums { consistency, ..self };
            everywhere.merge_buckets(&all, &key, &mut record).await?;
            let mutations = Vec::from_iter(record.map(|record| Mutation { key, change: Change::Merge(record) }));
            everywhere.write_rows(mutations, WriteOptions::default()).await.map(|_| Some(all.companion))
        })
    }
}
