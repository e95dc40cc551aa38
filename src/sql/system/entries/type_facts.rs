//! The helper functions of `information_schema`, which tools call in their own queries of `pg_attribute`.

use crate::{
    base::{sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::{
        expr::{
            functions::{Call, integer},
            kinds::{ANY, INT2, INT4, OID, TEXT},
            registry::{Entry, ScalarKernel, scalar},
            resolve::Slot,
        },
        system::{self, Viewer, class, information::types::type_fact},
    },
};

const fn of_catalog(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    scalar(name, arguments, result, run).stable().reads_catalog().on_coordinator()
}

/// The oid of a type, and its modifier.
const TYPE: &[Slot] = &[OID, INT4];

pub(crate) const ENTRIES: &[Entry] = &[
    of_catalog("_pg_char_max_length", TYPE, INT4, |call, it| fact(call, it, "character_maximum_length")),
    of_catalog("_pg_char_octet_length", TYPE, INT4, |call, it| fact(call, it, "character_octet_length")),
    of_catalog("_pg_numeric_precision", TYPE, INT4, |call, it| fact(call, it, "numeric_precision")),
    of_catalog("_pg_numeric_precision_radix", TYPE, INT4, |call, it| fact(call, it, "numeric_precision_radix")),
    of_catalog("_pg_numeric_scale", TYPE, INT4, |call, it| fact(call, it, "numeric_scale")),
    of_catalog("_pg_datetime_precision", TYPE, INT4, |call, it| fact(call, it, "datetime_precision")),
    of_catalog("_pg_interval_type", TYPE, TEXT, |call, it| fact(call, it, "interval_type")),
    of_catalog("_pg_index_position", &[OID, INT2], INT4, index_position),
    scalar("_pg_truetypid", &[ANY, ANY], OID, |_, rows| below_domain(rows, "atttypid", "typbasetype")),
    scalar("_pg_truetypmod", &[ANY, ANY], INT4, |_, rows| below_domain(rows, "atttypmod", "typtypmod")),
];

/// What a column of `information_schema.columns` says of a type.
fn fact(call: &Call<'_>, arguments: &[Value], column: &str) -> Result<Value> {
    let (oid, modifier) = (integer(arguments, 0)? as u32, integer(arguments, 1)? as i32);
    Ok(match type_fact(&Viewer::of(call.context), oid, modifier, column) {
        Value::Int8(number) => i32::try_from(number).map_or(Value::Null, Value::Int4),
        other => other,
    })
}

/// The place of a table's column in an index, from 1.
fn index_position(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (oid, number) = (integer(arguments, 0)? as u32, integer(arguments, 1)?);
    let Some(class::Source::Index(_, index)) = class::find(&Viewer::of(call.context), oid).map(|class| class.source)
    else {
        return Ok(Value::Null);
    };
    let place = index.columns.iter().position(|part| i64::from(part.column.0) + 1 == number);
    Ok(place.map_or(Value::Null, |place| Value::Int4(place as i32 + 1)))
}

/// A column of a row of `pg_attribute`, or for a domain one of its row of `pg_type`.
fn below_domain(rows: &[Value], of_attribute: &str, of_type: &str) -> Result<Value> {
    let is_domain = field(&rows[1], "pg_type", "typtype")?.as_text() == Some("d");
    let (own, base) = (field(&rows[0], "pg_attribute", of_attribute)?, field(&rows[1], "pg_type", of_type)?);
    Ok(if is_domain { base } else { own })
}

fn field(row: &Value, relation: &str, column: &str) -> Result<Value> {
    let columns = system::relation(None, relation).map_or(&[][..], |found| found.columns);
    let place = columns.iter().position(|(name, _)| *name == column);
    let fields = if let Value::Record(fields) = row { &fields[..] } else { &[] };
    let is_of_type = |value: &&Value| match column {
        "typtype" => value.as_text().is_some(),
        "atttypid" | "typbasetype" => matches!(value, Value::Oid(_)),
        _ => matches!(value, Value::Int4(_)),
    };
    let found = place.and_then(|place| fields.get(place)).filter(|_| fields.len() == columns.len());
    found.filter(|value| value.is_null() || is_of_type(value)).cloned().ok_or_else(|| {
        Error::new(SqlState::DATATYPE_MISMATCH, format!("the argument is not a row of {relation}"))
            .with_hint("Pass whole rows of pg_attribute and pg_type.")
    })
}
