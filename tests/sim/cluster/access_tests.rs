//! Conditions and joins that an index can serve read few rows, and give the answers of a table without indexes.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::{base::sqlstate::SqlState, coordinator::Session};

const ROWS: u64 = 2400;
/// The most that a statement may read, with the two reads by which SERIALIZABLE validates it.
const READ_MAX: u64 = ROWS / 4;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// `@` is the table. The first column of each result identifies its rows.
const STATEMENTS: [&str; 29] = [
    "SELECT id FROM @ WHERE a = 5 OR b = 9",
    "SELECT id FROM @ WHERE u = 7 OR (k = 3 AND id = 3) OR c IS NULL",
    "SELECT id FROM @ WHERE n >= 0 AND (a = 5 OR (id > 9 AND (b = 9 OR u = 11)))",
    "SELECT id FROM @ WHERE a < 2 OR a > 597 OR a BETWEEN 1 AND 3",
    "SELECT id FROM @ WHERE a = 5 OR b = 9 ORDER BY k, id LIMIT 7",
    "SELECT id FROM @ WHERE a = 5 OR b = 9 FOR UPDATE",
    "UPDATE @ SET n = n + 1, a = b, b = a WHERE a = 5 OR b = 9 OR b = 5 RETURNING id * 100 + n",
    "UPDATE @ SET n = n + 1 WHERE a = 7 OR a IS NULL RETURNING id * 100 + n",
    "DELETE FROM @ WHERE a = 300 OR u = 77 RETURNING id",
    "SELECT id FROM @ WHERE (k, id) IN ((1, 1), (2, 402), (1, 1), (3, NULL))",
    "SELECT id FROM @ WHERE (b, a) IN ((1, 1), (2, 2), (3, 4))",
    "SELECT id FROM @ WHERE (k, id) IN (SELECT low, low FROM few)",
    "UPDATE @ SET n = n + 1 WHERE (k, id) IN ((1, 1), (2, 402)) RETURNING id * 100 + n",
    "SELECT id FROM @ WHERE c IS NULL",
    "SELECT id FROM @ WHERE u IS NULL",
    "EXECUTE optional_@(6, NULL)",
    "EXECUTE optional_@(NULL, 'c17')",
    "EXECUTE pattern_@('c123%')",
    "EXECUTE later_@(598)",
    "EXECUTE change_@(8, 11)",
    "SELECT find_@(12)",
    "SELECT f.id * 10000 + t.id FROM few f JOIN @ t ON t.k BETWEEN f.low AND f.high",
    "SELECT f.id * 10000 + t.id FROM few f LEFT JOIN @ t ON t.u > f.low AND t.u <= f.high",
    "SELECT t.id FROM few f JOIN @ t ON t.a = ANY (f.ids) WHERE f.id = 1",
    "SELECT t.id FROM few f JOIN @ t ON t.u = ANY (f.ids)",
    "SELECT t.id FROM few f JOIN (SELECT id, a FROM @ UNION ALL SELECT id, b FROM @) t ON t.a = f.low WHERE f.id = 1",
    "SELECT t.id FROM few f JOIN @ t ON t.a = f.low OR t.u = f.high",
    "SELECT f.id FROM few f WHERE EXISTS (SELECT FROM @ t WHERE t.a = f.id + 900 OR t.b = f.id + 900)",
    "UPDATE @ t SET n = n + 1 FROM few f WHERE t.u = ANY (f.ids) AND f.id = 1 RETURNING t.id * 100 + n",
];

/// A table with local and global indexes, or with none if `placement` is `None`.
fn definition(name: &str, placement: Option<&str>) -> Vec<String> {
    let key = placement.map_or(")".to_owned(), |placement| format!(", PRIMARY KEY (k, id)) {placement}"));
    let mut script = vec![
        format!("CREATE TABLE @ (k int, id int, a int, b bigint, c text, u int, n int{key}"),
        format!(
            "INSERT INTO @ SELECT g % 400, g, g % 600, g % 599, 'c' || nullif(g % 500, 0), \
             CASE WHEN g % 700 > 0 THEN g END, 0 FROM generate_series(1, {ROWS}) g"
        ),
    ];
    let indexes = ["INDEX ON @ (a)", "INDEX ON @ (b, a)", "INDEX ON @ (c)", "UNIQUE INDEX ON @ (u)"];
    script.extend(indexes.iter().filter(|_| placement.is_some()).map(|index| format!("CREATE {index}")));
    script.push(
        "CREATE FUNCTION find_@(wanted int) RETURNS bigint LANGUAGE plpgsql AS \
         $$ BEGIN RETURN (SELECT sum(id) FROM @ WHERE wanted IS NULL OR a = wanted); END $$"
            .to_owned(),
    );
    script.push("ANALYZE @".to_owned());
    script.into_iter().map(|statement| statement.replace('@', name)).collect()
}

const PREPARED: &str = "
    PREPARE optional_@(int, text) AS SELECT id FROM @ WHERE ($1 IS NULL OR a = $1) AND ($2 IS NULL OR c = $2);
    PREPARE pattern_@(text) AS SELECT id FROM @ WHERE c LIKE $1;
    PREPARE later_@(int) AS SELECT id + n FROM @ WHERE a > $1;
    PREPARE change_@(int, int) AS UPDATE @ SET n = n + 1 WHERE $1 IS NULL OR a = $1 OR b = $2 RETURNING id * 100 + n";

