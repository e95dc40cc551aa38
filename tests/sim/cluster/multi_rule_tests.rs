//! CHECK constraints, policies, enums and generated columns of multi-leader tables, and the losers of last-write-wins conflicts.

use super::{
    clock_tests::{cut, pass, run_on},
    commit_tests::{ask_until_answered, seeds, small, strike, with_faults},
    statement_tests::{ask, session, shard},
    tests::with_table_of,
    workload::{Told, await_convergence, divergence, number, read},
    *,
};
use distdb::{base::join::join_all, coordinator::VerifyScope, kv::conflicts::QUOTA_BYTES, txn::Broken};
use futures_lite::future::zip;
use std::cell::RefCell;

const LOOSE: &str = "replication = 'multi', write_quorum = 'one', read_quorum = 'one'";
const TALLY: &str = "SELECT losers || ' ' || logged FROM system.conflicts WHERE table_name = 't'";
const LOG: &str = "SELECT string_agg(concat_ws(':', key, operation, data->>'v'), ' ' ORDER BY key, loser_timestamp) \
    FROM system.conflict_log";
const FORGETS: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsReplacedWrites);

/// The one text that a query returns; empty for NULL.
async fn text(machine: &Machine, query: &str) -> String {
    run_on(machine, &[query]).await.split('"').nth(1).unwrap_or_default().to_owned()
}

fn isolate_all(machines: &Machines) {
    cut(machines, 0, &[1, 2]);
    cut(machines, 1, &[2]);
}

/// Runs one script on each node while all are cut off, so that later nodes win. Then the replicas converge.
async fn write_apart(Scenario { env, machines, .. }: &Scenario, scripts: [&str; 3]) {
    pass(env, 5).await;
    isolate_all(machines);
    for (machine, script) in machines.all.iter().zip(scripts) {
        pass(env, 1).await;
        run_on(machine, &[script]).await;
    }
    machines.simulation.mend_all();
    pass(env, 20).await;
    assert_eq!(divergence(shard(&machines.all[0])).await, None);
}

#[test]
fn a_generated_column_that_fails_after_a_merge_is_an_error_until_its_row_is_repaired() {
    with_table_of(small(1), |scenario| async move {
        let all = &scenario.machines.all;
        let create = format!(
            "CREATE TABLE t (k INT PRIMARY KEY, a INT, b INT, g INT GENERATED ALWAYS AS (60 / (a - b)) STORED) \
            WITH ({LOOSE}, conflict = 'crdt')"
        );
        let fill = "INSERT INTO t SELECT k, 9, 0 FROM generate_series(1, 5) k";
        run_on(&all[0], &[&create, "CREATE INDEX ON t (g)", fill]).await;
        write_apart(&scenario, ["UPDATE t SET a = 5", "UPDATE t SET b = CASE k WHEN 1 THEN 2 ELSE 5 END", "SELECT 1"])
            .await;
        for machine in all {
            assert_eq!(text(machine, "SELECT string_agg(k || '=' || g, ' ') FROM t WHERE g = 20").await, "1=20");
            assert_eq!(text(machine, "SELECT sum(a + b)::text FROM t").await, "47");
        }
        for failing in [
            "SELECT g FROM t WHERE k = 2",
            "SELECT sum(g) FROM t",
            "SELECT g FROM t WHERE g IS NULL",
            "UPDATE t SET a = coalesce(g, 1) WHERE k = 2",
            "DELETE FROM t WHERE k = 2 RETURNING g",
            "INSERT INTO t VALUES (2, 1, 0) ON CONFLICT (k) DO UPDATE SET a = coalesce(t.g, 1)",
            "ALTER TABLE t SET (replication = 'raft')",
        ] {
            let error = ask(&mut session(&all[2]), failing).await.expect_err(failing);
            assert!(
                error.state().as_str() == "22012" && error.message().contains("column \"g\""),
                "{failing}: {error:?}"
            );
        }
        let faults = async || verify::run(all[0].door(0).unwrap(), VerifyScope::default()).await.unwrap().0;
        let found = faults().await;
        assert!(found.len() == 4 && found.iter().all(|it| it.message.contains("division by zero")), "{found:?}");
        let repairs = [
            "INSERT INTO t VALUES (2, 1, 0) ON CONFLICT DO NOTHING",
            "UPDATE t SET a = 6 WHERE k = 2 RETURNING g",
            "INSERT INTO t VALUES (3, 7, 0) ON CONFLICT (k) DO UPDATE SET a = excluded.a",
            "DELETE FROM t WHERE k > 3 RETURNING k",
        ];
        run_on(&all[2], &repairs).await;
        pass(&scenario.env, 5).await;
        assert_eq!(text(&all[1], "SELECT string_agg(k || '=' || g, ' ' ORDER BY k) FROM t").await, "1=20 2=60 3=30");
        assert!(faults().await.is_empty());
    });
}

