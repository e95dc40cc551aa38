//! Planned changes under load fail no transactions: rolling restarts, and nodes that join and leave.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{led, plan, with_table_of},
    *,
};
use distdb::{
    base::{
        ids::{NodeId, ShardId},
        value::Value,
    },
    cluster::{Change, Reads, Settings},
    coordinator::{DEFAULT_NAMESPACE, RecordKey, Session, TransactionOptions},
    node::client::run_script,
    transport::Peer,
    txn::Broken,
};
use std::cell::RefCell;

const CLIENTS: u64 = 12;
/// Rows of each client.
const ROWS: u64 = 8;
const LEADER_FOLLOWER: &str = "WITH (replication = 'leader', sync_followers = 1)";

/// Clients that each change rows of their own, so that no two transactions conflict.
#[derive(Default)]
struct Load {
    /// No transaction begins on this node.
    avoided: Cell<Option<NodeId>>,
    is_over: Cell<bool>,
    committed: Cell<i64>,
    failures: RefCell<Vec<String>>,
}

impl Load {
    async fn work(self: Rc<Self>, mut client: Client, machines: Rc<Machines>, number: u64) {
        let mut serial = number * 1_000_000;
        while !self.is_over.get() {
            let is_usable = |node: &NodeId| Some(*node) != self.avoided.get();
            if !client.only.as_ref().is_some_and(is_usable) || client.random.one_in(20) {
                let serving = machines.all.iter().filter(|machine| machine.door(0).is_some());
                let nodes: Vec<NodeId> = serving.map(|machine| machine.id).filter(is_usable).collect();
                client.only = Some(nodes[client.random.below(nodes.len() as u64) as usize]);
                client.disconnect();
            }
            serial += 1;
            match transact(&mut client, number, serial).await {
                Ok(()) => self.committed.update(|count| count + 1),
                Err(failure) => {
                    self.failures.borrow_mut().push(format!("{:?} {failure}", client.env.now()));
                    client.disconnect();
                }
            }
        }
    }
}

async fn transact(client: &mut Client, number: u64, serial: u64) -> Result<(), Failure> {
    let [first, second] = [(); 2].map(|()| number * ROWS + client.random.below(ROWS));
    for statement in [
        "BEGIN".to_string(),
        format!("SELECT n FROM counts WHERE k = {first}"),
        format!("UPDATE counts SET n = n + 1 WHERE k = {first}"),
        format!("UPDATE counts SET n = n + 1 WHERE k = {second}"),
        format!("INSERT INTO receipts VALUES ({serial})"),
        "COMMIT".to_string(),
    ] {
        client.run(&statement).await?;
        client.env.sleep(Duration::from_millis(client.random.below(60))).await;
    }
    Ok(())
}

async fn number(session: &mut Session, query: &str) -> i64 {
    let (rows, _) = run_script(session, query).await.expect("it is answered");
    workload::number(&rows[0], 0)
}

impl Scenario {
    /// Stops a node as SIGTERM does, and starts it again.
    async fn restart(&self, machine: &Machine) {
        machine.ask_to_stop();
        while !machine.has_ended() {
            self.env.sleep(Duration::from_millis(10)).await;
        }
        self.machines.stop(machine, false);
        self.env.sleep(Duration::from_millis(200)).await;
        self.machines.start(machine).expect("it starts");
        while machine.door(0).is_none() {
            self.env.sleep(Duration::from_millis(10)).await;
        }
    }

    async fn restart_each(&self, load: &Load) {
        for machine in self.machines.all.iter().filter(|machine| machine.is_on()) {
            load.avoided.set(Some(machine.id));
            self.env.sleep(Duration::from_secs(1)).await;
            self.restart(machine).await;
            self.env.sleep(Duration::from_millis(2500)).await;
        }
    }

    /// Adds the fourth node and removes the first.
    async fn replace_first(&self, load: &Load) {
        let first = &self.machines.all[0];
        load.avoided.set(Some(first.id));
        self.operator(1).run(1, Vec::new(), Rc::default()).await;
        self.operator(2).await_rest().await;
        first.part.set(Part::Leaving);
        let leave = Change::Leave { name: first.name() };
        shard(&self.machines.all[1]).control().change_topology(leave).await.expect("it may leave");
        self.operator(3).await_rest().await;
        assert_eq!(first.part.get(), Part::Gone);
    }
}

