//! Tells comments at the start of a delimited file from a header that starts with `#`, as NumPy writes it.

use super::{
    Input, Notes, at_line, columns,
    convert::is_missing_word,
    header::{Sample, is_value},
    number::is_special,
    source::Source,
    table::Table,
};
use crate::{Error, Result};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// A sample, and the position of the header in it.
type Choice = (Sample, Option<usize>);

/// Finds the header below the comments, or in the last of them. `None` if there are no comments, or if they may be rows.
pub fn header_after(input: Input, first_line: u64, announced: Option<u8>, notes: &mut Notes) -> Result<Option<Choice>> {
    let (Input { source, table, options }, choose) = (input, |line| Sample::choose(input, line, announced));
    let (mut lines, mut line, mut last, mut is_prose) = (source.lines("reading"), String::new(), None::<Comment>, true);
    while !options.no_header && !options.is_export() && lines.next(&mut line)? {
        if lines.number < first_line || line.trim().is_empty() {
            continue;
        }
        let is_in_table = last.as_ref().is_some_and(Comment::is_like_a_record);
        let Some(comment) = Comment::read(&line, lines.number).filter(|_| !is_in_table) else { break };
        is_prose &= last.as_ref().is_none_or(|last| !last.may_start_with_a_field());
        last = Some(comment);
    }
    let Some(comment) = last else { return Ok(None) };
    let number = comment.line;
    if let Ok((sample, Some(position))) = choose(number + 1)
        && !sample.records[position].texts().any(is_value)
    {
        match comment.is_header(&sample, position, &line, table) {
            Some(false) => return Ok(Some((sample, Some(position)))),
            None if !options.header => return Err(unclear(first_line, number, sample.records[position].line)),
            _ => {}
        }
    }
    let found = choose(number).ok().filter(|(_, header)| is_prose && *header == Some(0));
    if found.is_some() && !table.exists {
        notes.push(format!("read line {number} as the header, although it starts like a comment (see --skip-lines)"));
    }
    Ok(found)
}

/// Stops if the header of a new table is written like a title or comment, and the record below it like a header.
pub fn check_header(source: &Source, first_line: u64, sample: &Sample, position: usize) -> Result<()> {
    let [header, next, third, ..] = &sample.records[position..] else { return Ok(()) };
    if next.texts().any(is_value) || next.texts().eq(header.texts()) || !is_above_values(sample, position + 1) {
        return Ok(());
    }
    let (mut lines, mut texts) = (source.lines("reading"), [String::new(), String::new()]);
    for (record, text) in [header, next].into_iter().zip(&mut texts) {
        while lines.number < record.line && lines.next(text)? {}
    }
    let is_set_apart = next.line > header.line + 1 && third.line == next.line + 1 && !header.text.contains('\n');
    let has_sign = header.field(0).text.starts_with(['#', '%', ';', '/', '!']);
    if is_set_apart || has_sign || has_prose_comma(&texts[0], &texts[1]) {
        return Err(unclear(first_line, header.line, next.line));
    }
    Ok(())
}

fn unclear(first_line: u64, line: u64, next: u64) -> Error {
    let message = format!("cannot tell whether this is the header, or a comment above the header in line {next}");
    let hint = format!("Give --header if it is the header, or --skip-lines {first_line}-{line} if it is a comment.");
    at_line(line, message, hint)
}

/// A line that starts with a comment sign.
struct Comment {
    line: u64,
    /// What follows the sign.
    text: String,
}

impl Comment {
    /// A lone `#` before a separator is the name of a column.
    fn read(text: &str, line: u64) -> Option<Comment> {
        let text = ["#", "//", "--"].into_iter().find_map(|sign| text.trim_start().strip_prefix(sign))?;
        (!text.trim_start_matches(' ').starts_with(SEPARATORS)).then(|| Comment { line, text: text.into() })
    }

    /// `#id`, `#ff0000` and `# of items` may be names or values.
    fn may_start_with_a_field(&self) -> bool {
        self.text.starts_with(char::is_alphanumeric) || self.text.starts_with(" of ")
    }

    fn is_like_a_record(&self) -> bool {
        self.may_start_with_a_field() && self.text.contains(SEPARATORS) && !has_prose_comma(&self.text, "")
    }

    /// Whether this line is the header rather than the sample's record at `position`. `None` if either may be.
    fn is_header(&self, sample: &Sample, position: usize, next_line: &str, table: &Table) -> Option<bool> {
        let (rival, mut is_quoted) = (&sample.records[position], false);
        let fields = self.text.split(|character: char| {
            is_quoted ^= character == '"';
            character == char::from(sample.dialect.delimiter) && !is_quoted
        });
        let fields: Vec<&str> = fields.map(str::trim).collect();
        let filled = fields.iter().filter(|field| !field.is_empty()).count();
        let fits = fields.len() == sample.usual.0 || fields.len() >= rival.extent() && filled <= rival.fields.len();
        if !fits || 2 * filled <= rival.extent() {
            return Some(false);
        }
        let is_column =
            |name: &&str| columns::find(table.columns.iter().map(|(name, _)| name.as_str()), name).is_some();
        let (named, named_by_rival) =
            (fields.iter().copied().filter(is_column).count(), rival.texts().filter(is_column).count());
        if named + named_by_rival > 0 {
            return Some(named > named_by_rival);
        }
        if !is_above_values(sample, position) {
            return self.is_like_a_record().then_some(true);
        }
        // The rival may also be a row with a word such as "unknown" in a column of numbers.
        let is_phrase = !self.may_start_with_a_field() && (filled == 1 || self.text.trim().contains(' '));
        (is_phrase || has_prose_comma(&self.text, next_line)).then_some(false)
    }
}

/// Whether the line has a space after a comma outside quotes, unlike the next one.
fn has_prose_comma(line: &str, next: &str) -> bool {
    let has_one = |line: &str| line.split('"').step_by(2).any(|part| part.contains(", "));
    has_one(line) && !has_one(next)
}

/// Whether a field of the record is a word above nothing but numbers and dates.
pub fn is_above_values(sample: &Sample, position: usize) -> bool {
    let is_filled = |text: &&str| !text.is_empty() && *text != "\\N" && !is_missing_word(text) && !is_special(text);
    let fields = sample.records[position].texts().enumerate();
    fields.filter(|(_, name)| is_filled(name) && name.contains(char::is_alphabetic)).any(|(field, _)| {
        let below = sample.records[position + 1..].iter().map(|record| record.field(field).text.trim());
        let below: Vec<&str> = below.filter(is_filled).collect();
        !below.is_empty() && below.into_iter().all(is_value)
    })
}
