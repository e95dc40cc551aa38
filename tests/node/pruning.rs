//! Statements run fragments only on the partitions that can have their rows.

use crate::{
    cluster::{NODES, Plan, ask},
    harness::{Folder, Node},
    plans::rows,
    sql::state,
};
use postgres::Client;

/// How many fragments the first exchange of a statement ran.
fn fragments(client: &mut Client, statement: &str) -> usize {
    let shown = ask(client, |client| client.query(&format!("EXPLAIN ANALYZE {statement}"), &[]));
    let shown: Vec<String> = shown.iter().map(|row| row.get(0)).collect();
    let count = shown.iter().find_map(|line| line.trim().strip_prefix("Fragments: "));
    count.unwrap_or_else(|| panic!("{shown:#?}")).parse().unwrap()
}

fn check_fragments(client: &mut Client) {
    let setup = "CREATE TABLE r (a int PRIMARY KEY, b int) PARTITION BY RANGE (a) WITH (bounds = '{100,200,300,400}');
             CREATE TABLE h (a int, b int, c int, d int, PRIMARY KEY (a, b)) PARTITION BY HASH (a);
             CREATE INDEX ON h USING hash (c);
             CREATE INDEX ON h (d);
             INSERT INTO r SELECT n, n FROM generate_series(0, 499) n;
             INSERT INTO h SELECT n % 5, n, n / 2, n / 2 FROM generate_series(0, 999) n";
    for statements in [setup, "ANALYZE"] {
        ask(client, |client| client.batch_execute(statements));
    }
    for (statement, expected) in [
        ("SELECT * FROM r WHERE a >= 100 AND a < 200", 1),
        ("SELECT * FROM r WHERE a >= 100 AND a <= 200", 2),
        ("SELECT * FROM r WHERE a > 300 AND a < 100", 0),
        ("SELECT * FROM r WHERE a >= 150 ORDER BY a LIMIT 50", 1),
        ("SELECT * FROM r WHERE a >= 150 ORDER BY a LIMIT 51", 2),
        ("SELECT * FROM r WHERE a < 450 ORDER BY a DESC LIMIT 20", 1),
        ("SELECT * FROM r ORDER BY a", 5),
        ("SELECT max(a) FROM r", 1),
        ("UPDATE r SET b = 0 WHERE a IN (1, 2, 3)", 1),
        ("SELECT count(*) FROM h WHERE a = 3", 1),
        ("SELECT * FROM h WHERE c = 7", 1),
        ("SELECT * FROM h WHERE d = 7 AND a = 4", 1),
        ("DELETE FROM h WHERE c = 8", 1),
    ] {
        assert_eq!(fragments(client, statement), expected, "{statement}");
    }
    for unpruned in ["SELECT * FROM r WHERE b = 7", "SELECT * FROM h WHERE d = 7", "SELECT * FROM h WHERE b = 7"] {
        assert!(fragments(client, unpruned) > 1, "{unpruned}");
    }
}

#[test]
fn on_one_node() {
    let folder = Folder::hashed();
    let node = folder.start();
    check_fragments(&mut node.connect());
}

#[test]
fn on_a_cluster() {
    let plan = Plan::new();
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    check_fragments(&mut nodes[1].connect());
}

#[test]
fn a_table_has_at_most_4095_bounds() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let create = |count: i32| {
        // Casts make the list long enough for the parser to defer parts of it.
        let bounds: Vec<String> = (1..=count).map(|bound| format!("'{bound}'::int")).collect();
        format!("CREATE TABLE t (a int PRIMARY KEY) PARTITION BY RANGE (a) WITH (bounds = ARRAY[{}])", bounds.join(","))
    };
    assert_eq!(state(&mut client, &create(4096)), "22023");
    assert_eq!(state(&mut client, &create(9000)), "22023");
    client.batch_execute(&create(4095)).unwrap();
    client.batch_execute("INSERT INTO t SELECT n FROM generate_series(0, 4200) n").unwrap();
    assert_eq!(rows(&mut client, "SELECT a FROM t WHERE a > 2000 ORDER BY a LIMIT 2"), ["2001", "2002"]);
    assert_eq!(fragments(&mut client, "SELECT a FROM t WHERE a > 2000 ORDER BY a LIMIT 2"), 2);
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t WHERE a > 2000"), ["2200"]);
}
