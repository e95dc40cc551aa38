//! The shortcuts of transactions in a cluster: the calls that they save, and that they keep transactions whole under faults.

use super::{
    cost::{Cost, Shape, with_meter_of},
    statement_tests::{BALANCED, ask, session, shard},
    tests::{adjust_raft, key_in, led, plan, with_table_of},
    workload::{number, read},
    *,
};
use distdb::{
    base::{
        ids::{TabletId, TransactionId},
        limits::ABORTED_REMEMBERED_MAX,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{SYSTEM_PREFIX, system_tablet},
    cluster::{Change, Settings},
    coordinator::{PartitionAction, TableName},
    rpc::calls,
    sql::modify::Layout,
    txn::{Broken, Expected, Outcome, ReadView},
};
use std::{cell::RefCell, collections::BTreeSet, ops::Range};

/// Three nodes of one core and one tablet each.
pub(super) fn small(seed: u64) -> Plan {
    Plan { settings: Settings { tablets_per_core: 1, ..Settings::default() }, ..plan(seed) }
}

/// The rows of integers that a machine answers a query with, as soon as it does.
pub(super) async fn ask_until_answered(scenario: &Scenario, machine: &Machine, query: &str) -> Vec<Vec<i64>> {
    let mut client = scenario.client(200);
    client.only = Some(machine.id);
    let rows = read(&mut client, query).await;
    rows.iter().map(|row| (0..row.len()).map(|column| number(row, column)).collect()).collect()
}

/// The seeds of a workload under faults: these, or those that `DISTDB_SEEDS=100..200` names.
pub(super) fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(seeds) = std::env::var("DISTDB_SEEDS") else { return usual };
    let (first, end) = seeds.split_once("..").expect("DISTDB_SEEDS is a range");
    first.parse().expect("a number")..end.parse().expect("a number")
}

/// Three nodes under eight faults. With an odd seed, tablets and partitions are split, merged and moved meanwhile.
pub(super) fn with_faults(seed: u64) -> Plan {
    Plan { faults: 8, errands: Vec::new(), restarts: Vec::new(), repartitions: seed % 2 == 1, ..small(seed) }
}

/// Splits, merges or rebalances the partitions of a table now and then. Many attempts are refused.
pub(super) async fn repartition(env: Env, machines: Rc<Machines>, table: &'static str, mut random: Random) {
    loop {
        env.sleep(Duration::from_millis(random.below(2000))).await;
        let Some(door) = machines.all[random.below(machines.all.len() as u64) as usize].door(0) else { continue };
        let pid = random.below(2) as usize;
        let action = match random.below(5) {
            0..2 => PartitionAction::Split { pid, key: None },
            2..4 => PartitionAction::Merge { pids: [pid, pid + 1] },
            _ => PartitionAction::Rebalance,
        };
        let coordinator = door.coordinator.clone();
        let acting = async move { drop(coordinator.partitions().run(&TableName::table(table), action, false).await) };
        door.env.spawn(TaskClass::Query, acting).detach();
    }
}

/// Runs the plan's faults and its changes of a table's partitions, stops the clients, and waits until every node serves again.
pub(super) async fn strike(scenario: &Scenario, table: &'static str, is_over: &Cell<bool>) {
    let Scenario { env, machines, plan, .. } = scenario;
    let reshaping = plan.repartitions.then(|| {
        let tablets = faults::reshape(env.clone(), machines.clone(), Random::new(plan.seed, 3));
        let partitions = repartition(env.clone(), machines.clone(), table, Random::new(plan.seed, 15));
        [env.spawn(TaskClass::Query, tablets), env.spawn(TaskClass::Query, partitions)]
    });
    scenario.strike().await;
    for task in reshaping.into_iter().flatten() {
        task.cancel().await;
    }
    is_over.set(true);
    let probe = ["SELECT count(*) FROM late".to_string()];
    assert!(scenario.within(HEALED_MAX, &probe, "after all has healed, everything").await);
}

/// What a client was told of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Done,
    NotDone,
    Unknown,
}

