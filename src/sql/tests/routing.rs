//! Which tablets a planned statement is sent to.

use super::World;
use crate::{
    base::value::Value,
    sql::{
        bounds::bound_text,
        expr::Context,
        plan::{Node, Targets, table_of},
        routing::{OrderedTargets, Target, targets},
        statement::Body,
    },
};

/// Partitions (-∞,10), [10,20), [20,30), [30,40), [40,∞) in the tablets 0, 1, 2, 0, 1.
fn world() -> World {
    let mut world = World::new();
    world.run(
            "CREATE TABLE r (a int, b int, c int, PRIMARY KEY (a, b)) PARTITION BY RANGE (a) WITH (bounds = '{10,20,30,40}')",
        );
    world.run("CREATE TABLE h (a int, b int, c int, PRIMARY KEY (a, b)) PARTITION BY HASH (a) WITH (partitions = 6)");
    world
}

/// The targets of a query's first exchange.
fn route(world: &World, query: &str, parameters: &[Value]) -> Vec<Target> {
    let statement = world.prepare(query).unwrap().remove(0);
    let Body::Query(top) = &statement.body else { panic!("{query} is no query") };
    let mut node = top;
    let gather = loop {
        match node {
            Node::Gather(gather) => break gather,
            other => node = other.inputs()[0],
        }
    };
    let keyspace = world.catalog.keyspace(table_of(&gather.input).unwrap().keyspace).unwrap();
    let context = Context { parameters: parameters.to_vec(), ..Context::default() };
    match &gather.targets {
        Targets::InOrder { pruning, reverse } => {
            OrderedTargets::new(pruning, *reverse, keyspace.clone(), &context).collect()
        }
        _ => targets(gather, keyspace, &context).unwrap(),
    }
}

/// Each target as `tablet:start..end`.
fn shown(query: &str, parameters: &[Value]) -> String {
    let world = world();
    let table = world.catalog.tables().find(|table| table.name == "r").unwrap();
    let text = |bound: Option<&[u8]>| bound_text(table, bound.unwrap_or_default());
    let each = route(&world, query, parameters).into_iter().map(|Target { tablet, positions }| {
        let intervals = positions.iter().map(|(start, end)| format!("{}..{}", text(Some(start)), text(end)));
        format!("{}:{}", tablet.0, intervals.collect::<Vec<_>>().join(","))
    });
    each.collect::<Vec<_>>().join(" ")
}

#[test]
fn bounds_on_a_range_key_select_the_partitions_that_overlap_them() {
    for (condition, expected) in [
        ("a = 10", "1:10..20"),
        ("a = 9 AND b > 3", "0:..10"),
        ("a >= 10 AND a < 20", "1:10..20"),
        ("a > 9 AND a <= 20", "1:10..20 2:20..30"),
        ("a > 39", "1:40.."),
        ("a IN (1, 35, 2)", "0:..10,30..40"),
        ("a > 25 AND a < 15", ""),
        ("a = $1", ""),
        ("c = 1", "0:..10,30..40 1:10..20,40.. 2:20..30"),
    ] {
        assert_eq!(shown(&format!("SELECT c FROM r WHERE {condition}"), &[Value::Null]), expected, "{condition}");
    }
}

#[test]
fn an_ordered_scan_visits_partitions_in_key_order() {
    let at = [Value::Int4(25)];
    assert_eq!(shown("SELECT c FROM r WHERE a >= $1 ORDER BY a LIMIT 5", &at), "2:20..30 0:30..40 1:40..");
    assert_eq!(shown("SELECT c FROM r WHERE a <= $1 ORDER BY a DESC, b DESC", &at), "2:20..30 1:10..20 0:..10");
    assert_eq!(shown("SELECT c FROM r WHERE a IN (45, 5) ORDER BY a DESC LIMIT 5", &[]), "1:40.. 0:..10");
}

#[test]
fn bounds_that_cannot_be_evaluated_prune_nothing() {
    assert_eq!(route(&world(), "SELECT c FROM r WHERE a = 10 / $1", &[Value::Int4(0)]).len(), 3);
    assert_eq!(route(&world(), "SELECT c FROM r WHERE a = 10 / $1", &[Value::Int4(1)]).len(), 1);
}

#[test]
fn a_hashed_partition_key_selects_the_tablet_of_its_rows() {
    let world = world();
    let table = world.catalog.tables().find(|table| table.name == "h").unwrap();
    let keyspace = world.catalog.keyspace(table.keyspace).unwrap();
    let layout = crate::sql::modify::Layout::new(table, keyspace);
    for a in (0..40).map(Value::Int4) {
        let key = layout.row_key(&[a.clone(), Value::Int4(7), Value::Null], 0).unwrap();
        let [target] = &route(&world, "SELECT c FROM h WHERE a = $1", &[a])[..] else { panic!("not one target") };
        assert_eq!(Some(target.tablet), keyspace.tablet_of_key(table, &key));
        assert_eq!(target.positions, keyspace.owned_by(target.tablet));
    }
    assert_eq!(route(&world, "SELECT c FROM h WHERE a > 5", &[]).len(), 3);
}
