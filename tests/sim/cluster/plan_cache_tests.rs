//! Schema changes and REVOKE on one node, against the unnamed statements and simple queries that other nodes have cached.

mod literals;
mod shapes;

use super::{
    commit_tests::seeds,
    statement_tests::{BALANCED, ask, session},
    tests::{plan, with_table_of},
    *,
};
use distdb::{
    coordinator::{Fetch, Session},
    error::Result,
    txn::Broken,
};

const SETUP: &str = "CREATE ROLE guest; CREATE TABLE d (id INT PRIMARY KEY, a INT, b INT); INSERT INTO d VALUES (7, 1, 2); \
                     CREATE VIEW shown AS SELECT id, a AS v FROM d; GRANT SELECT ON d, shown TO guest";
/// A read by key, a scan and a view.
const QUERIES: [&str; 3] = ["SELECT a FROM d WHERE id = 7", "SELECT max(a) FROM d", "SELECT v FROM shown WHERE id = 7"];
/// Each change, with the value or SQLSTATE of each query after it. The first changes nothing.
const CHANGES: [(&str, [&str; 3]); 7] = [
    ("SELECT 1", ["Int4(1)", "Int4(1)", "Int4(1)"]),
    ("REVOKE SELECT ON d FROM guest", ["42501", "42501", "Int4(1)"]),
    ("GRANT SELECT ON d TO guest", ["Int4(1)", "Int4(1)", "Int4(1)"]),
    ("CREATE OR REPLACE VIEW shown AS SELECT id, b AS v FROM d", ["Int4(1)", "Int4(1)", "Int4(2)"]),
    ("ALTER TABLE d RENAME a TO c; ALTER TABLE d ADD a INT DEFAULT 3", ["Int4(3)", "Int4(3)", "Int4(2)"]),
    ("TRUNCATE d; INSERT INTO d VALUES (7, 4, 5, 6)", ["Int4(6)", "Int4(6)", "Int4(5)"]),
    ("DROP TABLE d CASCADE", ["42P01", "42P01", "42P01"]),
];
/// The second run of a text enters the cache, and the third finds it there.
const RUNS: u64 = 3;

async fn run_unnamed(session: &mut Session, text: &str) -> Result<String> {
    session.prepare("", text, &[]).await?;
    session.bind("", "", Vec::new()).await?;
    session.expect_sync(true);
    session.start_portal("").await?;
    let mut value = String::new();
    while let Fetch::Batch(batch) = session.fetch(0).await? {
        value.extend(batch.columns[0].values().map(|value| format!("{value:?}")));
    }
    session.end_batch().await.map(|()| value)
}

async fn answer(session: &mut Session, text: &str, is_simple: bool) -> String {
    let outcome = if is_simple { ask(session, text).await } else { run_unnamed(session, text).await };
    match outcome {
        Ok(lines) => lines.lines().next().unwrap_or_default().to_owned(),
        Err(error) => {
            session.fail(&error).await;
            error.state().as_str().to_owned()
        }
    }
}

/// The wrong answers of the other nodes, directly after each change was acknowledged. With `varies`, each run spells its key
/// in another way, so that only generic plans serve the reads by key.
fn violations(plan: Plan, varies: bool) -> Vec<String> {
    let found = Rc::new(std::cell::RefCell::new(Vec::new()));
    let (keep, seed) = (found.clone(), plan.seed);
    with_table_of(plan, move |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let mut readers = Vec::from_iter(machines.all.iter().map(session));
        let mut writer = readers.remove(seed as usize % machines.all.len());
        ask(&mut writer, SETUP).await.unwrap();
        for reader in &mut readers {
            ask(reader, "SET ROLE guest").await.unwrap();
        }
        let delay_max = Duration::from_millis(15);
        let faults = distdb::env::sim::NetworkFaults { delayed: 10_000, delay_max, ..Default::default() };
        machines.simulation.set_network_faults(faults);
        let mut key = "7".to_owned();
        for (change, expected) in CHANGES {
            ask(&mut writer, change).await.unwrap();
            for (text, expected) in QUERIES.into_iter().zip(expected) {
                for run in 0..RUNS {
                    key.insert_str(0, if varies { "0" } else { "" });
                    let text = &text.replace('7', &key);
                    for reader in &mut readers {
                        let seen = answer(reader, text, run % 2 == 1).await;
                        if seen != expected {
                            keep.borrow_mut().push(format!("{change}: {text} gives {seen}"));
                        }
                    }
                }
            }
        }
    });
    found.take()
}

#[test]
fn cached_plans_follow_the_changes_of_another_node() {
    for seed in seeds(1..3) {
        // Every machine gets a session, so none may wait to join.
        let plan = Plan { errands: Vec::new(), restarts: Vec::new(), ..plan(seed) };
        assert_eq!(violations(plan, seed % 2 == 0), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_cache_that_ignores_the_catalog_is_found_out() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::KeepsCachedPlans);
    for varies in [false, true] {
        let found = violations(Plan { adjust, ..plan(1) }, varies);
        for change in ["REVOKE", "CREATE OR REPLACE VIEW"] {
            assert!(found.iter().any(|it| it.starts_with(change) && it.contains("WHERE")), "{change}: {found:#?}");
        }
    }
}
