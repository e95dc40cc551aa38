//! Where the rows of a file are, and what their fields are called.

use super::{
    Input, Notes, at_line, comments, counted,
    delimited::Dialect,
    header::{Sample, is_value},
    json::Keys,
    objects::Objects,
    options::{Format, Options},
    record::Record,
    refusal,
    source::{ENCODING_HINT, Lines, Source},
    table::Table,
};
use crate::{Error, Result};

/// Different blank rows and repeated headers that are kept for a look.
const LEFT_OUT_MAX: usize = 100;

#[derive(Default)]
pub struct Layout {
    /// `None` for JSON, which has `keys` and may be one array.
    pub dialect: Option<Dialect>,
    keys: Keys,
    is_array: bool,
    /// One name for each field. It is empty for a field without a name.
    pub names: Vec<String>,
    pub has_header: bool,
    is_export: bool,
    /// The file has a title, a padded header or Excel's line ends, which no export of a database has.
    pub is_sheet: bool,
    /// The line that the header starts on, or else the data.
    pub first_line: u64,
    /// Rows may have empty fields after the named ones, up to this number of fields.
    fields_max: usize,
}

impl Layout {
    pub fn detect(input: Input, notes: &mut Notes) -> Result<Layout> {
        let Input { source, options, .. } = input;
        let (mut lines, mut line) = (source.lines("reading"), String::new());
        while line.trim().is_empty() {
            if !lines.next_piece(&mut line)? {
                return Err(empty_file());
            }
        }
        if line.contains('\0') && options.encoding.is_none() {
            return Err(at_line(lines.number, "the text has zero bytes, as UTF-16 has", ENCODING_HINT));
        }
        // A comment or a code fence says nothing about the format.
        let mut sign = line.clone();
        let first_line = lines.number;
        while ["```", "//", "# "].iter().any(|start| sign.starts_with(start)) && lines.next_piece(&mut sign)? {}
        let flags = [options.header, options.no_header, options.quotes, options.no_quotes, options.keep_spaces];
        let has_csv_flags = flags.contains(&true)
            || options.delimiter.is_some()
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
            return Ok(Layout { keys, is_array, fields_max: names.len(), names, ..Layout::default() });
        }
        // Excel's way to announce the separator.
        let announced = match line.trim_end_matches(['\r', '\n']).trim_matches('"').to_ascii_lowercase().as_bytes() {
            [b's', b'e', b'p', b'=', delimiter] => Some(*delimiter),
            _ => None,
        };
        let first_line = first_line + u64::from(announced.is_some());
        let mut layout = Layout::delimited(input, first_line, announced, notes)?;
        // The console ends its lines like Excel, but quotes all names. A line end within quotes is part of a value.
        let is_outside_quotes = !line.starts_with('"') && line.matches('"').count().is_multiple_of(2);
        layout.is_sheet |= line.trim_end_matches('\n').ends_with('\r') && is_outside_quotes;
        Ok(layout)
    }

    fn delimited(input: Input, first_line: u64, announced: Option<u8>, notes: &mut Notes) -> Result<Layout> {
        let Input { source, table, options } = input;
        let below_comments = comments::header_after(input, first_line, announced, notes)?;
        let (sample, header) = below_comments.map_or_else(|| Sample::choose(input, first_line, announced), Ok)?;
        let (names, fields_max, start) = match header {
            Some(position) => {
                let record = &sample.records[position];
                if !table.exists && !options.header {
                    comments::check_header(source, first_line, &sample, position)?;
                }
                check_title(&sample.records[..position], record, first_line, notes)?;
                let names: Vec<String> = record.texts().take(record.extent()).map(String::from).collect();
                (names, record.fields.len(), record.line)
            }
            None => (positional_names(&sample, table, options)?, 0, announced.map_or(1, |_| first_line)),
        };
        if !options.columns.is_empty() && options.columns.len() != names.len() {
            let message = format!("--columns has {} names for {} fields", options.columns.len(), names.len());
            return Err(refusal(message, "Give a name for each field, and an empty one to leave it out: id,,name."));
        }
        let is_padded = header.is_some_and(|position| sample.records[position].is_padded()) && !options.is_export();
        Ok(Layout {
            dialect: Some(Dialect { trims: (is_padded || options.tidy) && !options.keep_spaces, ..sample.dialect }),
            has_header: header.is_some(),
            is_export: options.is_export(),
            is_sheet: is_padded || start > first_line || announced.is_some(),
            first_line: start,
            fields_max: fields_max.max(sample.usual.0).max(names.len()),
            names,
            ..Layout::default()
        })
    }

    /// Whether a row may have so many fields.
    pub fn takes_fields(&self, count: usize) -> bool {
        (self.names.len()..=self.fields_max).contains(&count)
    }

    /// Whether the format goes with a decimal point: where the comma is the decimal mark, files have other separators.
    pub fn suggests_decimal_point(&self) -> bool {
        self.is_export || self.dialect.is_none_or(|dialect| dialect.delimiter == b',')
    }

    pub fn rows<'a>(&'a self, source: &'a Source, activity: &'static str) -> Rows<'a> {
        let (objects, mut lines) = (Objects::default(), source.lines(activity));
        lines.transcript = self.dialect.map(|_| String::new());
        Rows { layout: self, lines, objects, line: String::new(), header: String::new(), left_out: Vec::new() }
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
    /// Rows that were passed over, one of each form: blank ones, dashes, and the header again, as after `cat`.
    pub left_out: Vec<Record>,
}

