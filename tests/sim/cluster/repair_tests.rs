//! Damaged files and full disks in a simulated cluster. `DISTDB_REPAIR_CASES=200` runs more cases of bit flips, and
//! `DISTDB_REPAIR_FIRST` names the first seed.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{plan, with_table_of},
    *,
};
use distdb::{
    base::{ids::NodeId, time::Timestamp},
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::Settings,
    coordinator::StopCheck,
    env::sim::Faults,
    storage::lsm::{self, Direction, View},
};
use std::{
    cell::RefCell,
    ops::Bound,
    path::{Path, PathBuf},
};
use tracing::Level;

const ROWS: u64 = 1500;
const REPAIR_MAX: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(500);
const MODES: [&str; 3] = ["raft", "leader", "multi"];

/// Which bits are flipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    /// In SSTables of a running node.
    Running,
    /// In SSTables, while the node is stopped.
    Stopped,
    /// In the files that a tree needs to open, while the node is stopped.
    Unopenable,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    seed: u64,
    mode: &'static str,
    hits_system: bool,
    damage: Damage,
    victims: usize,
    has_clients: bool,
    scrubs: bool,
}

impl Case {
    fn of(seed: u64) -> Case {
        let damage = [Damage::Running, Damage::Stopped, Damage::Unopenable][(seed / 4 % 3) as usize];
        let (mode, hits_system) = (MODES[(seed % 4 % 3) as usize], seed % 4 == 3);
        Case { seed, mode, hits_system, damage, victims: 1, has_clients: true, scrubs: true }
    }
}

fn small_plan(seed: u64, adjust: Adjust) -> Plan {
    Plan { adjust, settings: Settings { tablets_per_core: 1, ..Settings::default() }, ..plan(seed) }
}

/// Every read goes to the disk.
pub(super) fn without_cache(options: &mut distdb::shard::Options) {
    let memtable_bytes = options.lsm.memtable_bytes;
    let small = lsm::Options { cache_bytes: 0, memtable_bytes, ..lsm::Options::new("", 8 << 20) };
    options.lsm.shared = small.with_shared_memory().shared;
    options.replication.iter_mut().for_each(|replication| replication.lsm.shared = options.lsm.shared.clone());
}

async fn fill(machine: &Machine, table: &str, mode: &str, rows: u64) {
    let writer = &mut session(machine);
    // So that every node leads a part of it.
    let options = format!("replication = '{mode}'{}", if mode == "leader" { ", partitions = 6" } else { "" });
    let create = format!("CREATE TABLE {table} (k INT PRIMARY KEY, n INT, v TEXT) WITH ({options})");
    ask(writer, &create).await.unwrap();
    let insert = format!("INSERT INTO {table} SELECT g, 0, md5(g::text) FROM generate_series(1, {rows}) g");
    ask(writer, &insert).await.unwrap();
}

/// A file with a flipped bit, and what it holds now.
type Flipped = (NodeId, PathBuf, Vec<u8>);

/// The files of the trees that a case may damage.
fn targets(machine: &Machine, case: Case) -> Vec<PathBuf> {
    let replicas = shard(machine).tablets().raft().unwrap().all();
    let replicas = replicas.iter().filter(|it| (it.tablet == CLUSTER_SYSTEM_TABLET) == case.hits_system);
    let dirs: Vec<PathBuf> = replicas.map(|replica| replica.lsm().unwrap().dir().into()).collect();
    let is_target = |path: &Path| match case.damage {
        Damage::Unopenable => path.ends_with("CURRENT") || path.extension().is_some_and(|it| it == "manifest"),
        Damage::Running | Damage::Stopped => path.extension().is_some_and(|it| it == "table"),
    };
    let files = machine.node().unwrap().disk().files().into_iter().map(|(path, _)| path);
    files.filter(|path| dirs.iter().any(|dir| path.parent() == Some(dir)) && is_target(path)).collect()
}

