//! Early flushes and compactions that keep old versions and tombstones from slowing scans down.
//!
//! Ordinary compaction waits for writes. A cleanup starts without them, for one of three reasons:
//! - Cursors have skipped so many dead entries that removing them is cheaper than skipping them again.
//! - Writes have paused, and most of the memtable is dead, or its tombstones hide many bytes in SSTables.
//! - Resident data is near its bound and may hold garbage.
//!
//! It waits until the horizon has passed all that was written by then, flushes the memtable, and compacts the affected key ranges.
//! After each cleanup the task rests, so that cleanups take at most a tenth of the time.

use super::{
    cursor::DeadRanges, engine::Engine, head::head_of, memtable::Sample, resident::storage_range, sample::bytes_of_key,
};
use crate::{base::boxed::boxed, env::signal::Signal, error::Result};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

/// Fewer dead entries than this are not worth a flush.
const DEAD_ENTRIES_MIN: u64 = 1024;
/// Nor are fewer dead bytes.
pub(super) const DEAD_BYTES_MIN: u64 = 256 << 10;
/// A cleanup may rewrite so many bytes for each that it frees.
const REWRITES_PER_DEAD_BYTE: u64 = 4;
/// Tombstones whose rows are looked up to estimate the bytes that all hide.
const PROBES_MAX: usize = 32;
/// Key ranges that are tracked at once.
const RANGES_MAX: usize = 64;
/// A range is compacted only if it accounts for one in so many of the skipped entries.
const MINOR_SHARE: u64 = 4 * RANGES_MAX as u64;
/// Readers skip this many entries for each one that a cleanup would rewrite, before it starts.
const SKIPS_PER_REWRITE: u64 = 2;
/// Writes have paused if this time passes with less than a hundredth of a memtable written.
const PAUSE: Duration = Duration::from_secs(5);
/// Entries from which a memtable's share of dead ones is estimated.
const MEMTABLE_SAMPLES: usize = 256;
/// How often a waiting cleanup checks the horizon.
const HORIZON_POLL: Duration = Duration::from_millis(500);
/// The task rests this many times as long as a cleanup took.
const REST_FACTOR: u32 = 9;
/// After every key.
pub const KEY_MAX: &[u8] = &[0xFF; 16];

/// A key range, both ends included, and the dead entries that were met in it.
struct SkippedRange {
    start: Vec<u8>,
    end: Vec<u8>,
    entries: u64,
}

/// Such ranges by the prefix of their first key, which names an index and a bucket.
#[derive(Default)]
struct SkippedRanges(BTreeMap<u64, SkippedRange>);

impl SkippedRanges {
    fn add(&mut self, start: &[u8], end: &[u8], entries: u64) {
        let new = || SkippedRange { start: start.to_vec(), end: end.to_vec(), entries: 0 };
        let range = self.0.entry(head_of(start, 0)).or_insert_with(new);
        range.entries += entries;
        if start < range.start.as_slice() {
            range.start = start.to_vec();
        }
        if end > range.end.as_slice() {
            range.end = end.to_vec();
        }
        if self.0.len() > RANGES_MAX
            && let Some((&least, _)) = self.0.iter().min_by_key(|(_, range)| range.entries)
        {
            self.0.remove(&least);
        }
    }
}

/// What readers and writers tell the cleanup task of one tree.
#[derive(Default)]
pub struct Cleanup {
    /// Where scans need not look until the dead entries are removed.
    pub dead_ranges: Rc<DeadRanges>,
    /// Since the last cleanup.
    ranges: RefCell<SkippedRanges>,
    skipped: Cell<u64>,
    /// The estimated cost of a cleanup, in skipped entries.
    skipped_max: Cell<u64>,
    /// Dead entries that cursors have skipped since the tree was opened.
    pub skipped_total: Cell<u64>,
    /// Bytes written to resident storages since the last cleanup of them.
    resident_written: Cell<usize>,
    is_resident_due: Cell<bool>,
    /// Tombstones were written since the memtable was last examined.
    has_new_deletes: Cell<bool>,
    /// The task waits without a timer.
    is_parked: Cell<bool>,
    wanted: Signal,
}

