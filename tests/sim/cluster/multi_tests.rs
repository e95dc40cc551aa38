//! Multi-leader tables under faults, with their controls; and what replicas do after long absences.

use super::{
    cost::{Shape, with_meter, with_meter_of},
    statement_tests::{ask, session, shard},
    tests::{found, plan, with_table_of},
    workload::divergence,
    *,
};
use distdb::{
    base::{
        ids::{IndexId, NodeId, PartitionId},
        key,
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    cluster::Change,
    coordinator::{PartitionAction, Session, TableName},
    replication::multi::{AppliedSet, proto::ReplicaStatus},
    storage::lsm::Direction,
    txn::{Broken, ReadView},
};
use std::ops::Bound;

fn multi(seed: u64) -> Plan {
    Plan { clients: 0, multi_clients: 5, ..plan(seed) }
}

fn assert_sound(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    assert!(
        outcome.violations.is_empty(),
        "seed {}: {}\n{:#?}",
        plan.seed,
        outcome.trace.join("\n"),
        outcome.violations
    );
    assert!(outcome.counts["multi-leader rows inserted"] > 20, "seed {}: {:#?}", plan.seed, outcome.counts);
    outcome
}

#[test]
fn replicas_converge_under_all_faults() {
    assert_sound(&Plan { clients: 2, ..multi(1) });
    assert_sound(&Plan { tables: Tables::Range, cores: 2, repartitions: true, away: Some(NodeId(2)), ..multi(2) });
}

#[test]
fn replicas_follow_the_nodes_that_come_and_go() {
    let errands = vec![Errand::Join, Errand::Join, Errand::Remove, Errand::Remove];
    let kinds = &[Fault::ProcessKilled, Fault::ReplicaMoves];
    let outcome = assert_sound(&Plan { errands, kinds, tables: Tables::Ring, ..multi(1) });
    assert!(outcome.counts["nodes joined"] > 0 && outcome.counts["nodes removed"] > 0, "{:#?}", outcome.counts);
}

#[test]
fn dropping_a_gap_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::DropsGaps);
    found(
        |seed| Plan { adjust, kinds: &[Fault::ProcessKilled], faults: 3, ..multi(seed) },
        &["fingerprints", "is lost"],
    );
}

#[test]
fn purging_a_tombstone_early_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::PurgesEarly);
    with_table_of(Plan { adjust, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        let (mut own, away) = (session(&machines.all[0]), &machines.all[2]);
        run_all(&mut own, &[LOOSE, "INSERT INTO t VALUES (1, '')"]).await;
        converge(&env, &machines).await;
        machines.stop(away, false);
        run_all(&mut own, &["DELETE FROM t"]).await;
        env.sleep(Duration::from_secs(10)).await;
        machines.start(away).unwrap();
        env.sleep(Duration::from_secs(20)).await;
        assert!(divergence(shard(&machines.all[0])).await.is_some());
        assert_eq!(count(&mut session(away), "t").await, "Int8(1)", "the row has come back");
    });
}

#[test]
fn a_single_node_takes_its_tables_into_the_cluster() {
    let restarts = Restart::draw(&mut Random::new(1, 11), 2);
    assert_sound(&Plan { restarts, cores: 2, repartitions: true, tables: Tables::Range, faults: 3, ..multi(1) });
}

