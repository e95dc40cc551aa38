//! The flags of `distdb import`.

use super::{date::Order, number::Mark};
use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use std::{ops::RangeInclusive, path::PathBuf};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Fields with a separator, which is detected
    Csv,
    /// Fields separated by tabs
    Tsv,
    /// COPY's text format, which has backslash escapes. Every line is a row
    CopyText,
    /// CSV as COPY and psql write it. Every line is a row, and \N is text
    CopyCsv,
    /// The same as distdb sql and the console write it, with an apostrophe before formulas
    DistdbCsv,
    /// One JSON object per line
    Jsonl,
    /// One JSON array of objects
    Json,
}

/// What to do with a row whose key is in the table already.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OnConflict {
    /// Keep the table's row
    Skip,
    /// Set the columns that the file has, in the row with the same primary key
    Update,
}

/// What to do with a last row that looks like totals.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Totals {
    Skip,
    Keep,
}

/// The day that a spreadsheet counts its dates from.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Epoch {
    #[value(name = "1900")]
    Year1900,
    #[value(name = "1904")]
    Year1904,
}

/// Each `None` means that the import detects the setting.
#[derive(Args)]
pub struct Options {
    /// The table, as SQL names it: people, sales.orders [default: the file's name]
    #[arg(long, short)]
    pub table: Option<String>,
    /// Create the table if it does not exist, with types inferred from all rows
    #[arg(long)]
    pub create: bool,
    /// The primary key of a new table
    #[arg(long, value_name = "COLUMN,...", value_delimiter = ',', requires = "create")]
    pub primary_key: Vec<String>,
    /// The type of a column of a new table; may be repeated
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = pair, requires = "create")]
    pub types: Vec<(String, String)>,
    /// What to do with a row whose key exists already [default: fail]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub on_conflict: Option<OnConflict>,
    /// Write the rows that cannot be loaded to this new file, and load the others
    #[arg(long, value_name = "FILE")]
    pub rejects: Option<PathBuf>,
    /// Load the file, then roll back
    #[arg(long)]
    pub dry_run: bool,

    /// The format [default: detected]
    #[arg(long, value_enum, help_heading = "Layout")]
    pub format: Option<Format>,
    /// The encoding, such as windows-1252 or shift_jis, unless the file has a byte order mark [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = encoding, help_heading = "Layout")]
    pub encoding: Option<&'static Encoding>,
    /// The separator: one character, or tab [default: detected]
    #[arg(long, value_name = "CHAR", value_parser = delimiter, help_heading = "Layout")]
    pub delimiter: Option<u8>,
    /// Double quotes enclose a field, even if its lines look like rows
    #[arg(long, conflicts_with = "no_quotes", help_heading = "Layout")]
    pub quotes: bool,
    /// Double quotes are ordinary characters
    #[arg(long, help_heading = "Layout")]
    pub no_quotes: bool,
    /// The file has a row of column names
    #[arg(long, help_heading = "Layout")]
    pub header: bool,
    /// The file starts with data
    #[arg(long, conflicts_with = "header", help_heading = "Layout")]
    pub no_header: bool,
    /// Leave out these lines of the file, as in 1-3,17
    #[arg(long, value_name = "LINES", value_delimiter = ',', value_parser = lines, help_heading = "Layout")]
    pub skip_lines: Vec<RangeInclusive<u64>>,
    /// What to do with a last row that is labelled "Total"
    #[arg(long, value_enum, help_heading = "Layout")]
    pub totals: Option<Totals>,
    /// The column for each field, in order; an empty name leaves a field out
    #[arg(long, value_name = "COLUMN,...", value_delimiter = ',', conflicts_with = "map", help_heading = "Layout")]
    pub columns: Vec<String>,
    /// Load the field NAME into COLUMN, or with NAME= leave it out; may be repeated
    #[arg(long, value_name = "NAME=COLUMN", value_parser = pair, help_heading = "Layout")]
    pub map: Vec<(String, String)>,

    /// The decimal mark [default: detected]
    #[arg(long, value_enum, help_heading = "Values")]
    pub decimal: Option<Mark>,
    /// The order of day, month and year [default: detected]
    #[arg(long, value_enum, help_heading = "Values")]
    pub date_order: Option<Order>,
    /// Read years of two digits as one of the hundred years from YEAR on
    #[arg(long, value_name = "YEAR", value_parser = clap::value_parser!(u16).range(1..9900), help_heading = "Values")]
    pub years_from: Option<u16>,
    /// The date system of spreadsheet serial numbers [default: 1900]
    #[arg(long, value_enum, value_name = "YEAR", help_heading = "Values")]
    pub serial_dates: Option<Epoch>,
    /// A value that means NULL in every column; may be repeated
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, help_heading = "Values")]
    pub null: Vec<String>,
    /// Keep the spaces around text that is not in quotes, even if the header has some
    #[arg(long, help_heading = "Values")]
    pub keep_spaces: bool,
    /// The file is from a person or a spreadsheet: trim spaces, leave out blank rows and repeated headers, read \N as NULL
    #[arg(long, help_heading = "Values")]
    pub tidy: bool,
}

impl Options {
    /// Whether a database has written the file, so that nothing in it is decoration.
    pub fn is_export(&self) -> bool {
        matches!(self.format, Some(Format::CopyText | Format::CopyCsv | Format::DistdbCsv))
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.rsplit_once('=').map(|(name, value)| (name.trim().into(), value.trim().into())).ok_or("it has no =")
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    // PostgreSQL's WIN1252 is windows-1252.
    let known = |name: &str| Encoding::for_label_no_replacement(name.as_bytes());
    let found = known(name).or_else(|| known(&name.to_ascii_lowercase().replace("win", "windows-")));
    found.ok_or("unknown encoding; examples are utf-8, utf-16le, windows-1250, macintosh, shift_jis and gbk")
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("give one ASCII character other than a quote or line end, or the word tab"),
    }
}

fn lines(text: &str) -> Result<RangeInclusive<u64>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(first..=last),
        _ => Err("give line numbers from 1, or ranges such as 1-3"),
    }
}