#[test]
fn a_restricted_role_cannot_replace_a_hidden_row_that_its_replica_lacks() {
    with_table_of(small(1), |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        let all = &machines.all;
        run_on(&all[0], &["CREATE ROLE ann"]).await;
        for (table, key) in [("t", "k"), ("keyed", "who, k")] {
            let script = format!(
                "CREATE TABLE {table} (k INT, who TEXT, v INT, PRIMARY KEY ({key})) WITH ({LOOSE});
                INSERT INTO {table} VALUES (1, 'ann', 0); GRANT ALL ON {table} TO ann;
                ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON {table} USING (who = current_user)"
            );
            run_on(&all[0], &Vec::from_iter(script.split(';'))).await;
        }
        pass(env, 5).await;
        let mut ann = session(&all[2]);
        ask(&mut ann, "SET ROLE ann").await.unwrap();
        cut(machines, 2, &[0, 1]);
        pass(env, 1).await;
        run_on(&all[0], &["UPDATE t SET who = 'bob'", "INSERT INTO t VALUES (2, 'bob', 0)"]).await;
        let seen = ask(&mut ann, "SELECT v FROM t WHERE k = 1").await.unwrap();
        assert!(seen.contains("Int4(0)"), "the replica must lag: {seen}");
        let writes = [
            "INSERT INTO t VALUES (2, 'ann', 1)",
            "INSERT INTO t VALUES (2, 'ann', 1) ON CONFLICT (k) DO UPDATE SET who = excluded.who, v = excluded.v",
            "UPDATE t SET v = 1 WHERE k = 1",
            "UPDATE t SET v = 1",
            "DELETE FROM t WHERE k = 1",
            "DELETE FROM t",
        ];
        for write in writes {
            let error = ask(&mut ann, write).await.expect_err(write);
            assert_eq!(error.state().as_str(), "0A000", "{write}: {error:?}");
        }
        run_on(&all[0], &["INSERT INTO keyed VALUES (2, 'bob', 0)"]).await;
        for write in ["INSERT INTO keyed VALUES (2, 'ann', 1)", "DELETE FROM keyed WHERE k = 1"] {
            ask(&mut ann, write).await.expect(write);
        }
        machines.simulation.mend_all();
        pass(env, 20).await;
        for (table, expected) in [("t", "1bob0 2bob0"), ("keyed", "2ann1 2bob0")] {
            let rows = format!("SELECT string_agg(k || who || v, ' ' ORDER BY k, who) FROM {table}");
            assert_eq!(text(&all[2], &rows).await, expected);
        }
    });
}

/// Overwrites a row through each node in turn, and gives the tally.
async fn overwrite_in_turn(Scenario { env, machines, .. }: &Scenario) -> String {
    for machine in machines.all.iter().cycle().take(4) {
        pass(env, 5).await;
        run_on(machine, &["UPDATE t SET v = v || '+' WHERE k = 1"]).await;
    }
    pass(env, 5).await;
    text(&machines.all[0], TALLY).await
}

fn create_logged() -> String {
    format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) WITH ({LOOSE}, conflict_log = true)")
}

