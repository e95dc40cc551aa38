//! Writes the time map on the core that leads the system tablet, and keeps each node's floor at the oldest sample.

use super::{
    current_window,
    map::{Sample, Window},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{NodeId, ShardId, TabletId},
        join::join_all,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    cluster::{Mode, Topology},
    error::Result,
    kv::{Kv, Transaction, WriteBatch},
    rpc::calls,
    txn::{Broken, ReadView},
};
use std::time::Duration;

pub(super) const INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The samples of a window: a day's at the shortest interval. A longer window has longer intervals.
const SAMPLES_MAX: u32 = 345_600;
/// The rows that one transaction deletes.
const DELETES_MAX: u64 = 2048;
/// How often a node reads the oldest sample.
const FLOOR_INTERVAL: Duration = Duration::from_secs(1);
/// How long a sample waits for a tablet's leader, and for a former leader's lock.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The generation of a window that no node takes for valid, not even one with outdated settings.
const DISCARDED: u64 = 0;

struct Sampler {
    kv: Kv,
    /// The number of the last sample that this core has stored, and when it was taken.
    last: Option<(u64, Duration)>,
}

/// A core's task. It sleeps while no history is kept.
pub fn run(kv: Kv) -> Boxed<'static, ()> {
    boxed(async move {
        let (router, env) = (kv.router(), kv.router().env());
        let (mut sampler, mut floor_due) = (Sampler { kv: kv.clone(), last: None }, Duration::ZERO);
        loop {
            let (topology, began) = (router.topology(), env.now());
            let is_on = topology.settings.history().is_some();
            let mut has_work = is_on;
            if topology.settings.history_generation > 0 && router.tablets().peek(topology.system_tablet()).is_some() {
                let outcome =
                    if is_on { sampler.sample(&topology).await.map(|()| true) } else { clear(&kv, &topology).await };
                has_work = outcome
                    .inspect_err(|error| tracing::debug!(%error, "the time map was not updated"))
                    .unwrap_or(true);
            }
            if is_on && router.core() == ShardId(0) && began >= floor_due {
                floor_due = began + FLOOR_INTERVAL;
                if let Err(error) = current_window(&kv).await {
                    tracing::debug!(%error, "expired history stays for now");
                }
            }
            if has_work {
                env.sleep((began + INTERVAL_MIN).saturating_sub(env.now())).await;
            } else if router.topology().version == topology.version {
                router.topology_changed().await;
            }
        }
    })
}

impl Sampler {
    /// Adds a sample if one is due, and expires old ones.
    async fn sample(&mut self, topology: &Topology) -> Result<()> {
        let (retention, generation) = (topology.settings.history_retention(), topology.settings.history_generation);
        let (interval, now) = ((retention / SAMPLES_MAX).max(INTERVAL_MIN), self.kv.router().env().now());
        if self.last.is_some_and(|(_, at)| now + INTERVAL_MIN <= at + interval) {
            return Ok(());
        }
        let mut writer = Transaction::begin_current(&self.kv).await?;
        let snapshot = writer.view().snapshot;
        let Seal { wall_micros, skew_millis, unsealed } = seal(&self.kv, snapshot).await;
        let stored = Window::read(&mut writer).await?;
        if stored.as_ref().is_some_and(|window| window.generation > generation) {
            return Ok(());
        }
        let (number, uptime) = stored.as_ref().map_or((0, 0), |it| (it.newest.number + 1, it.newest.uptime_millis));
        let elapsed = self.last.filter(|(last, _)| last + 1 == number).map(|(_, at)| now.saturating_sub(at));
        let uptime_millis = uptime + elapsed.unwrap_or_default().as_millis() as u64;
        let interval_millis = interval.as_millis() as u32;
        let sample = Sample { number, wall_micros, snapshot, uptime_millis, interval_millis, unsealed, skew_millis };
        let local_tablets = topology.local_tablets().len();
        let mut window = match stored {
            Some(mut window) if window.is_valid(topology) => {
                if let Some(expired) = uptime_millis.checked_sub(retention.as_millis() as u64) {
                    window.expire(&mut writer, expired).await?;
                }
                window.append(sample);
                Window { local_tablets, ..window }
            }
            outdated => {
                let (first_stored, oldest) = (outdated.map_or(0, |it| it.first_stored), sample.clone());
                Window { generation, local_tablets, first_stored, oldest, newest: sample, runs: Vec::new() }
            }
        };
        let mut writes = delete_before(window.oldest.number, &mut window);
        writes.extend([window.newest.put()?, window.put()?]);
        commit(writer, writes).await?;
        self.last = Some((number, now));
        Ok(())
    }
}

