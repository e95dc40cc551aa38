//! Where the rows of a file are, and what their fields are called.

use super::{
    Notes, at_line, comments, counted,
    delimited::Dialect,
    header::{Sample, is_value},
    json::Keys,
    objects::Objects,
    options::{Format, Options},
    record::Record,
    refusal,
    source::{Lines, Source},
    table::Table,
};
use crate::{Error, Result};

enum Reader {
    Delimited(Dialect),
    Json { keys: Keys, is_array: bool },
}

pub struct Layout {
    reader: Reader,
    /// One name for each field. It is empty for a field without a name.
    pub names: Vec<String>,
    has_header: bool,
    /// A line of dashes below the header.
    rule_line: Option<u64>,
    /// The line that the header starts on, or else the data.
    pub first_line: u64,
    /// Rows may have empty fields after the named ones, up to this number of fields.
    fields_max: usize,
}

impl Layout {
    pub fn detect(source: &Source, table: &Table, options: &Options, notes: &mut Notes) -> Result<Layout> {
        let (mut lines, mut line) = (source.lines("reading"), String::new());
        while line.trim().is_empty() {
            if !lines.next_piece(&mut line)? {
                return Err(empty_file());
            }
        }
        // A comment or a code fence says nothing about the format.
        let mut sign = line.clone();
        let first_line = lines.number;
        while ["```", "//", "# "].iter().any(|start| sign.starts_with(start)) && lines.next_piece(&mut sign)? {}
        let has_csv_flags = options.delimiter.is_some() || options.header || options.no_header || options.no_quotes;
        let has_csv_flags = has_csv_flags
            || options.quotes
            || options.keep_spaces
            || options.totals.is_some()
            || !options.columns.is_empty();
        let is_json = starts_like_json(&sign, has_csv_flags);
        if options.format.map_or(is_json, |format| matches!(format, Format::Jsonl | Format::Json)) {
            if has_csv_flags {
                let hint = "Leave out the flags for delimited files and use --map for names, or give --format csv.";
                return Err(refusal("the file is JSON, but a flag is for CSV", hint));
            }
            let is_array = options.format != Some(Format::Jsonl) && sign.trim_start().starts_with('[');
            let keys = Keys::collect(source, is_array, options.rejects.is_some())?;
            let names = keys.names();
            if names.is_empty() {
                return Err(refusal("the file has no JSON object with a key", "Check the export that made it."));
            }
            return Ok(Layout {
                reader: Reader::Json { keys, is_array },
                fields_max: names.len(),
                names,
                has_header: false,
                rule_line: None,
                first_line: 1,
            });
        }
        // Excel's way to announce the separator.
        let announced = match line.trim_end_matches(['\r', '\n']).trim_matches('"').to_ascii_lowercase().as_bytes() {
            [b's', b'e', b'p', b'=', delimiter] => Some(*delimiter),
            _ => None,
        };
        Layout::delimited(source, first_line + u64::from(announced.is_some()), announced, table, options, notes)
    }

    fn delimited(
        source: &Source,
        first_line: u64,
        announced: Option<u8>,
        table: &Table,
        options: &Options,
        notes: &mut Notes,
    ) -> Result<Layout> {
        let choose = |line| Sample::choose(source, line, announced, table, options);
        let (sample, header) = match comments::header_after(source, first_line, &choose, table, options, notes)? {
            Some(found) => found,
            None => choose(first_line)?,
        };
        let (names, fields_max, first_line) = match header {
            Some(position) => {
                let record = &sample.records[position];
                if !table.exists() && !options.header {
                    comments::check_header(source, first_line, &sample, position)?;
                }
                check_title(&sample.records[..position], record, first_line, notes)?;
                let names: Vec<String> = record.texts().take(record.extent()).map(String::from).collect();
                (names, record.fields.len(), record.line)
            }
            None => (positional_names(&sample, table, options)?, 0, first_line),
        };
        if !options.columns.is_empty() && options.columns.len() != names.len() {
            let message = format!("--columns has {} names for {} fields", options.columns.len(), names.len());
            return Err(refusal(message, "Give a name for each field, and an empty one to leave it out: id,,name."));
        }
        let below_header = header.and_then(|position| sample.records.get(position + 1)).filter(|_| names.len() > 1);
        let is_rule = |record: &&Record| record.texts().all(|text| text.trim_matches(['-', '=']).is_empty());
        let rule_line = below_header.filter(is_rule).map(|record| record.line);
        notes.extend(rule_line.map(|line| format!("left out line {line}, which has only dashes")));
        let fields_max = fields_max.max(sample.usual.0).max(names.len());
        Ok(Layout {
            reader: Reader::Delimited(sample.dialect),
            names,
            has_header: header.is_some(),
            rule_line,
            first_line,
            fields_max,
        })
    }

    pub fn is_delimited(&self) -> bool {
        matches!(self.reader, Reader::Delimited(_))
    }

    /// The separator, if fields may be quoted.
    pub fn delimiter_with_quotes(&self) -> Option<char> {
        match self.reader {
            Reader::Delimited(Dialect { delimiter, has_quotes: true, .. }) => Some(delimiter.into()),
            _ => None,
        }
    }

    /// Whether a row may have so many fields.
    pub fn takes_fields(&self, count: usize) -> bool {
        (self.names.len()..=self.fields_max).contains(&count)
    }

    /// Whether the format goes with a decimal point: where the comma is the decimal mark, files have other separators.
    pub fn suggests_decimal_point(&self) -> bool {
        matches!(self.reader, Reader::Json { .. } | Reader::Delimited(Dialect { delimiter: b',', .. }))
    }

