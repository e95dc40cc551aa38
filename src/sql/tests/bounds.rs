//! The bounds of partitions, as text and as keys.

use super::World;
use crate::{
    base::{
        key,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Table,
    sql::bounds::{bound_text, parse_bound},
};

fn table(definition: &str) -> std::sync::Arc<Table> {
    let mut world = World::new();
    world.run(definition);
    world.catalog.tables().find(|table| table.name == "t").unwrap().clone()
}

#[test]
fn bounds_keep_their_order_and_text() {
    let table = table("CREATE TABLE t (a int PRIMARY KEY) PARTITION BY RANGE (a)");
    let bounds = ["-5", "9", "10"].map(|written| parse_bound(&table, written).unwrap());
    assert!(bounds.is_sorted());
    assert_eq!(bounds.map(|bound| bound_text(&table, &bound)), ["-5", "9", "10"]);
    for written in ["", "ten", "1.5", "3000000000"] {
        let error = parse_bound(&table, written).unwrap_err();
        assert_eq!(error.state(), SqlState::INVALID_PARAMETER_VALUE);
        assert!(error.hint().unwrap().contains("\"a\""));
    }
}

#[test]
fn a_bound_of_several_columns_is_shown_as_a_row() {
    let table = table("CREATE TABLE t (a int, b text, c int, PRIMARY KEY (a, b, c)) PARTITION BY RANGE (a, b)");
    let mut bound = parse_bound(&table, "7").unwrap();
    assert_eq!(bound_text(&table, &bound), "7");
    key::encode_value(&Value::text("x, y"), DataType::of(TypeKind::Text), false, false, &mut bound);
    assert_eq!(bound_text(&table, &bound), "(7,\"x, y\")");
    assert_eq!(bound_text(&table, &[1, 2]), "\\x0102");
}
