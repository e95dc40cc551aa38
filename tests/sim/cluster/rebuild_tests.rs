//! Tables that have lost too many replicas: they are dropped, left out of backups, or rebuilt.
//! `DISTDB_REBUILD_SEEDS=N` runs more seeds under faults, from `DISTDB_REBUILD_FIRST` on.

use super::{
    commit_tests::small,
    snapshot_tests::{done, told},
    statement_tests::{BALANCED, session, shard},
    tests::{with_machines_of, with_table_of},
    workload::{number, read},
    *,
};
use distdb::{
    base::{
        ids::{NodeId, RoleId, TabletId},
        system_time,
    },
    catalog::Keyspace,
    cluster::Topology,
    coordinator::{Export, ExportOptions},
    error::Result,
    kv::Transaction,
    node::{backup::Holds, manage, rebuild::rollbacks},
    server::http::{Command, RebuildOptions},
    txn::Broken,
};
use serde_json::Value;
use std::{cell::RefCell, collections::BTreeSet, future::pending};

const ROWS: i64 = 40;
const STEP: Duration = Duration::from_millis(200);
const SOUND: Adjust = |_| {};

/// Sends a command to a node that serves. `None` if there is none, or it dies meanwhile.
async fn try_command(env: &Env, machines: &Machines, command: Command) -> Option<Result<Value>> {
    let door = machines.all.iter().find_map(|machine| machine.door(0))?;
    let running = manage::run(door.coordinator.shard(), &Holds::new(&machines.config(&machines.all[0])), command);
    env.timeout(HEALED_MAX, door.env.spawn(TaskClass::Query, running)).await.flatten()
}

/// Repeats a command until it succeeds.
async fn command(env: &Env, machines: &Machines, command: Command) -> Value {
    let until = env.now() + 2 * HEALED_MAX;
    loop {
        match try_command(env, machines, command.clone()).await {
            Some(Ok(answer)) => return answer,
            failed => assert!(env.now() < until, "{command:?}: {failed:?}"),
        }
        env.sleep(STEP).await;
    }
}

fn rebuild(accepts_data_loss: bool) -> Command {
    Command::RebuildPartitions(RebuildOptions { accepts_data_loss, ..RebuildOptions::default() })
}

fn destroy(machines: &Machines, victim: &Machine) {
    machines.stop(victim, true);
    victim.part.set(Part::Gone);
}

async fn declare_lost(Scenario { env, machines, .. }: &Scenario, victim: &Machine) {
    command(env, machines, Command::ReplaceNode { node: victim.name() }).await;
    // All nodes hear of it.
    env.sleep(Duration::from_secs(3)).await;
}

/// Waits until a machine's topology is so.
async fn await_topology(env: &Env, machine: &Machine, what: &str, is_so: impl Fn(&Topology) -> bool) {
    let until = env.now() + 3 * HEALED_MAX;
    while !is_so(&shard(machine).control().topology()) {
        assert!(env.now() < until, "{what}: {:?}", shard(machine).control().topology());
        env.sleep(STEP).await;
    }
}

/// The answer to a statement, which is repeated for some seconds while it fails with an error that invites that.
async fn answer(env: &Env, machine: &Machine, text: &str) -> String {
    let until = env.now() + Duration::from_secs(15);
    loop {
        let answer = told(&mut session(machine), text).await;
        if !["40001", "57P03"].contains(&answer.as_str()) || env.now() >= until {
            return answer;
        }
        env.sleep(STEP).await;
    }
}

async fn count(env: &Env, machine: &Machine, from: &str) -> String {
    answer(env, machine, &format!("SELECT count(*) FROM {from}")).await
}

fn counted(rows: i64) -> String {
    format!("Int8({rows})")
}

fn create(table: &str, options: &str) -> String {
    format!("CREATE TABLE IF NOT EXISTS {table} (k INT PRIMARY KEY) {options}")
}

fn fill(table: &str) -> String {
    format!("INSERT INTO {table} SELECT generate_series(0, {})", ROWS - 1)
}

