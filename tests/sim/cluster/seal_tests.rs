//! A snapshot that outlives its statement has no later commit, and what that costs. The tests of costs print their counts.

use super::{
    Adjust, Plan,
    cost::{Cost, Meter, Shape, with_meter_of, with_meter_on},
    machines::Machine,
    scale_tests::lean,
    shared_snapshot_tests::outcome,
    snapshot_tests::done,
};
use distdb::{
    base::{
        features::{Feature, Features},
        join::join_all,
        value::Value,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    coordinator::{
        DEFAULT_NAMESPACE, Export, Fetch, RecordKey, Session, TransactionHandle, TransactionOptions, backup_rows,
    },
    env::TaskClass,
    error::Result,
    kv::slots,
    transport::Class,
    txn::Broken,
};
use futures_lite::future::zip;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

const SEALED: Adjust = |_| {};
const UNSEALED: Adjust = |options| options.transactions.broken = Some(Broken::UnsealedSnapshots);
const TRUSTING: Adjust = |options| options.transactions.broken = Some(Broken::TrustsSilentNodes);
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 2 };
const REPEATABLE: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
const COMMITTED: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const SCHEMA: [&str; 4] = [
    "CREATE TABLE t (k int PRIMARY KEY, v int) WITH (partitioning = 'hash')",
    "INSERT INTO t SELECT -g, 0 FROM generate_series(1, 40) g",
    "CREATE FUNCTION opened(first int) RETURNS refcursor LANGUAGE plpgsql AS \
     $$DECLARE c refcursor = 'c'; BEGIN OPEN c FOR SELECT v FROM t WHERE k >= first; RETURN c; END$$",
    "CREATE FUNCTION value_of(wanted int) RETURNS int STABLE LANGUAGE plpgsql AS \
     $$BEGIN RETURN (SELECT v FROM t WHERE k = wanted); END$$",
];
/// Longer than a seal waits, and too short for an election.
const SLOW: Duration = Duration::from_millis(600);
/// By then a lost leader has a successor.
const ELECTED: Duration = Duration::from_secs(10);

fn with_table(shape: Shape, adjust: Adjust, prepare: fn(&Machine), test: impl AsyncFnOnce(&Meter) + 'static) {
    with_meter_on(Plan { adjust, ..lean(1) }, shape, prepare, async move |meter: Meter| {
        meter.setup(&SCHEMA).await;
        test(&meter).await;
    });
}

/// The ways to a snapshot that outlives its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Repeatable,
    Serializable,
    /// The snapshot has followed a lock.
    Moved,
    /// The first statement has failed after a savepoint.
    Failed,
    Implicit,
    Cursor,
    CursorOfRoutine,
    BoundPortal,
    SuspendedPortal,
    Export,
    Records,
}

const WAYS: [Way; 11] = [
    Way::Repeatable,
    Way::Serializable,
    Way::Moved,
    Way::Failed,
    Way::Implicit,
    Way::Cursor,
    Way::CursorOfRoutine,
    Way::BoundPortal,
    Way::SuspendedPortal,
    Way::Export,
    Way::Records,
];

/// What a reader makes of a commit that came after its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Read {
    Missing,
    Refused,
    Seen,
}

/// Has a snapshot, and will look for one key.
struct Reader {
    way: Way,
    key: i32,
    session: Session,
    export: String,
    records: Option<TransactionHandle>,
}

fn record(key: &[u8]) -> RecordKey<'_> {
    RecordKey { partition: key, clustering: &[] }
}

/// Runs a portal, and tells whether a row has the value 1.
async fn execute(session: &mut Session, portal: &str, rows_max: usize) -> Result<bool> {
    session.start_portal(portal).await?;
    let mut has_one = false;
    while let Fetch::Batch(batch) = session.fetch(rows_max).await? {
        has_one |= (0..batch.rows).any(|row| batch.row(row)[0] == Value::Int4(1));
    }
    Ok(has_one)
}

