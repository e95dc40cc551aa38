//! Statements by key in transactions, which need no read barrier beside a follower, and under READ COMMITTED no epoch.

#![cfg(test)]

use super::{
    commit_tests::{Told, ask_until_answered, leads_row, seeds, small, strike, with_faults},
    cost::{Cost, Shape, with_meter_of},
    statement_tests::{BALANCED, ask, session},
    tests::{adjust_raft, with_table_of},
    workload::number,
    *,
};
use distdb::txn::Broken;
use std::cell::RefCell;

const ROWS: u64 = 12;
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const SETUP: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS counters (k INT PRIMARY KEY, v BIGINT)",
    "CREATE TABLE IF NOT EXISTS receipts (k INT PRIMARY KEY)",
    "INSERT INTO counters SELECT generate_series(0, 11), 0 ON CONFLICT DO NOTHING",
];

fn read(k: u64) -> String {
    format!("SELECT v FROM counters WHERE k = {k}")
}

/// The same as a range.
fn page(k: u64) -> String {
    format!("SELECT v FROM counters WHERE k >= {k} ORDER BY k LIMIT 1")
}

fn increment(k: u64) -> String {
    format!("UPDATE counters SET v = v + 1 WHERE k = {k} RETURNING v")
}

/// The mean cost of a transaction of two reads, two updates and an insert.
fn cost(begin: &'static str) -> Cost {
    let measured = Rc::new(Cell::new(Cost::default()));
    let result = measured.clone();
    with_meter_of(small(1), Shape::Cluster { nodes: 3, cores: 1 }, move |meter| async move {
        meter.setup(&SETUP).await;
        let script = |n: u64| {
            let [a, b, c, d] = [0, 1, 2, 3].map(|step| (n + step) % ROWS);
            let statements = [read(a), increment(b), read(c), increment(d)].join("; ");
            format!("{begin}; {statements}; INSERT INTO receipts VALUES ({n}); COMMIT")
        };
        let mut session = meter.session(0, 0);
        meter.statements(&mut session, ROWS, script).await;
        measured.set(meter.statements(&mut session, 4 * ROWS, |n| script(ROWS + n)).await);
        let sum = ask(&mut session, "SELECT sum(v)::int8 FROM counters").await.unwrap();
        assert_eq!(sum, format!("Int8({})\nSELECT 1", 10 * ROWS));
    });
    println!("{begin}: {:?}", result.get());
    result.get()
}

#[test]
fn statements_by_key_need_no_epoch_under_read_committed_and_no_round_beside_a_follower() {
    // Two rounds for each of the five statements, one for its epoch and one for its read, would take at least 20 messages.
    let committed = cost(BEGIN);
    assert!(committed.oracle_calls < 0.5 && committed.control_messages < 17.0, "{committed:?}");
    // Other levels take one epoch for the whole transaction.
    let repeatable = cost("BEGIN");
    assert!((1.0..1.5).contains(&repeatable.oracle_calls) && repeatable.control_messages < 20.0, "{repeatable:?}");
}

/// Whether a leader that has been replaced, and does not know it, answers a read and an update of a transaction that it is
/// confirmed for.
fn deposed_leader_answers(adjust: Adjust) -> [bool; 2] {
    let answers = Rc::new(Cell::new([false; 2]));
    let result = answers.clone();
    with_table_of(Plan { adjust, ..small(1) }, async move |Scenario { env, machines, .. }| {
        let (deposed, others) = (&machines.all[0], &machines.all[1..]);
        ask(&mut session(deposed), &SETUP.join("; ")).await.unwrap();
        env.sleep(BALANCED).await;
        let near = (0..ROWS).find(|k| leads_row(deposed, "counters", *k as i32)).expect("one");
        let mut sessions = [session(deposed), session(deposed)];
        for session in &mut sessions {
            ask(session, &format!("{BEGIN}; {}; {}", read(near), increment(ROWS))).await.unwrap();
        }
        ask(&mut session(deposed), "UPDATE counters SET v = 1").await.unwrap();
        for other in others {
            machines.simulation.cut(deposed.address, other.address);
            machines.simulation.cut(other.address, deposed.address);
        }
        env.sleep(Duration::from_secs(10)).await;
        ask(&mut session(&others[0]), "UPDATE counters SET v = 100").await.unwrap();
        let [reader, writer] = &mut sessions;
        answers.set([ask(reader, &read(near)).await.is_ok(), ask(writer, &increment(near)).await.is_ok()]);
    });
    result.get()
}

#[test]
fn a_deposed_leader_gives_no_latest_row() {
    assert_eq!(deposed_leader_answers(|options| adjust_raft(options, |raft| raft.check_quorum = false)), [false; 2]);
    let control: Adjust = |options| {
        adjust_raft(options, |raft| raft.check_quorum = false);
        options.transactions.broken = Some(Broken::TrustsLeadership);
    };
    assert_eq!(deposed_leader_answers(control), [true; 2]);
}

