//! A row that is read where it is stored.

use super::shape::Shape;
use crate::{
    base::{
        row::RowReader,
        sqlstate::SqlState,
        types::TypeKind,
        value::{FromValue, Value},
    },
    error::{Error, Result},
    node::{Row, client::for_program},
};

/// A borrowed row. It decodes only the columns that are asked for.
#[derive(Clone, Copy)]
pub struct LocalRow<'a> {
    shape: &'a Shape,
    source: Source<'a>,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Stored(RowReader<'a>),
    /// The result of a statement.
    Decoded(&'a Row),
}

impl<'a> LocalRow<'a> {
    #[inline]
    pub(super) fn stored(shape: &'a Shape, bytes: &'a [u8]) -> Result<LocalRow<'a>> {
        Ok(LocalRow { shape, source: Source::Stored(RowReader::new(bytes)?) })
    }

    pub(super) fn decoded(shape: &'a Shape, row: &'a Row) -> LocalRow<'a> {
        LocalRow { shape, source: Source::Decoded(row) }
    }

    /// The value of a column, converted as by [`Row::get`].
    #[inline]
    pub fn get<T: FromValue>(&self, column: &str) -> Result<T> {
        let reader = match self.source {
            Source::Stored(reader) => reader,
            Source::Decoded(row) => return row.get(column),
        };
        let position = self.shape.position(column)?;
        T::from_value(&self.value(reader, position)?, self.shape.table.columns[position].data_type)
            .map_err(|error| error.with_detail(format!("It is the value of column \"{column}\".")))
    }

    /// The bytes of a `bytea`, `text` or `varchar` column, without a copy. `None` stands for NULL.
    #[inline]
    pub fn bytes(&self, column: &str) -> Result<Option<&'a [u8]>> {
        let position = self.shape.position(column)?;
        let described = &self.shape.table.columns[position];
        let is_text = matches!(described.data_type.kind, TypeKind::Text | TypeKind::Varchar);
        if described.data_type.array || !is_text && described.data_type.kind != TypeKind::Bytea {
            return Err(not_bytes(column));
        }
        match (self.source, &described.missing) {
            (Source::Stored(reader), _) if position < reader.columns() => reader.bytes_at(position, is_text),
            (Source::Stored(_), Some(missing)) => RowReader::new(missing)?.bytes_at(0, is_text),
            (Source::Stored(_), None) => Ok(None),
            (Source::Decoded(row), _) => match row.columns.iter().zip(&row.values).find(|(it, _)| it.name == column) {
                Some((_, Value::Text(text))) => Ok(Some(text.as_bytes())),
                Some((_, Value::Bytea(bytes))) => Ok(Some(&bytes[..])),
                Some((_, Value::Null)) => Ok(None),
                _ => Err(not_bytes(column)),
            },
        }
    }

    /// A copy of all columns, which can leave the core.
    pub fn to_row(&self) -> Result<Row> {
        let reader = match self.source {
            Source::Stored(reader) => reader,
            Source::Decoded(row) => return Ok(row.clone()),
        };
        let mut values = Vec::with_capacity(self.shape.positions.len());
        for position in &self.shape.positions {
            values.push(self.value(reader, *position)?);
        }
        Ok(Row { columns: self.shape.fields.clone(), values })
    }

    #[inline]
    fn value(&self, reader: RowReader<'_>, position: usize) -> Result<Value> {
        let column = &self.shape.table.columns[position];
        let value = reader.get(position, column.data_type)?.map_or_else(|| column.missing_value(), Ok)?;
        let kind = column.data_type.kind;
        let is_encoded = kind.is_row() || kind.is_bytes() && kind != TypeKind::Bytea;
        Ok(if is_encoded { for_program(value, column.data_type, &self.shape.style()) } else { value })
    }
}

#[cold]
fn not_bytes(column: &str) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, format!("column \"{column}\" is not of type bytea, text or varchar"))
        .with_hint("Read it with LocalRow::get.")
}
