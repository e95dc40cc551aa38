//! What grows with a cluster, and what must not: messages per operation, the idle traffic of a node, and the busiest core's share.
//! The tests print their counts. `tests/soak.sh` runs the largest sizes.

use super::{
    Plan, Scenario,
    cost::{Cost, Meter, Shape, with_meter, with_meter_of},
    run,
    statement_tests::ask,
    tests::plan,
};
use distdb::{
    base::{ids::NodeId, join::join_all},
    cluster::Settings,
    coordinator::Session,
};
use std::{cell::Cell, rc::Rc, time::Duration};

/// By then the Raft groups sleep, and unused connections are closed.
const QUIET: Duration = Duration::from_secs(36);
const IDLE_SECONDS: u64 = 4;
const OPERATIONS_PER_CORE: u64 = 24;
const TABLE: &str = "CREATE TABLE t (k INT PRIMARY KEY, v INT)";

/// Counts of a node or cluster in which every core runs a session.
#[derive(Clone, Copy, Debug, Default)]
struct Survey {
    /// Messages per operation.
    read: f64,
    insert: f64,
    /// What the busiest core receives during both, as a multiple of the mean.
    busiest: f64,
    /// Per core and second: messages, and packets with acknowledgements and keep-alives.
    idle_messages: f64,
    idle_packets: f64,
    /// The part of all idle messages that the busiest core receives.
    idle_share: f64,
}

/// One tablet for each core, which makes large clusters cheap to simulate.
pub(super) fn lean(seed: u64) -> Plan {
    Plan { settings: Settings { tablets_per_core: 1, ..Settings::default() }, sleep_ticks: 10, ..plan(seed) }
}

fn sessions(meter: &Meter) -> Vec<Session> {
    let Scenario { machines, plan, .. } = &meter.scenario;
    (0..machines.all.len()).flat_map(|node| (0..plan.cores).map(move |core| meter.session(node, core))).collect()
}

/// What each core counts per operation while all sessions run statements, each for other keys.
async fn load(meter: &Meter, sessions: &mut [Session], text: fn(u64) -> String) -> Vec<Cost> {
    let operations = sessions.len() as u64 * OPERATIONS_PER_CORE;
    let clients = sessions.iter_mut().zip(0..).map(|(session, number): (_, u64)| {
        Box::pin(async move {
            for key in number * OPERATIONS_PER_CORE..(number + 1) * OPERATIONS_PER_CORE {
                ask(session, &text(key)).await.unwrap();
            }
        })
    });
    meter.measure_cores(operations, async { drop(join_all(clients.collect()).await) }).await
}

async fn measure(meter: &Meter) -> Survey {
    let Scenario { env, machines, .. } = &meter.scenario;
    let read = |key: u64| format!("SELECT v FROM t WHERE k = {key}");
    meter.setup(&[TABLE]).await;
    let mut sessions = sessions(meter);
    // Opens the connections and wakes the groups.
    load(meter, &mut sessions, read).await;
    let inserts = load(meter, &mut sessions, |key| format!("INSERT INTO t VALUES ({key}, 0)")).await;
    let reads = load(meter, &mut sessions, read).await;
    let received: Vec<f64> = reads.iter().zip(&inserts).map(|(read, insert)| read.received + insert.received).collect();
    let cores = received.len() as f64;

    env.sleep(QUIET).await;
    let packets = machines.simulation.frame_counters().sent;
    let idle = meter.measure_cores(IDLE_SECONDS, env.sleep(Duration::from_secs(IDLE_SECONDS))).await;
    let packets = machines.simulation.frame_counters().sent - packets;
    Survey {
        read: Cost::sum(&reads).messages(),
        insert: Cost::sum(&inserts).messages(),
        busiest: received.iter().copied().fold(0.0, f64::max) * cores / received.iter().sum::<f64>(),
        idle_messages: Cost::sum(&idle).messages() / cores,
        idle_packets: (packets / IDLE_SECONDS) as f64 / cores,
        idle_share: idle.iter().map(|core| core.received).fold(0.0, f64::max) / Cost::sum(&idle).received.max(1.0),
    }
}

