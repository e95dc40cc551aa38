//! What goes on while the system tablet has no majority, and what must not.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{led, plan, with_table, with_table_of},
    *,
};
use distdb::{
    base::{ids::TabletId, time::Timestamp},
    catalog::CLUSTER_SYSTEM_TABLET,
    coordinator::Session,
    replication::raft::ReplicaId,
    rpc::calls,
    txn::ReadView,
};
use futures_lite::future::zip;

/// Time enough to miss a node and to elect others.
const ELECTED: Duration = Duration::from_secs(6);

/// Runs a test on a cluster that has 24 accounts of 100 each, and has come to rest.
fn with_accounts<F: Future<Output = ()> + 'static>(plan: Plan, test: impl FnOnce(Scenario) -> F + 'static) {
    with_table_of(plan, |scenario| async move {
        scenario.env.sleep(BALANCED).await;
        let session = &mut session(&scenario.machines.all[0]);
        ask(session, "CREATE TABLE accounts (k INT PRIMARY KEY, n INT)").await.unwrap();
        ask(session, "INSERT INTO accounts SELECT k, 100 FROM generate_series(1, 24) k").await.unwrap();
        scenario.env.sleep(ELECTED).await;
        test(scenario).await;
    });
}

async fn transfer(session: &mut Session, from: u32, to: u32) -> distdb::Result<String> {
    let (take, give) = ("UPDATE accounts SET n = n - 1 WHERE k =", "UPDATE accounts SET n = n + 1 WHERE k =");
    let done = ask(session, &format!("BEGIN; {take} {from}; {give} {to}; COMMIT")).await;
    ask(session, "ROLLBACK").await.unwrap();
    done
}

/// One of the machine's that has tables.
fn tablet_led_by(machine: &Machine) -> TabletId {
    let mut tablets = led(machine).into_iter().map(|(tablet, _)| tablet);
    tablets.find(|tablet| *tablet != CLUSTER_SYSTEM_TABLET).expect("it leads some")
}

fn hand_over(tablet: TabletId, from: &Machine, to: &Machine) {
    shard(from).tablets().raft().expect("it has some").hand_over(tablet, ReplicaId::first(to.id.0)).unwrap();
}

fn leads(machine: &Machine, tablet: TabletId) -> bool {
    led(machine).iter().any(|(led, _)| *led == tablet)
}

#[test]
fn all_but_changes_of_tables_goes_on_also_when_a_node_dies() {
    with_accounts(plan(1), |Scenario { env, machines, .. }| async move {
        outage::set(&machines, true);
        machines.stop(&machines.all[0], false);
        env.sleep(ELECTED).await;
        let (writer, reader) = (&mut session(&machines.all[1]), &mut session(&machines.all[2]));
        let refused = ask(writer, "CREATE TABLE other (k INT)").await.unwrap_err();
        assert!(refused.message().contains("the tablet that holds the catalog"), "{refused:?}");
        for from in 2..=24 {
            transfer(writer, from, 1).await.unwrap();
            let seen = ask(reader, "SELECT max(n) * 10000 + sum(n)::INT FROM accounts").await.unwrap();
            assert_eq!(seen, format!("Int4({})\nSELECT 1", (99 + from) * 10000 + 2400));
        }
        let began = env.now();
        assert_eq!(ask(reader, "UPDATE accounts SET n = 0 WHERE n < 100").await.unwrap(), "UPDATE 23");
        assert_eq!(ask(reader, "INSERT INTO late SELECT k FROM accounts").await.unwrap(), "INSERT 0 24");
        assert!(env.now() - began < Duration::from_millis(500), "only the first statement waits for an epoch");
    });
}

/// Three of five are lost for real: two of each partition's three replicas are left, or are not.
#[test]
fn partitions_that_have_a_majority_get_new_leaders() {
    with_accounts(Plan { nodes: 5, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        let (left, lost) = machines.all.split_at(2);
        let topology = shard(&left[0]).control().topology();
        let is_kept = |tablet: &TabletId| topology.places(*tablet).filter(|place| place.seat.node.0 <= 2).count() == 2;
        let orphans = lost.iter().flat_map(led).map(|(tablet, _)| tablet);
        let orphans: Vec<TabletId> =
            orphans.filter(|tablet| *tablet != CLUSTER_SYSTEM_TABLET).filter(is_kept).collect();
        assert!(!orphans.is_empty());
        lost.iter().for_each(|machine| machines.stop(machine, false));
        env.sleep(ELECTED).await;
        for tablet in orphans {
            assert!(left.iter().any(|machine| leads(machine, tablet)), "{tablet}");
        }
    });
}

#[test]
fn a_snapshot_has_all_earlier_commits_and_no_later_one() {
    with_accounts(plan(1), |Scenario { machines, .. }| async move {
        outage::set(&machines, true);
        let (writer, reader) = (&mut session(&machines.all[1]), &mut session(&machines.all[2]));
        let read = |key: u32| format!("SELECT n FROM accounts WHERE k = {key}");
        transfer(writer, 7, 8).await.unwrap();
        assert_eq!(ask(reader, &format!("BEGIN; {}", read(1))).await.unwrap(), "Int4(100)\nSELECT 1");
        transfer(writer, 2, 3).await.unwrap();
        assert_eq!(ask(reader, &read(2)).await.unwrap(), "Int4(100)\nSELECT 1");
        transfer(writer, 1, 4).await.unwrap();
        assert_eq!(ask(reader, &read(8)).await.unwrap(), "Int4(101)\nSELECT 1");
        assert_eq!(ask(reader, &read(4)).await.unwrap(), "Int4(100)\nSELECT 1");
        // One that has asked all tablets lacks nothing, and stays.
        ask(reader, "ROLLBACK").await.unwrap();
        ask(reader, "BEGIN; SELECT count(*) FROM accounts").await.unwrap();
        transfer(writer, 5, 6).await.unwrap();
        assert_eq!(ask(reader, &read(5)).await.unwrap(), "Int4(100)\nSELECT 1");
    });
}