async fn bind(session: &mut Session, portal: &str, text: &str) {
    session.prepare("", text, &[]).await.unwrap();
    session.bind(portal, "", Vec::new()).await.unwrap();
}

impl Reader {
    async fn begin(meter: &Meter, (node, core): (usize, u16), way: Way, key: i32) -> Reader {
        let mut reader = Reader { way, key, session: meter.session(node, core), export: String::new(), records: None };
        let (session, scan) = (&mut reader.session, format!("SELECT v FROM t WHERE k >= {key}"));
        match way {
            Way::Repeatable => done(session, &format!("{REPEATABLE}; SELECT 1")).await,
            Way::Serializable => done(session, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1").await,
            Way::Moved => done(session, &format!("{REPEATABLE}; SELECT 1; SELECT pg_advisory_xact_lock({key})")).await,
            Way::Failed => {
                let failing = format!("{REPEATABLE}; SAVEPOINT s; SELECT 1 / g FROM generate_series(0, 1) g");
                assert_eq!(outcome(session, &failing).await, "22012");
            }
            Way::Implicit => {
                done(session, "SET default_transaction_isolation = 'repeatable read'").await;
                bind(session, "", "SELECT 1").await;
                execute(session, "", 0).await.unwrap();
            }
            Way::Cursor => done(session, &format!("{COMMITTED}; DECLARE c CURSOR FOR {scan}")).await,
            Way::CursorOfRoutine => done(session, &format!("{COMMITTED}; SELECT opened({key})")).await,
            Way::BoundPortal => {
                done(session, COMMITTED).await;
                bind(session, "p", &scan).await;
            }
            Way::SuspendedPortal => {
                done(session, COMMITTED).await;
                let last = format!("SELECT CASE g WHEN 9000 THEN value_of({key}) END FROM generate_series(1, 9000) g");
                bind(session, "", &last).await;
                execute(session, "", 1).await.unwrap();
            }
            Way::Export => reader.export = outcome(session, &format!("{COMMITTED}; SELECT pg_export_snapshot()")).await,
            Way::Records => {
                let door = meter.door(node, core);
                let beginning = async move { door.coordinator.records().begin(TransactionOptions::default()).await };
                reader.records = Some(door.env.spawn(TaskClass::Query, beginning).await.unwrap().unwrap());
            }
        }
        reader
    }

    /// Commits the key through a node, as a statement of its own.
    async fn write(&self, meter: &Meter, node: usize) {
        if self.way != Way::Records {
            return done(&mut meter.session(node, 0), &format!("INSERT INTO t VALUES ({}, 1)", self.key)).await;
        }
        let (door, key) = (meter.door(node, 0), self.key.to_be_bytes());
        door.coordinator.records().write(DEFAULT_NAMESPACE, record(&key), Some(b"1")).await.unwrap();
    }

    async fn read(mut self, meter: &Meter, importing_node: usize) -> Read {
        let (session, by_key) = (&mut self.session, format!("SELECT v FROM t WHERE k = {}", self.key));
        let of = |seen: Result<bool>| seen.map_or_else(|it| it.state().as_str().into(), |it| u8::from(it).to_string());
        let told = match self.way {
            Way::Repeatable | Way::Moved | Way::Implicit => outcome(session, &by_key).await,
            Way::Serializable => outcome(session, &format!("SELECT count(*) FROM t WHERE k >= {}", self.key)).await,
            Way::Failed => outcome(session, &format!("ROLLBACK TO s; {by_key}")).await,
            Way::Cursor | Way::CursorOfRoutine => outcome(session, "FETCH ALL FROM c").await,
            Way::BoundPortal => of(execute(session, "p", 0).await),
            Way::SuspendedPortal => of(execute(session, "", 0).await),
            Way::Export => {
                let import = format!("{REPEATABLE}; SET TRANSACTION SNAPSHOT '{}'; {by_key}", self.export);
                outcome(&mut meter.session(importing_node, 0), &import).await
            }
            Way::Records => {
                let (records, key) = (self.records.take().unwrap(), self.key.to_be_bytes());
                of(records.get(DEFAULT_NAMESPACE, record(&key), false).await.map(|found| found.is_some()))
            }
        };
        outcome(session, "ROLLBACK").await;
        match told.as_str() {
            "0" | "SELECT 0" | "FETCH 0" => Read::Missing,
            "1" => Read::Seen,
            "40001" => Read::Refused,
            other => panic!("{:?}: {other}", self.way),
        }
    }
}

/// What readers on one node make of commits through another, for each way. Half of the SQL writes were open before the snapshot.
async fn reads(meter: &Meter, (node, writing_node): (usize, usize), first_key: i32) -> Vec<(Way, BTreeSet<Read>)> {
    let (mut keys, mut all) = (first_key.., Vec::new());
    for way in WAYS {
        let mut reads = BTreeSet::new();
        for key in keys.by_ref().take(10) {
            let mut open = (key % 2 == 0 && way != Way::Records).then(|| meter.session(writing_node, 0));
            if let Some(writer) = &mut open {
                done(writer, &format!("{COMMITTED}; INSERT INTO t VALUES ({key}, 1)")).await;
            }
            let core = (key / 2) as u16 % meter.scenario.plan.cores;
            let reader = Reader::begin(meter, (node, core), way, key).await;
            match &mut open {
                Some(writer) => done(writer, "COMMIT").await,
                None => reader.write(meter, writing_node).await,
            }
            reads.insert(reader.read(meter, writing_node).await);
        }
        all.push((way, reads));
    }
    all
}

async fn assert_all_missing(meter: &Meter, nodes: (usize, usize), first_key: i32) {
    for (way, reads) in reads(meter, nodes, first_key).await {
        assert_eq!(reads, BTreeSet::from([Read::Missing]), "{way:?}");
    }
}

/// The nodes, beginning with that of the timestamp oracle.
fn nodes(meter: &Meter) -> [usize; 3] {
    let leads = |machine: &Machine| {
        machine.doors().any(|door| door.coordinator.shard().tablets().peek(CLUSTER_SYSTEM_TABLET).is_some())
    };
    let first = meter.scenario.machines.all.iter().position(leads).expect("a leader");
    [0, 1, 2].map(|step| (first + step) % 3)
}

#[test]
fn no_lasting_snapshot_has_a_later_commit() {
    with_table(Shape::Single { cores: 2 }, SEALED, |_| {}, async |meter| assert_all_missing(meter, (0, 0), 0).await);
    with_table(THREE, SEALED, |_| {}, async |meter| assert_all_missing(meter, (0, 1), 0).await);
}

#[test]
fn later_commits_are_seen_without_the_seal() {
    let test = async |meter: &Meter| {
        let [oracle, other, _] = nodes(meter);
        for (way, reads) in reads(meter, (oracle, other), 0).await {
            assert!(reads.contains(&Read::Seen), "{way:?}");
        }
    };
    with_table(THREE, UNSEALED, |_| {}, test);
}

#[test]
fn snapshots_are_sealed_before_the_cluster_has_the_feature() {
    let prepare: fn(&Machine) = |machine| {
        let lacking = Features(u64::from(machine.id.0 == 2) << Feature::CorrectedResults as u32);
        machine.build.borrow_mut().features = Features::supported().without(lacking);
    };
    with_table(THREE, SEALED, prepare, async |meter| {
        assert!(meter.shards().all(|shard| !shard.router().is_enabled(Feature::CorrectedResults)));
        let [oracle, other, _] = nodes(meter);
        assert_all_missing(meter, (oracle, other), 0).await;
    });
}

/// B has written, A reads, C commits to the tablet that A has read, and only then B commits.
#[test]
fn a_snapshot_never_has_the_later_of_two_commits_alone() {
    for (adjust, is_right) in [(SEALED, true), (UNSEALED, false)] {
        let test = async move |meter: &Meter| {
            let mut seen = BTreeSet::new();
            for round in 0..30 {
                let [mut a, mut b, mut c] = [0, 1, 2].map(|step| meter.session((round + step) % 5, 0));
                let (of_b, of_c) = (2 * round, 2 * round + 1);
                done(&mut b, &format!("{COMMITTED}; INSERT INTO t VALUES ({of_b}, 10)")).await;
                done(&mut a, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT v FROM t WHERE k = {of_c}")).await;
                done(&mut c, &format!("INSERT INTO t VALUES ({of_c}, 1)")).await;
                done(&mut b, "COMMIT").await;
                seen.insert(outcome(&mut a, &format!("SELECT coalesce(sum(v), 0) FROM t WHERE k >= {of_b}")).await);
            }
            assert_eq!(Vec::from_iter(seen), if is_right { vec!["0"] } else { vec!["0", "10"] });
        };
        with_table(Shape::Cluster { nodes: 5, cores: 1 }, adjust, |_| {}, test);
    }
}

/// How long the first statement of a transaction block takes.
async fn time_to_begin(meter: &Meter, node: usize) -> Duration {
    let began = meter.scenario.env.now();
    Reader::begin(meter, (node, 1), Way::Repeatable, 0).await;
    meter.scenario.env.now() - began
}

/// The statement that meets a failure waits for the node and for its tablets, and the next for neither.
async fn assert_only_first_waits(meter: &Meter, node: usize) {
    let times = [time_to_begin(meter, node).await, time_to_begin(meter, node).await];
    assert!(times[0] < Duration::from_millis(1100) && times[1] < Duration::from_millis(5), "{times:?}");
}

/// Makes a node slow that is not the oracle's, and returns both.
async fn slow_down(meter: &Meter) -> (usize, usize) {
    let ([oracle, slow, _], machines) = (nodes(meter), &meter.scenario.machines);
    machines.simulation.set_delay(machines.all[slow].address, SLOW);
    time_to_begin(meter, oracle).await;
    (oracle, slow)
}

#[test]
fn the_tablets_of_a_slow_node_are_refused_until_it_recovers() {
    let test = async |meter: &Meter| {
        let ([oracle, slow, _], machines) = (nodes(meter), &meter.scenario.machines);
        machines.simulation.set_delay(machines.all[slow].address, SLOW);
        assert_only_first_waits(meter, oracle).await;
        for (way, reads) in reads(meter, (oracle, slow), 0).await {
            assert!(reads.contains(&Read::Refused) && !reads.contains(&Read::Seen), "{way:?}: {reads:?}");
            let is_by_key = matches!(way, Way::Repeatable | Way::Moved | Way::Failed | Way::Implicit | Way::Records);
            assert!(!is_by_key || reads.contains(&Read::Missing), "{way:?} reads the other tablets");
        }
        assert_eq!(outcome(&mut meter.session(oracle, 0), "SELECT count(*) FROM t").await, "140");
        machines.simulation.set_delay(machines.all[slow].address, Duration::ZERO);
        meter.scenario.env.sleep(3 * SLOW).await;
        assert_all_missing(meter, (oracle, slow), 1000).await;
    };
    with_table(THREE, SEALED, |_| {}, test);
}

#[test]
fn a_node_that_stands_still_does_not_take_the_others_for_slow() {
    let test = async |meter: &Meter| {
        let ([oracle, second, third], machines) = (nodes(meter), &meter.scenario.machines);
        machines.simulation.set_delay(machines.all[second].address, Duration::from_millis(50));
        let stall = async {
            meter.scenario.env.sleep(Duration::from_millis(20)).await;
            machines.all[oracle].node().unwrap().pause();
            meter.scenario.env.sleep(SLOW).await;
            machines.all[oracle].node().unwrap().resume();
        };
        let (reader, ()) = zip(Reader::begin(meter, (oracle, 0), Way::Serializable, 0), stall).await;
        reader.write(meter, third).await;
        assert_eq!(reader.read(meter, third).await, Read::Missing);
    };
    with_table(THREE, SEALED, |_| {}, test);
}

#[test]
fn a_new_leader_does_not_show_what_a_slow_one_has_committed_later() {
    for (adjust, expected) in [(SEALED, Read::Refused), (TRUSTING, Read::Seen)] {
        let test = async move |meter: &Meter| {
            let ((oracle, slow), machines) = (slow_down(meter).await, &meter.scenario.machines);
            let mut readers = Vec::new();
            for key in 0..16 {
                let way = if key % 2 == 0 { Way::Repeatable } else { Way::Records };
                let reader = Reader::begin(meter, (oracle, 0), way, key).await;
                reader.write(meter, slow).await;
                readers.push(reader);
            }
            machines.stop(&machines.all[slow], true);
            meter.scenario.env.sleep(ELECTED).await;
            let mut reads = BTreeSet::new();
            for reader in readers {
                reads.insert(reader.read(meter, oracle).await);
            }
            assert_eq!(reads, BTreeSet::from([Read::Missing, expected]));
        };
        with_table(THREE, adjust, |_| {}, test);
    }
}

#[test]
fn backups_and_positions_wait_for_the_tablets_of_a_slow_node() {
    let test = async |meter: &Meter| {
        let (oracle, slow) = slow_down(meter).await;
        let (door, writer) = (meter.door(oracle, 0), meter.door(slow, 0).coordinator);
        let mut counts = Vec::new();
        for key in 0..8 {
            let (mut export, contents) = Export::begin(door.coordinator.shard()).await.unwrap();
            done(&mut meter.session(slow, 0), &format!("INSERT INTO t VALUES ({key}, 1)")).await;
            let part = contents.parts.iter().position(|part| part.name.ends_with(".t")).unwrap();
            let mut rows = 0;
            while let Some(page) = export.next_page().await.unwrap() {
                rows += if page.part == part { backup_rows(&page.rows).count() } else { 0 };
            }
            counts.push(rows);
        }
        assert_eq!(counts, Vec::from_iter(40..48));
        for key in 0..8 {
            let position = slots::position(door.coordinator.shard().kv()).await.unwrap();
            assert!(writer.records().write(DEFAULT_NAMESPACE, record(&[key]), Some(b"1")).await.unwrap() > position);
        }
    };
    with_table(THREE, SEALED, |_| {}, test);
}

#[test]
fn only_the_first_statement_waits_for_a_node_that_is_dead_paused_or_cut_off() {
    let faults: [fn(&Meter, &Machine); 3] = [
        |meter, machine| meter.scenario.machines.stop(machine, true),
        |_, machine| machine.node().unwrap().pause(),
        |meter, machine| meter.scenario.machines.all.iter().for_each(|other| cut(meter, machine, other)),
    ];
    for fault in faults {
        let test = async move |meter: &Meter| {
            let [oracle, lost, third] = nodes(meter);
            fault(meter, &meter.scenario.machines.all[lost]);
            assert_only_first_waits(meter, oracle).await;
            meter.scenario.env.sleep(ELECTED).await;
            assert!(time_to_begin(meter, third).await < Duration::from_millis(100), "its node knows by now");
            assert_all_missing(meter, (oracle, third), 0).await;
        };
        with_table(THREE, SEALED, |_| {}, test);
    }
}

fn cut(meter: &Meter, one: &Machine, other: &Machine) {
    let simulation = &meter.scenario.machines.simulation;
    if one.id != other.id {
        simulation.cut(one.address, other.address);
        simulation.cut(other.address, one.address);
    }
}

#[test]
fn a_leader_that_only_other_nodes_reach_is_sealed_through_them() {
    let test = async |meter: &Meter| {
        let ([_, reading, writing], machines) = (nodes(meter), &meter.scenario.machines);
        cut(meter, &machines.all[reading], &machines.all[writing]);
        meter.scenario.env.sleep(ELECTED).await;
        for key in 0..12 {
            let reader = Reader::begin(meter, (reading, 0), Way::Repeatable, key).await;
            reader.write(meter, writing).await;
            assert_eq!(reader.read(meter, reading).await, Read::Missing);
        }
    };
    with_table(THREE, SEALED, |_| {}, test);
}

#[test]
fn a_snapshot_that_was_taken_without_the_oracle_stays_where_it_is() {
    let test = async |meter: &Meter| {
        let (machines, mut reads) = (&meter.scenario.machines, Vec::new());
        let topology = meter.door(0, 0).coordinator.shard().router().topology();
        let (mut lost, mut left): (Vec<usize>, Vec<usize>) = (0..machines.all.len())
            .partition(|at| topology.places(CLUSTER_SYSTEM_TABLET).any(|it| it.seat.node == machines.all[*at].id));
        left.extend(lost.split_off(lost.len() / 2 + 1));
        lost.iter().for_each(|node| machines.stop(&machines.all[*node], false));
        meter.scenario.env.sleep(ELECTED).await;
        for key in 1..=12 {
            let (mut reader, mut writer) = (meter.session(left[0], 0), meter.session(left[1], 0));
            let update = format!("UPDATE t SET v = v + 1 WHERE k = -{key}");
            let read = format!("SELECT v FROM t WHERE k = -{key}");
            // Its tablet may have lost its majority too.
            if outcome(&mut writer, &update).await == "UPDATE 1" {
                done(&mut reader, &format!("{REPEATABLE}; SELECT 1")).await;
                done(&mut writer, &update).await;
                reads.push(outcome(&mut reader, &read).await);
            }
        }
        assert!(!reads.is_empty() && reads.iter().all(|read| read == "1"), "{reads:?}");
    };
    with_table(Shape::Cluster { nodes: 5, cores: 1 }, SEALED, |_| {}, test);
}

/// What some work costs with the seal, and without it.
fn with_and_without(shape: Shape, work: impl AsyncFn(&Meter) -> Vec<Cost> + Copy + 'static) -> Vec<(Cost, Cost)> {
    let [with, without] = [SEALED, UNSEALED].map(|adjust| {
        let costs = Rc::new(RefCell::new(Vec::new()));
        let kept = costs.clone();
        with_meter_of(Plan { adjust, ..lean(1) }, shape, async move |meter: Meter| {
            meter.setup(&SCHEMA).await;
            kept.replace(work(&meter).await);
        });
        costs.take()
    });
    with.into_iter().zip(without).collect()
}

const BLOCK: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT v FROM t WHERE k = -1; COMMIT";

#[test]
fn writers_and_single_statements_send_nothing_more() {
    let work = async |meter: &Meter| {
        let (session, mut costs) = (&mut meter.session(0, 1), Vec::new());
        done(session, "SET default_transaction_isolation = 'repeatable read'").await;
        for text in [
            "INSERT INTO t VALUES (#, 1)",
            "INSERT INTO t VALUES (100 + #, 1), (200 + #, 1), (300 + #, 1)",
            "UPDATE t SET v = v + 1 WHERE k = #",
            "UPDATE t SET v = v + 1 WHERE k > 300",
            "SELECT v FROM t WHERE k = #",
            "SELECT sum(v), value_of(#) FROM t",
            "DO $$DECLARE r record; BEGIN FOR r IN TABLE t LIMIT 2 LOOP PERFORM value_of(r.k); END LOOP; END$$",
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT sum(v) FROM t; DELETE FROM t WHERE k = #; COMMIT",
        ] {
            costs.push(meter.statements(session, 8, |key| text.replace('#', &key.to_string())).await);
        }
        let portals = async {
            // The Sync closes the first, and the second runs to its end at once.
            bind(session, "", "TABLE t").await;
            session.expect_sync(true);
            execute(session, "", 1).await.unwrap();
            session.end_batch().await.unwrap();
            done(session, COMMITTED).await;
            session.prepare("", "TABLE t", &[]).await.unwrap();
            let prepared = session.statement("").await.unwrap();
            session.bind_prepared(("p", true), prepared, Vec::new()).await.unwrap();
            execute(session, "p", 1000).await.unwrap();
            done(session, "COMMIT").await;
        };
        costs.push(meter.measure(1, portals).await);
        costs.push(meter.statements(session, 8, |_| BLOCK.into()).await);
        costs
    };
    for shape in [THREE, Shape::Single { cores: 2 }, Shape::Cluster { nodes: 1, cores: 2 }] {
        let costs = with_and_without(shape, work);
        for (number, (with, without)) in costs.iter().enumerate() {
            let pays = shape == THREE && number == costs.len() - 1;
            assert_eq!(with != without, pays, "{shape:?}, {number}: {with:?}, {without:?}");
        }
    }
}

/// What a block costs while all sessions run some, with its mean latency. Its hops include the calls of the control class.
async fn cost_of_blocks(meter: &Meter, sessions: &mut [Session], rounds: u64) -> Cost {
    let (env, blocks, took) = (&meter.scenario.env, rounds * sessions.len() as u64, &Cell::new(Duration::ZERO));
    let control_calls = || -> u64 {
        meter.shards().map(|shard| shard.router().network().unwrap().received(Class::Control).requests).sum()
    };
    let running = sessions.iter_mut().zip(0..).map(|(session, number): (_, u64)| {
        Box::pin(async move {
            let began = env.now();
            for _ in 0..rounds {
                done(session, &BLOCK.replace("-1", &format!("-{}", 1 + number % 40))).await;
            }
            took.set(took.get() + (env.now() - began));
        })
    });
    let before = control_calls();
    let cost = meter.measure(blocks, async { drop(join_all(running.collect()).await) }).await;
    let node_hops = cost.node_hops + (control_calls() - before) as f64 / blocks as f64;
    Cost { node_hops, micros: took.get().as_micros() as f64 / blocks as f64, ..cost }
}

/// A block pays one call to each other node, which the sessions of a node share.
fn check_cost(nodes: u32) {
    const SESSIONS: usize = 16;
    let work = async |meter: &Meter| {
        let mut costs = Vec::new();
        for (nodes, sessions) in [(1, 1), (1, SESSIONS), (meter.scenario.machines.all.len(), SESSIONS)] {
            let mut sessions = Vec::from_iter((0..nodes * sessions).map(|number| meter.session(number % nodes, 0)));
            // The first rounds open the connections, and find the leaders.
            cost_of_blocks(meter, &mut sessions, 2).await;
            costs.push(cost_of_blocks(meter, &mut sessions, 6).await);
        }
        costs
    };
    let round = 2.0 * f64::from(nodes - 1);
    let costs = with_and_without(Shape::Cluster { nodes, cores: 1 }, work);
    for ((with, without), (name, messages_max)) in
        costs.iter().zip([("alone", round + 2.0), ("one node", round / 3.0), ("all nodes", round / 3.0)])
    {
        let counts = |it: &Cost| format!("{:.1} messages, {:.1} hops, {:.0} µs", it.messages(), it.hops(), it.micros);
        println!("{nodes} nodes, {name}: {} with the seal; {} without", counts(with), counts(without));
        assert!(with.messages() - without.messages() <= messages_max, "{name}");
        // Two round trips: that of the round in flight, and its own.
        assert!(with.micros - without.micros <= 400.0, "{name}");
    }
}

#[test]
fn the_cost_of_a_seal_on_3_nodes() {
    check_cost(3);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn the_cost_of_a_seal_on_30_nodes() {
    check_cost(30);
}