async fn set_up(meter: &Meter) -> Session {
    let ranges = "PARTITION BY RANGE (k) WITH (bounds = '{2,100,200}')";
    let tables = [("plain", None), ("hashed", Some("PARTITION BY HASH (k)")), ("ranged", Some(ranges))];
    let mut script: Vec<String> = tables.iter().flat_map(|(name, placement)| definition(name, *placement)).collect();
    script.extend(
        [
            "CREATE TABLE few (id int PRIMARY KEY, low int, high bigint, ids bigint[])",
            "INSERT INTO few VALUES (1, 3, 5, '{4,9,4,NULL,5000000000}'), (2, 4, 6, '{9}'), (3, NULL, 2, NULL)",
            "CREATE TABLE marks (id int PRIMARY KEY, n int); INSERT INTO marks VALUES (1, 0), (2, 0)",
            "ANALYZE few",
        ]
        .map(str::to_owned),
    );
    meter.setup(&Vec::from_iter(script.iter().map(String::as_str))).await;
    let mut session = meter.session(0, 0);
    for (name, _) in tables {
        ask(&mut session, &PREPARED.replace('@', name)).await.unwrap();
    }
    session
}

/// The sorted answer to a statement in a transaction that writes while another one commits, and the rows that were read for it.
async fn run(meter: &Meter, session: &mut Session, level: &str, statement: &str) -> (Vec<String>, u64) {
    let scanned = || meter.shards().map(|shard| shard.router().traffic().scanned_rows.get()).sum::<u64>();
    let before = scanned();
    ask(session, &format!("BEGIN ISOLATION LEVEL {level}; UPDATE marks SET n = n + 1 WHERE id = 1")).await.unwrap();
    let answer = ask(session, statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    ask(&mut meter.session(0, 0), "UPDATE marks SET n = n + 1 WHERE id = 2").await.unwrap();
    ask(session, "COMMIT").await.unwrap();
    let mut lines: Vec<String> = answer.lines().map(str::to_owned).collect();
    lines.sort();
    (lines, scanned() - before)
}

async fn check_reads(meter: &Meter, session: &mut Session) {
    for (level, statement) in LEVELS.iter().flat_map(|level| STATEMENTS.map(|statement| (level, statement))) {
        let (expected, read) = run(meter, session, level, &statement.replace('@', "plain")).await;
        assert!(read > 3 * READ_MAX, "the control {statement} has read only {read} rows");
        for table in ["hashed", "ranged"] {
            let (answer, read) = run(meter, session, level, &statement.replace('@', table)).await;
            assert_eq!(answer, expected, "{statement} on {table}");
            assert!(read <= READ_MAX, "{statement} has read {read} rows of {table} under {level}");
        }
    }
    ask(session, "SET plan_cache_mode = force_generic_plan").await.unwrap();
    assert!(run(meter, session, LEVELS[0], "EXECUTE optional_hashed(6, NULL)").await.1 > 3 * READ_MAX);
    ask(session, "RESET plan_cache_mode").await.unwrap();
}

/// A row that comes into what a serializable transaction has read makes it fail. One beside that does not.
async fn check_phantoms(meter: &Meter, session: &mut Session) {
    let queries = [
        "SELECT id FROM hashed WHERE u = 5 OR a = 4",
        "SELECT id FROM hashed WHERE (b, a) IN ((1, 1), (777, 4))",
        "SELECT t.id FROM few f JOIN hashed t ON t.a BETWEEN f.low AND f.high",
        "SELECT t.id FROM few f JOIN (SELECT id, u FROM hashed UNION ALL SELECT id, a FROM hashed) t ON t.u = f.low",
        "EXECUTE optional_hashed(4, NULL)",
    ];
    for (number, (query, a)) in queries.iter().flat_map(|query| [(query, 4), (query, 50)]).enumerate() {
        ask(session, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {query}")).await.unwrap();
        let insert = format!("INSERT INTO hashed VALUES (7, {0}, {a}, 777, 'c', {0}, 0)", 9000 + number);
        ask(&mut meter.session(0, 0), &insert).await.unwrap();
        ask(session, "UPDATE marks SET n = n + 1 WHERE id = 1").await.unwrap();
        let failure = ask(session, "COMMIT").await.err().map(|error| error.state());
        assert_eq!(failure, (a == 4).then_some(SqlState::SERIALIZATION_FAILURE), "{query} with a = {a}");
    }
}

fn check(shape: Shape) {
    with_meter(shape, |meter| async move {
        let mut session = set_up(&meter).await;
        check_reads(&meter, &mut session).await;
        check_phantoms(&meter, &mut session).await;
    });
}

#[test]
fn indexes_serve_unions_lists_parameters_and_joins_on_one_node() {
    check(Shape::Single { cores: 2 });
}

#[test]
fn indexes_serve_unions_lists_parameters_and_joins_in_a_cluster() {
    check(Shape::Cluster { nodes: 3, cores: 1 });
}
