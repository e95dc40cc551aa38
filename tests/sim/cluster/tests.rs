//! A few seeds, quick enough for every build, and the controls: clusters with a rule left out must be found out.
//! `tests/crash` has the long runs.

use super::*;
use distdb::{
    base::{
        ids::{IndexId, PartitionId, TabletId, TransactionId},
        key,
        write::{Write, WriteKind},
    },
    cluster::{Change, Settings, Topology},
    node,
    replication::raft::{self, Broken},
    rpc::calls,
    shard::{self, Shard},
    txn::{Expected, Transactions},
};
use std::sync::Arc;

/// A read did not see what a client had been told of before the read began.
const STALE: &[&str] = &["which was acknowledged before"];
/// What a client had been told of is gone.
const LOST: &[&str] = &[" 0 times, and its client was told Done", "is there: false, and its client was told Done"];
/// Of a transaction only a part is there.
const TORN: &[&str] = &["accounts that do not add up"];

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        nodes: 3,
        cores: 1,
        by_address: false,
        drift_micros: 0,
        away: None,
        settings: Settings::default(),
        limits: Limits::default(),
        long_partition: None,
        stalls: 0,
        ledger_clients: 0,
        migration_clients: 0,
        leader_tables: false,
        global_indexes: false,
        is_scalable: false,
        ..Plan::of(seed)
    }
}

#[test]
fn the_same_seed_gives_the_same_schedule() {
    let (first, second) = (run(&plan(1)), run(&plan(1)));
    assert!(first.violations.is_empty(), "{}\n{:#?}", first.trace.join("\n"), first.violations);
    assert_eq!((first.schedule_hash, first.trace), (second.schedule_hash, second.trace));
}

