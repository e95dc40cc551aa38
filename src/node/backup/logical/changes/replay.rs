//! A full backup with the changes up to a moment, as the source of an ordinary restore.

use super::{
    definitions::{catalog_after, fit_other_tables, origin},
    file::Change,
    is_streamed,
    moment::{Moment, with_alternatives},
    sort::{Run, Sorter},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, TableId},
        key::{self, PREFIX_BYTES},
        system_time::show,
        time::Timestamp,
        varint::{Reader, put_bytes},
    },
    catalog::{Catalog, Table},
    coordinator::{Part, backup_rows, decode_catalog, encode_catalog, parts_of},
    error::{Error, Result},
    node::{
        Progress, Watch,
        backup::logical::{Saved, Sink, Source, chunks::Chunk},
    },
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::PathBuf,
};

const SORT_BYTES: usize = 32 << 20;
/// About the rows that go to the restore at once.
const PIECE_BYTES: usize = 256 << 10;

/// The state at a [`Moment`].
pub struct Replay {
    /// Why it may be another moment than the user means.
    pub warnings: Vec<Error>,
    table_warnings: Vec<(TableId, Error)>,
    timestamp: Timestamp,
    catalog: Catalog,
    base: Saved,
    base_catalog: Catalog,
    /// Places in the parts of the manifest.
    base_parts: BTreeMap<(TableId, IndexId), usize>,
    changes: RefCell<Run>,
}

/// Reads the files from the last one back to the full backup, so that each is named by its successor.
fn sort_changes(moment: &Moment, mut watch: Watch) -> Result<Run> {
    let (manifest, mut sorter) = (&moment.base.manifest, Sorter::new(SORT_BYTES));
    let mut take = |changes: &[u8], after: Timestamp| -> Result<()> {
        let mut reader = Reader(changes);
        while !reader.0.is_empty() {
            let change = Change::read(&mut reader)?;
            if after < change.timestamp && change.timestamp <= moment.timestamp {
                sorter.push(change)?;
            }
        }
        Ok(())
    };
    manifest.anchor.iter().try_for_each(|anchor| take(&anchor.counters.unpack()?, Timestamp::MIN))?;
    let (mut next, mut done_files, mut done_bytes) = (moment.last.clone(), 0, 0);
    let mut files = moment.chain.files()?;
    files.retain(|it| it.newest > manifest.timestamp && next.as_ref().is_some_and(|last| it.number <= last.number));
    while let Some(name) = next.filter(|name| name.newest > manifest.timestamp) {
        let (header, changes) = moment.chain.read(&name).map_err(with_alternatives)?;
        take(&changes, manifest.timestamp)?;
        (next, done_files, done_bytes) = (header.previous, done_files + 1, done_bytes + changes.len() as u64);
        watch(Progress { done_bytes, all_bytes: done_bytes.max(done_bytes / done_files * files.len() as u64) })?;
    }
    sorter.finish()
}

impl Replay {
    /// Reads, verifies and sorts all changes that the moment needs.
    pub fn prepare(moment: Moment, watch: Watch) -> Result<Replay> {
        let mut changes = sort_changes(&moment, watch)?;
        let Moment { warnings, timestamp, base, .. } = moment;
        let base_catalog = decode_catalog(&base.catalog()?)?;
        let mut catalog = catalog_after(&base_catalog, &mut changes)?;
        let saved_at = show(base.manifest.taken_at as i64 * 1_000_000);
        let table_warnings = fit_other_tables(&mut catalog, &base_catalog, &saved_at);
        let base_parts = base.manifest.parts.iter().map(|it| (it.part.table, it.part.index)).zip(0..).collect();
        let changes = RefCell::new(changes);
        Ok(Replay { warnings, table_warnings, timestamp, catalog, base, base_catalog, base_parts, changes })
    }

