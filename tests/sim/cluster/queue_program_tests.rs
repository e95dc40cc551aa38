//! The row programs that claim a job and that aggregate a small table, against their general plans.

use super::{
    Adjust, Plan,
    cost::{Meter, Shape, with_meter, with_meter_of},
    statement_tests::ask,
    tests::plan,
};
use distdb::{base::join::join_all, coordinator::Session, txn::Broken};

const SINGLE: Shape = Shape::Single { cores: 2 };
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const CREATE: &str = "CREATE TABLE job (a INT, id INT PRIMARY KEY, state INT NOT NULL)";
const FILL: &str = "INSERT INTO job SELECT -g, g, 0 FROM generate_series(1, 200) g";
const TAKE: &str = "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id ONE) RETURNING id";
const START: &str =
    "UPDATE job SET state = state + 1 WHERE id IN (SELECT id FROM job WHERE state = 0 ORDER BY id ONE) RETURNING id";

/// The answer or the SQLSTATE.
async fn outcome(session: &mut Session, text: &str) -> String {
    let answer = ask(session, &text.replace("ONE", "LIMIT 1 FOR UPDATE SKIP LOCKED")).await;
    answer.unwrap_or_else(|error| error.state().as_str().to_owned())
}

/// What another transaction has done, and the statement.
const CASES: &[(&str, &str)] = &[
    ("", TAKE),
    ("", START),
    ("SELECT id FROM job WHERE id < 5 FOR KEY SHARE", START),
    (
        "SELECT id FROM job WHERE id < 5 FOR KEY SHARE",
        "UPDATE job SET state = 7 WHERE id = (SELECT id FROM job ORDER BY id LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) RETURNING id",
    ),
    ("UPDATE job SET state = 3 WHERE id < 40", TAKE),
    ("DELETE FROM job WHERE id < 150", START),
    ("LOCK job IN SHARE MODE", TAKE),
    ("LOCK job IN SHARE MODE", "DELETE FROM job WHERE id = (SELECT id FROM job WHERE id > 900 ORDER BY id ONE)"),
    (
        "DELETE FROM job WHERE id > 195",
        "DELETE FROM job WHERE id = (SELECT id FROM job WHERE id > 195 ORDER BY id ONE)",
    ),
    ("DELETE FROM job WHERE id > 195", "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY a ONE) RETURNING a"),
    ("", "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id DESC ONE) RETURNING id"),
    ("", "DELETE FROM job WHERE id = (SELECT state FROM job ORDER BY id ONE) RETURNING id"),
    ("", "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id ONE) AND state = 0 RETURNING id"),
    ("", "DELETE FROM job WHERE id = (SELECT id FROM job WHERE ctid::text <> '' ORDER BY id ONE) RETURNING id"),
    ("", "UPDATE job SET state = NULL WHERE id = (SELECT id FROM job ORDER BY id ONE)"),
    ("", "UPDATE job SET a = -100 WHERE id = (SELECT id FROM job ORDER BY id ONE)"),
    ("DELETE FROM job WHERE id > 170", "SELECT id FROM job ORDER BY id DESC ONE"),
    ("", "SELECT sum(id * (state + 1)) FROM job"),
];

#[test]
fn a_claim_does_what_its_plan_does() {
    for (shape, placement) in [(SINGLE, ""), (SINGLE, "PARTITION BY RANGE (id)"), (THREE, "")] {
        with_meter(shape, move |meter| async move {
            let mut answers = [Vec::new(), Vec::new()];
            for (programs, answers) in ["on", "off"].into_iter().zip(&mut answers) {
                let create = format!("{CREATE} {placement}");
                meter.setup(&["DROP TABLE IF EXISTS job", &create, "CREATE UNIQUE INDEX ON job (a)", FILL]).await;
                let [mut worker, mut holder] = [(); 2].map(|()| meter.session(0, 0));
                ask(&mut worker, &format!("SET distdb.row_programs = {programs}; SET lock_timeout = 50"))
                    .await
                    .unwrap();
                for (held, text) in CASES {
                    ask(&mut holder, &format!("BEGIN; {held}")).await.unwrap();
                    answers.push(outcome(&mut worker, text).await);
                    ask(&mut holder, "ROLLBACK").await.unwrap();
                }
            }
            assert_eq!(answers[0], answers[1], "{shape:?} {placement}");
            assert_eq!(answers[0][4], "Int4(40)\nDELETE 1");
        });
    }
}

