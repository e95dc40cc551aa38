//! Logical backups that are read under all faults, splits and merges, and restored into other numbers of nodes.

use super::{
    machines::Door,
    tests::{plan, with_machines_of},
    workload::{number, read},
    *,
};
use distdb::{
    base::{ids::StorageId, time::Timestamp},
    cluster::Settings,
    coordinator::{Contents, Export, ExportOptions, RestoreStep},
    error::Result,
};
use std::cell::RefCell;

const LEDGER_ROWS: u64 = 6;
/// Between two pages, so that faults and commits fall into a backup.
const PAUSE: Duration = Duration::from_millis(40);

#[derive(Clone)]
pub(super) struct Backup {
    contents: Contents,
    /// By part.
    rows: Vec<Vec<u8>>,
    /// Receipts that were read before it began.
    receipts_before: i64,
    /// How many faults had begun when it began, and when it ended.
    faults: [u64; 2],
}

async fn export(door: Door, receipts_before: i64) -> Result<Backup> {
    Ok(Backup { receipts_before, ..export_with(door, ExportOptions::default()).await? })
}

pub(super) async fn export_with(Door { env, coordinator }: Door, options: ExportOptions) -> Result<Backup> {
    finish_export(&env, Export::begin_with(coordinator.shard(), options).await?).await
}

pub(super) async fn finish_export(env: &Env, (mut export, mut contents): (Export, Contents)) -> Result<Backup> {
    let (mut rows, mut failures) = (vec![Vec::new(); contents.parts.len()], 0_u32);
    loop {
        match export.next_page().await {
            Ok(Some(page)) => rows[page.part].extend(page.rows),
            Ok(None) => break,
            Err(error) if error.state() == SqlState::SNAPSHOT_TOO_OLD || failures == 50 => return Err(error),
            Err(error) if error.state().as_str().starts_with("XX") => return Err(error),
            Err(_) => failures += 1,
        }
        env.sleep(PAUSE).await;
    }
    contents.catalog = export.final_catalog().map_or(contents.catalog, <[u8]>::to_vec);
    Ok(Backup { contents, rows, receipts_before: 0, faults: [0; 2] })
}

async fn back_up_for_ever(mut client: Client, trace: Trace, made: Rc<RefCell<Vec<Backup>>>) {
    loop {
        let receipts = number(&read(&mut client, "SELECT count(*) FROM receipts").await[0], 0);
        let Some(door) = client.any_door() else { continue };
        let faults = || Fault::EACH.iter().map(|fault| trace.counted(fault.name())).sum::<u64>();
        let (before, reading) = (faults(), door.env.clone().spawn(TaskClass::Query, export(door, receipts)));
        match client.env.timeout(HEALED_MAX, reading).await.flatten() {
            Some(Ok(backup)) => made.borrow_mut().push(Backup { faults: [before, faults()], ..backup }),
            Some(Err(error)) if error.state().as_str().starts_with("XX") => {
                trace.violation(format!("backup: {error:?}"))
            }
            Some(Err(error)) => trace.note(format!("a backup has failed: {error:?}")),
            None => trace.note("the node of a backup has died"),
        }
    }
}

/// Transfers within a leader-follower table, whose failovers may lose some of them.
async fn use_ledger(mut client: Client) {
    loop {
        client.env.sleep(Duration::from_millis(client.random.below(60))).await;
        let from = client.random.below(LEDGER_ROWS);
        let to = (from + 1 + client.random.below(LEDGER_ROWS - 1)) % LEDGER_ROWS;
        let change = format!("CASE WHEN id = {from} THEN -1 ELSE 1 END");
        let _ = client.run(&format!("UPDATE ledger SET balance = balance + {change} WHERE id IN ({from}, {to})")).await;
    }
}

