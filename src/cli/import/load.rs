//! Sends the converted rows with COPY, and traces the node's errors back to lines of the file.

use super::{
    Notes,
    columns::Column,
    convert::{BAD_VALUE, Converter},
    layout::{Layout, Rows},
    options::Options,
    record::Record,
    refusal,
    source::Source,
    table::{Kind, NAMESPACE_KEY, Table, name_list},
};
use crate::{
    Error, Result,
    cli::pg::{Connection, Event, copy_text},
};
use std::borrow::Cow;

const CHUNK_BYTES: usize = 256 << 10;

/// A file whose layout and columns are settled.
pub struct Load<'a> {
    pub source: &'a Source,
    pub layout: &'a Layout,
    pub table: &'a Table,
    pub columns: &'a [Column],
    pub options: &'a Options,
    /// The number of rows to load, from the survey.
    pub rows: u64,
}

impl Load<'_> {
    /// Runs the COPY in the connection's open transaction.
    pub fn run(&self, connection: &mut Connection, notes: &mut Notes) -> Result<()> {
        let names = name_list(self.columns.iter().map(|column| &column.name));
        connection.start(&format!("COPY {} ({names}) FROM STDIN", self.table.sql_name))?;
        loop {
            match connection.next()? {
                Event::CopyIn => break,
                Event::Failed(error) => return Err(error),
                _ => {}
            }
        }
        let mut converter = Converter::new(self.options);
        // After an error the connection is closed, which rolls the transaction back.
        self.send(connection, &mut converter)?;
        connection.copy_end(None)?;
        connection.finish().map_err(|error| self.located(error))?;
        notes.extend(converter.notes());
        Ok(())
    }

    /// `None` if there is no primary key, or if the file lacks a column of it.
    pub fn key_columns(&self) -> Option<Vec<Column>> {
        let key = Some(self.table.key(self.columns, self.options)).filter(|key| !key.is_empty())?;
        key.iter().map(|name| self.columns.iter().find(|column| column.name == *name).cloned()).collect()
    }

    /// The value of a column in the node's syntax; `None` is NULL.
    pub fn value<'r>(
        &self,
        record: &'r Record,
        column: &Column,
        converter: &mut Converter,
    ) -> Result<Option<Cow<'r, str>>> {
        let located = |error: Error| record.place().locate(&error, Some(&column.name));
        let value =
            converter.convert(record.field(column.field), column.kind.unwrap_or(Kind::Text), &column.conventions);
        match value.map_err(located)? {
            None if self.table.is_namespace && column.name == NAMESPACE_KEY[1] => Ok(Some("".into())),
            Some(text) if text.contains('\0') => {
                let error = Error::new(BAD_VALUE, "text cannot hold a NUL character");
                Err(located(error.with_hint("Remove it, for example with tr -d '\\0'.")))
            }
            Some(text) if self.table.byte_columns.contains(&column.name) && !text.starts_with("\\x") => {
                Ok(Some(text.replace('\\', "\\\\").into()))
            }
            value => Ok(value),
        }
    }

    /// Stops early if the node has refused a row.
    fn send(&self, connection: &mut Connection, converter: &mut Converter) -> Result<()> {
        let (mut rows, mut record, mut data) =
            (self.layout.rows(self.source, "loading"), Record::default(), Vec::new());
        for sent in 1..=self.rows {
            read_again(&mut rows, &mut record)?;
            self.layout.check_shape(&record)?;
            let values = self.columns.iter().map(|column| self.value(&record, column, converter));
            copy_text::write_row(&values.collect::<Result<Vec<_>>>()?, &mut data);
            if data.len() >= CHUNK_BYTES || sent == self.rows {
                for chunk in data.chunks(CHUNK_BYTES) {
                    if !connection.copy_data(chunk)? {
                        return Ok(());
                    }
                }
                data.clear();
            }
        }
        Ok(())
    }

    /// The node names a row of the COPY stream. The file is read again to find its line, so no table of lines is kept.
    fn located(&self, error: Error) -> Error {
        let find = || {
            let place = error.context()?.strip_prefix(&format!("COPY {}, line ", self.table.name))?;
            let (row, rest) = place.split_at(place.bytes().take_while(u8::is_ascii_digit).count());
            let column = self.columns.iter().find(|column| rest.starts_with(&format!(", column {}:", column.name)));
            let (mut rows, mut record) = (self.layout.rows(self.source, "finding the line"), Record::default());
            for _ in 0..row.parse::<u64>().ok()? {
                rows.next(&mut record).ok().filter(|is_found| *is_found)?;
            }
            Some(record.place().locate(&error, column.map(|column| column.name.as_str())))
        };
        find().unwrap_or(error)
    }
}

/// Reads a row that the survey has counted.
pub fn read_again(rows: &mut Rows, record: &mut Record) -> Result<()> {
    if rows.next(record)? {
        Ok(())
    } else {
        Err(refusal("the file became shorter during the import", "Import it again."))
    }
}