#[test]
fn partitions_move_between_tablets_and_back_while_they_are_written() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (mut own, mut other) = (session(&machines.all[0]), session(&machines.all[1]));
        let create = "CREATE TABLE t (k INT PRIMARY KEY, v INT, n pncounter) PARTITION BY RANGE (k) WITH (replication = 'multi')";
        let fill = "INSERT INTO t (k, v) SELECT n, n % 2 FROM generate_series(1, 400) AS n";
        run_all(&mut own, &[create, "CREATE INDEX ON t (v)", fill]).await;
        let (door, name) = (machines.all[2].door(0).unwrap(), TableName::table("t"));
        let tablets = || {
            let catalog = door.coordinator.shard().catalog();
            catalog
                .keyspace(catalog.tables().find(|table| table.name == "t").unwrap().keyspace)
                .unwrap()
                .tablets()
                .len()
        };
        let (split, merge) =
            (PartitionAction::Split { pid: 0, key: Some("200".into()) }, PartitionAction::Merge { pids: [0, 1] });
        let (mut increments, mut rows) = (0, 400);
        for (action, spread) in [(split.clone(), 2), (merge, 1), (split, 2)] {
            let is_done = Cell::new(false);
            let acting = async {
                door.coordinator.partitions().run(&name, action, true).await.unwrap();
                is_done.set(true);
            };
            let writing = async {
                while !is_done.get() {
                    run_all(
                        &mut other,
                        &["UPDATE t SET n = n + 1 WHERE k = 201", &format!("DELETE FROM t WHERE k = {rows}")],
                    )
                    .await;
                    (increments, rows) = (increments + 1, rows - 1);
                    assert_eq!(count(&mut other, "t").await, format!("Int8({rows})"));
                    env.sleep(Duration::from_millis(20)).await;
                }
            };
            futures_lite::future::zip(acting, writing).await;
            assert_eq!(tablets(), spread);
            // Long enough for the tombstones to be purged, so that a row which was left behind would come back.
            run_all(&mut own, &[&format!("DELETE FROM t WHERE k = {rows}")]).await;
            rows -= 1;
            env.sleep(Duration::from_secs(20)).await;
        }
        converge(&env, &machines).await;
        assert!(increments > 3 && machines.all.iter().flat_map(statuses).all(|status| status.tombstones == 0));
        let indexed =
            [count(&mut own, "t WHERE v = 0").await, count(&mut own, &format!("t WHERE n = {increments}")).await];
        assert_eq!(indexed, [format!("Int8({})", rows / 2), "Int8(1)".into()]);
    });
}

#[test]
fn applying_an_increment_twice_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::AppliesTwice);
    found(|seed| Plan { adjust, kinds: &[Fault::DiskSlow], faults: 3, ..multi(seed) }, &["a counter is"]);
}

fn insert_set(elements: u32) -> String {
    format!("INSERT INTO t (k, s) SELECT 1, array_agg('element ' || n) FROM generate_series(1, {elements}) AS n")
}

#[test]
fn an_update_of_a_large_set_sends_few_bytes() {
    // The record is longer than the simulator's memtables. Each write would throttle its replica, which would then get read repairs.
    let adjust: Adjust = |options| {
        options.lsm.memtable_bytes = 8 << 20;
        options.replication.iter_mut().for_each(|replication| replication.lsm.memtable_bytes = 8 << 20);
    };
    with_meter_of(Plan { adjust, ..plan(1) }, Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let received =
            || -> u64 { meter.shards().map(|shard| shard.router().network().unwrap().received_bytes()).sum() };
        meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY, n pncounter, s orset) WITH (replication = 'multi')"]).await;
        let empty = received();
        meter.setup(&[&insert_set(3000)]).await;
        let filled = received();
        assert!(filled - empty > 200_000, "the whole record goes to two peers: {}", filled - empty);
        let update = |number: u64| match number % 3 {
            0 => "UPDATE t SET n = n + 1 WHERE k = 1".to_string(),
            1 => format!("UPDATE t SET s = array_append(s, 'new {number}') WHERE k = 1"),
            _ => format!("UPDATE t SET s = array_remove(s, 'element {number}') WHERE k = 1"),
        };
        meter.statements(&mut meter.session(0, 0), 12, update).await;
        meter.scenario.env.sleep(Duration::from_millis(50)).await;
        let bytes = (received() - filled) / 12;
        assert!(bytes < 3000, "{bytes} bytes for each update");
        assert_eq!(divergence(shard(&meter.scenario.machines.all[0])).await, None);
    });
}