fn flip(machine: &Machine, files: Vec<PathBuf>, case: Case, random: &mut Random) -> Vec<Flipped> {
    let (disk, sure) = (machine.disk(), random.below(files.len() as u64) as usize);
    let mut flipped = Vec::new();
    for (place, path) in files.into_iter().enumerate() {
        if place != sure && case.victims == 1 && random.one_in(2) {
            continue;
        }
        // No checksum covers padding, and the end of a manifest may pass for a torn write.
        let Some(bytes) = disk.read(&path) else { continue };
        let bytes = if case.damage == Damage::Unopenable { &bytes[..4096] } else { &bytes[..] };
        let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        assert!(disk.flip_bit(&path, used[random.below(used.len() as u64) as usize] as u64, random.below(8) as u8));
        flipped.push((machine.id, path.clone(), disk.read(&path).unwrap()));
    }
    flipped
}

/// Reads and writes on all nodes until `stop` is set, and notes every error and wrong answer.
async fn work(scenario: &Scenario, case: Case, stop: &Cell<bool>, problems: &RefCell<Vec<String>>) {
    let mut random = Random::new(case.seed, 51);
    let all_keys: String = (1..=ROWS).map(|key| format!("Int4({key})\n")).collect();
    let mut updates = 0;
    while !stop.get() && case.has_clients {
        let client = &mut session(&scenario.machines.all[random.below(3) as usize]);
        let key = 1 + random.below(ROWS);
        let (text, expected) = match random.below(8) {
            0 => ("SELECT sum(n + length(v)) FROM t".into(), format!("Int8({})\nSELECT 1", 32 * ROWS + updates)),
            // A scan of a multi-leader replica cannot go on elsewhere once it has given rows.
            1 if case.mode != "multi" => ("SELECT k, v FROM t ORDER BY k".into(), format!("{all_keys}SELECT {ROWS}")),
            2 => (format!("CREATE TABLE IF NOT EXISTS made{} (k INT)", key % 3), "CREATE TABLE".into()),
            3 | 4 => (format!("SELECT length(v) FROM t WHERE k = {key}"), "Int4(32)\nSELECT 1".into()),
            _ => (format!("UPDATE t SET n = n + 1 WHERE k = {key}"), "UPDATE 1".to_string()),
        };
        match ask(client, &text).await {
            Ok(answer) if answer == expected => updates += u64::from(text.starts_with("UPDATE")),
            Ok(answer) => problems.borrow_mut().push(format!("wrong answer: {text}: {answer:.100}")),
            Err(error) => problems.borrow_mut().push(format!("client error: {text}: {error:?}")),
        }
        scenario.env.sleep(Duration::from_millis(random.below(200))).await;
    }
}

async fn safe_to_stop(machine: &Machine) -> StopCheck {
    let door = machine.door(0).expect("it serves");
    door.env
        .clone()
        .spawn(TaskClass::Query, async move { door.coordinator.monitor().safe_to_stop().await })
        .await
        .expect("an answer")
}

/// Waits until no damaged file is left and every node may be stopped.
async fn is_rebuilt(Scenario { env, machines, .. }: &Scenario, flipped: &[Flipped]) -> bool {
    let until = env.now() + REPAIR_MAX;
    let is_gone =
        |(node, path, bytes): &Flipped| machines.all[node.0 as usize - 1].disk().read(path).as_ref() != Some(bytes);
    while env.now() < until {
        env.sleep(STEP).await;
        let mut is_well = flipped.iter().all(is_gone);
        for machine in &machines.all {
            is_well = is_well && shard(machine).status().ailing.is_empty() && safe_to_stop(machine).await.safe_to_stop;
        }
        if is_well {
            return true;
        }
    }
    false
}

/// The live rows of each replica on a machine, without the bookkeeping of multi-leader replicas.
async fn contents(machine: &Machine) -> Vec<(u32, u64)> {
    let mut all = Vec::new();
    for replica in shard(machine).tablets().raft().unwrap().all() {
        let records = distdb::tablet::multi::records_of(distdb::catalog::RECORDS_STORAGE);
        let start = if replica.is_private() { Bound::Included(records.start.to_vec()) } else { Bound::Unbounded };
        let mut cursor =
            replica.lsm().unwrap().cursor(View::at(Timestamp::MAX), (start, Bound::Unbounded), Direction::Forward);
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        while cursor.next().await.unwrap() {
            hash.update(cursor.key());
            hash.update(cursor.value());
        }
        all.push((replica.tablet.0, hash.digest()));
    }
    all
}