/// The backups that were completed while a cluster had faults, or just after.
fn backups_under_faults(seed: u64, faults: u64) -> Vec<Backup> {
    let tables = [Tables::Default, Tables::Range, Tables::Ring][seed as usize % 3];
    let settings = Settings { tablets_per_core: 1, ..Settings::default() };
    let plan = Plan { tables, faults, settings, clients: 4, multi_clients: 1, haste: 2, ..plan(seed) };
    let made = Rc::<RefCell<Vec<Backup>>>::default();
    let found = made.clone();
    with_machines_of(plan, move |scenario| async move {
        let Scenario { env, machines, trace, .. } = &scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let ledger = [
            "CREATE TABLE IF NOT EXISTS ledger (id INT PRIMARY KEY, balance INT) \
             PARTITION BY RANGE (id) WITH (bounds = '{3}', replication = 'leader')"
                .to_string(),
            format!("INSERT INTO ledger SELECT n, 0 FROM generate_series(0, {}) n", LEDGER_ROWS - 1),
        ];
        assert!(scenario.within(START_MAX, &ledger, "the ledger").await, "{:#?}", trace.take());
        let _clients = scenario.start_clients(&Rc::new(Workload::new(env, trace))).await.expect("the tables");
        let repartitioning = repartition::run(env.clone(), machines.clone(), scenario.plan.clone());
        let _tasks = [
            env.spawn(TaskClass::Query, use_ledger(scenario.client(180))),
            env.spawn(TaskClass::Query, faults::reshape(env.clone(), machines.clone(), Random::new(seed, 3))),
            env.spawn(TaskClass::Query, repartitioning),
            env.spawn(TaskClass::Query, back_up_for_ever(scenario.client(190), trace.clone(), made.clone())),
            env.spawn(TaskClass::Query, back_up_for_ever(scenario.client(191), trace.clone(), made.clone())),
        ];
        scenario.strike().await;
        let (until, wanted) = (env.now() + HEALED_MAX, (made.borrow().len() + 2).max(4));
        while made.borrow().len() < wanted && env.now() < until {
            env.sleep(PAUSE).await;
        }
        let (lines, violations, _) = trace.take();
        let last_lines = lines[lines.len().saturating_sub(200)..].join("\n");
        assert!(violations.is_empty() && made.borrow().len() >= wanted, "seed {seed}: {violations:#?}\n{last_lines}");
    });
    found.take()
}

/// Takes a step on any node, as often as the command would.
async fn step(client: &mut Client, step: RestoreStep, rows: &[u8]) -> Option<StorageId> {
    let until = client.env.now() + 2 * HEALED_MAX;
    loop {
        client.env.sleep(PAUSE).await;
        let (Some(Door { env, coordinator }), rows) = (client.any_door(), rows.to_vec()) else { continue };
        let taking = env.spawn(TaskClass::Query, async move { coordinator.restore(step, &rows).await });
        match client.env.timeout(HEALED_MAX, taking).await.flatten() {
            Some(Ok(restore)) => return restore,
            Some(Err(error)) if error.state().as_str().starts_with("XX") => panic!("{step:?}: {error:?}"),
            failed => assert!(client.env.now() < until, "{step:?}: {failed:?}"),
        }
    }
}

pub(super) async fn restore(mut client: Client, Backup { contents, rows, .. }: Backup) {
    let begin = RestoreStep::Begin { timestamp: contents.timestamp };
    let restore = step(&mut client, begin, &contents.catalog).await.expect("its name");
    for (part, rows) in contents.parts.iter().zip(&rows) {
        step(&mut client, RestoreStep::Write { restore, table: part.table, index: part.index }, rows).await;
    }
    assert!(client.run("SELECT * FROM accounts").await.is_err(), "a table shows before the end");
    // The second stands for a repetition after a lost answer.
    for _ in 0..2 {
        step(&mut client, RestoreStep::Finish { restore }, &contents.catalog).await;
    }
}

/// Restores a backup into so many nodes, which have so many faults meanwhile. Returns the checks that fail there.
fn failed_checks(seed: u64, backup: &Backup, nodes: u32, faults: u64) -> Vec<&'static str> {
    let restarts = if nodes == 1 { Restart::draw(&mut Random::new(seed, 11), 1) } else { Vec::new() };
    let (kinds, settings) =
        (&[Fault::PowerLost, Fault::CutOff], Settings { tablets_per_core: 1, ..Settings::default() });
    let plan = Plan { nodes, restarts, faults, kinds, settings, haste: 2, ..plan(seed) };
    let (failed, backup) = (Rc::<RefCell<Vec<&str>>>::default(), backup.clone());
    let found = failed.clone();
    with_machines_of(plan, move |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let enough_receipts = format!("SELECT (count(*) < {})::INT FROM receipts", backup.receipts_before);
        let restoring = env.spawn(TaskClass::Query, restore(scenario.client(100), backup));
        if faults > 0 {
            scenario.strike().await;
        }
        restoring.await.expect("the restore ends");
        let checks = [
            ("total", "SELECT (sum(balance) - 800 + count(*) - 8)::BIGINT FROM accounts"),
            ("ledger", "SELECT (sum(balance) + count(*) - 6)::BIGINT FROM ledger"),
            ("acknowledged", enough_receipts.as_str()),
            (
                "receipts",
                "SELECT count(*) FROM accounts a WHERE balance <> 100 \
                 + (SELECT coalesce(sum(amount), 0) FROM receipts WHERE payee = a.id) \
                 - (SELECT coalesce(sum(amount), 0) FROM receipts WHERE payer = a.id)",
            ),
            // Each set begins with one element of padding.
            ("counters", "SELECT count(*) - 3 FROM multi_counts WHERE n + 1 = cardinality(items)"),
        ];
        let mut client = scenario.client(101);
        for (name, query) in checks {
            let differs = number(&read(&mut client, query).await[0], 0) != 0;
            failed.borrow_mut().extend(differs.then_some(name));
        }
    });
    found.take()
}

