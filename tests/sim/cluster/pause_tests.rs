//! Splits, moves and conversions fail no READ COMMITTED transaction.

use super::{
    Adjust, Plan,
    commit_tests::{seeds, small},
    cost::{Meter, Shape, with_meter_of},
    pipeline_tests::pipeline_of,
    statement_tests::ask,
};
use distdb::{
    base::{generate::Random, join::join_all},
    catalog::repartition::pending_moves,
    cluster::Change,
    coordinator::{Fetch, PartitionAction, Session, Startup, TableName},
    error::Result,
    txn::Broken,
};
use futures_lite::future::zip;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

const SINGLE: Shape = Shape::Single { cores: 3 };
const CLUSTER: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const CONTROL: Adjust = |options| options.transactions.broken = Some(Broken::SwitchesWithoutPause);
const READ_COMMITTED: &str = "ALTER SYSTEM SET default_transaction_isolation = 'read committed'";

fn session(meter: &Meter, number: usize) -> Session {
    let Plan { nodes, cores, .. } = meter.scenario.plan;
    // Only a session with an address gets the stored settings.
    let startup = Startup { user: "distdb".into(), remote: "client".into(), ..Startup::default() };
    meter.door(number % nodes as usize, number as u16 % cores).coordinator.open_session(startup).unwrap()
}

async fn sleep(meter: &Meter, millis: u64) {
    meter.scenario.env.sleep(Duration::from_millis(millis)).await;
}

async fn act(meter: &Meter, table: &str, action: PartitionAction, waits: bool) {
    meter.door(0, 0).coordinator.partitions().run(&TableName::table(table), action, waits).await.unwrap();
}

fn split(key: u64) -> PartitionAction {
    PartitionAction::Split { pid: 0, key: Some(key.to_string()) }
}

const MERGE: PartitionAction = PartitionAction::Merge { pids: [0, 1] };

fn is_moving(meter: &Meter) -> bool {
    !pending_moves(&meter.door(0, 0).coordinator.shard().catalog()).is_empty()
}

/// Runs steps that are separated by `|`, and gives the answer to the last. A number stands for a wait of so many milliseconds.
async fn play(meter: &Meter, session: &mut Session, script: &str) -> Result<String> {
    let mut answer = String::new();
    for step in script.split('|').map(str::trim) {
        match step.split_once(' ').unwrap_or((step, "")) {
            (millis, _) if let Ok(millis) = millis.parse() => sleep(meter, millis).await,
            ("bind", text) => {
                session.prepare("", text, &[]).await?;
                session.bind("portal", "", Vec::new()).await?;
            }
            ("start", _) => drop(session.start_portal("portal").await?),
            ("fetch", rows_max) => {
                let mut rows = 0;
                while let Fetch::Batch(batch) = session.fetch(rows_max.parse().unwrap()).await? {
                    rows += batch.rows;
                }
                answer = format!("{rows} rows");
            }
            ("copy", line) => session.copy_data(format!("{line}\n").as_bytes()).await?,
            ("done", _) => answer = session.copy_done().await?.to_string(),
            ("sync", _) => session.end_batch().await?,
            _ => answer = ask(session, step).await?,
        }
    }
    Ok(answer)
}

/// Each case has its own copy, with its number in place of `#`.
const TABLES: &str = "
    CREATE TABLE t# (k int PRIMARY KEY, v int) PARTITION BY RANGE (k) WITH (bounds = '{90}');
    CREATE INDEX i# ON t# (v);
    INSERT INTO t# SELECT n, n FROM generate_series(1, 100) n WHERE n <> 70;
    CREATE TABLE c# (k int PRIMARY KEY REFERENCES t# DEFERRABLE) PARTITION BY RANGE (k)";