impl Told {
    /// The violations among numbered batches of `size` rows, given each number that is there with its count of rows.
    pub fn compare(told: &[Told], counts: &[Vec<i64>], size: i64) -> Vec<String> {
        let check = |(batch, told): (usize, &Told)| {
            let rows = counts.iter().find(|row| row[0] == batch as i64).map_or(0, |row| row[1]);
            let is_allowed = (rows == size && *told != Told::NotDone) || (rows == 0 && *told != Told::Done);
            (!is_allowed).then(|| format!("batch {batch} has {rows} of {size} rows, and its client was told {told:?}"))
        };
        told.iter().enumerate().filter_map(check).collect()
    }
}

const CREATE: &str = "CREATE TABLE IF NOT EXISTS parts (k INT PRIMARY KEY, batch INT)";
const BATCH_ROWS: u64 = 5;

/// Inserts a batch in one statement, which commits in one round.
fn at_once(batch: u64) -> String {
    insert_of(batch, BATCH_ROWS)
}

fn insert_of(batch: u64, size: u64) -> String {
    let rows: Vec<String> = (0..size).map(|row| format!("({}, {batch})", batch * size + row)).collect();
    format!("INSERT INTO parts VALUES {}", rows.join(", "))
}

/// The same in an explicit transaction.
fn in_transaction(batch: u64) -> String {
    format!("BEGIN; {}; COMMIT", at_once(batch))
}

/// The mean cost of a script from the first core, and the mean number of tablets that it writes to.
fn cost(plan: Plan, nodes: u32, script: fn(u64) -> String) -> (Cost, f64) {
    let measured = Rc::new(Cell::new((Cost::default(), 0.0)));
    let result = measured.clone();
    with_meter_of(plan, Shape::Cluster { nodes, cores: 1 }, move |meter| async move {
        meter.setup(&[CREATE]).await;
        let mut session = meter.session(0, 0);
        meter.statements(&mut session, 20, script).await;
        let cost = meter.statements(&mut session, 100, |batch| script(20 + batch)).await;
        assert_eq!(ask(&mut session, "SELECT count(*) FROM parts").await.unwrap(), "Int8(600)\nSELECT 1");
        let first = &meter.scenario.machines.all[0];
        let written = BTreeSet::from_iter((100..600).map(|k| (k / 5, tablet_of_row(first, "parts", k))));
        measured.set((cost, written.len() as f64 / 100.0));
    });
    println!("{:?}", result.get());
    result.get()
}

#[test]
fn a_statement_that_writes_to_several_tablets_commits_in_one_round() {
    let (cost, tablets) = cost(small(1), 3, at_once);
    // Each tablet has one call instead of three, and its followers answer appends only.
    assert!(tablets > 2.0 && cost.calls - cost.oracle_calls < 1.4 * tablets, "{tablets} tablets: {cost:?}");
    assert!(cost.control_messages <= 1.1 * cost.entry_messages, "{cost:?}");
}

#[test]
fn a_core_that_leads_all_participants_commits_with_one_call() {
    let (cost, tablets) = cost(plan(1), 1, in_transaction);
    // A write to each tablet, and then one call instead of two to each.
    assert!(tablets > 2.0 && cost.calls - cost.oracle_calls < tablets + 1.5, "{tablets} tablets: {cost:?}");
    assert!(cost.syncs < 1.2, "{cost:?}");
}

#[test]
fn participants_on_one_core_share_their_calls() {
    let (cost, tablets) = cost(plan(1), 3, in_transaction);
    // Alone, each would take a write, a prepare and a commit.
    assert!(cost.calls - cost.oracle_calls < 3.0 * tablets - 1.5, "{tablets} tablets: {cost:?}");
}

/// The tablet of a row of a table with two columns.
fn tablet_of_row(machine: &Machine, table: &str, k: i32) -> Option<TabletId> {
    let catalog = shard(machine).catalog();
    let table = catalog.tables().find(|it| it.name == table).expect("it was made");
    let layout = Layout::new(table, catalog.keyspace(table.keyspace).expect("it has one"));
    catalog.tablet_of_key(&layout.row_key(&[Value::Int4(k), Value::Null], 0).expect("it is short"))
}