/// The result of sealing a snapshot.
pub(super) struct Seal {
    /// A time by which it was done.
    pub wall_micros: i64,
    /// How far apart the nodes' clocks were at least.
    pub skew_millis: u32,
    /// The tablets that could not be reached.
    pub unsealed: Vec<TabletId>,
}

/// Keeps later commits out of a snapshot: a leader whose clock is behind could otherwise commit below it.
pub(super) async fn seal(kv: &Kv, snapshot: Timestamp) -> Seal {
    let (router, env) = (kv.router(), kv.router().env());
    if router.tablets().own().is_broken(Broken::UnsealedHistory) {
        return Seal { wall_micros: env.wall_micros(), skew_millis: 0, unsealed: Vec::new() };
    }
    let began = env.now();
    let mut clocks = kv.control().seal_and_read_clocks().await;
    clocks.push((router.node(), env.wall_micros()));
    let times = || clocks.iter().map(|(_, micros)| *micros);
    let spread = Duration::from_micros(times().max().unwrap_or(0).abs_diff(times().min().unwrap_or(0)));
    // The clocks were not read at the same moment.
    let skew = spread.saturating_sub(env.now().saturating_sub(began));
    let topology = router.topology();
    let has_answered = |node: NodeId| clocks.iter().any(|(it, _)| *it == node);
    let doubtful = (topology.tablets.iter())
        .filter(|(_, it)| it.mode == Mode::Raft && !it.places().all(|place| has_answered(place.seat.node)));
    // An unused tablet may lack its majority for the whole window, and waiting for it would delay every sample.
    let unused = topology.unused_tablets(&router.catalog().tablets());
    let (away, doubtful): (Vec<_>, Vec<_>) =
        doubtful.partition(|(id, it)| unused.contains(*id) && !it.is_available(|place| has_answered(place.seat.node)));
    // Any read advances the leader's clock to its snapshot.
    let read = |tablet: TabletId| async move {
        let call = router.call(tablet, calls::Get { view: ReadView::at(snapshot), key: Window::key() });
        env.timeout(WAIT_MAX, call).await.is_none_or(|reply| reply.is_err()).then_some(tablet)
    };
    let unsealed = join_all(doubtful.into_iter().map(|(tablet, _)| Box::pin(read(*tablet))).collect()).await;
    let elapsed = env.now().saturating_sub(began).as_micros() as i64;
    Seal {
        wall_micros: latest_clock(times().collect()).saturating_add(elapsed + 1),
        skew_millis: u32::try_from(skew.as_millis()).unwrap_or(u32::MAX),
        unsealed: unsealed.into_iter().flatten().chain(away.into_iter().map(|(id, _)| *id)).collect(),
    }
}

/// The clock that is furthest ahead, since a user may take the time from any node. One that is far from the median is wrong.
fn latest_clock(mut clocks: Vec<i64>) -> i64 {
    clocks.sort_unstable();
    let median = clocks.get(clocks.len() / 2).copied().unwrap_or_default();
    let limit = median.saturating_add(crate::base::limits::CLOCK_OFFSET_MAX.as_micros() as i64);
    clocks.into_iter().rfind(|micros| *micros <= limit).unwrap_or(median)
}

/// Gives up the history so far. The next sample begins a new window.
pub async fn discard(kv: &Kv) -> Result<()> {
    let mut writer = Transaction::begin_current(kv).await?;
    let Some(window) = Window::read(&mut writer).await? else { return Ok(()) };
    commit(writer, vec![Window { generation: DISCARDED, ..window }.put()?]).await
}

/// Deletes a part of the map after history was turned off. Returns whether more may be left.
async fn clear(kv: &Kv, topology: &Topology) -> Result<bool> {
    let mut writer = Transaction::begin_current(kv).await?;
    let stored = Window::read(&mut writer).await?.filter(|it| it.generation <= topology.settings.history_generation);
    let Some(mut window) = stored else { return Ok(false) };
    window.generation = DISCARDED;
    let mut writes = delete_before(window.newest.number + 1, &mut window);
    writes.push(match window.first_stored > window.newest.number {
        true => Write { key: Window::key(), kind: WriteKind::Delete },
        false => window.put()?,
    });
    commit(writer, writes).await.map(|()| true)
}

fn delete_before(number: u64, window: &mut Window) -> Vec<Write> {
    let numbers = window.first_stored..number.min(window.first_stored + DELETES_MAX);
    window.first_stored = numbers.end;
    numbers.map(|number| Write { key: Sample::key(number), kind: WriteKind::Delete }).collect()
}

pub(in crate::kv) async fn commit(writer: Transaction, writes: Vec<Write>) -> Result<()> {
    let mut batch = WriteBatch::new(writer.catalog(), Vec::new());
    batch.push_all(writes)?;
    writer.commit_with(batch, Some(WAIT_MAX)).await.map(drop)
}
