//! Jobs of a simulated cluster are cancelled at every stage, and the answer must agree with what becomes of them.

use super::{
    commit_tests::seeds,
    statement_tests::{ask, session, shard},
    tests::{plan, with_table_of},
    *,
};
use distdb::{
    base::{
        ids::{Seat, ShardId, TabletId},
        time::Timestamp,
    },
    catalog::Keyspace,
    cluster::{Change, JobId, Settings, Topology, jobs_with_ids},
    coordinator::{PartitionAction, Partitions, TableName},
    env::sim::Faults,
    storage::lsm::{Direction, View},
    tablet::multi::records_of,
    txn::Broken,
};
use std::{ops::Bound, sync::Arc};

const MODES: [&str; 3] = ["raft", "leader", "multi"];

pub(super) fn small(seed: u64) -> Plan {
    Plan { settings: Settings { tablets_per_core: 1, ..Settings::default() }, ..plan(seed) }
}

fn partitions(scenario: &Scenario) -> Partitions {
    scenario.machines.all[0].door(0).expect("it serves").coordinator.partitions()
}

fn topology(scenario: &Scenario) -> Arc<Topology> {
    shard(&scenario.machines.all[0]).control().topology()
}

pub(super) fn keyspace(scenario: &Scenario, name: &str) -> Arc<Keyspace> {
    let catalog = shard(&scenario.machines.all[0]).catalog();
    let id = catalog.tables().find(|table| table.name == name).expect("the table exists").keyspace;
    catalog.keyspace(id).expect("it has a keyspace").clone()
}

/// Runs a statement until it succeeds.
pub(super) async fn sql(scenario: &Scenario, statement: &str) -> String {
    let deadline = scenario.env.now() + HEALED_MAX;
    loop {
        match ask(&mut session(&scenario.machines.all[0]), statement).await {
            Ok(answer) => return answer,
            Err(error) => assert!(scenario.env.now() < deadline, "{statement}: {error:?}"),
        }
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
}

async fn change(scenario: &Scenario, change: Change) -> Arc<Topology> {
    shard(&scenario.machines.all[0]).control().change_topology(change).await.unwrap()
}

pub(super) async fn settle(scenario: &Scenario) {
    let deadline = scenario.env.now() + HEALED_MAX;
    loop {
        scenario.env.sleep(Duration::from_millis(700)).await;
        let left = members::unfinished(&topology(scenario), &scenario.machines);
        if left.is_empty() {
            return;
        }
        assert!(scenario.env.now() < deadline, "{left:#?} in {:?}", topology(scenario));
    }
}

/// Whether a job was cancelled. Otherwise it was too late.
async fn cancel(scenario: &Scenario, job: JobId) -> bool {
    let Err(error) = partitions(scenario).cancel_job(&job.to_string()).await else { return true };
    assert!(error.state() == SqlState::UNDEFINED_OBJECT || error.message().contains("have moved"), "{error:?}");
    false
}

async fn create(scenario: &Scenario, table: &str, options: &str) {
    sql(scenario, &format!("CREATE TABLE IF NOT EXISTS {table} (k INT PRIMARY KEY) {options}")).await;
    sql(scenario, &format!("INSERT INTO {table} SELECT generate_series(1, 40) ON CONFLICT DO NOTHING")).await;
    settle(scenario).await;
}

async fn assert_rows(scenario: &Scenario, table: &str, rows: usize) {
    assert_eq!(
        sql(scenario, &format!("SELECT count(*) FROM {table}")).await,
        format!("Int8({rows})\nSELECT 1"),
        "{table}"
    );
}

/// The delay of a cancellation, which closes in on the moment from which it is too late.
struct Race {
    early: Duration,
    late: Duration,
}

impl Race {
    fn within(millis: u64) -> Race {
        Race { early: Duration::ZERO, late: Duration::from_millis(millis) }
    }

    async fn cancel(&mut self, scenario: &Scenario, job: JobId) -> bool {
        let delay = (self.early + self.late) / 2;
        scenario.env.sleep(delay).await;
        let is_cancelled = cancel(scenario, job).await;
        *(if is_cancelled { &mut self.early } else { &mut self.late }) = delay;
        is_cancelled
    }
}

/// How often the answer to the cancellation of a move of rows was wrong.
fn wrong_answers(modes: &'static [&'static str], adjust: Adjust) -> usize {
    let wrong = Rc::new(Cell::new(0));
    let counted = wrong.clone();
    with_table_of(Plan { adjust, ..small(1) }, move |scenario| async move {
        let scenario = &scenario;
        for mode in modes {
            let (table, mut race, mut answers) = (format!("of_{mode}"), Race::within(400), Vec::new());
            create(scenario, &table, &format!("PARTITION BY RANGE (k) WITH (replication = '{mode}')")).await;
            for round in 0..9 {
                let split = PartitionAction::Split { pid: 0, key: Some((38 - 3 * round).to_string()) };
                partitions(scenario).run(&TableName::table(&table), split, false).await.unwrap();
                let before = keyspace(scenario, &table);
                let (source, target) = (before.partitions()[0].tablet, before.partitions()[1].destination());
                let has_begun = |machine: &Machine| !shard(machine).tablets().transfers().reports().is_empty();
                while !scenario.machines.all.iter().any(has_begun) && keyspace(scenario, &table).is_changing() {
                    scenario.env.sleep(Duration::from_millis(1)).await;
                }
                let job = JobId::Rows(before.id, source, target);
                let is_cancelled = race.cancel(scenario, job).await;
                settle(scenario).await;
                let has_stayed = keyspace(scenario, &table).partitions()[1].tablet == source;
                counted.set(counted.get() + usize::from(has_stayed != is_cancelled));
                answers.push(is_cancelled);
                assert_rows(scenario, &table, 40).await;
            }
            assert!(answers.contains(&true) && answers.contains(&false), "{mode}: {answers:?}");
        }
    });
    wrong.get()
}