/// Whether a machine leads that tablet.
pub(super) fn leads_row(machine: &Machine, table: &str, k: i32) -> bool {
    let tablet = tablet_of_row(machine, table, k);
    led(machine).iter().any(|(led, _)| Some(*led) == tablet)
}

/// The leader is cut off from its followers before the later statements, so that no barrier could pass.
#[test]
fn later_statements_need_no_barrier_on_a_leader_that_has_committed_since() {
    with_table_of(small(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let first = &machines.all[0];
        let (mut writer, mut other) = (session(first), session(first));
        ask(&mut writer, CREATE).await.unwrap();
        ask(&mut writer, "INSERT INTO parts SELECT generate_series(1, 90), 0").await.unwrap();
        let (near, far): (Vec<i32>, Vec<i32>) = (1..=45).partition(|k| leads_row(first, "parts", *k));
        let update = |k: i32| format!("UPDATE parts SET batch = batch + 1 WHERE k = {k}");
        let later = format!("{}; SELECT batch FROM parts WHERE k = {}", update(near[0]), near[1]);
        for (between, is_confirmed) in [("UPDATE parts SET batch = 1 WHERE k > 45", true), ("SELECT 1", false)] {
            ask(&mut writer, &format!("BEGIN; {}", update(far[0]))).await.unwrap();
            ask(&mut other, between).await.unwrap();
            for follower in &machines.all[1..] {
                machines.simulation.cut(first.address, follower.address);
            }
            assert_eq!(ask(&mut writer, &later).await.is_ok(), is_confirmed, "after {between}");
            machines.simulation.mend_all();
            ask(&mut writer, "ROLLBACK").await.unwrap();
        }
    });
}

/// Whether a deposed leader answers a read and a later write of a transaction that began after its deposition.
fn deposed_leader_answers(adjust: Adjust) -> [bool; 2] {
    let answers = Rc::new(Cell::new([false; 2]));
    let result = answers.clone();
    with_table_of(Plan { adjust, ..small(1) }, async move |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (deposed, shard) = (&machines.all[0], shard(&machines.all[0]));
        ask(&mut session(deposed), "INSERT INTO late SELECT generate_series(1, 24)").await.unwrap();
        let (tablet, _) = led(deposed).pop().expect("it leads one");
        for other in &machines.all[1..] {
            machines.simulation.cut(deposed.address, other.address);
            machines.simulation.cut(other.address, deposed.address);
        }
        env.sleep(Duration::from_secs(10)).await;
        ask(&mut session(&machines.all[1]), "DELETE FROM late").await.unwrap();
        let (begun, snapshot, key) =
            (shard.kv().begin_transaction(), shard.begin_snapshot(), late_key(deposed, tablet));
        let (transaction, snapshot, router) = (begun.id(), snapshot.timestamp(), shard.router());
        let view = ReadView { transaction: Some(transaction), ..ReadView::at(snapshot) };
        let reads = router.call(tablet, calls::Get { view, key: key.clone() }).await.is_ok();
        let (writes, tables) = (vec![Write { key, kind: WriteKind::Delete }], Default::default());
        let write = calls::BufferWrites {
            transaction,
            snapshot,
            statement: 2,
            writes,
            tables,
            lock_timeout: None,
            expected: Expected::Nothing,
        };
        answers.set([reads, router.call(tablet, write).await.is_ok()]);
    });
    result.get()
}

fn late_key(machine: &Machine, tablet: TabletId) -> Vec<u8> {
    let catalog = shard(machine).catalog();
    key_in(&catalog, catalog.tables().find(|table| table.name == "late").expect("it was made"), tablet, &[1])
}

#[test]
fn a_deposed_leader_is_not_confirmed_for_later_transactions() {
    assert_eq!(deposed_leader_answers(|options| adjust_raft(options, |raft| raft.check_quorum = false)), [false; 2]);
    let control: Adjust = |options| {
        adjust_raft(options, |raft| raft.check_quorum = false);
        options.transactions.broken = Some(Broken::OutdatedConfirmation);
    };
    assert_eq!(deposed_leader_answers(control), [true; 2]);
}

