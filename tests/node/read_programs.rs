//! Read programs must give what the general operators give, for every way of partitioning.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    sql::rows,
};
use postgres::{Client, SimpleQueryMessage};

const LAYOUTS: [&str; 3] = ["", "PARTITION BY HASH (a)", "PARTITION BY RANGE (a) WITH (bounds = '{2,3,4,5,6,7,30}')"];
const FILL: &str = "CREATE INDEX ON t (team DESC, name); CREATE UNIQUE INDEX ON t (name) INCLUDE (team);
    INSERT INTO t SELECT g / 10, g % 10, nullif(g, 5), nullif(g / 4, 9), 'n' || g, nullif(g * 7 % 1700, 21)
    FROM generate_series(0, 1499) g; ALTER TABLE t ADD later int DEFAULT 8; ANALYZE t";
const CHANGES: &str = "BEGIN; DELETE FROM t WHERE code IN (2, 33); UPDATE t SET team = 3, code = -code WHERE a = 4;
    INSERT INTO t VALUES (3, 11, 5, 3, 'new', 14); UPDATE u SET v = -1 WHERE id < 30";
const ARGUMENTS: [&str; 7] = ["3, 5", "0, 2", "5, 3", "149, 200", "NULL, 3", "2, NULL", "4, -1"];

/// Each with the name of its program. Those without ORDER BY are compared in any order.
const QUERIES: &[(&str, &str)] = &[
    ("read by key", "SELECT later, name, a FROM t WHERE a = $1 AND b = $2"),
    ("read by key", "SELECT 10 / (b - 3), name FROM t WHERE a = $1 + 1 AND b = $2 AND team > 3"),
    ("read by unique index", "SELECT * FROM t WHERE code = $1"),
    ("read by unique index", "SELECT team, b FROM t WHERE name = 'n' || $1 LIMIT $2"),
    ("join by key", "SELECT name, v FROM t LEFT JOIN u ON id = link AND v > b WHERE code = $1"),
    ("join by key", "SELECT name FROM t WHERE code = $1 AND NOT EXISTS (SELECT FROM u WHERE id = link)"),
    ("short range with a join by key", "SELECT name FROM t WHERE team = $1 AND EXISTS (SELECT FROM u WHERE id = link)"),
    ("read by keys", "SELECT later, name FROM t WHERE (a, b) IN (($1, $2), (30, 4), (3, 5), (4, NULL))"),
    ("read by keys", "SELECT name FROM t WHERE a IN ($1, 4, 60) AND b = ANY (ARRAY[$2, 3]) ORDER BY a DESC, b DESC"),
    ("read by keys", "SELECT 10 / v FROM u WHERE id IN ($1, $2, 9) ORDER BY id LIMIT 2"),
    ("join by keys", "SELECT name, v FROM t LEFT JOIN u ON id = link WHERE a = $1 AND b IN ($2, 1, 3)"),
    ("join by keys", "SELECT name, id FROM t JOIN u ON id = ANY (ARRAY[link, b, b, $2]) WHERE code = $1"),
    ("union", "SELECT name FROM t WHERE team = $1 OR code = $2"),
    ("short range", "SELECT * FROM t WHERE team = $1"),
    ("short range", "SELECT name, b FROM t WHERE team > $1 AND team <= $2"),
    ("short range", "SELECT name FROM t WHERE code >= $1 AND code < $2"),
    ("short range", "SELECT name FROM t WHERE a = $1 AND b > $2"),
    ("short range", "SELECT name FROM t WHERE a BETWEEN $1 AND $2 AND link % 2 = 0"),
    ("short range", "SELECT name FROM t WHERE a = $1 ORDER BY link DESC LIMIT 3 OFFSET 1"),
    ("short range with a join by key", "SELECT name, v FROM t LEFT JOIN u ON id = link WHERE team = $1"),
    ("page", "SELECT name FROM t WHERE a >= $1 ORDER BY a, b LIMIT $2"),
    ("page", "SELECT name FROM t WHERE a < $1 ORDER BY a DESC, b DESC LIMIT 12 OFFSET $2"),
    ("page", "SELECT name FROM t WHERE (a, b) > ($1, $2) ORDER BY a, b LIMIT 7"),
    ("page", "SELECT name FROM t WHERE a >= $1 AND link % $2 <> 1 ORDER BY a, b LIMIT 7"),
    ("page", "SELECT link FROM t WHERE team <= $1 ORDER BY team DESC, name LIMIT 6"),
    ("page", "SELECT link FROM t ORDER BY code DESC LIMIT 4"),
    ("page with a join by key", "SELECT name, v FROM t JOIN u ON id = link WHERE a >= $1 ORDER BY a, b LIMIT 5"),
];

