//! Changes that commit in one call: their order, power losses, cancellation, and the progress of other work beside a hot row.

use super::{
    Adjust, Plan, Scenario, Tables,
    cost::{Meter, Shape, with_meter, with_meter_of, with_meter_on},
    machines::Machine,
    statement_tests::{ask, shard},
    tests::plan,
    workload::counters::{self, Counters},
};
use distdb::{
    base::{join::join_all, sqlstate::SqlState},
    cluster::{Reads, Settings},
    env::{TaskClass, sim::Faults},
    txn::Broken,
};
use futures_lite::future::{or, zip};
use std::time::Duration;

const SINGLE: Shape = Shape::Single { cores: 1 };
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const SETUP: [&str; 2] = ["CREATE TABLE t (k INT PRIMARY KEY, n INT)", "INSERT INTO t SELECT generate_series(0, 9), 0"];

#[test]
fn no_snapshot_has_a_change_without_the_earlier_commits_of_its_session() {
    // Without followers, no Raft message brings a leader's clock to the session's node.
    let one_copy = |machine: &Machine| machine.configure.set(|config| config.replication_factor = 1);
    with_meter_on(plan(1), THREE, one_copy, |meter| async move {
        meter.setup(&SETUP).await;
        let inserts = [
            "INSERT INTO t VALUES (?)",
            "INSERT INTO t VALUES (?), (-?)",
            "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO t VALUES (?); COMMIT",
        ];
        for key in 10..118 {
            let (mut reader, mut writer) = (meter.session(key % 3, 0), meter.session(key / 3 % 3, 0));
            ask(&mut reader, &format!("BEGIN; SELECT n FROM t WHERE k = {key}")).await.unwrap();
            let insert = inserts[key / 9 % 3].replace('?', &key.to_string());
            ask(&mut writer, &insert).await.unwrap();
            ask(&mut writer, &format!("UPDATE t SET n = {key} WHERE k = {}", key % 10)).await.unwrap();
            assert_eq!(
                ask(&mut reader, &format!("SELECT k FROM t WHERE n = {key}")).await.unwrap(),
                "SELECT 0",
                "{insert}"
            );
            ask(&mut reader, "COMMIT").await.unwrap();
        }
    });
}

#[test]
fn no_snapshot_has_a_change_by_key_that_began_after_it() {
    let one_copy = |machine: &Machine| machine.configure.set(|config| config.replication_factor = 1);
    with_meter_on(plan(1), THREE, one_copy, |meter| async move {
        meter.setup(&SETUP).await;
        for turn in 10..100 {
            let (mut reader, mut writer) = (meter.session(turn % 3, 0), meter.session(turn / 3 % 3, 0));
            ask(&mut reader, &format!("BEGIN; SELECT n FROM t WHERE k = {turn}")).await.unwrap();
            ask(&mut writer, &format!("UPDATE t SET n = {turn} WHERE k = {}", turn % 10)).await.unwrap();
            assert_eq!(ask(&mut reader, &format!("SELECT k FROM t WHERE n = {turn}")).await.unwrap(), "SELECT 0");
            ask(&mut reader, "COMMIT").await.unwrap();
        }
    });
}

/// Cuts all power as soon as a client is told that an increment has changed no row. Random power losses hardly ever fall between
/// such a reply and the sync: with slow disks, all but the first come before the cluster serves again.
async fn lose_power_after_a_reply(scenario: &Scenario, counters: &Counters) {
    let Scenario { env, machines, trace, .. } = scenario;
    machines.all.iter().filter_map(Machine::node).for_each(|node| node.set_sync_latency(Duration::from_millis(30)));
    let replies = trace.counted("increments of no row");
    let count = async |number: u64| {
        let mut client = scenario.client(1000 + 5 * replies + number);
        while trace.counted("increments of no row") == replies {
            counters.step(&mut client, trace).await;
        }
        machines.all.iter().for_each(|machine| machines.stop(machine, true));
    };
    join_all((0..5).map(|number| Box::pin(count(number))).collect()).await;
    scenario.begin_with_table().await;
    env.sleep(Duration::from_secs(1)).await;
    counters.check(&mut scenario.client(200), trace).await;
}