const ROUTINES: &str = "
    CREATE FUNCTION late_sum(name text) RETURNS int STABLE LANGUAGE plpgsql AS
        $$DECLARE n int; BEGIN PERFORM pg_sleep(9); EXECUTE 'SELECT sum(v) FROM ' || name INTO n; RETURN n; END$$;
    CREATE FUNCTION rows_of(name text) RETURNS refcursor LANGUAGE plpgsql AS
        $$DECLARE c refcursor = 'c'; BEGIN OPEN c FOR EXECUTE 'SELECT v FROM ' || name; RETURN c; END$$;
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS
        $$BEGIN EXECUTE 'UPDATE ' || NEW.name || ' SET v = 0 WHERE k = 60'; RETURN NULL; END$$;
    CREATE TABLE touched (name text);
    CREATE TRIGGER touch AFTER INSERT ON touched FOR EACH ROW EXECUTE FUNCTION touch()";

/// Scripts that are in their middle when the keys from 50 to 89 are to move, each with the start of its answer.
const CASES: [(&str, &str); 16] = [
    ("BEGIN | UPDATE t# SET v = 0 WHERE k = 60 | 9000 | COMMIT | SELECT v FROM t# WHERE k = 60", "Int4(0)"),
    ("BEGIN | SELECT v FROM t# WHERE k = 60 FOR UPDATE | 9000 | DELETE FROM t# WHERE k = 1 | COMMIT", "COMMIT"),
    ("BEGIN | INSERT INTO c# VALUES (60) | 9000 | COMMIT", "COMMIT"),
    ("BEGIN | INSERT INTO touched VALUES ('t#') | 9000 | COMMIT", "COMMIT"),
    ("bind COPY t# FROM STDIN | start | copy 70\t70 | 9000 | done | sync", "COPY 1"),
    ("BEGIN | DECLARE c CURSOR FOR SELECT k FROM t# ORDER BY k FOR UPDATE | 9000 | MOVE ALL c", "MOVE 99"),
    (
        "BEGIN | DECLARE c CURSOR FOR SELECT (SELECT v FROM t# WHERE k > n ORDER BY k LIMIT 1) FROM generate_series(55, 57) n | 9000 | MOVE ALL c",
        "MOVE 3",
    ),
    ("DO $$BEGIN COMMIT; UPDATE t# SET v = 0 WHERE k = 60; PERFORM pg_sleep(9); END$$", "DO"),
    ("BEGIN | SELECT late_sum('t#')", "Int4(4980)"),
    ("BEGIN | SET CONSTRAINTS ALL DEFERRED | INSERT INTO c# VALUES (60) | 9000 | COMMIT", "COMMIT"),
    ("BEGIN | SELECT rows_of('t#') | 9000 | MOVE ALL c", "MOVE 99"),
    ("bind SELECT v FROM t# ORDER BY k DESC | start | fetch 1 | 9000 | start | fetch 0 | sync", "98 rows"),
    (
        "SET distdb.exchange = repartition | BEGIN | bind SELECT a.k FROM t# a JOIN t# b ON a.v + 0 = b.v + 0 | 9000 | start | fetch 0",
        "99 rows",
    ),
    ("BEGIN | DECLARE c CURSOR FOR SELECT late_sum('t#') FROM generate_series(1, 1) | MOVE ALL c", "MOVE 1"),
    (
        "SET enable_seqscan = off | BEGIN | DECLARE c CURSOR FOR SELECT k FROM t# WHERE v > 50 | 9000 | MOVE ALL c",
        "MOVE 49",
    ),
    ("BEGIN | DELETE FROM t# WHERE k = 1 | 9000 | LOCK t# | COMMIT", "COMMIT"),
];

const SPLIT: &str = "split";
const CONVERSIONS: [&str; 2] =
    ["ALTER INDEX i# SET (placement = 'global')", "ALTER TABLE t# SET (partitioning = 'hash')"];