/// Runs the load through some changes, checks the rows, and returns the failures.
fn failures(plan: Plan, options: &'static str, change: impl AsyncFnOnce(&Scenario, &Load) + 'static) -> Vec<String> {
    let load = Rc::new(Load::default());
    let result = load.clone();
    with_table_of(Plan { sync_latency: Duration::from_millis(1), ..plan }, async move |scenario| {
        let Scenario { env, machines, .. } = &scenario;
        let setup = [
            format!("CREATE TABLE counts (k INT PRIMARY KEY, n INT) {options}"),
            format!("CREATE TABLE receipts (k INT PRIMARY KEY) {options}"),
            format!("INSERT INTO counts SELECT generate_series(0, {}), 0", CLIENTS * ROWS - 1),
        ];
        for statement in setup {
            ask(&mut session(&machines.all[0]), &statement).await.expect("it is set up");
        }
        let work = |number| load.clone().work(scenario.client(number), machines.clone(), number);
        let clients: Vec<_> = (0..CLIENTS).map(|number| env.spawn(TaskClass::Query, work(number))).collect();
        change(&scenario, &load).await;
        load.is_over.set(true);
        for client in clients {
            client.await;
        }
        let session = &mut session(&machines.all[1]);
        let receipts = number(session, "SELECT count(*) FROM receipts").await;
        let unknown = load.failures.borrow().iter().filter(|failure| failure.contains("unknown")).count() as i64;
        assert!((0..=unknown).contains(&(receipts - load.committed.get())), "{receipts} receipts");
        assert_eq!(number(session, "SELECT sum(n) FROM counts").await, 2 * receipts);
        assert!(receipts > 200, "only {receipts} transactions");
        assert_eq!(scenario.trace.take().1, Vec::<String>::new());
    });
    println!("{} committed, {} failed", result.committed.get(), result.failures.borrow().len());
    result.failures.take()
}

#[test]
fn a_rolling_restart_fails_no_transaction() {
    let lease = Settings { reads: Reads::Lease, ..Settings::default() };
    for (plan, options) in
        [(Plan { cores: 2, ..plan(1) }, ""), (Plan { settings: lease, ..plan(2) }, ""), (plan(3), LEADER_FOLLOWER)]
    {
        let seed = plan.seed;
        let failures = failures(plan, options, async |scenario, load| scenario.restart_each(load).await);
        assert!(failures.is_empty(), "seed {seed}: {failures:#?}");
    }
}

#[test]
fn nodes_that_join_and_leave_fail_no_transaction() {
    for (seed, options) in [(1, ""), (2, LEADER_FOLLOWER)] {
        let plan = Plan { errands: vec![Errand::Join], ..plan(seed) };
        let failures = failures(plan, options, async |scenario, load| scenario.replace_first(load).await);
        assert!(failures.is_empty(), "seed {seed}: {failures:#?}");
    }
}

/// The control.
#[test]
fn a_rolling_restart_without_the_handover_of_transactions_fails_some() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::BareHandover);
    let failures = failures(Plan { adjust, ..plan(1) }, "", async |scenario, load| scenario.restart_each(load).await);
    assert!(failures.iter().any(|failure| failure.contains("taken over by another replica")), "{failures:#?}");
}

/// Adds 1 to every row before and after the other two nodes restart, in one transaction, and returns its error and the committed sum.
fn sum_after_restarts(adjust: Adjust) -> (Option<SqlState>, i64) {
    let sum = Rc::new(Cell::new((None, 0)));
    let result = sum.clone();
    with_table_of(Plan { adjust, ..plan(1) }, async move |scenario| {
        let (all, session) = (&scenario.machines.all, &mut session(&scenario.machines.all[0]));
        ask(session, "CREATE TABLE counts (k INT PRIMARY KEY, n INT)").await.unwrap();
        ask(session, "INSERT INTO counts SELECT generate_series(1, 200), 0").await.unwrap();
        scenario.env.sleep(BALANCED).await;
        ask(session, "BEGIN; UPDATE counts SET n = n + 1").await.unwrap();
        for machine in &all[1..] {
            scenario.restart(machine).await;
        }
        let refusal = ask(session, "UPDATE counts SET n = n + 1; COMMIT").await.err().map(|error| error.state());
        ask(session, "ROLLBACK").await.unwrap();
        sum.set((refusal, number(session, "SELECT sum(n) FROM counts").await));
    });
    result.get()
}

#[test]
fn an_idle_transaction_keeps_its_writes() {
    assert_eq!(sum_after_restarts(|_| {}), (None, 400));
    // The control: the next leaders lack its writes, and say so.
    let forgotten = sum_after_restarts(|options| options.transactions.broken = Some(Broken::ForgetsOpenTransactions));
    assert_eq!(forgotten, (Some(SqlState::SERIALIZATION_FAILURE), 0));
}

/// The snapshot of a replica that moves between two cores arrives like that of another node.
#[test]
fn a_node_that_has_heard_from_itself_keeps_its_idle_transactions() {
    with_table_of(plan(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        for machine in machines.all.iter().filter(|machine| machine.is_on()) {
            let (name, core, (affiliation, build)) = (machine.name().into(), ShardId(0), Default::default());
            let own = Peer { node: machine.id, name, core, boot: 1, folder: 0, cores: 1, affiliation, build };
            shard(machine).kv().note_peer(&own);
            let session = &mut session(machine);
            ask(session, "BEGIN; INSERT INTO late SELECT generate_series(1, 100)").await.unwrap();
            env.sleep(Duration::from_secs(5)).await;
            ask(session, "DELETE FROM late; COMMIT").await.unwrap();
        }
    });
}