impl Cleanup {
    /// A cursor has skipped more dead entries than it found live ones, in `start..=end`.
    pub fn note_skipped(&self, start: &[u8], end: &[u8], entries: u64) {
        self.ranges.borrow_mut().add(start, end, entries);
        self.skipped.update(|skipped| skipped + entries);
        if self.is_worth_a_look() {
            self.wanted.set();
        }
    }

    fn is_worth_a_look(&self) -> bool {
        self.skipped.get() >= self.skipped_max.get().max(DEAD_ENTRIES_MIN)
    }

    /// A tombstone was written. Even one may hide a long row.
    pub fn note_delete(&self) {
        if !self.has_new_deletes.replace(true) && self.is_parked.replace(false) {
            self.wanted.set();
        }
    }

    /// The active memtable has grown to this size.
    pub fn note_growth(&self, entries: usize, bytes: usize) {
        if is_worth_a_flush(entries, bytes) && self.is_parked.replace(false) {
            self.wanted.set();
        }
    }

    /// Adds to the bytes written to resident storages since their last cleanup, and returns the sum.
    pub fn note_resident_write(&self, bytes: usize) -> usize {
        self.resident_written.update(|written| written + bytes);
        self.resident_written.get()
    }

    /// Asks for a cleanup of the resident storages, unless they are unchanged since the last one.
    pub fn reclaim_resident(&self) {
        if self.resident_written.get() > 0 && !self.is_resident_due.replace(true) {
            self.wanted.set();
        }
    }
}

fn is_worth_a_flush(entries: usize, bytes: usize) -> bool {
    entries as u64 >= DEAD_ENTRIES_MIN || bytes as u64 >= DEAD_BYTES_MIN
}

type Ranges = Vec<(Vec<u8>, Vec<u8>)>;

/// Runs until it is cancelled. It writes no files, so that may happen at any point.
pub async fn run(engine: Rc<Engine>) {
    let (engine, cleanup) = (&*engine, &engine.cleanup);
    let mut examined_at = 0;
    loop {
        let (wanted, written) = (cleanup.wanted.wait(), engine.applied_bytes.get());
        let mut due = resident_ranges(engine).or_else(|| skipped_ranges(engine));
        if due.is_none() {
            let is_large = is_worth_a_flush(engine.current().active.len(), engine.current().active.bytes());
            if !cleanup.has_new_deletes.get() && (written == examined_at || !is_large) {
                cleanup.is_parked.set(true);
                wanted.await;
                cleanup.is_parked.set(false);
            } else if engine.env.timeout(PAUSE, wanted).await.is_none()
                && (engine.applied_bytes.get() - written) * 100 < engine.options.memtable_bytes
            {
                examined_at = engine.applied_bytes.get();
                due = boxed(deleted_in_memtable(engine)).await;
            }
        }
        // Boxed: a core may have thousands of trees whose tasks only wait.
        if let Some(ranges) = due
            && let Err(error) = boxed(clean(engine, ranges)).await
        {
            tracing::debug!(%error, "dead entries stay for now");
            engine.env.sleep(PAUSE).await;
        }
    }
}

fn resident_ranges(engine: &Engine) -> Option<Ranges> {
    engine.cleanup.is_resident_due.take().then(|| {
        engine.cleanup.resident_written.take();
        engine.store.memory.resident().iter().copied().map(storage_range).collect()
    })
}

/// The ranges in which cursors skip dead entries, if that has cost more by now than a cleanup would.
fn skipped_ranges(engine: &Engine) -> Option<Ranges> {
    let cleanup = &engine.cleanup;
    if !cleanup.is_worth_a_look() {
        return None;
    }
    let (all, skipped) = (cleanup.ranges.borrow(), cleanup.skipped.get());
    let ranges: Vec<&SkippedRange> = all.0.values().filter(|range| range.entries * MINOR_SHARE >= skipped).collect();
    let mut rewritten = engine.current().active.len() as u64;
    for (level, tables) in engine.state.borrow().levels.iter().enumerate() {
        // A flushed memtable may span all keys, and drags the first two levels along.
        let taken = tables.iter().filter(|table| level <= 1 || ranges.iter().any(|r| table.overlaps(&r.start, &r.end)));
        rewritten += taken.map(|table| table.properties.entries).sum::<u64>();
    }
    cleanup.skipped_max.set(rewritten * SKIPS_PER_REWRITE);
    cleanup.is_worth_a_look().then(|| ranges.iter().map(|range| (range.start.clone(), range.end.clone())).collect())
}

