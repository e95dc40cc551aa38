//! How fast timestamps are used up, and what happens far ahead of the clock and at the end of their range.

use super::{
    Plan, Scenario,
    cost::{Shape, with_meter, with_meter_of},
    machines::{Adjust, Machine},
    sequence_tests::numbers,
    statement_tests::shard,
    tests::plan,
    verify_tests::{on, set_up},
};
use distdb::{
    base::{
        ids::PartitionId,
        join::join_all,
        key,
        system_time::show,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{CLUSTER_SYSTEM_TABLET, SYSTEM_STORAGE},
    cluster::Change,
    env::sim::WallClock,
    rpc::{calls, reads::follower_term},
    txn::{Broken, Sequencer},
};
use std::{collections::BTreeSet, time::Duration};

pub(super) const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const DAY_MILLIS: u64 = 86_400_000;
const YEAR_MILLIS: u64 = 365 * DAY_MILLIS;

/// The leader of the system tablet, and the other two machines.
pub(super) fn by_role(scenario: &Scenario) -> [&Machine; 3] {
    let all = &scenario.machines.all;
    let leader =
        all.iter().position(|it| shard(it).tablets().peek(CLUSTER_SYSTEM_TABLET).is_some()).expect("one leads");
    [0, 1, 2].map(|offset| &all[(leader + offset) % 3])
}

/// Cuts the power of machines, and waits until they serve again.
pub(super) async fn restart(scenario: &Scenario, machines: &[&Machine]) {
    machines.iter().for_each(|machine| scenario.machines.stop(machine, true));
    machines.iter().for_each(|machine| scenario.machines.start(machine).expect("it starts"));
    let until = scenario.env.now() + Duration::from_secs(60);
    while machines.iter().any(|machine| machine.door(0).is_none()) {
        assert!(scenario.env.now() < until, "a node does not start");
        scenario.env.sleep(Duration::from_millis(20)).await;
    }
}

/// Stores the reservation of a leader that has used up all epochs before this one.
async fn use_up(leader: &Machine, epoch: u64) {
    let key = [&key::prefix(SYSTEM_STORAGE, key::system::EPOCHS, PartitionId(0)), &b"epochs"[..]].concat();
    let write = Write { key, kind: WriteKind::Put(epoch.to_be_bytes().to_vec()) };
    let system = shard(leader).tablets().require(CLUSTER_SYSTEM_TABLET).unwrap();
    system.transactions.commit_one(Timestamp::MAX, vec![write], &[]).await.unwrap();
}

/// Asks for timestamps without a pause, until the oracle starts no further epoch.
async fn reach_ceiling(scenario: &Scenario) {
    let [leader, other, _] = by_role(scenario).map(shard);
    let follower = follower_term(other.router(), CLUSTER_SYSTEM_TABLET).expect("it follows");
    for _ in 0..30_000 {
        let epoch = leader.router().call(CLUSTER_SYSTEM_TABLET, calls::AllocateEpochWith { follower }).await.unwrap();
        if epoch.at.counter() > 0 {
            return;
        }
    }
    panic!("epochs have no ceiling");
}

/// How many of so many snapshots lack a timestamp that another node drew just before.
async fn stale_snapshots(writer: &Machine, reader: &Machine, count: u32) -> u32 {
    let (writer, reader, mut stale) = (shard(writer), shard(reader), 0);
    for _ in 0..count {
        // As after a read of that node.
        writer.sequencer().shared().saw(reader.sequencer().now());
        let written = writer.sequencer().next();
        reader.control().catch_up().await.unwrap();
        stale += u32::from(reader.sequencer().now() <= written);
    }
    stale
}

#[test]
fn requests_that_wait_together_share_an_epoch() {
    with_meter(THREE, |meter| async move {
        let leader = shard(by_role(&meter.scenario)[0]);
        let request = async || leader.router().call(CLUSTER_SYSTEM_TABLET, calls::AllocateEpoch).await.unwrap().at;
        let before = request().await;
        let epochs = BTreeSet::from_iter(join_all((0..50).map(|_| Box::pin(request())).collect()).await);
        let after = request().await;
        assert!(epochs.len() == 1 && epochs.iter().all(|epoch| before < *epoch && *epoch < after), "{epochs:?}");
    });
}

#[test]
fn a_cluster_that_is_far_ahead_gets_no_further_ahead_and_does_not_stall() {
    with_meter(THREE, |meter| async move {
        let (scenario, env) = (&meter.scenario, &meter.scenario.env);
        let ahead = env.wall_micros() as u64 / 1000 + 40 * YEAR_MILLIS;
        let leader = by_role(scenario)[0];
        set_up(leader, "CREATE TABLE t (v int); INSERT INTO t VALUES (0)").await;
        use_up(leader, ahead).await;
        restart(scenario, &[leader]).await;
        meter.settle().await;
        let [leader, writer, reader] = by_role(scenario);
        // The epochs that 300 snapshots of one client use, and the simulated milliseconds that they take.
        let measure = async |writer: &Machine| {
            assert_eq!(stale_snapshots(writer, reader, 1).await, 0);
            let (first, began) = (shard(reader).sequencer().now().millis(), env.now());
            assert_eq!(stale_snapshots(writer, reader, 300).await, 0);
            let (epochs, millis) = (shard(reader).sequencer().now().millis() - first, (env.now() - began).as_millis());
            println!("300 snapshots: {epochs} epochs in {millis} ms");
            assert!(first > ahead);
            (epochs, millis as u64)
        };
        let (epochs, millis) = measure(writer).await;
        assert!(epochs > 2 * millis, "the control: below the ceiling, epochs outrun the clock");
        reach_ceiling(scenario).await;
        let (epochs, millis) = measure(writer).await;
        assert!(epochs <= millis + 2 && millis < 150);
        for count in 2..20 {
            set_up(writer, "INSERT INTO t VALUES (0)").await;
            assert_eq!(numbers(reader, "SELECT count(*) FROM t").await, [count]);
        }

        // Without one member no poll succeeds, and each request waits for an epoch.
        reach_ceiling(scenario).await;
        let last = shard(writer).sequencer().next();
        scenario.machines.stop(writer, true);
        let (epochs, millis) = measure(leader).await;
        assert!(epochs <= millis + 3 && millis < 400);
        restart(scenario, &[writer]).await;
        assert!(shard(writer).sequencer().now().millis() > last.millis());
        assert_eq!(numbers(writer, "SELECT count(*) FROM t").await, [19]);
    });
}

#[test]
fn history_and_its_expiry_follow_the_clock_while_timestamps_lead_by_a_day() {
    with_meter(THREE, |meter| async move {
        let (scenario, env) = (&meter.scenario, &meter.scenario.env);
        let pass = |seconds| env.sleep(Duration::from_secs(seconds));
        let [leader, writer, reader] = by_role(scenario);
        let lead_hours = || shard(reader).sequencer().shared().lead_micros(env.wall_micros()) / 3_600_000_000;
        set_up(writer, "CREATE TABLE t (v int); INSERT INTO t VALUES (1)").await;
        assert_eq!(lead_hours(), 0);
        use_up(leader, env.wall_micros() as u64 / 1000 + DAY_MILLIS).await;
        restart(scenario, &[leader]).await;
        meter.settle().await;
        let retention = Change::Set { name: "history_retention".into(), value: Some(5) };
        shard(writer).control().change_topology(retention).await.unwrap();
        pass(2).await;
        assert_eq!(lead_hours(), 24);

        let past = format!("SELECT v FROM t AS OF SYSTEM TIME '{}'", show(env.wall_micros()));
        pass(1).await;
        set_up(writer, "UPDATE t SET v = 2").await;
        let replaced = shard(writer).sequencer().now();
        let may_collect = || shard(reader).sequencer().shared().horizon() > replaced;
        pass(3).await;
        assert_eq!((numbers(reader, &past).await, may_collect()), (vec![1], false));
        pass(8).await;
        assert!(on(reader, &past).await.starts_with("72000") && may_collect());
    });
}

#[test]
fn an_oracle_that_polls_only_its_own_node_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::PollsNoPeers);
    with_meter_of(Plan { adjust, ..plan(1) }, THREE, |meter| async move {
        let [_, writer, reader] = by_role(&meter.scenario);
        assert!(stale_snapshots(writer, reader, 50).await > 0);
    });
}

