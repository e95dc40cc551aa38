//! Finds the separator and the header of a delimited file, from a sample of its first records.

use super::{
    Input, at_line, columns,
    comments::is_above_values,
    date::Parts,
    delimited::Dialect,
    number::{self, Mark},
    options::{Format, Options},
    profile::other_type,
    record::Record,
    refusal,
    source::Source,
    table::{Kind, Table},
};
use crate::Result;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

const DELIMITERS: [u8; 4] = *b",;\t|";
const SAMPLE_RECORDS: usize = 200;
const SAMPLE_BYTES: usize = 4 << 20;

/// The first records that are not blank, as one dialect reads them.
pub struct Sample {
    pub dialect: Dialect,
    pub records: Vec<Record>,
    /// The most frequent number of fields, and how many records have it.
    pub usual: (usize, usize),
    /// The first record that this dialect cannot read.
    failure: Option<crate::Error>,
}

impl Sample {
    /// The sample of the best dialect, and the position of the header in it. Lines before `first_line` are passed over.
    pub fn choose(input: Input, first_line: u64, announced: Option<u8>) -> Result<(Sample, Option<usize>)> {
        let Input { source, table, options } = input;
        let has_escapes = options.format == Some(Format::CopyText);
        let tab = (has_escapes || options.format == Some(Format::Tsv)).then_some(b'\t');
        let given = options.delimiter.or(tab).or(options.is_export().then_some(b',')).or(announced);
        let mut samples = Vec::new();
        for delimiter in given.map_or(DELIMITERS.to_vec(), |delimiter| vec![delimiter]) {
            let dialect = Dialect { delimiter, has_quotes: !options.no_quotes, has_escapes, trims: false };
            samples.push(Sample::read(source, first_line, dialect)?);
        }
        let names = table.columns.iter().map(|(name, _)| name).chain(&options.columns);
        let known: BTreeSet<String> =
            names.chain(options.map.iter().map(|(name, _)| name)).map(|name| columns::key(name)).collect();
        let named =
            samples.iter().enumerate().filter_map(|(index, sample)| Some((sample.named_header(&known)?, index)));
        let named = named.min_by_key(|((matches, _), _)| Reverse(*matches));
        if let Some(((_, header), index)) = named.filter(|_| table.exists && !options.no_header) {
            return Ok((samples.swap_remove(index), Some(header)));
        }
        let mut sample = most_regular(samples, table)?;
        if sample.records.is_empty() {
            return Err(sample.failure.take().unwrap_or_else(super::layout::empty_file));
        }
        let header = sample.unnamed_header(table, options)?;
        Ok((sample, header))
    }

    fn read(source: &Source, first_line: u64, dialect: Dialect) -> Result<Sample> {
        let (mut lines, mut line) = (source.lines("reading"), String::new());
        let (mut records, mut failure, mut bytes, mut attempts) = (Vec::new(), None, 0, 0);
        while attempts < SAMPLE_RECORDS && (bytes < SAMPLE_BYTES || attempts < 2) && lines.next(&mut line)? {
            if lines.number < first_line {
                continue;
            }
            let mut record = Record::default();
            let outcome = dialect.read(&mut line, &mut lines, &mut record);
            bytes += record.text.len();
            match outcome {
                Ok(()) if record.is_blank() => continue,
                Ok(()) => records.push(record),
                Err(error) => failure = failure.or(Some(error)),
            }
            attempts += 1;
        }
        let mut counts = BTreeMap::<usize, usize>::new();
        records.iter().for_each(|record| *counts.entry(record.fields.len()).or_default() += 1);
        let usual = counts.into_iter().min_by_key(|(fields, count)| (Reverse(*count), *fields == 1, *fields));
        Ok(Sample { dialect, records, usual: usual.unwrap_or((1, 0)), failure })
    }

    /// The record with the most known names, if they are at least half of what could match: their number, and its position.
    fn named_header(&self, known: &BTreeSet<String>) -> Option<(usize, usize)> {
        let candidates = self.records.iter().enumerate().filter_map(|(position, record)| {
            let keys: BTreeSet<String> = record.texts().map(columns::key).filter(|key| !key.is_empty()).collect();
            let matches = keys.intersection(known).count();
            (matches > 0 && 2 * matches >= record.filled().min(known.len())).then_some((matches, position))
        });
        candidates.min_by_key(|(matches, _)| Reverse(*matches))
    }