#[test]
fn rows_stay_exactly_if_their_move_was_cancelled() {
    assert_eq!(wrong_answers(&MODES, |_| {}), 0);
}

#[test]
fn a_cancellation_without_the_lock_is_caught() {
    assert!(wrong_answers(&["raft"], |options| options.transactions.broken = Some(Broken::CancelsUnlocked)) > 0);
}

fn seats(scenario: &Scenario, tablet: TabletId) -> Vec<Seat> {
    topology(scenario).places(tablet).map(|place| place.seat).collect()
}

#[test]
fn a_replica_stays_exactly_if_its_move_was_cancelled() {
    for (seed, mode) in seeds(1..2).flat_map(|seed| MODES.map(|mode| (seed, mode))) {
        // Some seeds begin with a single node, which has no replica to move.
        with_table_of(Plan { restarts: Vec::new(), ..small(seed) }, move |scenario| async move {
            let scenario = &scenario;
            for factor in [1, 2] {
                let (table, mut race) = (format!("of_{factor}"), Race::within(2000));
                create(scenario, &table, &format!("WITH (replication = '{mode}', rf = {factor}, partitions = 1)"))
                    .await;
                let tablet = keyspace(scenario, &table).partitions()[0].tablet;
                for round in 0..7 {
                    let before = seats(scenario, tablet);
                    let mut all =
                        scenario.machines.all.iter().map(|machine| Seat { node: machine.id, core: ShardId(0) });
                    let to = all.find(|seat| !before.contains(seat)).unwrap();
                    let begun = change(scenario, Change::Transfer { tablet, from: before[0].node, to: to.node }).await;
                    let mut jobs = jobs_with_ids(&begun).into_iter().map(|(id, _)| id);
                    let job = jobs.find(|id| matches!(id, JobId::Replica(own, _) if *own == tablet)).unwrap();
                    let is_cancelled =
                        if round == 0 { cancel(scenario, job).await } else { race.cancel(scenario, job).await };
                    sql(scenario, &format!("INSERT INTO {table} VALUES ({}) ON CONFLICT DO NOTHING", 100 + round))
                        .await;
                    settle(scenario).await;
                    let after = seats(scenario, tablet);
                    let found = (after.contains(&before[0]), after.len());
                    assert_eq!(found, (is_cancelled, factor), "seed {seed}, {mode}, round {round}");
                    assert_rows(scenario, &table, 41 + round).await;
                }
            }
        });
    }
}

#[test]
fn splits_and_merges_of_tablets_are_cancelled() {
    with_table_of(small(2), |scenario| async move {
        let (scenario, mut race) = (&scenario, Race::within(2000));
        create(scenario, "late", "").await;
        let has_rows = |tablet| !keyspace(scenario, "late").owned_by(tablet).is_empty();
        let tablet = keyspace(scenario, "late").partitions()[0].tablet;
        let other = keyspace(scenario, "late").tablets().map(|(id, _)| id).find(|id| *id != tablet).unwrap();
        change(scenario, Change::Merge { tablet, into: other }).await;
        assert!(cancel(scenario, JobId::Merge(tablet)).await);
        settle(scenario).await;
        assert!(has_rows(tablet) && topology(scenario).tablets[&tablet].partitions > 0);
        for round in 0..7 {
            let begun = change(scenario, Change::Split { tablet, to: Vec::new() }).await;
            let new = *begun.tablets.iter().find(|(_, it)| it.filled_from == Some(tablet)).unwrap().0;
            let is_cancelled = race.cancel(scenario, JobId::Split(new)).await;
            settle(scenario).await;
            assert_eq!(has_rows(new), !is_cancelled, "round {round}");
            assert_rows(scenario, "late", 40).await;
        }
        assert!(race.early > Duration::ZERO, "no split was cancelled");
    });
}

