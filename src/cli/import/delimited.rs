//! Reads records of CSV, TSV and COPY's text format.
//!
//! The `csv` crate does not fit: it does not tell an empty field (NULL) from `""`, misreads a quote after `, `, and takes an
//! unclosed quote as a field that runs to the end of the file.

use super::{
    at_line,
    record::{Record, Syntax},
    source::{Lines, RECORD_BYTES_MAX},
};
use crate::{Result, cli::pg::copy_text};

/// As many as a spreadsheet has columns.
const FIELDS_MAX: usize = 16_384;
const QUOTE_HINT: &str =
    "Double a quote inside quotes. If quotes have no meaning, give --no-quotes or --format copy-text.";

#[derive(Clone, Copy)]
pub struct Dialect {
    pub delimiter: u8,
    pub has_quotes: bool,
    pub has_escapes: bool,
    pub trims: bool,
}

impl Dialect {
    /// Reads the record that starts with `line`, taking more lines while a quote is open.
    pub fn read(self, line: &mut String, lines: &mut Lines, record: &mut Record) -> Result<()> {
        record.start(lines.number);
        let delimiter = char::from(self.delimiter);
        let is_padding = |character: char| character != delimiter && matches!(character, ' ' | '\t');
        let mut position = 0;
        loop {
            let start = record.text.len();
            let rest = line[position..].trim_start_matches(is_padding);
            if self.has_escapes {
                let unknown = || at_line(record.line, "a backslash starts no escape of COPY", "Check --format.");
                let (text, length) = copy_text::read_field(&line[position..], delimiter).ok_or_else(unknown)?;
                record.text.extend(text.as_deref());
                record.fields.push((start..record.text.len(), text.map_or(Syntax::Null, |_| Syntax::Quoted)));
                position += length;
            } else if self.has_quotes && rest.starts_with('"') {
                position = read_quoted(line.len() - rest.len() + 1, line, lines, record)?;
                position = line.len() - line[position..].trim_start_matches(is_padding).len();
                record.fields.push((start..record.text.len(), Syntax::Quoted));
            } else {
                let rest = &line[position..];
                let length = memchr::memchr3(self.delimiter, b'\n', b'\r', rest.as_bytes()).unwrap_or(rest.len());
                record.text.push_str(if self.trims { rest[..length].trim() } else { &rest[..length] });
                record.fields.push((start..record.text.len(), Syntax::Bare));
                position += length;
            }
            match line.as_bytes().get(position) {
                None | Some(b'\n' | b'\r') => return Ok(()),
                Some(byte) if *byte != self.delimiter => {
                    let message = format!("field {} goes on after its closing quote", record.fields.len());
                    return Err(at_line(record.line, message, QUOTE_HINT));
                }
                Some(_) if record.fields.len() >= FIELDS_MAX => {
                    return Err(at_line(record.line, format!("more than {FIELDS_MAX} fields"), "Check --delimiter."));
                }
                Some(_) => position += 1,
            }
        }
    }
}

/// Appends a quoted field to the record's text, and returns the position after its closing quote.
fn read_quoted(mut position: usize, line: &mut String, lines: &mut Lines, record: &mut Record) -> Result<usize> {
    loop {
        let rest = &line[position..];
        let Some(length) = rest.find('"') else {
            record.text.push_str(rest);
            if record.text.len() > RECORD_BYTES_MAX || !lines.next(line)? {
                let message = format!("the quote of field {} is never closed", record.fields.len() + 1);
                return Err(at_line(record.line, message, QUOTE_HINT));
            }
            position = 0;
            continue;
        };
        record.text.push_str(&rest[..length]);
        position += length + 1;
        if !line[position..].starts_with('"') {
            return Ok(position);
        }
        record.text.push('"');
        position += 1;
    }
}