    /// The saved chunks and the sorted changes of a table or index.
    fn inputs(&self, table: &Table, index: IndexId) -> (&[Chunk], Range<u64>) {
        let place =
            origin(&self.base_catalog, &self.catalog, table).and_then(|old| self.base_parts.get(&(old.id, index)));
        let chunks = place.map_or(&[][..], |place| &self.base.manifest.parts[*place].chunks);
        if is_streamed(&self.catalog, table) {
            return (chunks, self.changes.borrow().part(key::prefix(table.storage, index, PartitionId(0))));
        }
        let is_invalid = table.indexes.iter().any(|it| it.id == index && !it.is_maintained());
        (if is_invalid { &[] } else { chunks }, 0..0)
    }

    fn tables(&self) -> impl Iterator<Item = (&Table, Part)> {
        parts_of(&self.catalog).into_iter().filter_map(|part| Some((&**self.catalog.table(part.table)?, part)))
    }

    /// The key that a saved row had. Rows are saved in the order of these, and so by bucket first.
    fn stored_key(&self, table: &Table, index: IndexId, key: &[u8]) -> Result<Vec<u8>> {
        let placed = self.catalog.keyspace(table.keyspace_of(index)).zip(table.partition_key_of(index, key));
        let (keyspace, partition_key) = placed.ok_or_else(|| Error::corrupt("a saved row does not fit its table"))?;
        let bucket = keyspace.partitioner().position(partition_key).bucket();
        Ok([&key::prefix(table.storage, index, bucket)[..], key].concat())
    }

    fn send_part(&self, table: &Table, part: &Part, sink: Sink<'_>) -> Result<()> {
        let (chunks, changed) = self.inputs(table, part.index);
        if changed.is_empty() {
            return self.base.read(chunks).try_for_each(|rows| sink(part, &rows?));
        }
        let (mut run, mut piece) = (self.changes.borrow_mut(), Vec::new());
        let mut put = |key: &[u8], value: Option<&[u8]>| {
            if let Some(value) = value {
                put_bytes(key.get(PREFIX_BYTES..).unwrap_or_default(), &mut piece);
                put_bytes(value, &mut piece);
            }
            if piece.len() < PIECE_BYTES { Ok(()) } else { sink(part, &std::mem::take(&mut piece)) }
        };
        let mut changes = run.read(changed)?;
        let (mut next, mut last) = (changes.next().transpose()?, Vec::new());
        for rows in self.base.read(chunks) {
            for row in backup_rows(&rows?) {
                let row = row?;
                let (key, mut is_changed) = (self.stored_key(table, part.index, row.key)?, false);
                if key <= last {
                    return Err(Error::corrupt(format!("the saved rows of {} are out of order", part.name)));
                }
                while let Some((changed, (_, value))) = next.take_if(|(changed, _)| *changed <= key) {
                    put(&changed, value.as_deref())?;
                    (is_changed, next) = (changed == key, changes.next().transpose()?);
                }
                put(&key, (!is_changed).then_some(row.value))?;
                last = key;
            }
        }
        for entry in next.map(Ok).into_iter().chain(changes) {
            entry.and_then(|(key, (_, value))| put(&key, value.as_deref()))?;
        }
        sink(part, &piece)
    }
}

impl Source for Replay {
    fn path(&self) -> PathBuf {
        self.base.path()
    }

    fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    fn catalog(&self) -> Result<Vec<u8>> {
        encode_catalog(&self.catalog)
    }

    fn parts(&self) -> Vec<(Part, u64)> {
        let sized = self.tables().map(|(table, part)| {
            let (chunks, changed) = self.inputs(table, part.index);
            (part, chunks.iter().map(|chunk| chunk.bytes).sum::<u64>() + changed.end - changed.start)
        });
        sized.collect()
    }

    fn skipped(&self) -> Vec<Part> {
        Vec::new()
    }

    fn table_warnings(&self) -> &[(TableId, Error)] {
        &self.table_warnings
    }

    fn send(&self, tables: &BTreeSet<TableId>, sink: Sink<'_>) -> Result<()> {
        let mut chosen = self.tables().filter(|(table, _)| tables.contains(&table.id));
        chosen.try_for_each(|(table, part)| self.send_part(table, &part, sink))
    }

    fn check(&self, watch: Watch) -> Result<Vec<Error>> {
        self.base.check(watch)
    }
}
