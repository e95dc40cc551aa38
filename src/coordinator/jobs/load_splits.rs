//! Splits the partitions that overload a core, and merges them again when they are cold. It runs every `hot-spot-interval` on the
//! core that leads the system tablet, and judges the operations of that interval. It leaves `auto` keyspaces to `auto_placement`, which
//! keeps small tables together and so starts from hot cores, not from hot partitions.
//!
//! Every split lowers the sum of the squares of the cores' loads, so a steady load causes only a few. A load that a bound cannot
//! divide for long, such as one hot key or ascending keys, causes none. A new leader starts its observations over.

use super::{
    auto_placement, cancel,
    core_load::{CoreLoads, working_cores},
    hot_spots::{Repartitioning, Split},
    load::{self, Load},
    placement::pool_tablets,
    running,
};
use crate::{
    base::{boxed::boxed, ids::KeyspaceId},
    catalog::SYSTEM_KEYSPACE,
    cluster::{self, Topology},
    coordinator::state::shared::Core,
    txn::Broken,
};
use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    rc::{Rc, Weak},
    time::Duration,
};

const POLL: Duration = Duration::from_millis(500);

/// A partition is hot from so many operations a second, if its core has so many times the load of the mean core.
const HOT_OPS_PER_SECOND: f64 = 200.0;
pub const HOT_CORE_RATIO: f64 = 1.4;
/// It is split when it has been hot for so many intervals in a row,
pub(super) const HOT_INTERVALS: u32 = 3;
/// in each of which this share of its load was below the middle of the first.
pub(super) const STEADY_SHARES: RangeInclusive<f64> = 0.15..=0.85;
/// The least share of a partition's load that is worth a move.
const MOVED_SHARE_MIN: f64 = 0.1;
/// How many times the ideal load may move. Twice would only swap the roles of the two cores.
pub(super) const OVERSHOOT_MAX: f64 = 1.4;
/// The most bounds that splits by load keep in a keyspace, for each core.
pub(super) const BOUNDS_PER_CORE_MAX: usize = 8;

/// Two neighbours are cold if together they have fewer operations a second, and less than half of their keyspace's mean partition.
/// So a table that is idle as a whole keeps its bounds.
const COLD_OPS_PER_SECOND: f64 = 50.0;
const COLD_INTERVALS: u32 = 10;

/// A partition by its keyspace and lower bound.
type PartitionKey = (KeyspaceId, Vec<u8>);

/// The partitions that were hot or cold in the last interval, and for how many intervals in a row.
#[derive(Default)]
pub struct Streaks {
    /// With the middle of the load in the first of them.
    hot: BTreeMap<PartitionKey, (u32, Vec<u8>)>,
    cold: BTreeMap<PartitionKey, u32>,
}

/// The decisions at the end of one interval.
pub struct Round<'a> {
    pub topology: &'a Topology,
    pub cores: CoreLoads<'a>,
    pub seconds: f64,
    pub before: Streaks,
    pub after: Streaks,
    /// See [`Broken::SplitsMovingLoad`].
    pub ignores_drift: bool,
}