/// The numbers of the cases that fail across a change.
fn failing_cases(shape: Shape, change: &'static str, adjust: Adjust) -> Vec<usize> {
    let failed = Rc::new(RefCell::new(Vec::new()));
    let result = failed.clone();
    with_meter_of(Plan { adjust, ..small(1) }, shape, move |meter| async move {
        meter.setup(&[READ_COMMITTED, ROUTINES]).await;
        for (number, (script, expected)) in CASES.into_iter().enumerate() {
            let own = |text: &str| text.replace('#', &number.to_string());
            ask(&mut session(&meter, 0), &own(TABLES)).await.unwrap();
            let changing = async {
                sleep(&meter, 200).await;
                match change {
                    SPLIT => act(&meter, &own("t#"), split(50), true).await,
                    _ => drop(ask(&mut session(&meter, 0), &own(change)).await.unwrap()),
                }
            };
            match zip(async { play(&meter, &mut session(&meter, 1), &own(script)).await }, changing).await.0 {
                Ok(answer) => assert!(answer.starts_with(expected), "{script}: {answer}"),
                Err(error) => {
                    println!("{shape:?}, {change}, {script}: {error}");
                    assert!(error.is_retryable(), "{error:?}");
                    failed.borrow_mut().push(number);
                }
            }
        }
    });
    result.take()
}

