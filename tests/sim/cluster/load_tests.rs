//! Bulk loads in a cluster, whose SSTables travel in the log: what they cost, and that they outlast faults.

use super::{
    commit_tests::{Told, ask_until_answered, seeds, small, strike, with_faults},
    cost::{Shape, with_meter_of},
    machines::Door,
    statement_tests::{BALANCED, ask, session, shard},
    tests::{led, with_table_of},
    *,
};
use distdb::{
    coordinator::{Session, Startup},
    error::{Effect, Result},
    shard::Options,
    txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::RefCell, ops::Range};
use tracing::Level;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS loads (k INT PRIMARY KEY, batch INT, v TEXT)";
/// Rows of a load in the workload: enough for several SSTables on each tablet.
const ROWS: u64 = 400;

fn lines(keys: Range<u64>) -> String {
    keys.map(|key| format!("{key}\t{}\t{}\n", key / ROWS, "v".repeat(100))).collect()
}

pub(super) async fn begin_copy(session: &mut Session, table: &str) -> Result<()> {
    let mut script = session.parse_script(&format!("COPY {table} FROM STDIN")).await?;
    let statement = session.next_statement(&mut script).await?.expect("it is a statement");
    session.start_simple(&statement, script.statements()).await.map(drop)
}

async fn end_copy(session: &mut Session, keys: Range<u64>) -> Result<()> {
    session.copy_data(lines(keys).as_bytes()).await?;
    session.copy_done().await?;
    session.end_batch().await
}

pub(super) async fn copy(session: &mut Session, keys: Range<u64>) -> Result<()> {
    begin_copy(session, "loads").await?;
    end_copy(session, keys).await
}

/// The rows, as the first answer of a machine has them.
async fn count(scenario: &Scenario, machine: &Machine) -> i64 {
    ask_until_answered(scenario, machine, "SELECT count(*) FROM loads").await[0][0]
}

fn tiny_sstables(options: &mut Options) {
    options.replication.iter_mut().for_each(|replication| replication.lsm.table_bytes = 1 << 10);
}

/// Followers may then be behind by all files of a load.
fn tiny_sstables_in_ample_memory(options: &mut Options) {
    tiny_sstables(options);
    options.replication.iter_mut().for_each(|replication| replication.lsm.memtables_max = 1000);
}

/// The bytes that a node's log takes for each row of a COPY and of a CREATE INDEX.
fn logged_bytes_per_row() -> [u64; 2] {
    const MANY: u64 = 3000;
    let measured = Rc::new(Cell::new([0; 2]));
    let result = measured.clone();
    with_meter_of(small(1), Shape::Cluster { nodes: 3, cores: 1 }, move |meter| async move {
        meter.setup(&[CREATE]).await;
        let logged = || meter.shards().map(|shard| shard.tablets().log().end().0).sum::<u64>() / 3;
        let (mut session, start) = (meter.session(0, 0), logged());
        let cost = meter.measure(1, async { copy(&mut session, 0..MANY).await.unwrap() }).await;
        println!("{cost:?}");
        let copied = logged();
        ask(&mut session, "CREATE INDEX ON loads (v)").await.unwrap();
        measured.set([(copied - start) / MANY, (logged() - copied) / MANY]);
        let found = ask(&mut session, "SELECT count(*) FROM loads WHERE v = repeat('v', 100)").await;
        assert_eq!(found.unwrap(), "Int8(3000)\nSELECT 1");
    });
    result.get()
}

#[test]
fn the_log_carries_compressed_sstables() {
    // Logged row by row, each would take more than its value of 100 bytes.
    let logged = logged_bytes_per_row();
    assert!(logged.iter().all(|bytes| (1..80).contains(bytes)), "{logged:?}");
}

/// Loads rows, kills the first machine, and counts on the next one.
fn rows_after_a_failover(adjust: Adjust) -> i64 {
    let rows = Rc::new(Cell::new(0));
    let result = rows.clone();
    // The followers need several slow syncs for each file, and are far behind at the commit.
    with_table_of(Plan { adjust, sync_latency: Duration::from_millis(20), ..small(1) }, async move |scenario| {
        let Scenario { env, machines, .. } = &scenario;
        let first = &machines.all[0];
        ask(&mut session(first), CREATE).await.unwrap();
        env.sleep(BALANCED).await;
        assert!(!led(first).is_empty());
        copy(&mut session(first), 0..6000).await.unwrap();
        machines.stop(first, true);
        rows.set(count(&scenario, &machines.all[1]).await);
    });
    result.get()
}

