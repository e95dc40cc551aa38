//! Readers resume from slots through any node, while clients, schema changes, moves, compactions and faults go on.

use super::{
    DATABASE, create_slot,
    mirror::{Mirror, State},
    order::{self, OrderCheck},
    publication,
};
use crate::cluster::{
    Errand, Fault, HEALED_MAX, Plan, START_MAX, Scenario,
    client::Client,
    commit_tests::{Told, repartition, seeds, strike},
    history_tests::small_plan,
    load_tests::copy,
    statement_tests::{ask, shard},
    tests::with_machines_of,
    trace::Trace,
};
use distdb::{
    base::{generate::Random, ids::DatabaseId},
    coordinator::{
        Startup,
        changes::{ChangeStream, Event, Scope},
    },
    env::TaskClass,
    error::Result,
    kv::slots,
    shard::Shard,
    txn::Broken,
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

const SETUP: [&str; 9] = [
    order::TABLE,
    "CREATE TABLE IF NOT EXISTS loads (k INT PRIMARY KEY, batch INT, v TEXT)",
    "DROP TABLE IF EXISTS late",
    "CREATE TABLE IF NOT EXISTS late (k INT PRIMARY KEY, u INT, v INT) PARTITION BY RANGE (k) WITH (bounds = '{10}')",
    "CREATE UNIQUE INDEX IF NOT EXISTS late_u ON late (u) WITH (placement = 'global')",
    "INSERT INTO late SELECT n, -n, 0 FROM generate_series(1, 20) n ON CONFLICT DO NOTHING",
    "CREATE TABLE IF NOT EXISTS heap (k INT, v INT)",
    "ALTER TABLE heap REPLICA IDENTITY FULL",
    "DROP PUBLICATION IF EXISTS p; CREATE PUBLICATION p FOR ALL TABLES",
];
const FAULTS_OF_ONE_NODE: &[Fault] = &[
    Fault::PowerLost,
    Fault::ProcessKilled,
    Fault::ProcessPaused,
    Fault::ClockJumps,
    Fault::DiskSlow,
    Fault::DiskFull,
    Fault::DiskFails,
];

fn write(random: &mut Random) -> String {
    let (k, other, u) = (random.below(24), random.below(24), random.below(30));
    match random.below(9) {
        0 => format!("DELETE FROM late WHERE k = {k}"),
        1 | 2 => format!("INSERT INTO late VALUES ({k}, {u}, 0)"),
        3 => format!("UPDATE late SET u = NULL WHERE u = {u}; UPDATE late SET u = {u} WHERE k = {k}"),
        4 => format!("UPDATE late SET v = v + 1 WHERE k IN ({k}, {other}); INSERT INTO heap VALUES ({k} % 3, 0)"),
        5 => format!("UPDATE late SET k = {other} WHERE k = {k}"),
        6 => format!("UPDATE heap SET v = 1 - v WHERE k = {k} % 3; DELETE FROM heap WHERE k = {other}"),
        7 => format!("INSERT INTO heap VALUES ({k}, 1)"),
        _ => format!("UPDATE late SET v = v + 1 WHERE k = {k}"),
    }
}

fn change_schema(random: &mut Random) -> String {
    let n = random.below(20);
    match random.below(12) {
        0 => "INSERT INTO heap VALUES (1, 1); TRUNCATE heap; INSERT INTO heap VALUES (2, 2)".into(),
        1 => "TRUNCATE heap".into(),
        2 => format!("ALTER TABLE late DROP COLUMN IF EXISTS c; ALTER TABLE late ADD COLUMN c INT DEFAULT {n}"),
        3 => format!("DELETE FROM late WHERE k = {n}; ALTER TABLE late ALTER v TYPE INT USING v + k % 2"),
        4 => "ALTER TABLE heap ALTER v TYPE INT USING v + k % 2".into(),
        5 => "DROP TABLE IF EXISTS copied; CREATE TABLE copied AS SELECT k, v FROM late".into(),
        6 => "DROP TABLE IF EXISTS copied".into(),
        7 => "VACUUM FULL".into(),
        8 => format!("ALTER TABLE heap SET (replication_factor = {})", 2 + n % 2),
        9 => "DROP INDEX IF EXISTS late_v; CREATE INDEX late_v ON late (v)".into(),
        10 => format!("INSERT INTO heap SELECT k, {n} FROM late"),
        _ => "VACUUM".into(),
    }
}

async fn work(mut client: Client, statement: fn(&mut Random) -> String, pause_millis: u64, is_over: Rc<Cell<bool>>) {
    while !is_over.get() {
        client.env.sleep(Duration::from_millis(client.random.below(pause_millis))).await;
        let text = statement(&mut client.random);
        if client.run(&text).await.is_err() || client.random.one_in(4) {
            client.disconnect();
        }
    }
}

/// Replaces the rows of a table by a bulk load, which may stay uncommitted across rounds and may be rolled back.
async fn load(mut client: Client, is_over: Rc<Cell<bool>>) {
    while !is_over.get() {
        client.env.sleep(Duration::from_millis(client.random.below(3000))).await;
        let Some(door) = client.any_door() else { continue };
        let (env, first) = (door.env.clone(), client.random.below(40));
        let loading = async move {
            let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
            let session = &mut door.coordinator.open_session(startup)?;
            ask(session, "DELETE FROM loads").await?;
            ask(session, "BEGIN").await?;
            copy(session, first..first + 60).await?;
            door.env.sleep(Duration::from_millis(10 * first)).await;
            ask(session, if first.is_multiple_of(4) { "ROLLBACK" } else { "COMMIT" }).await
        };
        client.env.timeout(Duration::from_secs(3), env.spawn(TaskClass::Query, loading)).await;
    }
}

/// The reader of a slot. Its mirror outlives the nodes that it reads through.
struct Subscriber {
    slot: &'static str,
    database: Option<DatabaseId>,
    mirror: RefCell<Mirror>,
    order: RefCell<OrderCheck>,
    /// For a control: the next change of a row is lost.
    drops_change: Cell<bool>,
    trace: Trace,
}

impl Subscriber {
    async fn run(self: Rc<Self>, mut client: Client) {
        while self.mirror.borrow().problems.is_empty() {
            client.env.sleep(Duration::from_millis(1 + client.random.below(500))).await;
            let Some(door) = client.any_door() else { continue };
            let reading = self.clone().read(door.coordinator.shard().clone(), 1 + client.random.below(8));
            // The task of a node that has crashed never ends.
            let reading = client.env.timeout(Duration::from_secs(6), door.env.spawn(TaskClass::Query, reading));
            if let Some(Some(Err(error))) = reading.await {
                self.trace.note(format!("{}: {error:?}", self.slot));
                // Lost history shows as a reader that never catches up. A node that was cut off may see it by mistake.
                if ["XX", "22", "0A"].contains(&&error.state().as_str()[..2]) {
                    self.mirror.borrow_mut().problems.push(format!("{error:?}"));
                }
            }
        }
    }

    async fn read(self: Rc<Self>, shard: Shard, mut rounds: u64) -> Result<()> {
        let slot = slots::acquire(shard.kv(), self.slot, self.database, Default::default()).await?;
        let (scope, position) =
            (self.database.map_or(Scope::Everything, |_| publication("p")), self.mirror.borrow().position);
        assert!(slot.confirmed() <= position);
        let (mut stream, mut events) = (ChangeStream::open(&shard, scope, position).await?, Vec::new());
        while rounds > 0 {
            let event = shard.env().timeout(Duration::from_millis(20), stream.next()).await;
            slot.check()?;
            let Some(event) = event.transpose()? else { continue };
            let is_closed = matches!(event, Event::Closed(_));
            let checked_at = match event {
                Event::Closed(at) => Some(at),
                Event::Commit(at) => self.database.map(|_| at),
                _ => None,
            };
            events.push(event);
            if let Some(at) = checked_at {
                let state = State::read(&shard, at).await?;
                self.apply(std::mem::take(&mut events), &state);
                slot.confirm(at);
            }
            if is_closed {
                rounds -= 1;
                shard.env().sleep(Duration::from_millis(400)).await;
            }
        }
        slot.release().await
    }

    fn apply(&self, events: Vec<Event>, state: &State) {
        let mut mirror = self.mirror.borrow_mut();
        for event in events {
            match &event {
                Event::Begin { timestamp, catalog } => {
                    self.trace.note(format!("{}: {timestamp:?}, catalog {}", self.slot, catalog.version()))
                }
                Event::Row { table, old, new } => {
                    self.trace.note(format!("{} in {}: {old:?} to {new:?}", table.name, table.storage))
                }
                Event::Stored { key, value } => {
                    self.trace.note(format!("key {key:?}: {:?} bytes", value.as_ref().map(Vec::len)))
                }
                _ => {}
            }
            mirror.problems.extend(self.order.borrow_mut().apply(&event));
            self.trace.count("transactions", u64::from(matches!(event, Event::Commit(_))));
            if !(matches!(&event, Event::Row { old, new, .. } if old != new) && self.drops_change.take()) {
                mirror.apply(event);
            }
        }
        mirror.compare(state);
    }
}

/// Runs the clients beside the faults. Returns the outcomes of the transactions of `order.rs`.
async fn run_clients(scenario: &Scenario) -> Vec<Told> {
    let (env, is_over, told) = (&scenario.env, Rc::new(Cell::new(false)), Rc::<RefCell<Vec<Told>>>::default());
    let clients = [
        work(scenario.client(100), write, 400, is_over.clone()),
        work(scenario.client(101), write, 400, is_over.clone()),
        work(scenario.client(102), change_schema, 900, is_over.clone()),
    ];
    let clients = clients.map(|client| env.spawn(TaskClass::Query, client));
    env.spawn(TaskClass::Query, load(scenario.client(103), is_over.clone())).detach();
    if !scenario.plan.errands.is_empty() {
        let operating = scenario.operator(5).run(0, scenario.plan.errands.clone(), is_over.clone());
        env.spawn(TaskClass::Query, operating).detach();
    }
    let ordered = env.spawn(TaskClass::Query, order::run(scenario.client(104), told.clone(), is_over.clone()));
    env.sleep(Duration::from_secs(1)).await;
    let moves = repartition(env.clone(), scenario.machines.clone(), "steps", Random::new(scenario.plan.seed, 16));
    let moves = env.spawn(TaskClass::Query, moves);
    strike(scenario, if scenario.plan.seed % 4 == 3 { "late_u" } else { "late" }, &is_over).await;
    moves.cancel().await;
    ordered.await;
    for client in clients {
        client.await;
    }
    assert!(told.borrow().contains(&Told::Done), "seed {}: no ordered transaction has committed", scenario.plan.seed);
    told.take()
}

async fn stream_under_faults(scenario: &Scenario, drops_change: bool) -> Vec<String> {
    let Scenario { env, machines, trace, .. } = scenario;
    let _listening = trace.listen(scenario.plan.log);
    scenario.begin_with_table().await;
    assert!(scenario.within(START_MAX, &SETUP.map(String::from), "the tables").await, "{:#?}", trace.take());
    let mut subscribers = Vec::new();
    for (number, slot, database) in [(110, "rows", Some(DATABASE)), (111, "everything", None)] {
        let state = State::read(&shard(&machines.all[0]), create_slot(scenario, slot, database).await).await.unwrap();
        let mirror = RefCell::new(Mirror::copy_of(&state, database.is_none()));
        let (order, drops_change) = (RefCell::default(), drops_change.into());
        let subscriber = Rc::new(Subscriber { slot, database, mirror, order, drops_change, trace: trace.clone() });
        env.spawn(TaskClass::Query, subscriber.clone().run(scenario.client(number))).detach();
        subscribers.push(subscriber);
    }
    let told = run_clients(scenario).await;
    let (end, until) = (slots::position(shard(&machines.all[0]).kv()).await.unwrap(), env.now() + 2 * HEALED_MAX);
    let mut problems = Vec::new();
    for subscriber in subscribers {
        while subscriber.mirror.borrow().position < end && subscriber.mirror.borrow().problems.is_empty() {
            assert!(
                env.now() < until,
                "seed {}: {} does not catch up: {:#?}",
                scenario.plan.seed,
                subscriber.slot,
                trace.take()
            );
            env.sleep(Duration::from_millis(100)).await;
        }
        if subscriber.database.is_some() && subscriber.mirror.borrow().problems.is_empty() {
            problems.extend(subscriber.order.borrow().compare(&told));
        }
        problems.extend(subscriber.mirror.borrow().problems.iter().take(3).cloned());
    }
    println!("seed {}: {} transactions", scenario.plan.seed, trace.counted("transactions"));
    let (lines, violations, _) = trace.take();
    problems.extend(violations);
    lines.iter().filter(|_| !problems.is_empty()).for_each(|line| println!("{line}"));
    problems
}

fn problems(plan: Plan, drops_change: bool) -> Vec<String> {
    let found = Rc::new(Cell::new(Vec::new()));
    let kept = found.clone();
    with_machines_of(plan, move |scenario| async move { kept.set(stream_under_faults(&scenario, drops_change).await) });
    found.take()
}

fn plan(seed: u64, nodes: u32) -> Plan {
    let plan = Plan { faults: 8, repartitions: true, errands: Vec::new(), ..small_plan(seed, nodes) };
    match (nodes, seed % 8) {
        (1, _) => Plan { cores: 3, kinds: FAULTS_OF_ONE_NODE, outage_after: None, ..plan },
        (_, 0 | 4) => Plan { errands: vec![Errand::Join, Errand::Lead], ..plan },
        // The others stop counting that node's horizon.
        (_, 6) => Plan { long_partition: Some(Duration::from_secs(35)), ..plan },
        _ => plan,
    }
}

#[test]
fn a_cluster_is_rebuilt_from_its_stream() {
    for seed in seeds(2..4) {
        assert_eq!(problems(plan(seed, 3 + seed as u32 % 2), false), [""; 0], "seed {seed}");
    }
}

#[test]
fn a_single_node_is_rebuilt_from_its_stream() {
    for seed in seeds(0..2) {
        assert_eq!(problems(plan(seed, 1), false), [""; 0], "seed {seed}");
    }
}

#[test]
fn a_dropped_change_is_found() {
    assert!(problems(Plan { faults: 1, ..plan(0, 1) }, true).iter().any(|problem| problem.contains("differs")));
}

#[test]
fn net_changes_are_found_to_be_out_of_order() {
    let plan = Plan {
        adjust: |options| options.transactions.broken = Some(Broken::StreamsNetChanges),
        faults: 1,
        ..plan(0, 1)
    };
    assert!(problems(plan, false).iter().any(|problem| problem.contains("out of order")));
}

#[test]
fn the_copies_of_a_move_are_found_if_ownership_is_ignored() {
    let broken = |seed| Plan {
        adjust: |options| options.transactions.broken = Some(Broken::StreamsStrayVersions),
        ..plan(seed, 1)
    };
    assert!((0..10).flat_map(|seed| problems(broken(seed), false)).any(|problem| problem.contains("duplicate")));
}