/// Writes each key to a table with two replicas and to one with three, in one transaction.
async fn write_pairs(mut client: Client, first: i64, acknowledged: Rc<RefCell<BTreeSet<i64>>>) {
    for key in first..i64::MAX {
        client.env.sleep(Duration::from_millis(client.random.below(80))).await;
        let text = format!("BEGIN; INSERT INTO twos VALUES ({key}); INSERT INTO threes VALUES ({key}); COMMIT");
        match client.run(&text).await {
            Ok(_) => _ = acknowledged.borrow_mut().insert(key),
            Err(_) => client.disconnect(),
        }
    }
}

async fn lose_a_node_under_faults(scenario: Scenario) {
    let Scenario { env, machines, trace, plan } = &scenario;
    machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
    let tables = [create("twos", "WITH (replication_factor = 2)"), create("threes", "")];
    assert!(scenario.within(START_MAX, &tables, "the tables").await, "{:#?}", trace.take().1);
    let (workload, acknowledged) = (Rc::new(Workload::new(env, trace)), Rc::<RefCell<BTreeSet<i64>>>::default());
    let clients = scenario.start_clients(&workload).await.expect("the cluster starts");
    let write =
        |number: u64| write_pairs(scenario.client(700 + number), number as i64 * 1_000_000, acknowledged.clone());
    let writers = [0, 1].map(|number| env.spawn(TaskClass::Query, write(number)));
    scenario.strike().await;
    assert!(scenario.serves_again().await, "{:#?}", trace.take().1);

    let [victim, witness] = [0, 1].map(|offset| &machines.all[(plan.seed as usize + offset) % 3]);
    destroy(machines, victim);
    let operating = async {
        declare_lost(&scenario, victim).await;
        command(env, machines, rebuild(false)).await
    };
    let nemesis = Nemesis { env, machines, random: Random::new(plan.seed, 20), faults: plan.kinds, haste: plan.haste };
    let (rebuilt, ()) = futures_lite::future::zip(operating, nemesis.strike(plan.faults, None, None)).await;
    trace.note(format!("rebuilt: {rebuilt}"));
    assert!(scenario.serves_again().await, "{:#?}", trace.take().1);
    scenario.operator(5).run(1, Vec::new(), Rc::default()).await;
    let is_whole = |topology: &Topology| {
        let is_whole = |tablet: &distdb::cluster::Tablet| tablet.wanted.len() > 1 && !tablet.is_moving();
        topology.has_left(victim.id) && topology.tablets.values().all(is_whole)
    };
    await_topology(env, witness, "the replicas come back", is_whole).await;

    workload.stop();
    for client in clients {
        client.await;
    }
    for writer in writers {
        writer.cancel().await;
    }
    let mut client = scenario.client(200);
    let rows =
        read(&mut client, "SELECT k, count(*) FROM (TABLE twos UNION ALL TABLE threes) both_tables GROUP BY k").await;
    let whole = BTreeSet::from_iter(rows.iter().filter(|row| number(row, 1) == 2).map(|row| number(row, 0)));
    assert_eq!(whole.len(), rows.len(), "seed {}: a transaction is there in part", plan.seed);
    assert_eq!(&*acknowledged.borrow() - &whole, BTreeSet::new(), "seed {}: {rebuilt}", plan.seed);
    assert!(whole.len() > 10, "seed {}: {} transactions", plan.seed, whole.len());
    scenario.read_all(&workload, &mut client).await;
    workload.check();
    verify::check(machines).await;
    assert_eq!(trace.take().1, Vec::<String>::new(), "seed {}", plan.seed);
}

#[test]
fn a_table_with_two_replicas_loses_nothing_in_a_rebuild_under_faults() {
    let variable = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first = variable("DISTDB_REBUILD_FIRST", 0);
    for seed in first..first + variable("DISTDB_REBUILD_SEEDS", 2) {
        let kinds = &[Fault::PowerLost, Fault::ProcessKilled, Fault::ProcessPaused, Fault::CutOff, Fault::ReplicaMoves];
        let errands = vec![Errand::Join];
        let plan = Plan { seed, errands, kinds, clients: 2, migration_clients: 1, faults: 3, haste: 2, ..small(1) };
        with_machines_of(plan, lose_a_node_under_faults);
    }
}

