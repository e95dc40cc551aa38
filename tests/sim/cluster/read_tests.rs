//! The shortcuts of reads: what they cost, and that they return what they promise under faults. Each has a control that must fail.

use super::{
    commit_tests::seeds,
    cost::{Cost, Meter, Shape, with_meter},
    machines::Door,
    pipeline_tests::{pipeline, pipeline_of, run_of},
    statement_tests::ask,
    tests::{adjust_raft, key_in, plan, with_machines_of},
    workload::number,
    *,
};
use distdb::{
    base::{
        ids::NodeId,
        write::{Write, WriteKind},
    },
    cluster::{Reads, Settings},
    coordinator::{Session, Startup},
    env::sim::{NetworkFaults, World},
    error::Result,
    kv::reads::fetch,
    node::client::run_script,
    tablet::{
        raft::FollowerTerm,
        reads::{BatchView, REPLY_BYTES},
    },
    txn::{Broken, TableUse},
};
use std::cell::RefCell;

const ROWS: i32 = 6;
const STALENESS: Duration = Duration::from_millis(40);
const READ: &str = "SELECT v FROM chain WHERE k = $1";
/// Queries that run ahead in a pipeline, by name. The rows of the last one are too long for that.
const TWIN_QUERIES: [(&str, &str); 3] = [
    ("join", "SELECT b.v FROM twins a, twins b WHERE a.k = $1 AND b.k = 0"),
    ("short", "SELECT v FROM twins WHERE k >= $1 ORDER BY k LIMIT 2"),
    ("long", "SELECT v, repeat('x', 70000 + k) FROM twins WHERE k >= $1 ORDER BY k LIMIT 1"),
];

/// What the writers were told, for the readers to compare with.
struct Acknowledged {
    simulation: World,
    trace: Trace,
    /// All rows of `twins` change together. Each value with the time when it was acknowledged.
    twins: RefCell<Vec<(Duration, i64)>>,
    /// Each row of `chain` gets a value only after the row before it has.
    chain: [Cell<i64>; ROWS as usize],
    /// Between two operations of a client; `None` ends them.
    pause: Cell<Option<Duration>>,
}

impl Acknowledged {
    fn twins_before(&self, age: Duration) -> i64 {
        let (twins, now) = (self.twins.borrow(), self.simulation.now());
        twins.iter().rev().find(|(at, _)| *at + age <= now).map_or(0, |(_, value)| *value)
    }

    fn require(&self, holds: bool, violation: &str, seen: &[i64]) {
        if !holds {
            self.trace.violation(format!("{violation}: {seen:?}"));
        }
    }
}

async fn write_twins(mut client: Client, told: Rc<Acknowledged>) {
    while let Some(pause) = told.pause.get() {
        if let Ok((rows, _)) = client.run("UPDATE twins SET v = v + 1 RETURNING v").await {
            told.twins.borrow_mut().push((told.simulation.now(), number(&rows[0], 0)));
        }
        client.env.sleep(4 * pause).await;
    }
}

async fn write_chain(mut client: Client, told: Rc<Acknowledged>) {
    let mut value = 0;
    while let Some(pause) = told.pause.get() {
        value += 1;
        for (key, acknowledged) in told.chain.iter().enumerate() {
            // A write with an unknown outcome may still arrive later.
            if client.run(&format!("UPDATE chain SET v = greatest(v, {value}) WHERE k = {key}")).await.is_err() {
                client.disconnect();
                break;
            }
            acknowledged.set(value);
        }
        client.env.sleep(2 * pause).await;
    }
}

async fn numbers(session: &mut Session, text: &str) -> Result<Vec<i64>> {
    let (rows, _) = run_script(session, text).await?;
    Ok(rows.iter().flat_map(|row| (0..row.len()).map(|column| number(row, column))).collect())
}

