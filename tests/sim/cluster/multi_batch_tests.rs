//! The write batches of drivers on a last-write-wins namespace: their operations, their order and their outcomes.

use super::{
    clock_tests::cut,
    statement_tests::{ask, session},
    tests::{plan, with_table_of},
    *,
};
use distdb::{
    base::{modes::Quorum, session::SessionToken, time::Timestamp},
    coordinator::{Consistency, RecordKey, RecordOptions, record_batch},
    transport::kv::{BatchItem, BatchResults, ItemEffect},
    txn::Broken,
};

const KEYS: u8 = 30;

async fn create(env: &Env, machines: &Machines) {
    let create = "CREATE TABLE kv.lww (partition_key bytea, clustering_key bytea, value bytea, \
                  PRIMARY KEY (partition_key, clustering_key)) WITH (replication = 'multi')";
    ask(&mut session(&machines.all[0]), create).await.unwrap();
    env.sleep(Duration::from_secs(2)).await;
}

async fn write(machine: &Machine, value: &'static str, quorum: Quorum, after: Timestamp) -> BatchResults {
    let item = |key| BatchItem { partition_key: vec![key].into(), value: Some(value.into()), ..BatchItem::default() };
    let (door, items) = (machine.door(0).unwrap(), Vec::from_iter((0..KEYS).map(item)));
    let consistency = Consistency { write: Some(quorum), ..Consistency::default() };
    record_batch::write_after(&door.coordinator, "lww", &items, consistency, after).await.unwrap()
}

/// How many writes are done, not done and unknown.
fn outcomes(batch: &BatchResults) -> [u8; 3] {
    let mut counts = [0; 3];
    for result in &batch.results {
        match result.effect {
            Some(ItemEffect::Committed(_)) => counts[0] += 1,
            None => counts[1] += 1,
            Some(_) => counts[2] += 1,
        }
    }
    counts
}

fn token_of(batch: &BatchResults) -> SessionToken {
    let mut token = SessionToken::default();
    batch.operations.iter().for_each(|operation| token.merge(&operation.session.parse().unwrap()));
    token
}

async fn keys_with(machine: &Machine, value: &str, quorum: Quorum, token: SessionToken) -> u8 {
    let consistency = Consistency { read: Some(quorum), ..Consistency::default() };
    let options = RecordOptions { consistency, session: token.into(), ..RecordOptions::default() };
    let (door, mut count) = (machine.door(0).unwrap(), 0);
    for key in 0..KEYS {
        let key = RecordKey { partition: &[key], clustering: &[] };
        let record = door.coordinator.records().get("lww", key, &options).await.unwrap();
        count += u8::from(record.is_some_and(|record| record.value() == value.as_bytes()));
    }
    count
}

#[test]
fn each_write_has_its_true_outcome() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        create(&env, &machines).await;
        let (first, second) = (&machines.all[0], &machines.all[1]);
        let done = write(first, "done", Quorum::Majority, Timestamp::MIN).await;
        assert_eq!(outcomes(&done), [KEYS, 0, 0]);
        assert!(done.operations.len() <= 6 && done.operations.iter().all(|operation| operation.acks >= 2));
        assert_eq!(done.operations.iter().map(|operation| operation.items.len()).sum::<usize>(), usize::from(KEYS));

        cut(&machines, 0, &[1, 2]);
        assert_eq!(outcomes(&write(first, "refused", Quorum::Majority, Timestamp::MIN).await), [0, KEYS, 0]);
        assert_eq!(keys_with(first, "done", Quorum::One, token_of(&done)).await, KEYS);
        assert_eq!(keys_with(second, "done", Quorum::Majority, token_of(&done)).await, KEYS);
        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(10)).await;

        // The links break after the clocks were read, and before the pushes.
        let cutting = async {
            while keys_with(first, "doubtful", Quorum::One, SessionToken::default()).await == 0 {
                env.sleep(Duration::from_micros(20)).await;
            }
            cut(&machines, 0, &[1, 2]);
        };
        let writing = write(first, "doubtful", Quorum::Majority, Timestamp::MIN);
        let [done, _, unknown] = outcomes(&futures_lite::future::zip(writing, cutting).await.0);
        assert!(unknown > 0);
        assert_eq!(keys_with(first, "doubtful", Quorum::One, SessionToken::default()).await, done + unknown);
    });
}

/// Writes on a node whose clock is ahead, then on one that has missed that. `winners` keys must end with the later value.
fn check_order(adjust: Adjust, quorum: Quorum, has_session: bool, winners: u8) {
    with_table_of(Plan { adjust, ..plan(1) }, move |Scenario { env, machines, .. }| async move {
        create(&env, &machines).await;
        cut(&machines, 2, &[0]);
        machines.all[0].set_clock(WallClock { ahead_micros: 30_000_000, gains_micros: 0 });
        let token = token_of(&write(&machines.all[0], "earlier", quorum, Timestamp::MIN).await);
        assert_eq!(SessionToken::clock_in(&token.to_string()), token.clock());
        let after = SessionToken::clock_in(&if has_session { token } else { SessionToken::default() }.to_string());
        assert_eq!(outcomes(&write(&machines.all[2], "later", quorum, after).await), [KEYS, 0, 0]);
        assert_eq!(keys_with(&machines.all[1], "later", Quorum::All, SessionToken::default()).await, winners);
    });
}

#[test]
fn a_batch_follows_its_quorum() {
    check_order(|_| (), Quorum::Majority, false, KEYS);
    check_order(|options| options.transactions.broken = Some(Broken::StampsAlone), Quorum::Majority, false, 0);
}

#[test]
fn a_batch_follows_its_sessions() {
    check_order(|_| (), Quorum::One, true, KEYS);
    check_order(|_| (), Quorum::One, false, 0);
}