/// A node acknowledges a transaction on two tables, and is destroyed before it has sent the decision. Returns the rows of the table
/// with three replicas before the rebuild, those of the other after it, and the number of reported rollbacks.
fn after_a_commit_in_doubt(replicas: usize, adjust: Adjust) -> (String, String, usize) {
    let result = Rc::new(Cell::new(Default::default()));
    let found = result.clone();
    with_table_of(Plan { adjust, ..small(1) }, async move |scenario| {
        let Scenario { env, machines, .. } = &scenario;
        let (witness, victim) = (&machines.all[0], &machines.all[2]);
        done(&mut session(witness), &create("few", &format!("WITH (replication_factor = {replicas})"))).await;
        env.sleep(BALANCED).await;
        let mut writer = session(victim);
        done(&mut writer, &format!("BEGIN; {}; {}; COMMIT", fill("few"), fill("late"))).await;
        destroy(machines, victim);
        declare_lost(&scenario, victim).await;
        env.sleep(Duration::from_secs(25)).await;
        let before = count(env, witness, "late").await;
        command(env, machines, rebuild(replicas == 1)).await;
        let after = count(env, witness, "few").await;

        let reported = || rollbacks(&shard(witness), Some(RoleId::ADMINISTRATOR));
        assert!(reported().iter().all(|it| it["problem"].to_string().contains("few, ")), "{:?}", reported());
        found.set((before, after, reported().len()));
        let dismiss = RebuildOptions { dismisses_rollbacks: true, ..RebuildOptions::default() };
        command(env, machines, Command::RebuildPartitions(dismiss)).await;
        assert_eq!(reported(), Vec::<Value>::new());
    });
    result.take()
}

#[test]
fn a_survivor_commits_a_transaction_in_doubt() {
    assert_eq!(after_a_commit_in_doubt(2, SOUND), (counted(ROWS), counted(ROWS), 0));
    let control = after_a_commit_in_doubt(2, |options| options.transactions.broken = Some(Broken::IgnoresSurvivors));
    assert_eq!(control.0, counted(0), "the control: {control:?}");
}

#[test]
fn without_a_survivor_its_rollback_is_reported() {
    assert_eq!(after_a_commit_in_doubt(1, SOUND), (counted(0), counted(0), 1));
}

/// The names of the tables that a backup skips, once it has read all others.
async fn skipped_by_backup(machine: &Machine, skips_unavailable: bool) -> Result<Vec<String>> {
    let options = ExportOptions { skips_unavailable, ..ExportOptions::default() };
    let (mut export, contents) = Export::begin_with(&shard(machine), options).await?;
    while export.next_page().await?.is_some() {}
    Ok(contents.skipped.into_iter().map(|part| part.name.replace("distdb.public.", "")).collect())
}

