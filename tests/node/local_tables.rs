//! The typed shard-local handle, on one node and on three.

use crate::{
    cluster::{CORES, PATIENCE},
    key_value::{Nodes, state},
};
use distdb::{
    Result, Row, Value,
    coordinator::{Coordinator, Fetch, PartitionAction, Session, Started, Startup, TableName},
    local::{LocalScan, LocalTable, ShardId},
};
use futures_lite::future::{or, poll_once, zip};
use std::time::Duration;

/// Runs a test on the core that owns a key. Exactly one node names one.
fn on_owner(
    nodes: &Nodes,
    table: &str,
    key: Value,
    test: impl AsyncFnOnce(Coordinator) -> Result<()> + Send + 'static,
) {
    let key = [key];
    let owners = Vec::from_iter(nodes.all.iter().filter_map(|it| Some((it, it.owner_of_row(table, &key).unwrap()?))));
    let [(node, core)] = owners[..] else { panic!("{} nodes own the key", owners.len()) };
    node.run_on(core, move |core| async move { test(core).await }).unwrap().unwrap();
}

fn session(core: &Coordinator) -> Session {
    core.open_session(Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() }).unwrap()
}

/// Runs statements, and counts the rows that they return.
async fn sql(session: &mut Session, text: &str) -> Result<usize> {
    let (mut script, mut rows) = (session.parse_script(text).await?, 0);
    while let Some(statement) = session.next_statement(&mut script).await? {
        if let Started::Rows(_) = Box::pin(session.start_simple(&statement, script.statements())).await? {
            while let Fetch::Batch(batch) = Box::pin(session.fetch(0)).await? {
                rows += batch.rows;
            }
        }
    }
    Box::pin(session.end_batch()).await.map(|()| rows)
}

fn shown(rows: impl IntoIterator<Item = Row>) -> String {
    let value = |row: &Row, at| row.get_at::<Option<String>>(at).unwrap().unwrap_or("-".into());
    let line = |row: Row| Vec::from_iter((0..row.values().len()).map(|at| value(&row, at))).join(",");
    Vec::from_iter(rows.into_iter().map(line)).join(" ")
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T>, reason: &str) {
    let Err(error) = outcome else { panic!("not refused: {reason}") };
    assert!(error.state().as_str() == "55000" && error.message().contains(reason), "{error:?}");
}

fn key<const N: usize>(numbers: [i32; N]) -> [Value; N] {
    numbers.map(Value::from)
}