/// Nodes join and leave in a cluster that is at work, and nothing is lost by it.
#[test]
fn nodes_come_and_go() {
    let errands = vec![Errand::Join, Errand::Join, Errand::Remove, Errand::Remove, Errand::Lead];
    let outcome = run(&Plan { errands, kinds: &[Fault::ProcessKilled, Fault::ReplicaMoves], ..plan(1) });
    assert!(outcome.violations.is_empty(), "{}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
    let count = |what: &str| outcome.counts.get(what).copied().unwrap_or(0);
    assert!(count("nodes joined") > 0 && count("nodes removed") > 0, "{:#?}", outcome.counts);
}

/// Whenever the nodes of a new cluster are started, and killed before they have all met or just as they do: they begin one cluster.
#[test]
fn nodes_that_know_only_addresses_begin_one_cluster() {
    for seed in 0..40 {
        let plan = Plan { by_address: true, nodes: 2 + seed as u32 % 3, errands: Vec::new(), ..plan(seed) };
        with_machines_of(plan, move |scenario| async move {
            let (Scenario { env, machines, .. }, mut random) = (&scenario, Random::new(seed, 8));
            for _ in 0..12 {
                let machine = &machines.all[random.below(machines.all.len() as u64) as usize];
                machines.stop(machine, random.one_in(2));
                machines.start(machine).expect("it starts");
                env.sleep(Duration::from_millis(random.below(300))).await;
            }
            scenario.begin_with_table().await;
            let count = ["SELECT count(*) FROM late".to_string()];
            assert!(scenario.within(START_MAX, &count, "every partition").await, "seed {seed}");
            let cluster = |machine: &Machine| Some(machine.door(0)?.coordinator.shard().control().topology().id);
            assert!(machines.all.iter().all(|machine| cluster(machine) == cluster(&machines.all[0])), "seed {seed}");
        });
    }
}

/// The control of what is looked for in the end.
#[test]
fn what_is_not_done_is_found_out() {
    let plan = Plan { errands: vec![Errand::Join], ..plan(1) };
    let simulation = Simulation::new(plan.seed);
    let machines = Machines::new(simulation.clone(), Trace::new(simulation.clone()), &plan);
    let topology =
        node::cluster::entry::listed(&machines.config(&machines.all[0]), 1, plan.settings).expect("it is one");
    let found = |topology: &Topology| members::unfinished(topology, &machines).join("; ");
    assert_eq!(found(&topology), "");
    let tablet = *topology.tablets.keys().next_back().expect("there are some");
    let split = topology.changed(&Change::Split { tablet, to: Vec::new() }, 0).expect("it can be split");
    assert!(found(&split.expect("it changes something")).starts_with(&format!("split tablet {tablet}: ")));
    machines.all[0].part.set(Part::Gone);
    assert_eq!(found(&topology), "n1 is Gone, and a member: true; n1 is Gone, and shall have replicas");
    machines.all[0].part.set(Part::Member);
    machines.all[3].part.set(Part::Member);
    assert_eq!(found(&topology), "n4 is Member, and a member: false");
}

/// Runs seeds until one finds what is expected of a cluster with a rule left out, and nothing if the rule is there.
pub(super) fn found(broken: impl Fn(u64) -> Plan, expected: &[&str]) {
    found_among((0..).map(broken), expected);
}

/// The same with the soak's small plans as they are.
pub(super) fn found_unaided(is_tried: impl Fn(&Plan) -> bool, adjust: Adjust, expected: &[&str]) {
    found_among((Plan::SMALL_FROM..).map(Plan::of).filter(is_tried).map(|plan| Plan { adjust, ..plan }), expected);
}

fn found_among(broken: impl Iterator<Item = Plan>, expected: &[&str]) {
    let is_expected = |violation: &String| expected.iter().any(|words| violation.contains(words));
    let found = broken.take(40).find_map(|plan| Some((run(&plan).violations.into_iter().find(is_expected)?, plan)));
    let (violation, plan) = found.expect("a cluster with a rule left out was not found out");
    let seed = plan.seed;
    println!("seed {seed}: {violation}");
    let whole = run(&Plan { adjust: |_| {}, ..plan });
    assert!(whole.violations.is_empty(), "seed {seed}, with no rule left out: {:#?}", whole.violations);
}

pub(super) fn adjust_raft(options: &mut shard::Options, adjust: impl FnOnce(&mut raft::Options)) {
    if let Some(replication) = &mut options.replication {
        adjust(Arc::make_mut(&mut replication.raft));
    }
}

/// Syncs that take far longer than messages: then there is more to lose.
fn slow_disks(seed: u64) -> Plan {
    Plan { sync_latency: Duration::from_millis(10), faults: 12, ..plan(seed) }
}

/// The violations after two disks of three have stalled, the power has failed, and only those two nodes have come back.
fn after_losing_the_only_quick_disk(seed: u64, adjust: Adjust) -> Vec<String> {
    let violations = Rc::new(Cell::new(Vec::new()));
    let kept = violations.clone();
    let (errands, restarts, sync_latency) = (Vec::new(), Vec::new(), Duration::ZERO);
    with_machines_of(
        Plan { adjust, clients: 12, errands, restarts, sync_latency, ..plan(seed) },
        |scenario| async move {
            let Scenario { env, machines, trace, .. } = &scenario;
            machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
            let workload = Rc::new(Workload::new(env, trace));
            let clients = scenario.start_clients(&workload).await.expect("the tables are created");
            env.sleep(Duration::from_millis(500)).await;
            let stalled = &machines.all[1..];
            stalled.iter().filter_map(Machine::node).for_each(|node| node.set_sync_latency(Duration::from_secs(10)));
            env.sleep(Duration::from_millis(200)).await;
            machines.all.iter().for_each(|machine| machines.stop(machine, true));
            stalled.iter().for_each(|machine| machines.start(machine).expect("it starts"));
            workload.stop();
            let reading = async {
                for client in clients {
                    client.await;
                }
                let mut client = scenario.client(200);
                client.only = Some(stalled[0].id);
                scenario.read_all(&workload, &mut client).await;
            };
            match env.timeout(HEALED_MAX, reading).await {
                Some(()) => workload.check(),
                None => trace.violation("the two nodes do not answer the final reads"),
            }
            kept.set(trace.take().1);
        },
    );
    violations.take()
}

#[test]
fn who_acknowledges_before_a_majority_has_synced_is_caught() {
    let adjust: Adjust = |options| adjust_raft(options, |raft| raft.broken = Some(Broken::AckBeforeDurable));
    let is_lost = |violation: &String| LOST.iter().any(|words| violation.contains(words));
    let mut seen = Vec::new();
    let seed = (0..40).find(|seed| {
        seen.extend(after_losing_the_only_quick_disk(*seed, adjust));
        seen.iter().any(is_lost)
    });
    let seed = seed.unwrap_or_else(|| panic!("no write was lost: {seen:#?}"));
    assert_eq!(after_losing_the_only_quick_disk(seed, |_| {}), [""; 0], "seed {seed}, with no rule left out");
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn who_reads_from_a_deposed_leader_is_caught() {
    let adjust: Adjust = |options| {
        adjust_raft(options, |raft| {
            raft.broken = Some(Broken::ReadWithoutQuorum);
            // Who is cut off would soon step down by itself.
            raft.check_quorum = false;
            raft.election_ticks = 5;
        });
        // The others must have a new leader, and write, long before they are heard again.
        if let Some(replication) = &mut options.replication {
            replication.tick = Duration::from_millis(20);
        }
    };
    // Many wait for whoever is cut off; some must be left who write on one side, and who read on the other.
    let plan = |seed| Plan { clients: 12, sync_latency: Duration::ZERO, faults: 12, ..plan(seed) };
    found(|seed| Plan { adjust, kinds: &[Fault::CutOff], ..plan(seed) }, STALE);
}

#[test]
fn who_writes_to_a_partition_that_leaves_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(distdb::txn::Broken::WritesAnywhere);
    let expected = [STALE, LOST, TORN].concat();
    found(|seed| Plan { adjust, kinds: &[Fault::DiskSlow], ..plan(seed) }, &expected);
}

#[test]
fn who_applies_before_anything_is_persisted_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(distdb::txn::Broken::AcknowledgesBeforeSync);
    let expected = [LOST, TORN].concat();
    found(|seed| Plan { adjust, kinds: &[Fault::PowerLostEverywhere], ..slow_disks(seed) }, &expected);
}

