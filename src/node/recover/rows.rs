//! Merges the rows of all sources, in key order, into the trees of a new single node.

use super::{
    Recovery,
    claims::{Candidate, Merged},
    plan::Plan,
    report::Notes,
};
use crate::{
    base::{
        ids::{IndexId, StorageId},
        key, merge, msgpack,
        row::long,
        time::Timestamp,
    },
    catalog::{self, Catalog, SYSTEM_STORAGE, recovery::advanced_counter, sequence_blocks::Counter},
    control::SystemRows,
    error::{Error, Result},
    node::{Progress, grow::flush_and_close, serial_values::SerialValues},
    replication::multi::proto::Entry,
    shard,
    storage::{
        log::{Log, LogPosition},
        lsm::{Cursor, Direction, Lsm, ValueRef, View},
    },
    txn::{Broken, Follower, Sequencer},
};
use std::{collections::BTreeSet, ops::Bound};

const KEYS_BETWEEN_REPORTS: u64 = 4096;
/// Of the records that wait in memory for `system.divergent_ops`.
const LATE_BYTES_MAX: usize = 256 << 20;

struct Writer<'a> {
    plan: &'a Plan,
    /// The new one.
    catalog: &'a Catalog,
    /// By core, each with the bytes that it has taken since its last flush.
    trees: Vec<(Follower, usize)>,
    flush_bytes: usize,
    clock: &'a Sequencer,
    /// The timestamp of all rows. Multi-leader stamps go on from a tree's clock, so it must stay near the wall clock.
    at: Timestamp,
    serials: SerialValues<'a>,
    /// Keys of tables and indexes that are newer than the catalog.
    unknown_keys: u64,
    /// Rows that are left out because a long value was skipped as damaged.
    damaged_rows: u64,
    late: LateWrites,
}

/// The multi-leader writes that cannot be merged.
#[derive(Default)]
struct LateWrites {
    records: Vec<Entry>,
    bytes: usize,
    /// Those that cannot be listed either.
    left_out: u64,
}

impl LateWrites {
    fn add(&mut self, key: &[u8], record: &[u8]) {
        self.bytes += key.len() + record.len() + size_of::<Entry>();
        match self.bytes <= LATE_BYTES_MAX {
            true => self.records.push(Entry { key: key.to_vec().into(), record: record.to_vec().into() }),
            false => self.left_out += 1,
        }
    }
}

/// Makes the trees of `shards`, with the rows where `catalog` wants them. Returns the records that came too late to be merged.
pub(super) async fn copy(
    recovery: &Recovery<'_>,
    plan: &Plan,
    catalog: &Catalog,
    shards: &[shard::Options],
    notes: &mut Notes,
) -> Result<Vec<Entry>> {
    let first = shards.first().ok_or_else(|| Error::corrupt("a node has no cores"))?;
    let mut trees = Vec::new();
    for shard in shards {
        trees.push((Follower::open(recovery.env, shard.lsm.clone(), shard.sequencer.clone()).await?, 0));
        // SSTables without a log would pass for a core that has lost it.
        Log::open(recovery.env, shard.log.clone(), LogPosition::default(), |_, _| Ok(())).await?.close().await?;
    }
    let serials = SerialValues::new(catalog);
    let (clock, flush_bytes) = (&*first.sequencer, first.lsm.memtable_bytes);
    let at = clock.draw(recovery.env.wall_micros());
    let late = LateWrites::default();
    let mut writer =
        Writer { plan, catalog, trees, flush_bytes, clock, at, serials, unknown_keys: 0, damaged_rows: 0, late };
    writer.merge_sources(recovery).await?;
    writer.write_system_rows(recovery, notes).await?;
    if writer.damaged_rows > 0 {
        notes.add("lost", format!("{} rows with a damaged long value", writer.damaged_rows));
    }
    if writer.unknown_keys > 0 {
        let count = writer.unknown_keys;
        notes
            .add("lost", format!("{count} rows and index entries of a schema change that the surviving catalog lacks"));
    }
    if writer.late.left_out > 0 {
        let count = writer.late.left_out;
        notes.add(
            "lost",
            format!("{count} late multi-leader writes, whose table is gone or which are too many to list"),
        );
    }
    for (tree, _) in writer.trees {
        flush_and_close(tree).await?;
    }
    Ok(writer.late.records)
}