    pub fn rows<'a>(&'a self, source: &'a Source, activity: &'static str) -> Rows<'a> {
        let objects = Objects::new(matches!(self.reader, Reader::Json { is_array: true, .. }));
        let mut lines = source.lines(activity);
        lines.transcript = self.is_delimited().then(String::new);
        Rows { layout: self, lines, objects, line: String::new(), header: String::new(), repeated_headers: 0 }
    }

    /// Refuses invalid JSON, and a row with too few or too many fields, whose values would go to the wrong columns.
    pub fn check_shape(&self, record: &Record) -> Result<()> {
        if let Some(fault) = &record.fault {
            return Err(record.place().locate(fault, None));
        }
        let (found, expected) = (record.fields.len(), self.names.len());
        if found == expected || (found > expected && found <= self.fields_max && record.extent() <= expected) {
            return Ok(());
        }
        let found = if found <= self.fields_max { found.min(record.extent().max(expected)) } else { found };
        let advice =
            if found > expected { "Put values that contain the separator in quotes" } else { "Complete the line" };
        let hint = format!("{advice}, or leave the line out with --skip-lines {}.", record.line);
        Err(at_line(record.line, format!("{} instead of {expected}", counted(found as u64, "field")), hint))
    }
}

/// One pass over the data rows.
pub struct Rows<'a> {
    layout: &'a Layout,
    lines: Lines<'a>,
    objects: Objects,
    line: String,
    /// The header as the file has it, once a row has been read.
    pub header: String,
    /// Copies of the header that were passed over, as in files that were joined with `cat`.
    pub repeated_headers: u64,
}

impl Rows<'_> {
    /// Reads the next row that is not blank. Returns `false` at the end of the file.
    pub fn next(&mut self, record: &mut Record) -> Result<bool> {
        let Layout { reader, names, has_header, first_line, rule_line, .. } = self.layout;
        let dialect = match reader {
            Reader::Delimited(dialect) => dialect,
            Reader::Json { keys, .. } => {
                let Some(place) = self.objects.next(&mut self.lines, &mut self.line)? else { return Ok(false) };
                keys.read(&self.line, place, record);
                return Ok(true);
            }
        };
        loop {
            self.lines.transcript.iter_mut().for_each(String::clear);
            if !self.lines.next(&mut self.line)? {
                return Ok(false);
            }
            if self.lines.number < *first_line || self.line.trim().is_empty() {
                continue;
            }
            dialect.read(&mut self.line, &mut self.lines, record)?;
            let texts = record.texts().map(|text| text.trim_start_matches('\u{feff}'));
            // With one column, a value may well equal the name.
            let is_repeated = *has_header && names.len() > 1 && texts.take(names.len()).eq(names);
            if *has_header && record.line == *first_line {
                self.header = self.text().to_owned();
            } else if is_repeated {
                self.repeated_headers += 1;
            } else if Some(record.line) != *rule_line && !record.is_blank() {
                return Ok(true);
            }
        }
    }

    /// The last row as the file has it.
    pub fn text(&self) -> &str {
        self.lines.transcript.as_ref().unwrap_or(&self.line)
    }
}

pub fn empty_file() -> Error {
    refusal("the file is empty", "Check the export that made it.")
}

/// An array of arrays or strings is refused as JSON, unless a flag says that it is a field.
fn starts_like_json(line: &str, has_csv_flags: bool) -> bool {
    let start: String = line.chars().filter(|character| !character.is_whitespace()).take(3).collect();
    match start.as_bytes() {
        [b'{' | b'['] | [b'{', b'"' | b'}', ..] | [b'[', b'{', ..] | [b'[', b']'] => true,
        [b'[', b'"', ..] | [b'[', b'[', b'"' | b'{' | b'-' | b'0'..=b'9'] => !has_csv_flags,
        _ => false,
    }
}

/// Accepts what is above the header as a title, unless it looks like rows of the table.
fn check_title(above: &[Record], header: &Record, first_line: u64, notes: &mut Notes) -> Result<()> {
    let width = header.filled();
    let is_row = |row: &&Record| row.filled() >= width || (2 * row.filled() > width && row.texts().any(is_value));
    let lines = if header.line == first_line + 1 {
        first_line.to_string()
    } else {
        format!("{first_line}-{}", header.line - 1)
    };
    if let Some(row) = above.iter().find(is_row) {
        let message = format!("this looks like data, but line {} looks like the header", header.line);
        let hint = format!("Give --skip-lines {lines} to start at the header, or --no-header to load every line.");
        return Err(at_line(row.line, message, hint));
    }
    if header.line > first_line {
        notes.push(format!("left out what is above the header in line {}", header.line));
    }
    Ok(())
}

/// Without a header, fields go to the table's columns in order.
fn positional_names(sample: &Sample, table: &Table, options: &Options) -> Result<Vec<String>> {
    let usual = sample.records.iter().filter(|record| record.fields.len() == sample.usual.0);
    let extent = usual.map(Record::extent).max().unwrap_or(0);
    let names: Vec<String> = match table.exists() {
        _ if !options.columns.is_empty() => options.columns.clone(),
        true => table.columns().iter().map(|(name, _)| name.clone()).collect(),
        false => vec![String::new(); sample.usual.0],
    };
    if !(extent..=sample.usual.0).contains(&names.len()) {
        let message = format!("the file has no header, and {} fields for {} columns", sample.usual.0, names.len());
        return Err(refusal(message, "Name the column for each field with --columns, as in --columns id,,name."));
    }
    Ok(names)
}
