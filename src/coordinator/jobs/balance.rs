//! Measures the bytes and operations of all tablets and the free space of all nodes, and makes the change that they call for.
//!
//! It runs on the core that leads the system tablet. A round calls every core, so rounds are rare unless replicas are moving.

use crate::{
    base::ids::{Seat, TableId, TabletId},
    catalog::Catalog,
    cluster::{self, Topology, Usage, proto::PartitionOps},
    coordinator::state::{
        shared::Core,
        status::report::{ANSWER_MAX, ask_all_cores},
    },
    error::Result,
    rpc::calls,
    txn::Broken,
};
use std::{collections::BTreeMap, time::Duration};

/// The seconds between two rounds at most, and so many times `hot-spot-interval` at most.
const ROUND_SECONDS_MAX: u64 = 300;
const INTERVALS_PER_ROUND: u64 = 10;
/// The same after a change, which often calls for another, and while replicas move and fill disks.
const BUSY_ROUND_SECONDS_MAX: u64 = 20;

/// What the last round has measured.
#[derive(Default)]
pub(super) struct Balancer {
    measured_at: Option<Duration>,
    is_busy: bool,
    /// Each core's counts of operations.
    counts: BTreeMap<Seat, Vec<PartitionOps>>,
    /// Operations a second since the round before it.
    rates: BTreeMap<TabletId, u64>,
}

impl Balancer {
    /// Runs a round if one is due.
    pub async fn poll(&mut self, core: &Core, topology: &Topology) -> Result<()> {
        if !topology.is_replicated() {
            return Ok(());
        }
        let (now, interval) = (core.shard.env().now(), topology.settings.hot_spot_interval);
        let is_moving = topology.tablets.values().any(|tablet| tablet.is_moving());
        let longest = if self.is_busy || is_moving { BUSY_ROUND_SECONDS_MAX } else { ROUND_SECONDS_MAX };
        let seconds = interval.map_or(longest, |interval| (interval * INTERVALS_PER_ROUND).min(longest));
        let elapsed = now.saturating_sub(*self.measured_at.get_or_insert(now));
        if elapsed.as_secs() < seconds || core.shard.transactions().is_broken(Broken::IgnoresUsage) {
            return Ok(());
        }
        self.measured_at = Some(now);
        let usage = self.measure(core, topology, elapsed).await;
        let may_swap = interval.is_some() && !core.shard.catalog().keyspaces().any(|keyspace| keyspace.is_changing());
        let change = cluster::weigh(topology, &usage, may_swap);
        self.is_busy = is_moving || change.is_some();
        if let Some(change) = change.filter(|_| core.shard.control().topology().version == topology.version) {
            tracing::info!("replicas are balanced by their usage: {}", topology.describe_change(&change));
            core.shard.control().change_topology(change).await?;
        }
        Ok(())
    }

    async fn measure(&mut self, core: &Core, topology: &Topology, elapsed: Duration) -> Usage {
        let (mut usage, mut rates) = (Usage::default(), BTreeMap::<TabletId, u64>::new());
        let (catalog, earlier) = (core.shard.catalog(), std::mem::take(&mut self.counts));
        for (seat, reply) in ask_all_cores(core, topology, ANSWER_MAX, || calls::GetReport).await {
            let Some(report) = reply.map(|reply| reply.0) else {
                usage.silent.insert(seat.node);
                continue;
            };
            usage.free_bytes.extend(report.free_bytes.map(|free| (seat.node, free)));
            for replica in &report.replicas {
                let largest = usage.bytes.entry(TabletId(replica.tablet)).or_default();
                *largest = replica.stored_bytes.unwrap_or(0).max(*largest);
            }
            if let Some(before) = earlier.get(&seat).map(|counts| by_tablet(&catalog, counts)) {
                for (tablet, ops) in by_tablet(&catalog, &report.ops) {
                    *rates.entry(tablet).or_default() += ops.saturating_sub(before.get(&tablet).copied().unwrap_or(0));
                }
            }
            self.counts.insert(seat, report.ops);
            core.shard.env().yield_if_needed().await;
        }
        rates.values_mut().for_each(|ops| *ops /= elapsed.as_secs().max(1));
        // Only a load that has lasted for two rounds counts.
        usage.ops = rates.iter().filter_map(|(id, rate)| Some((*id, *rate.min(self.rates.get(id)?)))).collect();
        self.rates = rates;
        usage
    }
}

fn by_tablet(catalog: &Catalog, counts: &[PartitionOps]) -> BTreeMap<TabletId, u64> {
    let mut sums = BTreeMap::<TabletId, u64>::new();
    for counted in counts {
        if let Some(keyspace) = catalog.table(TableId(counted.table)).and_then(|it| catalog.keyspace(it.keyspace)) {
            *sums.entry(keyspace.tablet_at(&counted.start)).or_default() += counted.ops;
        }
    }
    sums
}
