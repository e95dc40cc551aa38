//! What statements cost in a simulated node or cluster, in hops, messages and syncs. The counts follow from the seed, so tests can
//! assert them where they could not assert a time.

#![cfg(test)]

use super::{
    Plan, Scenario,
    machines::{Door, Machine},
    members::unfinished,
    statement_tests::ask,
    tests::{plan, with_machines_of},
};
use distdb::{
    coordinator::{Session, Startup},
    shard::Shard,
    transport::Class,
};
use std::time::Duration;

/// The leaders have settled when none has changed for this long.
const STABLE: Duration = Duration::from_secs(3);
const SETTLE_MAX: Duration = Duration::from_secs(600);

/// What is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// A node outside any cluster.
    Single { cores: u16 },
    /// A cluster with up to three copies of every tablet. One node is a cluster of one.
    Cluster { nodes: u32, cores: u16 },
}

/// Counts of one core or of all, in total or per operation. Messages between nodes are counted where they arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Cost {
    /// Calls of tablets, including those on the caller's core.
    pub calls: f64,
    /// The calls that went to the timestamp oracle.
    pub oracle_calls: f64,
    /// Plan fragments started.
    pub fragments: f64,
    /// Calls and fragments sent to another core of the same node.
    pub core_hops: f64,
    /// Calls and fragments sent to another node, without those of the failure detector.
    pub node_hops: f64,
    /// Requests, replies, batches and Raft messages between the cores of a node.
    pub core_messages: f64,
    /// All frames between nodes.
    pub node_messages: f64,
    /// Those of the control class: Raft's heartbeats, votes and read confirmations, and pings.
    pub control_messages: f64,
    /// Those that carry log entries.
    pub entry_messages: f64,
    /// What a core had to handle for others: the calls of other cores, the fragments, and the frames from other nodes.
    pub received: f64,
    /// Records appended to logs, on all replicas.
    pub log_records: f64,
    /// Syncs of logs, on all replicas.
    pub syncs: f64,
    /// Simulated time. Computing takes none, and a frame between nodes takes 50 to 100 µs.
    pub micros: f64,
}

impl Cost {
    /// Requests that left their core.
    pub fn hops(&self) -> f64 {
        self.core_hops + self.node_hops
    }

    /// Messages between cores and between nodes.
    pub fn messages(&self) -> f64 {
        self.core_messages + self.node_messages
    }

    fn of(shard: &Shard) -> Cost {
        let (status, traffic) = (shard.status(), shard.router().traffic());
        let received = |class| shard.router().network().map(|network| network.received(class)).unwrap_or_default();
        let frames: u64 = Class::ALL.into_iter().map(|class| received(class).frames).sum();
        Cost {
            calls: traffic.tablet_calls.get() as f64,
            oracle_calls: traffic.oracle_calls.get() as f64,
            fragments: status.fragments as f64,
            core_hops: traffic.core_requests.get() as f64,
            node_hops: (received(Class::Operations).requests + received(Class::Fragments).requests) as f64,
            core_messages: traffic.core_messages.get() as f64,
            node_messages: frames as f64,
            control_messages: received(Class::Control).frames as f64,
            entry_messages: received(Class::Entries).frames as f64,
            received: (status.requests + status.fragments + frames) as f64,
            log_records: status.log.records as f64,
            syncs: status.log.writes as f64,
            micros: 0.0,
        }
    }

    fn combine(self, other: Cost, with: impl Fn(f64, f64) -> f64) -> Cost {
        Cost {
            calls: with(self.calls, other.calls),
            oracle_calls: with(self.oracle_calls, other.oracle_calls),
            fragments: with(self.fragments, other.fragments),
            core_hops: with(self.core_hops, other.core_hops),
            node_hops: with(self.node_hops, other.node_hops),
            core_messages: with(self.core_messages, other.core_messages),
            node_messages: with(self.node_messages, other.node_messages),
            control_messages: with(self.control_messages, other.control_messages),
            entry_messages: with(self.entry_messages, other.entry_messages),
            received: with(self.received, other.received),
            log_records: with(self.log_records, other.log_records),
            syncs: with(self.syncs, other.syncs),
            micros: with(self.micros, other.micros),
        }
    }

    /// The counts of several cores together.
    pub fn sum(costs: &[Cost]) -> Cost {
        let sum = costs.iter().fold(Cost::default(), |sum, cost| sum.combine(*cost, |a, b| a + b));
        Cost { micros: costs.first().map_or(0.0, |cost| cost.micros), ..sum }
    }
}

/// A running node or cluster whose counters can be read.
pub(super) struct Meter {
    pub scenario: Scenario,
}

