//! The time map: samples of the wall clock with their cluster timestamps, as rows of the system tablet.
//!
//! ```text
//! SYSTEM_STORAGE · TIME_MAP                  Window
//! SYSTEM_STORAGE · TIME_MAP · number u64     Sample
//! ```
//!
//! Samples have consecutive numbers. Their wall times ascend within a *run*; a clock that is set back begins a new run.

use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId},
        key, msgpack,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    cluster::Topology,
    error::{Error, Result},
    kv::Transaction,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const TIME_MAP: IndexId = IndexId(25);
/// The times of older runs can no longer be found.
const RUNS_MAX: usize = 32;
/// A smaller step back is jitter between the nodes' clocks.
const STEP_BACK_MICROS: i64 = 1_000_000;
/// A sample stands for this long beyond its interval, which covers an election.
const GAP_MICROS_MAX: i64 = 10_000_000;

/// A snapshot that has no commit which began after `wall_micros`. It is stored as an array: new fields go last.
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
        read_row(reader, Sample::key(number)).await?.ok_or_else(|| Error::corrupt("the time map lacks a sample"))
    }
}

impl Window {
    pub fn key() -> Vec<u8> {
        key::prefix(SYSTEM_STORAGE, TIME_MAP, PartitionId(0)).to_vec()
    }

    pub async fn read(reader: &mut Transaction) -> Result<Option<Window>> {
        read_row(reader, Window::key()).await
    }

    /// Whether the versions of its samples have been kept without a break.
    pub fn is_valid(&self, topology: &Topology) -> bool {
        topology.settings.history() == Some(self.generation) && self.local_tablets <= topology.local_tablets().len()
    }

    /// Makes a sample the newest one.
    pub fn append(&mut self, mut sample: Sample) {
        if sample.wall_micros < self.newest.wall_micros.saturating_sub(STEP_BACK_MICROS) {
            self.runs.push(sample.number);
            self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
        } else {
            sample.wall_micros = sample.wall_micros.max(self.newest.wall_micros);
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
    pub async fn find(&self, reader: &mut Transaction, micros: i64) -> Result<Option<Sample>> {
        let is_before = |sample: &Sample| sample.wall_micros <= micros;
        let (mut start, mut nearest) = (self.oldest.number, None::<Sample>);
        for end in self.runs.iter().copied().chain([self.newest.number + 1]) {
            let first = Sample::read(reader, std::mem::replace(&mut start, end)).await?;
            if !is_before(&first) {
                continue;
            }
            let found = last_where(reader, first, end, is_before).await?;
            if found.is_near(micros) {
                return Ok(Some(found));
            }
            nearest = nearest.filter(|it| it.wall_micros >= found.wall_micros).or(Some(found));
        }
        Ok(nearest)
    }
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

async fn read_row<T: DeserializeOwned>(reader: &mut Transaction, key: Vec<u8>) -> Result<Option<T>> {
    let row = reader.get(key).await?.map(|row| msgpack::decode(&row)).transpose();
    row.map_err(|cause| Error::corrupt("the time map cannot be decoded").with_cause(cause))
}

pub(super) fn put(key: Vec<u8>, row: &impl Serialize) -> Result<Write> {
    let row =
        rmp_serde::to_vec(row).map_err(|cause| Error::internal("the time map cannot be encoded").with_cause(cause))?;
    Ok(Write { key, kind: WriteKind::Put(row) })
}