/// The ranges of the active memtable's tombstones, if two thirds of its entries or bytes are dead, or if they hide much. The flush
/// alone drops its old versions.
async fn deleted_in_memtable(engine: &Engine) -> Option<Ranges> {
    let (memtable, has_new_deletes) = (engine.current().active.clone(), engine.cleanup.has_new_deletes.take());
    let samples = memtable.sample(&[], KEY_MAX, MEMTABLE_SAMPLES);
    let dead = samples.iter().filter(|sample| sample.is_superseded || sample.entry.value.is_none());
    let (bytes, dead_bytes) =
        (samples.iter().map(Sample::bytes).sum::<u64>(), dead.clone().map(Sample::bytes).sum::<u64>());
    let is_mostly_dead = memtable.len() as u64 >= DEAD_ENTRIES_MIN && dead.count() * 3 >= samples.len() * 2
        || dead_bytes >= DEAD_BYTES_MIN.max(bytes / 3 * 2);
    if !(is_mostly_dead || has_new_deletes && hides_many_bytes(engine, &samples).await) {
        return None;
    }
    let mut ranges = SkippedRanges::default();
    for sample in samples.iter().filter(|sample| sample.entry.value.is_none()) {
        ranges.add(sample.entry.key, sample.entry.key, 1);
    }
    Some(ranges.0.into_values().map(|range| (range.start, range.end)).collect())
}

/// Whether the sampled tombstones hide a good part of the SSTables that they lie over.
async fn hides_many_bytes(engine: &Engine, samples: &[Sample<'_>]) -> bool {
    let tombstones: Vec<_> = samples.iter().filter(|it| it.entry.value.is_none() && !it.is_superseded).collect();
    let step = tombstones.len().div_ceil(PROBES_MAX).max(1);
    let (version, mut hidden, mut rewritten) = (engine.current().version.clone(), 0, 0);
    if version.tables().map(|table| table.meta.properties.raw_bytes).sum::<u64>() < DEAD_BYTES_MIN {
        return false;
    }
    for table in version.tables() {
        let is_covered = |it: &&&Sample<'_>| table.meta.overlaps(it.entry.key, it.entry.key);
        if tombstones.iter().any(|it| is_covered(&it)) {
            rewritten += table.meta.properties.raw_bytes;
        }
        for probe in tombstones.iter().step_by(step).filter(is_covered) {
            // A table that cannot be read cannot be compacted either.
            hidden += bytes_of_key(table, probe.entry.key).await.unwrap_or(0) * probe.weight * step as u64;
        }
    }
    hidden >= DEAD_BYTES_MIN.max(rewritten / REWRITES_PER_DEAD_BYTE)
}

async fn clean(engine: &Engine, mut ranges: Ranges) -> Result<()> {
    let newest = engine.newest_applied.get().max(engine.current().version.newest());
    while engine.options.retention.horizon.get() < newest {
        engine.env.sleep(HORIZON_POLL).await;
        // The wait may take hours, so it must not hold up the storages with later horizons.
        let later = engine.options.retention.later.now();
        if later.is_empty() {
            continue;
        }
        let is_free = |(start, _): &(Vec<u8>, Vec<u8>)| later.of_key(start) >= newest;
        let mut free: Ranges = ranges.extract_if(.., |range| is_free(range)).collect();
        let is_all = ranges.is_empty() && !free.is_empty();
        free.extend(skipped_ranges(engine).into_iter().flatten().filter(is_free));
        free.sort();
        free.dedup();
        if !free.is_empty() {
            compact(engine, free).await?;
        }
        if is_all {
            return Ok(());
        }
    }
    compact(engine, ranges).await
}

async fn compact(engine: &Engine, ranges: Ranges) -> Result<()> {
    let (began, cleanup) = (engine.env.now(), &engine.cleanup);
    let outcome = async {
        engine.seal();
        engine.sealed_flushed().await?;
        engine.compact_ranges(&ranges).await
    };
    let outcome = outcome.await;
    cleanup.ranges.take();
    cleanup.skipped.take();
    cleanup.skipped_max.take();
    engine.env.sleep(engine.env.now().saturating_sub(began) * REST_FACTOR).await;
    outcome
}