fn n(number: i32) -> [(&'static str, Value); 1] {
    [("n", number.into())]
}

/// Another key than 1 that this core owns, or does not own.
fn other_key(table: &LocalTable, is_owned: bool) -> i32 {
    (2..1000).find(|number| table.owns(&key([*number])).unwrap() == is_owned).unwrap()
}

async fn until_a_lock_is_awaited(core: &Coordinator) -> Result<()> {
    while sql(&mut session(core), "SELECT 1 FROM pg_locks WHERE NOT granted").await? == 0 {
        core.shard().env().sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

fn rows_and_scans(nodes: &Nodes) {
    nodes.sql("CREATE TABLE t (p bigint, a int, b int, n int, PRIMARY KEY (p, a, b)) PARTITION BY HASH (p)");
    on_owner(nodes, "t", 1.into(), async |core| {
        let (t, row, p) = (LocalTable::open(&core, "t").await?, key([1, 1, 1]), key([1]));
        assert!(t.get(&row).await?.is_none() && !t.update(&row, &n(1)).await?);
        assert!(t.insert_if_absent(&row, &[]).await? && !t.insert_if_absent(&row, &n(1)).await?);
        assert_eq!(state(t.insert(&row, &n(1)).await), "23505");
        assert!(t.compare_and_set(&row, &[("n", Value::Null)], &n(2)).await?);
        let (left, right) = zip(t.compare_and_set(&row, &n(2), &n(3)), t.compare_and_set(&row, &n(2), &n(3))).await;
        assert_ne!(left?, right?);
        assert!(!t.compare_and_delete(&row, &n(2)).await? && t.compare_and_delete(&row, &n(3)).await?);
        let (left, right) = zip(t.put(&row, &n(4)), t.put(&row, &n(4))).await;
        left.and(right)?;
        for (a, b) in [(1, 2), (2, 1), (2, 2), (3, 1)] {
            t.put(&key([1, a, b]), &n(0)).await?;
        }
        t.delete(&key([1, 3, 1])).await?;
        assert_eq!(t.get_with(&row, |row| row.get::<i32>("n")).await?, Some(4));
        let scan = LocalScan::new(&p, 2);
        assert_eq!(shown(t.scan(scan).await?), "1,1,1,4 1,1,2,0");
        assert_eq!(shown(t.scan(scan.after(&key([1, 1]))).await?), "1,1,2,0 1,2,1,0");
        assert_eq!(shown(t.scan(scan.descending().before(&key([2]))).await?), "1,1,2,0 1,1,1,4");
        assert_eq!(shown(t.scan(scan.at_least(&key([2])).at_most(&key([2, 1]))).await?), "1,2,1,0");
        assert_refused(t.scan(LocalScan::new(&[], 1)).await, "partitions of another core");

        let far = key([other_key(&t, false), 1, 1]);
        assert_refused(t.get(&far).await, "owned by another core");
        assert_refused(t.put(&far, &n(1)).await, "owned by another core");
        assert_refused(t.insert(&far, &n(1)).await, "owned by another core");
        assert_refused(t.begin(&far[..1]).await, "owned by another core");
        assert_eq!(state(t.delete(&p).await), "22023");
        assert_eq!(state(t.get(&[1.into(), Value::Null, 1.into()]).await), "22023");
        for (name, value, expected) in [
            ("m", Value::Int4(1), "42703"),
            ("a", Value::Int4(1), "42701"),
            ("n", Value::Float8(1.5), "42804"),
            ("n", Value::Int8(1 << 40), "22003"),
            ("n", Value::text("x"), "22P02"),
        ] {
            assert_eq!(state(t.put(&row, &[(name, value)]).await), expected);
        }
        Ok(())
    });
    assert_eq!((nodes.count("t"), nodes.count("t WHERE p = 1 AND a = 1 AND b = 1 AND n = 4")), (4, 1));
}

fn rules(nodes: &Nodes) {
    nodes.sql(
        "CREATE TABLE owner (k int PRIMARY KEY, n int, mail text);
         CREATE TABLE kind (k int PRIMARY KEY);
         CREATE TABLE item (k int REFERENCES owner ON DELETE CASCADE, c int, n int DEFAULT 7 CHECK (n > 0), op text,
             twice int GENERATED ALWAYS AS (2 * n) STORED, kind int REFERENCES kind, PRIMARY KEY (k, c)) PARTITION BY HASH (k);
         CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN IF TG_OP = 'UPDATE' THEN NEW.op := 'old'; ELSE NEW.op := 'new'; END IF; RETURN NEW; END $$;
         CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON item FOR EACH ROW EXECUTE FUNCTION stamp();
         CREATE FUNCTION note() RETURNS int LANGUAGE sql AS 'INSERT INTO kind VALUES (5) RETURNING k';
         CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM note(); RETURN OLD; END';
         CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.k := 2; RETURN NEW; END'",
    );
    on_owner(nodes, "owner", 1.into(), async |core| {
        let (owner, item) = (LocalTable::open(&core, "owner").await?, LocalTable::open(&core, "item").await?);
        let (one, row, mut other) = (key([1]), key([1, 1]), session(&core));
        assert_eq!(state(item.put(&row, &[]).await), "23503");
        let mut transaction = owner.begin(&one).await?;
        transaction.insert(&owner, &one, &[]).await?;
        transaction.put(&item, &row, &[]).await?;
        transaction.commit().await?;
        assert_eq!(shown(item.get(&row).await?), "1,1,7,new,14,-");
        item.put(&row, &n(2)).await?;
        assert_eq!(state(item.put(&row, &n(0)).await), "23514");
        assert_refused(item.update(&row, &[("kind", 1.into())]).await, "item_kind_fkey");
        assert_refused(LocalTable::open(&core, "kind").await?.delete(&one).await, "item_kind_fkey");
        sql(&mut other, "CREATE TRIGGER audit AFTER DELETE ON item FOR EACH ROW EXECUTE FUNCTION audit()").await?;
        assert_refused(owner.delete(&one).await, "trigger \"audit\"");
        assert_eq!(shown(item.get(&row).await?), "1,1,2,old,4,-");
        sql(&mut other, "DROP TRIGGER audit ON item").await?;
        owner.delete(&one).await?;

        sql(&mut other, "INSERT INTO owner VALUES (1); CREATE UNIQUE INDEX by_mail ON owner (mail)").await?;
        assert!(owner.update(&one, &n(1)).await?);
        assert_refused(owner.update(&one, &[("mail", "a".into())]).await, "global index \"by_mail\"");
        sql(&mut other, "CREATE TRIGGER shift BEFORE UPDATE ON owner FOR EACH ROW EXECUTE FUNCTION shift()").await?;
        assert_refused(owner.update(&one, &n(2)).await, "partition key");
        assert_eq!(shown(owner.get(&one).await?), "1,1,-");
        Ok(())
    });
    assert_eq!((nodes.count("item"), nodes.count("kind")), (0, 0));
}

fn transactions(nodes: &Nodes) {
    nodes.sql("CREATE TABLE x (p int, c int, n int, PRIMARY KEY (p, c)) PARTITION BY HASH (p)");
    on_owner(nodes, "x", 1.into(), async |core| {
        let (x, mut other) = (LocalTable::open(&core, "x").await?, session(&core));
        let (p, a, b) = (key([1]), key([1, 1]), key([1, 2]));
        // Write skew: each inserts a row because it has seen none.
        let (mut first, mut second) = (x.begin(&p).await?, x.begin(&p).await?);
        for (transaction, row) in [(&mut first, &a), (&mut second, &b)] {
            assert!(transaction.scan(&x, LocalScan::new(&p, 9)).await?.is_empty());
            transaction.put(&x, row, &n(1)).await?;
            assert!(transaction.get(&x, row).await?.is_some() && x.get(row).await?.is_none());
        }
        assert_refused(first.put(&x, &key([other_key(&x, true), 1]), &n(1)).await, "outside the partition");
        first.commit().await?;
        assert_eq!(state(second.commit().await), "40001");

        let mut failed = x.begin(&p).await?;
        failed.put(&x, &b, &n(1)).await?;
        assert_eq!(state(failed.insert(&x, &a, &n(1)).await), "23505");
        assert_eq!(state(failed.commit().await), "25P02");

        let mut dropped = x.begin(&p).await?;
        dropped.get_for_update(&x, &a).await?;
        assert_eq!(state(sql(&mut session(&core), "SELECT * FROM x FOR UPDATE NOWAIT").await), "55P03");
        dropped.delete(&x, &a).await?;
        drop(dropped);
        assert_eq!(sql(&mut other, "BEGIN; UPDATE x SET n = 2 WHERE p = 1 AND c = 1 RETURNING n").await?, 1);

        // A call that is dropped while it waits ends its transaction.
        let mut waiting = x.begin(&p).await?;
        waiting.put(&x, &b, &n(1)).await?;
        or(waiting.delete(&x, &a), until_a_lock_is_awaited(&core)).await?;
        assert_eq!(state(waiting.commit().await), "25P02");
        x.insert(&b, &n(1)).await?;

        // A put waits for the SQL transaction, and does not abort it.
        let committing = async { until_a_lock_is_awaited(&core).await.and(sql(&mut other, "COMMIT").await) };
        let (put, committed) = zip(x.put(&a, &n(3)), committing).await;
        put.and(committed)?;

        // A commit that has begun ends without its caller.
        let mut left = x.begin(&p).await?;
        left.update(&x, &b, &n(5)).await?;
        drop(poll_once(left.commit()).await);
        while shown(x.get(&b).await?) != "1,2,5" {
            core.shard().env().sleep(Duration::from_millis(5)).await;
        }
        let mut undone = x.begin(&p).await?;
        undone.delete(&x, &b).await?;
        undone.rollback().await;
        assert_eq!(shown(x.scan(LocalScan::new(&p, 9)).await?), "1,1,3 1,2,5");
        Ok(())
    });
}

fn schema_changes(nodes: &Nodes) {
    nodes.sql("CREATE TABLE d (k int PRIMARY KEY, n int NOT NULL)");
    on_owner(nodes, "d", 1.into(), async |core| {
        let (d, mut other, one) = (LocalTable::open(&core, "d").await?, session(&core), key([1]));
        assert_eq!(state(d.put(&one, &[("n", Value::Null)]).await), "23502");
        d.put(&one, &n(1)).await?;
        // The put begins for a table without an index.
        sql(&mut other, "BEGIN; CREATE INDEX ON d (n)").await?;
        let committing = async { until_a_lock_is_awaited(&core).await.and(sql(&mut other, "COMMIT").await) };
        let (put, committed) = zip(d.put(&one, &n(2)), committing).await;
        put.and(committed)?;
        assert_eq!(sql(&mut other, "SET enable_seqscan = off; SELECT n FROM d WHERE n = 2").await?, 1);
        assert_eq!(shown(d.scan(LocalScan::new(&one, 1)).await?), "1,2");
        sql(&mut other, "ALTER TABLE d ADD s text DEFAULT '5', DROP n").await?;
        assert_eq!(d.get_with(&one, |row| Ok(row.bytes("s")? == Some(&b"5"[..]))).await?, Some(true));
        assert_eq!(shown(d.scan(LocalScan::new(&one, 1)).await?), "1,5");
        d.put(&one, &[("s", "6".into())]).await?;
        sql(&mut other, "ALTER TABLE d ALTER s DROP DEFAULT; ALTER TABLE d ALTER s TYPE int USING s::int").await?;
        assert_eq!(d.get_with(&one, |row| row.get::<i32>("s")).await?, Some(6));
        sql(&mut other, "TRUNCATE d").await?;
        assert!(d.get(&one).await?.is_none());
        sql(&mut other, "DROP TABLE d").await?;
        assert_eq!(state(d.delete(&one).await), "42P01");
        sql(&mut other, "CREATE TABLE d (k int)").await?;
        assert_eq!(state(d.get(&one).await), "0A000");
        Ok(())
    });
}

fn splits(nodes: &Nodes) {
    nodes.sql("CREATE TABLE r (k int PRIMARY KEY, n int) PARTITION BY RANGE (k)");
    nodes.sql("INSERT INTO r SELECT generate_series(0, 19), 0");
    on_owner(nodes, "r", 15.into(), async |core| {
        let (r, row, name) = (LocalTable::open(&core, "r").await?, key([15]), TableName::table("r"));
        let (partitions, is_split) = (core.partitions(), std::cell::Cell::new(false));
        let splitting = async {
            let outcome = partitions.run(&name, PartitionAction::Split { pid: 0, key: Some("10".into()) }, true).await;
            is_split.set(true);
            outcome
        };
        let writing = async {
            let mut last = 0;
            while !is_split.get() {
                match r.put(&row, &n(last + 1)).await {
                    Ok(()) => last += 1,
                    refused => assert_refused(refused, "owned by another core"),
                }
                core.shard().env().sleep(Duration::from_millis(1)).await;
            }
            last
        };
        let (last, split) = zip(writing, splitting).await;
        split?;
        assert_eq!(sql(&mut session(&core), &format!("SELECT 1 FROM r WHERE k = 15 AND n = {last}")).await?, 1);
        assert_eq!(r.scan(LocalScan::new(&[], 99).before(&key([10]))).await?.len(), 10);
        // In a cluster this core may lead the other tablet too.
        let expected = if r.owns(&row)? { "ok" } else { "55000" };
        assert_eq!(state(r.scan(LocalScan::new(&[], 99).at_most(&key([10]))).await), expected);
        assert_eq!(state(r.get(&row).await), expected);
        Ok(())
    });
    let own_keys = |core: Coordinator| async move {
        let (r, mut keys) = (LocalTable::open(&core, "r").await.unwrap(), Vec::new());
        r.for_each(|row| row.get::<i32>("k").map(|k| keys.push(k)).map(|()| true)).await.unwrap();
        keys
    };
    let cores = nodes.all.iter().flat_map(|node| (0..CORES).map(move |core| (node, ShardId(core))));
    let mut keys = Vec::from_iter(cores.flat_map(|(node, core)| node.run_on(core, own_keys).unwrap()));
    keys.sort_unstable();
    assert_eq!(keys, Vec::from_iter(0..20));
}

fn namespaces_and_modes(nodes: &Nodes) {
    on_owner(nodes, "kv.records", "a\\\0".into(), async |core| {
        let records = LocalTable::open_namespace(&core, "records").await?;
        for clustering in ["", "c"] {
            records.put(&["a\\\0".into(), clustering.into()], &[("value", "v".into())]).await?;
        }
        assert_eq!(core.shard().local_get(b"a\\\0").await?, Some(b"v".to_vec()));
        assert_eq!(records.scan(LocalScan::new(&["a\\\0".into()], 9)).await?.len(), 2);
        Ok(())
    });
    nodes.sql("CREATE TABLE l (k int PRIMARY KEY, n int) WITH (replication = 'leader'); INSERT INTO l VALUES (1, 0)");
    on_owner(nodes, "l", 1.into(), async |core| {
        let l = LocalTable::open(&core, "l").await?;
        l.put(&key([1]), &n(1)).await?;
        assert!(l.compare_and_set(&key([1]), &n(1), &n(2)).await?);
        assert_eq!(shown(l.get(&key([1])).await?), "1,2");
        Ok(())
    });
    nodes.sql("CREATE TABLE m (k int PRIMARY KEY, n int) WITH (replication = 'multi', write_quorum = 'all')");
    nodes.sql("INSERT INTO m VALUES (1, 0)");
    for node in &nodes.all {
        let calls = |core: Coordinator| async move {
            let (m, one) = (LocalTable::open(&core, "m").await?, key([1]));
            m.put(&one, &n(1)).await?;
            assert_eq!(shown(m.get(&one).await?), "1,1");
            assert_eq!(state(m.compare_and_set(&one, &n(1), &n(2)).await), "0A000");
            assert_eq!(state(m.begin(&one).await), "0A000");
            m.delete(&one).await
        };
        node.run_on(node.owner_of_row("m", &key([1])).unwrap().unwrap(), calls).unwrap().unwrap();
    }
    assert_eq!(nodes.count("m"), 0);
}

fn types(nodes: &Nodes) {
    nodes.sql(
        "CREATE TYPE mood AS ENUM ('sad', 'glad');
         CREATE TABLE \"Odd name\" (m mood, c char(3), d numeric(5, 2), \"select\" date, j jsonb, a bigint[], v varchar(2),
             PRIMARY KEY (m, c, d)) PARTITION BY HASH (m)",
    );
    on_owner(nodes, "Odd name", "glad".into(), async |core| {
        let (t, row) = (LocalTable::open(&core, "Odd name").await?, [Value::text("glad"), "a".into(), 1.5.into()]);
        let array = Value::array(vec![1.into()]);
        let mut columns =
            [("select", "2024-02-29".into()), ("j", "{\"a\":1}".into()), ("a", array), ("v", "ab".into())];
        let expected = "glad,a  ,1.50,2024-02-29,{\"a\": 1},{1},ab";
        t.put(&row, &columns).await?;
        assert_eq!(shown(t.scan(LocalScan::new(&row, 9)).await?), expected);
        assert!(t.compare_and_delete(&row, &columns).await?);
        t.insert(&row, &columns).await?;
        assert_eq!(shown(t.get(&row).await?), expected);
        for (text, code) in [("abc", "22001"), ("\0", "22021")] {
            columns[3].1 = text.into();
            assert_eq!(state(t.put(&row, &columns).await), code);
        }
        Ok(())
    });
}

/// The first owner leads nothing afterwards.
fn leader_change(nodes: &Nodes) {
    nodes.sql("CREATE TABLE h (p int, c int, n int, PRIMARY KEY (p, c)) PARTITION BY HASH (p)");
    nodes.await_leaders();
    on_owner(nodes, "h", 1.into(), async |core| {
        let (h, p, row) = (LocalTable::open(&core, "h").await?, key([1]), key([1, 1]));
        let (mut transaction, mut last) = (h.begin(&p).await?, 0);
        transaction.put(&h, &key([1, 2]), &n(1)).await?;
        h.put(&row, &n(last)).await?;
        let began = std::time::Instant::now();
        while h.owns(&p)? {
            assert!(began.elapsed() < PATIENCE, "the core keeps the tablet");
            match zip(h.put(&row, &n(last + 1)), core.shard().control().hand_over_all(PATIENCE)).await.0 {
                Ok(()) => last += 1,
                refused => assert_refused(refused, "owned by another core"),
            }
        }
        assert_refused(h.get(&row).await, "owned by another core");
        assert_refused(h.delete(&row).await, "owned by another core");
        assert_refused(transaction.commit().await, "owned by another core");
        // The transaction has left neither its row nor its lock.
        let check = format!("INSERT INTO h VALUES (1, 2, -1); SELECT 1 FROM h WHERE p = 1 AND n = {last}");
        assert_eq!(sql(&mut session(&core), &check).await?, 1);
        Ok(())
    });
}

#[test]
fn a_handle_follows_stored_settings_and_replaces_terminated_sessions() {
    let nodes = Nodes::single();
    nodes.sql("CREATE TABLE s (k int PRIMARY KEY, z text DEFAULT current_setting('timezone'))");
    on_owner(&nodes, "s", 1.into(), async |core| {
        let (s, mut other, one) = (LocalTable::open(&core, "s").await?, session(&core), key([1]));
        s.insert(&one, &[]).await?;
        sql(&mut other, "ALTER DATABASE distdb SET default_transaction_read_only = on").await?;
        assert_eq!(state(s.delete(&one).await), "25006");
        assert_eq!(state(s.put(&one, &[("z", "".into())]).await), "25006");
        sql(&mut other, "ALTER DATABASE distdb RESET ALL; ALTER DATABASE distdb SET timezone = 'Asia/Tokyo'").await?;
        sql(&mut other, "CREATE ROLE guest; ALTER DATABASE distdb SET role = guest").await?;
        s.delete(&one).await?;
        s.insert(&one, &[]).await?;
        let ending = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'shard-local'";
        assert_eq!(sql(&mut other, ending).await?, 1);
        assert_eq!(shown(s.scan(LocalScan::new(&one, 1)).await?), "1,Asia/Tokyo");
        Ok(())
    });
}

#[test]
fn a_composite_of_nulls_does_not_match_an_expected_null() {
    let nodes = Nodes::single();
    nodes.sql(
        "CREATE TYPE pair AS (a int, b int); CREATE TABLE c (k int PRIMARY KEY, v pair); INSERT INTO c VALUES (1)",
    );
    on_owner(&nodes, "c", 1.into(), async |core| {
        let (c, null) = (LocalTable::open(&core, "c").await?, [("v", Value::Null)]);
        assert!(c.compare_and_set(&key([1]), &null, &[("v", "(,)".into())]).await?);
        assert!(!c.compare_and_delete(&key([1]), &null).await?);
        Ok(())
    });
}

#[test]
fn rows_are_written_compared_and_scanned() {
    rows_and_scans(&Nodes::single());
}

#[test]
fn rules_are_applied_or_the_write_is_refused() {
    rules(&Nodes::single());
}

#[test]
fn a_core_that_leads_a_whole_table_maintains_its_global_index() {
    let nodes = Nodes::single();
    nodes.sql("CREATE TABLE u (k int PRIMARY KEY, n int UNIQUE, s serial) PARTITION BY RANGE (k)");
    on_owner(&nodes, "u", 1.into(), async |core| {
        let u = LocalTable::open_in(&core, "distdb", "public.u").await?;
        u.put(&key([1]), &n(1)).await?;
        assert_eq!(state(u.put(&key([2]), &n(1)).await), "23505");
        assert_eq!(shown(u.scan(LocalScan::new(&[], usize::MAX)).await?), "1,1,1");
        Ok(())
    });
}

#[test]
fn transactions_are_serializable_and_share_locks_with_sql() {
    transactions(&Nodes::single());
}

#[test]
fn a_handle_follows_schema_changes() {
    schema_changes(&Nodes::single());
}

#[test]
fn a_split_loses_no_write() {
    splits(&Nodes::single());
}

#[test]
fn namespaces_and_all_replication_modes_have_handles() {
    namespaces_and_modes(&Nodes::single());
}

#[test]
fn direct_calls_and_statements_store_values_alike() {
    types(&Nodes::single());
}

#[test]
fn the_calls_work_on_three_nodes() {
    let nodes = Nodes::cluster();
    for test in [rows_and_scans, rules, transactions, schema_changes, splits, namespaces_and_modes, leader_change] {
        nodes.await_leaders();
        test(&nodes);
    }
}
