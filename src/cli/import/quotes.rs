//! Tells a quoted field with line breaks from whole rows between two stray quotes, as in a file whose writer never quotes.
//!
//! A record of several lines is *suspect* if its quotes hide separators. It stops the import if at least half of its lines could be
//! rows, unless the file shows that its quotes are meant. Otherwise it gets a note.

use super::{
    Notes, at_line,
    columns::Column,
    convert::{is_missing_word, is_null},
    header::is_value,
    layout::Layout,
    number::is_special,
    options::{Format, Options},
    record::{Field, Record, Syntax},
    table::Kind,
};
use crate::{Error, Result};

/// Suspects that are kept until the types of the columns are known. Each tells something that those before it do not.
const SUSPECTS_MAX: usize = 1000;
/// Text often has commas, so fewer lines of it match the number of columns by chance.
const COMMA_ROWS_MIN: usize = 3;
/// So many whole lines are suspect although the last line is not whole.
const RAGGED_END_ROWS_MIN: usize = 4;

struct Suspect {
    line: u64,
    lines: usize,
    /// The lines that have as many fields as a row, or zero if they are a minority or too few.
    rows: usize,
    /// For each field, whether at most one of those lines has a number, a date or nothing there.
    text_fields: Vec<bool>,
}

/// Collects the evidence during one pass over the rows.
pub struct QuoteCheck<'a> {
    layout: &'a Layout,
    delimiter: char,
    options: &'a Options,
    suspects: Vec<Suspect>,
    /// Some row has all its fields in quotes, has a doubled quote in a quoted field, or needs its quotes and is no suspect.
    are_quotes_meant: bool,
}

impl<'a> QuoteCheck<'a> {
    /// `None` if the format or a flag has decided.
    pub fn new(layout: &'a Layout, options: &'a Options) -> Option<QuoteCheck<'a>> {
        let is_decided = options.quotes || options.format == Some(Format::Csv) || options.is_export();
        let delimiter = layout.dialect.filter(|dialect| dialect.has_quotes && !is_decided)?.delimiter.into();
        Some(QuoteCheck { layout, delimiter, options, suspects: Vec::new(), are_quotes_meant: false })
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
            return suspect.filter(|it| it.rows > 0).map_or(Ok(()), |suspect| Err(suspect.error()));
        }
        let mut fields = (0..record.fields.len()).map(|position| record.field(position));
        self.are_quotes_meant = self.are_quotes_meant
            || quoted == record.fields.len()
            || fields.any(|field| field.syntax == Syntax::Quoted && field.text.contains('"'))
            || suspect.is_none() && !lines_of(text).all(|line| self.is_whole(line));
        let is_new =
            |new: &Suspect| self.suspects.iter().all(|old| old.rows < new.rows || old.text_fields != new.text_fields);
        let suspect = suspect.filter(|it| self.suspects.len() < SUSPECTS_MAX && is_new(it));
        self.suspects.extend(suspect);
        Ok(())
    }

    /// Fails if the lines of a suspect would fit the columns as rows.
    pub fn finish(self, header: &str, columns: &[Column], notes: &mut Notes) -> Result<()> {
        let of_header = self.suspect(self.layout.first_line, header);
        let suspects = || of_header.iter().chain(&self.suspects);
        let typed = || columns.iter().filter(|it| matches!(it.kind, Some(Kind::Integer | Kind::Number | Kind::Date)));
        let fits = |suspect: &Suspect| typed().all(|column| suspect.text_fields.get(column.field) != Some(&true));
        let rows_min = if self.delimiter == ',' && typed().next().is_none() { COMMA_ROWS_MIN } else { 2 };
        let is_quoted = |name: &str| name.strip_prefix('"').is_some_and(|rest| rest.ends_with('"'));
        let are_quotes_meant = self.are_quotes_meant || header.split(self.delimiter).map(str::trim).all(is_quoted);
        if !are_quotes_meant && let Some(suspect) = suspects().find(|it| it.rows >= rows_min && fits(it)) {
            return Err(suspect.error());
        }
        let noted = suspects().find(|it| it.rows > 0).or(suspects().next().filter(|_| !are_quotes_meant));
        let noted =
            noted.map(|it| format!("read {} lines from line {} on as one row (see --no-quotes)", it.lines, it.line));
        notes.extend(noted);
        Ok(())
    }

    fn is_whole(&self, line: &str) -> bool {
        self.layout.takes_fields(line.split(self.delimiter).count())
    }

    /// Whether a space or a line break follows the separators inside the quotes but not the others, as in an address.
    fn quotes_prose(&self, text: &str) -> bool {
        let gaps: &[char] = if matches!(self.delimiter, ',' | ';') { &[' ', '\r', '\n'] } else { &[' '] };
        let is_spaced = |part: &str| part.split(self.delimiter).skip(1).all(|rest| rest.starts_with(gaps));
        quoted_parts(text).all(is_spaced) && !is_spaced(text)
    }

    /// Whether a column of numbers or dates could take a field.
    fn fits_typed_column(&self, field: &str) -> bool {
        let is_null = is_null(Field { text: field, syntax: Syntax::Bare }, self.options);
        is_null || is_missing_word(field) || is_value(field) || is_special(field)
    }

    fn suspect(&self, line: u64, text: &str) -> Option<Suspect> {
        let lines = lines_of(text).count();
        if lines < 2 || self.quotes_prose(text) {
            return None;
        }
        let whole_lines = || lines_of(text).filter(|line| self.is_whole(line));
        let whole = whole_lines().count();
        if whole < lines && !quoted_parts(text).any(|part| part.contains(self.delimiter)) {
            return None;
        }
        // The first line of a quoted last column is nearly always whole, so a few whole lines are evidence only with the last.
        let ends_whole = lines_of(text).last().is_some_and(|line| self.is_whole(line));
        let rows =
            if whole >= (if ends_whole { 2 } else { RAGGED_END_ROWS_MIN }) && 2 * whole >= lines { whole } else { 0 };
        let mut values = vec![0_usize; self.layout.names.len()];
        for row in whole_lines() {
            for (count, field) in values.iter_mut().zip(row.split(self.delimiter).map(str::trim)) {
                *count += usize::from(self.fits_typed_column(field));
            }
        }
        Some(Suspect { line, lines, rows, text_fields: values.into_iter().map(|count| count < 2).collect() })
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

fn quoted_parts(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2)
}