/// The nodes update one set in turn. One push is overtaken by the next node's, and one node misses some altogether.
/// Between the rounds the row is deleted, and its tombstone is purged once.
fn check_deltas(adjust: Adjust, is_sound: bool) {
    with_table_of(Plan { adjust, ..plan(1) }, move |Scenario { env, machines, .. }| async move {
        let create = "CREATE TABLE t (k INT PRIMARY KEY, n pncounter, s orset) WITH (replication = 'multi', read_quorum = 'one')";
        run_all(&mut session(&machines.all[0]), &[create]).await;
        let mut found = Vec::new();
        for pause in [0, 20, 0] {
            run_all(&mut session(&machines.all[0]), &["DELETE FROM t"]).await;
            env.sleep(Duration::from_secs(pause)).await;
            run_all(&mut session(&machines.all[0]), &[&insert_set(50)]).await;
            env.sleep(Duration::from_secs(1)).await;
            for step in 1..=30 {
                match step {
                    // The third node gets the second's delta without the first's update, on which it builds.
                    6 => clock_tests::cut(&machines, 0, &[2]),
                    8 => {
                        env.sleep(Duration::from_millis(100)).await;
                        machines.simulation.mend_all();
                    }
                    25 => machines.stop(&machines.all[2], true),
                    _ => {}
                }
                let change = match step % 5 {
                    0 => format!("array_remove(s, 'element {step}')"),
                    _ => format!("array_append(s, 'new {step}')"),
                };
                let machine = &machines.all[step % if step < 25 { 3 } else { 2 }];
                run_all(&mut session(machine), &[&format!("UPDATE t SET n = n + 1, s = {change} WHERE k = 1")]).await;
            }
            machines.start(&machines.all[2]).unwrap();
            env.sleep(Duration::from_secs(10)).await;
            for machine in &machines.all {
                found.push(count(&mut session(machine), "t WHERE k = 1 AND n = 30 AND cardinality(s) = 68").await);
            }
        }
        assert_eq!(found.iter().all(|rows| rows == "Int8(1)"), is_sound, "{found:?}");
    });
}

#[test]
fn deltas_that_are_lost_or_overtaken_lose_no_update() {
    check_deltas(|_| {}, true);
}

#[test]
fn trusting_a_delta_is_caught() {
    check_deltas(|options| options.transactions.broken = Some(Broken::TrustsDeltas), false);
}

/// The control also shows that the writer does compute during its syncs.
#[test]
fn increments_that_are_computed_during_a_sync_survive_a_power_loss() {
    let control: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresSyncingRecords);
    let (single, three) = (Shape::Single { cores: 1 }, Shape::Cluster { nodes: 3, cores: 1 });
    for (plan, shape, is_sound) in
        [(plan(1), single, true), (plan(1), three, true), (Plan { adjust: control, ..plan(1) }, three, false)]
    {
        with_meter_of(plan, shape, move |meter| async move {
            let Scenario { env, machines, .. } = &meter.scenario;
            let create = "CREATE TABLE t (k INT PRIMARY KEY, n pncounter) WITH (replication = 'multi')";
            meter.setup(&[create, "INSERT INTO t VALUES (1, 0)"]).await;
            let increment = async |writer: u64| {
                let mut session = meter.session(0, 0);
                for _ in 0..10 {
                    env.sleep(Duration::from_micros(70 * writer)).await;
                    run_all(&mut session, &["UPDATE t SET n = n + 1 WHERE k = 1"]).await;
                }
            };
            distdb::base::join::join_all((0..8).map(|writer| Box::pin(increment(writer))).collect()).await;
            machines.all.iter().for_each(|machine| machines.stop(machine, true));
            meter.scenario.begin_with_table().await;
            meter.settle().await;
            assert_eq!(
                count(&mut meter.session(0, 0), "t WHERE k = 1 AND n = 80").await == "Int8(1)",
                is_sound,
                "{shape:?}"
            );
        });
    }
}

#[test]
fn the_tablets_of_a_core_share_their_pushes() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        meter.setup(&[&LOOSE.replace(", partitions = 1", "")]).await;
        let pushed = || -> u64 {
            let replicas = meter.scenario.machines.all.iter().flat_map(statuses);
            replicas.flat_map(|replica| replica.links).map(|link| link.ops_pushed).sum()
        };
        let writing = async {
            for round in 0..30 {
                let insert = format!("INSERT INTO t SELECT {round} * 100 + n, '' FROM generate_series(1, 20) AS n");
                run_all(&mut meter.session(0, 0), &[&insert]).await;
                meter.scenario.env.sleep(Duration::from_millis(10)).await;
            }
        };
        let calls = meter.measure(1, writing).await.node_hops;
        assert!(pushed() >= 60 && calls < pushed() as f64 * 0.85, "{calls} calls for {} pushes", pushed());
    });
}