#[test]
fn a_new_leader_has_all_rows_of_an_acknowledged_load() {
    assert_eq!(rows_after_a_failover(tiny_sstables_in_ample_memory), 6000);
    // The controls.
    assert!(rows_after_a_failover(|options| options.transactions.broken = Some(Broken::UnshippedSstables)) < 6000);
    let serves_early: Adjust = |options| {
        tiny_sstables_in_ample_memory(options);
        options.transactions.broken = Some(Broken::ServesBeforeIngestion);
    };
    assert!(rows_after_a_failover(serves_early) < 6000);
}

/// Counts the rows that one machine has.
async fn count_led_by(scenario: &Scenario, leader: &Machine) -> i64 {
    lead_all(scenario, leader).await;
    count(scenario, leader).await
}

/// Makes the other machines give up their tablets to one.
pub(super) async fn lead_all(scenario: &Scenario, leader: &Machine) {
    loop {
        // Again each time: a split may have made new replicas.
        for machine in &scenario.machines.all {
            let replicas = shard(machine).tablets().raft().unwrap().all();
            replicas.iter().for_each(|replica| replica.must_yield.set(machine.id != leader.id));
        }
        if scenario.machines.all.iter().all(|machine| machine.id == leader.id || led(machine).is_empty()) {
            break;
        }
        scenario.env.sleep(Duration::from_millis(100)).await;
    }
}

/// The most memory that the memtables of the slowest follower take during some loads.
fn peak_of_a_slow_follower(adjust: Adjust) -> u64 {
    const LOADS: u64 = 8;
    let peak = Rc::new(Cell::new(0));
    let result = peak.clone();
    with_table_of(Plan { adjust, sync_latency: Duration::from_millis(20), ..small(1) }, async move |scenario| {
        let Scenario { env, machines, .. } = &scenario;
        let (fast, slow, session) = (&machines.all[0], &machines.all[2], &mut session(&machines.all[0]));
        ask(session, CREATE).await.unwrap();
        count_led_by(&scenario, fast).await;
        for load in 0..LOADS {
            copy(session, load * 1000..(load + 1) * 1000).await.unwrap();
            env.sleep(Duration::from_millis(100)).await;
            peak.set(peak.get().max(shard(slow).tablets().tree_statistics().memtable_bytes));
        }
        assert_eq!(count_led_by(&scenario, slow).await, LOADS as i64 * 1000);
    });
    result.get()
}

#[test]
fn a_follower_with_a_slow_disk_takes_no_more_sstables_than_it_has_memory_for() {
    let control: Adjust = |options| {
        tiny_sstables(options);
        options.transactions.broken = Some(Broken::UnboundedIngestion);
    };
    let (bounded, unbounded) = (peak_of_a_slow_follower(tiny_sstables), peak_of_a_slow_follower(control));
    println!("{bounded} bytes, against {unbounded}");
    assert!(3 * bounded < 2 * unbounded, "{bounded} {unbounded}");
}

#[test]
fn a_replica_that_was_down_gets_a_load_from_the_log_or_in_a_snapshot() {
    let truncates: Adjust = |options| {
        options.replication.iter_mut().for_each(|replication| replication.kept_bytes_max = 16 << 10);
    };
    for (adjust, needs_snapshot) in [((|_| {}) as Adjust, false), (truncates, true)] {
        with_table_of(Plan { adjust, ..small(1) }, async move |scenario| {
            let Scenario { env, machines, trace, .. } = &scenario;
            let (first, down, _listening) = (&machines.all[0], &machines.all[2], trace.listen(Level::INFO));
            ask(&mut session(first), CREATE).await.unwrap();
            machines.stop(down, true);
            count(&scenario, first).await;
            copy(&mut session(first), 0..3000).await.unwrap();
            env.sleep(Duration::from_secs(10)).await;
            machines.start(down).unwrap();
            env.sleep(Duration::from_secs(10)).await;
            assert_eq!(count_led_by(&scenario, down).await, 3000);
            let has_snapshot = trace.take().0.iter().any(|line| line.contains("takes its state from a snapshot"));
            assert_eq!(has_snapshot, needs_snapshot);
        });
    }
}

