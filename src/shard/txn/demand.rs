//! Samples the keys that a core reads and writes as a leader, for the placement of `auto` tables.
//!
//! An operation only counts down to the next sample. The countdown does not end until the placement job has asked for an interval, so a
//! cluster without such tables takes no samples. `kv/ops.rs` has the exact counts of operations by key that users see.

use crate::{
    base::{
        ids::{IndexId, StorageId},
        key,
    },
    catalog::Table,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

/// The mean gap between two samples grows by one with every so many operations of an interval, up to [`GAP_MAX`].
const OPS_PER_GAP: u64 = 512;
const GAP_MAX: u64 = 64;
/// At so many keys, about half are dropped.
const KEYS_MAX: usize = 1024;
/// Longer keys count only towards the totals.
const KEY_BYTES_MAX: usize = 512;
/// The most indexes that one interval has counts for.
const INDEXES_MAX: usize = 1 << 14;

/// The sampler of one core.
#[derive(Default)]
pub struct Demand {
    /// The operations until the next sample. From 0 it wraps around, which turns sampling off.
    countdown: Cell<u64>,
    interval: RefCell<Option<Interval>>,
}

/// What a core has served since a moment. All counts are estimates.
#[derive(Default)]
pub(crate) struct Interval {
    pub began: Duration,
    pub ops: u64,
    /// Stored keys, each with the operations that it stands for.
    pub keys: Vec<(Vec<u8>, u64)>,
    pub indexes: BTreeMap<(StorageId, IndexId), IndexUse>,
    /// The operations that a kept key should stand for, and those that none stands for yet.
    step: u64,
    unassigned: u64,
    random: u64,
}

/// What speaks for and against making an index global.
#[derive(Clone, Copy, Default)]
pub(crate) struct IndexUse {
    pub saved_hops: f64,
    pub written_entries: u64,
}

impl Demand {
    /// Counts the read of a key, or a scan that has found this entry first.
    #[inline(always)]
    pub fn count_read(&self, key: &[u8]) {
        if self.is_due() {
            self.sample(key, false);
        }
    }

    /// Counts the write of a row or index entry.
    #[inline(always)]
    pub(crate) fn count_write(&self, key: &[u8]) {
        if self.is_due() {
            self.sample(key, true);
        }
    }

    /// The same for several, which are not visited while sampling is off.
    #[inline]
    pub(crate) fn count_writes<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.is_on() {
            keys.for_each(|key| self.count_write(key));
        }
    }

    /// The same for reads.
    #[inline]
    pub(crate) fn count_reads<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.is_on() {
            keys.for_each(|key| self.count_read(key));
        }
    }

    /// Counts the hops that a read of a local index would have saved if the index were global. They may be negative.
    pub fn count_saved_hops(&self, table: &Table, index: IndexId, hops: f64) {
        let mut interval = self.interval.borrow_mut();
        if let Some(used) = interval.as_mut().and_then(|interval| interval.index(table.storage, index)) {
            used.saved_hops += hops;
        }
    }

    /// Ends the current interval, if there is one, and turns sampling off.
    pub(crate) fn end_interval(&self) -> Option<Interval> {
        self.countdown.set(0);
        self.interval.take()
    }

    /// Turns sampling on.
    pub(crate) fn begin_interval(&self, began: Duration, random: u64) {
        self.countdown.set(1);
        self.interval.replace(Some(Interval { began, random, ..Interval::default() }));
    }

    #[inline(always)]
    fn is_on(&self) -> bool {
        (1..2 * GAP_MAX).contains(&self.countdown.get())
    }

    #[inline(always)]
    fn is_due(&self) -> bool {
        self.countdown.update(|left| left.wrapping_sub(1));
        self.countdown.get() == 0
    }

    #[cold]
    #[inline(never)]
    fn sample(&self, key: &[u8], is_write: bool) {
        let Some(interval) = &mut *self.interval.borrow_mut() else { return };
        let weight = interval.gap();
        interval.ops += weight;
        self.countdown.set(interval.about(interval.gap()));
        if is_write
            && let Some((storage, index, ..)) = key::split(key).filter(|(_, index, ..)| *index != IndexId::PRIMARY)
            && let Some(used) = interval.index(storage, index)
        {
            used.written_entries += weight;
        }
        if key.len() <= KEY_BYTES_MAX {
            interval.offer(key, weight);
        }
        while interval.keys.len() >= KEYS_MAX {
            interval.step = (2 * interval.ops / KEYS_MAX as u64).max(interval.step + 1);
            for (key, weight) in std::mem::take(&mut interval.keys) {
                interval.offer(key, weight);
            }
        }
    }
}

impl Interval {
    fn gap(&self) -> u64 {
        (self.ops / OPS_PER_GAP).clamp(1, GAP_MAX)
    }

    /// A random positive number with this mean. Fixed gaps could always meet the same step of a repeated transaction.
    fn about(&mut self, mean: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        1 + (self.random >> 24) % (2 * mean.max(1) - 1)
    }

    /// Keeps a key for about every `step` operations.
    fn offer(&mut self, key: impl Into<Vec<u8>>, weight: u64) {
        self.unassigned += weight;
        if self.unassigned > self.step / 2 + self.about(self.step.div_ceil(2)) - 1 {
            self.keys.push((key.into(), std::mem::take(&mut self.unassigned)));
        }
    }

    fn index(&mut self, storage: StorageId, index: IndexId) -> Option<&mut IndexUse> {
        let has_room = self.indexes.len() < INDEXES_MAX || self.indexes.contains_key(&(storage, index));
        has_room.then(|| self.indexes.entry((storage, index)).or_default())
    }
}