fn statuses(machine: &Machine) -> Vec<ReplicaStatus> {
    shard(machine).tablets().multi().status().replicas
}

/// Waits until a condition holds, a minute at most.
async fn until(env: &Env, what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            env.sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(env.timeout(HEALED_MAX, waiting).await.is_some(), "{what}");
}

async fn converge(env: &Env, machines: &Machines) {
    until(env, "all serve", async || machines.all.iter().all(|machine| machine.door(0).is_some())).await;
    until(env, "the replicas converge", async || divergence(shard(&machines.all[0])).await.is_none()).await;
}

async fn run_all(session: &mut Session, statements: &[&str]) {
    for statement in statements {
        ask(session, statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    }
}

async fn count(session: &mut Session, from: &str) -> String {
    ask(session, &format!("SELECT count(*) FROM {from}")).await.unwrap().replace("\nSELECT 1", "")
}

const LOOSE: &str = "CREATE TABLE t (k INT PRIMARY KEY, v TEXT) \
                     WITH (replication = 'multi', write_quorum = 'one', read_quorum = 'one', partitions = 1)";

#[test]
fn a_lone_survivor_restarts_and_serves_and_the_others_catch_up_beyond_the_op_log() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (survivor, lost) = (&machines.all[0], &machines.all[1..]);
        let fill = "INSERT INTO t SELECT n, 'old' FROM generate_series(1, 300) AS n";
        run_all(&mut session(survivor), &[LOOSE, fill, "CREATE INDEX ON t (v)"]).await;
        let quota = Change::Set { name: "op_log_bytes".into(), value: Some(1 << 20) };
        shard(survivor).control().change_topology(quota).await.unwrap();
        converge(&env, &machines).await;
        env.sleep(Duration::from_secs(1)).await;

        machines.all.iter().for_each(|machine| machines.stop(machine, true));
        machines.start(survivor).unwrap();
        until(&env, "it serves alone", async || survivor.door(0).is_some()).await;
        let mut own = session(survivor);
        assert!(shard(survivor).control().is_provisional());
        assert_eq!(
            ask(&mut own, "INSERT INTO late VALUES (1)").await.unwrap_err().state(),
            SqlState::CANNOT_CONNECT_NOW
        );
        run_all(&mut own, &["DELETE FROM t WHERE k <= 100", "UPDATE t SET v = 'new' WHERE k > 290"]).await;
        for _ in 0..8 {
            run_all(&mut own, &["UPDATE t SET v = repeat('x', 2000) WHERE k BETWEEN 101 AND 140"]).await;
        }
        env.sleep(Duration::from_secs(30)).await;
        let sum = |part: fn(&ReplicaStatus) -> u64| statuses(survivor).iter().map(part).sum::<u64>();
        assert_eq!(sum(|status| status.tombstones), 100, "replicas that are away hold the purge mark");
        assert!((1..8).contains(&sum(|status| status.op_log)), "the op log keeps to its quota");

        lost.iter().for_each(|machine| machines.start(machine).unwrap());
        converge(&env, &machines).await;
        until(&env, "tombstones and op logs go", async || sum(|status| status.tombstones + status.op_log) == 0).await;
        for machine in &machines.all {
            let (mut session, applied) = (session(machine), |it: &ReplicaStatus| AppliedSet::from_runs(&it.applied));
            assert_eq!(
                [count(&mut session, "t").await, count(&mut session, "t WHERE v = 'new'").await],
                ["Int8(200)", "Int8(10)"]
            );
            assert!(statuses(machine).iter().map(applied).eq(statuses(survivor).iter().map(applied)));
        }
        run_all(&mut own, &["INSERT INTO late VALUES (1)"]).await;
    });
}

