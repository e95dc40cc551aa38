//! Jobs of a simulated cluster are cancelled at every stage, and the answer must agree with what becomes of them.

use super::{
    commit_tests::seeds,
    statement_tests::{ask, session, shard},
    tests::{plan, with_table_of},
    *,
};
use distdb::{
    base::ids::{Seat, ShardId, TabletId},
    catalog::Keyspace,
    cluster::{Change, JobId, Settings, Topology, jobs_with_ids},
    coordinator::{PartitionAction, Partitions, TableName},
    txn::Broken,
};
use std::sync::Arc;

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