fn survey(shape: Shape) -> Survey {
    let found = Rc::new(Cell::new(Survey::default()));
    let result = found.clone();
    with_meter_of(lean(1), shape, move |meter| async move { result.set(measure(&meter).await) });
    println!("{shape:?}: {:.2?}", found.get());
    found.get()
}

/// The counts that are much higher in the larger of two sizes. Per operation they may rise a little: ever fewer keys lie on the
/// session's own core, and fewer messages travel together.
fn grown(small: Survey, large: Survey) -> Vec<&'static str> {
    let limits = [
        ("read", large.read, small.read * 1.5),
        ("insert", large.insert, small.insert * 1.5),
        ("busiest", large.busiest, 2.5),
        ("idle messages", large.idle_messages, small.idle_messages * 1.15 + 1.0),
        ("idle packets", large.idle_packets, small.idle_packets * 1.15 + 1.0),
        ("idle share", large.idle_share, small.idle_share),
    ];
    limits.into_iter().filter(|(_, count, limit)| count > limit).map(|(name, ..)| name).collect()
}

fn assert_flat(shapes: impl Iterator<Item = Shape>) {
    let surveys: Vec<(Shape, Survey)> = shapes.map(|shape| (shape, survey(shape))).collect();
    for (shape, large) in surveys.iter().skip(1) {
        assert_eq!(grown(surveys[0].1, *large), [""; 0], "{shape:?}");
    }
}

/// The sizes of every run, and those that take minutes if `DISTDB_LARGE` is set.
pub(super) fn sizes<T: Copy>(small: &'static [T], large: &'static [T]) -> impl Iterator<Item = T> {
    let is_wanted = std::env::var_os("DISTDB_LARGE").is_some();
    small.iter().chain(large.iter().filter(move |_| is_wanted)).copied()
}

fn of_nodes(nodes: u32) -> Shape {
    Shape::Cluster { nodes, cores: 1 }
}

#[test]
fn the_counts_stay_flat_with_more_nodes() {
    // Eleven is the smallest number of nodes at which each has six neighbours.
    assert_flat(sizes(&[11, 22], &[100]).map(of_nodes));
}

#[test]
fn the_counts_stay_flat_with_more_cores() {
    assert_flat(sizes(&[4, 16], &[64]).map(|cores| Shape::Single { cores }));
    assert_flat(sizes(&[], &[16, 64]).map(|cores| Shape::Cluster { nodes: 3, cores }));
}

/// The control: in a small cluster all nodes talk to each other.
#[test]
fn idle_traffic_grows_in_a_full_mesh() {
    let grown = grown(survey(of_nodes(4)), survey(of_nodes(7)));
    assert!(grown.contains(&"idle messages") && grown.contains(&"idle packets"), "{grown:?}");
}

