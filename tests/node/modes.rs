//! Every replication mode with every partitioning, on one node and on three: the same statements give the same rows, on every node
//! and after all nodes were killed.

use crate::{
    cluster::{NODES, Plan},
    harness::{Folder, Node},
    partitions::rows,
};

/// The mode, and further options of the table.
const MODES: [(&str, &str); 5] = [
    ("raft", ""),
    ("leader", ""),
    ("multi", ", conflict = 'lww'"),
    ("multi", ", conflict = 'vector'"),
    ("multi", ", conflict = 'crdt'"),
];

const PARTITIONINGS: [(&str, &str, &str); 3] = [
    ("hash", "PARTITION BY HASH (part)", "partitions = 3"),
    ("range", "PARTITION BY RANGE (part)", "bounds = '{3,6}'"),
    ("ring", "", "partitioning = 'ring', partitions_per_node = 2"),
];

struct Table {
    name: String,
    mode: &'static str,
    partitioning: &'static str,
    clauses: String,
}

fn tables() -> Vec<Table> {
    let mut tables = Vec::new();
    for (number, (mode, conflict)) in MODES.into_iter().enumerate() {
        for (partitioning, clause, options) in PARTITIONINGS {
            let clauses = format!("{clause} WITH (replication = '{mode}', {options}{conflict})");
            tables.push(Table { name: format!("{mode}{number}_{partitioning}"), mode, partitioning, clauses });
        }
    }
    tables
}

/// The rows that `change` leaves, as (part, id, tag).
fn model() -> Vec<(i32, i32, String)> {
    let tag = |id: i32| match id {
        1 => "upserted".to_string(),
        _ if id % 10 == 2 => "updated".to_string(),
        _ => format!("t{}", id % 4),
    };
    let mut rows: Vec<_> = (0..100).filter(|id| id % 7 != 0).map(|id| (id % 10, id, tag(id))).collect();
    rows.sort();
    rows
}

/// Runs each statement on the next node.
fn change(nodes: &[Node], Table { name, clauses, .. }: &Table) {
    let statements = [
        format!("CREATE TABLE {name} (part int, id int, tag text, PRIMARY KEY (part, id)) {clauses}"),
        format!("INSERT INTO {name} SELECT g % 10, g, 't' || g % 4 FROM generate_series(0, 99) g"),
        format!("CREATE INDEX ON {name} (tag)"),
        format!("UPDATE {name} SET tag = 'updated' WHERE part = 2"),
        format!("DELETE FROM {name} WHERE id % 7 = 0"),
        format!("INSERT INTO {name} VALUES (1, 1, 'upserted') ON CONFLICT (part, id) DO UPDATE SET tag = excluded.tag"),
    ];
    for (node, statement) in nodes.iter().cycle().zip(statements) {
        rows(&mut node.connect(), &statement);
    }
}

fn check(node: &Node, Table { name, mode, partitioning, .. }: &Table) {
    let (mut client, model) = (node.connect(), model());
    let mut compare = |condition: &str, limit: usize, keep: &dyn Fn(i32, i32, &str) -> bool| {
        let kept = model.iter().filter(|(part, id, tag)| keep(*part, *id, tag)).take(limit);
        let expected: Vec<String> = kept.map(|(part, id, tag)| format!("{part}|{id}|{tag}")).collect();
        let query = format!("SELECT * FROM {name} WHERE {condition} ORDER BY part, id LIMIT {limit}");
        assert_eq!(rows(&mut client, &query), expected, "{query}");
    };
    compare("true", 1000, &|_, _, _| true);
    compare("part = 1 AND id = 1", 1000, &|_, id, _| id == 1);
    compare("part = 7 AND id = 7", 1000, &|_, _, _| false);
    compare("part >= 2", 15, &|part, _, _| part >= 2);
    compare("tag = 't2'", 1000, &|_, _, tag| tag == "t2");
    let join = format!("SELECT count(*) FROM {name} a JOIN raft0_hash b ON a.id = b.id AND a.tag = b.tag");
    assert_eq!(rows(&mut client, &join), [model.len().to_string()], "{join}");
    let described = format!("SELECT replication, partitioning FROM system.tables WHERE table_name = '{name}'");
    assert_eq!(rows(&mut client, &described), [format!("{mode}|{partitioning}")]);
}

fn exercise(start: impl Fn() -> Vec<Node>) {
    let (nodes, tables) = (start(), tables());
    for table in &tables {
        change(&nodes, table);
        nodes.iter().for_each(|node| check(node, table));
    }
    nodes.into_iter().for_each(Node::kill);
    let nodes = start();
    for (table, node) in tables.iter().zip(nodes.iter().cycle()) {
        check(node, table);
    }
}

#[test]
fn on_one_node() {
    let folder = Folder::hashed();
    exercise(|| vec![folder.start()]);
}

#[test]
fn on_three_nodes() {
    let plan = Plan::new();
    exercise(|| {
        let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
        starting.into_iter().map(|node| node.join().unwrap()).collect()
    });
}
