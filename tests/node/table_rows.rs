//! The rows of tables over HTTP, the driver and the library, and shared locks.

use crate::{
    api::Api,
    key_value::{Nodes, state},
    partitions::eventually,
    records_api::{Http, keys, outcome},
};
use distdb::{LockStrategy, RowScan, Table, TransactionOptions, Value, client::KvClient, error::Effect};
use serde_json::{Value as Json, json};
use std::{thread, time::Duration};

const SCHEMA: &str = "CREATE TABLE teams (id serial PRIMARY KEY);
    CREATE TABLE users (id int PRIMARY KEY, name text NOT NULL UNIQUE, age int DEFAULT 18 CHECK (age > 0),
        twice int GENERATED ALWAYS AS (2 * age) STORED, team int REFERENCES teams DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE fired (op text, id int);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO fired VALUES (TG_OP, NEW.id); RETURN NEW; END';
    CREATE TRIGGER note BEFORE INSERT OR UPDATE ON users FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TABLE counts (id int PRIMARY KEY, n int)";

#[track_caller]
fn put(http: &mut Http, path: &str, value: Json) -> Json {
    http.ok("PUT", &format!("/data/records/{path}"), json!({ "value": value }))["value"].take()
}

fn check_table_rules(nodes: &Nodes, http: &mut Http) {
    let ann = json!({ "id": 1, "name": "Ann", "age": 18, "twice": 36, "team": null });
    assert_eq!(put(http, "1?table=users", json!({ "name": "Ann" })), ann);
    assert_eq!(http.get("/data/records/1?table=public.users")["value"], ann);
    assert_eq!(put(http, "1?table=users", json!(r#"{"id": 1, "age": 20}"#))["twice"], 40);
    for (path, value, expected) in [
        ("2?table=users", json!({ "name": "Ann" }), "409 23505"),
        ("2?table=users", json!({ "age": 1 }), "409 23502"),
        ("1?table=users", json!({ "age": 0 }), "409 23514"),
        ("1?table=users", json!({ "team": 9 }), "409 23503"),
        ("1?table=users", json!({ "twice": 1 }), "400 428C9"),
        ("1?table=users", json!({ "age\" = 1 --": 1 }), "400 42703"),
        ("1?table=users", json!({ "age": 1.5 }), "400 22P02"),
        ("1?table=users", json!({ "name": "\0" }), "400 22021"),
        ("1?table=users", json!(r#"{"age": 1, "age": 2}"#), "400 42701"),
        ("1?table=users", json!({ "id": 2 }), "400 22023"),
        ("1?table=users", json!([1]), "400 22023"),
        ("1/2?table=users", json!({}), "400 22023"),
        ("x?table=users", json!({}), "400 22P02"),
        ("1?table=users&w=1", json!({}), "400 22023"),
        ("1?table=users&namespace=records", json!({}), "400 22023"),
        ("1?table=users&encoding=base64", json!({}), "400 22023"),
        ("1?table=fired", json!({}), "400 0A000"),
        ("1?table=none", json!({}), "404 42P01"),
    ] {
        let answer = http.call("PUT", &format!("/data/records/{path}"), json!({ "value": value }));
        assert_eq!(outcome(answer), expected, "{path} {value}");
    }
    let counts = ["fired WHERE op = 'INSERT'", "fired WHERE op = 'UPDATE'", "users WHERE name = 'Ann' AND age = 20"];
    assert_eq!(counts.map(|from| nodes.count(from)), [1; 3]);
    let team = http.ok("POST", "/data/records?table=teams", json!({ "value": {} }))["value"]["id"].take();
    let path = format!("/data/records/{team}?table=teams");
    assert_eq!([(); 2].map(|()| http.ok("DELETE", &path, Json::Null)["deleted"] == true), [true, false]);
    assert_eq!(outcome(http.call("GET", &path, Json::Null)), "404 02000");

    // Without `table` it is a record, whose value may be JSON.
    put(http, "users%7C%7C7", json!({ "color": "red" }));
    assert_eq!(http.get("/data/records/users%7C%7C7")["value"], r#"{"color":"red"}"#);
    assert_eq!(nodes.count("users"), 1);
}

fn check_modes_and_pages(nodes: &Nodes, http: &mut Http) {
    for (mode, options) in [("raft", ""), ("leader", ""), ("multi", "&w=all&r=1&sloppy=false")] {
        let columns = r#"a int, "B b" text, c date, v int NOT NULL, w int, PRIMARY KEY (a, "B b", c)"#;
        nodes.sql(&format!("CREATE TABLE {mode} ({columns}) WITH (replication = '{mode}')"));
        let table = format!("table={mode}{options}");
        for (a, b, v) in [(10, "x", 3), (2, "y", 2), (2, "x", 1)] {
            let body = json!({ "partition_key": [a, b, "2024-01-02"], "value": { "v": v } });
            http.ok("POST", &format!("/data/records?{table}"), body);
        }
        assert_eq!(put(http, &format!("2/%5B%22x%22,%222024-01-02%22%5D?{table}"), json!({ "w": 5 }))["v"], 1);
        let first = http.get(&format!("/data/records?{table}&limit=1"));
        assert_eq!(keys(&first), [r#"2/["x","2024-01-02"]"#]);
        let [next, session] = ["next", "session"].map(|name| first[name].as_str().unwrap());
        for (query, expected) in [
            (format!("after={next}&limit=2&read_from=any&session={session}"), json!([2, 3])),
            ("partition_key=2&from=y".into(), json!([2])),
            ("prefix=%5B2,%22x%22%5D".into(), json!([1])),
            ("to=9&offset=1".into(), json!([2])),
        ] {
            let page = http.get(&format!("/data/records?{table}&{query}"));
            let values =
                Json::from_iter(page["records"].as_array().unwrap().iter().map(|row| row["value"]["v"].clone()));
            assert_eq!((values, &page["next"]), (expected, &Json::Null), "{mode} {query}");
        }
        assert!(nodes.any().table(mode).delete(&[2.into(), "x".into(), "2024-01-02".into()]).unwrap());
    }
}

fn check_siblings_and_mixed_transactions(nodes: &Nodes, http: &mut Http) {
    nodes.sql("CREATE TABLE carts (id int PRIMARY KEY, n int) WITH (replication = 'multi', conflict = 'vector')");
    let mut write = |context: &Json| {
        http.ok("PUT", "/data/records/1?table=carts", json!({ "value": { "n": 1 }, "context": context }))
    };
    let first = write(&Json::Null);
    write(&first["context"]);
    let both = write(&first["context"]);
    assert_eq!([write(&both["context"]), both].map(|row| row["versions"].as_array().unwrap().len()), [1, 2]);
    let foreign = json!({ "value": { "n": 1 }, "context": first["context"] });
    assert_eq!(outcome(http.call("PUT", "/data/records/9?table=carts", foreign)), "400 22023");

    assert_eq!(set(&nodes.any().begin_transaction().unwrap().table("carts"), 2, 1), "0A000");
    let mixed = nodes.any().begin_transaction_with(TransactionOptions::default().with_mixed(true)).unwrap();
    let carts = mixed.table("carts");
    assert_eq!([set(&carts, 2, 7), state(carts.get_for_share(&[2.into()]))], ["ok", "0A000"]);
    assert_eq!((number(&carts, 2), nodes.count("carts")), (Some(7), 1));
    mixed.commit().unwrap();
    assert_eq!(nodes.count("carts"), 2);
}

fn set(table: &Table, id: i32, n: i32) -> String {
    state(table.put(&[id.into()], &[("n", n.into())]))
}

fn number(table: &Table, id: i32) -> Option<i32> {
    table.get(&[id.into()]).unwrap().map(|row| row.get("n").unwrap())
}

fn check_atomicity(nodes: &Nodes) {
    for (end, expected) in [("abort", 0), ("dangling", 0), ("commit", 1)] {
        let mut transaction = nodes.any().begin_transaction().unwrap();
        let users = transaction.table("users");
        transaction.put("beside", "v").unwrap();
        users.put(&[5.into()], &[("name", "Eve".into()), ("team", 50.into())]).unwrap();
        // A failed call is undone with its trigger, and the transaction goes on.
        assert_eq!(state(users.put(&[5.into()], &[("name", "Ann".into())])), "23505");
        assert_eq!((users.scan(&RowScan::first(5)).unwrap().rows.len(), nodes.count("users")), (2, 1));
        match end {
            "abort" => transaction.abort(),
            "dangling" => assert_eq!(state(transaction.commit()), "23503"),
            _ => {
                transaction.table("teams").put(&[50.into()], &[]).unwrap();
                transaction.commit().unwrap();
            }
        }
        let stored = ["users WHERE id = 5", "fired WHERE id = 5", "kv.records WHERE partition_key = 'beside'"];
        assert_eq!(stored.map(|from| nodes.count(from)), [expected; 3], "{end}");
    }
}

fn check_isolation(nodes: &Nodes) {
    let (begin, counts) = (|| nodes.any().begin_transaction().unwrap(), nodes.any().table("counts"));
    // A row that was read as absent.
    let mut reader = begin();
    assert_eq!(number(&reader.table("counts"), 1), None);
    assert_eq!(set(&counts, 1, 1), "ok");
    assert_eq!(number(&reader.table("counts"), 1), None);
    reader.put("skew", "v").unwrap();
    assert_eq!(state(reader.commit()), "40001");
    // A write of a newer row moves the snapshot, but not past a change of a record that was read.
    for (changed, expected) in [("unread", "ok"), ("read", "40001")] {
        let mut writer = begin();
        writer.get("read").unwrap();
        nodes.any().put(changed, "new").unwrap();
        assert_eq!(set(&counts, 1, 2), "ok");
        assert_eq!([set(&writer.table("counts"), 1, 3), state(writer.commit())], [expected; 2]);
    }
}

fn check_triggers_share_records(nodes: &Nodes) {
    let mut api = Api::new(nodes.any().config().http_port);
    assert_eq!(api.call("POST", "/namespaces", json!({ "name": "totals", "global_index_fields": ["n"] })).0, 201);
    nodes.sql(
        "CREATE TABLE sales (id int PRIMARY KEY, n int CHECK (n > 0));
        CREATE FUNCTION add_sale() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            UPDATE kv.totals SET value = jsonb_build_object('n', (value::jsonb ->> 'n')::int + NEW.n)::text; RETURN NEW; END$$;
        CREATE TRIGGER add_sale BEFORE INSERT ON sales FOR EACH ROW EXECUTE FUNCTION add_sale()",
    );
    for (end, stored) in [("abort", 0), ("commit", 1)] {
        let id = api.call("POST", "/transactions", json!({})).1["tx_id"].as_str().unwrap().to_owned();
        for (path, n, status) in
            [("all?namespace=totals", 10, 200), ("1?table=sales", -1, 409), ("1?table=sales", 5, 200)]
        {
            let answer = api.call("PUT", &format!("/data/records/{path}&tx_id={id}"), json!({ "value": { "n": n } }));
            assert_eq!(answer.0, status, "{}", answer.1);
        }
        let mut read = |path: &str| api.get(&format!("/data/{path}namespace=totals&tx_id={id}")).1;
        assert_eq!(read("records/all?")["value"], r#"{"n": 15}"#);
        assert_eq!(read("records?")["records"][0]["value"], r#"{"n": 15}"#);
        let is_indexed =
            [10, 15].map(|n| read(&format!("query_index?field=n&value={n}&")).to_string().contains(r#""all""#));
        assert_eq!(is_indexed, [false, true]);
        assert_eq!(api.call("POST", &format!("/transactions/{id}/{end}"), Json::Null).0, 200);
        assert_eq!(["kv.totals", "kv.totals WHERE value LIKE '%15%'"].map(|from| nodes.count(from)), [stored; 2]);
    }
}

fn check_exact_keys(nodes: &Nodes) {
    nodes.sql("CREATE TABLE exact (a numeric(5, 2), b time(0), c varchar(1), d char(3), PRIMARY KEY (a, b, c, d))");
    let (table, key) = (nodes.any().table("exact"), ["1", "10:00", "x", "y"].map(Value::from));
    table.put(&key, &[]).unwrap();
    for (position, near) in ["1.004", "10:00:00.4", "x "].into_iter().enumerate() {
        let mut other = key.clone();
        other[position] = near.into();
        assert_eq!(state(table.delete(&other)), "22023", "{near}");
    }
    assert!(table.delete(&key).unwrap());
}

fn check_shared_locks(nodes: &Nodes) {
    let exclusive = TransactionOptions::default()
        .with_lock_strategy(LockStrategy::TwoPhase)
        .with_lock_timeout(Duration::from_millis(30));
    let begin = |is_shared| nodes.any().begin_transaction_with(exclusive.with_shared_read_locks(is_shared)).unwrap();
    for (key, id) in [("read", 1), ("absent", 99)] {
        let (mut first, mut second, mut other) = (begin(true), nodes.any().begin_transaction().unwrap(), begin(false));
        assert_eq!(second.get_for_share(key).unwrap(), first.get(key).unwrap());
        assert_eq!(second.table("counts").get_for_share(&[id.into()]).unwrap().is_some(), id == 1);
        assert_eq!(number(&first.table("counts"), id).is_some(), id == 1);
        assert_eq!([state(other.get(key)), state(other.table("counts").get(&[id.into()]))], ["55P03"; 2]);
        assert_eq!([state(first.put(key, "v")), set(&first.table("counts"), id, 4)], ["55P03"; 2]);
        let upsert =
            format!("SET lock_timeout = 30; INSERT INTO counts VALUES ({id}) ON CONFLICT (id) DO UPDATE SET n = 0");
        assert_eq!(state(nodes.any().client().unwrap().execute_script(&upsert)), "55P03");
        first.abort();
        assert_eq!(
            [state(second.put(key, "v")), set(&second.table("counts"), id, 4), state(second.commit())],
            ["ok"; 3]
        );
    }
    let mut api = Api::new(nodes.any().config().http_port);
    assert_eq!(outcome(api.call("POST", "/transactions", json!({ "shared_read_locks": true }))), "400 22023");
    let readers =
        [("?tx_lock_strategy=2pl&shared_read_locks=true", ""), ("", "&for_share=true")].map(|(options, lock)| {
            let id = api.call("POST", &format!("/transactions{options}"), Json::Null).1["tx_id"]
                .as_str()
                .unwrap()
                .to_owned();
            assert_eq!(api.get(&format!("/data/records/1?table=counts&tx_id={id}{lock}")).1["value"]["n"], 4);
            assert_eq!(api.get(&format!("/data/records/read?tx_id={id}{lock}")).0, 200);
            id
        });
    assert_eq!(
        readers.map(|id| outcome(api.call("POST", &format!("/transactions/{id}/commit"), Json::Null))),
        ["200"; 2]
    );
}

fn check_all(nodes: &Nodes) {
    let mut http = Http::of(nodes);
    nodes.sql(SCHEMA);
    check_table_rules(nodes, &mut http);
    check_atomicity(nodes);
    check_isolation(nodes);
    check_triggers_share_records(nodes);
    check_exact_keys(nodes);
    check_shared_locks(nodes);
    check_siblings_and_mixed_transactions(nodes, &mut http);
    check_modes_and_pages(nodes, &mut http);
}

#[test]
fn one_node_serves_rows() {
    let nodes = Nodes::single();
    check_all(&nodes);
    let holder = nodes.any().begin_transaction().unwrap();
    assert_eq!(set(&holder.table("counts"), 1, 8), "ok");
    nodes.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()");
    assert_eq!([set(&nodes.any().table("counts"), 1, 9), state(holder.commit())], ["ok", "42704"]);
}

#[test]
fn three_nodes_serve_rows() {
    let nodes = Nodes::cluster();
    nodes.await_leaders();
    check_all(&nodes);
}

/// Creates a table whose row 1 has values that are easily damaged.
fn typed_table(name: &str) -> String {
    format!(
        r#"CREATE TYPE {name}_mood AS ENUM ('ok'); CREATE TYPE {name}_pair AS (m {name}_mood, t text);
        CREATE TABLE {name} AS SELECT 1 AS id, 9223372036854775807 a, 1.000000000000000000000010 b, 'NaN'::float8 c, 0.1::float4 d,
            '\x00ff'::bytea e, '"1"'::jsonb f, '[0:1]={{1,NULL}}'::int[] g, '{{{{"a\"",NULL}},{{"NULL",""}}}}'::text[] h,
            ARRAY['"s"', '[1]', NULL]::jsonb[] i, ARRAY['null']::jsonb[] j, '0044-03-15 12:00:00.000001+02 BC'::timestamptz k,
            '-1 mon 2 days -3 s'::interval l, 'ok'::{name}_mood m, ('ok', 'a,"b')::{name}_pair n, '10.0.0.0/8'::cidr o,
            B'101'::bit(3) p, 'ab'::char(4) q, true r, NULL::uuid s, '{{}}'::date[] t;
        ALTER TABLE {name} ADD PRIMARY KEY (id)"#
    )
}

/// The rows of such a table that are copies of the first.
fn copies(name: &str) -> String {
    format!("{name} x, {name} y WHERE x.id = 1 AND y.id > 1 AND substr(x::text, 3) = substr(y::text, 3)")
}

#[test]
fn values_are_written_back_without_loss() {
    let nodes = Nodes::single();
    nodes.sql(&typed_table("typed"));
    let (mut http, table) = (Http::of(&nodes), nodes.any().table("typed"));
    for (id, encoding) in [(2, "utf8"), (3, "text")] {
        let mut row = http.get(&format!("/data/records/1?table=typed&encoding={encoding}"))["value"].take();
        row["id"] = id.into();
        put(&mut http, &format!("{id}?table=typed&encoding={encoding}"), row);
    }
    let row = table.get(&[1.into()]).unwrap().unwrap();
    let columns = row.columns().iter().map(|field| field.name.as_str()).zip(row.values().iter().cloned());
    table.put(&[4.into()], &Vec::from_iter(columns.skip(1))).unwrap();
    assert_eq!(nodes.count(&copies("typed")), 3);
    put(&mut http, "2?table=typed&encoding=text", json!({ "f": "null" }));
    assert_eq!([nodes.count(&copies("typed")), nodes.count("typed WHERE f = 'null'")], [2, 1]);
}

/// Each call of the driver, on a new table of this name.
pub fn check_driver(client: &KvClient, prefix: &str) {
    let name = format!("{prefix}_rows");
    client.execute_ddl(&typed_table(&name)).unwrap();
    let (table, key) = (client.table(&name), [Value::from(2)]);
    let row = table.get(&[1.into()]).unwrap().unwrap();
    let columns = Vec::from_iter(row.names().zip(row.values().iter().cloned()).skip(1));
    assert_eq!(table.put(&key, &columns).unwrap().unwrap().get::<Vec<u8>>("e").unwrap(), [0, 255]);
    assert_eq!(client.execute(&format!("SELECT 1 FROM {}", copies(&name)), &[]).unwrap().rows.len(), 1);
    let second = table.scan(&table.scan(&RowScan::first(1)).unwrap().next.unwrap()).unwrap();
    assert_eq!((second.rows[0].get::<i32>("id").unwrap(), second.next.is_none()), (2, true));
    assert_eq!(
        [state(table.get_for_update(&key)), state(table.clone().in_database("postgres").get(&key))],
        ["22023", "42P01"]
    );

    let shared = TransactionOptions::default().with_lock_strategy(LockStrategy::TwoPhase).with_shared_read_locks(true);
    let (first, second) = (client.begin_transaction_with(shared).unwrap(), client.begin_transaction().unwrap());
    assert_eq!(first.get(&name).unwrap(), second.get_for_share(&name).unwrap());
    assert!(first.table(&name).get(&key).unwrap().and(second.table(&name).get_for_share(&key).unwrap()).is_some());
    first.commit().unwrap();
    assert!(second.table(&name).delete(&key).unwrap() && table.get(&key).unwrap().is_some());
    second.commit().unwrap();
    assert!(!table.delete(&key).unwrap());
}

/// Puts a new row after another while `kill` ends a node. A put that the driver repeated would fire the trigger again.
pub fn check_triggers_fire_once(client: &KvClient, kill: impl FnOnce() + Send) {
    client.execute_ddl(SCHEMA).unwrap();
    let mut outcomes = Vec::new();
    thread::scope(|scope| {
        let killing = scope.spawn(kill);
        while outcomes.is_empty() || !killing.is_finished() {
            let id = outcomes.len() as i32;
            let put = client.table("users").put(&[id.into()], &[("name", id.into())]);
            outcomes.push(put.map(drop).map_err(|error| error.effect()));
        }
    });
    let read = || client.execute("SELECT id FROM fired", &[]);
    eventually("the table has leaders again", || read().is_ok());
    let fired = read().unwrap().rows;
    for (id, outcome) in outcomes.into_iter().enumerate() {
        let times = fired.iter().filter(|row| row[0] == Some(id.to_string())).count();
        let is_allowed =
            matches!((outcome, times), (Ok(()), 1) | (Err(Effect::NotDone), 0) | (Err(Effect::Unknown), 0 | 1));
        assert!(is_allowed, "put {id} returned {outcome:?}, and fired {times} times");
    }
}
