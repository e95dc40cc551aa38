//! What the console shows of statements: their notices, their statistics and the times of their operators.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    monitoring::{get, list, refused, request},
};
use serde_json::{Value, json};

fn sql(node: &Node, text: &str) -> Value {
    request(node, "POST", "/sql", &json!({ "sql": text }).to_string()).1
}

fn messages(holder: &Value) -> Vec<&str> {
    list(&holder["notices"]).iter().map(|notice| notice["message"].as_str().unwrap()).collect()
}

fn notices(node: &Node) {
    assert!(sql(node, "SELECT 1").get("notices").is_none());
    let raise = "DO $$ BEGIN RAISE NOTICE 'a \"%\"', 1; RAISE WARNING 'b' USING HINT = 'c'; END $$";
    let result = sql(node, &format!("{raise}; SELECT 1"));
    assert_eq!(messages(&result), ["a \"1\"", "b"]);
    assert_eq!((&result["notices"][1]["severity"], &result["notices"][1]["hint"]), (&json!("WARNING"), &json!("c")));
    let failed = sql(node, "DO $$ BEGIN RAISE NOTICE 'before'; RAISE 'stop'; END $$");
    assert_eq!(messages(&failed["error"]), ["before"]);
    let long = sql(node, "DO $$ BEGIN RAISE NOTICE '%', repeat('x', 20000); END $$");
    assert_eq!(messages(&long)[0].len(), 20000);
    let flood = sql(node, &"DO $$ BEGIN RAISE NOTICE '%', repeat('é', 4000); END $$;".repeat(12));
    let kept = messages(&flood);
    assert_eq!(kept[0].chars().count(), 4000);
    assert_eq!(kept[9..], ["further messages of this request are dropped"]);
}

fn statements(node: &Node) {
    sql(node, &"SELECT 1 AS Needle_often;".repeat(5));
    sql(node, "SELECT generate_series(1, 9) AS needle_wide");
    for (order, expected) in [("calls", "often"), ("rows", "wide")] {
        let found = get(node, &format!("/activity?limit=1&search=NEEDLE&order={order}"));
        assert_eq!((list(&found["statements"]).len(), &found["statement_count"]), (1, &json!(2)));
        assert!(found["statements"][0]["query"].as_str().unwrap().contains(expected), "{found}");
    }
    for (query, key) in [("", "mean_ms"), ("?order=total_ms", "total_ms"), ("?order=max_ms", "max_ms")] {
        let all = get(node, &format!("/activity{query}"));
        assert!(list(&all["statements"]).iter().rev().map(|it| it[key].as_f64().unwrap()).is_sorted(), "{all}");
    }
    refused(node, (400, "22023"), &["GET /activity?order=query"]);
}

fn times(operator: &Value) -> (f64, f64) {
    (operator["Actual Startup Time"].as_f64().unwrap(), operator["Actual Total Time"].as_f64().unwrap())
}

/// Whether every operator has a start-up time, and ends within the time of the one above it.
fn is_nested(operator: &Value, outer: f64) -> bool {
    let (startup, total) = times(operator);
    let mut inputs = operator["Plans"].as_array().into_iter().flatten();
    0.0 < startup && startup <= total && total <= outer && inputs.all(|input| is_nested(input, total))
}

fn operator_times(node: &Node) {
    sql(node, "CREATE TABLE timed (id int PRIMARY KEY, n int)");
    sql(node, "INSERT INTO timed SELECT i, i % 7 FROM generate_series(1, 600) i");
    let explain = |text: &str| sql(node, &format!("EXPLAIN (ANALYZE, FORMAT JSON) {text}"))["rows"][0][0][0].take();
    for text in [
        "SELECT n, count(*) FROM timed GROUP BY 1",
        "SELECT n FROM timed UNION ALL SELECT id FROM timed ORDER BY 1",
        "SELECT count(*) FROM timed a JOIN timed b ON a.n = b.id",
        "UPDATE timed SET n = n + 1 WHERE n = 6",
    ] {
        let run = explain(text);
        assert!(is_nested(&run["Plan"], run["Execution Time"].as_f64().unwrap()), "{run:#}");
        assert!(!is_nested(&run["Plan"], times(&run["Plan"]).1 / 2.0), "the control");
    }
    let insert = explain("INSERT INTO timed SELECT -id, n FROM timed WHERE n = 1");
    assert!(times(&insert["Plan"]).1 > times(&insert["Plan"]["Plans"][0]).1, "{insert:#}");
    let (startup, total) = times(&explain("SELECT * FROM generate_series(1, 50000)")["Plan"]);
    assert!(startup < total, "the first batch comes before the last");
}

fn check(node: &Node) {
    notices(node);
    statements(node);
    operator_times(node);
}

#[test]
fn a_single_node_reports_notices_statements_and_operator_times() {
    let folder = Folder::hashed();
    check(&folder.start_encoded());
}

#[test]
fn a_cluster_reports_notices_statements_and_operator_times() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check(&nodes[2]);
}
