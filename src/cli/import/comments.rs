//! Tells comments at the start of a delimited file from a header that starts with `#`, as NumPy writes it.

use super::{
    Notes, at_line, columns,
    convert::is_missing_word,
    header::{Sample, is_value},
    options::Options,
    source::Source,
    table::Table,
};
use crate::Result;

/// A sample, and the position of the header in it.
type Choice = (Sample, Option<usize>);

/// Finds the header below the comments, or in the last of them. `choose` samples the file from a line on. `None` if there are no
/// comments, or if they may be rows.
pub fn header_after(
    source: &Source,
    first_line: u64,
    choose: &dyn Fn(u64) -> Result<Choice>,
    table: &Table,
    options: &Options,
    notes: &mut Notes,
) -> Result<Option<Choice>> {
    let (mut lines, mut line, mut last, mut is_prose) = (source.lines("reading"), String::new(), None, true);
    while !options.no_header && lines.next(&mut line)? {
        if lines.number < first_line || line.trim().is_empty() {
            continue;
        }
        let Some(text) = comment(&line) else { break };
        // `#ff0000` and `#17` may be values.
        is_prose &= last.as_ref().is_none_or(|(_, text): &(u64, String)| !text.starts_with(char::is_alphanumeric));
        last = Some((lines.number, text.to_owned()));
    }
    let Some((number, text)) = last else { return Ok(None) };
    if let Ok((sample, Some(position))) = choose(number + 1)
        && !sample.records[position].texts().any(is_value)
    {
        let header = &sample.records[position];
        let fields = text.split(char::from(sample.dialect.delimiter)).count();
        if fields < header.extent() || fields > header.fields.len() || is_evident_header(&sample, position, table) {
            return Ok(Some((sample, Some(position))));
        }
        if !options.header {
            let message = format!(
                "cannot tell whether this is the header, or a comment above the header in line {}",
                header.line
            );
            let hint =
                format!("Give --header if it is the header, or --skip-lines {first_line}-{number} if it is a comment.");
            return Err(at_line(number, message, hint));
        }
    }
    let found = choose(number).ok().filter(|(_, header)| is_prose && *header == Some(0));
    if found.is_some() && !table.exists() {
        notes.push(format!("read line {number} as the header, although it starts like a comment (see --skip-lines)"));
    }
    Ok(found)
}

/// The text after the comment sign. A lone `#` before a separator is the name of a column.
fn comment(line: &str) -> Option<&str> {
    let text = ["#", "//", "--"].into_iter().find_map(|sign| line.trim_start().strip_prefix(sign))?;
    (!text.trim_start_matches(' ').starts_with([',', ';', '\t', '|'])).then_some(text)
}

/// Whether a field names a column of the table, or is a word above nothing but numbers and dates.
fn is_evident_header(sample: &Sample, position: usize, table: &Table) -> bool {
    let is_filled = |text: &&str| !text.is_empty() && *text != "\\N" && !is_missing_word(text);
    sample.records[position].texts().enumerate().filter(|(_, name)| is_filled(name)).any(|(field, name)| {
        let below = sample.records[position + 1..].iter().map(|record| record.field(field).text.trim());
        let below: Vec<&str> = below.filter(is_filled).collect();
        columns::find(table.columns().iter().map(|(name, _)| name.as_str()), name).is_some()
            || !below.is_empty() && below.into_iter().all(is_value)
    })
}