#[derive(Clone, Copy, Debug)]
enum Reader {
    Point,
    Join,
    Scan,
    Short,
    Pipeline,
    /// The same through portals, as if the reads had expressions.
    Portals,
    /// Reads by key that share a Sync.
    Together,
    Queries,
    Closed,
    /// A pipeline under READ COMMITTED, every other time after a write.
    Committed,
}

impl Reader {
    const ALL: &[Reader] = &[
        Reader::Point,
        Reader::Join,
        Reader::Scan,
        Reader::Short,
        Reader::Pipeline,
        Reader::Portals,
        Reader::Together,
        Reader::Queries,
        Reader::Closed,
        Reader::Committed,
    ];

    /// Reads on one core for a while, or until the first error.
    async fn run(self, door: Door, first_key: i32, told: Rc<Acknowledged>) -> Result<()> {
        let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
        let mut session = door.coordinator.open_session(startup)?;
        session.prepare("read", READ, &[]).await?;
        for (name, text) in TWIN_QUERIES.iter().filter(|_| matches!(self, Reader::Queries)) {
            session.prepare(name, text, &[]).await?;
        }
        if let Reader::Together = self {
            session.prepare("twin", "SELECT v FROM twins WHERE k = $1", &[]).await?;
        } else if let Reader::Closed = self {
            let settings =
                format!("SET distdb.read_from = closed; SET distdb.max_staleness = {}", STALENESS.as_millis());
            run_script(&mut session, &settings).await?;
        }
        for step in 0..30 {
            let Some(pause) = told.pause.get() else { break };
            self.step(&mut session, (first_key + step) % ROWS, &told).await?;
            told.trace.count("reads checked", 1);
            door.env.sleep(pause).await;
        }
        Ok(())
    }

    async fn read_committed(session: &mut Session, key: i32, told: &Acknowledged) -> Result<()> {
        let (own, writes) = (ROWS + key, key % 2 == 0);
        run_script(session, "BEGIN ISOLATION LEVEL READ COMMITTED").await?;
        if writes {
            run_script(session, &format!("INSERT INTO chain VALUES ({own}, -1)")).await?;
        }
        for _ in 0..2 {
            let chain: Vec<i64> = told.chain.iter().map(Cell::get).collect();
            let seen = pipeline(session, &Vec::from_iter(std::iter::once(own).chain((0..ROWS).rev()))).await?;
            told.require(seen.len() == chain.len() + usize::from(writes), "a read lacks a write", &seen);
            told.require(seen.is_sorted(), "a pipeline read out of order", &seen);
            told.require(seen.iter().rev().zip(&chain).all(|(seen, at)| seen >= at), "a read is stale", &seen);
        }
        run_script(session, "ROLLBACK").await.map(drop)
    }

