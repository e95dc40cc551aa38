//! Spreads small `auto` tables over all cores of a simulated node or cluster.

use super::{Plan, cost::Meter};
use distdb::{
    catalog::index_conversion,
    cluster::{Change, Settings},
};
use std::time::Duration;

/// Placement has settled when the catalog has not changed for so many seconds, which is more than two rounds.
const QUIET_SECONDS: u32 = 3;
const SETTLE_SECONDS_MAX: u32 = 300;

/// A plan in which a table or global index of 1 KiB for each core is spread over all, and placement has a round each second.
pub(super) fn tiny(plan: Plan) -> Plan {
    Plan { settings: Settings { auto_split_bytes: Some(1 << 10), hot_spot_interval: Some(1), ..plan.settings }, ..plan }
}

/// Changes a setting of the node or cluster.
pub(super) async fn set(meter: &Meter, name: &str, value: u64) {
    let change = Change::Set { name: name.into(), value: Some(value) };
    meter.door(0, 0).coordinator.shard().control().change_topology(change).await.expect("the setting is changed");
}

/// Waits until no partition is split or moved and no index converted. A single node first gets the settings of [`tiny`].
pub(super) async fn settle(meter: &Meter) {
    let (shard, wanted) = (meter.door(0, 0).coordinator.shard().clone(), meter.scenario.plan.settings);
    let own = shard.control().topology().settings;
    for (name, own, wanted) in [
        ("auto_split_bytes", own.auto_split_bytes, wanted.auto_split_bytes),
        ("auto_split_ops", own.auto_split_ops, wanted.auto_split_ops),
        ("hot_spot_interval", own.hot_spot_interval, wanted.hot_spot_interval),
    ] {
        if let (None, Some(value)) = (own, wanted) {
            set(meter, name, value).await;
        }
    }
    let (mut version, mut quiet) = (shard.catalog().version(), 0);
    for _ in 0..SETTLE_SECONDS_MAX {
        meter.scenario.env.sleep(Duration::from_secs(1)).await;
        let catalog = shard.catalog();
        let is_busy = catalog.keyspaces().any(|keyspace| keyspace.is_changing())
            || index_conversion::all(&catalog).any(|(_, index, _)| !index.is_global());
        quiet = if is_busy || catalog.version() != version { 0 } else { quiet + 1 };
        version = catalog.version();
        if quiet == QUIET_SECONDS {
            return;
        }
    }
    panic!("placement does not settle: {:#?}", Vec::from_iter(shard.catalog().keyspaces().filter(|it| it.is_auto())));
}
