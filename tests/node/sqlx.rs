//! What sqlx asks of the server when its `query!` macro checks a query. The crate itself takes too long to compile for a test.

use crate::harness::Folder;
use postgres::{Client, SimpleQueryMessage, types::Type};
use serde_json::Value;

const SCHEMA: &str = "CREATE TABLE author (id int PRIMARY KEY, name text NOT NULL);
    CREATE TABLE book (id int PRIMARY KEY, author int, name text NOT NULL)";

/// The plan of a query with one parameter. sqlx decodes it as JSON, and so checks the type that Describe gives.
fn plan(client: &mut Client, query: &str) -> Value {
    const EXPLAIN: &str = "EXPLAIN (VERBOSE, FORMAT JSON) EXECUTE checked(NULL)";
    client.batch_execute(&format!("DEALLOCATE ALL; PREPARE checked(int) AS {query}")).unwrap();
    let described = client.prepare(EXPLAIN).unwrap();
    assert_eq!(described.columns()[0].type_(), &Type::JSON);
    assert_eq!(client.query(&described, &[]).unwrap().len(), 1);
    let rows = client.simple_query(EXPLAIN).unwrap();
    let text = rows.iter().find_map(|it| if let SimpleQueryMessage::Row(row) = it { row.get(0) } else { None });
    serde_json::from_str::<Value>(text.unwrap()).unwrap()[0]["Plan"].clone()
}

/// The places of the result columns that the inner side of a left join at the root has.
fn nullable(plan: &Value) -> Vec<usize> {
    if plan["Join Type"] != "Left" {
        return Vec::new();
    }
    let inner = plan["Plans"].as_array().unwrap().iter().find(|it| it["Parent Relationship"] == "Inner").unwrap();
    let place = |name: &Value| plan["Output"].as_array().unwrap().iter().position(|other| other == name).unwrap();
    inner["Output"].as_array().unwrap().iter().map(place).collect()
}

#[test]
fn plans_tell_which_columns_an_outer_join_makes_nullable() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(SCHEMA).unwrap();
    let cases: [(&str, &[usize]); 8] = [
        ("author a JOIN book b ON b.author = a.id", &[]),
        ("author a LEFT JOIN book b ON b.author = a.id", &[1, 2]),
        ("author a LEFT JOIN book b ON b.author = a.id WHERE a.id = $1 ORDER BY b.name LIMIT 3", &[1, 2]),
        ("author a LEFT JOIN book b ON b.author = a.id WHERE b.name = 'x'", &[]),
        ("author a LEFT JOIN book b ON b.author = a.id GROUP BY a.name, b.name, b.id", &[1, 2]),
        ("author a RIGHT JOIN book b ON b.author = a.id WHERE b.id = $1", &[0]),
        ("author a FULL JOIN book b ON b.author = a.id", &[0, 1, 2]),
        ("author a LEFT JOIN LATERAL (SELECT * FROM book WHERE author = a.id LIMIT 1) b ON true", &[1, 2]),
    ];
    for (from, expected) in cases {
        let plan = plan(&mut client, &format!("SELECT a.name, b.name, b.id FROM {from}"));
        assert_eq!(nullable(&plan), expected, "{from}: {plan}");
    }
}

#[test]
fn a_statement_without_a_plan_can_be_explained() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE PROCEDURE twice(INOUT n int) LANGUAGE sql AS 'SELECT 2 * n'").unwrap();
    // Only the protocol can prepare a CALL, and the driver chooses the name.
    let _call = client.prepare("CALL twice($1)").unwrap();
    let named = client.query_one("SELECT name FROM pg_prepared_statements WHERE statement LIKE 'CALL%'", &[]).unwrap();
    let explain = format!("EXPLAIN (VERBOSE, FORMAT JSON) EXECUTE {}(NULL)", named.get::<_, &str>(0));
    assert_eq!(client.query(&explain, &[]).unwrap().len(), 1);
    let rows = client.simple_query(&explain).unwrap();
    let text = rows.iter().find_map(|it| if let SimpleQueryMessage::Row(row) = it { row.get(0) } else { None });
    assert_eq!(text, Some(r#"["Utility Statement"]"#));
}