#[test]
fn operations_are_pushed_along_the_topology_and_anti_entropy_repairs_what_differs() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (first, last) = (&machines.all[0], &machines.all[2]);
        let mut own = session(first);
        run_all(&mut own, &[&LOOSE.replace("partitions = 1", "partitions = 1, topology = 'ring'")]).await;
        env.sleep(Duration::from_secs(5)).await;
        let fill = "INSERT INTO t SELECT n, '' FROM generate_series(1, 5000) AS n";
        run_all(&mut own, &["SET distdb.write_quorum = 'all'", fill, "RESET distdb.write_quorum"]).await;
        assert_eq!(divergence(shard(first)).await, None, "all have acknowledged");
        let targets =
            |machine| Vec::from_iter(statuses(machine).iter().flat_map(|it| &it.links).map(|link| link.target));
        run_all(&mut own, &["INSERT INTO t VALUES (0, '')"]).await;
        env.sleep(Duration::from_secs(1)).await;
        assert_eq!(machines.all.iter().map(targets).collect::<Vec<_>>(), [vec![2], vec![3], vec![]]);

        shard(last).tablets().multi().set_paused(true).await;
        run_all(&mut own, &["UPDATE t SET v = 'x' WHERE k % 1000 = 1", "DELETE FROM t WHERE k = 77"]).await;
        env.sleep(Duration::from_secs(10)).await;
        assert!(divergence(shard(first)).await.is_some(), "a paused replica takes nothing");
        let catalog = shard(first).catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        let tablet = catalog.keyspace(table.keyspace).unwrap().partitions()[0].tablet;
        assert_eq!(shard(first).router().anti_entropy(tablet, &[table.storage], true).await.unwrap().repaired, 6);
        assert_eq!(divergence(shard(first)).await, None);
    });
}

#[test]
fn a_write_from_a_clock_that_is_far_ahead_is_held_back() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (fast, other) = (&machines.all[0], &machines.all[1]);
        run_all(&mut session(fast), &[LOOSE]).await;
        env.sleep(Duration::from_secs(5)).await;
        // Only a node that reaches no other stamps a write with such a clock.
        clock_tests::cut(&machines, 0, &[1, 2]);
        env.sleep(Duration::from_secs(5)).await;
        fast.set_clock(WallClock { ahead_micros: 100_000_000, gains_micros: 0 });
        run_all(&mut session(fast), &["INSERT INTO t VALUES (1, '')"]).await;
        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(count(&mut session(other), "t").await, "Int8(0)");
        assert!(statuses(other).iter().any(|status| status.held_back > 0));
        let mut reader = session(other);
        run_all(&mut reader, &["SET statement_timeout = '4s'", "SET distdb.read_quorum = 'all'"]).await;
        for _ in 0..2 {
            assert_eq!(count(&mut reader, "t").await, "Int8(1)", "no replica waits for what it holds back");
        }
        converge(&env, &machines).await;
    });
}

/// Writes 20 rows while their only replica is down, cuts the power of the nodes that keep the hints, and counts the rows when all
/// nodes are back.
fn hand_off(tampering: Tampering, expected: &'static str) {
    with_table_of(plan(1), move |Scenario { env, machines, .. }| async move {
        let create = LOOSE.replace("partitions = 1", "partitions = 1, rf = 1, sloppy = true");
        run_all(&mut session(&machines.all[0]), &[&create]).await;
        env.sleep(Duration::from_secs(5)).await;
        let catalog = shard(&machines.all[0]).catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        let tablet = catalog.keyspace(table.keyspace).unwrap().partitions()[0].tablet;
        let owner = shard(&machines.all[0]).router().replicas_of(tablet)[0].node.0 as usize - 1;
        let holders = [1, 2].map(|step| &machines.all[(owner + step) % 3]);
        machines.stop(&machines.all[owner], true);
        env.sleep(Duration::from_secs(10)).await;
        for key in 0..20 {
            let upsert = format!("INSERT INTO t VALUES ({key}, '') ON CONFLICT (k) DO UPDATE SET v = excluded.v");
            run_all(&mut session(holders[key % 2]), &[&upsert]).await;
        }
        if tampering != Tampering::None {
            assert!(tamper_with_a_hint(holders[0], tampering).await || tamper_with_a_hint(holders[1], tampering).await);
        }
        holders.iter().for_each(|machine| machines.stop(machine, true));
        machines.all.iter().for_each(|machine| machines.start(machine).unwrap());
        converge(&env, &machines).await;
        env.sleep(Duration::from_secs(20)).await;
        let mut own = session(holders[0]);
        assert_eq!([count(&mut own, "system.hints").await, count(&mut own, "t").await], ["Int8(0)", expected]);
    });
}

#[derive(Clone, Copy, PartialEq)]
enum Tampering {
    None,
    Delete,
    /// Makes it an operation of a lost replica, for a tablet that is gone.
    Orphan,
}