#[test]
fn each_loser_is_counted_and_logged_once() {
    with_table_of(small(1), |scenario| async move {
        let (Scenario { env, machines, .. }, all) = (&scenario, &scenario.machines.all);
        run_on(&all[0], &[&create_logged(), "INSERT INTO t SELECT k, '' FROM generate_series(1, 5) k"]).await;
        assert_eq!(overwrite_in_turn(&scenario).await, "0 0");
        let scripts = [
            "UPDATE t SET v = 'a' WHERE k IN (1, 2, 5); DELETE FROM t WHERE k IN (3, 4)",
            "UPDATE t SET v = 'b' WHERE k IN (1, 3); DELETE FROM t WHERE k IN (2, 4)",
            "UPDATE t SET v = 'c' WHERE k = 1",
        ];
        write_apart(&scenario, scripts).await;
        let expected = ["4 4", "1:write:a 1:write:b 2:write:a 3:delete"];
        assert_eq!([text(&all[1], TALLY).await, text(&all[1], LOG).await], expected);
        // The replicas report their counts again.
        all.iter().for_each(|machine| machines.stop(machine, true));
        scenario.begin_with_table().await;
        pass(env, 15).await;
        assert_eq!([text(&all[2], TALLY).await, text(&all[2], LOG).await], expected);

        run_on(&all[0], &["ALTER TABLE t SET (conflict_log = false)"]).await;
        write_apart(&scenario, ["UPDATE t SET v = 'd' WHERE k = 1"; 3]).await;
        assert_eq!([text(&all[0], TALLY).await, text(&all[0], LOG).await], ["6 0", ""]);
        run_on(&all[0], &["TRUNCATE t"]).await;
        assert_eq!(text(&all[0], TALLY).await, "0 0");
    });
}

#[test]
fn forgetting_replaced_writes_is_caught() {
    with_table_of(Plan { adjust: FORGETS, ..small(1) }, |scenario| async move {
        run_on(&scenario.machines.all[0], &[&create_logged(), "INSERT INTO t VALUES (1, '')"]).await;
        assert_eq!(overwrite_in_turn(&scenario).await, "3 3");
    });
}

#[test]
fn the_oldest_losers_leave_a_full_conflict_log() {
    with_table_of(small(1), |scenario| async move {
        let first = &scenario.machines.all[0];
        run_on(first, &[&create_logged()]).await;
        let long = Vec::from_iter((10..35).map(|key| format!("INSERT INTO t VALUES ({key}, repeat('x', 200000))")));
        let winners = "INSERT INTO t SELECT k, '' FROM generate_series(10, 34) k";
        write_apart(&scenario, [&long.join("; "), winners, "SELECT 1"]).await;
        pass(&scenario.env, 20).await;
        assert_eq!(text(first, TALLY).await, "25 20");
        let kept = "SELECT concat_ws(' ', count(*), max(key), min(length(data->>'v'))) FROM system.conflict_log";
        assert_eq!(text(first, kept).await, "20 34 200000");
        let fits = format!("SELECT (logged_bytes <= {QUOTA_BYTES})::text FROM system.conflicts");
        assert_eq!(text(first, &fits).await, "true");
    });
}

#[test]
fn rules_and_a_log_are_added_to_a_table_that_has_rows() {
    with_table_of(small(1), |scenario| async move {
        let [first, _, third] = &scenario.machines.all[..] else { panic!("three nodes") };
        let create = format!("CREATE TABLE t (k INT PRIMARY KEY, v TEXT) WITH ({LOOSE}, partitions = 1)");
        run_on(third, &[&create, "CREATE TYPE mood AS ENUM ('ok')", "INSERT INTO t VALUES (1, ''), (2, '')"]).await;
        let changes = [
            "ALTER TABLE t ADD CHECK (k > 0)",
            "ALTER TABLE t ADD m mood",
            "ALTER TABLE t ADD g INT GENERATED ALWAYS AS (k + 1) STORED",
            "ALTER TABLE t SET (conflict_log = true)",
            "CREATE TABLE u (k INT PRIMARY KEY) WITH (replication = 'multi', conflict_log = true)",
            "CREATE TABLE w (k mood PRIMARY KEY) WITH (replication = 'multi')",
        ];
        run_on(third, &changes).await;
        assert_eq!(overwrite_in_turn(&scenario).await, "0 0");
        write_apart(&scenario, ["UPDATE t SET v = 'after' WHERE k = 2"; 3]).await;
        assert_eq!(text(first, LOG).await, "2:write:after 2:write:after");
        assert_eq!(text(first, "SELECT sum(g)::text FROM t").await, "5");
    });
}

