//! `pg_export_snapshot()` and SET TRANSACTION SNAPSHOT.

use super::{
    Adjust, Plan,
    clock_tests::pass,
    cost::{Meter, Shape, with_meter_of},
    history_tests::small_plan,
};
use distdb::{
    base::value::Value,
    coordinator::{Fetch, PartitionAction, Session, Startup, TableName},
    node::client::run_script,
    txn::Broken,
};

const CLUSTER: Shape = Shape::Cluster { nodes: 3, cores: 1 };
pub(super) const SHAPES: [Shape; 2] = [Shape::Single { cores: 2 }, CLUSTER];
const EXPORT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()";
const SUM: &str = "SELECT sum(v) FROM t";

/// The first value of the last statement, or else its tag, or the SQLSTATE.
pub(super) async fn outcome(session: &mut Session, text: &str) -> String {
    match run_script(session, text).await {
        Ok((rows, tag)) => match rows.first().map(|row| &row[0]) {
            Some(Value::Int4(number)) => number.to_string(),
            Some(Value::Int8(number)) => number.to_string(),
            Some(other) => other.as_text().unwrap_or("other").to_owned(),
            None => tag,
        },
        Err(error) => {
            println!("{text}: {error}");
            session.fail(&error).await;
            error.state().as_str().to_owned()
        }
    }
}

fn with_rows(shape: Shape, adjust: Adjust, test: impl AsyncFnOnce(&Meter) + 'static) {
    with_meter_of(Plan { adjust, ..small_plan(1, 3) }, shape, move |meter| async move {
        let create = "CREATE TABLE t (k int PRIMARY KEY, v int, u int UNIQUE) PARTITION BY RANGE (k)";
        meter.setup(&[create, "INSERT INTO t SELECT n, 1, n FROM generate_series(1, 50) n"]).await;
        test(&meter).await;
    });
}

/// A session on another core or node than the exporter's.
fn elsewhere(meter: &Meter) -> Session {
    if meter.scenario.machines.all.len() == 1 { meter.session(0, 1) } else { meter.session(2, 0) }
}

fn import(id: &str) -> String {
    format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{id}'")
}

/// The tag of COPY TO, or its SQLSTATE.
async fn copy_out(session: &mut Session, table: &str) -> String {
    let copying = async {
        session.prepare("", &format!("COPY {table} TO STDOUT"), &[]).await?;
        session.bind("", "", Vec::new()).await?;
        session.start_portal("").await?;
        loop {
            if let Fetch::Complete(tag) = session.fetch(0).await? {
                return Ok(tag.to_string());
            }
        }
    };
    copying.await.unwrap_or_else(|error: distdb::error::Error| error.state().as_str().to_owned())
}

