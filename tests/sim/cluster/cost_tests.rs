//! Budgets of hops, messages and syncs for the statements that `benches/throughput` measures. A change that makes one of them
//! dearer fails here, without any timing. Lower a budget when a change makes room for it.

use super::{
    cost::{Cost, Meter, Shape, with_meter, with_meter_of},
    tests::{key_in, plan},
};
use distdb::{
    base::time::Timestamp,
    rpc::{Handling, Request, calls},
    tablet::raft::FollowerTerm,
    txn::ReadView,
};

const ROWS: u64 = 200;
const STATEMENTS: u64 = 60;
const SETUP: [&str; 9] = [
    "CREATE TABLE branches (bid INT PRIMARY KEY, balance INT)",
    "CREATE TABLE tellers (tid INT PRIMARY KEY, bid INT, balance INT)",
    "CREATE TABLE accounts (aid INT PRIMARY KEY, bid INT, balance INT)",
    "CREATE TABLE history (tid INT, bid INT, aid INT, delta INT)",
    "CREATE TABLE events (id INT PRIMARY KEY, value TEXT)",
    "INSERT INTO branches SELECT n, 0 FROM generate_series(0, 9) n",
    "INSERT INTO tellers SELECT n, n % 10, 0 FROM generate_series(0, 99) n",
    "INSERT INTO accounts SELECT n, n % 10, 0 FROM generate_series(0, 199) n",
    "ANALYZE",
];

type Script = fn(u64) -> String;

/// Each with its name, in the order of the budgets.
const WORKLOADS: [(&str, Script); 5] = [
    ("point read", |n| format!("SELECT balance FROM accounts WHERE aid = {}", n % ROWS)),
    ("ordered read", |n| format!("SELECT aid, balance FROM accounts WHERE aid >= {} ORDER BY aid LIMIT 20", n % ROWS)),
    ("join", |n| {
        format!("SELECT a.balance, b.balance FROM accounts a JOIN branches b USING (bid) WHERE aid = {}", n % ROWS)
    }),
    ("insert", |n| format!("INSERT INTO events VALUES ({n}, 'x')")),
    ("TPC-B", tpc_b),
];

fn tpc_b(n: u64) -> String {
    let (aid, tid, bid) = (n % ROWS, n * 7 % 100, n % 10);
    format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; \
         UPDATE accounts SET balance = balance + 1 WHERE aid = {aid}; SELECT balance FROM accounts WHERE aid = {aid}; \
         UPDATE tellers SET balance = balance + 1 WHERE tid = {tid}; UPDATE branches SET balance = balance + 1 WHERE bid = {bid}; \
         INSERT INTO history VALUES ({tid}, {bid}, {aid}, 1); COMMIT"
    )
}

/// The most hops, messages, syncs and calls of the oracle, as means over the runs of a script by one client.
type Budget = [f64; 4];

fn exceeds(cost: &Cost, budget: Budget) -> bool {
    [cost.hops(), cost.messages(), cost.syncs, cost.oracle_calls]
        .into_iter()
        .zip(budget)
        .any(|(count, most)| count > most)
}

/// The cost of a script once the leaders are known and their groups are awake.
async fn warm_cost(meter: &Meter, script: Script) -> Cost {
    let mut session = meter.session(0, 0);
    meter.statements(&mut session, STATEMENTS / 2, script).await;
    meter.statements(&mut session, STATEMENTS, |n| script(STATEMENTS + n)).await
}

fn assert_budgets(shape: Shape, budgets: [Budget; 5]) {
    // As a cluster of real nodes begins.
    let mut plan = plan(1);
    plan.settings.starts_compact = true;
    with_meter_of(plan, shape, move |meter| async move {
        meter.setup(&SETUP).await;
        let mut exceeded = Vec::new();
        for ((name, script), budget) in WORKLOADS.into_iter().zip(budgets) {
            let cost = warm_cost(&meter, script).await;
            println!("{shape:?}, {name}: {:.2?}", [cost.hops(), cost.messages(), cost.syncs, cost.oracle_calls]);
            if exceeds(&cost, budget) {
                exceeded.push(format!("{name} costs more than {budget:?}: {cost:.2?}"));
            }
        }
        assert!(exceeded.is_empty(), "{exceeded:#?}");

        // The controls: one more read, and one more commit, are each noticed.
        let two_reads: Script = |n| format!("{}; {}", WORKLOADS[0].1(n), WORKLOADS[0].1(n + 1));
        assert!(exceeds(&warm_cost(&meter, two_reads).await, budgets[0]));
        let two_commits: Script = |n| format!("{}; COMMIT; {}", WORKLOADS[3].1(1000 + n), WORKLOADS[3].1(2000 + n));
        assert!(exceeds(&warm_cost(&meter, two_commits).await, budgets[3]));
    });
}

