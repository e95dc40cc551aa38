//! Sorted versions into one or several new tables, cut where it helps later.
//!
//! It does not decide what is kept (`compaction::keep`) nor tell the manifest.
//!
//! Invariant: all versions of a user key go into the same table, and the long keys of a column share none with other keys.

use super::compaction::keep::{Keeper, Verdict};
use super::conflicts::WrittenCommits;
use super::file::{Store, Table};
use super::head::head_of;
use super::ingest::Sstable;
use super::manifest::edit::TableMeta;
use super::memtable::{MemoryCursor, Memtable};
use super::merge::Merge;
use super::run::{Walk, whole::WholeBlock};
use super::table::builder::{Shape, TableBuilder};
use super::writer::TableWriter;
use crate::base::ids::StorageId;
use crate::base::key::PREFIX_BYTES;
use crate::base::row::long;
use crate::base::time::Timestamp;
use crate::error::{Error, Result};
use std::{collections::BTreeMap, rc::Rc};

/// Where tables are cut.
#[derive(Clone, Copy, Debug)]
pub struct Cuts {
    /// At the next user key after this size.
    pub table_bytes: u64,
    /// That size is a [weight](TableBuilder::weight).
    pub is_weighted: bool,
    /// At the next partition of a storage's index after this size: then sorted loads give tables that do not overlap.
    pub prefix_bytes: u64,
}

impl Cuts {
    /// Whether a table ends before a key.
    #[inline]
    pub fn is_before(&self, builder: &TableBuilder, key: &[u8]) -> bool {
        if long::column_of(key) != long::column_of(builder.last_key()) {
            return true;
        }
        let bytes = builder.file_bytes();
        let is_full = self.table_bytes <= if self.is_weighted { builder.weight() } else { bytes };
        let differs = |len: usize| builder.last_key().get(..len) != key.get(..len);
        if bytes < self.prefix_bytes && !is_full {
            return builder.is_full_of_storages() && differs(size_of::<StorageId>());
        }
        builder.last_key() != key && (is_full || differs(PREFIX_BYTES))
    }
}

/// See the module.
pub struct Output<'a> {
    store: &'a Rc<Store>,
    shape: Shape,
    cuts: Cuts,
    /// See [`Output::avoid`].
    avoided: Option<Vec<u8>>,
    /// See [`Output::spare`].
    below: Vec<Rc<Table>>,
    /// See [`Output::separate_indexes_of`].
    large_prefixes: BTreeMap<u64, u64>,
    next_number: &'a dyn Fn() -> u64,
    /// Numbers of all tables so far.
    begun: Vec<u64>,
    current: Option<TableWriter>,
    finished: Vec<TableMeta>,
    commits: WrittenCommits,
    /// Hears from time to time how many entries [`Output::write_all`] has read.
    pub on_progress: Option<&'a dyn Fn(u64)>,
    /// The level that the tables are for.
    pub level: usize,
}

/// The bounds of each part of a table, and about its uncompressed bytes.
fn parts_of(table: &Table) -> impl Iterator<Item = (&[u8], &[u8], u64)> {
    let ends = table.metadata.parts.iter().map(|part| &part.last_key[..]);
    let bytes = table.meta.properties.raw_bytes / ends.len().max(1) as u64;
    std::iter::once(table.meta.smallest()).chain(ends.clone()).zip(ends).map(move |(start, end)| (start, end, bytes))
}

/// Entries handled between two chances for others.
const STEP_ENTRIES: usize = 64;

