//! Stops where a spreadsheet's file and a database's export have the same bytes for different rows, and nothing shows which it is.

use super::{
    Input, at_line,
    columns::Column,
    convert::is_null,
    layout::Layout,
    profile::Profile,
    record::{Field, Record, Syntax},
    table::Kind,
};
use crate::{
    Result,
    cli::{formula, pg::copy_text},
};

/// What a field may be.
#[derive(Clone, Copy)]
enum Sign {
    NullMark,
    Empty,
    Quoted,
    Escape,
    /// A backslash that COPY's text format never has.
    Backslash,
    GuardedFormula,
}

/// The first line in which a column has each [`Sign`].
pub type Signs = [Option<u64>; 6];

pub fn observe(field: Field, line: u64, signs: &mut Signs) {
    let sign = match (field.text, field.syntax) {
        ("\\N", Syntax::Bare) => Some(Sign::NullMark),
        ("", Syntax::Bare) => Some(Sign::Empty),
        (text, _) if formula::unguarded(text).len() < text.len() => Some(Sign::GuardedFormula),
        (text, _) if !text.contains('\\') => None,
        (text, _) => Some(if copy_text::has_only_escapes(text) { Sign::Escape } else { Sign::Backslash }),
    };
    for sign in sign.into_iter().chain((field.syntax == Syntax::Quoted).then_some(Sign::Quoted)) {
        signs[sign as usize].get_or_insert(line);
    }
}

/// Needs the types of the columns. `left_out` are the rows that a spreadsheet's file would not mean.
pub fn check(
    input: Input,
    layout: &Layout,
    columns: &[Column],
    profiles: &[Profile],
    left_out: &[Record],
) -> Result<()> {
    let Input { table, options, .. } = input;
    let Some(dialect) = layout.dialect.filter(|_| !options.is_export() && !options.tidy) else { return Ok(()) };
    let first = |sign: Sign, is_text: bool| {
        let all = columns.iter().zip(profiles).filter(|(column, _)| (column.kind == Some(Kind::Text)) == is_text);
        all.filter_map(|(_, profile)| profile.signs[sign as usize]).min()
    };
    let any = |sign| first(sign, true).or(first(sign, false));
    let (has_tabs, has_marks) = (dialect.delimiter == b'\t', any(Sign::NullMark).is_some());
    let is_like_copy = has_marks || (has_tabs || layout.names.len() == 1) && !layout.is_sheet;
    // The numbers of a new table may have been exported from a text column, which can be empty.
    let empty_number = first(Sign::Empty, false).filter(|_| table.exists);
    let is_other = any(Sign::Backslash).or(empty_number).is_some() || options.format.is_some();
    // Nearly every spreadsheet has a header and an empty cell.
    let plain = any(Sign::Empty).or(any(Sign::Quoted)).filter(|_| has_marks || !layout.has_header);
    let escape = any(Sign::Escape).filter(|_| is_like_copy || !layout.has_header);
    let copy_text = plain.filter(|_| is_like_copy).or(escape);
    let is_mark_known = has_tabs || first(Sign::NullMark, false).is_some() || options.null.iter().any(|it| it == "\\N");
    let required = [table.key(columns, options), table.required.clone()].concat();
    let fits = |row: &Record, column: &Column| match is_null(row.field(column.field), options) {
        true => !required.contains(&column.name),
        false => column.kind == Some(Kind::Text),
    };
    let is_row = |row: &&Record| row.fields.len() == layout.names.len() && columns.iter().all(|it| fits(row, it));
    let row = left_out.iter().find(is_row).filter(|_| !layout.is_sheet).map(|row| row.line);
    let export = if has_tabs { "copy-text" } else { "copy-csv" };
    for (line, doubt, format) in [
        (copy_text.filter(|_| !is_other), "the file could be in COPY's text format", "copy-text"),
        (any(Sign::GuardedFormula), "the apostrophe could be one that distdb puts before a formula", "distdb-csv"),
        (first(Sign::NullMark, true).filter(|_| !is_mark_known), "\\N could be an exported text", "copy-csv"),
        (row, "this blank or header-like row could be a row that a database has exported", export),
    ] {
        let Some(line) = line else { continue };
        let other = "give --tidy for a spreadsheet's file, or the --format of the program that exported it";
        return Err(at_line(line, doubt, format!("If so, give --format {format}. If not, {other}.")));
    }
    Ok(())
}
