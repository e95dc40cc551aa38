//! Figures about a tree.

use super::compaction::pick::level_zero_depth;
use super::engine::Engine;
use super::throttle::Debt;
use std::{cell::Cell, collections::BTreeSet};

/// Figures that only go up.
#[derive(Default)]
pub struct Counters {
    pub flushes: Cell<u64>,
    pub compactions: Cell<u64>,
    pub moves: Cell<u64>,
    pub compaction_bytes_read: Cell<u64>,
    pub compaction_bytes_written: Cell<u64>,
    pub throttled_micros: Cell<u64>,
}

/// Figures for metrics and budgets; bytes are memory unless they say disk. Limits, the cache, read-ahead and resident data are
/// those of all trees that share their memory with this one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// All memtables, sealed ones among them.
    pub memtable_bytes: u64,
    /// At which writers are slowed the most.
    pub memtable_bytes_max: u64,
    pub sealed_memtables: u64,
    /// Blocks in the cache, and the pinned blocks on its account.
    pub cache_bytes: u64,
    pub cache_bytes_max: u64,
    pub cache_hits: u64,
    pub cache_misses: u64,
    /// Blocks that readers fetched ahead and hold.
    pub ahead_bytes: u64,
    /// Top indexes and key ranges of open tables.
    pub metadata_bytes: u64,
    /// For each level: tables, bytes on disk.
    pub levels: Vec<(u64, u64)>,
    pub level_zero_depth: u64,
    /// Versions in tables.
    pub entries: u64,
    pub tombstones: u64,
    pub flushes: u64,
    pub compactions: u64,
    /// Compactions that only changed the manifest.
    pub moves: u64,
    /// Bytes of the tables that compactions have merged, and of those that they made.
    pub compaction_bytes_read: u64,
    pub compaction_bytes_written: u64,
    pub throttled_micros: u64,
    pub disk_bytes_read: u64,
    pub disk_bytes_written: u64,
    /// Data of resident storages, and its bound.
    pub resident_bytes: u64,
    pub resident_bytes_max: u64,
    /// Old, newer, deleted and uncommitted versions that finished cursors have stepped over.
    pub skipped_entries: u64,
}

impl Statistics {
    /// Adds those of another tree that shares its memory with this one.
    pub fn add(&mut self, other: &Statistics) {
        for (level, (tables, bytes)) in self.levels.iter_mut().zip(&other.levels) {
            *level = (level.0 + tables, level.1 + bytes);
        }
        self.level_zero_depth = self.level_zero_depth.max(other.level_zero_depth);
        self.memtable_bytes += other.memtable_bytes;
        self.sealed_memtables += other.sealed_memtables;
        self.skipped_entries += other.skipped_entries;
        self.metadata_bytes += other.metadata_bytes;
        self.entries += other.entries;
        self.tombstones += other.tombstones;
        self.flushes += other.flushes;
        self.compactions += other.compactions;
        self.moves += other.moves;
        self.compaction_bytes_read += other.compaction_bytes_read;
        self.compaction_bytes_written += other.compaction_bytes_written;
        self.throttled_micros += other.throttled_micros;
        self.disk_bytes_read += other.disk_bytes_read;
        self.disk_bytes_written += other.disk_bytes_written;
    }
}

impl Engine {
    /// What waits to be flushed and compacted.
    pub fn debt(&self) -> Debt {
        let usage = self.account.get();
        let level_zero_depth = self.level_zero_depth.get().saturating_sub(self.merged_depth.get());
        Debt { memtable_bytes: usage.active + usage.sealed, level_zero_depth }
    }

    /// False if no writer has to wait. Every write asks, and this is cheaper than to compute the wait.
    #[inline]
    pub fn may_throttle(&self) -> bool {
        let (debt, options) = (self.debt(), &self.options);
        debt.level_zero_depth > options.level_zero_depth.min(options.level_zero_depth_max)
            || debt.memtable_bytes > options.memtable_bytes
            || self.store.memory.exceeds_one_memtable()
    }

    /// See `Statistics`.
    pub fn statistics(&self) -> Statistics {
        let memory = &self.store.memory;
        let (debt, state, cache) = (self.debt(), self.state.borrow(), memory.cache.counts());
        let tables = || state.levels.iter().flatten();
        let level = |tables: &Vec<super::manifest::edit::TableMeta>| {
            (tables.len() as u64, tables.iter().map(|table| table.file_bytes).sum())
        };
        Statistics {
            memtable_bytes: debt.memtable_bytes as u64,
            memtable_bytes_max: memory.memtable_bytes_max() as u64,
            sealed_memtables: self.snapshot.borrow().sealed.len() as u64,
            cache_bytes: (cache.bytes + cache.reserved_bytes) as u64,
            cache_bytes_max: memory.cache_bytes_max() as u64,
            cache_hits: cache.hits,
            cache_misses: cache.misses,
            ahead_bytes: memory.ahead_bytes.get() as u64,
            metadata_bytes: self.store.metadata_bytes.get() as u64,
            levels: state.levels.iter().map(level).collect(),
            level_zero_depth: level_zero_depth(&state, &BTreeSet::new()) as u64,
            entries: tables().map(|table| table.properties.entries).sum(),
            tombstones: tables().map(|table| table.properties.tombstones).sum(),
            flushes: self.counters.flushes.get(),
            compactions: self.counters.compactions.get(),
            moves: self.counters.moves.get(),
            compaction_bytes_read: self.counters.compaction_bytes_read.get(),
            compaction_bytes_written: self.counters.compaction_bytes_written.get(),
            throttled_micros: self.counters.throttled_micros.get(),
            disk_bytes_read: self.store.bytes_read.get(),
            disk_bytes_written: self.store.bytes_written.get(),
            resident_bytes: memory.resident_bytes() as u64,
            resident_bytes_max: memory.resident_bytes_max() as u64,
            skipped_entries: self.cleanup.skipped_total.get(),
        }
    }
}