#[test]
fn who_never_comes_to_rest_is_caught() {
    // Rows of partitions that are split go to their new place by a byte a second.
    let adjust: Adjust = |options| {
        if let Some(replication) = &mut options.replication {
            replication.transfer_bytes_per_second_max = Some(1);
        }
    };
    found(|seed| Plan { adjust, kinds: &[Fault::DiskSlow], ..plan(seed) }, &["the cluster is not at rest"]);
}

/// What transactions have left at tablets that are led by one of these machines.
fn left_by_transactions(machines: &Machines) -> Vec<TransactionId> {
    let shards = machines.all.iter().filter_map(|machine| Some(machine.door(0)?.coordinator.shard().clone()));
    let left = shards.flat_map(|shard| {
        let replicas = shard.tablets().raft().map(|replicas| replicas.all()).unwrap_or_default();
        let led = replicas.into_iter().filter_map(|replica| replica.transactions());
        led.flat_map(|transactions| transactions.still_since(shard.env().now())).collect::<Vec<_>>()
    });
    left.collect()
}

/// A row key of a hash table that begins with `columns` and lies in a tablet.
pub(super) fn key_in(
    catalog: &distdb::catalog::Catalog,
    table: &distdb::catalog::Table,
    tablet: TabletId,
    columns: &[u8],
) -> Vec<u8> {
    let prefix = key::prefix(table.storage, IndexId::PRIMARY, PartitionId(0));
    let mut keys = (0..=u16::MAX).map(|last| [&prefix, columns, &last.to_be_bytes()].concat());
    keys.find(|key| catalog.tablet_of_key(key) == Some(tablet)).expect("the tablet has a partition")
}

/// Locks a key of each partition, as requests do that come late.
async fn write_late(shard: &Shard, transaction: TransactionId) -> distdb::Result<()> {
    let catalog = shard.catalog();
    let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
    for (tablet, _) in catalog.keyspace(table.keyspace).expect("it has one").tablets() {
        let write =
            Write { key: key_in(&catalog, table, tablet, &transaction.0.to_be_bytes()), kind: WriteKind::Delete };
        let snapshot = shard.begin_snapshot().timestamp();
        let (statement, writes, tables, patience) = (1, vec![write], Default::default(), None);
        shard
            .router()
            .call(
                tablet,
                calls::BufferWrites {
                    transaction,
                    snapshot,
                    statement,
                    writes,
                    tables,
                    lock_timeout: patience,
                    expected: Expected::Nothing,
                },
            )
            .await?;
    }
    Ok(())
}

/// Runs a test on a new cluster that has an empty table.
pub(super) fn with_table<F: Future<Output = ()> + 'static>(test: impl FnOnce(Scenario) -> F + 'static) {
    with_table_of(plan(1), test);
}

pub(super) fn with_table_of<F: Future<Output = ()> + 'static>(plan: Plan, test: impl FnOnce(Scenario) -> F + 'static) {
    with_machines_of(plan, |scenario| async move {
        scenario.begin_with_table().await;
        test(scenario).await;
    });
}