/// Runs a test on a node or cluster that has started, and whose leaders have settled.
pub(super) fn with_meter<F: Future<Output = ()> + 'static>(shape: Shape, test: impl FnOnce(Meter) -> F + 'static) {
    with_meter_of(plan(1), shape, test);
}

/// The same with the seed, the settings and the adjustments of a plan.
pub(super) fn with_meter_of<F: Future<Output = ()> + 'static>(
    plan: Plan,
    shape: Shape,
    test: impl FnOnce(Meter) -> F + 'static,
) {
    with_meter_on(plan, shape, |_| {}, test);
}

/// The same on machines that `prepare` changes before they start.
pub(super) fn with_meter_on<F: Future<Output = ()> + 'static>(
    plan: Plan,
    shape: Shape,
    prepare: fn(&Machine),
    test: impl FnOnce(Meter) -> F + 'static,
) {
    let (nodes, cores) = match shape {
        Shape::Single { cores } => (1, cores),
        Shape::Cluster { nodes, cores } => (nodes, cores),
    };
    let (errands, restarts) = (Vec::new(), Vec::new());
    let plan = Plan { nodes, cores, by_address: nodes == 1, errands, restarts, sync_latency: Duration::ZERO, ..plan };
    with_machines_of(plan, move |scenario| async move {
        for machine in &scenario.machines.all {
            machine.is_single.set(matches!(shape, Shape::Single { .. }));
            machine.configure.set(match nodes {
                1 => |config| config.replication_factor = 1,
                2 => |config| config.replication_factor = 2,
                _ => |_| {},
            });
            prepare(machine);
        }
        scenario.begin_with_table().await;
        let meter = Meter { scenario };
        meter.settle().await;
        test(meter).await;
    });
}

impl Meter {
    /// A session on a core. Nodes and cores are counted from 0.
    pub fn session(&self, node: usize, core: u16) -> Session {
        let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
        self.door(node, core).coordinator.open_session(startup).expect("a session")
    }

    /// A core's coordinator and environment.
    pub fn door(&self, node: usize, core: u16) -> Door {
        self.scenario.machines.all[node].door(core).expect("it serves")
    }

    /// Runs statements that must succeed on the first core, and waits for what they have set in motion.
    pub async fn setup(&self, script: &[&str]) {
        let mut session = self.session(0, 0);
        for statement in script {
            ask(&mut session, statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
        }
        self.settle().await;
    }

    /// Waits until no replica, partition or leader moves any more.
    pub async fn settle(&self) {
        let Scenario { env, machines, .. } = &self.scenario;
        let leaders = || -> Vec<Vec<_>> {
            self.shards().map(|shard| shard.tablets().led().iter().map(|tablet| tablet.id).collect()).collect()
        };
        let until = env.now() + SETTLE_MAX;
        loop {
            let before = leaders();
            env.sleep(STABLE).await;
            let topology = self.door(0, 0).coordinator.shard().router().topology();
            let left = if topology.is_replicated() { unfinished(&topology, machines) } else { Vec::new() };
            if left.is_empty() && leaders() == before {
                return;
            }
            assert!(env.now() < until, "the cluster does not settle: {left:?}");
        }
    }

    /// The mean cost of `count` scripts, `text(0)` to `text(count - 1)`, which run in turn and must succeed.
    pub async fn statements(&self, session: &mut Session, count: u64, text: impl Fn(u64) -> String) -> Cost {
        let work = async {
            for script in (0..count).map(&text) {
                ask(session, &script).await.unwrap_or_else(|error| panic!("{script}: {error:?}"));
            }
        };
        self.measure(count, work).await
    }

    /// What all cores of all nodes count while some work runs, divided by its number of operations.
    pub async fn measure(&self, operations: u64, work: impl Future<Output = ()>) -> Cost {
        Cost::sum(&self.measure_cores(operations, work).await)
    }

    /// The same for each core, node by node.
    pub async fn measure_cores(&self, operations: u64, work: impl Future<Output = ()>) -> Vec<Cost> {
        let read = || -> Vec<Cost> {
            let micros = self.scenario.env.now().as_secs_f64() * 1e6;
            self.shards().map(|shard| Cost { micros, ..Cost::of(&shard) }).collect()
        };
        let before = read();
        work.await;
        let per_operation = |after: f64, before: f64| (after - before) / operations as f64;
        read().into_iter().zip(before).map(|(after, before)| after.combine(before, per_operation)).collect()
    }

    /// All cores that serve, node by node.
    pub fn shards(&self) -> impl Iterator<Item = Shard> {
        let doors = self.scenario.machines.all.iter().flat_map(|machine| machine.doors());
        doors.map(|door| door.coordinator.shard().clone())
    }
}