#[test]
fn lost_tables_of_every_mode_are_skipped_and_then_dropped_or_rebuilt() {
    const TABLES: [(&str, &str); 4] = [
        ("twos", "WITH (replication_factor = 2)"),
        ("ones", "WITH (replication_factor = 1)"),
        ("led", "WITH (replication = 'leader', replication_factor = 1, partitions = 6)"),
        ("merged", "WITH (replication = 'multi', replication_factor = 1)"),
    ];
    for drops in [true, false] {
        with_table_of(small(1), async move |scenario| {
            let Scenario { env, machines, .. } = &scenario;
            let (witness, victim) = (&machines.all[0], &machines.all[2]);
            for (table, options) in TABLES {
                done(&mut session(witness), &create(table, options)).await;
            }
            env.sleep(BALANCED).await;
            command(env, machines, Command::Set { name: "history_retention".into(), value: Some(3600) }).await;
            for table in ["late", "twos", "ones", "led", "merged"] {
                done(&mut session(witness), &fill(table)).await;
            }
            env.sleep(Duration::from_secs(2)).await;
            let then = format!("AS OF SYSTEM TIME '{}'", system_time::show(shard(witness).env().wall_micros()));
            env.sleep(Duration::from_secs(2)).await;

            destroy(machines, victim);
            // The control: silence alone makes no table lost.
            let refused = told(&mut session(witness), "DROP TABLE twos").await;
            assert!(["40001", "57P03"].contains(&refused.as_str()), "{refused}");
            assert_eq!(command(env, machines, rebuild(true)).await["partitions"], Value::Array(Vec::new()));
            declare_lost(&scenario, victim).await;
            for (table, _) in TABLES {
                assert_eq!(count(env, witness, table).await, "55000", "{table}");
                let insert = format!("INSERT INTO {table} SELECT generate_series(100, 200)");
                assert_eq!(answer(env, witness, &insert).await, "55000", "{table}");
            }
            assert_eq!(answer(env, witness, "ANALYZE").await, "");
            let refused = skipped_by_backup(witness, false).await.unwrap_err();
            assert!(refused.hint().is_some_and(|hint| hint.contains("--skip-unavailable")), "{refused:?}");
            let skipped = skipped_by_backup(witness, true).await.unwrap();
            assert!(TABLES.iter().all(|(table, _)| skipped.contains(&table.to_string())), "{skipped:?}");
            assert!(!skipped.contains(&"late".into()), "{skipped:?}");
            for text in [create("new", TABLES[0].1), fill("new")] {
                assert_eq!(answer(env, witness, &text).await, "", "{text}");
            }

            let mut planned_early = session(witness);
            done(&mut planned_early, &format!("PREPARE past AS SELECT count(*) FROM ones {then}")).await;
            if drops {
                assert_eq!(answer(env, witness, "DROP TABLE twos, ones, led, merged").await, "");
            } else {
                let refused = try_command(env, machines, rebuild(false)).await.expect("an answer").unwrap_err();
                assert!(refused.detail().is_some_and(|it| it.ends_with("led, merged, ones.")), "{refused:?}");
                assert_eq!(count(env, witness, "twos").await, "55000", "a refusal changes nothing");
                command(env, machines, rebuild(true)).await;
                assert_eq!(count(env, witness, "twos").await, counted(ROWS));
                for table in ["ones", "led", "merged"] {
                    let kept = count(env, witness, &format!("{table} WHERE k < {ROWS}")).await;
                    assert!((1..ROWS).any(|rows| counted(rows) == kept), "{table}: {kept}");
                    let insert = format!("INSERT INTO {table} SELECT generate_series(300, 399)");
                    assert_eq!(answer(env, witness, &insert).await, "", "{table}");
                    assert_eq!(count(env, witness, &format!("{table} WHERE k >= 300")).await, counted(100), "{table}");
                }
            }
            let none_is_lost = |topology: &Topology| topology.tablets.keys().all(|id| !topology.is_lost(*id));
            await_topology(env, witness, "no tablet stays lost", none_is_lost).await;
            env.sleep(Duration::from_secs(3)).await;
            for (table, expected) in [("late", counted(ROWS)), ("twos", counted(ROWS)), ("ones", "72000".into())] {
                assert_eq!(count(env, witness, &format!("{table} {then}")).await, expected, "{table}, {drops}");
            }
            assert_eq!(told(&mut planned_early, "EXECUTE past").await, "72000", "{drops}");
            assert_eq!(skipped_by_backup(witness, false).await.unwrap(), Vec::<String>::new());
        });
    }
}

fn keyspace_of(machine: &Machine, table: &str) -> Keyspace {
    let catalog = shard(machine).catalog();
    let table = catalog.tables().find(|it| it.name == table).expect("the table");
    Keyspace::clone(catalog.keyspace(table.keyspace).expect("its keyspace"))
}

/// Moves a partition of the table `moved` to a tablet. False if that does not end.
async fn move_partition(env: &Env, machine: &Machine, pid: usize, target: TabletId) -> bool {
    let planning = async || -> Result<()> {
        let mut transaction = Transaction::begin(shard(machine).kv());
        transaction.lock_catalog(None, pending()).await?;
        let planned = keyspace_of(machine, "moved").edited(|partitions| partitions[pid].move_to(target));
        transaction.catalog_mut()?.put_keyspace(planned);
        transaction.commit().await
    };
    let until = env.now() + Duration::from_secs(30);
    while let Err(error) = planning().await {
        assert!(env.now() < until, "{error:?}");
        env.sleep(STEP).await;
    }
    while keyspace_of(machine, "moved").partitions()[pid].tablet != target && env.now() < until {
        env.sleep(STEP).await;
    }
    env.now() < until
}