/// `DISTDB_BACKUP_SEEDS=N` runs more.
#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_bank_restored_from_a_backup_under_faults_has_its_total() {
    let seeds = std::env::var("DISTDB_BACKUP_SEEDS").map_or(3, |seeds| seeds.parse().expect("a number"));
    let mut interrupted = 0;
    for seed in 0..seeds {
        let backups = backups_under_faults(seed, 6);
        let under_faults: Vec<&Backup> = backups.iter().filter(|backup| backup.faults[0] < backup.faults[1]).collect();
        println!("seed {seed}: faults have begun during {} of {} backups", under_faults.len(), backups.len());
        interrupted += under_faults.len() as u64;
        for backup in under_faults.into_iter().take(4) {
            assert_eq!(failed_checks(seed, backup, 1, 0), [""; 0], "seed {seed}, {}", backup.contents.timestamp);
        }
        let last = backups.last().expect("a backup");
        assert_eq!(failed_checks(seed, last, [4, 2][seed as usize % 2], 2), [""; 0], "seed {seed}");
    }
    assert!(interrupted >= seeds / 2, "only {interrupted} backups have outlasted a fault");
}

#[test]
fn a_backup_of_two_snapshots_is_caught() {
    let backups = backups_under_faults(0, 0);
    let (mut mixed, last) = (backups[0].clone(), backups.last().expect("a backup"));
    let receipts = |backup: &Backup| backup.contents.parts.iter().position(|part| part.name.ends_with(".receipts"));
    let (own, other) = receipts(&mixed).zip(receipts(last)).expect("the table");
    mixed.rows[own].clone_from(&last.rows[other]);
    assert_eq!(failed_checks(0, &mixed, 1, 0), ["receipts"]);
}

#[test]
fn row_ids_of_a_backup_from_a_faster_clock_are_not_given_again() {
    with_machines_of(plan(0), |scenario| async move {
        let (Scenario { env, machines, .. }, mut client) = (&scenario, scenario.client(100));
        machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
        let create = ["CREATE TABLE IF NOT EXISTS notes (note TEXT)".to_string()];
        assert!(scenario.within(START_MAX, &create, "a new cluster").await);
        let door = machines.all[0].door(0).expect("it serves");
        let reading = door.env.clone().spawn(TaskClass::Query, export(door, 0));
        let mut backup = reading.await.expect("it runs").expect("a backup");
        let ahead = Timestamp::from_millis(backup.contents.timestamp.millis() + 3_600_000);
        backup.contents.timestamp = ahead;
        read(&mut client, "DROP TABLE IF EXISTS notes").await;
        env.spawn(TaskClass::Query, restore(client, backup)).await.expect("the restore ends");
        for door in machines.all.iter().flat_map(|machine| machine.doors()) {
            assert!(door.coordinator.shard().sequencer().shared().last() > ahead);
        }
    });
}

#[test]
fn a_single_node_grows_after_restoring_the_backup_of_a_recovered_cluster() {
    use super::clock_tests::run_on;
    const GROW: Restart = Restart { cores: 1, grows: true, stop_at: None, awaits_resize: true };
    with_machines_of(Plan { nodes: 2, restarts: vec![GROW], errands: Vec::new(), ..plan(1) }, |scenario| async move {
        let (Scenario { env, machines, .. }, single) = (&scenario, &scenario.machines.all[0]);
        scenario.begin_with_table().await;
        let multi = "CREATE TABLE m (k INT PRIMARY KEY, a INT) WITH (replication = 'multi')";
        run_on(single, &["CREATE TABLE no_key (note TEXT)", multi, "INSERT INTO m VALUES (1, 0)"]).await;
        let mut backup = export(single.door(0).expect("it serves"), 0).await.expect("a backup");
        // A recovery adds an hour to the cluster's timestamps.
        backup.contents.timestamp = Timestamp::from_millis(backup.contents.timestamp.millis() + 3_600_000);
        run_on(single, &["DROP TABLE late, no_key, m"]).await;
        env.spawn(TaskClass::Query, restore(scenario.client(100), backup)).await.expect("the restore ends");
        let update = "UPDATE m SET a = a + 1 RETURNING a";
        run_on(single, &[update]).await;
        assert!(restarts::run(env, machines, &[GROW], Random::new(1, 12)).await);
        scenario.operator(5).run(1, Vec::new(), Rc::default()).await;
        scenario.operator(6).await_rest().await;
        assert_eq!(scenario.trace.take().1, [""; 0]);
        assert_eq!(run_on(&machines.all[1], &["SET distdb.write_quorum = 2", update]).await, "Int4(2)\nUPDATE 1");
    });
}