impl Writer<'_> {
    async fn merge_sources(&mut self, recovery: &Recovery<'_>) -> Result<()> {
        let start = |storage: StorageId| storage.0.to_be_bytes().to_vec();
        let range = (
            Bound::Included(start(StorageId(SYSTEM_STORAGE.0 + 1))),
            Bound::Excluded(start(StorageId::FIRST_TEMPORARY)),
        );
        let trees = self.plan.sources.iter().map(|source| source.replica.lsm());
        let mut cursors: Vec<Cursor> =
            trees.map(|it| it.cursor(View::at(Timestamp::MAX), range.clone(), Direction::Forward)).collect();
        let all_bytes = self.plan.sources.iter().map(|source| source.raw_bytes).sum();
        let (mut heads, mut due) = (BTreeSet::<(Vec<u8>, usize)>::new(), Vec::from_iter(0..cursors.len()));
        let (mut keys, mut done_bytes, plan) = (0u64, 0u64, self.plan);
        let (mut hints, mut values) = (plan.hints.iter().peekable(), vec![None; cursors.len()]);
        loop {
            for source in due.drain(..) {
                let cursor = &mut cursors[source];
                values[source] = self.next_value(plan.sources[source].replica.lsm(), cursor).await?;
                if let Some(value) = &values[source] {
                    done_bytes += (cursor.key().len() + value.len()) as u64;
                    heads.insert((cursor.key().to_vec(), source));
                }
            }
            let head = heads.pop_first();
            while let Some((key, hint)) = hints.next_if(|(key, _)| head.as_ref().is_none_or(|(next, _)| *key < next)) {
                self.take(key, &[], Some(hint)).await?;
            }
            let Some((key, source)) = head else { return Ok(()) };
            let hint = hints.next_if(|(hinted, _)| **hinted == key).map(|(_, hint)| &hint[..]);
            due.push(source);
            while heads.first().is_some_and(|(next, _)| *next == key) {
                due.extend(heads.pop_first().map(|(_, source)| source));
            }
            let found = due.iter().map(|&source| Candidate {
                source,
                value: values[source].as_deref().unwrap_or_default(),
                at: cursors[source].timestamp(),
            });
            self.take(&key, &found.collect::<Vec<_>>(), hint).await?;
            if keys.is_multiple_of(KEYS_BETWEEN_REPORTS) {
                recovery.operator.progress("copying", Progress { done_bytes, all_bytes });
            }
            keys += 1;
        }
    }

    /// Moves a cursor to the next row or index entry, and returns it whole.
    async fn next_value(&mut self, tree: &Lsm, cursor: &mut Cursor) -> Result<Option<ValueRef>> {
        while cursor.next().await? {
            if long::is_split(cursor.value())
                && long::storage_of_row(cursor.key()).is_some_and(|it| it >= catalog::FIRST_USER_STORAGE)
            {
                // The row stays split if all SSTables with long values were skipped as damaged.
                match tree.get(&View::at(Timestamp::MAX), cursor.key()).await?.filter(|row| !long::is_split(row)) {
                    Some(row) => return Ok(Some(row)),
                    None => self.damaged_rows += 1,
                }
            } else if long::column_of(cursor.key()).is_none() {
                return Ok(cursor.value_ref());
            }
        }
        Ok(None)
    }

    /// Writes the valid version of a key, if it has one.
    async fn take(&mut self, key: &[u8], found: &[Candidate<'_>], hint: Option<&[u8]>) -> Result<()> {
        let plan = self.plan;
        let Some((storage, index, ..)) = key::split(key) else { return Ok(()) };
        let (Some(table), Some((keyspace, position))) =
            (plan.catalog.table_of_storage(storage), plan.catalog.position_of_key(key))
        else {
            let is_unknown = plan.catalog.is_older_than_key(key);
            self.unknown_keys += u64::from(is_unknown);
            self.late.left_out += u64::from(hint.is_some() && !is_unknown);
            return Ok(());
        };
        if !table.is_multi() {
            let Some(value) = plan.claims.choose(keyspace, &position, found) else { return Ok(()) };
            if index == IndexId::PRIMARY {
                self.serials.note(table, value);
            }
            return self.write(key, value).await;
        }
        // Each multi-leader replica builds its own indexes.
        if index != IndexId::PRIMARY {
            return Ok(());
        }
        let hint = hint.map(|record| (keyspace.tablet_at(&position), record));
        let Merged { record, late } = plan.claims.merge(table, found, hint)?;
        late.into_iter().for_each(|record| self.late.add(key, record));
        if let Some(record) = record {
            let record = merge::with_stamps_up_to(record, self.at, merge::stamp_limit(self.at))?;
            self.clock.observe(merge::latest_stamp(&record)?);
            self.serials.note(table, merge::header(&record)?.row.unwrap_or_default());
            self.write(key, &record).await?;
        }
        Ok(())
    }

    async fn write(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let tree = self.catalog.tablet_of_key(key).and_then(|tablet| self.trees.get_mut(tablet.0 as usize));
        let (tree, bytes) = tree.ok_or_else(|| Error::internal("a recovered row belongs to no core"))?;
        tree.lsm().apply([(key, Some(value))], self.at, LogPosition::default());
        *bytes += key.len() + value.len();
        if *bytes >= self.flush_bytes {
            *bytes = 0;
            tree.lsm().flush().await?;
        }
        Ok(())
    }

    /// The catalog, the slots and the counters. The outcomes of transactions are left out, since they may no longer be true.
    async fn write_system_rows(&mut self, recovery: &Recovery<'_>, notes: &mut Notes) -> Result<()> {
        let new = self.catalog;
        for (key, value) in catalog::differences(None, new)? {
            self.write(&key, &value.unwrap_or_default()).await?;
        }
        for (key, row) in self.plan.system.0.iter().filter(|(key, _)| SystemRows::is_slot(key)) {
            self.write(key, row).await?;
        }
        for sequence in new.sequences() {
            let key = Counter::key(sequence.counter());
            let stored = self.plan.system.0.get(&key).map(|row| msgpack::decode::<Counter>(row)).transpose();
            let stored =
                stored.map_err(|cause| Error::corrupt(format!("a sequence's counter cannot be decoded: {cause}")))?;
            let mut counter = stored.unwrap_or_else(|| Counter::initial(sequence));
            let before = counter.value.last_value;
            if !Broken::RecoversOldSequences.is_selected(recovery.broken) {
                counter = advanced_counter(sequence, &counter, self.serials.of(sequence));
            }
            notes.add("sequence", format!("{} moves from {before} to {}", sequence.name, counter.value.last_value));
            let row = msgpack::encode(&counter);
            let row =
                row.map_err(|cause| Error::internal("a sequence's counter cannot be encoded").with_cause(cause))?;
            self.write(&key, &row).await?;
        }
        Ok(())
    }
}