#[test]
fn followers_drop_the_sstables_of_loads_that_were_rolled_back() {
    with_table_of(small(1), async |Scenario { env, machines, .. }| {
        let session = &mut session(&machines.all[0]);
        // On one tablet, so that its commit has no prepare.
        ask(session, &format!("{CREATE} PARTITION BY RANGE (k)")).await.unwrap();
        env.sleep(BALANCED).await;
        let entries = || machines.all.iter().map(|machine| shard(machine).tablets().tree_statistics().entries);
        for end in ["ROLLBACK", "COMMIT"] {
            ask(session, "BEGIN; SAVEPOINT empty").await.unwrap();
            copy(session, 0..2000).await.unwrap();
            env.sleep(Duration::from_secs(1)).await;
            assert!(entries().all(|entries| entries >= 2000));
            ask(session, &format!("ROLLBACK TO empty; {end}")).await.unwrap();
            env.sleep(Duration::from_secs(25)).await;
            assert!(entries().all(|entries| entries < 500), "{end}: {:?}", Vec::from_iter(entries()));
        }
    });
}

/// The rows of a COPY during which all tablets are handed to the last machine.
fn rows_after_a_handover(adjust: Adjust) -> i64 {
    let rows = Rc::new(Cell::new(0));
    let result = rows.clone();
    with_table_of(Plan { adjust, ..small(1) }, async move |scenario| {
        let (all, session) = (&scenario.machines.all, &mut session(&scenario.machines.all[0]));
        ask(session, CREATE).await.unwrap();
        scenario.env.sleep(BALANCED).await;
        begin_copy(session, "loads").await.unwrap();
        session.copy_data(lines(0..7500).as_bytes()).await.unwrap();
        scenario.env.sleep(Duration::from_secs(1)).await;
        assert!(led(&all[0]).iter().any(|(_, transactions)| transactions.statistics().buffered_bytes > 0));
        assert_eq!(count_led_by(&scenario, &all[2]).await, 0);
        end_copy(session, 7500..8000).await.unwrap();
        rows.set(count(&scenario, &all[2]).await);
    });
    result.get()
}

#[test]
fn a_running_load_outlasts_a_handover() {
    assert_eq!(rows_after_a_handover(|options| options.transactions.load_bytes_max = 1 << 20), 8000);
    let forgets: Adjust = |options| {
        options.transactions.load_bytes_max = 1 << 20;
        options.transactions.broken = Some(Broken::ForgottenLoads);
    };
    assert!(rows_after_a_handover(forgets) < 8000);
}

/// Loads keys while a rival deletes them, and has the table scanned and compacted afterwards.
async fn copy_over_deletes(door: &Door, session: &mut Session, keys: Range<u64>, step: u64) -> Result<()> {
    let (rival, (first, last)) = (&mut door.coordinator.open_session(startup())?, (keys.start, keys.end - 1));
    ask(rival, &format!("INSERT INTO loads SELECT g, -1, 'old' FROM generate_series({first}, {last}, {step}) g"))
        .await?;
    ask(rival, &format!("BEGIN; DELETE FROM loads WHERE k BETWEEN {first} AND {last}")).await?;
    let committing = async {
        door.env.sleep(Duration::from_millis(step)).await;
        ask(rival, "COMMIT").await
    };
    zip(copy(session, keys), committing).await.0?;
    ask(session, &format!("SELECT k FROM loads WHERE k >= {first} ORDER BY k LIMIT 1")).await?;
    ask(rival, "VACUUM loads").await.map(drop)
}

fn startup() -> Startup {
    Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() }
}