/// What the clients have been told.
#[derive(Default)]
struct Ledger {
    /// The greatest committed value of each counter.
    values: [Cell<i64>; ROWS as usize],
    /// Of each transaction, by its receipt.
    told: RefCell<Vec<Told>>,
    violations: RefCell<Vec<String>>,
    is_over: Cell<bool>,
}

impl Ledger {
    /// Runs a statement that gives one counter, which must be at least `more` above what was acknowledged before.
    async fn check(&self, client: &mut Client, text: &str, k: u64, more: i64) -> Result<i64, Failure> {
        let least = self.values[k as usize].get() + more;
        let seen = client.run(text).await?.0.first().map_or(-1, |row| number(row, 0));
        if seen < least {
            self.violations.borrow_mut().push(format!("a statement is stale: {text} gave {seen}, not {least}"));
        }
        Ok(seen)
    }

    /// Reads a counter, increments two, and leaves a receipt. Returns the counters with their new values.
    async fn write(&self, client: &mut Client, receipt: usize) -> Result<Vec<(u64, i64)>, Failure> {
        let (watched, first) = (client.random.below(ROWS), client.random.below(ROWS - 1));
        let mut written = Vec::new();
        let read = if receipt % 3 == 2 { page } else { read };
        client.run(BEGIN).await?;
        for k in [first, first + 1 + client.random.below(ROWS - 1 - first)] {
            self.check(client, &read(watched), watched, 0).await?;
            let value = self.check(client, &increment(k), k, 1).await?;
            if self.check(client, &read(k), k, 1).await? != value {
                self.violations.borrow_mut().push(format!("transaction {receipt} does not see its own write"));
            }
            written.push((k, value));
        }
        client.run(&format!("INSERT INTO receipts VALUES ({receipt})")).await.map(|_| written)
    }

    async fn work(self: Rc<Self>, mut client: Client, pause_millis: u64) {
        while !self.is_over.get() {
            client.env.sleep(Duration::from_millis(client.random.below(pause_millis))).await;
            let receipt = self.told.borrow().len();
            self.told.borrow_mut().push(Told::NotDone);
            if let Ok(written) = self.write(&mut client, receipt).await {
                let told = match client.run("COMMIT").await {
                    Ok(_) => Told::Done,
                    Err(Failure::Refused(..)) => Told::NotDone,
                    Err(Failure::Unknown(_)) => Told::Unknown,
                };
                self.told.borrow_mut()[receipt] = told;
                for (k, value) in written.into_iter().filter(|_| told == Told::Done) {
                    self.values[k as usize].update(|known| known.max(value));
                }
            }
            client.disconnect();
        }
    }
}

/// No statement may miss an acknowledged increment, and each receipt must stand for two.
fn violations(plan: Plan, pause_millis: u64) -> Vec<String> {
    let ledger = Rc::new(Ledger::default());
    let result = ledger.clone();
    with_table_of(plan, async move |scenario| {
        assert!(scenario.within(START_MAX, &SETUP.map(String::from), "a new cluster").await);
        let work = |number| ledger.clone().work(scenario.client(number), pause_millis);
        let clients: Vec<_> = (0..4).map(|number| scenario.env.spawn(TaskClass::Query, work(number))).collect();
        scenario.env.sleep(Duration::from_millis(500)).await;
        strike(&scenario, "counters", &ledger.is_over).await;
        for client in clients {
            client.await;
        }
        let first = &scenario.machines.all[0];
        let receipts = ask_until_answered(&scenario, first, "SELECT k, 1 FROM receipts").await;
        let sum = ask_until_answered(&scenario, first, "SELECT sum(v)::int8 FROM counters").await[0][0];
        println!("seed {}: {} of {} transactions", scenario.plan.seed, receipts.len(), ledger.told.borrow().len());
        assert!(!receipts.is_empty());
        let mut found = ledger.violations.borrow_mut();
        found.extend((sum != 2 * receipts.len() as i64).then(|| format!("{sum} for {} receipts", receipts.len())));
        found.extend([Told::compare(&ledger.told.borrow(), &receipts, 1), scenario.trace.take().1].concat());
    });
    result.violations.take()
}

#[test]
fn read_committed_transactions_are_current_and_whole_under_faults() {
    for seed in seeds(0..2) {
        // Two of five nodes have no follower of a tablet, and their clocks lag the most.
        let found = violations(Plan { nodes: if seed % 3 == 1 { 5 } else { 3 }, ..with_faults(seed) }, 300);
        assert!(found.is_empty(), "seed {seed}: {found:#?}");
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_read_at_the_nodes_own_clock_is_caught() {
    let run = |seed: u64, adjust: Adjust| violations(Plan { nodes: 5, faults: 0, adjust, ..small(seed) }, 5);
    let control: Adjust = |options| options.transactions.broken = Some(Broken::OldSnapshot);
    let is_caught = |seed: &u64| run(*seed, control).iter().any(|found| found.starts_with("a statement is stale"));
    let seed = (0..20).find(is_caught).expect("the control was not caught");
    assert_eq!(run(seed, |_| {}), Vec::<String>::new());
}