/// Runs a test on machines that are still switched off.
pub(super) fn with_machines_of<F: Future<Output = ()> + 'static>(
    plan: Plan,
    test: impl FnOnce(Scenario) -> F + 'static,
) {
    let simulation = Simulation::new(plan.seed);
    let trace = Trace::new(simulation.clone());
    let machines = Rc::new(Machines::new(simulation.clone(), trace.clone(), &plan));
    let outside = simulation.node(Disk::new());
    let scenario = Scenario { env: outside.env(), plan, machines, trace };
    assert!(simulation.block_on(&outside.env(), STEPS_MAX, test(scenario)).is_some(), "it hangs");
}

impl Scenario {
    pub(super) async fn begin_with_table(&self) {
        self.machines.all.iter().for_each(|machine| self.machines.start(machine).expect("it starts"));
        let statement = ["CREATE TABLE IF NOT EXISTS late (k INT PRIMARY KEY)".to_string()];
        assert!(self.within(START_MAX, &statement, "a new cluster").await, "{:#?}", self.trace.take());
    }
}

/// Requests can arrive when their session is over. What they lock then must not stay locked.
#[test]
fn what_comes_too_late_from_a_transaction_is_ended() {
    with_table(|scenario| async move {
        let machines = scenario.machines.clone();
        let shard = machines.all[0].door(0).expect("it serves").coordinator.shard().clone();
        let (open, over) = loop {
            let (open, over) = (shard.kv().begin_transaction(), shard.kv().begin_transaction().id());
            // Partitions of a new cluster may still change their leaders, and what was locked there is lost.
            if write_late(&shard, open.id()).await.is_ok() && write_late(&shard, over).await.is_ok() {
                break (open, over);
            }
        };
        assert!(left_by_transactions(&machines).contains(&over));
        let ended = async {
            while left_by_transactions(&machines).contains(&over) {
                scenario.env.sleep(Duration::from_millis(100)).await;
            }
        };
        assert!(scenario.env.timeout(HEALED_MAX, ended).await.is_some(), "it stays locked");
        assert!(left_by_transactions(&machines).contains(&open.id()), "a session is at work, and has lost its locks");
        drop(open);
    });
}

/// The rollback of a new transaction must not be taken for that of an old one, which may have promised to commit.
#[test]
fn a_node_that_has_restarted_gives_no_transaction_an_old_name() {
    with_table(|Scenario { env, machines, .. }| async move {
        for machine in &machines.all {
            let name = || Some(machine.door(0)?.coordinator.shard().kv().begin_transaction().id());
            env.sleep(Duration::from_secs(10)).await;
            let last = (0..100).map(|_| name()).max().flatten();
            machines.stop(machine, false);
            machines.start(machine).expect("it starts");
            while machine.door(0).is_none() {
                env.sleep(Duration::from_micros(100)).await;
            }
            assert!(name() > last, "n{}", machine.id);
        }
    });
}

/// What cannot be served for want of a majority may be served later: drivers must not take it for a mistake.
#[test]
fn who_is_not_served_for_now_is_to_try_again() {
    with_table(|scenario| async move {
        let machines = scenario.machines.clone();
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, false));
        let mut client = scenario.client(100);
        client.only = Some(machines.all[0].id);
        // At first it may lead something, and wait to hear from the others.
        let state = loop {
            match client.run("SELECT count(*) FROM late").await {
                Err(Failure::Refused(state, why)) if why.contains("this node reaches no leader of") => break state,
                other => assert!(other.is_err(), "{other:?}"),
            }
        };
        assert_eq!(state, SqlState::CANNOT_CONNECT_NOW);
    });
}

/// The transactions of the tablets that a machine leads, each with its tablet.
pub(super) fn led(machine: &Machine) -> Vec<(TabletId, Transactions)> {
    let shard = machine.door(0).map(|door| door.coordinator.shard().clone());
    let replicas = shard.iter().filter_map(|shard| shard.tablets().raft()).flat_map(|replicas| replicas.all());
    replicas.filter_map(|replica| Some((replica.tablet, replica.transactions()?))).collect()
}

/// Waits until two machines lead partitions of the table.
async fn two_leaders<'a>(env: &Env, machines: &'a Machines) -> (&'a Machine, &'a Machine) {
    let catalog = machines.all[0].door(0).expect("it serves").coordinator.shard().catalog();
    let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
    let keyspace = catalog.keyspace(table.keyspace).expect("it has one");
    let leads = |machine: &&Machine| led(machine).iter().any(|(tablet, _)| !keyspace.owned_by(*tablet).is_empty());
    loop {
        let mut leaders = machines.all.iter().filter(leads);
        if let (Some(one), Some(other)) = (leaders.next(), leaders.next()) {
            return (one, other);
        }
        env.sleep(Duration::from_millis(100)).await;
    }
}

