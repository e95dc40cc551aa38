//! Values on the wire: parameters in, rows out.
//!
//! Rows are written straight from the columns of a batch into the output buffer: no value is built for the types that
//! have a vector of their own, nothing is allocated per row.
//!
//! ```text
//! DataRow body:  +-----------+  then for each column:  +------------+-------+
//!                | count u16 |                         | length i32 | bytes |    length -1: NULL, no bytes
//!                +-----------+                         +------------+-------+
//! ```

use super::{
    backend::Field,
    message::{Bind, Format, Formats, utf8, violation},
    output::Output,
};
use crate::{
    base::{
        batch::{Batch, Column},
        binary, fiber,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};

/// How each column of a portal's rows is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResultFormats {
    All(Format),
    Each(Box<[Format]>),
}

impl ResultFormats {
    /// Checks the codes of a Bind against the columns of its statement.
    #[inline(always)]
    pub fn new(formats: Formats<'_>, columns: usize) -> Result<ResultFormats> {
        match formats.count() {
            0 | 1 => Ok(ResultFormats::All(formats.get(0)?)),
            count if count == columns => {
                Ok(ResultFormats::Each((0..count).map(|i| formats.get(i)).collect::<Result<_>>()?))
            }
            count => Err(violation(format!("bind message has {count} result formats but query has {columns} columns"))),
        }
    }

    /// The format of a column.
    pub fn get(&self, column: usize) -> Format {
        match self {
            ResultFormats::All(format) => *format,
            ResultFormats::Each(formats) => formats.get(column).copied().unwrap_or(Format::Text),
        }
    }
}

/// Decodes the parameters of a Bind.
pub fn parameters(bind: &Bind<'_>, types: &[DataType], style: &Style) -> Result<Vec<Value>> {
    let mut values = Vec::with_capacity(types.len());
    push_parameters(bind, types, style, &mut values).map(|()| values)
}

/// The same into a buffer.
#[inline]
pub fn push_parameters(bind: &Bind<'_>, types: &[DataType], style: &Style, values: &mut Vec<Value>) -> Result<()> {
    if bind.parameter_count != types.len() {
        let (given, name, required) = (bind.parameter_count, bind.statement, types.len());
        return Err(violation(format!(
            "bind message supplies {given} parameters, but prepared statement \"{name}\" requires {required}"
        )));
    }
    for (position, (value, data_type)) in bind.parameters().zip(types).enumerate() {
        values.push(match value {
            None => Value::Null,
            Some(bytes) => parameter(bytes, bind.parameter_formats.get(position)?, *data_type, style)?,
        });
    }
    Ok(())
}

/// Whether every session reads and writes a type alike. A session's style costs a clock reading and a share of the catalog.
#[inline]
pub fn needs_no_style(data_type: DataType) -> bool {
    use TypeKind::{Bool, Bpchar, Int2, Int4, Int8, Numeric, Text, Uuid, Varchar};
    !data_type.array && matches!(data_type.kind, Bool | Int2 | Int4 | Int8 | Numeric | Text | Varchar | Bpchar | Uuid)
}

/// The value of a text that has only digits, if it is an `integer` or a `bigint`, as most keys are.
#[inline]
fn plain_integer(bytes: &[u8], data_type: DataType) -> Option<Value> {
    if data_type.array || !matches!(data_type.kind, TypeKind::Int4 | TypeKind::Int8) || !(1..=18).contains(&bytes.len())
    {
        return None;
    }
    let add = |number: i64, byte: &u8| byte.is_ascii_digit().then(|| number * 10 + i64::from(byte - b'0'));
    let number = bytes.iter().try_fold(0, add)?;
    if data_type.kind == TypeKind::Int8 { Some(Value::Int8(number)) } else { number.try_into().ok().map(Value::Int4) }
}

#[inline]
fn parameter(bytes: &[u8], format: Format, data_type: DataType, style: &Style) -> Result<Value> {
    // A numeric of a few bytes may have a hundred thousand digits.
    fiber::charge(bytes.len() + if data_type.kind == TypeKind::Numeric { 10_000 } else { 100 });
    match format {
        // `Session::bind` looks the name up.
        Format::Text
            if data_type.kind.is_object_name() && (data_type.array || !bytes.iter().all(u8::is_ascii_digit)) =>
        {
            Ok(Value::text(utf8(bytes)?))
        }
        Format::Text => match plain_integer(bytes, data_type) {
            Some(value) => Ok(value),
            None => text::parse_with(utf8(bytes)?, data_type, style),
        },
        Format::Binary => binary::decode_with(bytes, data_type, style),
    }
}

/// How the columns of a result are written.
pub struct Columns<'a> {
    pub fields: &'a [Field],
    pub formats: &'a ResultFormats,
    pub style: &'a Style,
}

/// Writes rows of a batch from `row` on until the output is full; gives the first row that was not written.
pub fn write_rows(output: &mut Output, batch: &Batch, mut row: usize, columns: &Columns<'_>) -> Result<usize> {
    let fields = columns.fields;
    if batch.columns.len() != fields.len() {
        let (columns, fields) = (batch.columns.len(), fields.len());
        return Err(Error::internal(format!("a result has {columns} columns but was described with {fields}")));
    }
    while row < batch.rows && !output.is_full() {
        write_row(output, |field| &batch.columns[field], row, columns)?;
        row += 1;
    }
    Ok(row)
}

/// Writes one row. `column_of` gives the column of each field.
#[inline]
pub fn write_row<'c>(
    output: &mut Output,
    column_of: impl Fn(usize) -> &'c Column,
    row: usize,
    &Columns { fields, formats, style }: &Columns<'_>,
) -> Result<()> {
    let start = output.start(b'D');
    let bytes = output.bytes_mut();
    bytes.extend_from_slice(&(fields.len() as u16).to_be_bytes());
    for (position, field) in fields.iter().enumerate() {
        write_value(bytes, column_of(position), row, field, formats.get(position), style);
    }
    output.finish(start)
}

#[inline]
fn write_value(bytes: &mut Vec<u8>, column: &Column, row: usize, field: &Field, format: Format, style: &Style) {
    if column.is_null(row) {
        bytes.extend_from_slice(&(-1i32).to_be_bytes());
        return;
    }
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 4]);
    match format {
        Format::Text => text::write_column_value(column, row, field.data_type, style, bytes),
        Format::Binary => binary::write_column_value(column, row, field.data_type, style, bytes),
    }
    let length = i32::try_from(bytes.len() - start - 4).unwrap_or(i32::MAX); // the row's own length check refuses it
    bytes[start..start + 4].copy_from_slice(&length.to_be_bytes());
}