    async fn step(self, session: &mut Session, key: i32, told: &Acknowledged) -> Result<()> {
        let chain: Vec<i64> = told.chain.iter().map(Cell::get).collect();
        let join = format!("SELECT a.v, b.v FROM twins a, twins b WHERE a.k = {key} AND b.k = {}", (key + 1) % ROWS);
        let (text, age) = match self {
            Reader::Point => (format!("SELECT v FROM twins WHERE k = {key}"), Duration::ZERO),
            Reader::Join => (join, Duration::ZERO),
            Reader::Committed => return Reader::read_committed(session, key, told).await,
            Reader::Scan => ("SELECT v FROM twins".into(), Duration::ZERO),
            Reader::Short => ("SELECT v FROM twins ORDER BY k LIMIT 20".into(), Duration::ZERO),
            Reader::Together => {
                let least = told.twins_before(Duration::ZERO);
                let Some(rows) = run_of(session, "twin", &Vec::from_iter(0..ROWS), false).await? else { return Ok(()) };
                let seen = Vec::from_iter(rows.into_iter().flatten());
                told.require(seen == [seen[0]; ROWS as usize], "a read is torn", &seen);
                told.require(seen[0] >= least, "a read is stale", &seen);
                return Ok(());
            }
            Reader::Queries => {
                let (least, syncs_each) = (told.twins_before(Duration::ZERO), key % 2 == 0);
                let reads = ["short", "join", "long", "short", "join"].map(|name| (name, key));
                let seen = pipeline_of(session, &reads, syncs_each).await?;
                told.require(seen.is_sorted(), "a pipeline read out of order", &seen);
                told.require(syncs_each || seen.first() == seen.last(), "a read is torn", &seen);
                told.require(seen.len() >= reads.len() && seen[0] >= least, "a read is stale", &seen);
                return Ok(());
            }
            Reader::Closed if key % 2 == 0 => (join, STALENESS),
            Reader::Closed => ("SELECT v FROM twins".into(), STALENESS),
            Reader::Pipeline | Reader::Portals => {
                let seen = match self {
                    Reader::Pipeline => pipeline(session, &Vec::from_iter((0..ROWS).rev())).await?,
                    _ => pipeline_of(session, &Vec::from_iter((0..ROWS).rev().map(|key| ("read", key))), true).await?,
                };
                told.require(seen.is_sorted(), "a pipeline read out of order", &seen);
                let is_current =
                    seen.len() == chain.len() && seen.iter().rev().zip(&chain).all(|(seen, at)| seen >= at);
                told.require(is_current, "a read is stale", &seen);
                return Ok(());
            }
        };
        let least = told.twins_before(age);
        let seen = numbers(session, &text).await?;
        told.require(!seen.is_empty() && seen.iter().all(|value| *value == seen[0]), "a read is torn", &seen);
        told.require(seen.iter().all(|value| *value >= least), "a read is stale", &seen);
        Ok(())
    }
}

