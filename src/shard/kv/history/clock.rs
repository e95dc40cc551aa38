//! Clock samples for `distdb backup --follow`, with the rules of the time map.
//!
//! They are the versions of one row of the system tablet. So a backup's slot keeps them for as long as it keeps the changes, also
//! without `history_retention`, and the stream delivers each sample after all commits of its snapshot.

use super::{
    map::{self, Sample},
    sampler::{self, Seal},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{NodeId, PartitionId},
        key::{self, system::CLOCK},
        msgpack,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{
        SYSTEM_STORAGE,
        past::{Imprecision, PastTime},
    },
    error::{Error, Result},
    kv::{Kv, Transaction},
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How often a sample is due.
pub const INTERVAL: Duration = sampler::INTERVAL_MIN;
/// For how long a sample stands at most.
pub const REACH_MICROS: i64 = INTERVAL.as_micros() as i64 + map::GAP_MICROS_MAX;

/// A snapshot that has no commit which began after `wall_micros`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockSample {
    pub snapshot: Timestamp,
    pub wall_micros: i64,
    pub skew_millis: u32,
    /// The node that took it, and that node's monotonic clock.
    pub node: NodeId,
    pub uptime_millis: u64,
}

impl ClockSample {
    /// The sample in a version of the row.
    pub fn decode(row: &[u8]) -> Result<ClockSample> {
        msgpack::decode(row).map_err(map::undecodable)
    }

    fn as_in_map(&self) -> Sample {
        let ClockSample { snapshot, wall_micros, skew_millis, uptime_millis, .. } = *self;
        let interval_millis = INTERVAL.as_millis() as u32;
        Sample { number: 0, wall_micros, snapshot, uptime_millis, interval_millis, unsealed: Vec::new(), skew_millis }
    }
}

/// The key of the row.
pub fn key() -> Vec<u8> {
    key::prefix(SYSTEM_STORAGE, CLOCK, PartitionId(0)).to_vec()
}

/// Stores a sample, unless a tablet in use is out of reach: its later commits could lie below the snapshot.
pub fn record(kv: &Kv) -> Boxed<'_, Result<()>> {
    boxed(async move {
        let (router, mut writer) = (kv.router(), Transaction::begin_current(kv).await?);
        let snapshot = writer.view().snapshot;
        let Seal { wall_micros, skew_millis, unsealed } = sampler::seal(kv, snapshot).await;
        if unsealed.iter().any(|tablet| router.catalog().tablets().contains(tablet)) {
            return Ok(());
        }
        let (node, uptime_millis) = (router.node(), router.env().now().as_millis() as u64);
        let last = writer.get(key()).await?.map(|row| ClockSample::decode(&row)).transpose()?;
        let wall_micros = last.and_then(|last| map::in_same_run(last.wall_micros, wall_micros)).unwrap_or(wall_micros);
        let row = msgpack::encode(&ClockSample { snapshot, wall_micros, skew_millis, node, uptime_millis });
        let row = row.map_err(|cause| Error::internal("a clock sample cannot be encoded").with_cause(cause))?;
        sampler::commit(writer, vec![Write { key: key(), kind: WriteKind::Put(row) }]).await
    })
}

/// Finds the sample that stands for a time, as the time map does.
pub struct Search {
    micros: i64,
    /// The first sample after which the clock may have shown the time, and whether there is another.
    shown: Option<ClockSample>,
    is_repeated: bool,
    /// The best one if the clock has skipped the time.
    nearest: Option<ClockSample>,
}

impl Search {
    pub fn new(micros: i64) -> Search {
        Search { micros, shown: None, is_repeated: false, nearest: None }
    }

    /// Takes consecutive samples. Calls come in the order of the samples, and may overlap. The last sample stands for no later time,
    /// since the next one is unknown.
    pub fn push(&mut self, samples: &[ClockSample]) {
        for (place, sample) in samples.iter().enumerate() {
            let (next, since) = (samples.get(place + 1), sample.wall_micros..=self.micros);
            let is_last = next.map_or(sample.wall_micros == self.micros, |next| !since.contains(&next.wall_micros));
            if since.is_empty() || !is_last || !sample.as_in_map().is_near(self.micros) {
                continue;
            }
            let next = next.filter(|next| next.node == sample.node);
            let until_next = next.map_or(0, |next| next.uptime_millis.saturating_sub(sample.uptime_millis));
            if sample.as_in_map().may_have_shown(self.micros, until_next) {
                self.is_repeated |= self.shown.get_or_insert(*sample).wall_micros != sample.wall_micros;
            } else {
                self.nearest = self.nearest.filter(|it| it.wall_micros >= sample.wall_micros).or(Some(*sample));
            }
        }
    }

    /// The result so far.
    pub fn found(&self) -> Option<PastTime> {
        let sample = self.shown.or(self.nearest)?.as_in_map();
        let imprecision = sample.imprecision(self.micros).or(self.is_repeated.then_some(Imprecision::Repeated));
        Some(PastTime { micros: self.micros, snapshot: sample.snapshot, imprecision })
    }
}
