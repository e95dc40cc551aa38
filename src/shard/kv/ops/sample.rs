//! A weighted sample of the positions of operations.
//!
//! At first every operation is taken. Whenever the sample is full, the rate is halved and so is the sample, and what stays counts
//! double (adaptive Bernoulli sampling). Each entry has its own weight, so one table's entries can be dropped without skewing others'.
//!
//! For the same reason the rate can start over with each interval of the periodic check, which so gets enough recent entries.

use super::Random;
use crate::base::ids::TableId;

pub(super) const ENTRIES: usize = 2048;
/// Longer range keys are not sampled.
const POSITION_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct PositionSample {
    /// Those from `len` on are kept for their buffers.
    entries: Vec<Sampled>,
    len: usize,
    /// One operation in 2^level is taken.
    level: u32,
}

#[derive(Default)]
pub(super) struct Sampled {
    pub table: TableId,
    pub position: Vec<u8>,
    /// The operations that it stands for: a power of two.
    pub weight: u64,
    /// It was taken in the current interval.
    pub is_recent: bool,
}

impl PositionSample {
    /// `weight` is a power of two.
    #[inline]
    pub fn record(&mut self, table: TableId, position: &[u8], weight: u64, random: &Random) {
        if !random.one_in((1 << self.level) / weight) || position.len() > POSITION_BYTES_MAX {
            return;
        }
        if self.len == self.entries.len() {
            self.entries.push(Sampled::default());
        }
        let entry = &mut self.entries[self.len];
        (entry.table, entry.weight, entry.is_recent) = (table, weight.max(1 << self.level), true);
        entry.position.clear();
        entry.position.extend_from_slice(position);
        self.len += 1;
        self.thin_below(ENTRIES, random);
    }

    /// Makes room for the entries of the next interval, and takes every operation again.
    pub fn end_interval(&mut self, random: &Random) {
        self.thin_below(ENTRIES * 3 / 4, random);
        self.entries.iter_mut().for_each(|entry| entry.is_recent = false);
        self.level = 0;
    }

    fn thin_below(&mut self, limit: usize, random: &Random) {
        while self.len >= limit {
            self.level += 1;
            let weight = 1 << self.level;
            self.keep(|entry| {
                let stays = entry.weight >= weight || random.one_in(2);
                entry.weight = entry.weight.max(weight);
                stays
            });
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Sampled> {
        self.entries[..self.len].iter()
    }

    /// Drops the entries of other tables, and takes every operation again.
    pub fn retain(&mut self, keeps: impl Fn(TableId) -> bool) {
        self.keep(|entry| keeps(entry.table));
        self.level = 0;
    }

    fn keep(&mut self, mut keeps: impl FnMut(&mut Sampled) -> bool) {
        for place in (0..self.len).rev() {
            if !keeps(&mut self.entries[place]) {
                self.len -= 1;
                self.entries.swap(place, self.len);
            }
        }
    }
}