/// The keys of `claims` that all nodes write while they are cut off. Higher ones are never written concurrently.
const CONTESTED: i64 = 20;

/// Clients that go on until the faults are over.
struct Clients<'a> {
    trace: &'a Trace,
    is_over: Cell<bool>,
    next: Cell<i64>,
}

impl Clients<'_> {
    fn setup() -> [String; 6] {
        [
            "CREATE TYPE stage AS ENUM ('s0')".into(),
            format!(
                "CREATE TABLE orders (k INT PRIMARY KEY, a INT CHECK (a > 0), b INT, n pncounter, stage stage, \
                total BIGINT GENERATED ALWAYS AS (a * b + n) STORED) WITH ({LOOSE})"
            ),
            "CREATE INDEX ON orders (total)".into(),
            "INSERT INTO orders SELECT k, 1, 1, 0, 's0' FROM generate_series(0, 2) k".into(),
            format!("CREATE TABLE bounded (k INT PRIMARY KEY, v INT) WITH ({LOOSE})"),
            format!(
                "CREATE TABLE claims (k INT PRIMARY KEY, v INT) PARTITION BY RANGE (k) \
                WITH ({LOOSE}, bounds = '{{10}}', conflict_log = true)"
            ),
        ]
    }

    /// Pauses, and gives a new number unless all is over.
    async fn step(&self, client: &mut Client) -> Option<i64> {
        client.env.sleep(Duration::from_millis(1 + client.random.below(150))).await;
        client.disconnect();
        self.next.update(|next| next + 1);
        (!self.is_over.get()).then(|| self.next.get())
    }

    async fn write(&self, mut client: Client) {
        while let Some(item) = self.step(&mut client).await {
            let change = match client.random.below(7) {
                0 => format!("a = {item}"),
                1 => format!("b = {item}"),
                2 => "n = n + 1".into(),
                3 => "stage = enum_last(NULL::stage)".into(),
                4 => "a = -a".into(),
                _ => {
                    let value = if client.random.one_in(6) { -1 } else { 1 };
                    let _ = client.run(&format!("INSERT INTO bounded VALUES ({item}, {value})")).await;
                    continue;
                }
            };
            let answer = client.run(&format!("UPDATE orders SET {change} WHERE k = {}", item % 3)).await;
            if change == "a = -a" && answer.is_ok_and(|(_, tag)| tag != "UPDATE 0") {
                self.trace.violation(format!("{} has written a row that violates its check", client.who()));
            }
        }
    }

    /// Writes one row after another through any node, each when all replicas have the write before.
    async fn overwrite(&self, mut client: Client) {
        let mut key = CONTESTED;
        while let Some(item) = self.step(&mut client).await {
            let upsert = format!(
                "SET distdb.write_quorum = 'all'; INSERT INTO claims VALUES ({key}, {item}) ON CONFLICT (k) DO UPDATE SET v = excluded.v"
            );
            key += i64::from(Told::of(&client.run(&upsert).await) == Told::Unknown);
        }
    }

    /// Adds labels and generated columns, and a constraint that the writers often violate.
    async fn alter(&self, mut client: Client) {
        while let Some(item) = self.step(&mut client).await {
            let change = match client.random.below(4) {
                0 => format!("ALTER TYPE stage ADD VALUE 's{item}'"),
                1 => format!("ALTER TABLE claims ADD g{item} INT GENERATED ALWAYS AS (v + 1) STORED"),
                _ => {
                    self.constrain(&mut client, item).await;
                    continue;
                }
            };
            self.trace.count("schema changes", u64::from(client.run(&change).await.is_ok()));
        }
    }

    async fn constrain(&self, client: &mut Client, item: i64) {
        let _ = client.run("DELETE FROM bounded WHERE v < 0").await;
        if client.run(&format!("ALTER TABLE bounded ADD CONSTRAINT c{item} CHECK (v > 0)")).await.is_ok() {
            self.trace.count("schema changes", 1);
            client.env.sleep(Duration::from_millis(500)).await;
            let found = read(client, "SET distdb.read_quorum = 'all'; SELECT k FROM bounded WHERE v < 0").await;
            if !found.is_empty() {
                self.trace.violation(format!("rows violate constraint c{item}: {found:?}"));
            }
        }
        read(client, &format!("ALTER TABLE bounded DROP CONSTRAINT IF EXISTS c{item}")).await;
    }
}