/// Starts readers all over the cluster, or on one node. They run on their nodes and die with them.
async fn start_readers(mut client: Client, only: Option<Door>, readers: &'static [Reader], told: Rc<Acknowledged>) {
    for reader in readers.iter().cycle() {
        let Some(pause) = told.pause.get() else { return };
        if let Some(door) = only.clone().or_else(|| client.any_door()) {
            let first_key = client.random.below(ROWS as u64) as i32;
            door.env.spawn(TaskClass::Query, reader.run(door.clone(), first_key, told.clone())).detach();
        }
        client.env.sleep(12 * pause).await;
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    /// Full speed on a network that delays frames, and then the plan's faults.
    Faults,
    /// The node of all readers is cut off for longer than the others need to replace it, and then comes back.
    Isolation,
}

impl Trouble {
    async fn strike(self, scenario: &Scenario, told: &Acknowledged) {
        let Scenario { env, machines, plan, .. } = scenario;
        let slowly = Some(Duration::from_millis(25));
        if self == Trouble::Isolation {
            told.pause.set(slowly);
            env.sleep(Duration::from_millis(500)).await;
            for other in &machines.all[1..] {
                machines.simulation.cut(machines.all[0].address, other.address);
                machines.simulation.cut(other.address, machines.all[0].address);
            }
            env.sleep(Duration::from_secs(6)).await;
            machines.simulation.mend_all();
            return env.sleep(Duration::from_secs(4)).await;
        }
        let delay_max = Duration::from_millis(15);
        machines.simulation.set_network_faults(NetworkFaults {
            delayed: 10_000,
            delay_max,
            ..NetworkFaults::default()
        });
        env.sleep(Duration::from_millis(500)).await;
        if plan.faults > 0 {
            told.pause.set(slowly);
            scenario.strike().await;
            env.sleep(Duration::from_secs(2)).await;
        }
    }
}

/// What the readers of a run have found wrong.
fn violations(plan: Plan, readers: &'static [Reader], trouble: Trouble) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let keep = found.clone();
    with_machines_of(plan, move |scenario| async move {
        let Scenario { env, machines, trace, .. } = &scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let fill = |table: &str| format!("INSERT INTO {table} SELECT g, 0 FROM generate_series(0, {}) g", ROWS - 1);
        let create = |table: &str| format!("CREATE TABLE IF NOT EXISTS {table} (k INT PRIMARY KEY, v BIGINT)");
        let setup = [create("twins"), create("chain"), fill("twins"), fill("chain")];
        assert!(scenario.within(START_MAX, &setup, "a new cluster").await, "{:#?}", trace.take());
        env.sleep(Duration::from_secs(3)).await;
        let told = Rc::new(Acknowledged {
            simulation: machines.simulation.clone(),
            trace: trace.clone(),
            twins: RefCell::default(),
            chain: Default::default(),
            pause: Cell::new(Some(Duration::from_millis(1))),
        });
        let isolated = machines.all[0].door(0).filter(|_| trouble == Trouble::Isolation);
        let writer = |number| {
            let mut client = scenario.client(number);
            client.only = isolated.is_some().then_some(NodeId(2));
            client
        };
        env.spawn(TaskClass::Query, write_twins(writer(1), told.clone())).detach();
        env.spawn(TaskClass::Query, write_chain(writer(2), told.clone())).detach();
        env.spawn(TaskClass::Query, start_readers(scenario.client(3), isolated, readers, told.clone())).detach();
        trouble.strike(&scenario, &told).await;
        told.pause.set(None);
        assert!(trace.counted("reads checked") > 20 && told.twins.borrow().len() > 5, "too little has happened");
        keep.replace(trace.take().1);
    });
    found.take()
}

/// Fails unless some seed finds the expected violation with a rule left out, and none with the rule.
fn check_control(adjust: Adjust, readers: &'static [Reader], trouble: Trouble, expected: &str) {
    let run = |seed: u64, adjust: Adjust| violations(Plan { adjust, faults: 0, ..plan(seed) }, readers, trouble);
    let finds = |seed: &u64| run(*seed, adjust).iter().any(|violation| violation.contains(expected));
    let seed = (0..20).find(finds).expect("a cluster with a rule left out was not found out");
    assert_eq!(run(seed, plan(seed).adjust), Vec::<String>::new(), "seed {seed}");
}

fn check_all(plan: Plan) {
    assert_eq!(violations(Plan { faults: 5, ..plan }, Reader::ALL, Trouble::Faults), Vec::<String>::new());
}

#[test]
fn all_shortcuts_hold_under_faults() {
    for seed in seeds(1..2) {
        check_all(Plan { errands: Vec::new(), restarts: Vec::new(), ..plan(seed) });
    }
}

#[test]
fn they_hold_with_several_cores_and_leases() {
    check_all(Plan { cores: 2, settings: Settings { reads: Reads::Lease, ..Settings::default() }, ..plan(2) });
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn they_hold_while_the_oracle_polls_the_clocks() {
    for seed in seeds(4..5) {
        check_all(Plan { adjust: |options| options.transactions.broken = Some(Broken::SparesEpochs), ..plan(seed) });
    }
}

#[test]
fn they_hold_on_nodes_without_a_replica() {
    check_all(Plan { nodes: 5, ..plan(3) });
}

#[test]
fn only_a_voter_in_the_same_term_completes_a_majority() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let shards: Vec<_> = meter.shards().collect();
        let (leader, other) = (shards[0].tablets().raft().unwrap(), shards[1].tablets().raft().unwrap());
        let tablet = shards[0].tablets().led()[0].id;
        let follower = other.follower_term(tablet).expect("it follows");
        assert!(leader.has_majority(tablet, Some(follower)) && !other.has_majority(tablet, Some(follower)));
        let later = FollowerTerm { term: follower.term + 1, ..follower };
        let stranger = FollowerTerm { incarnation: follower.incarnation + 1, ..follower };
        assert!([None, Some(later), Some(stranger)].into_iter().all(|it| !leader.has_majority(tablet, it)));
    });
}