/// Else it would commit what that snapshot should have shown.
#[test]
fn a_new_leader_begins_after_the_last_snapshot_that_was_served() {
    with_accounts(plan(1), |Scenario { env, machines, .. }| async move {
        outage::set(&machines, true);
        let (old, heir) = (&machines.all[0], shard(&machines.all[1]));
        let (tablet, there) = (tablet_led_by(old), shard(old));
        let snapshot = Timestamp::from_millis(there.sequencer().now().millis() + 10);
        there.sequencer().shared().observe(snapshot);
        there.router().call(tablet, calls::Get { view: ReadView::at(snapshot), key: vec![0] }).await.unwrap();
        machines.stop(old, false);
        env.sleep(ELECTED).await;
        let time = heir.router().call(tablet, calls::LatestTimestamp { key: None }).await;
        assert!(matches!(time, Ok(at) if at >= snapshot), "{time:?}");
    });
}

/// Else it would take rows without their entries in the index.
#[test]
fn who_may_have_missed_a_change_of_a_table_does_not_lead() {
    with_accounts(plan(1), |Scenario { env, machines, .. }| async move {
        let (there, absent) = (&machines.all[0], &machines.all[2]);
        for other in &machines.all[..2] {
            machines.simulation.cut(absent.address, other.address);
            machines.simulation.cut(other.address, absent.address);
        }
        env.sleep(ELECTED).await;
        ask(&mut session(there), "CREATE INDEX by_n ON accounts (n)").await.unwrap();
        env.sleep(ELECTED).await;
        outage::set(&machines, true);
        machines.simulation.mend_all();
        env.sleep(ELECTED).await;
        let tablet = tablet_led_by(there);
        hand_over(tablet, there, absent);
        env.sleep(ELECTED).await;
        assert!(!machines.all.iter().any(|machine| leads(machine, tablet)));
        outage::set(&machines, false);
        env.sleep(BALANCED).await;
        assert!(machines.all.iter().any(|machine| leads(machine, tablet)));
    });
}

/// The other leader has let writers in.
#[test]
fn who_has_led_before_and_after_another_does_not_say_that_its_fence_stands() {
    with_accounts(plan(1), |Scenario { env, machines, .. }| async move {
        let (there, other) = (&machines.all[0], &machines.all[1]);
        let (tablet, shard) = (tablet_led_by(there), shard(there));
        let (begun, catalog) = (shard.kv().begin_transaction(), shard.catalog());
        let (transaction, table) = (begun.id(), catalog.tables().find(|table| table.name == "late").expect("made").id);
        shard.router().call(tablet, super::deposed_tests::fence(table, transaction)).await.unwrap();
        outage::set(&machines, true);
        let there_and_back = async {
            env.sleep(Duration::from_secs(1)).await;
            hand_over(tablet, there, other);
            // It goes back by itself to where it shall be led.
            for leader in [other, there] {
                while !leads(leader, tablet) {
                    env.sleep(Duration::from_millis(1)).await;
                }
            }
            outage::set(&machines, false);
        };
        let (drained, ()) =
            zip(shard.router().call(tablet, calls::DrainWriters { table, transaction }), there_and_back).await;
        assert!(drained.is_err(), "{drained:?}");
    });
}

/// It may have been the only one to hear of a snapshot that the former leader has served.
#[test]
fn who_has_restarted_since_is_no_witness() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        outage::set(&machines, true);
        machines.stop(&machines.all[2], false);
        machines.start(&machines.all[2]).expect("it starts");
        env.sleep(ELECTED).await;
        let tablet = tablet_led_by(&machines.all[0]);
        machines.stop(&machines.all[0], false);
        env.sleep(ELECTED * 2).await;
        assert!(!leads(&machines.all[1], tablet));
    });
}

/// Clients work and nodes fail all the while.
#[test]
fn nothing_is_lost_or_torn() {
    // In some runs every client is stuck behind a fault until the end. Those are checked, but do not count.
    let has_commits = |&seed: &u64| {
        // Not so many that nothing gets done.
        let kinds = &[Fault::CutOff, Fault::ProcessPaused, Fault::ClockJumps, Fault::DiskSlow, Fault::CutInPart];
        let outcome = run(&Plan { outage_after: Some(Duration::ZERO), kinds, faults: 20, ..plan(seed) });
        assert!(outcome.violations.is_empty(), "{}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        let during = outcome.trace.iter().take_while(|line| !line.contains("all has healed"));
        let during = during.skip_while(|line| !line.contains("leads by what its replicas know"));
        during.filter(|line| line.contains("COMMIT  =>  COMMIT")).count() > 0
    };
    assert_eq!(
        (1..=20).filter(has_commits).take(3).count(),
        3,
        "too few runs committed under new leaders in an outage"
    );
}
