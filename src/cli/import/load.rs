//! Sends the converted rows with COPY, and traces the node's errors back to lines of the file.

use super::{
    Notes,
    columns::Column,
    convert::Converter,
    counted,
    layout::Layout,
    options::Options,
    record::Record,
    refusal, reworded,
    source::Source,
    table::{Kind, Table},
};
use crate::{
    Error, Result,
    cli::pg::{Connection, Event, identifier},
};

const CHUNK_BYTES: usize = 256 << 10;

/// A file whose layout and columns are settled.
pub struct Load<'a> {
    pub source: &'a Source,
    pub layout: &'a Layout,
    pub table: &'a Table,
    pub columns: &'a [Column],
    /// The number of rows to load, from the survey.
    pub rows: u64,
}

impl Load<'_> {
    /// Runs the COPY in the connection's open transaction.
    pub fn run(&self, connection: &mut Connection, options: &Options, notes: &mut Notes) -> Result<()> {
        let names: Vec<String> = self.columns.iter().map(|column| identifier(&column.name)).collect();
        connection.start(&format!("COPY {} ({}) FROM STDIN", self.table.sql_name, names.join(", ")))?;
        loop {
            match connection.next()? {
                Event::CopyIn => break,
                Event::Failed(error) => return Err(error),
                _ => {}
            }
        }
        let mut converter = Converter::new(options);
        // After an error the connection is closed, which rolls the transaction back.
        self.send(connection, &mut converter)?;
        connection.copy_end(None)?;
        connection.finish().map_err(|error| self.located(error))?;
        if converter.missing_words > 0 {
            notes.push(format!("read {} such as n/a as NULL", counted(converter.missing_words, "value")));
        }
        if converter.serial_dates > 0 {
            let numbers = counted(converter.serial_dates, "number");
            notes.push(format!("read {numbers} as spreadsheet dates of the 1900 system (see --serial-dates)"));
        }
        Ok(())
    }

    /// Stops early if the node has refused a row.
    fn send(&self, connection: &mut Connection, converter: &mut Converter) -> Result<()> {
        let (mut rows, mut record, mut data) =
            (self.layout.rows(self.source, "loading"), Record::default(), Vec::new());
        for sent in 1..=self.rows {
            if !rows.next(&mut record)? {
                return Err(refusal("the file became shorter during the import", "Import it again."));
            }
            self.layout.check_width(&record)?;
            self.write_row(&record, converter, &mut data)?;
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

    /// Appends one line in COPY's text format.
    fn write_row(&self, record: &Record, converter: &mut Converter, data: &mut Vec<u8>) -> Result<()> {
        for (position, column) in self.columns.iter().enumerate() {
            let value =
                converter.convert(record.field(column.field), column.kind.unwrap_or(Kind::Text), &column.conventions);
            let value = value.map_err(|error| at(&error, record.line, Some(column)))?;
            if position > 0 {
                data.push(b'\t');
            }
            let Some(value) = value else {
                data.extend_from_slice(b"\\N");
                continue;
            };
            for byte in value.bytes() {
                match byte {
                    b'\\' => data.extend_from_slice(b"\\\\"),
                    b'\t' => data.extend_from_slice(b"\\t"),
                    b'\n' => data.extend_from_slice(b"\\n"),
                    b'\r' => data.extend_from_slice(b"\\r"),
                    0 => {
                        let error =
                            refusal("text cannot hold a NUL character", "Remove it, for example with tr -d '\\0'.");
                        return Err(at(&error, record.line, Some(column)));
                    }
                    _ => data.push(byte),
                }
            }
        }
        data.push(b'\n');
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
            let hint = format!("Correct the line, or leave it out with --skip-lines {}.", record.line);
            Some(at(&error, record.line, column).with_hint(error.hint().unwrap_or(&hint)))
        };
        find().unwrap_or(error)
    }
}

fn at(error: &Error, line: u64, column: Option<&Column>) -> Error {
    let column = column.map_or(String::new(), |column| format!(", column {}", column.name));
    reworded(error, error.state(), &format!("line {line}{column}: {}", error.message()))
}