/// Whether writes with their prepare are accepted after the tablet has said that they never will be, and has forgotten the id.
fn late_writes_prepare(adjust: Adjust) -> bool {
    let prepares = Rc::new(Cell::new(false));
    let result = prepares.clone();
    with_table_of(Plan { adjust, ..small(1) }, async move |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let (leader, shard) = (&machines.all[0], shard(&machines.all[0]));
        let (tablet, transactions) = led(leader).pop().expect("it leads one");
        let (begun, snapshot, key) = (shard.kv().begin_transaction(), shard.begin_snapshot(), late_key(leader, tablet));
        let (transaction, snapshot, router) = (begun.id(), snapshot.timestamp(), shard.router());
        assert_eq!(router.call(tablet, calls::GetOutcome { transaction }).await.unwrap(), Outcome::Unknown);
        (1..=ABORTED_REMEMBERED_MAX as u64).for_each(|other| transactions.abort(TransactionId(other)));
        let (writes, tables) = (vec![Write { key, kind: WriteKind::Delete }], Default::default());
        let call = calls::PrepareWrites { transaction, snapshot, writes, tables, participants: vec![tablet] };
        prepares.set(router.call(tablet, call).await.is_ok());
    });
    result.get()
}

/// A new leader of the other participant needs an epoch before it can answer.
#[test]
fn a_large_schema_change_in_doubt_stops_neither_epochs_nor_changes_of_the_topology() {
    let adjust: Adjust = |options| options.transactions.buffer_bytes_max = 256;
    with_table_of(Plan { adjust, ..small(1) }, async move |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let shard = shard(&machines.all[0]);
        let (begun, snapshot) = (shard.kv().begin_transaction(), shard.begin_snapshot());
        let (transaction, system, router) = (begun.id(), system_tablet(&shard.catalog()), shard.router());
        let key = |name: &str| [&SYSTEM_PREFIX[..], name.as_bytes()].concat();
        let write = calls::BufferWrites {
            transaction,
            snapshot: snapshot.timestamp(),
            statement: 1,
            writes: vec![Write { key: key("large"), kind: WriteKind::Put(vec![0; 1000]) }],
            tables: Default::default(),
            lock_timeout: None,
            expected: Expected::Nothing,
        };
        router.call(system, write).await.unwrap();
        let participants = vec![system, TabletId(system.0 + 1000)];
        let at = router.call(system, calls::Prepare { transaction, participants }).await.unwrap();

        // Longer than the oracle's reservation lasts.
        let limit = Duration::from_secs(5);
        let read = router.call(system, calls::Get { view: ReadView::at(at), key: key("other") });
        assert!(env.timeout(limit, read).await.is_none(), "the transaction is not spilled and in doubt");
        env.timeout(limit, shard.control().catch_up()).await.expect("the oracle waits").unwrap();
        let change = Change::Set { name: "replace_after".into(), value: Some(3600) };
        env.timeout(limit, shard.control().change_topology(change)).await.expect("the topology waits").unwrap();
    });
}

#[test]
fn writes_that_come_after_the_question_for_their_outcome_do_not_prepare() {
    assert!(!late_writes_prepare(|_| {}));
    assert!(late_writes_prepare(|options| options.transactions.broken = Some(Broken::LatePrepare)), "the control");
}