#[test]
fn no_reply_tells_of_an_increment_that_a_power_loss_takes_back() {
    let control: Adjust = |options| options.transactions.broken = Some(Broken::RepliesBeforeDurable);
    // Without a lease, the round of the read barrier delays the reply too.
    let sound = Plan { settings: Settings { reads: Reads::Lease, ..Settings::default() }, ..plan(1) };
    for (shape, is_control) in [(SINGLE, false), (SINGLE, true), (THREE, false), (THREE, true)] {
        let plan = if is_control { Plan { adjust: control, ..sound.clone() } } else { sound.clone() };
        with_meter_of(plan, shape, move |meter| async move {
            meter.setup(&Vec::from_iter(counters::setup(Tables::Default).iter().map(String::as_str))).await;
            let counters = Counters::default();
            for _ in 0..20 {
                lose_power_after_a_reply(&meter.scenario, &counters).await;
            }
            let violations = meter.scenario.trace.take().1;
            let is_caught = violations.iter().any(|violation| violation.contains("a counter has gone back"));
            assert!(if is_control { is_caught } else { violations.is_empty() }, "{shape:?}: {violations:?}");
        });
    }
}

#[test]
fn a_change_that_waits_for_a_leader_can_be_cancelled() {
    with_meter(THREE, |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        meter.setup(&SETUP).await;
        let mut session = meter.session(0, 0);
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, false));
        env.sleep(Duration::from_secs(10)).await;
        // A leader whose group sleeps steps down only when it is used.
        ask(&mut session, "SELECT n FROM t WHERE k = 1").await.unwrap_err();
        let (process, key) = (session.process_id(), session.secret().to_be_bytes());
        let cancelling = async {
            env.sleep(Duration::from_secs(1)).await;
            meter.door(0, 0).coordinator.cancel(process, &key).await;
        };
        let (changed, ()) = zip(ask(&mut session, "UPDATE t SET n = 1 WHERE k = 1"), cancelling).await;
        assert_eq!(changed.unwrap_err().state(), SqlState::QUERY_CANCELED);
    });
}

/// Starts writes faster than any sync ends, so that one is always pending. `None` if `work` outlasts them.
async fn beside_writes<T, F: Future<Output = ()> + 'static>(
    meter: &Meter,
    write: impl Fn() -> F,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Scenario { env, machines, .. } = &meter.scenario;
    machines.all.iter().for_each(|machine| machine.set_disk_faults(Faults { slower: 10, ..Faults::default() }));
    let writing = async {
        for _ in 0..2000 {
            env.spawn(TaskClass::Query, write()).detach();
            env.sleep(Duration::from_micros(190)).await;
        }
        None
    };
    let working = async {
        env.sleep(Duration::from_millis(5)).await;
        Some(work.await)
    };
    or(working, writing).await
}

#[test]
fn a_load_finds_that_a_hot_row_is_a_duplicate() {
    for shape in [SINGLE, THREE] {
        with_meter(shape, move |meter| async move {
            meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY, n INT, s TEXT)", "INSERT INTO t VALUES (0, 0)"]).await;
            let update = || {
                let mut session = meter.session(0, 0);
                async move { drop(ask(&mut session, "UPDATE t SET n = n + 1 WHERE k = 0").await) }
            };
            let (mut session, load) =
                (meter.session(0, 0), "INSERT INTO t SELECT generate_series(0, 2999), 0, repeat('x', 400)");
            let loaded = beside_writes(&meter, update, ask(&mut session, load)).await.expect("the load starves");
            assert_eq!(loaded.unwrap_err().state(), SqlState::UNIQUE_VIOLATION, "{shape:?}");
        });
    }
}

#[test]
fn an_unsynced_write_of_a_hot_key_ends() {
    with_meter(SINGLE, |meter| async move {
        let shard = shard(&meter.scenario.machines.all[0]);
        let put = || {
            let shard = shard.clone();
            async move { shard.local_put(b"hot", b"synced").await.unwrap() }
        };
        let write = shard.local_batch_unsynced([(&b"hot"[..], Some(&b"unsynced"[..]))]);
        beside_writes(&meter, put, write).await.expect("the write starves").unwrap();
    });
}