impl<'a> Output<'a> {
    /// Nothing is created before the first version comes.
    pub fn new(store: &'a Rc<Store>, shape: Shape, cuts: Cuts, next_number: &'a dyn Fn() -> u64) -> Output<'a> {
        Output {
            store,
            shape,
            cuts,
            avoided: None,
            below: Vec::new(),
            large_prefixes: BTreeMap::new(),
            next_number,
            begun: Vec::new(),
            current: None,
            finished: Vec::new(),
            commits: WrittenCommits::default(),
            on_progress: None,
            level: 0,
        }
    }

    /// Lets no table have keys on both sides of this one.
    pub fn avoid(&mut self, key: Option<Vec<u8>>) {
        self.avoided = key;
    }

    /// Ends a table between two indexes if much of these older tables lies between its keys. A flush with a system row and
    /// the newest rows of a table would otherwise span all the older rows, and have compaction rewrite them.
    pub fn spare<'t>(&mut self, below: impl Iterator<Item = &'t Rc<Table>>) {
        self.below = below.cloned().collect();
    }

    /// Begins a table with each index that is large in these inputs. Else every write to a small table before it would have its
    /// first rows rewritten.
    pub fn separate_indexes_of<'t>(&mut self, inputs: impl Iterator<Item = &'t Rc<Table>>) {
        for (_, end, bytes) in inputs.flat_map(|table| parts_of(table)) {
            *self.large_prefixes.entry(head_of(end, 0)).or_default() += bytes;
        }
        self.large_prefixes.retain(|_, bytes| *bytes > self.cuts.prefix_bytes);
    }

    fn saves_rewriting(&self, last: &[u8], key: &[u8]) -> bool {
        // A head is a key's prefix.
        if head_of(last, 0) == head_of(key, 0) {
            return false;
        }
        let parts = self.below.iter().filter(|table| table.meta.overlaps(last, key)).flat_map(|table| parts_of(table));
        let between = parts.filter(|(start, end, _)| last < *start && *end < key).map(|(.., bytes)| bytes);
        self.large_prefixes.contains_key(&head_of(key, 0)) || between.sum::<u64>() > self.cuts.prefix_bytes
    }

    /// Writes what the keeper keeps of a merge.
    pub async fn write_all(
        &mut self,
        merge: &mut Merge,
        keeper: &mut Keeper,
        may_be_deeper: &dyn Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let (mut steps, mut reported) = (0, 0);
        loop {
            match merge.step()? {
                Walk::Entry => {}
                Walk::End => return Ok(()),
                Walk::Load => {
                    merge.load().await?;
                    continue;
                }
            }
            if let Some(entries) = self.copy_block(merge, keeper)? {
                steps += entries;
            } else {
                let Some(source) = merge.current() else { return Err(Error::internal("a merge without a source")) };
                let (key, written_at, live) = source.version();
                let verdict = keeper.decide(key, written_at, live, may_be_deeper);
                if let Verdict::Keep(at) | Verdict::KeepOpen(at) = verdict {
                    if self.needs_table_for(key) {
                        self.begin(key).await?;
                    }
                    self.add(key, at, source.value(), matches!(verdict, Verdict::KeepOpen(_)))?;
                }
                steps += 1;
            }
            if let Some(writer) = &mut self.current
                && writer.is_due()
            {
                writer.drain().await?;
            }
            if steps - reported >= STEP_ENTRIES {
                reported = steps;
                if let Some(report) = self.on_progress {
                    report(steps as u64);
                }
                self.store.env.yield_if_needed().await;
            }
        }
    }

    /// Writes a memtable that was loaded at once, whose versions count as written `at`; `open` if that is not decided.
    pub async fn write_bulk(&mut self, memtable: &Rc<Memtable>, at: Timestamp, open: bool) -> Result<()> {
        let mut cursor = MemoryCursor::new(memtable.clone());
        cursor.seek(&[], Timestamp::MAX);
        let mut steps = 0;
        while let Some(entry) = cursor.entry() {
            if self.needs_table_for(entry.key) {
                let writer = self.begin(entry.key).await?;
                if open {
                    writer.builder.note_provisional(at);
                }
            }
            let Some(writer) = &mut self.current else { return Err(Error::internal("a table that was not begun")) };
            writer.add(entry.key, at, entry.value);
            if writer.is_due() {
                writer.drain().await?;
            }
            cursor.advance();
            steps += 1;
            if steps % STEP_ENTRIES == 0 {
                self.store.env.yield_if_needed().await;
            }
        }
        Ok(())
    }

    #[inline]
    fn add(&mut self, key: &[u8], at: Timestamp, value: Option<&[u8]>, open: bool) -> Result<()> {
        let Some(writer) = &mut self.current else { return Err(Error::internal("a table that was not begun")) };
        writer.add(key, at, value);
        if open {
            writer.builder.note_provisional(at);
        }
        self.commits.note(writer.number(), key, at, open);
        Ok(())
    }

    /// Copies the block that begins at the merge's current version, if all of it stays as it is. Returns the number of its entries.
    #[inline]
    fn copy_block(&mut self, merge: &mut Merge, keeper: &Keeper) -> Result<Option<usize>> {
        let Some(mut block) = WholeBlock::at(merge) else { return Ok(None) };
        let may_copy = self.avoided.is_none()
            && !self.needs_table_for(block.key())
            && keeper.keeps_all((block.key(), block.end()), block.times);
        let Some(writer) = self.current.as_mut().filter(|_| may_copy) else { return Ok(None) };
        if !block.copy_to(&mut writer.builder)? {
            return Ok(None);
        }
        self.commits.note(writer.number(), block.key(), block.times.1, false);
        self.store.copied_entries.update(|entries| entries + block.entries as u64);
        Ok(Some(block.entries))
    }

    /// Writes tables that are built already.
    pub async fn write_built(&mut self, sstables: &[Sstable]) -> Result<()> {
        for sstable in sstables {
            let number = (self.next_number)();
            self.begun.push(number);
            self.finished.push(sstable.write(self.store, number).await?);
        }
        Ok(())
    }

    #[inline]
    fn needs_table_for(&self, key: &[u8]) -> bool {
        let Some(writer) = &self.current else { return true };
        self.cuts.is_before(&writer.builder, key)
            || self.saves_rewriting(writer.builder.last_key(), key)
            || self.avoided.as_deref().is_some_and(|avoided| writer.builder.last_key() < avoided && avoided < key)
    }

    /// The upper levels have few of the keys but most of the filters that a lookup probes, so more bits there save most of the reads
    /// for absent keys. A table that lies over nothing may be moved to the last level as it is.
    fn shape_from(&self, first: &[u8]) -> Shape {
        let is_upper = self.level <= 1 && self.below.iter().any(|table| table.meta.overlaps(first, first));
        let bits = self.shape.filter_bits_per_key;
        Shape { filter_bits_per_key: if is_upper { bits * 8 / 5 } else { bits }, ..self.shape }
    }

    /// Ends the current table, and begins one for the keys from `first` on.
    async fn begin(&mut self, first: &[u8]) -> Result<&mut TableWriter> {
        self.close().await?;
        let writer = TableWriter::create(self.store, self.shape_from(first), (self.next_number)()).await?;
        self.begun.push(writer.number());
        Ok(self.current.insert(writer))
    }

    async fn close(&mut self) -> Result<()> {
        if let Some(writer) = self.current.take() {
            self.finished.push(writer.finish().await?);
        }
        Ok(())
    }

    /// Completes the last table and makes all of them durable in the folder. Ends the process if that cannot be synced: another
    /// try might say that it is, and not know.
    pub(super) async fn finish(mut self) -> Result<(Vec<TableMeta>, WrittenCommits)> {
        self.close().await?;
        let Store { env, dir, .. } = &**self.store;
        if !self.finished.is_empty()
            && let Err(error) = env.sync_dir(dir).await
        {
            env.halt(&format!("cannot sync the folder {}: {error}", dir.display())).await;
        }
        Ok((self.finished, self.commits))
    }

    /// Numbers of all tables begun: when the work failed, also if a sync did, their files go and others are written.
    pub fn numbers(&self) -> Vec<u64> {
        self.begun.clone()
    }
}