/// The rows or the SQLSTATE of a prepared query for each list of arguments. It runs in a savepoint if `in_block`.
fn answers(client: &mut Client, programs: &str, query: &str, in_block: bool) -> Vec<Vec<String>> {
    let savepoint = if in_block { "SAVEPOINT s" } else { "" };
    client.batch_execute(&format!("SET distdb.row_programs = {programs}; {savepoint}")).unwrap();
    let text = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => Some(format!("{:?}", Vec::from_iter((0..row.len()).map(|at| row.get(at))))),
        _ => None,
    };
    let answer = |arguments: &&str| match client.simple_query(&format!("EXECUTE q ({arguments})")) {
        Ok(messages) => {
            let mut found: Vec<String> = messages.iter().filter_map(text).collect();
            if !query.contains("ORDER BY") {
                found.sort();
            }
            found
        }
        Err(error) => {
            client.batch_execute(if in_block { "ROLLBACK TO s" } else { "" }).unwrap();
            vec![error.code().unwrap().code().to_owned()]
        }
    };
    ARGUMENTS.iter().map(answer).collect()
}

fn program(client: &mut Client) -> Option<String> {
    rows(client, "EXPLAIN EXECUTE q (3, 5)").concat().last()?.strip_prefix("Row Program: ").map(str::to_owned)
}

fn compare(node: &Node, layouts: &[&str]) {
    let (mut client, mut wrong) = (node.connect(), Vec::new());
    let partners = "CREATE TABLE u (id int PRIMARY KEY, v int);
        INSERT INTO u SELECT g, g % 9 FROM generate_series(0, 2999) g WHERE g % 5 > 0; ANALYZE u";
    client.batch_execute(partners).unwrap();
    for layout in layouts {
        let columns = "a int, b int, code int UNIQUE, team int, name text, link int, PRIMARY KEY (a, b)";
        client.batch_execute(&format!("CREATE TABLE t ({columns}) {layout}")).unwrap();
        FILL.split(';').for_each(|statement| client.batch_execute(statement).unwrap());
        for (before, in_block) in [("", false), (CHANGES, true)] {
            client.batch_execute(before).unwrap();
            for (name, query) in QUERIES {
                client.batch_execute(&format!("DEALLOCATE ALL; PREPARE q (int, int) AS {query}")).unwrap();
                let expected = answers(&mut client, "off", query, in_block);
                assert!(program(&mut client).is_none() && !expected.concat().is_empty(), "{query}");
                let (found, chosen) = (answers(&mut client, "on", query, in_block), program(&mut client));
                if found != expected {
                    wrong.push(format!("{layout} {query}: {found:?} instead of {expected:?}"));
                } else if chosen.as_deref() != Some(*name) {
                    wrong.push(format!("{layout} {query}: {chosen:?}"));
                }
            }
        }
        client.batch_execute("ROLLBACK; DROP TABLE t").unwrap();
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn they_agree_with_operators_on_one_core() {
    let folder = Folder::hashed();
    compare(&folder.start_with(&["--cores", "1"]).unwrap(), &LAYOUTS[1..]);
}

#[test]
fn they_agree_with_operators_on_two_cores() {
    let folder = Folder::hashed();
    compare(&folder.start(), &LAYOUTS);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn they_agree_with_operators_in_a_cluster() {
    let plan = Plan::new();
    compare(&start_all(&plan)[0], &LAYOUTS[1..]);
}
