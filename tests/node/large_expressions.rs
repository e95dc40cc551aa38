//! Deep and long expressions: their cost is linear in their text, and a timeout stops them.

use crate::{
    harness::{Folder, Node},
    sql::{rows, state},
};

fn start(folder: &Folder) -> Node {
    let node = folder.start();
    let setup = "CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 3000)";
    node.connect().batch_execute(setup).unwrap();
    node
}

/// `form` applied to itself `depth` times, where `@` is its operand.
fn nested(form: &str, depth: usize, innermost: &str) -> String {
    (0..depth).fold(innermost.to_owned(), |inner, _| form.replace('@', &inner))
}

#[test]
fn constructs_that_use_an_operand_twice_nest() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    for form in [
        "nullif(@, false)",
        "CASE @ WHEN false THEN false WHEN true THEN true END",
        "(@ BETWEEN true AND true)",
        "(true BETWEEN SYMMETRIC @ AND false)",
        "(@, 1) IN ((true, 2), (true, 1))",
        "((@, 1) > (false, 1))",
        "((@, 1) NOT BETWEEN (false, 0) AND (false, 1))",
    ] {
        let condition = nested(form, 60, "(a <= 2)");
        let query = format!(
            "SELECT count(*)::int FROM (SELECT {condition} AS c FROM t WHERE a < 9 GROUP BY {condition}, a) s WHERE c"
        );
        assert_eq!(rows(&mut client, &query), [["2"]], "{form}");
    }
}

#[test]
fn long_lists_are_searched() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    let list =
        |quote: &str| (0..12_000).rev().map(|n| format!("{quote}{}{quote}", 3 * n)).collect::<Vec<_>>().join(",");
    for (condition, expected) in [
        (format!("a IN ({})", list("")), "1000"),
        (format!("nullif(a, 1) NOT IN ({})", list("")), "1999"),
        (format!("(a IN (NULL, {})) IS NULL", list("")), "2000"),
        (format!("a::char(9) IN ({})", list("'")), "1000"),
    ] {
        assert_eq!(rows(&mut client, &format!("SELECT count(*)::int FROM t WHERE {condition}")), [[expected]]);
    }
}

#[test]
fn nested_rows_are_refused_before_they_outgrow_memory() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    for (form, expected) in [("row(row(row(a)))", "54001"), ("row(a, a)", "54000")] {
        let query = nested(&format!("SELECT {form} AS a FROM (@) s"), 40, "SELECT a FROM t WHERE a = 1");
        assert_eq!(state(&mut client, &query), expected, "{form}");
    }
}

#[test]
fn a_timeout_stops_a_long_evaluation() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    client.batch_execute("SET statement_timeout = 300").unwrap();
    let term = |operand: &str| vec![format!("length(md5(repeat({operand}, 1000000)))"); 5000].join(" + ");
    // The first is computed while the statement is planned.
    for query in [format!("SELECT {}", term("'x'")), format!("SELECT sum({}) FROM t", term("a::text"))] {
        assert_eq!(state(&mut client, &query), "57014");
    }
    assert_eq!(rows(&mut client, "SELECT 1"), [["1"]]);
}
