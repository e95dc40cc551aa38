//! Queries with very many WITH queries, arms, joins or columns: they are answered, or refused at a stated limit.

use crate::{
    harness::{Folder, Node},
    sql::{rows, state},
};

fn start(folder: &Folder) -> Node {
    let node = folder.start();
    node.connect().batch_execute("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").unwrap();
    node
}

fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

/// WITH queries over `t`, in each of which `PREVIOUS` stands for the one before.
fn chain(count: usize, definition: &str) -> String {
    let link = |level: usize| format!("c{} AS {}", level + 1, definition.replace("PREVIOUS", &format!("c{level}")));
    format!("WITH c0 AS (SELECT a FROM t), {} SELECT sum(a)::int FROM c{count} WHERE a > 0", list(count, ", ", link))
}

#[test]
fn long_chains_of_with_queries_are_answered() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    for (count, definition, expected) in [
        (1000, "(SELECT a FROM PREVIOUS)", "6"),
        (1000, "(SELECT a + 1 AS a FROM PREVIOUS WHERE a > 0)", "3006"),
        (500, "(SELECT DISTINCT max(a) AS a FROM PREVIOUS GROUP BY a HAVING count(*) = 1 ORDER BY 1 LIMIT 5)", "6"),
        (200, "(SELECT a FROM t WHERE EXISTS (SELECT FROM PREVIOUS p WHERE p.a >= t.a AND t.a = 1))", "1"),
        // Each of these doubles with every level if anything is copied for each use.
        (100, "(SELECT a + a - a AS a FROM PREVIOUS)", "6"),
        (100, "MATERIALIZED (SELECT a + a - a AS a FROM PREVIOUS)", "6"),
        (60, "(SELECT x.a FROM PREVIOUS x JOIN PREVIOUS y USING (a))", "6"),
        (60, "(SELECT a FROM PREVIOUS UNION SELECT a FROM PREVIOUS)", "6"),
    ] {
        let query = chain(count, definition);
        assert_eq!(rows(&mut client, &query), [[expected]], "{definition}");
        let plan_bytes: usize = rows(&mut client, &format!("EXPLAIN {query}")).iter().flatten().map(String::len).sum();
        assert!(plan_bytes < 16 << 20, "{definition}: {plan_bytes}");
    }
}

#[test]
fn long_chains_of_set_operations_are_answered() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    let numbers = "SELECT generate_series(0, 1002)";
    for (arms, expected) in [
        (list(1000, " UNION ALL ", |_| "SELECT a FROM t".into()), "3000"),
        (list(1000, " UNION ", |arm| format!("SELECT {}", arm / 2)), "500"),
        (format!("{numbers} {}", list(1000, " ", |arm| format!("EXCEPT SELECT {arm}"))), "3"),
        (format!("{numbers} {}", list(500, " ", |arm| format!("EXCEPT SELECT {arm} UNION SELECT {arm} - 1"))), "1003"),
        (list(1000, " INTERSECT ", |arm| format!("VALUES (-1), (-1), ({arm})")), "1"),
    ] {
        assert_eq!(rows(&mut client, &format!("SELECT count(*) FROM ({arms}) s")), [[expected]], "{}", &arms[..80]);
    }
}

#[test]
fn joins_and_select_lists_have_limits() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    let joins = |count| format!("SELECT count(*) FROM t {}", list(count, " ", |n| format!("JOIN t t{n} USING (a)")));
    assert_eq!(rows(&mut client, &joins(300)), [["3"]]);
    let product = list(1001, ", ", |n| format!("t t{n}"));
    assert_eq!(state(&mut client, &format!("SELECT 1 FROM {product}")), "54001");

    let ones = |count| list(count, ", ", |_| "1".into());
    assert_eq!(client.query_one(&format!("SELECT {}", ones(1664)), &[]).unwrap().len(), 1664);
    for query in [
        format!("SELECT {}", ones(1665)),
        format!("VALUES ({})", ones(1665)),
        format!("SELECT *, * FROM (SELECT {}) s", ones(1000)),
        format!("SELECT {} FROM t ORDER BY a", ones(1664)),
        format!("DELETE FROM t RETURNING {}", ones(1665)),
    ] {
        assert_eq!(state(&mut client, &query), "54011", "{}", &query[..40]);
    }
}
