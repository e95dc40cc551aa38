//! Short scans of a single node give without fragments what they give with them, for fewer messages.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::coordinator::Session;

/// `@` is the table. Only the first column of a result is compared.
const SHORT: [&str; 9] = [
    "SELECT id * 1000 + b FROM @ WHERE a = 5 OR b = 9",
    "SELECT c || id FROM @ WHERE (k, id) IN ((1, 1), (2, 2), (3, 3), (4, 4), (1, 1), (3, NULL), (7, 8))",
    "SELECT id FROM @ ORDER BY a, b DESC, id LIMIT 10",
    "SELECT id FROM @ WHERE b % 3 > 0 ORDER BY a DESC, id LIMIT 3",
    "SELECT a * 10000 + sum(b) FROM @ GROUP BY a ORDER BY a LIMIT 10",
    "SELECT id * 100 + row_number() OVER (ORDER BY k, id) FROM @ WHERE k > 1 LIMIT 10",
    "SELECT id FROM @ ORDER BY k DESC, id DESC LIMIT 2 FOR UPDATE SKIP LOCKED",
    "SELECT id FROM @ WHERE a = 7 OR b = 9 FOR UPDATE",
    "SELECT c || id FROM @ WHERE u BETWEEN 3 AND 9 OR a = 7 FOR UPDATE",
];

/// These need further rounds, prove long, find nothing or fail.
const OTHERS: [&str; 7] = [
    "SELECT id FROM @ WHERE b % 97 = 0 ORDER BY a, id LIMIT 4 FOR UPDATE SKIP LOCKED",
    "SELECT id FROM @ ORDER BY u DESC LIMIT 3 FOR UPDATE SKIP LOCKED",
    "SELECT sum(id) FROM (SELECT id FROM @ WHERE a = 1000 OR b = 9 FOR UPDATE) s",
    "SELECT id FROM @ WHERE a > 290 ORDER BY a, id DESC LIMIT 40",
    "SELECT id FROM @ WHERE a = 5000 OR b = 5000",
    "SELECT 1 / (id - 5) FROM @ WHERE a = 5 OR b = 9",
    "SELECT id FROM @ WHERE (k, id) IN ((1, 1), (2, 2), (3, 3)) ORDER BY k DESC, id DESC",
];

/// The statistics know nothing of the long range that it makes.
const OWN_WRITES: &str = "
    DELETE FROM @ WHERE id IN (2, 305, 900);
    UPDATE @ SET a = 5, b = 9 WHERE id IN (1, 77);
    INSERT INTO @ SELECT g, g, 1000, g, 'new', g FROM generate_series(1001, 1300) g";

async fn answer(session: &mut Session, (programs, before): (&str, &str), statement: &str) -> String {
    ask(session, &format!("BEGIN; SET LOCAL distdb.row_programs = {programs}; {before}")).await.unwrap();
    let answer = ask(session, statement).await.unwrap_or_else(|error| error.state().as_str().to_owned());
    ask(session, "ROLLBACK").await.unwrap();
    let mut lines = Vec::from_iter(answer.lines());
    if !statement.contains("ORDER BY") {
        lines.sort_unstable();
    }
    lines.join("\n")
}

async fn create(meter: &Meter, table: &str, placement: &str) {
    let script = [
        &format!("CREATE TABLE @ (k int, id int, a int, b int, c text, u int UNIQUE, PRIMARY KEY (k, id)) {placement}"),
        "CREATE INDEX ON @ (a); CREATE INDEX ON @ (b)",
        "INSERT INTO @ SELECT g % 200, g, g % 300, g % 299, 'c' || g, g FROM generate_series(1, 900) g",
        "ANALYZE @",
    ];
    meter.setup(&[&script.join("; ").replace('@', table)]).await;
}

#[test]
fn short_scans_need_no_fragments() {
    with_meter(Shape::Single { cores: 3 }, |meter| async move {
        let ranges = "PARTITION BY RANGE (k) WITH (bounds = '{2,100,199}')";
        let mut session = meter.session(0, 0);
        for (table, placement) in [("plain", ""), ("hashed", "PARTITION BY HASH (k)"), ("ranged", ranges)] {
            create(&meter, table, placement).await;
            for before in [String::new(), OWN_WRITES.replace('@', table)] {
                for statement in SHORT.iter().chain(&OTHERS).map(|statement| statement.replace('@', table)) {
                    let expected = answer(&mut session, ("off", &before), &statement).await;
                    assert_eq!(expected.contains("SELECT"), !statement.contains('/'), "{statement}: {expected}");
                    assert_eq!(answer(&mut session, ("on", &before), &statement).await, expected, "{statement}");
                }
            }
        }
        for statement in SHORT.map(|statement| statement.replace('@', "plain")) {
            let mut messages = Vec::new();
            for programs in ["on", "off"] {
                ask(&mut session, &format!("SET distdb.row_programs = {programs}")).await.unwrap();
                messages.push(meter.statements(&mut session, 4, |_| statement.clone()).await.messages());
            }
            assert!(messages[0] < messages[1], "{statement}: {messages:?}");
        }
    });
}