/// Whether 8 workers start exactly the first 48 jobs. With `is_mixed`, half of them use transaction blocks.
async fn start_each_once(meter: &Meter, is_mixed: bool) -> bool {
    meter.setup(&["DROP TABLE IF EXISTS job", CREATE, FILL]).await;
    let work = |number: usize| {
        let mut session = meter.session(number % meter.scenario.machines.all.len(), 0);
        let text = if is_mixed && number < 4 { format!("BEGIN; {START}; COMMIT") } else { START.to_owned() };
        Box::pin(async move {
            for _ in 0..6 {
                outcome(&mut session, &text).await;
            }
        })
    };
    join_all((0..8).map(work).collect()).await;
    let wrong = "SELECT id FROM job WHERE state <> (id <= 48)::int";
    outcome(&mut meter.session(0, 0), wrong).await == "SELECT 0"
}

#[test]
fn workers_take_each_job_once() {
    for shape in [SINGLE, THREE] {
        with_meter(shape, |meter| async move {
            assert!(start_each_once(&meter, false).await);
            assert!(start_each_once(&meter, true).await);
        });
    }
}

#[test]
fn a_claim_of_a_taken_row_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ClaimsTakenRows);
    with_meter_of(
        Plan { adjust, ..plan(1) },
        THREE,
        |meter| async move { assert!(!start_each_once(&meter, false).await) },
    );
}

#[test]
fn locked_rows_cost_a_claim_one_call_for_each_tablet_and_page() {
    with_meter(SINGLE, |meter| async move {
        meter.setup(&[CREATE, FILL]).await;
        let [mut worker, mut holder] = [(); 2].map(|()| meter.session(0, 0));
        for (held, calls_max) in [(0, 2.5), (100, 7.5)] {
            ask(&mut holder, &format!("BEGIN; DELETE FROM job WHERE id <= {held}")).await.unwrap();
            let taking = async {
                for _ in 0..20 {
                    assert!(outcome(&mut worker, TAKE).await.ends_with("DELETE 1"));
                }
            };
            let cost = meter.measure(20, taking).await;
            assert!(cost.calls <= calls_max, "{held}: {cost:?}");
            ask(&mut holder, "ROLLBACK").await.unwrap();
        }
    });
}

#[test]
fn a_small_table_is_aggregated_by_a_program_until_it_grows() {
    const SUM: &str = "EXECUTE total";
    with_meter(SINGLE, |meter| async move {
        meter.setup(&[CREATE, &FILL.replace("200", "100"), "ANALYZE job"]).await;
        let mut session = meter.session(0, 0);
        ask(&mut session, "PREPARE total AS SELECT sum(id) FROM job").await.unwrap();
        let general = meter.statements(&mut session, 32, |_| SUM.to_owned()).await;
        let program = meter.statements(&mut session, 32, |_| SUM.to_owned()).await;
        assert!(program.core_messages + 0.5 < general.core_messages, "{program:?} {general:?}");
        for (change, sum) in [
            ("BEGIN", 5050),
            ("DELETE FROM job WHERE id > 10", 55),
            ("INSERT INTO job SELECT 0, g, 0 FROM generate_series(11, 300) g", 45150),
            ("ROLLBACK", 5050),
        ] {
            ask(&mut session, change).await.unwrap();
            assert_eq!(outcome(&mut session, SUM).await, format!("Int8({sum})\nSELECT 1"));
        }
    });
}