#[test]
fn a_leader_without_a_majority_is_found_out() {
    // It never steps down by itself, as if it stood still.
    let adjust: Adjust = |options| {
        adjust_raft(options, |raft| raft.check_quorum = false);
        options.transactions.broken = Some(Broken::TrustsLeadership);
    };
    check_control(adjust, &[Reader::Point], Trouble::Isolation, "a read is stale");
}

#[test]
fn a_node_that_ignores_its_peers_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresPeers);
    check_control(adjust, &[Reader::Scan], Trouble::Isolation, "a read is stale");
}

#[test]
fn a_join_or_a_pipeline_of_newer_rows_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresNewerRows);
    check_control(adjust, &[Reader::Together], Trouble::Faults, "a read is torn");
    check_control(adjust, &[Reader::Join], Trouble::Faults, "a read is torn");
}

#[test]
fn a_pipeline_out_of_order_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresPipelineOrder);
    check_control(adjust, &[Reader::Pipeline], Trouble::Faults, "out of order");
    check_control(adjust, &[Reader::Portals], Trouble::Faults, "out of order");
}

#[test]
fn queries_that_ran_ahead_of_one_which_ran_alone_are_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresPipelineOrder);
    check_control(adjust, &[Reader::Queries], Trouble::Faults, "out of order");
}

#[test]
fn a_pipeline_that_misses_its_own_writes_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresPipelineOrder);
    check_control(adjust, &[Reader::Committed], Trouble::Faults, "lacks a write");
}

#[test]
fn a_follower_that_lags_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresFollowerLag);
    check_control(adjust, &[Reader::Closed], Trouble::Faults, "a read is");
}

/// A session on the first core, with a table of 64 rows of which each names the next.
async fn session_with_table(meter: &Meter) -> Session {
    let create = "CREATE TABLE chain (k INT PRIMARY KEY, v INT)";
    meter.setup(&[create, "INSERT INTO chain SELECT g, (g + 1) % 64 FROM generate_series(0, 63) g", "ANALYZE"]).await;
    let mut session = meter.session(0, 0);
    session.prepare("read", READ, &[]).await.expect("it is prepared");
    // Finds the leaders.
    meter.statements(&mut session, 64, point_read).await;
    session
}

fn point_read(key: u64) -> String {
    format!("SELECT v FROM chain WHERE k = {}", key % 64)
}

fn join(key: u64) -> String {
    format!("SELECT b.v FROM chain a JOIN chain b ON b.k = a.v WHERE a.k = {}", key % 64)
}

#[test]
fn the_only_node_of_a_cluster_asks_no_oracle() {
    with_meter(Shape::Cluster { nodes: 1, cores: 2 }, |meter| async move {
        let mut session = session_with_table(&meter).await;
        let cost = meter.statements(&mut session, 128, |_| "SELECT count(*) FROM chain".into()).await;
        assert!(cost.oracle_calls < 0.2, "{cost:?}");
        let cost = meter.statements(&mut session, 128, join).await;
        assert!(cost.oracle_calls < 0.2 && cost.fragments == 0.0 && cost.hops() <= 2.0, "{cost:?}");
    });
}

#[test]
fn a_round_asks_one_follower_and_the_other_soon_if_that_is_silent() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let (tablet, machines) = (meter.shards().next().unwrap().tablets().led().remove(0), &meter.scenario.machines);
        let rounds = async |count| {
            for _ in 0..count {
                tablet.read_barrier().await.unwrap();
            }
        };
        let mut slowest: f64 = 0.0;
        // Each heartbeat chooses anew which follower is asked, so it may take several tries to cut that one off.
        for silent in machines.all[1..].iter().cycle().take(12) {
            rounds(4).await;
            let cost = meter.measure(64, rounds(64)).await;
            assert!(cost.control_messages < 2.5, "{cost:?}");
            machines.simulation.cut(machines.all[0].address, silent.address);
            slowest = slowest.max(meter.measure(1, rounds(4)).await.micros);
            if slowest >= 5_000.0 {
                break;
            }
            machines.simulation.mend_all();
            meter.scenario.env.sleep(Duration::from_millis(20)).await;
        }
        assert!((5_000.0..25_000.0).contains(&slowest), "{slowest} µs");
    });
}

