//! Tells a quoted field with line breaks from whole rows between two stray quotes, as in a file whose writer never quotes.
//!
//! A record is *suspect* if each of its lines has as many fields as a row. It stops the import, unless the file shows that its
//! quotes are meant. Then it gets a note.

use super::{
    Notes, at_line,
    columns::Column,
    convert::is_missing_word,
    header::is_value,
    layout::Layout,
    number::is_special,
    options::{Format, Options},
    record::{Record, Syntax},
    table::Kind,
};
use crate::{Error, Result};

/// Suspects that are kept until the types of the columns are known. Each has other `text_fields` or more lines than those before it.
const SUSPECTS_MAX: usize = 1000;

struct Suspect {
    line: u64,
    lines: usize,
    /// For each field, whether at most one of the lines has a number, a date or nothing there.
    text_fields: Vec<bool>,
}

/// Collects the evidence during one pass over the rows.
pub struct QuoteCheck<'a> {
    layout: &'a Layout,
    delimiter: char,
    /// The texts of `--null`.
    nulls: &'a [String],
    suspects: Vec<Suspect>,
    /// Some row is complete only if its quotes are meant, has all its fields in quotes, or has a doubled quote in a quoted field.
    are_quotes_meant: bool,
}

impl<'a> QuoteCheck<'a> {
    /// `None` if the format or a flag has decided.
    pub fn new(layout: &'a Layout, options: &'a Options) -> Option<QuoteCheck<'a>> {
        let is_decided = options.quotes || options.format == Some(Format::Csv);
        let delimiter = layout.delimiter_with_quotes().filter(|_| !is_decided)?;
        Some(QuoteCheck { layout, delimiter, nulls: &options.null, suspects: Vec::new(), are_quotes_meant: false })
    }

    /// Takes a record with its text in the file.
    pub fn observe(&mut self, record: &Record, text: &str) -> Result<()> {
        let quoted = record.fields.iter().filter(|(_, syntax)| *syntax == Syntax::Quoted).count();
        if quoted == 0 {
            return Ok(());
        }
        let suspect = self.suspect(record.line, text);
        if !self.layout.takes_fields(record.fields.len()) {
            // The quotes are in different columns.
            return suspect.map_or(Ok(()), |suspect| Err(suspect.error()));
        }
        let mut fields = (0..record.fields.len()).map(|position| record.field(position));
        self.are_quotes_meant = self.are_quotes_meant
            || quoted == record.fields.len()
            || fields.any(|field| field.syntax == Syntax::Quoted && field.text.contains('"'))
            || !self.has_whole_lines(text);
        if let Some(suspect) = suspect
            && self.suspects.len() < SUSPECTS_MAX
            && self.suspects.iter().all(|other| other.text_fields != suspect.text_fields || other.lines < suspect.lines)
        {
            self.suspects.push(suspect);
        }
        Ok(())
    }

    /// Fails if the lines of a suspect would fit the columns as rows.
    pub fn finish(self, header: &str, columns: &[Column], notes: &mut Notes) -> Result<()> {
        let of_header = self.suspect(self.layout.first_line, header);
        let suspects = || of_header.iter().chain(&self.suspects);
        let typed = || columns.iter().filter(|it| matches!(it.kind, Some(Kind::Integer | Kind::Number | Kind::Date)));
        let fits = |suspect: &&Suspect| typed().all(|column| suspect.text_fields.get(column.field) != Some(&true));
        // Text often has commas, so two lines of it match the number of columns by chance.
        let lines_min = if self.delimiter == ',' && typed().next().is_none() { 3 } else { 2 };
        let is_quoted = |name: &str| name.strip_prefix('"').is_some_and(|rest| rest.ends_with('"'));
        let are_quotes_meant = self.are_quotes_meant || header.split(self.delimiter).map(str::trim).all(is_quoted);
        if !are_quotes_meant && let Some(suspect) = suspects().filter(|it| it.lines >= lines_min).find(fits) {
            return Err(suspect.error());
        }
        if let Some(Suspect { line, lines, .. }) = suspects().next() {
            notes.push(format!(
                "read {lines} lines from line {line} on as one row with a quoted field (see --no-quotes)"
            ));
        }
        Ok(())
    }

    fn has_whole_lines(&self, text: &str) -> bool {
        lines_of(text).all(|line| self.layout.takes_fields(line.split(self.delimiter).count()))
    }

    /// Whether a space or a line break follows the separators inside the quotes but not the others, as in an address.
    fn quotes_prose(&self, text: &str) -> bool {
        let gaps: &[char] = if matches!(self.delimiter, ',' | ';') { &[' ', '\r', '\n'] } else { &[' '] };
        let is_spaced = |part: &str| part.split(self.delimiter).skip(1).all(|rest| rest.starts_with(gaps));
        text.split('"').skip(1).step_by(2).all(is_spaced) && !is_spaced(text)
    }

    /// Whether a column of numbers or dates could take a field.
    fn fits_typed_column(&self, field: &str) -> bool {
        let is_null = matches!(field, "" | "\\N") || self.nulls.iter().any(|null| null == field);
        is_null || is_missing_word(field) || is_value(field) || is_special(field)
    }

    fn suspect(&self, line: u64, text: &str) -> Option<Suspect> {
        let lines = lines_of(text).count();
        if lines < 2 || !self.has_whole_lines(text) || self.quotes_prose(text) {
            return None;
        }
        let mut values = vec![0_usize; self.layout.names.len()];
        for row in lines_of(text) {
            for (count, field) in values.iter_mut().zip(row.split(self.delimiter).map(str::trim)) {
                *count += usize::from(self.fits_typed_column(field));
            }
        }
        Some(Suspect { line, lines, text_fields: values.into_iter().map(|count| count < 2).collect() })
    }
}

impl Suspect {
    fn error(&self) -> Error {
        let message = format!("this could be one row with line breaks in a quoted field, or {} rows", self.lines);
        at_line(self.line, message, "Give --quotes for the first or --no-quotes for the second.")
    }
}

fn lines_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', '\r']).filter(|line| !line.trim().is_empty())
}