#[test]
fn statements_on_a_single_node_stay_within_their_budgets() {
    let budgets = [
        [0.65, 1.3, 0.05, 0.0],
        [1.1, 3.2, 0.05, 0.0],
        [1.25, 2.5, 0.05, 0.0],
        [0.65, 1.3, 1.05, 0.0],
        [3.3, 5.9, 1.9, 0.0],
    ];
    assert_budgets(Shape::Single { cores: 2 }, budgets);
}

#[test]
fn statements_in_a_cluster_of_one_stay_within_their_budgets() {
    let budgets = [
        [0.65, 1.3, 0.05, 0.1],
        [1.1, 3.2, 0.05, 0.1],
        // Seven of the ten branches lie on the other core.
        [1.35, 2.7, 0.05, 0.1],
        [0.65, 1.3, 1.05, 0.1],
        [3.8, 6.9, 1.9, 0.1],
    ];
    assert_budgets(Shape::Cluster { nodes: 1, cores: 2 }, budgets);
}

#[test]
fn statements_on_three_nodes_stay_within_their_budgets() {
    let budgets = [
        [0.85, 2.6, 0.1, 0.2],
        [2.2, 6.8, 0.1, 0.2],
        [1.7, 5.0, 0.1, 0.2],
        [0.9, 6.2, 3.2, 0.2],
        // Four of the messages seal its snapshot. They vary by 0.3 with the seed, so one more for each transaction exceeds the budget.
        [3.4, 24.5, 6.2, 1.3],
    ];
    assert_budgets(Shape::Cluster { nodes: 3, cores: 1 }, budgets);
}

#[test]
fn a_schema_change_locks_its_table_with_calls_per_core_and_not_per_tablet() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, async |meter| {
        // The first lock finds the leaders.
        meter.setup(&["CREATE TABLE warm (k INT PRIMARY KEY)", "ALTER TABLE warm ADD v INT"]).await;
        let mut session = meter.session(0, 0);
        let create = meter.statements(&mut session, 10, |n| format!("CREATE TABLE t{n} (k INT PRIMARY KEY)")).await;
        let alter = meter.statements(&mut session, 10, |n| format!("ALTER TABLE t{n} ADD v INT")).await;
        assert!(create.calls <= 21.0, "{create:?}");
        // The table's name, and for each core the lock, its confirmation with an epoch, and the unlock.
        assert!(alter.calls <= create.calls + 14.0, "{alter:?}, {create:?}");
    });
}

#[test]
fn a_leader_answers_a_read_synchronously_only_for_a_follower_in_its_term() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, async |meter| {
        let shards = Vec::from_iter(meter.shards());
        let catalog = shards[0].catalog();
        let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
        let (tablet, _) = catalog.keyspace(table.keyspace).unwrap().tablets().next().unwrap();
        let leader = shards.iter().find(|shard| shard.tablets().peek(tablet).is_some()).unwrap();
        let follower = shards.iter().find_map(|shard| shard.tablets().raft()?.follower_term(tablet)).unwrap();
        let is_answered = |follower: FollowerTerm| {
            let (view, key) = (ReadView::at(Timestamp::MAX), key_in(&catalog, table, tablet, &[1]));
            let request = Request::of(calls::GetVouched { view, key, follower });
            matches!(leader.router().start_here(tablet, request), Handling::Done(Ok(_)))
        };
        assert!(is_answered(follower));
        assert!(!is_answered(FollowerTerm { term: follower.term + 1, ..follower }));
    });
}