async fn assert_replicas_agree(Scenario { env, machines, .. }: &Scenario) {
    let mut all = Vec::new();
    for _ in 0..20 {
        env.sleep(STEP).await;
        all =
            vec![contents(&machines.all[0]).await, contents(&machines.all[1]).await, contents(&machines.all[2]).await];
        if all[0] == all[1] && all[1] == all[2] {
            return;
        }
    }
    panic!("the replicas differ: {all:?}");
}

/// Runs a test, and prints what the nodes have logged. The test runner shows that if it fails.
fn logged<F: Future<Output = ()> + 'static>(plan: Plan, test: impl FnOnce(Scenario) -> F + 'static) {
    struct Printing(Rc<Cell<Option<Trace>>>);
    impl Drop for Printing {
        fn drop(&mut self) {
            self.0.take().iter().for_each(|trace| println!("{}", trace.take().0.join("\n")));
        }
    }
    let printing = Printing(Rc::default());
    let kept = printing.0.clone();
    with_table_of(plan, |scenario| async move {
        let _listening = scenario.trace.listen(Level::INFO);
        kept.set(Some(scenario.trace.clone()));
        test(scenario).await;
    });
}

async fn await_serving(Scenario { env, machines, .. }: &Scenario) {
    while machines.all.iter().any(|machine| machine.door(0).is_none()) {
        env.sleep(STEP / 10).await;
    }
}

/// What went wrong in a case.
fn problems_of(case: Case) -> Vec<String> {
    let problems = Rc::new(RefCell::new(Vec::new()));
    let (found, mut plan) = (problems.clone(), small_plan(case.seed, without_cache));
    plan.settings.scrub_rate = (!case.scrubs).then_some(0);
    println!("{case:?}");
    logged(plan, move |scenario| async move {
        let (Scenario { env, machines, .. }, mut random) = (&scenario, Random::new(case.seed, 50));
        env.sleep(Duration::from_secs(5)).await;
        fill(&machines.all[0], "t", case.mode, ROWS).await;
        env.sleep(Duration::from_secs(2)).await;
        ask(&mut session(&machines.all[0]), "VACUUM").await.unwrap();
        env.sleep(Duration::from_millis(3000 + random.below(10_000))).await;
        let (first, mut flipped) = (random.below(3) as usize, Vec::new());
        for victim in (0..case.victims).rev().map(|next| &machines.all[(first + next) % 3]) {
            let files = targets(victim, case);
            if case.damage != Damage::Running {
                machines.stop(victim, random.one_in(2));
            }
            flipped.extend(flip(victim, files, case, &mut random));
            scenario.trace.note(format!("bits are flipped on n{}", victim.id));
            machines.start(victim).unwrap();
        }
        await_serving(&scenario).await;
        let (stop, victim) = (Cell::new(false), &machines.all[first]);
        let watching = async {
            let is_rebuilt = is_rebuilt(&scenario, &flipped).await;
            stop.set(true);
            is_rebuilt
        };
        if !futures_lite::future::zip(watching, work(&scenario, case, &stop, &found)).await.0 {
            return found.borrow_mut().push(format!("not rebuilt: {:?}", shard(victim).status().troubles));
        }
        assert_replicas_agree(&scenario).await;
        // The new tree must also be the one that a restart finds, with all that the log has after it.
        machines.stop(victim, true);
        machines.start(victim).unwrap();
        await_serving(&scenario).await;
        assert_replicas_agree(&scenario).await;
    });
    problems.take()
}

#[test]
fn bit_flips_in_one_replica_of_three_are_repaired_unnoticed() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().expect("a number"));
    let first = number("DISTDB_REPAIR_FIRST", 0);
    let cases = (first..first + number("DISTDB_REPAIR_CASES", 12)).map(Case::of);
    let failed: Vec<_> = cases.filter_map(|case| Some((case, problems_of(case).into_iter().next()?))).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn damage_that_nothing_reads_is_caught_without_the_scrub_and_repaired_with_it() {
    let idle = Case { has_clients: false, ..Case::of(0) };
    assert!(problems_of(Case { scrubs: false, ..idle })[0].starts_with("not rebuilt"));
    assert_eq!(problems_of(idle), [""; 0]);
}