/// Rows that are long enough to be spilled, and to be scanned in many batches.
const FILL: &str = "INSERT INTO notes SELECT generate_series(1, 3000), repeat('a', 100)";

#[test]
fn locks_savepoints_spills_and_scans_outlast_a_handover() {
    with_table_of(plan(1), async |scenario| {
        let Scenario { env, machines, .. } = &scenario;
        let [mut writer, mut waiter, mut late, mut reader] = [(); 4].map(|()| session(&machines.all[0]));
        ask(&mut writer, &format!("CREATE TABLE notes (k INT PRIMARY KEY, v TEXT); {FILL}")).await.unwrap();
        env.sleep(BALANCED).await;
        ask(&mut late, "BEGIN; SELECT v FROM notes WHERE k = 1").await.unwrap();
        ask(&mut writer, "BEGIN; UPDATE notes SET v = v || 'b' WHERE k > 100; SAVEPOINT one").await.unwrap();
        ask(&mut writer, "UPDATE notes SET v = 'undone'; ROLLBACK TO one; SAVEPOINT two").await.unwrap();
        ask(&mut writer, "DELETE FROM notes WHERE k > 2950").await.unwrap();
        let waiting =
            async move { ask(&mut waiter, "BEGIN; UPDATE notes SET v = v || 'c' WHERE k > 50; COMMIT").await };
        let waiting = env.spawn(TaskClass::Query, waiting);
        ask(&mut reader, "BEGIN; DECLARE rows CURSOR FOR SELECT v FROM notes; FETCH 1 FROM rows").await.unwrap();

        // The replica of the second node hands over by choice, and its node stays up for the cursor.
        let (second, third) = (&machines.all[1], &machines.all[2]);
        assert!(!led(second).is_empty());
        shard(second).tablets().raft().unwrap().all().iter().for_each(|replica| replica.must_yield.set(true));
        env.sleep(Duration::from_secs(5)).await;
        assert!(led(second).is_empty());
        let (rows, _) = run_script(&mut reader, "FETCH ALL FROM rows").await.unwrap();
        assert!(rows.len() == 2999 && rows.iter().all(|row| row[0] == Value::Text("a".repeat(100).into())));
        ask(&mut reader, "COMMIT").await.unwrap();
        scenario.restart(third).await;

        assert_eq!(number(&mut writer, "SELECT count(*) FROM notes").await, 2950);
        ask(&mut writer, "ROLLBACK TO two; COMMIT").await.unwrap();
        waiting.await.expect("it ends").unwrap();
        // It began before the handovers, and writes only now.
        ask(&mut late, "INSERT INTO notes SELECT generate_series(4001, 4030), ''; COMMIT").await.unwrap();
        assert_eq!(number(&mut late, "SELECT count(*) FROM notes WHERE v LIKE '%abc'").await, 2900);
        assert_eq!(number(&mut late, "SELECT count(*) FROM notes WHERE v LIKE '%ac'").await, 50);
        assert_eq!(number(&mut late, "SELECT count(*) FROM notes").await, 3030);
    });
}

/// The checkers of the random simulation, with nodes that stop in good order and crashes while they do.
#[test]
fn crashes_during_handovers_lose_nothing() {
    for seed in 0..3 {
        let outcome = run(&Plan { kinds: &[Fault::PlannedRestart], ..plan(seed) });
        assert!(outcome.violations.is_empty(), "{}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        assert!(outcome.trace.iter().any(|line| line.contains("hands over")), "seed {seed}");
    }
}

#[test]
fn a_schema_change_without_the_system_majority_is_refused_without_a_search() {
    with_table_of(plan(1), async |Scenario { machines, .. }| {
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, false));
        let refused = ask(&mut session(&machines.all[0]), "CREATE TABLE other (k INT)").await.unwrap_err();
        // The PostgreSQL listener turns the end of a search for a leader into 40001.
        assert!(refused.state() == SqlState::CANNOT_CONNECT_NOW && !refused.has_lost_leader(), "{refused:?}");
    });
}

#[test]
fn a_stopping_node_lets_key_value_transactions_end_and_begins_none() {
    with_table_of(plan(1), async |Scenario { env, machines, .. }| {
        let (machine, key) = (&machines.all[0], RecordKey { partition: b"key", clustering: b"" });
        let coordinator = machine.door(0).expect("it serves").coordinator;
        let begin = async || coordinator.records().begin(TransactionOptions::default()).await;
        let (open, _idle) = (begin().await.unwrap(), begin().await.unwrap());
        machine.ask_to_stop();
        env.sleep(Duration::from_secs(2)).await;
        assert_eq!(begin().await.err().map(|error| error.state()), Some(SqlState::ADMIN_SHUTDOWN));
        open.write(DEFAULT_NAMESPACE, key, Some(b"value".to_vec())).await.unwrap();
        open.commit().await.unwrap();
        // The idle one does not hold the node for ever.
        while !machine.has_ended() {
            env.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(number(&mut session(&machines.all[1]), "SELECT count(*) FROM kv.records").await, 1);
    });
}
