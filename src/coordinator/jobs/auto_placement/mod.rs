//! Places `auto` tables, and indexes that have their own keyspace. It runs on the core that leads the system tablet.
//!
//! Each round asks all cores for the size and the load of the partitions that they lead (`layout.rs`). It then decides by size
//! (`by_size.rs`), by load (`by_load.rs`) and about indexes (`indexes.rs`), and commits the decisions as marks in the catalog. Other
//! jobs carry those out, also after a crash. Only the observations of the last rounds are in memory, and a new leader starts them over.

mod by_load;
mod by_size;
mod indexes;
mod layout;

use super::{change_catalog, home::home_tablet, running};
use crate::{
    base::{boxed::boxed, ids::Seat},
    catalog::{Catalog, index_conversion},
    cluster::{self, Topology, proto::DemandReport},
    coordinator::state::{shared::Core, status::report::ask_all_cores},
    error::Result,
    rpc::calls,
    txn::Broken,
};
use layout::Layout;
use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

/// The seconds between two rounds, unless `hot-spot-interval` is shorter.
const INTERVAL_SECONDS_MAX: u64 = 10;
/// A core may have to read rows for its answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Those of the cores that have answered.
type Reports = BTreeMap<Seat, DemandReport>;

/// What earlier rounds have seen.
#[derive(Default)]
struct History {
    sizes: by_size::History,
    loads: by_load::History,
    indexes: Streaks<u32>,
}

/// For how many rounds in a row something has held.
struct Streaks<K> {
    before: BTreeMap<K, u32>,
    now: BTreeMap<K, u32>,
}

impl<K> Default for Streaks<K> {
    fn default() -> Streaks<K> {
        Streaks { before: BTreeMap::new(), now: BTreeMap::new() }
    }
}

impl<K: Ord> Streaks<K> {
    /// Ends the streaks that the last round has not extended.
    fn begin_round(&mut self) {
        self.before = std::mem::take(&mut self.now);
    }

    /// Gives the length with this round.
    fn extend(&mut self, key: K) -> u32 {
        let rounds = self.before.get(&key).map_or(1, |rounds| rounds.saturating_add(1));
        self.now.insert(key, rounds);
        rounds
    }
}

/// A count of a report as a rate. The first report of a core covers no time.
fn per_second(report: &DemandReport, count: f64) -> f64 {
    if report.micros == 0 { 0.0 } else { count * 1e6 / report.micros as f64 }
}

/// Starts the job when it is needed, so that other cores and other clusters have no timer for it.
#[derive(Default)]
pub(super) struct Starter {
    /// The job holds a clone while it runs.
    token: Rc<()>,
    /// The version of a catalog that had nothing to place.
    idle_at: Option<u64>,
}

impl Starter {
    /// To be called regularly on the core that leads the system tablet.
    pub fn poll(&mut self, core: &Rc<Core>) {
        let catalog = core.shard.catalog();
        if Rc::strong_count(&self.token) > 1 || self.idle_at == Some(catalog.version()) {
            return;
        }
        if has_work(&catalog) {
            let job = run(Rc::downgrade(core), self.token.clone());
            core.shard.env().spawn(crate::env::TaskClass::Background, job).detach();
        } else {
            self.idle_at = Some(catalog.version());
        }
    }
}

fn has_work(catalog: &Catalog) -> bool {
    catalog.tables().any(|table| table.is_auto || table.has_index_keyspaces())
}

async fn run(core: Weak<Core>, _token: Rc<()>) {
    let (mut history, mut seconds) = (History::default(), INTERVAL_SECONDS_MAX);
    while let Some(core) = running(&core) {
        let (topology, env) = (core.shard.control().topology(), core.shard.env().clone());
        if core.shard.tablets().peek(topology.system_tablet()).is_none() {
            return;
        }
        if seconds >= topology.settings.hot_spot_interval.unwrap_or(u64::MAX).min(INTERVAL_SECONDS_MAX) {
            if !has_work(&core.shard.catalog()) {
                return;
            }
            if let Err(error) = boxed(round(&core, &topology, &mut history)).await {
                tracing::debug!(%error, "auto tables stay as they are placed for now");
            }
            seconds = 0;
        }
        drop(core);
        env.sleep(Duration::from_secs(1)).await;
        seconds += 1;
    }
}

async fn round(core: &Rc<Core>, topology: &Topology, history: &mut History) -> Result<()> {
    let (catalog, mut reports) = (core.shard.catalog(), Reports::new());
    // During a failure or a move of replicas, the topology does not say which cores serve a tablet.
    let mut may_balance = !topology.is_balancing_paused() && cluster::jobs(topology).is_empty();
    for (seat, reply) in ask_all_cores(core, topology, ANSWER_MAX, || calls::GetDemand).await {
        may_balance &= reply.is_some() || topology.places_at(seat).next().is_none();
        reports.extend(reply.map(|reply| (seat, reply.0)));
    }
    let mut layouts = layout::collect(core, &catalog, topology, &reports).await;
    boxed(by_size::decide(core, topology, &mut layouts, may_balance, &mut history.sizes)).await;
    let (hot_ops, mut conversions) = (topology.settings.auto_split_ops() as f64, Vec::new());
    if may_balance && hot_ops > 0.0 {
        let rule =
            by_load::Rule { hot_ops, ignores_drift: core.shard.transactions().is_broken(Broken::SplitsMovingLoad) };
        let cores = by_load::Cores::of(&catalog, topology, &reports, &layouts);
        by_load::decide(rule, cores, &mut layouts, &mut history.loads);
        conversions = indexes::decide(core, &catalog, &reports, hot_ops, &mut history.indexes);
    } else {
        (history.loads, history.indexes) = Default::default();
    }
    layouts.retain(Layout::is_changed);
    for layout in layouts.iter_mut().filter(|layout| by_size::belongs_home(topology, layout)) {
        let home = home_tablet(&catalog, topology, &layout.table, &layout.keyspace.replication)?;
        layout.parts[0].partition.move_to(home);
    }
    if layouts.is_empty() && conversions.is_empty() {
        return Ok(());
    }
    change_catalog(core, |catalog| {
        layouts.iter().for_each(|layout| layout.apply(catalog));
        conversions.into_iter().for_each(|(table, conversion)| index_conversion::mark(catalog, table, conversion));
        Ok(())
    })
    .await
}
