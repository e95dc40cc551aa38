//! Autocommit INSERTs of many rows, which tablets check and log in one step.

use super::{
    Plan,
    cost::{Meter, Shape, with_meter_of},
    machines::Adjust,
    statement_tests::ask,
    tests::plan,
    timestamp_tests::THREE,
};
use distdb::{
    base::{join::join_all, sqlstate::SqlState},
    txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::Cell, ops::Range, rc::Rc, time::Duration};

const TWO_CORES: Shape = Shape::Single { cores: 2 };
const ROOMY: Adjust = |options| options.transactions.buffer_bytes_max = 1 << 20;
/// They commit in one phase and in two.
const TABLES: [&str; 2] = ["whole", "spread"];

async fn create(meter: &Meter) {
    let whole = "CREATE TABLE whole (id int PRIMARY KEY, a int) WITH (partitions = 1)";
    let spread = "CREATE TABLE spread (id int PRIMARY KEY, a int)";
    meter.setup(&[whole, spread, "CREATE INDEX ON whole (a)", "CREATE INDEX ON spread (a)"]).await;
}

fn insert(table: &str, ids: Range<u64>, a: u64) -> String {
    format!("INSERT INTO {table} VALUES {}", Vec::from_iter(ids.map(|id| format!("({id}, {a})"))).join(", "))
}

async fn has_rows(meter: &Meter, table: &str, a: u64, rows: u64) -> bool {
    let counted = ask(&mut meter.session(0, 0), &format!("SELECT count(*) FROM {table} WHERE a = {a}")).await;
    counted.unwrap().starts_with(&format!("Int8({rows})"))
}

/// In how many tables several batches with one common key have not had exactly one winner.
fn tables_with_anomalies(adjust: Adjust, shape: Shape) -> usize {
    let anomalies = Rc::new(Cell::new(0));
    let result = anomalies.clone();
    with_meter_of(Plan { adjust, ..plan(1) }, shape, move |meter| async move {
        create(&meter).await;
        for table in TABLES {
            let meter = &meter;
            let clients = (1..4).map(|client| {
                Box::pin(async move {
                    let text = format!("{}, (0, {client})", insert(table, client * 100..client * 100 + 59, client));
                    let outcome = ask(&mut meter.session(0, 0), &text).await;
                    (client, outcome.is_ok())
                })
            });
            let outcomes = join_all(clients.collect()).await;
            if outcomes.iter().filter(|(_, has_won)| *has_won).count() != 1 {
                anomalies.update(|count| count + 1);
                continue;
            }
            for (client, has_won) in outcomes {
                assert!(has_rows(meter, table, client, if has_won { 60 } else { 0 }).await, "{table} {client}");
            }
        }
    });
    result.get()
}

#[test]
fn one_of_several_batches_with_a_common_key_commits() {
    assert_eq!([TWO_CORES, THREE].map(|shape| tables_with_anomalies(ROOMY, shape)), [0, 0]);
    let broken: Adjust = |options| {
        ROOMY(options);
        options.transactions.broken = Some(Broken::InsertsPastOthers);
    };
    assert_ne!(tables_with_anomalies(broken, THREE), 0, "the control");
}

#[test]
fn a_batch_waits_for_the_locks_of_its_keys_and_of_its_table() {
    with_meter_of(Plan { adjust: ROOMY, ..plan(1) }, TWO_CORES, |meter| async move {
        create(&meter).await;
        let (mut holder, mut writer) = (meter.session(0, 0), meter.session(0, 1));
        for table in TABLES {
            let cases = [
                (1, insert(table, 120..121, 0), "ROLLBACK", None),
                (2, insert(table, 220..221, 0), "COMMIT", Some(SqlState::UNIQUE_VIOLATION)),
                (3, format!("LOCK TABLE {table} IN SHARE MODE"), "COMMIT", None),
            ];
            for (case, held, end, error) in cases {
                ask(&mut holder, &format!("BEGIN; {held}")).await.unwrap();
                let ending = async {
                    meter.scenario.env.sleep(Duration::from_millis(200)).await;
                    assert!(has_rows(&meter, table, case, 0).await, "{held}");
                    ask(&mut holder, end).await.unwrap();
                };
                let text = insert(table, case * 100..case * 100 + 40, case);
                let (outcome, ()) = zip(ask(&mut writer, &text), ending).await;
                assert_eq!(outcome.err().map(|error| error.state()), error, "{held}");
                assert!(has_rows(&meter, table, case, if error.is_none() { 40 } else { 0 }).await, "{held}");
            }
        }
    });
}

#[test]
fn duplicates_are_refused_and_deleted_keys_are_free() {
    with_meter_of(Plan { adjust: ROOMY, ..plan(1) }, TWO_CORES, |meter| async move {
        create(&meter).await;
        let mut session = meter.session(0, 0);
        for table in TABLES {
            ask(&mut session, &insert(table, 0..40, 1)).await.unwrap();
            for text in [insert(table, 39..80, 2), insert(table, 40..80, 2) + ", (50, 3)"] {
                assert_eq!(ask(&mut session, &text).await.unwrap_err().state(), SqlState::UNIQUE_VIOLATION);
            }
            ask(&mut session, &format!("DELETE FROM {table} WHERE id >= 30")).await.unwrap();
            ask(&mut session, &insert(table, 30..80, 2)).await.unwrap();
            assert!(has_rows(&meter, table, 1, 30).await && has_rows(&meter, table, 2, 50).await);
        }
    });
}

/// `SELECT` runs the general evaluator, and its rows pass through columns.
#[test]
fn values_give_the_rows_and_errors_of_a_query() {
    with_meter_of(plan(1), Shape::Single { cores: 1 }, |meter| async move {
        let (mut session, mut outcomes) = (meter.session(0, 0), Vec::new());
        let row = |n: i32| format!("($1 + {n}) * 2, 100 / $1, $2, $2");
        let values = format!("VALUES {}", Vec::from_iter((0..20).map(|n| format!("({})", row(n)))).join(", "));
        let query = "SELECT ($1 + n) * 2, 100 / $1, $2, $2 FROM generate_series(0, 19) n";
        for (name, rows) in [("listed", values.as_str()), ("queried", query)] {
            let script = format!(
                "CREATE TABLE {name} (id int GENERATED ALWAYS AS IDENTITY (INCREMENT -3), at timestamptz DEFAULT now(), \
                 a smallint, b bigint, c varchar(3), d char(4)); \
                 PREPARE {name} (int, text) AS INSERT INTO {name} (a, b, c, d) {rows}"
            );
            ask(&mut session, &script).await.unwrap();
            for arguments in
                ["1, 'a'", "-7, 'ab     '", "NULL, NULL", "0, ''", "16380, ''", "2147483647, ''", "1, 'abcd'"]
            {
                let script = format!(
                    "BEGIN; EXECUTE {name} ({arguments}); \
                     SELECT (id, at = now(), a, b, c, d, lastval())::text FROM {name} ORDER BY id"
                );
                outcomes.push(ask(&mut session, &script).await.map_err(|error| error.state()));
                ask(&mut session, "ROLLBACK").await.unwrap();
            }
        }
        let (listed, queried) = outcomes.split_at(outcomes.len() / 2);
        assert_eq!(listed, queried);
        assert_eq!(listed.iter().flatten().count(), 3);
    });
}
