//! Prints result rows as an aligned table, as one block per row, as CSV or as JSON.
//!
//! Stored text stays text: control characters are escaped, except in CSV for a file or a program, and a CSV cell that a
//! spreadsheet would run as a formula gets a leading apostrophe.

use super::json;
use crate::cli::{
    formula,
    pg::{Column, Row},
    table::{printable, printable_lines},
};
use clap::ValueEnum;
use std::io::{self, Write};
use unicode_width::UnicodeWidthStr;

/// A table is aligned a page at a time, which bounds the memory for a large result.
const PAGE_ROWS: usize = 1000;
const PAGE_BYTES: usize = 8 << 20;
/// A longer value is printed whole, but the other rows are not padded to match it.
const COLUMN_WIDTH_MAX: usize = 200;
/// `int8`, `int2`, `int4`, `oid`, `float4`, `float8` and `numeric`.
pub const NUMBER_OIDS: [u32; 7] = [20, 21, 23, 26, 700, 701, 1700];
const INTERVAL_OID: u32 = 1186;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned columns
    Table,
    /// One line per value
    Expanded,
    /// Comma-separated values
    Csv,
    /// A table if it fits on the screen, else expanded
    Auto,
    /// An array with an object per row
    Json,
    /// An object per line
    Jsonl,
}

/// The user's choices for output.
#[derive(Clone, Copy)]
pub struct Style {
    pub format: Format,
    pub rows_only: bool,
    pub raw: bool,
    pub is_terminal: bool,
    /// Of the screen, for [`Format::Auto`].
    pub width: usize,
}

impl Style {
    /// Whether command tags, titles and footers are printed. They would spoil rows that a program reads.
    pub fn is_for_people(self) -> bool {
        !self.rows_only && matches!(self.format, Format::Table | Format::Expanded | Format::Auto)
    }
}

/// Prints one result.
pub struct Printer {
    style: Style,
    columns: Vec<Column>,
    /// Rows of a table that wait for their widths. A cell is a list of lines.
    page: Vec<Vec<Vec<String>>>,
    page_bytes: usize,
    widths: Vec<usize>,
    is_header_due: bool,
    rows: u64,
}

impl Printer {
    pub fn new(style: Style, mut columns: Vec<Column>) -> Printer {
        if matches!(style.format, Format::Json | Format::Jsonl) {
            json::rename_duplicates(&mut columns);
        }
        let widths = vec![0; columns.len()];
        Printer { style, columns, page: Vec::new(), page_bytes: 0, widths, is_header_due: !style.rows_only, rows: 0 }
    }

    pub fn row(&mut self, row: &Row, out: &mut dyn Write) -> io::Result<()> {
        self.rows += 1;
        match self.style.format {
            Format::Csv => {
                self.csv_header(out)?;
                let cells = row.iter().zip(&self.columns).map(|(value, column)| {
                    let is_signed = NUMBER_OIDS.contains(&column.type_oid) || column.type_oid == INTERVAL_OID;
                    value.as_ref().map_or(String::new(), |value| self.csv_cell(value, is_signed))
                });
                writeln!(out, "{}", cells.collect::<Vec<_>>().join(","))
            }
            Format::Json => {
                write!(out, "{}\n{}", if self.rows == 1 { '[' } else { ',' }, json::object(&self.columns, row))
            }
            Format::Jsonl => writeln!(out, "{}", json::object(&self.columns, row)),
            Format::Expanded => self.expanded_row(self.rows, &self.cells(row), out),
            Format::Table | Format::Auto => {
                self.page_bytes += row.iter().flatten().map(String::len).sum::<usize>();
                self.page.push(self.cells(row));
                if self.page.len() >= PAGE_ROWS || self.page_bytes >= PAGE_BYTES { self.flush(out) } else { Ok(()) }
            }
        }
    }

    /// Prints what is held back, and the row count.
    pub fn finish(mut self, out: &mut dyn Write) -> io::Result<()> {
        match self.style.format {
            Format::Csv => return self.csv_header(out),
            Format::Json => return writeln!(out, "{}]", if self.rows == 0 { '[' } else { '\n' }),
            Format::Jsonl => return Ok(()),
            Format::Table | Format::Auto => self.flush(out)?,
            Format::Expanded => {}
        }
        if self.style.rows_only {
            return Ok(());
        }
        writeln!(out, "({} {})\n", self.rows, if self.rows == 1 { "row" } else { "rows" })
    }

    fn cells(&self, row: &Row) -> Vec<Vec<String>> {
        let line = |line: &str| if self.style.raw { line.into() } else { printable(line) };
        row.iter().map(|value| value.as_deref().unwrap_or("NULL").split('\n').map(line).collect()).collect()
    }

