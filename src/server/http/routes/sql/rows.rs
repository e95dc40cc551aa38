//! A statement's result as JSON, written straight from its batches.
//!
//! The whole body is built before it is sent, because an error in the last row must still decide the status.

use crate::{
    base::{
        batch::Batch,
        sqlstate::SqlState,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::{Field, Session},
    error::{Error, Result},
    server::http::{
        budget::Reservation,
        request::Request,
        response::{JSON_TYPE, Response},
    },
};
use serde_json::json;

const RESULT_BYTES_MAX: usize = 64 << 20;

/// The body of a response, up to the rows that it has so far.
pub(super) struct Rows {
    json: Vec<u8>,
    count: u64,
    memory: Reservation,
    /// The text of one value.
    text: Vec<u8>,
}

impl Rows {
    pub fn new(request: &Request, fields: &[Field], style: &Style) -> Rows {
        let columns =
            fields.iter().map(|field| json!({ "name": field.name, "type": style.types.name(field.data_type) }));
        let json = format!("{{\"columns\":{},\"rows\":[", serde_json::Value::from_iter(columns)).into_bytes();
        Rows { json, count: 0, memory: request.reservation(), text: Vec::new() }
    }

    /// Fails with 54000 if the result is too large, and with 53200 if other requests hold the core's memory.
    pub fn append(&mut self, mut batch: Batch, fields: &[Field], session: &mut Session) -> Result<()> {
        for (column, Field { data_type, .. }) in batch.columns.iter_mut().zip(fields) {
            if data_type.kind.is_object_name() && !data_type.array {
                *column = session.names_of(column, *data_type);
            }
        }
        let style = session.style();
        for row in 0..batch.rows {
            self.json.extend_from_slice(if self.count == 0 { b"[" } else { b",[" });
            for (position, (column, field)) in batch.columns.iter().zip(fields).enumerate() {
                self.json.extend((position > 0).then_some(b','));
                if column.is_null(row) || field.data_type.array {
                    self.write_value(&column.value(row), field.data_type, &style)?;
                } else {
                    text::write_column_value(column, row, field.data_type, &style, &mut self.text);
                    self.write_text(field.data_type.kind)?;
                }
            }
            self.json.push(b']');
            self.count += 1;
        }
        self.check_size()?;
        self.memory.grow_to(self.json.len())
    }

    /// Completes the body with a command tag such as `INSERT 0 2` or `CREATE TABLE`, the session token and the notices.
    pub fn finish(mut self, tag: &str, token: &str, notices: Option<serde_json::Value>) -> Response {
        let command = json!(tag.trim_end_matches(|c: char| c.is_ascii_digit() || c == ' '));
        let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(self.count);
        let notices = notices.map(|list| format!(",\"notices\":{list}")).unwrap_or_default();
        let end = format!("],\"command\":{command},\"row_count\":{count},\"session\":\"{token}\"{notices}}}\n");
        self.json.extend_from_slice(end.as_bytes());
        Response::new(JSON_TYPE, self.json).with_memory(self.memory)
    }

    fn write_value(&mut self, value: &Value, data_type: DataType, style: &Style) -> Result<()> {
        match value {
            Value::Null => self.json.extend_from_slice(b"null"),
            Value::Array(array) => self.write_array(&array.values, &array.dimensions, data_type.element(), style)?,
            value => {
                text::write_with(value, data_type, style, &mut self.text);
                self.write_text(data_type.kind)?;
            }
        }
        Ok(())
    }

    /// Writes the values, which are in row-major order, as nested arrays.
    fn write_array(
        &mut self,
        values: &[Value],
        dimensions: &[(u32, i32)],
        element: DataType,
        style: &Style,
    ) -> Result<()> {
        let inner = dimensions.get(1..).unwrap_or_default();
        let stride: usize = inner.iter().map(|(length, _)| *length as usize).product();
        self.json.push(b'[');
        for (position, part) in values.chunks(stride.max(1)).enumerate() {
            self.json.extend((position > 0).then_some(b','));
            match part {
                [value] if inner.is_empty() => self.write_value(value, element, style)?,
                part => self.write_array(part, inner, element, style)?,
            }
        }
        self.json.push(b']');
        Ok(())
    }

    /// Moves `self.text`, PostgreSQL's text of a value, into the body.
    fn write_text(&mut self, kind: TypeKind) -> Result<()> {
        let is_native = match kind {
            TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8 | TypeKind::Oid | TypeKind::Json | TypeKind::Jsonb => true,
            // JSON has no NaN and no infinities.
            TypeKind::Float4 | TypeKind::Float8 => self.text.last().is_some_and(u8::is_ascii_digit),
            _ => false,
        };
        if kind == TypeKind::Bool {
            self.json.extend_from_slice(if self.text == b"t" { b"true" } else { b"false" });
        } else if is_native {
            self.json.extend_from_slice(&self.text);
        } else {
            serde_json::to_writer(&mut self.json, &String::from_utf8_lossy(&self.text))
                .map_err(|cause| Error::internal("cannot encode a value").with_cause(cause))?;
        }
        self.text.clear();
        self.check_size()
    }

    fn check_size(&self) -> Result<()> {
        if self.json.len() <= RESULT_BYTES_MAX {
            return Ok(());
        }
        let message = format!("the result is larger than {} MiB", RESULT_BYTES_MAX >> 20);
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .with_detail(format!("The limit was reached at row {}.", self.count + 1))
            .with_hint("Use LIMIT, select fewer columns, or use the PostgreSQL port, which streams results."))
    }
}