/// Two nodes of five are lost while a third is down. That one has missed writes to a table with four replicas, and two moves of a
/// tablet of which it has the last replica. Returns the first check that fails after the rebuild.
fn with_a_stale_survivor(adjust: Adjust) -> Option<String> {
    let result = Rc::new(Cell::new(None));
    let found = result.clone();
    let mut plan = Plan { nodes: 5, adjust, ..small(1) };
    plan.settings.replace_after = Some(3600);
    with_table_of(plan, async move |scenario| {
        let Scenario { env, machines, .. } = &scenario;
        let (machine, first) = (|node: NodeId| &machines.all[node.0 as usize - 1], &machines.all[0]);
        done(&mut session(first), &create("fours", "WITH (replication_factor = 4)")).await;
        done(&mut session(first), &create("moved", "PARTITION BY RANGE (k) WITH (bounds = '{10,20,30}')")).await;
        env.sleep(BALANCED).await;
        done(&mut session(first), &fill("moved")).await;

        let (topology, keyspace) = (shard(first).control().topology(), keyspace_of(first, "moved"));
        let nodes_of = |tablet: TabletId| BTreeSet::from_iter(topology.places(tablet).map(|place| place.seat.node));
        let tablet = keyspace.partitions()[0].tablet;
        let mut others = keyspace.partitions().iter().map(|partition| partition.tablet);
        let other = others.find(|other| nodes_of(*other) != nodes_of(tablet)).expect("a tablet on other nodes");
        let [stale, victims @ ..] = <[NodeId; 3]>::try_from(Vec::from_iter(nodes_of(tablet))).unwrap().map(machine);
        let witness = machines.all.iter().find(|it| !nodes_of(tablet).contains(&it.id)).unwrap();
        for (pid, target) in [(1, tablet), (2, other), (3, other)] {
            assert!(move_partition(env, witness, pid, target).await, "partition {pid}");
        }
        env.sleep(Duration::from_secs(2)).await;
        machines.stop(stale, false);
        assert_eq!(answer(env, witness, &fill("fours")).await, "");
        for (pid, target) in [(1, other), (2, tablet)] {
            assert!(move_partition(env, witness, pid, target).await, "partition {pid} without a node");
        }
        env.sleep(Duration::from_secs(2)).await;
        victims.iter().for_each(|victim| destroy(machines, victim));
        machines.start(stale).expect("it starts");
        for victim in victims {
            declare_lost(&scenario, victim).await;
        }
        command(env, machines, rebuild(true)).await;

        // The rows of partition 2 were only on the lost nodes.
        let checks = [
            ("SELECT count(*) FROM fours", counted(ROWS)),
            ("INSERT INTO moved VALUES (25)", String::new()),
            ("SELECT count(*) FROM moved", counted(ROWS - 10 + 1)),
        ];
        for (text, expected) in checks {
            let answer = answer(env, witness, text).await;
            if answer != expected {
                return found.set(Some(format!("{text}: {answer}")));
            }
        }
        assert_eq!(answer(env, witness, "DELETE FROM moved WHERE k = 15").await, "");
        assert!(move_partition(env, witness, 1, tablet).await, "the partition cannot come back");
        assert_eq!(count(env, witness, "moved").await, counted(ROWS - 10));
    });
    result.take()
}

#[test]
fn the_newest_log_is_the_source_and_a_stale_one_learns_its_partitions() {
    assert_eq!(with_a_stale_survivor(SOUND), None);
}

#[test]
fn a_survivor_that_keeps_its_old_partitions_is_caught() {
    let failed = with_a_stale_survivor(|options| options.transactions.broken = Some(Broken::KeepsStaleOwnership));
    assert_eq!(failed.as_deref(), Some("INSERT INTO moved VALUES (25): 40001"));
}

#[test]
fn a_rebuild_from_the_oldest_log_is_caught() {
    let failed = with_a_stale_survivor(|options| options.transactions.broken = Some(Broken::RebuildsFromOldestLog));
    // The table lacks rows, or does not come back at all.
    assert!(failed.as_ref().is_some_and(|it| it.starts_with("SELECT count(*) FROM fours")), "{failed:?}");
}