#[test]
fn a_node_refuses_polls_after_its_start_and_for_an_old_topology() {
    let (clock, epoch) = (Sequencer::following(1, 1), Timestamp::from_millis(7));
    clock.hand(epoch, Duration::ZERO);
    assert_eq!(clock.polled(5), None);
    clock.note_answered();
    clock.note_peers(5);
    assert_eq!([4, 5].map(|topology| clock.polled(topology)), [None, Some(epoch)]);
}

/// The table `late` has the one row 1, and keeps it.
async fn assert_read_only(machine: &Machine) {
    for write in [
        "INSERT INTO late VALUES (2)",
        "INSERT INTO late SELECT generate_series(2, 50)",
        "DELETE FROM late WHERE k = 1",
        "BEGIN; UPDATE late SET k = 3; COMMIT",
    ] {
        let answer = on(machine, write).await;
        assert!(answer.starts_with("54000") && answer.contains("distdb dump"), "{write}: {answer}");
    }
    assert_eq!(numbers(machine, "SELECT k FROM late").await, [1]);
}

#[test]
fn a_cluster_at_the_end_of_the_range_refuses_writes_and_then_epochs() {
    with_meter(THREE, |meter| async move {
        let scenario = &meter.scenario;
        let all = by_role(scenario);
        set_up(all[0], "INSERT INTO late VALUES (1)").await;
        use_up(all[0], Timestamp::END.millis()).await;
        restart(scenario, &all).await;
        meter.settle().await;
        assert_read_only(all[1]).await;

        let [leader, other, _] = by_role(scenario);
        use_up(leader, Timestamp::MAX.millis() - 1).await;
        scenario.machines.stop(leader, true);
        scenario.env.sleep(Duration::from_secs(5)).await;
        let answer = on(other, "SELECT k FROM late").await;
        assert!(answer.starts_with("54000"), "{answer}");
        assert_eq!(shard(other).control().catch_up().await.unwrap_err().state().to_string(), "54000");
    });
}

#[test]
fn a_single_node_ignores_a_clock_beyond_the_range_and_refuses_writes_at_its_end() {
    with_meter(Shape::Single { cores: 2 }, |meter| async move {
        let machine = &meter.scenario.machines.all[0];
        let before = shard(machine).sequencer().next();
        machine.set_clock(WallClock { ahead_micros: 200 * YEAR_MILLIS as i64 * 1000, gains_micros: 0 });
        set_up(machine, "INSERT INTO late VALUES (1)").await;
        assert_eq!(shard(machine).sequencer().now().millis(), before.millis());
        machine.set_clock(WallClock { ahead_micros: 0, gains_micros: 0 });

        shard(machine).sequencer().shared().observe(Timestamp(Timestamp::END.0 - 20 * Timestamp::STEP));
        for _ in 0..20 {
            on(machine, "UPDATE late SET k = 1").await;
        }
        assert_read_only(machine).await;
        restart(&meter.scenario, &[machine]).await;
        for _ in 0..20 {
            on(machine, "UPDATE late SET k = 1").await;
        }
        assert_read_only(machine).await;
    });
}
