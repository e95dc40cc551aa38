//! `distdb recover` on the disks of a simulated cluster.

use super::{
    commit_tests::small,
    tests::{with_machines_of, with_table_of},
    workload::number,
    *,
};
use distdb::{
    coordinator::{PartitionAction, TableName},
    env::sim::Faults,
    error::Result,
    node::{
        Progress,
        inspect::Folders,
        recover::{self, Recovery, Report},
    },
    txn::Broken,
};
use std::path::{Path, PathBuf};

const ROWS: i64 = 300;

struct Consenting;

impl recover::Operator for Consenting {
    fn confirm(&self, _: &[String]) -> Result<()> {
        Ok(())
    }

    fn progress(&self, _: &'static str, _: Progress) {}
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

fn directory(survivor: usize) -> PathBuf {
    PathBuf::from(format!("/survivor{survivor}"))
}

/// One disk with the data directories of several.
fn gather(disks: impl IntoIterator<Item = Disk>) -> Disk {
    let all = Disk::new();
    for (survivor, disk) in disks.into_iter().enumerate() {
        all.copy_directory(&directory(survivor), &disk, Path::new("/data"));
    }
    all
}

/// A run of the command, which ends with a power cut.
struct Attempt {
    disk: Disk,
    /// `None` if it was interrupted.
    outcome: Option<Result<Report>>,
    operations: u64,
}

async fn attempt(
    disk: &Disk,
    survivors: usize,
    stop_at_operation: Option<u64>,
    broken: Option<Broken>,
    scenario: &Scenario,
) -> Attempt {
    let node = scenario.machines.simulation.node(disk.copy());
    node.disk().set_faults(Faults { stop_at_operation, ..Faults::default() });
    let directories: Vec<Folders> =
        (0..survivors).map(directory).map(|data| Folders { logs: data.join("wal"), data }).collect();
    let (env, result) = (node.env(), Rc::new(Cell::new(None::<Result<Report>>)));
    let (own, slot) = (env.clone(), result.clone());
    let running = async move {
        let recovery = Recovery { env: &own, operator: &Consenting, broken };
        slot.set(Some(Box::pin(recovery.run(&directories)).await));
    };
    env.spawn(TaskClass::Query, running).detach();
    loop {
        let (outcome, operations) = (result.take(), node.disk().operations());
        if outcome.is_some() || node.is_halted() {
            return Attempt { disk: node.crash(), outcome, operations };
        }
        scenario.env.sleep(Duration::from_millis(10)).await;
    }
}

async fn recovered(scenario: &Scenario, disk: &Disk, survivors: usize, broken: Option<Broken>) -> (Disk, Report) {
    let Attempt { disk, outcome, .. } = attempt(disk, survivors, None, broken, scenario).await;
    (disk, outcome.expect("it does not halt").expect("it recovers"))
}

/// Cuts the power of all machines, and gives the directories of some.
fn disaster(machines: &Machines, survivors: &[usize]) -> Disk {
    machines.all.iter().for_each(|machine| machines.stop(machine, true));
    gather(survivors.iter().map(|it| machines.all[*it].disk()))
}

/// Starts the survivors on their recovered directories. The other members are gone.
fn restart(machines: &Machines, recovered: &Disk, survivors: &[usize]) {
    for machine in machines.all.iter().filter(|machine| machine.takes_part()) {
        machines.stop(machine, true);
        machine.part.set(Part::Gone);
    }
    for (survivor, machine) in survivors.iter().map(|it| &machines.all[*it]).enumerate() {
        let disk = Disk::new();
        disk.copy_directory(Path::new("/data"), recovered, &directory(survivor));
        machine.swap_disk(|_| disk);
        machine.part.set(Part::Member);
        machines.start(machine).expect("it starts");
    }
}

/// Cuts the power of all machines, and makes a cluster of some.
pub(super) async fn recover_machines(scenario: &Scenario, survivors: &[usize]) -> Report {
    let (disk, report) = recovered(scenario, &disaster(&scenario.machines, survivors), survivors.len(), None).await;
    restart(&scenario.machines, &disk, survivors);
    scenario.machines.simulation.mend_all();
    for survivor in survivors {
        sql(scenario, *survivor, "SELECT count(*) FROM late").await;
    }
    report
}

/// Repeats a statement on one machine until it succeeds. Gives its first value, or 0.
async fn sql(scenario: &Scenario, machine: usize, text: &str) -> i64 {
    let (mut client, until) = (scenario.client(700), scenario.env.now() + HEALED_MAX);
    client.only = Some(scenario.machines.all[machine].id);
    loop {
        match client.run(text).await {
            Ok((rows, _)) => return rows.first().map_or(0, |row| number(row, 0)),
            Err(failure) => assert!(scenario.env.now() < until, "{text}: {failure}\n{:#?}", scenario.trace.take().1),
        }
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
}

async fn create(scenario: &Scenario, name: &str, options: &str, rows: i64) {
    sql(scenario, 0, &format!("CREATE TABLE IF NOT EXISTS {name} (k INT PRIMARY KEY, v TEXT) {options}")).await;
    let values = format!("SELECT k, repeat('v', 100) || k FROM generate_series(1, {rows}) k");
    sql(scenario, 0, &format!("INSERT INTO {name} {values} ON CONFLICT DO NOTHING")).await;
}

async fn create_all_modes(scenario: &Scenario, rows: i64) {
    for mode in ["raft", "leader", "multi"] {
        create(scenario, &format!("of_{mode}"), &format!("WITH (replication = '{mode}')"), rows).await;
        sql(scenario, 0, &format!("CREATE INDEX IF NOT EXISTS by_{mode} ON of_{mode} (v)")).await;
        sql(scenario, 0, &format!("DELETE FROM of_{mode} WHERE k = 1")).await;
    }
    scenario.env.sleep(Duration::from_secs(2)).await;
}

async fn assert_all_modes(scenario: &Scenario, machine: usize, rows: i64) {
    for mode in ["raft", "leader", "multi"] {
        assert_eq!(sql(scenario, machine, &format!("SELECT count(*) FROM of_{mode}")).await, rows - 1, "{mode}");
    }
}

pub(super) fn mentions(report: &Report, text: &str) -> bool {
    report.plan.iter().chain(&report.results).any(|line| line.contains(text))
}

fn assert_no_violations(scenario: &Scenario, report: &Report) {
    let (lines, violations, _) = scenario.trace.take();
    let last = lines[lines.len().saturating_sub(40)..].join("\n");
    assert!(violations.is_empty(), "{last}\nseed {}: {violations:#?}\n{report:#?}", scenario.plan.seed);
}

/// Two disks of three share a replica with every Raft quorum, so the usual checkers must find nothing lost. The other modes
/// acknowledge with one replica, and promise that only with all disks.
#[test]
fn a_recovery_after_faults_keeps_all_that_the_survivors_have() {
    let first = variable("DISTDB_RECOVER_FIRST", 0);
    for seed in first..first + variable("DISTDB_RECOVER_SEEDS", 3) {
        let (has_all, tables) =
            (seed % 3 == 2, [Tables::Range, Tables::Ring, Tables::Default][(seed / 2 % 3) as usize]);
        let (multi_clients, errands) = (if has_all { 2 } else { 0 }, vec![Errand::Join]);
        let plan = Plan { seed, tables, multi_clients, errands, migration_clients: 1, faults: 3, haste: 3, ..small(1) };
        with_machines_of(plan, move |scenario| async move {
            let Scenario { env, machines, trace, plan } = &scenario;
            machines.all.iter().for_each(|machine| machines.start(machine).expect("it starts"));
            let workload = Rc::new(Workload::new(env, trace));
            let clients = scenario.start_clients(&workload).await.expect("the cluster starts");
            let moving = env.spawn(TaskClass::Query, repartition::run(env.clone(), machines.clone(), plan.clone()));
            scenario.strike().await;
            assert!(scenario.serves_again().await, "{:#?}", trace.take().1);
            env.sleep(Duration::from_secs(if has_all { 8 } else { 1 })).await;
            moving.cancel().await;

            let survivors = &[2, 0, 1][..2 + usize::from(has_all)];
            let (disk, report) = recovered(&scenario, &disaster(machines, survivors), survivors.len(), None).await;
            assert!(report.faults == 0 && !mentions(&report, "partial:") && !mentions(&report, "lost:"), "{report:#?}");
            restart(machines, &disk, survivors);
            assert!(scenario.serves_again().await, "{:#?}", trace.take().1);
            workload.stop();
            scenario.operator(5).run(u32::from(!has_all), Vec::new(), Rc::default()).await;
            for client in clients {
                client.await;
            }
            scenario.check_final_state(&workload).await;
            assert_no_violations(&scenario, &report);
        });
    }
}

#[test]
fn the_last_node_of_three_becomes_a_cluster_that_grows_and_refuses_the_old_members() {
    with_table_of(Plan { errands: vec![Errand::Join; 2], ..small(1) }, |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        create(&scenario, "single", "WITH (replication_factor = 1)", ROWS).await;
        sql(&scenario, 0, "CREATE SEQUENCE IF NOT EXISTS numbers").await;
        create_all_modes(&scenario, ROWS).await;
        for key in 0..12 {
            sql(&scenario, 0, &format!("INSERT INTO late VALUES ({key}) ON CONFLICT DO NOTHING")).await;
        }
        // The survivor has the last entries now, but does not know that they are committed.
        env.sleep(Duration::from_millis(10)).await;
        machines.stop(&machines.all[2], false);
        let issued = sql(&scenario, 0, "SELECT max(nextval('numbers')) FROM generate_series(1, 500)").await;
        let clock = |machine: usize| statement_tests::shard(&machines.all[machine]).sequencer().now();
        let (last_timestamp, disk) = (clock(0), disaster(machines, &[2]));

        for broken in [Some(Broken::RecoversWithoutLogTail), Some(Broken::RecoversOldSequences), None] {
            let (disk, report) = recovered(&scenario, &disk, 1, broken).await;
            assert!(
                mentions(&report, "lost: table distdb.public.single") && !mentions(&report, "table distdb.public.of_"),
                "{report:#?}"
            );
            restart(machines, &disk, &[2]);
            let is_whole = sql(&scenario, 2, "SELECT count(*) FROM late").await == 12;
            let is_ahead = sql(&scenario, 2, "SELECT nextval('numbers')").await > issued;
            assert_eq!(is_whole && is_ahead, broken.is_none(), "{broken:?}: {report:#?}");
        }
        assert!(clock(2).millis() > last_timestamp.millis() + 1_000_000);
        assert_all_modes(&scenario, 2, ROWS).await;
        assert!((1..ROWS).contains(&sql(&scenario, 2, "SELECT count(*) FROM single").await));

        let old = &machines.all[0];
        old.part.set(Part::Member);
        machines.start(old).expect("it starts");
        env.sleep(Duration::from_secs(5)).await;
        let mut client = scenario.client(701);
        client.only = Some(old.id);
        assert!(client.run("INSERT INTO late VALUES (100)").await.is_err());
        machines.stop(old, true);
        old.part.set(Part::Gone);

        scenario.operator(5).run(2, Vec::new(), Rc::default()).await;
        scenario.operator(6).await_rest().await;
        verify::check(machines).await;
        machines.stop(&machines.all[2], true);
        assert_all_modes(&scenario, 3, ROWS).await;
        assert_eq!(scenario.trace.take().1, Vec::<String>::new());
    });
}

#[test]
fn it_can_be_interrupted_at_any_disk_operation() {
    with_table_of(small(1), |scenario| async move {
        create_all_modes(&scenario, 5).await;
        let disk = disaster(&scenario.machines, &[1, 2]);
        let operations = attempt(&disk, 2, None, None, &scenario).await.operations;
        let stride = (operations / variable("DISTDB_RECOVER_POINTS", 30)).max(1);
        let mut resumed = 0;
        for point in (1..=operations).rev().step_by(stride as usize) {
            let interrupted = attempt(&disk, 2, Some(point), None, &scenario).await.disk;
            let (after, report) = recovered(&scenario, &interrupted, 2, None).await;
            assert!(mentions(&report, "with 12 rows") && report.faults == 0, "at {point}: {report:#?}");
            for (path, _) in disk.files() {
                let root =
                    path.ancestors().find(|it| it.ends_with("wal") || it.parent() == Some(Path::new("/"))).unwrap();
                let kept = root.join(&report.originals).join(path.strip_prefix(root).unwrap());
                assert!(after.read(&kept).or_else(|| after.read(&path)) == disk.read(&path), "at {point}: {path:?}");
            }
            if report.is_resumed {
                resumed += 1;
                restart(&scenario.machines, &after, &[1, 2]);
                assert_all_modes(&scenario, 2, 5).await;
                disaster(&scenario.machines, &[]);
                assert_no_violations(&scenario, &report);
            }
        }
        println!("{operations} operations, {resumed} runs resumed");
        assert!(resumed > 1);
    });
}

/// Tablets with one replica each, from different moments of a move: no row comes twice, and none is missing unless that is reported.
#[test]
fn survivors_from_different_moments_of_a_split_agree() {
    with_table_of(small(1), |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        create(&scenario, "moved", "PARTITION BY RANGE (k) WITH (replication_factor = 1)", 40).await;
        env.sleep(Duration::from_secs(2)).await;
        let door = machines.all[0].door(0).expect("it serves");
        let split = PartitionAction::Split { pid: 0, key: Some("20".into()) };
        door.coordinator.partitions().run(&TableName::table("moved"), split, false).await.unwrap();
        let (mut moments, mut operations) = (Vec::<Vec<Disk>>::new(), 0);
        for _ in 0..4000 {
            let now: u64 = machines.all.iter().map(|machine| machine.disk().operations()).sum();
            if std::mem::replace(&mut operations, now) != now {
                moments.push(machines.all.iter().map(|machine| machine.disk().copy()).collect());
            }
            env.sleep(Duration::from_micros(500)).await;
        }
        disaster(machines, &[]);
        let (mut random, mut listed) = (Random::new(1, 1), 0);
        for round in 0..moments.len() * 2 {
            let is_mixed = round >= moments.len();
            let mut moment = || if is_mixed { random.below(moments.len() as u64) as usize } else { round };
            let disk = gather((0..3usize).map(|machine| moments[moment()][machine].clone()));
            let (_, report) = recovered(&scenario, &disk, 3, None).await;
            let admits_loss = mentions(&report, "lost: table distdb.public.moved") || mentions(&report, "partial:");
            assert!(
                report.faults == 0 && (mentions(&report, "with 40 rows") || is_mixed && admits_loss),
                "{round}: {report:#?}"
            );
            listed += usize::from(mentions(&report, "undecided:") || mentions(&report, "partial:"));
        }
        assert!(listed > 0, "none of {} moments was within the move", moments.len());
    });
}

#[test]
fn a_small_disk_is_refused_and_damaged_replicas_give_what_they_can() {
    with_table_of(small(1), |scenario| async move {
        create(&scenario, "large", "", 1500).await;
        scenario.env.sleep(Duration::from_secs(2)).await;
        scenario.machines.stop(&scenario.machines.all[1], true);
        sql(&scenario, 0, "INSERT INTO large SELECT generate_series(1501, 1520) ON CONFLICT DO NOTHING").await;
        let disk = disaster(&scenario.machines, &[0, 1]);

        let tight = disk.copy();
        tight.set_size(disk.files().iter().map(|(_, bytes)| bytes).sum::<u64>() + (1 << 20));
        let refused = attempt(&tight, 2, None, None, &scenario).await;
        assert_eq!(refused.outcome.unwrap().unwrap_err().state(), SqlState::DISK_FULL);
        assert_eq!(refused.disk.files(), disk.files());

        // The first block of the system tablet has the catalog, so that SSTable is damaged only in the end.
        let system = format!("tablet_{}", distdb::catalog::CLUSTER_SYSTEM_TABLET.0);
        let damage = |of_system: bool| {
            for (path, _) in disk.files().into_iter().filter(|(path, _)| path.starts_with(directory(0))) {
                let is_system = path.to_string_lossy().split(['/', '.']).any(|name| name == system);
                if is_system == of_system && path.extension().is_some_and(|it| it == "table") {
                    disk.flip_bit(&path, 20, 1);
                }
            }
        };
        damage(false);
        let (_, report) = recovered(&scenario, &disk, 2, None).await;
        assert!(mentions(&report, "only its later log entries") && mentions(&report, "with 1520 rows"), "{report:#?}");
        assert!(!mentions(&report, "lost:"), "{report:#?}");

        let (alone, report) = recovered(&scenario, &disk, 1, None).await;
        assert!(mentions(&report, "lost: table distdb.public.large has damaged blocks"), "{report:#?}");
        restart(&scenario.machines, &alone, &[0]);
        let rows = sql(&scenario, 0, "SELECT count(*) FROM large WHERE v = repeat('v', 100) || k").await;
        assert!((750..1500).contains(&rows), "{rows} rows: {report:#?}");
        assert_eq!(sql(&scenario, 0, "SELECT count(*) FROM large WHERE v IS NULL").await, 20);

        damage(true);
        let (_, report) = recovered(&scenario, &disk, 2, None).await;
        assert!(mentions(&report, "with 1520 rows"), "{report:#?}");
    });
}