async fn insert_batches(
    mut client: Client,
    told: Rc<RefCell<Vec<Told>>>,
    is_over: Rc<Cell<bool>>,
    is_explicit: bool,
    size: u64,
) {
    while !is_over.get() {
        client.env.sleep(Duration::from_millis(client.random.below(100))).await;
        let batch = told.borrow().len();
        told.borrow_mut().push(Told::Unknown);
        let insert = insert_of(batch as u64, size);
        let answer = if is_explicit {
            // Leaders that are lost during the pause make a part of the participants refuse.
            let begun = client.run(&format!("BEGIN; {insert}")).await;
            client.env.sleep(Duration::from_millis(150)).await;
            if begun.is_ok() { client.run("COMMIT").await } else { begun }
        } else if client.random.one_in(2) {
            // One tablet refuses the duplicate while the others prepare.
            client.run(&format!("{insert}, (-1, -1)")).await
        } else {
            client.run(&insert).await
        };
        let answer = match answer {
            Ok(_) => Told::Done,
            Err(Failure::Refused(..)) => Told::NotDone,
            Err(Failure::Unknown(_)) => Told::Unknown,
        };
        told.borrow_mut()[batch] = answer;
        client.disconnect();
    }
}

/// Inserts batches under faults. Each must be there wholly or not at all, as its client was told.
fn violations(plan: Plan, is_explicit: bool, size: u64) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_table_of(Plan { sync_latency: Duration::from_millis(10), ..plan }, async move |scenario| {
        let (told, is_over) = (Rc::new(RefCell::new(Vec::new())), Rc::new(Cell::new(false)));
        let setup = [CREATE.into(), "INSERT INTO parts VALUES (-1, -1)".into()];
        assert!(scenario.within(START_MAX, &setup, "a new cluster").await);
        let insert = |number| insert_batches(scenario.client(number), told.clone(), is_over.clone(), is_explicit, size);
        let clients: Vec<_> = (0..4).map(|number| scenario.env.spawn(TaskClass::Query, insert(number))).collect();
        scenario.env.sleep(Duration::from_secs(1)).await;
        strike(&scenario, "parts", &is_over).await;
        for client in clients {
            client.await;
        }
        let query = "SELECT batch, count(*) FROM parts GROUP BY batch";
        let counts = ask_until_answered(&scenario, &scenario.machines.all[0], query).await;
        println!("seed {}: {} of {} batches", scenario.plan.seed, counts.len() - 1, told.borrow().len());
        assert!(told.borrow().contains(&Told::Done) || scenario.plan.outage_after.is_some());
        found.replace([Told::compare(&told.borrow(), &counts, size as i64), scenario.trace.take().1].concat());
    });
    result.take()
}

/// Each core then leads several participants.
fn with_more_tablets(plan: Plan) -> Plan {
    Plan { settings: Settings { tablets_per_core: 2, ..Settings::default() }, ..plan }
}

fn assert_whole(is_explicit: bool) {
    for seed in seeds(0..2) {
        let found = violations(with_more_tablets(with_faults(seed)), is_explicit, BATCH_ROWS);
        assert!(found.is_empty(), "seed {seed}: {found:#?}");
    }
}

fn assert_caught(is_explicit: bool, control: Adjust) {
    let kinds = &[Fault::PowerLost, Fault::PowerLostEverywhere];
    let broken = |seed| with_more_tablets(Plan { faults: 3, kinds, adjust: control, ..plan(seed) });
    let is_caught =
        |seed| violations(broken(seed), is_explicit, BATCH_ROWS).iter().any(|found| found.starts_with("batch"));
    assert!((0..20).any(is_caught), "the control was not caught");
}

#[test]
fn commits_in_one_round_are_whole_under_faults() {
    assert_whole(false);
}

/// A tablet that gets more than eight of the rows prepares them without locks.
#[test]
fn batches_without_locks_are_whole_under_faults() {
    let kinds = &[Fault::PowerLost, Fault::PowerLostEverywhere, Fault::CutOff];
    for seed in seeds(1..2) {
        let found = violations(Plan { faults: 3, kinds, ..with_faults(seed) }, false, 36);
        assert!(found.is_empty(), "seed {seed}: {found:#?}");
    }
}

#[test]
fn a_prepare_that_names_no_other_participant_is_caught() {
    assert_caught(false, |options| options.transactions.broken = Some(Broken::PreparesAlone));
}

#[test]
fn commits_by_core_are_whole_under_faults() {
    assert_whole(true);
}

#[test]
fn a_core_that_decides_for_others_is_caught() {
    assert_caught(true, |options| options.transactions.broken = Some(Broken::DecidesForOthers));
}
