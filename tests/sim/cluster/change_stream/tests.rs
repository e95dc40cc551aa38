//! What a stream sends of each kind of statement, and what that costs.

use super::{
    create_slot,
    mirror::{Mirror, State},
    publication,
};
use crate::cluster::{
    Errand, Plan, Scenario,
    history_tests::small_plan,
    load_tests::copy,
    statement_tests::{BALANCED, ask, session, shard},
    tests::with_table_of,
};
use distdb::{
    base::{ids::StorageId, key, sqlstate::SqlState, time::Timestamp, value::Value},
    cluster::Change,
    coordinator::{
        DEFAULT_NAMESPACE, Export, RecordKey, RestoreStep, Session, TableChoice, TableStep,
        changes::{ChangeStream, Event, Scope},
    },
    shard::Shard,
    storage::lsm::{Direction, View},
    txn::Broken,
};
use std::{ops::Bound, rc::Rc, time::Duration};

/// A session, and a stream of the publication `p`.
struct Subscription {
    shard: Shard,
    session: Session,
    start: State,
    position: Timestamp,
    stream: ChangeStream,
}

impl Subscription {
    async fn after(scenario: &Scenario, setup: &str) -> Subscription {
        let (shard, mut session) = (shard(&scenario.machines.all[0]), session(&scenario.machines.all[0]));
        scenario.env.sleep(BALANCED).await;
        ask(&mut session, setup).await.unwrap();
        let position = create_slot(scenario, "s", None).await;
        let stream = ChangeStream::open(&shard, publication("p"), position).await.unwrap();
        Subscription { start: State::read(&shard, position).await.unwrap(), shard, session, position, stream }
    }

