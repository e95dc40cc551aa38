//! Rows and their keys as JSON. A column's value reads back as it was written.

use super::sql::params::{self, bad_param, scalar_text};
use crate::{
    base::{
        text::Style,
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    coordinator::rows::{Parser, RowKey, RowSet, SIBLING_COLUMNS, parse_text},
    error::Result,
    server::http::parameters::invalid,
};
use serde::{Serialize, Serializer, ser};
use serde_json::value::RawValue;

/// The text of the longest key, with room for escapes.
const KEY_BYTES_MAX: usize = 256 << 10;

/// How the values of columns are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// Numbers, booleans, arrays and documents as themselves, and other types as their text.
    Json,
    /// All as their text. It tells the document `null` from NULL.
    Text,
}

impl Format {
    /// Reads the JSON text of a column.
    pub fn parser(self) -> Parser {
        match self {
            Format::Json => |json, data_type, style| parse_json(raw(json)?, data_type, style),
            Format::Text => |json, data_type, style| params::value(raw(json)?, data_type, style),
        }
    }
}

fn raw(json: &str) -> Result<&RawValue> {
    serde_json::from_str(json).map_err(|cause| bad_param(&cause))
}

fn is_json(data_type: DataType) -> bool {
    matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonb)
}

/// Unlike in a parameter of a statement, a string is itself a document, and not the text of one.
fn parse_json(json: &RawValue, data_type: DataType, style: &Style) -> Result<Value> {
    match json.get() {
        "null" => Ok(Value::Null),
        text if is_json(data_type) && !data_type.array => parse_text(text, data_type, style),
        text if is_json(data_type) && text.starts_with('[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(text).map_err(|cause| bad_param(&cause))?;
            let values = elements.into_iter().map(|element| parse_json(element, data_type.element(), style));
            values.collect::<Result<Vec<_>>>().map(Value::array)
        }
        _ => params::value(json, data_type, style),
    }
}

/// The columns of a key that is written as a JSON array.
pub(super) fn key_array(name: &str, json: &str) -> Result<RowKey> {
    let parts = (json.len() <= KEY_BYTES_MAX).then(|| serde_json::from_str::<Vec<&RawValue>>(json).ok());
    let parts = parts.flatten().filter(|parts| !parts.is_empty()).ok_or_else(|| {
        invalid(format!("{name} is not a JSON array of key columns"), r#"Write them as in ["eu", 2024, 7]."#)
    })?;
    parts.into_iter().map(|part| Ok(scalar_text(part)?.map(String::from))).collect()
}

/// A row in the shape of a record. All is null after a put that has stored none.
#[derive(Default, Serialize)]
pub(super) struct RowBody<'a> {
    partition_key: Option<String>,
    clustering_key: Option<String>,
    value: Option<Object<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<Cell<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<Cell<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
}

impl<'a> RowBody<'a> {
    pub fn of(set: &'a RowSet, row: &'a [Value], format: Format) -> RowBody<'a> {
        let mut key = set.key_of(row).into_iter();
        let partition_key = key.next();
        let clustering_key =
            if key.len() > 1 { Some(serde_json::Value::from_iter(key).to_string()) } else { key.next() };
        let visible = row.len() - if set.has_siblings { SIBLING_COLUMNS.len() } else { 0 };
        let [context, versions] = [visible, visible + 1].map(|position| {
            Some(Cell {
                set,
                value: row.get(position)?,
                data_type: set.fields[position].data_type,
                format: Format::Json,
            })
        });
        let value = Some(Object { set, values: &row[..visible], format });
        RowBody { partition_key, clustering_key, value, context, versions, session: None }
    }

    /// The only row of a call, with the session token.
    pub fn single(set: &'a RowSet, format: Format) -> RowBody<'a> {
        let body = set.rows.first().map(|row| RowBody::of(set, row, format)).unwrap_or_default();
        RowBody { session: Some(set.token.to_string()), ..body }
    }
}

struct Object<'a> {
    set: &'a RowSet,
    values: &'a [Value],
    format: Format,
}

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Object { set, values, format } = *self;
        let columns = set.fields.iter().zip(values);
        serializer.collect_map(
            columns.map(|(field, value)| (&field.name, Cell { set, value, data_type: field.data_type, format })),
        )
    }
}

#[derive(Clone, Copy)]
struct Cell<'a> {
    set: &'a RowSet,
    value: &'a Value,
    data_type: DataType,
    format: Format,
}

impl Serialize for Cell<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Cell { set, value, data_type, format } = *self;
        match value {
            Value::Null => serializer.serialize_none(),
            _ if format == Format::Text => serializer.serialize_str(&set.text(value, data_type)),
            Value::Bool(truth) => serializer.serialize_bool(*truth),
            Value::Int2(number) => serializer.serialize_i16(*number),
            Value::Int4(number) => serializer.serialize_i32(*number),
            Value::Int8(number) => serializer.serialize_i64(*number),
            Value::Oid(number) if data_type.kind == TypeKind::Oid => serializer.serialize_u32(*number),
            Value::Float4(number) if number.is_finite() => serializer.serialize_f32(*number),
            Value::Float8(number) if number.is_finite() => serializer.serialize_f64(*number),
            Value::Text(text) if is_json(data_type) => {
                raw(text).map_err(<S::Error as ser::Error>::custom)?.serialize(serializer)
            }
            Value::Array(array) if fits_json(array, data_type) => {
                Elements { array: *self, values: &array.values, dimensions: &array.dimensions }.serialize(serializer)
            }
            _ => serializer.serialize_str(&set.text(value, data_type)),
        }
    }
}

/// Whether a JSON array would read back as the same array.
fn fits_json(array: &Array, data_type: DataType) -> bool {
    let has_null_document = || array.values.iter().any(|value| value.as_text().map(str::trim) == Some("null"));
    let is_ambiguous = is_json(data_type) && (array.dimensions.len() > 1 || has_null_document());
    !is_ambiguous && !data_type.is_vector() && array.dimensions.iter().all(|(_, lower)| *lower == 1)
}

/// A slice of an array, in row-major order.
struct Elements<'a> {
    array: Cell<'a>,
    values: &'a [Value],
    dimensions: &'a [(u32, i32)],
}

impl Serialize for Elements<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let (array, dimensions) = (self.array, self.dimensions.get(1..).unwrap_or_default());
        if dimensions.is_empty() {
            let data_type = array.data_type.element();
            return serializer.collect_seq(self.values.iter().map(|value| Cell { value, data_type, ..array }));
        }
        let stride: usize = dimensions.iter().map(|(length, _)| *length as usize).product();
        serializer.collect_seq(self.values.chunks(stride.max(1)).map(|values| Elements { array, values, dimensions }))
    }
}