#[test]
fn large_clusters_lose_nothing_under_faults() {
    for (seed, nodes, cores) in sizes(&[(1, 9, 1)], &[(2, 12, 1), (3, 9, 2), (4, 3, 10), (5, 20, 1)]) {
        let outcome = run(&Plan { nodes, cores, faults: 5, ..lean(seed) });
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn the_cores_of_a_node_share_their_requests_to_the_oracle() {
    with_meter_of(lean(1), Shape::Cluster { nodes: 2, cores: 33 }, |meter| async move {
        let shards: Vec<_> = meter.shards().collect();
        let clients = shards.iter().map(|shard| {
            Box::pin(async move {
                for _ in 0..10 {
                    shard.control().catch_up().await.unwrap();
                }
            })
        });
        let cost = meter.measure(660, async { drop(join_all(clients.collect()).await) }).await;
        assert!(cost.oracle_calls < 0.15, "one a core would be 1: {cost:?}");

        // An epoch that comes through another core is later than all that the other node has done. Without it, the clock is not.
        let mut behind = 0;
        for (writer, reader) in (0..10).flat_map(|_| [(&shards[0], &shards[40]), (&shards[40], &shards[0])]) {
            writer.control().catch_up().await.unwrap();
            let written = writer.sequencer().next();
            behind += u32::from(reader.sequencer().shared().last() < written);
            reader.control().catch_up().await.unwrap();
            assert!(reader.sequencer().shared().last() > written);
        }
        assert!(behind > 0);
    });
}

/// Locks rows on all tablets from the last node. They stay locked while it is idle, and are free soon after its death.
async fn locks_last_as_long_as_their_node(meter: &Meter, idle: Duration) {
    let Scenario { env, machines, .. } = &meter.scenario;
    meter.setup(&[TABLE, "INSERT INTO t SELECT k, 0 FROM generate_series(1, 200) k"]).await;
    let (last, mut other) = (machines.all.len() - 1, meter.session(0, 0));
    let mut holder = meter.session(last, meter.scenario.plan.cores - 1);
    ask(&mut holder, "BEGIN; UPDATE t SET v = v + 1").await.unwrap();
    env.sleep(idle).await;
    assert_eq!(ask(&mut holder, "COMMIT").await.unwrap(), "COMMIT");

    ask(&mut holder, "BEGIN; UPDATE t SET v = v + 10").await.unwrap();
    let open = || -> usize {
        meter.shards().flat_map(|shard| shard.tablets().led()).map(|led| led.transactions.statistics().open).sum()
    };
    machines.stop(&machines.all[last], false);
    assert!(open() > 0);
    env.sleep(Duration::from_secs(3)).await;
    assert_eq!(open(), 0);
    assert_eq!(ask(&mut other, "SELECT sum(v) FROM t").await.unwrap(), "Int8(200)\nSELECT 1");
}

#[test]
fn an_idle_transaction_of_a_large_node_lasts_as_long_as_that_node() {
    with_meter_of(lean(1), Shape::Cluster { nodes: 3, cores: 10 }, |meter| async move {
        locks_last_as_long_as_their_node(&meter, Duration::from_secs(5)).await;
    });
}

#[test]
fn all_nodes_of_a_large_cluster_notice_a_failure_and_a_return() {
    with_meter_of(lean(1), of_nodes(12), |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        let missing = |node: NodeId| meter.shards().filter(|shard| shard.control().misses(node)).count();
        locks_last_as_long_as_their_node(&meter, QUIET).await;
        // A connection that is open counts as lost after eight seconds.
        env.sleep(Duration::from_secs(7)).await;
        assert_eq!(machines.all.iter().map(|machine| missing(machine.id)).collect::<Vec<_>>()[..11], [0; 11]);
        assert_eq!(missing(NodeId(12)), 11);
        machines.start(&machines.all[11]).unwrap();
        env.sleep(Duration::from_secs(2)).await;
        assert_eq!(missing(NodeId(12)), 0);

        // Now most nodes have no connection to the one that fails.
        env.sleep(QUIET).await;
        assert!(machines.all.iter().all(|machine| missing(machine.id) == 0), "a closed connection is no failure");
        machines.stop(&machines.all[7], false);
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(missing(NodeId(8)), 11);
    });
}

#[test]
fn a_node_that_is_cut_off_from_its_neighbours_keeps_its_snapshot() {
    with_meter(of_nodes(10), |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        let reader = meter.door(9, 0).coordinator.shard().clone();
        let snapshot = reader.begin_snapshot();
        // Moves the clocks past the snapshot.
        meter.door(0, 0).coordinator.shard().control().catch_up().await.unwrap();
        let neighbours = reader.router().topology().neighbours(NodeId(10));
        assert!(neighbours.len() < 9);
        for machine in machines.all.iter().filter(|machine| neighbours.contains(&machine.id)) {
            machines.simulation.cut(machine.address, machines.all[9].address);
            machines.simulation.cut(machines.all[9].address, machine.address);
        }
        let at = snapshot.timestamp();
        let past = || meter.shards().filter(|shard| shard.sequencer().shared().horizon() > at).count();
        // Longer than a silent node is waited for.
        env.sleep(Duration::from_secs(40)).await;
        assert_eq!(past(), 0);
        drop(snapshot);
        env.sleep(Duration::from_secs(15)).await;
        assert_eq!(past(), 10);
    });
}