impl Round<'_> {
    pub fn decide(&mut self, load: &Load) -> Repartitioning {
        let (mut changes, keyspace) = (Repartitioning::default(), &load.keyspace);
        if keyspace.id == SYSTEM_KEYSPACE || keyspace.is_auto() || keyspace.is_changing() {
            return changes;
        }
        let made = keyspace.partitions().iter().filter(|partition| partition.is_split_by_load).count();
        let room = (BOUNDS_PER_CORE_MAX * working_cores(self.topology).count()).saturating_sub(made);
        for pid in 0..load.ops.len() {
            if load.may_spread() && self.stays_hot(load, pid) && changes.splits.len() < room {
                changes.splits.extend(self.split(load, pid));
            } else if self.stays_cold(load, pid) && changes.merges.last().is_none_or(|[_, taken]| taken + 1 < pid) {
                changes.merges.push([pid - 1, pid]);
            }
        }
        changes
    }

    /// Notes a partition that is hot, and tells whether it has been for long enough.
    fn stays_hot(&mut self, load: &Load, pid: usize) -> bool {
        let partition = &load.keyspace.partitions()[pid];
        if (load.ops[pid] as f64) < HOT_OPS_PER_SECOND * self.seconds
            || self.cores.peak(partition.tablet) < HOT_CORE_RATIO * self.cores.mean()
        {
            return false;
        }
        let key = (load.keyspace.id, partition.start.clone());
        let streak = self.before.hot.remove(&key);
        let steady =
            streak.filter(|(_, middle)| STEADY_SHARES.contains(&load.share_below(pid, middle)) || self.ignores_drift);
        let Some((intervals, middle)) = steady.or_else(|| Some((0, load.middle(pid)?))) else { return false };
        self.after.hot.insert(key, (intervals + 1, middle));
        intervals + 1 >= HOT_INTERVALS
    }

    /// The same for a partition that was split off by load, and is cold together with the one before it.
    fn stays_cold(&mut self, load: &Load, pid: usize) -> bool {
        let partition = &load.keyspace.partitions()[pid];
        if pid == 0 || !partition.is_split_by_load {
            return false;
        }
        if (load.ops[pid - 1] + load.ops[pid]) as f64 >= (COLD_OPS_PER_SECOND * self.seconds).min(load.mean() / 2.0) {
            return false;
        }
        let key = (load.keyspace.id, partition.start.clone());
        let intervals = self.before.cold.remove(&key).unwrap_or(0) + 1;
        self.after.cold.insert(key, intervals);
        intervals >= COLD_INTERVALS
    }

    /// Cuts off the load that evens out the partition's core and the least busy one, but aims at no more than half.
    fn split(&mut self, load: &Load, pid: usize) -> Option<Split> {
        let (partition, ops) = (&load.keyspace.partitions()[pid], load.ops[pid] as f64);
        let tablets = pool_tablets(self.topology, &load.keyspace, pid).into_iter();
        let surpluses = tablets.map(|target| (self.cores.surplus(partition.tablet, target) / ops, target));
        let (ideal, target) = surpluses.max_by(|one, other| one.0.total_cmp(&other.0))?;
        let wanted = ideal.clamp(0.0, 0.5);
        // The upper part may have a key that is too hot to move.
        let (bound, moves_lower, share) = [false, true].into_iter().find_map(|moves_lower| {
            let of_side = |share: f64| if moves_lower { share } else { 1.0 - share };
            let bound = load.quantile(pid, of_side(wanted))?;
            let share = of_side(load.share_below(pid, &bound));
            (MOVED_SHARE_MIN..=OVERSHOOT_MAX * ideal).contains(&share).then_some((bound, moves_lower, share))
        })?;
        self.cores.shift(partition.tablet, target, share * ops);
        self.after.hot.remove(&(load.keyspace.id, partition.start.clone()));
        Some(Split { pid, bound, target, moves_lower })
    }
}

pub(super) async fn run(core: Weak<Core>) {
    let (mut interval_began, mut streaks) = (None, None);
    let mut auto_placement = auto_placement::Starter::default();
    while let Some(core) = running(&core) {
        let (topology, env) = (core.shard.control().topology(), core.shard.env().clone());
        let leads = core.shard.tablets().peek(topology.system_tablet()).is_some();
        if leads {
            cancel::expire_pause(&core, &topology).await;
            auto_placement.poll(&core);
        }
        match topology.settings.hot_spot_interval.filter(|_| leads) {
            Some(seconds) => {
                let now = env.now();
                let elapsed = now.saturating_sub(*interval_began.get_or_insert(now));
                if elapsed >= Duration::from_secs(seconds) {
                    interval_began = Some(now);
                    streaks = boxed(check(&core, elapsed, streaks)).await;
                }
            }
            None => (interval_began, streaks) = (None, None),
        }
        drop(core);
        env.sleep(POLL).await;
    }
}

/// Ends an interval. Without streaks, the counts of some core cover an unknown time, and are only discarded.
async fn check(core: &Rc<Core>, elapsed: Duration, streaks: Option<Streaks>) -> Option<Streaks> {
    let (loads, silent) = load::end_interval(core, &core.shard.catalog()).await;
    let topology = core.shard.control().topology();
    // During a failure or a move of replicas, the topology does not say which cores serve a tablet.
    if silent.iter().any(|seat| topology.places_at(*seat).next().is_some()) {
        return None;
    }
    let is_at_rest = !topology.is_balancing_paused() && cluster::jobs(&topology).is_empty();
    let Some(before) = streaks.filter(|_| is_at_rest) else { return Some(Streaks::default()) };
    let mut round = Round {
        topology: &topology,
        cores: CoreLoads::of(&topology, loads.values()),
        seconds: elapsed.as_secs_f64(),
        before,
        after: Streaks::default(),
        ignores_drift: core.shard.transactions().is_broken(Broken::SplitsMovingLoad),
    };
    for load in loads.values() {
        let changes = round.decide(load);
        let (keyspace, splits, merges) = (&load.keyspace.name, changes.splits.len(), changes.merges.len());
        match changes.commit(core, load).await {
            Ok(()) if splits + merges == 0 => {}
            Ok(()) => tracing::info!(keyspace, splits, merges, "partitions are split or merged by their load"),
            Err(error) => tracing::debug!(keyspace, %error, "partitions are not split or merged by their load for now"),
        }
        core.shard.env().yield_if_needed().await;
    }
    Some(round.after)
}