    /// The position of the header when no names are known to look for.
    fn unnamed_header(&self, table: &Table, options: &Options) -> Result<Option<usize>> {
        // A title has fewer fields than the table, or is padded with empty ones.
        let is_usual = |record: &&Record| record.fields.len() == self.usual.0;
        let width = self.records.iter().filter(is_usual).map(Record::extent).max().unwrap_or(0);
        let position =
            self.records.iter().position(|record| 2 * record.filled() > width && record.extent() + 1 >= width);
        let position = position.unwrap_or(0);
        let record = &self.records[position];
        let is_typed = |(field, text): (usize, &str)| {
            let names = table.columns.iter().map(|(name, _)| name.as_str());
            let column = options.columns.get(field).map_or(Some(field), |name| columns::find(names, name));
            is_value(text) && column.and_then(|at| table.columns.get(at)).is_some_and(|(_, kind)| *kind != Kind::Text)
        };
        let cause = match table.exists {
            _ if options.no_header => return Ok(None),
            _ if options.header => return Ok(Some(position)),
            true if record.texts().enumerate().any(is_typed) => return Ok(None),
            true => "most of its fields name no column of the table",
            false if record.texts().any(is_data) => "it has a value such as a number, a date or a mail address",
            false if self.is_like_rows(position) && !is_above_values(self, position) => "it looks like the rows below",
            false => return Ok(Some(position)),
        };
        let hint = "Give --header or --no-header. --columns names the column for each field.";
        Err(at_line(record.line, format!("cannot tell whether this is a header: {cause}"), hint))
    }

    /// Whether a field of this record comes again in its column, or is a code like all there, such as a phone number or a hash.
    fn is_like_rows(&self, position: usize) -> bool {
        let record = &self.records[position];
        let is_code = |text: &str| !is_value(text) && text.chars().all(|c| c.is_ascii_hexdigit() || !c.is_alphabetic());
        record.texts().enumerate().filter(|(_, name)| !name.is_empty()).any(|(field, name)| {
            let rows = self.records[position + 1..].iter().filter(|row| row.text != record.text);
            let below = Vec::from_iter(rows.map(|row| row.field(field).text.trim()).filter(|text| !text.is_empty()));
            let is_alike = |text: &&str| shape(text) == shape(name) || is_code(text) && is_code(name);
            below.contains(&name) || shape(name).is_some() && !below.is_empty() && below.iter().all(is_alike)
        })
    }
}

/// `AB-12` and `C-345` have the same shape, and so have `t` and `f`. A word has none.
fn shape(text: &str) -> Option<Vec<char>> {
    let class = |it: char| if it.is_alphabetic() { 'a' } else { it.to_digit(10).map_or(it, |_| '9') };
    let mut shape = Vec::from_iter(text.chars().map(class));
    shape.dedup();
    let is_truth = ["t", "f", "y", "n", "yes", "no"].iter().any(|word| word.eq_ignore_ascii_case(text));
    (is_truth || shape.contains(&'9')).then_some(shape)
}

fn is_data(text: &str) -> bool {
    let is_address = text.contains("://") || text.split_once('@').is_some_and(|(_, domain)| domain.contains('.'));
    is_value(text) || other_type(text).is_some() || is_address || text.starts_with(['{', '\\'])
}

/// The sample in which most records have the same number of fields.
fn most_regular(mut samples: Vec<Sample>, table: &Table) -> Result<Sample> {
    let score = |sample: &Sample| match sample.usual {
        (1, _) => (0, false, sample.failure.is_none()),
        (fields, count) => (count, fields == table.columns.len(), sample.failure.is_none()),
    };
    samples.sort_by_key(|sample| Reverse(score(sample)));
    if let [first, second, ..] = &samples[..]
        && score(first) == score(second)
        && first.usual.0 > 1
    {
        let [a, b] = [first, second].map(|sample| char::from(sample.dialect.delimiter));
        return Err(refusal(format!("both {a:?} and {b:?} could be the separator"), "Give --delimiter."));
    }
    Ok(samples.swap_remove(0))
}

/// Whether the text is a number or a date, and so hardly a column's name.
pub fn is_value(text: &str) -> bool {
    [Mark::Point, Mark::Comma].into_iter().any(|mark| number::read(text, mark).is_some())
        || Parts::split(text).is_some()
}