#[test]
fn long_work_outlasts_a_switch_on_one_node() {
    for change in [SPLIT].into_iter().chain(CONVERSIONS) {
        assert_eq!(failing_cases(SINGLE, change, |_| {}), [0; 0], "{change}");
    }
    assert!(failing_cases(SINGLE, SPLIT, CONTROL).starts_with(&[0, 1, 2, 3]));
    assert_ne!(failing_cases(SINGLE, CONVERSIONS[1], CONTROL), [0; 0]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn long_work_outlasts_a_switch_in_a_cluster() {
    for change in [SPLIT].into_iter().chain(CONVERSIONS) {
        assert_eq!(failing_cases(CLUSTER, change, |_| {}), [0; 0], "{change}");
    }
}

const BANK: &str = "
    CREATE TABLE branches (k int PRIMARY KEY, v int) PARTITION BY RANGE (k);
    CREATE TABLE accounts (k int PRIMARY KEY, v int, branch int) PARTITION BY RANGE (k);
    CREATE INDEX by_branch ON accounts (branch);
    CREATE TABLE history (account int REFERENCES accounts DEFERRABLE INITIALLY DEFERRED, v int);
    INSERT INTO branches SELECT generate_series(0, 3), 0;
    INSERT INTO accounts SELECT n, 0, n % 4 FROM generate_series(0, 39) n";

/// One transaction. The first client reads in pipelines, the second thinks for long, and the others are like TPC-B's.
async fn transact(meter: &Meter, session: &mut Session, client: usize, random: &mut Random) -> Result<()> {
    let (k, think) = (random.below(38), if client == 1 { [300, 3000][random.below(2) as usize] } else { 20 });
    if client == 0 {
        let keys = pipeline_of(session, &[("page", 0), ("page", k as i32)], random.one_in(2)).await?;
        assert_eq!(keys, [0, 1, k as i64, k as i64 + 1]);
        return Ok(());
    }
    let script = format!(
        "BEGIN | UPDATE accounts SET v = v + 1 WHERE k = {k} | {think} | SELECT sum(v) FROM accounts WHERE branch = 1 | \
         UPDATE branches SET v = v + 1 WHERE k = {k} % 4 | 10 | INSERT INTO history VALUES ({k}, 1) | COMMIT"
    );
    play(meter, session, &script).await.map(drop)
}

/// The errors that clients see while their tables are split, merged and converted.
fn errors_of_bank(plan: Plan, shape: Shape) -> Vec<String> {
    let errors = Rc::new(RefCell::new(Vec::new()));
    let result = errors.clone();
    with_meter_of(plan, shape, move |meter| async move {
        meter.setup(&[READ_COMMITTED, BANK]).await;
        let (meter, errors, is_over, committed) = (&meter, &errors, &Cell::new(false), &Cell::new(0));
        let client = |number: usize| async move {
            let (mut session, mut random) =
                (session(meter, number), Random::new(meter.scenario.plan.seed, number as u64));
            session.prepare("page", "SELECT k FROM accounts WHERE k >= $1 ORDER BY k LIMIT 2", &[]).await.unwrap();
            while !is_over.get() {
                if let Err(error) = transact(meter, &mut session, number, &mut random).await {
                    errors.borrow_mut().push(format!("client {number}: {error:?}"));
                    return;
                }
                committed.set(committed.get() + u64::from(number > 0));
                sleep(meter, random.below(400)).await;
            }
        };
        let changing = async {
            for (table, action) in
                [("accounts", split(4)), ("branches", split(2)), ("accounts", MERGE), ("accounts", split(9))]
            {
                act(meter, table, action, true).await;
            }
            let script =
                "ALTER INDEX by_branch SET (placement = 'global') | ALTER TABLE accounts SET (partitioning = 'auto')";
            play(meter, &mut session(meter, 0), script).await.unwrap();
            is_over.set(true);
        };
        zip(join_all((0..4).map(|number| Box::pin(client(number))).collect()), changing).await;
        for table in ["accounts", "branches", "history"] {
            let sum = ask(&mut session(meter, 0), &format!("SELECT sum(v) FROM {table}")).await.unwrap();
            assert_eq!(sum, format!("Int8({})\nSELECT 1", committed.get()), "{table}");
        }
    });
    result.take()
}

#[test]
fn a_bank_sees_no_error_while_its_tables_move_and_convert() {
    for (seed, shape) in seeds(1..2).flat_map(|seed| [(seed, SINGLE), (seed, CLUSTER)]) {
        assert_eq!(errors_of_bank(small(seed), shape), [""; 0], "seed {seed}, {shape:?}");
    }
    assert!((1..6).any(|seed| !errors_of_bank(Plan { adjust: CONTROL, ..small(seed) }, SINGLE).is_empty()));
}

#[test]
fn a_long_transaction_holds_up_only_the_move_of_its_own_rows() {
    for shape in [Shape::Single { cores: 2 }, CLUSTER] {
        with_meter_of(small(1), shape, |meter| async move {
            meter.setup(&[READ_COMMITTED, &TABLES.replace('#', ""), &TABLES.replace('#', "2")]).await;
            let (mut long, mut other) = (session(&meter, 1), session(&meter, 2));
            ask(&mut long, "BEGIN; UPDATE t SET v = 0 WHERE k IN (1, 100)").await.unwrap();
            for action in [split(50), MERGE, split(50), MERGE] {
                act(&meter, "t", action, true).await;
            }
            ask(&mut long, "UPDATE t SET v = 0 WHERE k = 60").await.unwrap();
            act(&meter, "t", split(50), false).await;
            act(&meter, "t2", split(50), true).await;
            for _ in 0..20 {
                play(&meter, &mut other, "300 | SET statement_timeout = 100 | UPDATE t SET v = 1 WHERE k = 61")
                    .await
                    .unwrap();
            }
            let jobs = ask(&mut other, "SELECT state FROM system.jobs").await.unwrap();
            assert!(jobs.contains(&format!("of process {} ", long.process_id())), "{jobs}");
            // The copy that has waited must follow these.
            play(&meter, &mut long, "DELETE FROM t WHERE k = 62 | COMMIT | 6000").await.unwrap();
            assert!(!is_moving(&meter));
            let sum = 4980 - 1 - 100 - 60 - 60 - 62;
            assert_eq!(ask(&mut other, "SELECT sum(v) FROM t").await.unwrap(), format!("Int8({sum})\nSELECT 1"));
        });
    }
}

#[test]
fn an_idle_session_holds_up_the_jobs_of_other_than_auto_tables_only_for_a_minute() {
    for shape in [SINGLE, CLUSTER] {
        with_meter_of(small(1), shape, |meter| async move {
            let auto = "CREATE TABLE a (k int PRIMARY KEY) WITH (partitioning = 'auto')";
            meter.setup(&[READ_COMMITTED, &TABLES.replace('#', ""), auto, "CREATE TABLE r (k int PRIMARY KEY)"]).await;
            let [mut own, mut of_range, mut of_auto] = [0, 1, 2].map(|number| session(&meter, number));
            ask(&mut of_range, "BEGIN; UPDATE t SET v = 0 WHERE k = 60").await.unwrap();
            // The block holds all tables.
            play(&meter, &mut of_auto, "BEGIN | DO $$BEGIN INSERT INTO a VALUES (60); END$$").await.unwrap();
            act(&meter, "t", split(50), false).await;
            act(&meter, "a", split(50), false).await;
            let script = "SET statement_timeout = '90s' | ALTER TABLE r SET (replication = 'leader') | 10000";
            play(&meter, &mut own, script).await.unwrap();
            let are_moving = ["t", "a"].map(|name| super::job_tests::keyspace(&meter.scenario, name).is_changing());
            assert_eq!(are_moving, [false, true]);
            assert_eq!(ask(&mut of_range, "COMMIT").await.unwrap_err().state().as_str(), "40001");
            play(&meter, &mut of_auto, "COMMIT | 8000").await.unwrap();
            assert!(!is_moving(&meter));
            let kept = ask(&mut own, "SELECT v FROM t JOIN a USING (k)").await.unwrap();
            assert_eq!(kept, "Int4(60)\nSELECT 1");
        });
    }
}

#[test]
fn conversions_wait_for_a_holder_without_limit() {
    with_meter_of(small(1), SINGLE, |meter| async move {
        let changes = [CONVERSIONS[0], CONVERSIONS[1], "ALTER TABLE t# SET (replication = 'leader')"];
        let tables = ["0", "1"].map(|number| TABLES.replace('#', number)).join(";");
        let auto =
            "CREATE TABLE t2 (k int PRIMARY KEY, v int) WITH (partitioning = 'auto'); INSERT INTO t2 VALUES (60, 60)";
        meter.setup(&[READ_COMMITTED, &tables, auto]).await;
        let meter = &meter;
        let case = |(number, change): (usize, &'static str)| async move {
            let holding = "BEGIN | DECLARE c CURSOR FOR SELECT (SELECT v FROM t# WHERE k > n ORDER BY k LIMIT 1) \
                           FROM generate_series(55, 57) n | 90000 | MOVE ALL c";
            let end_of = async |script: &str| {
                play(meter, &mut session(meter, number), &script.replace('#', &number.to_string())).await.unwrap();
                meter.scenario.env.now()
            };
            let (released, changed) = zip(end_of(holding), end_of(&format!("200 | {change}"))).await;
            assert!(released <= changed, "{change}");
        };
        join_all(changes.into_iter().enumerate().map(case).map(Box::pin).collect()).await;
    });
}

#[test]
fn a_cursor_outlasts_the_keyspace_of_its_index_while_tablets_remember_their_ranges() {
    for shape in [SINGLE, CLUSTER] {
        with_meter_of(small(1), shape, |meter| async move {
            meter.setup(&[READ_COMMITTED, &TABLES.replace('#', ""), "ALTER INDEX i SET (placement = 'global')"]).await;
            meter.setup(&["CREATE TABLE other (k int PRIMARY KEY) PARTITION BY RANGE (k)"]).await;
            act(&meter, "i", split(50), true).await;
            let declare = "3000 | SET enable_seqscan = off | BEGIN | DECLARE c CURSOR FOR \
                           SELECT sum((SELECT k FROM t WHERE v > n ORDER BY v LIMIT 1)) FROM generate_series(47, 52) n";
            let [mut own, mut early, mut late] = [0, 1, 2].map(|number| session(&meter, number));
            for reader in [&mut early, &mut late] {
                play(&meter, reader, declare).await.unwrap();
            }
            let change = "BEGIN | ALTER INDEX i SET (placement = 'local') | COMMIT | UPDATE t SET v = 0 | 3000";
            play(&meter, &mut own, change).await.unwrap();
            assert_eq!(ask(&mut early, "FETCH c").await.unwrap(), "Int8(303)\nFETCH 1");
            for key in [30, 20, 10] {
                act(&meter, "other", split(key), true).await;
            }
            assert_eq!(ask(&mut late, "FETCH c").await.unwrap_err().state().as_str(), "40001");
        });
    }
}

#[test]
fn online_ddl_waits_neither_for_itself_nor_for_unrelated_sessions() {
    with_meter_of(small(1), SINGLE, |meter| async move {
        meter.setup(&[READ_COMMITTED, &TABLES.replace('#', ""), "CREATE DATABASE elsewhere"]).await;
        let (user, database, remote) = ("distdb".into(), "elsewhere".into(), "client".into());
        let startup = Startup { user, database, remote, ..Startup::default() };
        let mut elsewhere = meter.door(0, 0).coordinator.open_session(startup).unwrap();
        let (mut own, mut other) = (session(&meter, 0), session(&meter, 1));
        for session in [&mut elsewhere, &mut other] {
            play(&meter, session, "BEGIN | DO $$BEGIN END$$").await.unwrap();
        }
        play(&meter, &mut own, "SET statement_timeout = '20s' | REINDEX INDEX CONCURRENTLY i").await.unwrap();

        play(&meter, &mut other, "DELETE FROM t WHERE k = 1 | SELECT 1 / 0").await.unwrap_err();
        let script = "DECLARE c CURSOR WITH HOLD FOR SELECT repeat('x', 1000 + k) FROM t, generate_series(1, 80) | \
                      ALTER INDEX i SET (placement = 'global') | CLOSE c | SELECT pg_advisory_lock(1)";
        play(&meter, &mut own, script).await.unwrap();

        play(&meter, &mut other, "ROLLBACK | BEGIN | DELETE FROM t WHERE k = 1").await.unwrap();
        let blockers = format!("500 | SELECT cardinality(pg_blocking_pids({}))", own.process_id());
        let locking = async {
            assert!(play(&meter, &mut other, &blockers).await.unwrap().starts_with("Int4(1)"));
            let error = ask(&mut other, "SET LOCAL lock_timeout = '10s'; SELECT pg_advisory_lock(1)").await;
            assert_eq!(error.unwrap_err().state().as_str(), "40P01");
        };
        zip(ask(&mut own, "ALTER INDEX i SET (placement = 'local')"), locking).await.0.unwrap();
    });
}

#[test]
fn a_node_is_removed_while_a_transaction_holds_up_the_moves_of_a_ring() {
    with_meter_of(small(1), Shape::Cluster { nodes: 4, cores: 1 }, |meter| async move {
        let create = "CREATE TABLE t (k int PRIMARY KEY) WITH (partitioning = 'ring', partitions_per_node = 4)";
        meter.setup(&[READ_COMMITTED, create]).await;
        let (mut long, shard) = (session(&meter, 0), meter.door(0, 0).coordinator.shard().clone());
        ask(&mut long, "BEGIN; INSERT INTO t SELECT generate_series(1, 100)").await.unwrap();
        shard.control().change_topology(Change::Leave { name: "n4".into() }).await.unwrap();
        sleep(&meter, 30_000).await;
        assert_eq!((shard.control().topology().members.len(), is_moving(&meter)), (3, true));
        let count = play(&meter, &mut long, "COMMIT | 8000 | SELECT count(*) FROM t").await.unwrap();
        assert_eq!((count.as_str(), is_moving(&meter)), ("Int8(100)\nSELECT 1", false));
    });
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_hold_with_scalable_defaults() {
    for plan in seeds(1000..1010).map(|seed| Plan::of(Plan::SMALL_FROM + seed)).filter(|plan| plan.is_scalable) {
        let outcome = super::run(&plan);
        assert!(
            outcome.violations.is_empty(),
            "{}\nseed {}: {:#?}",
            outcome.trace.join("\n"),
            plan.seed,
            outcome.violations
        );
        let moves = outcome.trace.iter().filter(|line| line.contains("partitions have moved")).count();
        let conversions = ["placements set", "partitionings set"].map(|what| outcome.counts.get(what));
        println!("seed {}: {moves} moves, {conversions:?} conversions", plan.seed);
    }
}