/// Changes the first row of a node's hint store (`kv/quorum/hints.rs`), if it has one.
async fn tamper_with_a_hint(machine: &Machine, tampering: Tampering) -> bool {
    use distdb::replication::multi::proto::{Operation, OperationId};
    use prost::Message;
    let shard = shard(machine);
    let own = shard.tablets().own();
    let [from, to] = [8, 9].map(|index| key::prefix(SYSTEM_STORAGE, IndexId(index), PartitionId(0)).to_vec());
    let snapshot = own.begin_snapshot();
    let range = (Bound::Included(from), Bound::Excluded(to));
    let mut scan = own.scan(ReadView::at(snapshot.timestamp()), range, Direction::Forward).await;
    if !scan.next().await.unwrap() {
        return false;
    }
    let mut writes = vec![Write { key: scan.key().to_vec(), kind: WriteKind::Delete }];
    if tampering == Tampering::Orphan {
        let mut operation = Operation::decode(scan.value()).unwrap();
        operation.id = Some(OperationId { node: 9, sequence: 1 });
        let mut row_key = scan.key().to_vec();
        row_key[key::PREFIX_BYTES + 4..][..4].copy_from_slice(&9999_u32.to_be_bytes());
        writes.push(Write { key: row_key, kind: WriteKind::Put(operation.encode_to_vec()) });
    }
    own.commit_blind(writes).await.is_ok()
}

#[test]
fn hinted_writes_survive_a_power_cut_and_reach_their_replica() {
    hand_off(Tampering::None, "Int8(20)");
}

#[test]
fn a_hint_outlasts_its_origin_and_its_tablet() {
    hand_off(Tampering::Orphan, "Int8(20)");
}

#[test]
fn skipping_a_hint_is_caught() {
    hand_off(Tampering::Delete, "Int8(19)");
}

#[test]
fn a_hint_that_could_undo_a_purged_delete_is_kept_as_a_divergent_row() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let create = LOOSE.replace("partitions = 1", "partitions = 1, rf = 1, sloppy = true");
        run_all(&mut session(&machines.all[0]), &[&create, "INSERT INTO t VALUES (2, 'old')"]).await;
        let patience = Change::Set { name: "replace_after".into(), value: Some(3600) };
        shard(&machines.all[0]).control().change_topology(patience).await.unwrap();
        env.sleep(Duration::from_secs(5)).await;
        let catalog = shard(&machines.all[0]).catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        let tablet = catalog.keyspace(table.keyspace).unwrap().partitions()[0].tablet;
        let number = shard(&machines.all[0]).router().replicas_of(tablet)[0].node.0 as usize - 1;
        let [owner, others @ ..] = [0, 1, 2].map(|step| &machines.all[(number + step) % 3]);
        machines.stop(owner, true);
        env.sleep(Duration::from_secs(10)).await;
        let upsert = "INSERT INTO t VALUES (1, 'late'), (2, 'new') ON CONFLICT (k) DO UPDATE SET v = excluded.v";
        run_all(&mut session(others[0]), &[upsert]).await;
        for other in others {
            shard(other).tablets().multi().set_paused(true).await;
        }

        machines.start(owner).unwrap();
        converge(&env, &machines).await;
        run_all(&mut session(owner), &["INSERT INTO t VALUES (1, '')", "DELETE FROM t WHERE k = 1"]).await;
        let later = WallClock { ahead_micros: 4 * 3_600_000_000, gains_micros: 0 };
        machines.all.iter().for_each(|machine| machine.set_clock(later));
        until(&env, "the tombstone goes", async || statuses(owner).iter().all(|it| it.tombstones == 0)).await;
        for other in others {
            shard(other).tablets().multi().set_paused(false).await;
        }
        let mut own = session(owner);
        until(&env, "the hint is delivered", async || count(&mut own, "system.hints").await == "Int8(0)").await;
        let late = "system.divergent_ops WHERE table_name = 't' AND epoch = 0 AND data::text LIKE '%late%'";
        for from in ["t", "t WHERE v = 'new'", "system.divergent_ops", late] {
            assert_eq!(count(&mut own, from).await, "Int8(1)", "{from}");
        }
    });
}