    async fn run(&mut self, text: &str) {
        ask(&mut self.session, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"));
    }

    /// The transactions of one round.
    async fn round(&mut self) -> String {
        let show = |row: Vec<Value>| {
            let values = row.iter().map(|value| match value {
                Value::Text(text) => text.to_string(),
                Value::Bytea(bytes) => String::from_utf8_lossy(bytes).into(),
                other => other.as_integer().map_or("_".into(), |number| number.to_string()),
            });
            Vec::from_iter(values).join(",")
        };
        let (mut transactions, mut changes) = (String::new(), Vec::new());
        loop {
            match self.stream.next().await.unwrap() {
                Event::Begin { .. } | Event::Stored { .. } => {}
                Event::Message { is_transactional, prefix, content, .. } => {
                    let shown = format!("{prefix}:{}", String::from_utf8_lossy(&content));
                    if is_transactional { changes.push(shown) } else { transactions += &shown }
                }
                Event::Truncate { tables, .. } => {
                    changes.extend(tables.iter().map(|table| format!("truncate {}", table.name)))
                }
                Event::Row { old: None, new, .. } => changes.push(format!("+{}", show(new.unwrap()))),
                Event::Row { old: Some(old), new: None, .. } => changes.push(format!("-{}", show(old))),
                Event::Row { old: Some(old), new: Some(new), .. } => {
                    changes.push(format!("{}>{}", show(old), show(new)))
                }
                Event::Commit(_) => transactions += &format!("[{}]", std::mem::take(&mut changes).join(" ")),
                Event::Closed(_) => return transactions,
            }
        }
    }

    /// Reads all again as one backlog, after a compaction, and in both scopes.
    async fn check_backlog(&mut self, expected: &str) {
        self.run("VACUUM FULL").await;
        self.stream = ChangeStream::open(&self.shard, publication("p"), self.position).await.unwrap();
        assert_eq!(self.round().await, expected);
        let mut stream = ChangeStream::open(&self.shard, Scope::Everything, self.position).await.unwrap();
        let (mut mirror, mut is_closed) = (Mirror::copy_of(&self.start, true), false);
        while !is_closed {
            let event = stream.next().await.unwrap();
            is_closed = matches!(event, Event::Closed(_));
            mirror.apply(event);
        }
        mirror.compare(&State::read(&self.shard, mirror.position).await.unwrap());
        assert_eq!(mirror.problems, [""; 0]);
    }
}

fn plan(nodes: u32) -> Plan {
    Plan { cores: if nodes == 1 { 2 } else { 1 }, ..small_plan(1, nodes) }
}

/// Runs each line of a script, and expects the transactions that follow its `=>`.
fn check(setup: &'static str, script: &'static str) {
    check_on(plan, setup, script);
}

fn check_on(plan: fn(u32) -> Plan, setup: &'static str, script: &'static str) {
    for nodes in [1, 3] {
        with_table_of(plan(nodes), move |scenario| async move {
            let (mut subscription, mut all) = (Subscription::after(&scenario, setup).await, String::new());
            for line in script.lines() {
                let (text, expected) = line.split_once(" => ").unwrap_or((line, ""));
                subscription.run(text).await;
                assert_eq!(subscription.round().await, expected, "{nodes} nodes: {text}");
                all += expected;
            }
            subscription.check_backlog(&all).await;
        });
    }
}

#[test]
fn a_transaction_has_what_its_statements_did() {
    check(
        "CREATE TABLE t (k INT PRIMARY KEY, u INT UNIQUE, v INT); CREATE PUBLICATION p FOR ALL TABLES;
        CREATE TABLE c (k INT PRIMARY KEY, parent INT REFERENCES late ON UPDATE CASCADE ON DELETE CASCADE)",
        "INSERT INTO t VALUES (2, 2, 0), (3, NULL, 0), (1, 1, 0) => [+2,2,0 +3,_,0 +1,1,0]
        UPDATE t SET u = 3 WHERE k = 3 => [3,_,0>3,3,0]
        UPDATE t SET u = 4 WHERE k = 3 => [3,3,0>3,4,0]
        UPDATE t SET k = 4 WHERE k = 3 => [3,4,0>4,4,0]
        INSERT INTO t VALUES (9, 9, 9); UPDATE t SET v = 8 WHERE k = 9; DELETE FROM t WHERE k = 9 => [+9,9,9 9,9,9>9,9,8 -9,9,8]
        UPDATE t SET v = 1 WHERE k = 4; UPDATE t SET v = 2 WHERE k = 4 => [4,4,0>4,4,1 4,4,1>4,4,2]
        DELETE FROM t WHERE k = 4; INSERT INTO t VALUES (4, 5, 0) ON CONFLICT (k) DO UPDATE SET v = 7 => [-4,4,2 +4,5,0]
        UPDATE t SET u = 0 WHERE k = 1; UPDATE t SET u = 1 WHERE k = 2; UPDATE t SET u = 2 WHERE k = 1 => [1,1,0>1,0,0 2,2,0>2,1,0 1,0,0>1,2,0]
        BEGIN; DELETE FROM t WHERE k = 4; SAVEPOINT a; DELETE FROM t; ROLLBACK TO a; UPDATE t SET k = 4 WHERE k = 2; COMMIT => [-4,5,0 2,1,0>4,1,0]
        DO $$ BEGIN INSERT INTO late VALUES (1); BEGIN INSERT INTO late VALUES (2), (1); EXCEPTION WHEN others THEN END; END $$ => [+1]
        INSERT INTO c VALUES (7, 1); UPDATE late SET k = 2; DELETE FROM late => [+7,1 1>2 7,1>7,2 -2 -7,2]
        SELECT pg_logical_emit_message(true, 'p', 'a'); DELETE FROM t WHERE k = 1; SELECT pg_logical_emit_message(true, 'q', 'b'::bytea) => [p:a -1,2,0 q:b]
        BEGIN; SELECT pg_logical_emit_message(true, 'p', 'a'), pg_logical_emit_message(false, 'p', 'b'); ROLLBACK => p:b
        UPDATE t SET v = 1; TRUNCATE t; INSERT INTO t VALUES (5); UPDATE t SET v = 2; TRUNCATE t; INSERT INTO t VALUES (6) => [4,1,0>4,1,1 truncate t +5,_,_ 5,_,_>5,_,2 truncate t +6,_,_]
        CREATE TABLE n AS SELECT 1 k; INSERT INTO n VALUES (2); TRUNCATE n => [+1 +2 truncate n]
        ALTER TABLE t ALTER u TYPE INT USING 3; UPDATE t SET v = 1; UPDATE t SET k = 7 => [6,_,_>6,3,_ 6,3,_>6,3,1 6,3,1>7,3,1]
        ALTER PUBLICATION p SET (publish = 'insert')
        DELETE FROM t; INSERT INTO t VALUES (7, 1, 1); UPDATE t SET v = 2; UPDATE t SET k = 8; TRUNCATE t => [+7,1,1]",
    );
}

#[test]
fn changes_from_before_a_publication_lead_to_the_committed_rows() {
    check(
        "CREATE TABLE t (k INT PRIMARY KEY, v INT); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)",
        "DELETE FROM t WHERE k = 1; UPDATE t SET v = 1; INSERT INTO t VALUES (4, 1), (5, 1); CREATE PUBLICATION p FOR TABLE t; \
            INSERT INTO t VALUES (1, 2); UPDATE t SET v = 2 WHERE k IN (2); UPDATE t SET v = 2 WHERE k = 4; DELETE FROM t WHERE k = 5 \
            => [-1,0 3,0>3,1 +1,2 2,0>2,2 +4,2]",
    );
}

/// The number of chunks of change journals that a single node has.
async fn journal_chunks(scenario: &Scenario) -> usize {
    let (tree, prefix) =
        (shard(&scenario.machines.all[0]).transactions().lsm().clone(), StorageId::JOURNAL.0.to_be_bytes());
    let range = (Bound::Included(prefix.to_vec()), Bound::Excluded(key::prefix_end(&prefix).unwrap()));
    let (mut cursor, mut chunks) = (tree.cursor(View::at(Timestamp::MAX), range, Direction::Forward), 0);
    while cursor.next().await.unwrap() {
        chunks += 1;
    }
    chunks
}

#[test]
fn a_journal_is_stored_only_if_it_is_needed_and_goes_with_the_old_versions() {
    with_table_of(Plan { cores: 1, ..plan(1) }, |scenario| async move {
        let setup = "CREATE TABLE t (k INT PRIMARY KEY, u INT UNIQUE, v INT); CREATE PUBLICATION p FOR TABLE t";
        let mut subscription = Subscription::after(&scenario, setup).await;
        for (text, chunks) in [
            ("INSERT INTO late VALUES (1), (2); DELETE FROM late", 0),
            ("BEGIN; INSERT INTO late VALUES (1); INSERT INTO t VALUES (1, 1, 1); COMMIT", 0),
            ("UPDATE t SET v = 2", 0),
            ("BEGIN; DELETE FROM t WHERE k = 1; SAVEPOINT a; INSERT INTO t VALUES (2); ROLLBACK TO a; COMMIT", 0),
            ("INSERT INTO t VALUES (1), (2)", 1),
            ("VACUUM FULL", 1),
            ("SELECT pg_drop_replication_slot('s')", 1),
        ] {
            subscription.run(text).await;
            assert_eq!(journal_chunks(&scenario).await, chunks, "{text}");
        }
        scenario.env.sleep(Duration::from_secs(15)).await;
        subscription.run("VACUUM").await;
        assert_eq!(journal_chunks(&scenario).await, 0);
    });
}

/// The journal leaves the session's memory, and a rollback cuts it within a block.
#[test]
fn a_long_journal_follows_its_savepoints() {
    with_table_of(plan(1), |scenario| async move {
        let setup = "CREATE TABLE t (k INT PRIMARY KEY, v TEXT); CREATE PUBLICATION p FOR TABLE t";
        let mut subscription = Subscription::after(&scenario, setup).await;
        let text = "BEGIN; INSERT INTO t SELECT n, repeat('a', 400) FROM generate_series(1, 4000) n; SAVEPOINT a;
            UPDATE t SET v = 'b'; ROLLBACK TO a; UPDATE t SET v = 'c'; SAVEPOINT b; DELETE FROM t; ROLLBACK TO b; COMMIT";
        subscription.run(text).await;
        let sent = subscription.round().await.replace(&"a".repeat(400), "a");
        let mut changes = Vec::from_iter(sent.trim_matches(['[', ']']).split(' ').map(str::to_owned));
        changes[4000..].sort_by_key(|change| change.split(',').next().unwrap().parse::<u32>().unwrap());
        let expected = (1..=4000).map(|k| format!("+{k},a")).chain((1..=4000).map(|k| format!("{k},a>{k},c")));
        assert!(changes == Vec::from_iter(expected), "{} changes", changes.len());
    });
}

/// Release 0.4 stores no journal.
#[test]
fn without_a_journal_deletes_come_first_and_free_the_unique_values() {
    check_on(
        |nodes| Plan { adjust: |it| it.transactions.broken = Some(Broken::StreamsNetChanges), ..plan(nodes) },
        "CREATE TABLE t (k INT PRIMARY KEY, u INT UNIQUE, v INT); CREATE PUBLICATION p FOR ALL TABLES;
        CREATE TABLE e (k INT PRIMARY KEY, name TEXT, state INT); CREATE UNIQUE INDEX ON e (lower(name)) WHERE state > 0;
        CREATE FUNCTION f(n INT) RETURNS INT IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n; END';
        CREATE TABLE x (k INT PRIMARY KEY, a INT, b INT, c INT, EXCLUDE (a WITH =)); CREATE UNIQUE INDEX ON x (f(b))",
        "INSERT INTO t VALUES (1, 1, 0), (2, 2, 0), (3, NULL, 0) => [+1,1,0 +2,2,0 +3,_,0]
        UPDATE t SET u = 3 WHERE k = 3 => [3,_,0>3,3,0]
        UPDATE t SET v = v WHERE k = 3 => [3,3,0>3,3,0]
        SELECT * FROM t FOR UPDATE
        INSERT INTO t VALUES (9, 9, 9); DELETE FROM t WHERE k = 9
        UPDATE t SET u = -u WHERE k < 3; UPDATE t SET u = 3 + u WHERE k < 3 => [-1,1,0 -2,2,0 +1,2,0 +2,1,0]
        UPDATE t SET v = 1 WHERE k = 1; UPDATE t SET k = 0 WHERE k = 3 => [-3,3,0 +0,3,0 1,2,0>1,2,1]
        INSERT INTO e VALUES (1, 'a', 1); INSERT INTO x VALUES (1, 1, 1, 1) => [+1,a,1 +1,1,1,1]
        UPDATE e SET name = 'A', state = 2 => [1,a,1>1,A,2]
        UPDATE e SET name = 'b' => [-1,A,2 +1,b,2]
        UPDATE e SET state = 0 => [-1,b,2 +1,b,0]
        UPDATE e SET name = 'c' => [1,b,0>1,c,0]
        UPDATE x SET a = 2 => [-1,1,1,1 +1,2,1,1]
        UPDATE x SET b = 2 => [-1,2,1,1 +1,2,2,1]
        UPDATE x SET c = 2 => [1,2,2,1>1,2,2,2]
        ALTER PUBLICATION p SET (publish = 'insert, update')
        UPDATE t SET u = 7 WHERE k = 2; INSERT INTO t VALUES (-1, 1, 0); DELETE FROM x => [2,1,0>2,7,0 +-1,1,0]
        TRUNCATE t",
    );
}

#[test]
fn each_transaction_has_the_publications_of_its_time() {
    check(
        "CREATE TABLE t (k INT, v INT); ALTER TABLE t REPLICA IDENTITY FULL",
        "INSERT INTO t VALUES (1, 1)
        CREATE PUBLICATION p FOR TABLE t WHERE (v > 5); INSERT INTO t VALUES (2, 6), (3, NULL) => [+2,6]
        UPDATE t SET v = 7 - v WHERE k = 2; UPDATE t SET v = 7 - v WHERE k <> 2 => [-2,6 +1,6]
        UPDATE t SET v = v + 1; INSERT INTO late VALUES (1) => [1,6>1,7]
        DELETE FROM t => [-1,7]
        ALTER PUBLICATION p SET TABLE late
        INSERT INTO t VALUES (9, 9); DELETE FROM late => [-1]
        DROP PUBLICATION p
        INSERT INTO late VALUES (2)",
    );
}

#[test]
fn schema_changes_send_only_the_rows_that_they_change() {
    check(
        "CREATE PUBLICATION p FOR ALL TABLES",
        "CREATE TABLE t AS SELECT 1 k, 1 v => [+1,1]
        ALTER TABLE t ADD PRIMARY KEY (k)
        INSERT INTO t VALUES (2, 2); TRUNCATE t, late; INSERT INTO t VALUES (3, 3) => [+2,2 truncate t truncate late +3,3]
        BEGIN; SAVEPOINT a; TRUNCATE t; ROLLBACK TO a; COMMIT
        ALTER TABLE t ADD c INT DEFAULT 7
        UPDATE t SET v = 4 => [3,3,7>3,4,7]
        ALTER TABLE t DROP c
        VACUUM FULL t
        CREATE INDEX CONCURRENTLY ON t (v)
        ALTER TABLE t SET (replication_factor = 1)
        ALTER TABLE t SET (partitioning = 'auto')
        INSERT INTO t VALUES (5, 5); ALTER TABLE t ALTER k TYPE BIGINT => [+5,5,_]
        DELETE FROM t WHERE k = 5; ALTER TABLE t ALTER v TYPE INT USING v + 1 => [-5,5,_ 3,4,_>3,5,_]
        ALTER TABLE t ALTER v TYPE TEXT USING v || 'x' => [3,_,_>3,5x,_]
        ALTER TABLE t ADD s SERIAL => [3,5x,_,_>3,5x,_,1]
        ALTER TABLE t ALTER k TYPE TEXT => [truncate t +3,5x,_,1]
        DROP TABLE t
        CREATE TABLE h (k INT, v INT); ALTER TABLE h REPLICA IDENTITY FULL
        INSERT INTO h VALUES (1, 1), (1, 1), (1, 2) => [+1,1 +1,1 +1,2]
        ALTER TABLE h ALTER v TYPE INT USING v * v => [-1,2 +1,4]
        DELETE FROM h WHERE v = 1; ALTER TABLE h ADD PRIMARY KEY (k) => [-1,1 -1,1 -1,4 +1,4]
        ALTER PUBLICATION p SET (publish = 'insert')
        INSERT INTO h VALUES (2, 2); ALTER TABLE h ALTER k TYPE TEXT => [+2,2]",
    );
}

#[test]
fn restored_tables_and_key_value_calls_are_changes() {
    with_table_of(plan(3), |scenario| async move {
        let setup = "INSERT INTO late VALUES (1), (2); CREATE PUBLICATION p FOR ALL TABLES;
            CREATE TABLE kv.n (partition_key TEXT, clustering_key TEXT, value TEXT, PRIMARY KEY (partition_key, clustering_key))";
        let mut subscription = Subscription::after(&scenario, setup).await;
        let coordinator = scenario.machines.all[1].door(0).unwrap().coordinator;
        let (mut export, contents) = Export::begin(coordinator.shard()).await.unwrap();
        let choice = TableChoice { name: "late".into(), new_name: Some("again".into()) };
        let begun =
            coordinator.restore_table(TableStep::Begin(contents.timestamp), &choice, &contents.catalog).await.unwrap();
        while let Some(page) = export.next_page().await.unwrap() {
            let (table, index) = (contents.parts[page.part].table, contents.parts[page.part].index);
            if table == begun.table {
                coordinator
                    .restore(RestoreStep::Write { restore: begun.restore, table, index }, &page.rows)
                    .await
                    .unwrap();
            }
        }
        assert_eq!(subscription.round().await, "");
        coordinator.restore_table(TableStep::Finish(begun.restore), &choice, &contents.catalog).await.unwrap();
        for (namespace, value) in [("n", Some(&b"v"[..])), ("n", None), (DEFAULT_NAMESPACE, Some(&b"w"[..]))] {
            coordinator
                .records()
                .write(namespace, RecordKey { partition: b"a", clustering: b"b" }, value)
                .await
                .unwrap();
        }
        subscription.check_backlog("[+1 +2][+a,b,v][-a,b,v]").await;
    });
}

/// An INSERT of constants asks for no epoch, so only the schema change can bring the clock of its leader up to date.
#[test]
fn a_write_commits_after_the_schema_change_that_it_follows() {
    with_table_of(plan(5), |scenario| async move {
        let setup = "CREATE TABLE t (k INT PRIMARY KEY) WITH (replication_factor = 1); CREATE PUBLICATION p";
        let mut subscription = Subscription::after(&scenario, setup).await;
        for (k, machine) in scenario.machines.all.iter().cycle().take(10).enumerate() {
            subscription.run(["ALTER PUBLICATION p SET TABLE t", "TRUNCATE t"][k % 2]).await;
            ask(&mut session(machine), &format!("INSERT INTO t VALUES ({k})")).await.unwrap();
            assert_eq!(subscription.round().await, format!("{}[+{k}]", ["", "[truncate t]"][k % 2]));
            subscription.run(["SELECT 1", "ALTER PUBLICATION p DROP TABLE t"][k % 2]).await;
        }
    });
}

#[test]
fn a_backlog_outlasts_dropped_tables_a_restart_and_a_removed_node() {
    for nodes in [1, 4] {
        with_table_of(plan(nodes), move |scenario| async move {
            let Scenario { env, machines, .. } = &scenario;
            let mut subscription = Subscription::after(&scenario, "CREATE PUBLICATION p FOR ALL TABLES").await;
            for text in [
                "CREATE TABLE t (k INT PRIMARY KEY) WITH (replication_factor = 1); INSERT INTO t VALUES (1)",
                "ALTER TABLE t ALTER k TYPE BIGINT USING k + 1",
                "INSERT INTO late SELECT generate_series(3, 9)",
                "DROP TABLE t",
            ] {
                subscription.run(text).await;
            }
            let Subscription { start, position, .. } = { subscription };
            if nodes > 1 {
                scenario.operator(5).run(0, vec![Errand::Remove], Rc::default()).await;
                env.sleep(BALANCED).await;
                machines.let_go_of_removed();
                assert_eq!(scenario.trace.counted("nodes removed"), 1);
            }
            machines.all.iter().for_each(|machine| machines.stop(machine, true));
            machines.all.iter().for_each(|machine| machines.start(machine).unwrap());
            env.sleep(BALANCED).await;
            let machine = machines.all.iter().find(|machine| machine.is_on()).unwrap();
            let (shard, session) = (shard(machine), session(machine));
            let stream = ChangeStream::open(&shard, publication("p"), position).await.unwrap();
            Subscription { shard, session, start, position, stream }
                .check_backlog("[+1][-1 +2][+3 +4 +5 +6 +7 +8 +9]")
                .await;
        });
    }
}

#[test]
fn a_position_without_history_is_refused() {
    with_table_of(plan(3), |scenario| async move {
        let (shard, mut session) = (shard(&scenario.machines.all[0]), session(&scenario.machines.all[0]));
        let future = ChangeStream::open(&shard, Scope::Everything, Timestamp::END).await;
        assert_eq!(future.err().unwrap().state(), SqlState::INVALID_PARAMETER_VALUE);
        scenario.env.sleep(BALANCED).await;
        shard.kv().catch_up().await.unwrap();
        let snapshot = shard.begin_snapshot();
        let mut stream = ChangeStream::open(&shard, Scope::Everything, snapshot.timestamp()).await.unwrap();
        drop(snapshot);
        for text in ["INSERT INTO late VALUES (1)", "DELETE FROM late", "VACUUM FULL"] {
            ask(&mut session, text).await.unwrap();
        }
        for _ in 0..2 {
            assert_eq!(stream.next().await.err().unwrap().state(), SqlState::SNAPSHOT_TOO_OLD);
        }
    });
}

#[test]
fn the_cost_follows_the_changes_and_an_idle_stream_scans_nothing() {
    for nodes in [1, 3] {
        with_table_of(plan(nodes), |scenario| async move {
            let setup = "CREATE TABLE small (k INT PRIMARY KEY, v INT); CREATE TABLE large (k INT PRIMARY KEY, v INT);
                INSERT INTO small SELECT 10 * n, 0 FROM generate_series(1, 1000) n;
                INSERT INTO large SELECT n, 0 FROM generate_series(1, 10000) n; CREATE PUBLICATION p FOR TABLE small, large";
            let (mut subscription, mut costs) = (Subscription::after(&scenario, setup).await, Vec::new());
            let steps = || shard(&scenario.machines.all[0]).router().traffic().change_steps.get();
            subscription.run("VACUUM FULL").await;
            subscription.round().await;
            for table in ["small", "large"] {
                let before = steps();
                for part in 0..2 {
                    subscription.run(&format!("UPDATE {table} SET v = 1 WHERE k % 20 = {part}0")).await;
                    assert_eq!(subscription.round().await.matches('>').count(), 500);
                }
                costs.push(steps() - before);
            }
            println!("steps for 1,000 changes: {costs:?}");
            assert!(costs[0] >= 1000 && costs[1] <= costs[0] * 5 / 4, "{costs:?}");
            let before = steps();
            for k in 0..10 {
                subscription.run(&format!("INSERT INTO late VALUES ({k})")).await;
                scenario.env.sleep(Duration::from_millis(300)).await;
                assert_eq!(subscription.round().await, "");
            }
            assert_eq!(steps(), before);
        });
    }
}

#[test]
fn a_transaction_may_be_larger_than_the_memory() {
    const BUDGET: usize = 2 << 20;
    const ROWS: i64 = 24_000;
    with_table_of(Plan { adjust: |options| options.statements_bytes_max = BUDGET, ..plan(1) }, |scenario| async move {
        let setup = "CREATE TABLE loads (k INT PRIMARY KEY, batch INT, v TEXT); CREATE PUBLICATION p FOR ALL TABLES";
        let mut subscription = Subscription::after(&scenario, setup).await;
        subscription.run("BEGIN; INSERT INTO loads VALUES (0, 0, repeat('long', 25000))").await;
        for first in (1..=ROWS as u64).step_by(4000) {
            copy(&mut subscription.session, first..first + 4000).await.unwrap();
        }
        subscription.run("COMMIT").await;
        let (scratch, mut peak, mut rows) = (subscription.shard.scratch().clone(), 0, 0);
        loop {
            let mut next = subscription.stream.next();
            let measured = std::future::poll_fn(|context| {
                peak = scratch.budget().used().max(peak);
                next.as_mut().poll(context)
            });
            match measured.await.unwrap() {
                Event::Row { new: Some(new), .. } => {
                    assert_eq!(new[0].as_integer(), Some(rows));
                    assert!(rows > 0 || new[2] == Value::text("long".repeat(25_000)));
                    rows += 1;
                }
                Event::Commit(_) => break,
                _ => {}
            }
        }
        let spilled = scratch.statistics().written_bytes;
        println!("{peak} bytes of memory, {spilled} spilled");
        assert!(rows == ROWS + 1 && peak < BUDGET / 2 && spilled > 2 * BUDGET as u64, "{rows} {peak} {spilled}");
    });
}

/// The stored versions share their long value, and each sorted one has it twice.
#[test]
fn a_backlog_may_be_larger_than_the_disk() {
    const FREE_BYTES: u64 = 8 << 20;
    const UPDATES: i64 = 80;
    with_table_of(
        Plan { adjust: |options| options.statements_bytes_max = 2 << 20, ..plan(1) },
        |scenario| async move {
            let setup = "CREATE TABLE t (k INT PRIMARY KEY, n INT, v TEXT); CREATE PUBLICATION p FOR ALL TABLES;
            INSERT INTO t VALUES (0, 0, repeat('long', 25000))";
            let (mut subscription, only) = (Subscription::after(&scenario, setup).await, &scenario.machines.all[0]);
            let mut expected = Vec::new();
            for n in 1..=UPDATES {
                subscription.run("UPDATE t SET n = n + 1 WHERE k = 0").await;
                expected.push(vec![n]);
                if n == UPDATES / 2 {
                    subscription
                        .run("ALTER TABLE t ADD c INT; INSERT INTO t SELECT g, -g, v FROM t, generate_series(1, 25) g")
                        .await;
                    expected.push(Vec::from_iter((1..=25).map(|k| -k)));
                }
            }
            let reserve = Change::Set { name: "disk_reserve".into(), value: Some(FREE_BYTES / 2) };
            subscription.shard.control().change_topology(reserve).await.unwrap();
            only.disk().set_size(only.disk_bytes() + FREE_BYTES);
            scenario.env.sleep(Duration::from_secs(3)).await;
            let (mut transactions, mut peak) = (Vec::<Vec<i64>>::new(), 0);
            loop {
                match subscription.stream.next().await.unwrap() {
                    Event::Begin { .. } => transactions.push(Vec::new()),
                    Event::Row { new: Some(new), .. } => transactions.last_mut().unwrap().extend(new[1].as_integer()),
                    Event::Closed(_) => break,
                    _ => {}
                }
                peak = subscription.shard.scratch().statistics().bytes.max(peak);
            }
            assert_eq!(transactions, expected);
            assert!(0 < peak && peak < FREE_BYTES, "{peak}");
        },
    );
}