#[test]
fn an_imported_snapshot_never_moves() {
    for shape in SHAPES {
        with_rows(
            shape,
            |_| {},
            async move |meter| {
                meter
                    .setup(&["CREATE TABLE emptied AS SELECT 1 AS a", "CREATE TABLE rewritten AS SELECT 1 AS a"])
                    .await;
                let exporter = &mut meter.session(0, 0);
                let begin = import(&outcome(exporter, EXPORT).await);
                meter.setup(&["UPDATE t SET v = 0", "DELETE FROM t WHERE k > 40", "TRUNCATE emptied"]).await;
                meter.setup(&["ALTER TABLE rewritten ALTER a TYPE int USING a + 1", "CREATE INDEX ON t (v)"]).await;
                for pid in 0..3 {
                    for (statements, expected) in [
                        (SUM, "50"),
                        ("SELECT v FROM t WHERE k = 45", "1"),
                        ("SELECT v FROM t WHERE u = 15", "1"),
                        ("SELECT sum(v) FROM t WHERE k IN (5, 15, 45)", "3"),
                        ("SELECT count(*) FROM t WHERE v = 1", "50"),
                        ("LOCK t IN ACCESS SHARE MODE; SELECT sum(v) FROM t", "50"),
                        ("LOCK late; SELECT pg_advisory_xact_lock(1); SELECT v FROM t WHERE k = 1", "1"),
                        ("SAVEPOINT s; TABLE t; ROLLBACK TO s; UPDATE t SET v = 2 WHERE k = 1", "40001"),
                        ("UPDATE t SET v = 2 WHERE k = 1", "40001"),
                        ("SELECT v FROM t WHERE k = 1 FOR UPDATE", "40001"),
                        ("INSERT INTO late VALUES (1); SELECT v FROM t WHERE k = 1", "1"),
                        ("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "25001"),
                        ("TABLE emptied", "40001"),
                        ("TABLE rewritten", "40001"),
                    ] {
                        let importer = &mut elsewhere(meter);
                        assert_eq!(outcome(importer, &begin).await, "SET");
                        assert_eq!(outcome(importer, statements).await, expected, "{shape:?}, {pid}: {statements}");
                        outcome(importer, "ROLLBACK").await;
                    }
                    let importer = &mut elsewhere(meter);
                    outcome(importer, &begin).await;
                    let split = PartitionAction::Split { pid, key: Some((10 * pid + 10).to_string()) };
                    meter.door(0, 0).coordinator.partitions().run(&TableName::table("t"), split, true).await.unwrap();
                    assert_eq!(
                        [copy_out(importer, "t").await, copy_out(importer, "emptied").await],
                        ["COPY 50", "40001"]
                    );
                }
                assert_eq!(outcome(exporter, "UPDATE t SET v = 2 WHERE k = 1").await, "40001");
            },
        );
    }
}

#[test]
fn only_a_snapshot_that_is_exported_now_can_be_imported() {
    for shape in SHAPES {
        with_rows(
            shape,
            |_| {},
            async |meter| {
                let exporter = &mut meter.session(0, 0);
                let ended = outcome(exporter, "SELECT pg_export_snapshot()").await;
                let id = outcome(exporter, "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_export_snapshot()").await;
                assert_eq!(outcome(exporter, "DELETE FROM t").await, "DELETE 50");
                for (statements, expected) in [
                    (format!("{}; {SUM}", import(&id)), "50"),
                    (format!("{}; {SUM}", import(&id).replace("REPEATABLE READ", "SERIALIZABLE")), "50"),
                    (import(&ended), "42704"),
                    (import(&format!("{}0-0", &id[..9])), "42704"),
                    (import(&format!("{id}FF")), "42704"),
                    (import(&format!("F{}", &id[1..])), "42704"),
                    (import("1"), "22023"),
                    (import(&id).replace("REPEATABLE READ", "READ COMMITTED"), "0A000"),
                    (import(&id).replace(';', "; TABLE t;"), "25001"),
                    (import(&id).replace(';', "; SAVEPOINT s;"), "25001"),
                    (EXPORT.replace(';', "; SAVEPOINT s;"), "25001"),
                ] {
                    assert_eq!(outcome(&mut elsewhere(meter), &statements).await, expected, "{statements}");
                }
                let startup = Startup { user: "distdb".into(), database: "postgres".into(), ..Startup::default() };
                let other = &mut meter.door(0, 0).coordinator.open_session(startup).unwrap();
                assert_eq!(outcome(other, &import(&id)).await, "0A000");
                outcome(exporter, "COMMIT").await;
                assert_eq!(outcome(&mut elsewhere(meter), &import(&id)).await, "42704");
            },
        );
    }
}

#[test]
fn an_importer_outlasts_its_exporter() {
    let forgets: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsImporters);
    let runs: [(Shape, Adjust, &str); 3] =
        [(SHAPES[0], |_| {}, "50"), (CLUSTER, |_| {}, "50"), (CLUSTER, forgets, "72000")];
    for (shape, adjust, expected) in runs {
        with_rows(shape, adjust, async move |meter| {
            let (exporter, importer) = (&mut meter.session(0, 0), &mut elsewhere(meter));
            let id = outcome(exporter, EXPORT).await;
            let shard = meter.door(0, 0).coordinator.shard().clone();
            let exported = shard.sequencer().now();
            meter.setup(&["DELETE FROM t"]).await;
            assert_eq!(outcome(importer, &import(&id)).await, "SET");
            outcome(exporter, "COMMIT").await;
            pass(&meter.scenario.env, 40).await;
            meter.setup(&["VACUUM"]).await;
            assert_eq!(outcome(importer, "SELECT sum(v) FROM t WHERE NOT EXISTS (TABLE late)").await, expected);
            outcome(importer, "COMMIT").await;
            pass(&meter.scenario.env, 6).await;
            assert!(shard.sequencer().shared().horizon() > exported);
        });
    }
}