/// A round takes up to four messages. Only the tablets that the session's own node leads, about a third, need one.
#[test]
fn a_read_through_a_follower_needs_no_round_and_a_join_by_key_no_oracle() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let mut session = session_with_table(&meter).await;
        let cost = meter.statements(&mut session, 128, point_read).await;
        assert!(cost.node_hops > 0.4 && cost.control_messages < 4.0 * (1.0 - cost.node_hops) + 0.6, "{cost:?}");
        let cost = meter.statements(&mut session, 128, join).await;
        assert!(cost.oracle_calls < 0.05 && cost.fragments == 0.0 && cost.hops() <= 2.0, "{cost:?}");
    });
}

#[test]
fn a_pipeline_sends_one_message_to_each_core() {
    let shapes = [(Shape::Single { cores: 4 }, 3.0), (Shape::Cluster { nodes: 3, cores: 1 }, 2.0)];
    for (shape, other_cores) in shapes {
        with_meter(shape, move |meter| async move {
            let mut session = session_with_table(&meter).await;
            let (keys, expected) = (Vec::from_iter(0..63), Vec::from_iter(1..64));
            for begin in ["SELECT 1", "BEGIN"] {
                ask(&mut session, begin).await.unwrap();
                for _ in 0..4 {
                    pipeline(&mut session, &keys).await.unwrap();
                }
                let pipelines = async {
                    for _ in 0..20 {
                        assert_eq!(pipeline(&mut session, &keys).await.unwrap(), expected);
                    }
                };
                let cost = meter.measure(20, pipelines).await;
                // The groups that the own core leads share one round.
                assert!(cost.hops() < other_cores + 0.5 && cost.control_messages < 6.0, "{begin}: {cost:?}");
            }
            // One hop may be for the timestamp. A writer asks each tablet, of which a core may have four.
            let write = "UPDATE chain SET v = 0 WHERE k = 63";
            for (text, calls) in [("COMMIT; BEGIN ISOLATION LEVEL READ COMMITTED", 1.0), (write, 4.0)] {
                ask(&mut session, text).await.unwrap();
                let reads = async { assert_eq!(pipeline(&mut session, &keys).await.unwrap(), expected) };
                let cost = meter.measure(1, reads).await;
                assert!(cost.hops() <= calls * other_cores + 3.0, "{text}: {cost:?}");
            }
        });
    }
}

#[test]
fn the_short_queries_of_a_pipeline_run_at_the_same_time() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let mut session = session_with_table(&meter).await;
        meter.setup(&["CREATE UNIQUE INDEX ON chain (v)"]).await;
        // Each with what it gives for a key, and the most hops of 30 of them.
        let queries = [
            ("join", "SELECT b.v FROM chain a JOIN chain b ON b.k = a.v WHERE a.k = $1", 2, 5.5),
            ("unique", "SELECT k FROM chain WHERE v = $1", -1, 62.0),
            ("ordered", "SELECT k FROM chain WHERE k > $1 ORDER BY k LIMIT 1", 1, 62.0),
        ];
        for ((name, text, offset, hops_max), syncs_each) in queries.into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            session.close_statement(name);
            session.prepare(name, text, &[]).await.unwrap();
            let reads = Vec::from_iter((1..31).map(|key| (name, key)));
            let expected = Vec::from_iter((1..31).map(|key: i64| key + offset));
            let alone = async {
                for read in &reads {
                    pipeline_of(&mut session, &[*read], true).await.unwrap();
                }
            };
            let alone = meter.measure(1, alone).await;
            let mut costs = Vec::new();
            for _ in 0..4 {
                let together =
                    async { assert_eq!(pipeline_of(&mut session, &reads, syncs_each).await.unwrap(), expected) };
                costs.push(meter.measure(1, together).await);
            }
            // The reads that reach a core in the same turn share a round, whatever their groups.
            let is_shared = |cost: &Cost| {
                let has_few_rounds = cost.control_messages < (alone.control_messages / 2.0).max(20.0);
                cost.oracle_calls <= 1.0 && has_few_rounds && cost.hops() < hops_max && cost.micros < alone.micros / 5.0
            };
            // Periodic jobs and heartbeats may fall into some of them.
            assert!(costs.iter().any(is_shared), "{name}, {syncs_each}: {costs:?}, alone {alone:?}");
        }
    });
}