impl Rows<'_> {
    /// Reads the next row that is not blank. Returns `false` at the end of the file.
    pub fn next(&mut self, record: &mut Record) -> Result<bool> {
        let Layout { dialect, keys, is_array, names, has_header, first_line, is_export, .. } = self.layout;
        let Some(dialect) = dialect else {
            let place = self.objects.next(*is_array, &mut self.lines, &mut self.line)?;
            return Ok(place.inspect(|place| keys.read(&self.line, *place, record)).is_some());
        };
        loop {
            self.lines.transcript.iter_mut().for_each(String::clear);
            if !self.lines.next(&mut self.line)? {
                return Ok(false);
            }
            if self.lines.number < *first_line {
                continue;
            }
            dialect.read(&mut self.line, &mut self.lines, record)?;
            let is_repeated = record.texts().map(|it| it.trim_start_matches('\u{feff}')).take(names.len()).eq(names);
            let is_rule = record.line == first_line + 1 && record.text.trim_matches(['-', '=', ' ']).is_empty();
            // With one column, a value may well equal the name.
            let is_heading = *has_header && names.len() > 1 && (is_rule || is_repeated);
            let is_new = |other: &Record| other.text != record.text || other.fields != record.fields;
            if *has_header && record.line == *first_line {
                self.header = self.text().to_owned();
            } else if *is_export || !(is_heading || record.is_blank()) {
                return Ok(true);
            } else if self.left_out.len() < LEFT_OUT_MAX && self.left_out.iter().all(is_new) {
                self.left_out.push(std::mem::take(record));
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
    if let Some(row) = above.iter().find(is_row) {
        let message = format!("this looks like data, but line {} looks like the header", header.line);
        let hint = format!("Give --skip-lines {first_line}-{} to start there, or --no-header.", header.line - 1);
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
    let names: Vec<String> = match table.exists {
        _ if !options.columns.is_empty() => options.columns.clone(),
        true => table.columns.iter().map(|(name, _)| name.clone()).collect(),
        false => vec![String::new(); sample.usual.0],
    };
    if !(extent..=sample.usual.0).contains(&names.len()) {
        let message = format!("the file has no header, and {} fields for {} columns", sample.usual.0, names.len());
        return Err(refusal(message, "Name the column for each field with --columns, as in --columns id,,name."));
    }
    Ok(names)
}
