//! The time map: samples of the wall clock with their cluster timestamps, as rows of the system tablet.
//!
//! ```text
//! SYSTEM_STORAGE · TIME_MAP                  Window
//! SYSTEM_STORAGE · TIME_MAP · number u64     Sample, and then its skew unless that is 0
//! ```
//!
//! Samples have consecutive numbers. Their wall times ascend within a *run*; a clock that is set back begins a new run.

use crate::{
    base::{
        ids::{PartitionId, TabletId},
        key::{self, system::TIME_MAP},
        msgpack,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{SYSTEM_STORAGE, past::Imprecision},
    cluster::Topology,
    error::{Error, Result},
    kv::Transaction,
};
use serde::{Deserialize, Serialize};

/// The times of older runs can no longer be found.
const RUNS_MAX: usize = 32;
/// A smaller step back is jitter between the nodes' clocks.
const STEP_BACK_MICROS: i64 = 1_000_000;
/// A sample stands for this long beyond its interval, which covers an election.
pub(super) const GAP_MICROS_MAX: i64 = 10_000_000;
/// A sample may be this late, and the nodes' clocks this far apart, before readers are warned.
const DELAY_MILLIS_MAX: u64 = 250;
const SKEW_MILLIS_MAX: u32 = 100;

/// A snapshot that has no commit which began after `wall_micros`. It is stored as an array, whose length older releases check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sample {
    pub number: u64,
    pub wall_micros: i64,
    pub snapshot: Timestamp,
    /// For how long history had been recorded, by monotonic clocks. Samples expire by this, so no wall clock can erase them.
    pub uptime_millis: u64,
    /// When the next sample was due.
    pub interval_millis: u32,
    /// See [`PastCatalog::unsealed`](crate::catalog::past::PastCatalog::unsealed).
    pub unsealed: Vec<TabletId>,
    /// How far apart the nodes' clocks were. It follows the array in the sample's row, where release 0.3 ignores it.
    #[serde(skip)]
    pub skew_millis: u32,
}

/// The samples that can be read. It is stored as an array too.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Window {
    pub generation: u64,
    /// The tablets of a single node. When it gives up a core, the history of that core's tablet is deleted.
    pub local_tablets: usize,
    /// The rows from this number up to the oldest sample are yet to be deleted.
    pub first_stored: u64,
    pub oldest: Sample,
    pub newest: Sample,
    /// The first samples of the runs after the oldest one.
    pub runs: Vec<u64>,
}

impl Sample {
    pub fn key(number: u64) -> Vec<u8> {
        [key::prefix(SYSTEM_STORAGE, TIME_MAP, PartitionId(0)), number.to_be_bytes()].concat()
    }

    /// Whether it is recent enough to stand for a later time.
    pub fn is_near(&self, micros: i64) -> bool {
        micros.saturating_sub(self.wall_micros) <= i64::from(self.interval_millis) * 1000 + GAP_MICROS_MAX
    }

    async fn read(reader: &mut Transaction, number: u64) -> Result<Sample> {
        let row = reader.get(Sample::key(number)).await?;
        Sample::decode(&row.ok_or_else(|| Error::corrupt("the time map lacks a sample"))?)
    }

    fn decode(mut row: &[u8]) -> Result<Sample> {
        let sample: Sample = rmp_serde::from_read(&mut row).map_err(undecodable)?;
        let skew_millis = if row.is_empty() { 0 } else { msgpack::decode(row).map_err(undecodable)? };
        Ok(Sample { skew_millis, ..sample })
    }

    /// The write of its row.
    pub fn put(&self) -> Result<Write> {
        let skew = if self.skew_millis == 0 { Vec::new() } else { encode(&self.skew_millis)? };
        Ok(Write { key: Sample::key(self.number), kind: WriteKind::Put([encode(self)?, skew].concat()) })
    }

    fn millis_before(&self, micros: i64) -> u64 {
        micros.saturating_sub(self.wall_micros).unsigned_abs() / 1000
    }

    /// Whether the clock may have reached a time in the milliseconds until the next sample. They are 0 if the leader has changed.
    pub fn may_have_shown(&self, micros: i64, until_next: u64) -> bool {
        self.is_near(micros) && (until_next == 0 || self.millis_before(micros) <= until_next + DELAY_MILLIS_MAX)
    }

    /// Why it is a poor match for a later time.
    pub fn imprecision(&self, micros: i64) -> Option<Imprecision> {
        let (age, skew) = (self.millis_before(micros), self.skew_millis);
        if age > (u64::from(self.interval_millis) + DELAY_MILLIS_MAX).max(skew.into()) {
            return Some(Imprecision::Gap { millis: u32::try_from(age).unwrap_or(u32::MAX) });
        }
        (skew > SKEW_MILLIS_MAX).then_some(Imprecision::Skew { millis: skew })
    }
}

impl Window {
    pub fn key() -> Vec<u8> {
        key::prefix(SYSTEM_STORAGE, TIME_MAP, PartitionId(0)).to_vec()
    }