#[test]
fn a_node_stays_if_its_removal_was_cancelled() {
    with_table_of(Plan { nodes: 4, ..small(3) }, |scenario| async move {
        let (scenario, last) = (&scenario, &scenario.machines.all[3]);
        for mode in MODES {
            create(scenario, &format!("of_{mode}"), &format!("WITH (replication = '{mode}')")).await;
        }
        create(scenario, "of_ring", "WITH (partitioning = 'ring')").await;
        for millis in [0, 200, 600] {
            change(scenario, Change::Leave { name: last.name() }).await;
            scenario.env.sleep(Duration::from_millis(millis)).await;
            assert!(cancel(scenario, JobId::Node(last.id)).await, "after {millis} ms");
            assert!(!cancel(scenario, JobId::Node(last.id)).await);
            settle(scenario).await;
        }
        for table in ["of_raft", "of_leader", "of_multi", "of_ring"] {
            assert_rows(scenario, table, 40).await;
        }
        ask(&mut session(last), "INSERT INTO late VALUES (1)").await.unwrap();
        assert!(topology(scenario).is_balancing_paused());
        scenario
            .machines
            .all
            .iter()
            .for_each(|it| it.set_clock(WallClock { ahead_micros: 601_000_000, gains_micros: 0 }));
        scenario.env.sleep(Duration::from_secs(3)).await;
        assert!(!topology(scenario).is_balancing_paused());
    });
}

#[test]
fn jobs_are_cancelled_under_faults() {
    let mut cancelled = 0;
    for seed in seeds(0..3) {
        let drawn = Plan::of(Plan::SMALL_FROM + seed);
        let outcome = run(&Plan {
            repartitions: true,
            cancels_jobs: true,
            migration_clients: 1,
            multi_clients: if seed % 3 == 1 { 2 } else { 0 },
            leader_tables: seed % 3 == 2,
            settings: Settings { hot_spot_interval: Some(1), ..drawn.settings },
            ..drawn
        });
        assert!(outcome.violations.is_empty(), "{}\nseed {seed}: {:#?}", outcome.trace.join("\n"), outcome.violations);
        cancelled += outcome.counts.get("jobs cancelled").copied().unwrap_or(0);
    }
    assert!(cancelled > 0);
}

/// Waits until a job whose id begins with `kind` names an obstacle.
pub(super) async fn await_obstacle(scenario: &Scenario, kind: &str, cause: &str) {
    let deadline = scenario.env.now() + HEALED_MAX;
    loop {
        let states = sql(scenario, &format!("SELECT state FROM system.jobs WHERE id LIKE '{kind}%'")).await;
        if states.split("waiting: ").skip(1).any(|rest| rest.contains(cause)) {
            return;
        }
        assert!(scenario.env.now() < deadline, "no job waits for {cause:?}: {states}");
        scenario.env.sleep(Duration::from_secs(1)).await;
    }
}

/// Starts to move the rows of a range table from a key on.
pub(super) async fn split(scenario: &Scenario, table: &str, key: i32) {
    let split = PartitionAction::Split { pid: 0, key: Some(key.to_string()) };
    partitions(scenario).run(&TableName::table(table), split, false).await.unwrap();
}

/// Starts to move a replica of a table's first tablet to a node that has none, and returns that node.
pub(super) async fn transfer<'s>(scenario: &'s Scenario, table: &str, from: usize) -> &'s Machine {
    let tablet = keyspace(scenario, table).partitions()[0].tablet;
    let old = topology(scenario).established(tablet);
    let to = scenario.machines.all.iter().find(|it| old.iter().all(|place| place.seat.node != it.id)).unwrap();
    change(scenario, Change::Transfer { tablet, from: old[from].seat.node, to: to.id }).await;
    to
}

