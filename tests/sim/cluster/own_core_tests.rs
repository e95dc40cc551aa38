//! A transaction's calls to its own core (`rpc/direct.rs`) give the results and errors of routed calls.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};

/// The session, its statement, and the SQLSTATE with which that fails.
const SCRIPT: &[(usize, &str, Option<&str>)] = &[
    (0, "BEGIN", None),
    (0, "INSERT INTO t VALUES (1, 10)", None),
    (0, "INSERT INTO t VALUES (2, 20)", None),
    (0, "UPDATE t SET n = n + 1 WHERE k = 1 RETURNING n", None),
    (0, "UPDATE t SET n = n + 1 WHERE k = 9", None),
    (1, "SELECT count(*) FROM t", None),
    (1, "BEGIN", None),
    (1, "INSERT INTO t VALUES (2, 0)", Some("55P03")),
    (1, "ROLLBACK", None),
    (0, "COMMIT", None),
    (0, "BEGIN", None),
    (0, "DELETE FROM t WHERE k = 2", None),
    (1, "BEGIN", None),
    (1, "UPDATE t SET n = 0 WHERE k = 2", Some("55P03")),
    (1, "ROLLBACK", None),
    (0, "INSERT INTO t VALUES (1, 0)", Some("23505")),
    (0, "COMMIT", None),
    (0, "BEGIN", None),
    (0, "SAVEPOINT s", None),
    (0, "UPDATE t SET n = n + 100 WHERE k = 2", None),
    (0, "UPDATE t SET n = n - 100 WHERE k = 1", Some("23514")),
    (0, "ROLLBACK TO s", None),
    (0, "UPDATE t SET n = n + 1 WHERE k = 2 RETURNING n", None),
    (0, "COMMIT", None),
    (0, "BEGIN ISOLATION LEVEL REPEATABLE READ", None),
    (0, "SELECT n FROM t WHERE k = 1", None),
    (1, "UPDATE t SET n = n + 1 WHERE k = 1", None),
    (0, "UPDATE t SET n = n + 1 WHERE k = 1", Some("40001")),
    (0, "ROLLBACK", None),
    (0, "SELECT sum(k * n) FROM t", None),
    (0, "DELETE FROM t", None),
];

/// The answers to the script on one core, and the hops of its first `INSERT`, `UPDATE` and `COMMIT`.
async fn run_on(meter: &Meter, core: u16) -> (Vec<String>, [f64; 3]) {
    let mut sessions = [meter.session(0, core), meter.session(0, core)];
    for session in &mut sessions {
        ask(session, "SET lock_timeout = '50ms'").await.unwrap();
    }
    let (mut answers, mut hops) = (Vec::new(), Vec::new());
    for &(session, text, state) in SCRIPT {
        let step = async {
            let answer = ask(&mut sessions[session], text).await;
            assert_eq!(
                answer.as_ref().err().map(|error| error.state().as_str().to_owned()).as_deref(),
                state,
                "{text}"
            );
            answers.push(answer.unwrap_or_else(|error| format!("{} {:?}", error.message(), error.effect())));
        };
        hops.push(meter.measure(1, step).await.core_hops);
    }
    let first = |verb: &str| hops[SCRIPT.iter().position(|step| step.1.starts_with(verb)).unwrap()];
    (answers, ["INSERT", "UPDATE", "COMMIT"].map(first))
}

#[test]
fn direct_calls_agree_with_routed_ones() {
    with_meter(Shape::Single { cores: 2 }, |meter| async move {
        meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY, n INT CHECK (n >= 0)) WITH (partitions = 1)"]).await;
        let (first, second) = (run_on(&meter, 0).await, run_on(&meter, 1).await);
        assert_eq!(first.0, second.0);
        let hops = [first.1, second.1];
        assert!(hops.contains(&[0.0; 3]) && hops.contains(&[1.0; 3]), "{hops:?}");
    });
}
