//! A map from keys to flags that spills, for statements that must remember which rows they have changed.
//!
//! It is a small LSM tree with tiered merging. Only [`KeyMap::load`] does I/O: the caller names the keys of a batch, and then reads and
//! changes them in memory. Answers are exact. Less memory only makes the Bloom filters smaller, which costs more reads.

use super::{
    Scratch, ScratchFile, SpillLimits,
    key_run::{KeyReader, KeyRun},
};
use crate::{error::Result, sql::execute::memory::Held};
use std::collections::BTreeMap;

/// What a key in memory takes besides its bytes.
const ENTRY_BYTES: usize = 64;
/// So many runs of one level are merged into one of the next.
const RUNS_MERGED: usize = 4;
const FILTER_BYTES_PER_KEY: usize = 2;
/// The part of a core's budget that a filter for all keys may take.
const FILTER_BUDGET_PART: usize = 5;
/// The part that recent keys keep although the core is short of memory, since tiny runs are merged more often.
const RESERVED_BUDGET_PART: usize = 64;
/// The value that hides a key in older runs. The others are the flags 0 and 1.
const REMOVED: u8 = 2;

/// Keys with a flag each. After an error it must not be used again.
pub struct KeyMap {
    scratch: Scratch,
    limits: SpillLimits,
    recent: BTreeMap<Vec<u8>, u8>,
    held: Held,
    spilled: Option<Box<Runs>>,
}

struct Runs {
    file: ScratchFile,
    /// With their levels, the oldest first.
    runs: Vec<(u32, KeyRun)>,
    latest_number: u32,
    held: Held,
}

impl KeyMap {
    pub fn new(scratch: &Scratch, limits: SpillLimits) -> KeyMap {
        let held = scratch.budget().hold(0);
        KeyMap { scratch: scratch.clone(), limits, recent: BTreeMap::new(), held, spilled: None }
    }

    /// Whether [`KeyMap::load`] has anything to do.
    pub fn is_large(&self) -> bool {
        self.spilled.is_some() || self.is_full()
    }

    /// Spills if necessary, and lets [`KeyMap::get`] answer for these keys until the next call.
    pub async fn load(&mut self, mut keys: Vec<Vec<u8>>) -> Result<()> {
        if self.is_full() {
            let spilled = self.spilled.get_or_insert_with(|| {
                let (file, held) = (self.scratch.file(self.limits.file_bytes), self.scratch.budget().hold(0));
                Box::new(Runs { file, runs: Vec::new(), latest_number: 0, held })
            });
            spilled.add(std::mem::take(&mut self.recent)).await?;
            self.held.change(0);
            spilled.merge().await?;
        }
        // Neighbours share a page.
        keys.sort_unstable();
        for key in keys {
            if let Some(spilled) = &mut self.spilled
                && !self.recent.contains_key(&key)
                && let Some(value) = spilled.find(&key).await?
            {
                self.set(key, value)?;
            }
        }
        Ok(())
    }

    /// The flag of a key that the last [`KeyMap::load`] has named, or that was inserted since.
    pub fn get(&self, key: &[u8]) -> Option<bool> {
        self.recent.get(key).filter(|value| **value != REMOVED).map(|value| *value == 1)
    }

    pub fn insert(&mut self, key: Vec<u8>, flag: bool) -> Result<()> {
        self.set(key, u8::from(flag))
    }

    /// Removes a key for which [`KeyMap::get`] can answer.
    pub fn remove(&mut self, key: &[u8]) {
        if let Some(value) = self.recent.get_mut(key) {
            *value = REMOVED;
        }
    }

    fn set(&mut self, key: Vec<u8>, value: u8) -> Result<()> {
        let bytes = key.capacity() + ENTRY_BYTES;
        if self.recent.insert(key, value).is_none() { self.held.grow(bytes) } else { Ok(()) }
    }

    fn is_full(&self) -> bool {
        let reserved = self.limits.memory_bytes.min(self.scratch.budget().limit() / RESERVED_BUDGET_PART);
        self.held.bytes() > reserved && self.limits.is_exceeded(self.held.bytes(), &self.scratch)
    }
}

impl Runs {
    async fn find(&mut self, key: &[u8]) -> Result<Option<u8>> {
        for (_, run) in self.runs.iter_mut().rev() {
            if let Some(value) = run.find(&self.file, key).await? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    async fn add(&mut self, entries: BTreeMap<Vec<u8>, u8>) -> Result<()> {
        let mut run = self.begin_run(entries.len());
        for (key, value) in entries {
            run.push(&mut self.file, &key, value).await?;
        }
        self.end_run(0, run).await
    }

    async fn merge(&mut self) -> Result<()> {
        while let Some(first) = self.runs.len().checked_sub(RUNS_MERGED)
            && self.runs[first].0 == self.runs[first + RUNS_MERGED - 1].0
        {
            let level = self.runs[first].0;
            let keys: usize = self.runs[first..].iter().map(|(_, run)| run.keys).sum();
            // The newest comes first, so that its value is chosen among equal keys.
            let mut readers = Vec::from_iter(self.runs.drain(first..).rev().map(|(_, run)| run.into_reader()));
            for reader in &mut readers {
                reader.advance(&mut self.file).await?;
            }
            let (mut run, mut key) = (self.begin_run(keys), Vec::<u8>::new());
            while let Some((least, value)) = least_entry(&readers) {
                least.clone_into(&mut key);
                run.push(&mut self.file, &key, value).await?;
                for reader in &mut readers {
                    if reader.entry().is_some_and(|(own, _)| own == key.as_slice()) {
                        reader.advance(&mut self.file).await?;
                    }
                }
            }
            self.end_run(level + 1, run).await?;
        }
        Ok(())
    }

    fn begin_run(&mut self, keys: usize) -> KeyRun {
        self.charge();
        let budget = self.file.scratch.budget();
        let all_keys = keys + self.runs.iter().map(|(_, run)| run.keys).sum::<usize>();
        let share = (budget.limit() / FILTER_BUDGET_PART).saturating_mul(keys) / all_keys.max(1);
        let free = budget.limit().saturating_sub(budget.used());
        self.latest_number += 1;
        let run = KeyRun::new(self.latest_number, (keys * FILTER_BYTES_PER_KEY).min(share).min(free / 3));
        self.held.change(self.held.bytes() + run.bytes());
        run
    }

    async fn end_run(&mut self, level: u32, mut run: KeyRun) -> Result<()> {
        run.end_page(&mut self.file).await?;
        self.runs.push((level, run));
        self.charge();
        Ok(())
    }

    fn charge(&mut self) {
        self.held.change(self.runs.iter().map(|(_, run)| run.bytes()).sum());
    }
}

fn least_entry(readers: &[KeyReader]) -> Option<(&[u8], u8)> {
    readers.iter().filter_map(KeyReader::entry).min_by_key(|entry| entry.0)
}