/// How long rows may stay closed that were being committed when a node died. It takes others some time to miss it, and to elect
/// leaders in its place.
const SETTLED_MAX: Duration = Duration::from_secs(8);

/// Has a statement write to all partitions, and kills a machine that leads some of them as soon as one has promised to commit:
/// its own if it is only to take part, another's if it is the coordinator, too. With `all`, every machine is killed and started again.
async fn kill_amid_commit(scenario: Scenario, is_coordinator: bool, all: bool) {
    let (env, machines) = (scenario.env.clone(), scenario.machines.clone());
    let (victim, other) = two_leaders(&env, &machines).await;
    let (coordinator, watched) = if is_coordinator { (victim, other) } else { (other, victim) };
    let mut client = scenario.client(100);
    client.only = Some(coordinator.id);
    let writing = async move {
        let insert = "INSERT INTO late SELECT n FROM generate_series(1, 50) AS n";
        while let Err(Failure::Refused(..)) = client.run(insert).await {}
    };
    env.spawn(TaskClass::Query, writing).detach();
    while led(watched).iter().all(|(_, transactions)| transactions.undecided().is_empty()) {
        env.sleep(Duration::from_micros(20)).await;
    }
    if all {
        // The promise gets to the disks, and no decision follows.
        machines.stop(coordinator, false);
        env.sleep(Duration::from_millis(100)).await;
        machines.all.iter().for_each(|machine| machines.stop(machine, false));
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
    } else {
        machines.stop(victim, false);
    }
    let read = ["SELECT count(*) FROM late".to_string()];
    let reading = scenario.within(SETTLED_MAX, &read, "what was being committed");
    assert_eq!(env.timeout(SETTLED_MAX, reading).await, Some(true), "coordinator: {is_coordinator}");
}

#[test]
fn what_was_being_committed_when_a_node_died_is_soon_settled() {
    with_table(|scenario| kill_amid_commit(scenario, false, false));
    with_table(|scenario| kill_amid_commit(scenario, true, false));
    with_table(|scenario| kill_amid_commit(scenario, true, true));
}

/// Two nodes do not reach each other, and lead what the other one wants; a third reaches both.
#[test]
fn a_broken_link_is_got_round() {
    with_table(|scenario| async move {
        let machines = scenario.machines.clone();
        let (one, other) = two_leaders(&scenario.env, &machines).await;
        machines.simulation.cut(one.address, other.address);
        machines.simulation.cut(other.address, one.address);
        let insert = "INSERT INTO late SELECT n FROM generate_series(1, 50) AS n";
        let statements = [insert, "SELECT count(*) FROM late", "DELETE FROM late"].map(String::from);
        assert!(scenario.within(START_MAX, &statements, "with a broken link, everything").await);
    });
}

/// Has leaders give way to others, one after the other, for ever.
async fn keep_handing_over(env: Env, machines: Rc<Machines>) {
    loop {
        for machine in &machines.all {
            let Some(door) = machine.door(0) else { continue };
            let Some(replicas) = door.coordinator.shard().tablets().raft() else { continue };
            for replica in replicas.all() {
                let next = replica.group.borrow().complete_replicas().next();
                if next.is_some_and(|next| replicas.hand_over(replica.tablet, next).is_ok()) {
                    env.sleep(Duration::from_millis(100)).await;
                }
            }
        }
        env.sleep(Duration::from_millis(1)).await;
    }
}

/// Partitions get other leaders whenever nodes come and go. Who runs single statements hears nothing of it.
#[test]
fn single_statements_do_not_fail_while_partitions_are_handed_over() {
    with_table(|scenario| async move {
        let (env, machines) = (scenario.env.clone(), scenario.machines.clone());
        let handing = env.spawn(TaskClass::Query, keep_handing_over(env.clone(), machines.clone()));
        for (machine, first) in machines.all.iter().zip([0, 1000, 2000]) {
            let mut client = scenario.client(100);
            client.only = Some(machine.id);
            for key in first..first + 100 {
                let one = format!("WHERE k = {key}");
                let statements = [
                    format!("INSERT INTO late VALUES ({key})"),
                    format!("SELECT k FROM late {one}"),
                    "SELECT count(*) FROM late".to_string(),
                    format!("DELETE FROM late {one}"),
                ];
                for statement in &statements {
                    let answer = client.run(statement).await;
                    // What became of a commit may be unknown.
                    assert!(!matches!(answer, Err(Failure::Refused(..))), "{statement}: {answer:?}");
                }
            }
        }
        handing.cancel().await;
    });
}