    fn flush(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let header: Vec<_> = self.columns.iter().map(|column| vec![printable(&column.name)]).collect();
        let header = std::mem::take(&mut self.is_header_due).then_some(header);
        let page = std::mem::take(&mut self.page);
        self.page_bytes = 0;
        for row in header.iter().chain(&page) {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = cell.iter().map(|line| line.width().min(COLUMN_WIDTH_MAX)).fold(*width, usize::max);
            }
        }
        if self.style.format == Format::Auto {
            // The first page decides for the whole result.
            let width = self.widths.iter().map(|width| width + 3).sum::<usize>();
            let is_wide = self.widths.len() > 1 && width - 1 > self.style.width;
            self.style.format = if is_wide { Format::Expanded } else { Format::Table };
            if is_wide {
                return page.iter().zip(1..).try_for_each(|(row, number)| self.expanded_row(number, row, out));
            }
        }
        if let Some(header) = header {
            self.table_row(&header, out)?;
            let rules: Vec<String> = self.widths.iter().map(|width| "-".repeat(width + 2)).collect();
            writeln!(out, "{}", rules.join("+"))?;
        }
        page.iter().try_for_each(|row| self.table_row(row, out))
    }

    /// A `+` after a value says that it continues on the next line.
    fn table_row(&self, row: &[Vec<String>], out: &mut dyn Write) -> io::Result<()> {
        let is_bare = self.style.rows_only && row.len() == 1;
        for number in 0..row.iter().map(Vec::len).max().unwrap_or(0) {
            let cells = row.iter().zip(&self.columns).zip(&self.widths).map(|((cell, column), width)| {
                let line = cell.get(number).map_or("", String::as_str);
                let padding = " ".repeat(width.saturating_sub(line.width()));
                let mark = if number + 1 < cell.len() { '+' } else { ' ' };
                match NUMBER_OIDS.contains(&column.type_oid) {
                    // A single value is printed as it is, for use in shell scripts.
                    _ if is_bare => line.to_string(),
                    true => format!(" {padding}{line}{mark}"),
                    false => format!(" {line}{padding}{mark}"),
                }
            });
            let text = cells.collect::<Vec<_>>().join("|");
            writeln!(out, "{}", if is_bare { &text } else { text.trim_end_matches(' ') })?;
        }
        Ok(())
    }

    fn expanded_row(&self, number: u64, row: &[Vec<String>], out: &mut dyn Write) -> io::Result<()> {
        let names: Vec<String> = self.columns.iter().map(|column| printable(&column.name)).collect();
        let width = names.iter().map(|name| name.width()).max().unwrap_or(0);
        writeln!(out, "-[ row {number} ]-")?;
        for (name, value) in names.iter().zip(row) {
            for (number, line) in value.iter().enumerate() {
                let label = if number == 0 { name.as_str() } else { "" };
                writeln!(out, "{label}{} | {line}", " ".repeat(width - label.width()))?;
            }
        }
        Ok(())
    }

    fn csv_header(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if !std::mem::take(&mut self.is_header_due) {
            return Ok(());
        }
        let names: Vec<String> = self.columns.iter().map(|column| self.csv_cell(&column.name, false)).collect();
        writeln!(out, "{}", names.join(","))
    }

    /// `is_signed` is for types whose text may start with a minus sign and is never a formula.
    fn csv_cell(&self, value: &str, is_signed: bool) -> String {
        let mut text = if self.style.raw || !self.style.is_terminal { value.into() } else { printable_lines(value) };
        if !is_signed && !self.style.raw && formula::needs_guard(value) {
            text.insert(0, '\'');
        }
        // Spreadsheets also split at semicolons and tabs, and importers trim what is not quoted. An empty cell is NULL.
        let is_plain = !text.contains([',', ';', '\t', '"', '\n', '\r']) && text.trim() == text;
        if is_plain && !text.is_empty() && !text.starts_with('\\') {
            return text;
        }
        format!("\"{}\"", text.replace('"', "\"\""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(format: Format, raw: bool, rows: &[[Option<&str>; 2]]) -> String {
        let columns = [("n", 23), ("=t", 25)].map(|(name, type_oid)| Column { name: name.into(), type_oid });
        let mut printer =
            Printer::new(Style { format, rows_only: false, raw, is_terminal: true, width: 80 }, columns.to_vec());
        let mut out = Vec::new();
        for row in rows {
            printer.row(&row.iter().map(|value| value.map(String::from)).collect(), &mut out).unwrap();
        }
        printer.finish(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn tables_align_wide_characters_and_several_lines() {
        let rows = [[Some("1"), Some("日本語\nb")], [None, Some("\u{1b}")]];
        let expected = "    n | =t\n------+--------\n    1 | 日本語+\n      | b\n NULL | \\u{1b}\n(2 rows)\n\n";
        assert_eq!(printed(Format::Table, false, &rows), expected);
        let expected = "-[ row 1 ]-\nn  | 1\n=t | 日本語\n   | b\n(1 row)\n\n";
        assert_eq!(printed(Format::Expanded, false, &rows[..1]), expected);
    }

    #[test]
    fn a_result_longer_than_a_page_has_one_header_and_all_rows() {
        let text = printed(Format::Table, false, &vec![[Some("1"), Some("a")]; 2 * PAGE_ROWS + 1]);
        assert_eq!((text.matches("=t").count(), text.matches(" 1 | a\n").count()), (1, 2 * PAGE_ROWS + 1));
    }

    #[test]
    fn csv_disarms_formulas_unless_raw() {
        let rows = [[Some("-1"), Some("-1+A1")], [None, Some("")], [None, Some(" =\"a\"")], [None, Some("\u{9b}")]];
        assert_eq!(printed(Format::Csv, false, &rows), "n,'=t\n-1,'-1+A1\n,\"\"\n,\"' =\"\"a\"\"\"\n,\"\\u{9b}\"\n");
        assert_eq!(printed(Format::Csv, true, &rows), "n,=t\n-1,-1+A1\n,\"\"\n,\" =\"\"a\"\"\"\n,\u{9b}\n");
    }
}