/// The control for client errors. It also shows that the last copies are kept: each still has its files.
#[test]
fn damage_in_every_replica_is_caught() {
    for seed in 0..3 {
        let found = problems_of(Case { victims: 3, ..Case::of(seed) });
        assert!(found.iter().any(|problem| problem.contains("XX001")), "{found:#?}");
        assert!(!found.iter().any(|problem| problem.starts_with("wrong answer: SELECT length")), "{found:#?}");
        assert!(found.last().is_some_and(|problem| problem.starts_with("not rebuilt")), "{found:#?}");
    }
}

#[test]
fn two_damaged_replicas_are_rebuilt_from_the_third() {
    for seed in [0, 1, 2, 8] {
        let found = problems_of(Case { victims: 2, has_clients: false, ..Case::of(seed) });
        assert_eq!(found, [""; 0], "seed {seed}");
    }
}

/// Inserts into a table until a statement fails, or `count` have succeeded.
async fn insert_more(machine: &Machine, table: &str, rows: &mut u64, count: u64) -> distdb::Result<()> {
    for _ in 0..count {
        let text = format!("INSERT INTO {table} VALUES ({}, 0, repeat(md5('{rows}'), 300))", *rows + 1);
        ask(&mut session(machine), &text).await?;
        *rows += 1;
    }
    Ok(())
}

#[test]
fn full_disks_refuse_writes_by_name_serve_reads_and_recover_without_a_restart() {
    let adjust: Adjust = |options| options.log.segment_bytes = 1 << 20;
    logged(small_plan(1, adjust), |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        let (sound, mut rows) = (&machines.all[0], [10; 3]);
        let fill_disk =
            |at: usize| machines.all[at].set_disk_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
        env.sleep(BALANCED).await;
        for mode in MODES {
            fill(sound, &format!("t_{mode}"), mode, 10).await;
        }
        fill_disk(2);
        for (mode, rows) in MODES.iter().zip(&mut rows) {
            insert_more(sound, &format!("t_{mode}"), rows, 80).await.unwrap();
        }
        let check = safe_to_stop(sound).await;
        assert!(!check.safe_to_stop && check.reasons[0].starts_with("the disk of n3 is full"), "{check:?}");
        assert!(safe_to_stop(&machines.all[2]).await.safe_to_stop);

        fill_disk(1);
        for (mode, rows) in MODES.iter().zip(&mut rows).filter(|(mode, _)| **mode != "leader") {
            let refusal = insert_more(sound, &format!("t_{mode}"), rows, 1000).await.unwrap_err();
            assert!(refusal.state() == SqlState::DISK_FULL && refusal.message().contains("n2"), "{mode}: {refusal:?}");
        }
        env.sleep(BALANCED).await;
        for (machine, (mode, rows)) in machines.all.iter().flat_map(|it| MODES.iter().zip(rows).map(move |of| (it, of)))
        {
            let last = ask(&mut session(machine), &format!("SELECT n FROM t_{mode} WHERE k = {rows}")).await;
            assert_eq!(last.unwrap(), "Int4(0)\nSELECT 1", "{mode}");
            let count = ask(&mut session(machine), &format!("SELECT count(*) FROM t_{mode}")).await;
            assert_eq!(count.unwrap(), format!("Int8({rows})\nSELECT 1"), "{mode}");
        }

        machines.all.iter().for_each(|machine| machine.set_disk_faults(Faults::default()));
        env.sleep(BALANCED).await;
        assert_replicas_agree(&scenario).await;
        assert!(safe_to_stop(sound).await.safe_to_stop);
        machines.stop(sound, true);
        env.sleep(BALANCED).await;
        for (mode, rows) in MODES.iter().zip(&mut rows) {
            insert_more(&machines.all[1], &format!("t_{mode}"), rows, 5).await.unwrap();
        }
        assert!(safe_to_stop(&machines.all[1]).await.reasons[0].starts_with("n1 does not answer"));
    });
}