/// Loads one batch after the other through any node. Some are rolled back, some are followed by an update and a new index, and some
/// meet deletes.
async fn load_batches(mut client: Client, told: Rc<RefCell<Vec<Told>>>, is_over: Rc<Cell<bool>>) {
    while !is_over.get() {
        client.env.sleep(Duration::from_millis(client.random.below(600))).await;
        let Some(door) = client.any_door() else { continue };
        let (batch, choice) = (told.borrow().len(), client.random.below(8));
        let step = 1 + client.random.below(100);
        told.borrow_mut().push(Told::Unknown);
        let (keys, answers) = (batch as u64 * ROWS..(batch as u64 + 1) * ROWS, told.clone());
        let env = door.env.clone();
        let loading = async move {
            let loaded = async {
                let session = &mut door.coordinator.open_session(startup())?;
                if choice > 4 {
                    ask(session, "BEGIN ISOLATION LEVEL READ COMMITTED").await?;
                    copy_over_deletes(&door, session, keys, step).await?;
                    return ask(session, "COMMIT").await;
                }
                ask(session, "BEGIN; SAVEPOINT empty").await?;
                copy(session, keys.clone()).await?;
                match choice {
                    0 => return ask(session, "ROLLBACK").await,
                    1 => {
                        ask(session, "ROLLBACK TO empty").await?;
                        copy(session, keys).await?;
                    }
                    2 => _ = ask(session, &format!("UPDATE loads SET v = 'w' WHERE batch = {batch}")).await?,
                    3 => {
                        _ = ask(session, "DROP INDEX IF EXISTS by_batch; CREATE INDEX by_batch ON loads (batch)")
                            .await?
                    }
                    _ => {}
                }
                ask(session, "COMMIT").await
            };
            let answer = match loaded.await {
                Ok(tag) if tag == "COMMIT" => Told::Done,
                Err(error) if error.effect() == Effect::Unknown => Told::Unknown,
                _ => Told::NotDone,
            };
            answers.borrow_mut()[batch] = answer;
        };
        env.spawn(TaskClass::Query, loading).detach();
    }
}

/// Runs loads under faults. Then every replica must have each batch wholly or not at all, as its client was told.
fn violations(plan: Plan) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_table_of(plan, async move |scenario| {
        let (told, is_over) = (Rc::new(RefCell::new(Vec::new())), Rc::new(Cell::new(false)));
        assert!(scenario.within(START_MAX, &[CREATE.into()], "a new cluster").await);
        let loading = load_batches(scenario.client(1), told.clone(), is_over.clone());
        let loading = scenario.env.spawn(TaskClass::Query, loading);
        strike(&scenario, "loads", &is_over).await;
        loading.await;
        for machine in &scenario.machines.all {
            count_led_by(&scenario, machine).await;
            let before = told.borrow().clone();
            // An update that follows a load in its transaction has changed all its rows.
            let updated = "SELECT batch, count(*) FROM loads WHERE v = 'w' GROUP BY batch";
            let updated = ask_until_answered(&scenario, machine, updated).await;
            let partly = updated.iter().filter(|row| row[1] != ROWS as i64);
            found.borrow_mut().extend(partly.map(|row| format!("batch {} has {} updated rows", row[0], row[1])));
            for condition in ["k >= 0", "batch BETWEEN 0 AND 1000"] {
                let query = format!("SELECT batch, count(*) FROM loads WHERE {condition} GROUP BY batch");
                let counts = ask_until_answered(&scenario, machine, &query).await;
                found.borrow_mut().extend(Told::compare(&before, &counts, ROWS as i64));
            }
        }
        verify::check(&scenario.machines).await;
        let done = told.borrow().iter().filter(|told| **told == Told::Done).count();
        println!("seed {}: {done} of {} loads", scenario.plan.seed, told.borrow().len());
        // Long runs meet seeds whose faults let no load through.
        assert!(done > 0 || scenario.plan.seed >= 1000);
        found.borrow_mut().extend(scenario.trace.take().1);
    });
    result.take()
}

#[test]
fn loads_are_whole_and_durable_under_faults() {
    for seed in seeds(0..4) {
        let found = violations(Plan { adjust: tiny_sstables, haste: 2, ..with_faults(seed) });
        assert!(found.is_empty(), "seed {seed}: {found:#?}");
    }
}

#[test]
fn sstables_that_only_the_leader_has_are_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::UnshippedSstables);
    assert!(!violations(Plan { adjust, faults: 2, kinds: &[Fault::ProcessKilled], ..small(0) }).is_empty());
}

#[test]
fn bulks_below_the_deletes_of_their_keys_are_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::EarlyBulkVersions);
    assert!(!violations(Plan { adjust, faults: 2, kinds: &[Fault::ProcessKilled], ..small(0) }).is_empty());
}
