//! The row that all slots share: their floor, and what time and space have passed since each position.
//!
//! Timestamps are not wall-clock time, and the time map exists only with history. So the ledger has a few marks of its own, which
//! are dense near the present.

use super::rows::{decode, put};
use crate::{
    base::{
        ids::PartitionId,
        key::{self, system::LEDGER},
        time::Timestamp,
        write::Write,
    },
    catalog::SYSTEM_STORAGE,
    error::Result,
    kv::Transaction,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const MARKS_MAX: usize = 24;
/// The longest pause between two marks while the cluster runs.
pub(super) const MARK_INTERVAL: Duration = Duration::from_secs(5);

/// A position with the readings of two counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub at: Timestamp,
    /// The time for which the cluster has run, by monotonic clocks. So neither a stop nor a wrong wall clock invalidates a slot.
    pub millis: u64,
    /// The growth of the data, on the node where it grew most.
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// That of the topology's hold.
    pub generation: u64,
    /// The generation takes no more slots.
    pub is_closed: bool,
    /// No valid slot is below it, or will be.
    pub floor: Timestamp,
    /// Ascending.
    marks: Vec<Mark>,
    /// When the newest mark was added.
    wall_micros: i64,
}

impl Ledger {
    /// The ledger of a generation whose first slot begins at a position.
    pub fn new(generation: u64, floor: Timestamp, wall_micros: i64) -> Ledger {
        Ledger {
            generation,
            is_closed: false,
            floor,
            marks: vec![Mark { at: floor, millis: 0, bytes: 0 }],
            wall_micros,
        }
    }

    fn key() -> Vec<u8> {
        key::prefix(SYSTEM_STORAGE, LEDGER, PartitionId(0)).to_vec()
    }

    pub async fn read(reader: &mut Transaction) -> Result<Ledger> {
        reader.get(Ledger::key()).await?.map_or_else(|| Ok(Ledger::default()), |row| decode(&row))
    }

    pub fn put(&self) -> Result<Write> {
        put(Ledger::key(), self)
    }

    pub fn newest(&self) -> Mark {
        self.marks.last().copied().unwrap_or_default()
    }

    /// The mark of a current snapshot. The wall clock only bridges the time since the newest mark.
    pub fn present(&self, at: Timestamp, wall_micros: i64) -> Mark {
        let since = (wall_micros.saturating_sub(self.wall_micros) / 1000).clamp(0, MARK_INTERVAL.as_millis() as i64);
        Mark { at, millis: self.newest().millis + since as u64, ..self.newest() }
    }

    /// Interpolates the mark of a position.
    pub fn mark_of(&self, at: Timestamp, present: Mark) -> Mark {
        let after = self.marks.iter().copied().find(|mark| mark.at >= at).unwrap_or(present);
        let before = self.marks.iter().copied().rfind(|mark| mark.at < at).unwrap_or(after);
        let span = after.at.0.saturating_sub(before.at.0).max(1);
        let part = at.0.saturating_sub(before.at.0).min(span);
        let between = |from: u64, to: u64| {
            from + (u128::from(to.saturating_sub(from)) * u128::from(part) / u128::from(span)) as u64
        };
        Mark { at, millis: between(before.millis, after.millis), bytes: between(before.bytes, after.bytes) }
    }

    /// Adds the newest mark. If there are too many, it removes the one that leaves the least gap for its age.
    pub fn append(&mut self, mark: Mark, wall_micros: i64) {
        self.wall_micros = wall_micros;
        self.marks.push(mark);
        let passed = self.marks.partition_point(|it| it.at <= self.floor);
        self.marks.drain(..passed.saturating_sub(1));
        let age = |place: usize| mark.millis.saturating_sub(self.marks[place].millis) + 1;
        let densest =
            (1..self.marks.len() - 1).min_by_key(|place| age(place - 1).saturating_mul(1024) / age(place + 1));
        if let Some(place) = densest.filter(|_| self.marks.len() > MARKS_MAX) {
            self.marks.remove(place);
        }
    }
}