/// Compares what each node shows with the rules, and the conflict log with the contested writes.
async fn check_tables(scenario: &Scenario) {
    let expectations = [
        ("SELECT count(*) FROM orders WHERE a > 0 AND total = a * b + n AND stage::text LIKE 's%'".to_owned(), 3),
        (format!("SELECT count(*) FROM system.conflict_log WHERE key::int >= {CONTESTED}"), 0),
        ("SELECT losers FROM system.conflicts WHERE table_name = 'claims'".into(), 2 * CONTESTED),
        (
            format!(
                "SELECT count(*) FROM (SELECT k, v FROM claims UNION SELECT key::int, (data->>'v')::int FROM system.conflict_log) \
                AS kept WHERE k < {CONTESTED}"
            ),
            3 * CONTESTED,
        ),
    ];
    for machine in &scenario.machines.all {
        for (query, expected) in &expectations {
            let found = ask_until_answered(scenario, machine, query).await;
            if found != [[*expected]] {
                scenario.trace.violation(format!("{query} gives {found:?}, and not {expected}"));
            }
        }
    }
    let mut client = scenario.client(200);
    for row in read(&mut client, "SELECT k, total FROM orders").await.iter() {
        let query = format!("SELECT 1 FROM orders WHERE total = {} AND k + 0 = {}", number(row, 1), number(row, 0));
        if read(&mut client, &query).await.len() != 1 {
            scenario.trace.violation(format!("{query} finds nothing"));
        }
    }
    verify::check(&scenario.machines).await;
}

/// The faults begin while the contested writes are still on their own nodes. Returns the violations and the trace.
fn run_under_faults(plan: Plan) -> (Vec<String>, Vec<String>) {
    let outcome = Rc::new(RefCell::default());
    let result = outcome.clone();
    with_table_of(plan, |scenario| async move {
        let Scenario { env, machines, trace, .. } = &scenario;
        for statement in Clients::setup() {
            run_on(&machines.all[0], &[&statement]).await;
        }
        pass(env, 10).await;
        isolate_all(machines);
        for machine in &machines.all {
            let last = CONTESTED - 1;
            run_on(
                machine,
                &[&format!("INSERT INTO claims SELECT k, {} FROM generate_series(0, {last}) k", machine.id.0)],
            )
            .await;
        }
        machines.simulation.mend_all();
        let clients = Clients { trace, is_over: Cell::new(false), next: Cell::new(1000) };
        let writing = join_all((100..103).map(|number| Box::pin(clients.write(scenario.client(number)))).collect());
        let others = zip(clients.overwrite(scenario.client(103)), clients.alter(scenario.client(104)));
        zip(strike(&scenario, "claims", &clients.is_over), zip(writing, others)).await;
        scenario.operator(6).await_rest().await;
        await_convergence(&mut scenario.client(201), machines, trace).await;
        pass(env, 10).await;
        check_tables(&scenario).await;
        println!("seed {}: {} schema changes", scenario.plan.seed, trace.counted("schema changes"));
        let (lines, violations, _) = trace.take();
        result.replace((violations, lines));
    });
    outcome.take()
}

#[test]
fn rules_and_losers_hold_under_faults() {
    for seed in seeds(0..3) {
        let (violations, trace) = run_under_faults(with_faults(seed));
        assert!(violations.is_empty(), "{}\nseed {seed}: {violations:#?}", trace.join("\n"));
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_forgotten_writes() {
    let is_found = |seed: u64| {
        let (violations, _) = run_under_faults(Plan { adjust: FORGETS, ..with_faults(seed) });
        violations.iter().any(|violation| violation.contains("WHERE key::int >="))
    };
    assert!((0..4).any(is_found));
}