/// A round takes four messages. Only the session's own node needs one for its tablets, and one for the oracle if it has that.
#[test]
fn a_short_scan_and_the_oracle_need_no_round_on_other_nodes() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        session_with_table(&meter).await;
        let (scan, mut rounds) = (|_| "SELECT v FROM chain ORDER BY k LIMIT 20".to_string(), 0.0);
        for node in 0..3 {
            let mut session = meter.session(node, 0);
            meter.statements(&mut session, 8, scan).await;
            rounds += meter.statements(&mut session, 64, scan).await.control_messages / 4.0;
        }
        assert!(rounds < 4.5, "{rounds}");
    });
}

/// A pipeline would get such a value from every core at once.
#[test]
fn a_batch_leaves_out_a_value_that_is_longer_than_a_reply() {
    with_meter(Shape::Single { cores: 1 }, |meter| async move {
        let shard = meter.shards().next().unwrap();
        let catalog = shard.catalog();
        let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
        let (tablet, _) = catalog.keyspace(table.keyspace).unwrap().tablets().next().unwrap();
        for (bytes, fits) in [(REPLY_BYTES, true), (REPLY_BYTES + 1, false)] {
            let key = key_in(&catalog, table, tablet, &[1]);
            let write = Write { key: key.clone(), kind: WriteKind::Put(vec![0; bytes]) };
            shard.kv().commit_blind(tablet, TableUse::of(table), write).await.unwrap();
            let snapshot = shard.begin_snapshot();
            let view = BatchView { snapshot: snapshot.timestamp(), is_latest: true, catalog: catalog.version() };
            assert_eq!(fetch(shard.kv(), view, &[(tablet, key)]).await[0].is_some(), fits);
        }
    });
}

#[test]
fn reads_at_a_closed_timestamp_stay_on_the_node_and_go_on_without_a_majority() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let mut session = session_with_table(&meter).await;
        ask(&mut session, "SET distdb.read_from = closed; SET distdb.max_staleness = '10s'").await.unwrap();
        meter.statements(&mut session, 128, point_read).await;
        for text in [point_read, join, |_| "SELECT count(*) FROM chain".to_string()] {
            let cost = meter.statements(&mut session, 64, text).await;
            assert!(cost.node_hops < 0.1 && cost.oracle_calls < 0.05, "{cost:?}");
        }
        // Writes, scripts and transactions are current.
        ask(&mut session, "UPDATE chain SET v = -1 WHERE k = 0").await.unwrap();
        assert_eq!(numbers(&mut session, &format!("{}; {}", point_read(1), point_read(0))).await.unwrap(), [-1]);
        assert_eq!(numbers(&mut session, "BEGIN; SELECT v FROM chain WHERE k = 0").await.unwrap(), [-1]);
        ask(&mut session, "COMMIT").await.unwrap();
        let machines = &meter.scenario.machines;
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, false));
        assert_eq!(numbers(&mut session, &point_read(0)).await.unwrap(), [1]);
    });
}