#[test]
fn a_move_names_a_bulk_load_and_an_open_schema_change() {
    let adjust: Adjust = |options| options.transactions.buffer_bytes_max = 4096;
    with_table_of(Plan { adjust, ..small(1) }, |scenario| async move {
        let scenario = &scenario;
        create(scenario, "t", "PARTITION BY RANGE (k)").await;
        let [mut loader, mut definer] = [0, 1].map(|node| session(&scenario.machines.all[node]));
        ask(&mut loader, "BEGIN; INSERT INTO t SELECT generate_series(41, 2000)").await.unwrap();
        split(scenario, "t", 20).await;
        await_obstacle(scenario, "rows", "a bulk load").await;
        ask(&mut definer, "BEGIN; CREATE TABLE other (k INT PRIMARY KEY)").await.unwrap();
        ask(&mut loader, "COMMIT").await.unwrap();
        await_obstacle(scenario, "rows", "a schema change is open").await;
        ask(&mut definer, "COMMIT").await.unwrap();
        settle(scenario).await;
        assert_rows(scenario, "t", 2000).await;
    });
}

#[test]
fn moves_name_a_full_disk() {
    let adjust: Adjust = |options| options.log.segment_bytes = 1 << 20;
    with_table_of(Plan { adjust, ..small(1) }, |scenario| async move {
        let (scenario, full) = (&scenario, &scenario.machines.all[2]);
        create(scenario, "t", "PARTITION BY RANGE (k) WITH (replication = 'multi')").await;
        create(scenario, "pair", "WITH (rf = 2, partitions = 1)").await;
        let tablet = keyspace(scenario, "pair").partitions()[0].tablet;
        if let Some(from) = topology(scenario).established(tablet).iter().position(|it| it.seat.node == full.id) {
            transfer(scenario, "pair", from).await;
            settle(scenario).await;
        }
        sql(scenario, "CREATE TABLE filler (v TEXT)").await;
        full.set_disk_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
        while shard(full).tablets().raft().unwrap().disk_failure().is_none() {
            sql(scenario, "INSERT INTO filler VALUES (repeat('v', 100000))").await;
        }
        split(scenario, "t", 20).await;
        transfer(scenario, "pair", 0).await;
        for kind in ["rows", "replica"] {
            await_obstacle(scenario, kind, "node n3, whose disk is full").await;
        }
        full.set_disk_faults(Faults::default());
        settle(scenario).await;
    });
}

/// Cancels a move of 20 multi-leader rows while one replica of the target is cut off.
fn assert_copies_left(adjust: Adjust, expected: usize) {
    with_table_of(Plan { adjust, ..small(1) }, move |scenario| async move {
        let (scenario, machines) = (&scenario, &scenario.machines);
        change(scenario, Change::Set { name: "replace_after".into(), value: Some(3600) }).await;
        create(scenario, "t", "PARTITION BY RANGE (k) WITH (replication = 'multi')").await;
        split(scenario, "t", 21).await;
        let mut definer = session(&machines.all[0]);
        ask(&mut definer, "BEGIN; CREATE TABLE other (k INT PRIMARY KEY)").await.unwrap();
        await_obstacle(scenario, "rows", "a schema change is open").await;
        scenario.env.sleep(Duration::from_secs(3)).await;
        let map = keyspace(scenario, "t");
        let (source, target) = (map.partitions()[0].tablet, map.partitions()[1].destination());
        let away = &machines.all[2];
        let copies = async || {
            let storage = shard(away).catalog().tables().find(|table| table.name == "t").unwrap().storage;
            let (keys, mut count) = (records_of(storage), 0);
            let range = (Bound::Included(keys.start.to_vec()), Bound::Excluded(keys.end.to_vec()));
            let tree = shard(away).tablets().raft().and_then(|raft| raft.replica(target)?.lsm()).unwrap();
            let mut cursor = tree.cursor(View::at(Timestamp::MAX), range, Direction::Forward);
            while cursor.next().await.unwrap() {
                count += 1;
            }
            count
        };
        assert_eq!(copies().await, 20);
        for other in &machines.all[..2] {
            machines.simulation.cut(away.address, other.address);
            machines.simulation.cut(other.address, away.address);
        }
        scenario.env.sleep(Duration::from_secs(10)).await;
        ask(&mut definer, "ROLLBACK").await.unwrap();
        assert!(cancel(scenario, JobId::Rows(map.id, source, target)).await);
        scenario.env.sleep(Duration::from_secs(10)).await;
        machines.simulation.mend_all();
        scenario.env.sleep(Duration::from_secs(20)).await;
        assert_eq!(copies().await, expected);
        assert_rows(scenario, "t", 40).await;
    });
}

#[test]
fn a_replica_that_has_missed_a_cancellation_removes_its_copies() {
    assert_copies_left(|_| {}, 0);
    assert_copies_left(|options| options.transactions.broken = Some(Broken::KeepsWithdrawnCopies), 20);
}
