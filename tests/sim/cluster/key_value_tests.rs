//! Key-value transactions under faults, and their limits in time and number.

use super::{
    statement_tests::BALANCED,
    tests::{adjust_raft, found, led, plan, with_table_of},
    *,
};
use distdb::{
    base::limits::RECORD_TRANSACTIONS_MAX,
    coordinator::{Coordinator, DEFAULT_NAMESPACE, RecordKey, TransactionHandle, TransactionOptions},
    error::Result,
    kv::records::RecordLayout,
    txn::Broken,
};

fn bookings(seed: u64) -> Plan {
    Plan { clients: 0, booking_clients: 4, ..plan(seed) }
}

#[test]
fn no_room_is_booked_twice() {
    for (seed, tables) in [(1, Tables::Default), (2, Tables::Range), (3, Tables::Ring)] {
        let outcome = run(&Plan { tables, repartitions: true, ..bookings(seed) });
        assert!(outcome.violations.is_empty(), "seed {seed}: {}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        assert!(outcome.counts["rooms booked"] > 30, "seed {seed}: {:#?}", outcome.counts);
    }
}

#[test]
fn write_skew_without_row_locks_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresRowLocks);
    found(|seed| Plan { adjust, faults: 2, ..bookings(seed) }, &["is booked twice"]);
}

#[test]
fn no_room_is_booked_twice_across_rows_and_records() {
    for (seed, tables) in [(1, Tables::Default), (2, Tables::Range)] {
        let outcome = run(&Plan { tables, books_rows: true, repartitions: true, ..bookings(seed) });
        assert!(outcome.violations.is_empty(), "seed {seed}: {}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        assert!(outcome.counts["rooms booked"] > 10, "seed {seed}: {:#?}", outcome.counts);
    }
}

#[test]
fn write_skew_across_rows_and_records_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresRowLocks);
    found(|seed| Plan { adjust, books_rows: true, faults: 2, ..bookings(seed) }, &["is booked twice"]);
}

/// Runs a call on the first core of a machine.
async fn on<T: 'static>(machine: &Machine, call: impl AsyncFnOnce(Coordinator) -> T + 'static) -> T {
    let door = machine.door(0).expect("it serves");
    door.env.spawn(TaskClass::Query, async move { call(door.coordinator).await }).await.expect("it runs to its end")
}

async fn begin(machine: &Machine) -> Result<TransactionHandle> {
    on(machine, async |it| it.records().begin(TransactionOptions::default()).await).await
}

fn key(bytes: &[u8]) -> RecordKey<'_> {
    RecordKey { partition: bytes, clustering: &[] }
}

fn state<T>(outcome: Result<T>) -> String {
    outcome.err().map_or("ok".into(), |error| error.state().as_str().into())
}

#[test]
fn idle_transactions_are_aborted_and_their_number_is_bounded() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (first, second) = (&machines.all[0], &machines.all[1]);
        let put =
            async || state(on(second, async |it| it.records().write(DEFAULT_NAMESPACE, key(b"k"), None).await).await);
        let holder = begin(first).await.unwrap();
        for _ in 0..2 {
            holder.get(DEFAULT_NAMESPACE, key(b"k"), true).await.unwrap();
            env.sleep(Duration::from_secs(22)).await;
            assert_eq!(put().await, "55P03", "each call begins the idle time anew");
        }
        env.sleep(Duration::from_secs(4)).await;
        assert_eq!([put().await, state(holder.commit().await)], ["ok", "42704"]);

        let options = TransactionOptions::default();
        let begin_all = async move |it: Coordinator| {
            let begins = (0..=RECORD_TRANSACTIONS_MAX).map(|_| Box::pin(it.records().begin(options)));
            distdb::base::join::join_all(begins.collect()).await.into_iter().map(state).collect::<Vec<_>>()
        };
        let refused: Vec<String> = on(first, begin_all).await.into_iter().filter(|state| state != "ok").collect();
        assert_eq!(refused, ["53400"]);
        assert_eq!(state(begin(second).await), "ok");
        env.sleep(Duration::from_secs(31)).await;
        assert_eq!(state(begin(first).await), "ok");
    });
}

/// The transaction writes nothing, and the deposed leader of its key still has its lock.
#[test]
fn a_lock_that_a_new_leader_has_overridden_fails_the_commit() {
    let adjust: Adjust = |options| adjust_raft(options, |raft| raft.check_quorum = false);
    with_table_of(Plan { adjust, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let deposed = &machines.all[0];
        let layout = RecordLayout::resolve(&statement_tests::shard(deposed).catalog()).unwrap();
        let is_led = |name: &[u8; 1]| led(deposed).iter().any(|(tablet, _)| *tablet == layout.tablet_of(name).unwrap());
        let name = (0..=u8::MAX).map(|byte| [byte]).find(is_led).expect("it leads some");
        let holder = begin(deposed).await.unwrap();
        assert!(holder.get(DEFAULT_NAMESPACE, key(&name), true).await.unwrap().is_none());
        for other in &machines.all[1..] {
            machines.simulation.cut(deposed.address, other.address);
            machines.simulation.cut(other.address, deposed.address);
        }
        env.sleep(Duration::from_secs(10)).await;
        let put = async move |it: Coordinator| it.records().write(DEFAULT_NAMESPACE, key(&name), Some(b"new")).await;
        on(&machines.all[1], put).await.unwrap();
        assert!(is_led(&name), "it still believes that it leads");
        let committed = env.timeout(Duration::from_secs(60), holder.commit()).await;
        assert!(!matches!(committed, Some(Ok(_))), "{committed:?}");
    });
}