    pub async fn read(reader: &mut Transaction) -> Result<Option<Window>> {
        reader.get(Window::key()).await?.map(|row| msgpack::decode(&row)).transpose().map_err(undecodable)
    }

    /// The write of its row.
    pub fn put(&self) -> Result<Write> {
        Ok(Write { key: Window::key(), kind: WriteKind::Put(encode(self)?) })
    }

    /// Whether the versions of its samples have been kept without a break.
    pub fn is_valid(&self, topology: &Topology) -> bool {
        topology.settings.history() == Some(self.generation) && self.local_tablets <= topology.local_tablets().len()
    }

    /// Makes a sample the newest one.
    pub fn append(&mut self, mut sample: Sample) {
        if let Some(micros) = in_same_run(self.newest.wall_micros, sample.wall_micros) {
            sample.wall_micros = micros;
        } else {
            self.runs.push(sample.number);
            self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
        }
        self.newest = sample;
    }

    /// Moves the oldest sample to the last one that was taken by an uptime.
    pub async fn expire(&mut self, reader: &mut Transaction, uptime_millis: u64) -> Result<()> {
        let is_due = |sample: &Sample| sample.uptime_millis <= uptime_millis;
        self.oldest = last_where(reader, self.oldest.clone(), self.newest.number + 1, is_due).await?;
        self.runs.retain(|first| *first > self.oldest.number);
        Ok(())
    }

    /// The last sample up to a time. If the clock has shown that time twice, the first time counts.
    pub async fn find(&self, reader: &mut Transaction, micros: i64) -> Result<Option<(Sample, Option<Imprecision>)>> {
        let is_before = |sample: &Sample| sample.wall_micros <= micros;
        let (mut start, mut shown, mut nearest) = (self.oldest.number, None::<Sample>, None::<Sample>);
        for end in self.runs.iter().copied().chain([self.newest.number + 1]) {
            let first = Sample::read(reader, std::mem::replace(&mut start, end)).await?;
            if !is_before(&first) {
                continue;
            }
            let found = last_where(reader, first, end, is_before).await?;
            if !self.may_have_shown(reader, &found, micros).await? {
                nearest = nearest.filter(|it| it.wall_micros >= found.wall_micros).or(Some(found));
            } else if let Some(earlier) = shown.replace(found) {
                let imprecision = earlier.imprecision(micros).unwrap_or(Imprecision::Repeated);
                return Ok(Some((earlier, Some(imprecision))));
            }
        }
        let Some(sample) = shown.or(nearest) else { return Ok(None) };
        let imprecision = sample.imprecision(micros);
        Ok(Some((sample, imprecision)))
    }

    /// Whether the clock may have reached a time between a sample and the next one, and has not jumped before.
    async fn may_have_shown(&self, reader: &mut Transaction, sample: &Sample, micros: i64) -> Result<bool> {
        let until_next = match sample.number == self.newest.number {
            true => u64::from(sample.interval_millis),
            false => Sample::read(reader, sample.number + 1).await?.uptime_millis.saturating_sub(sample.uptime_millis),
        };
        Ok(sample.may_have_shown(micros, until_next))
    }
}

/// The time to record for a sample that follows one of the time `last`. `None` if the clock was set back.
pub(super) fn in_same_run(last: i64, micros: i64) -> Option<i64> {
    (micros >= last.saturating_sub(STEP_BACK_MICROS)).then_some(micros.max(last))
}

/// The last sample before the number `end` that passes a test, or else `found`. The search gallops, since expiry seldom moves far.
async fn last_where(
    reader: &mut Transaction,
    mut found: Sample,
    mut end: u64,
    passes: impl Fn(&Sample) -> bool,
) -> Result<Sample> {
    let mut stride = 1_u64;
    while found.number + 1 < end {
        let number = found.number + stride.min((end - found.number) / 2);
        match Sample::read(reader, number).await? {
            sample if passes(&sample) => (found, stride) = (Sample { number, ..sample }, stride.saturating_mul(4)),
            _ => end = number,
        }
    }
    Ok(found)
}

pub(super) fn undecodable(cause: rmp_serde::decode::Error) -> Error {
    Error::corrupt("the time map cannot be decoded").with_cause(cause)
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    rmp_serde::to_vec(value).map_err(|cause| Error::internal("the time map cannot be encoded").with_cause(cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_skew_follows_the_array_that_older_releases_read() {
        let (old, new) = (b"\x96\x01\x02\x03\x04\x05\x90", b"\x96\x01\x02\x03\x04\x05\x90\xcd\x4e\x20");
        for (row, skew) in [(&old[..], 0), (&new[..], 20_000)] {
            let sample = Sample::decode(row).unwrap();
            assert_eq!((sample.skew_millis, sample.put().unwrap().value()), (skew, Some(row)));
            assert_eq!(msgpack::decode::<Sample>(row).unwrap().interval_millis, 5);
        }
    }
}
