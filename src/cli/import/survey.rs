//! The pass before the load: checks the shape of every row, and settles each column's conventions and type.

use super::{
    Input, Notes, at_line,
    columns::{self, Column},
    convert::{Convention, Conventions, is_null},
    export,
    header::is_value,
    layout::Layout,
    number::Mark,
    options::{Options, Totals},
    profile::Profile,
    quotes::QuoteCheck,
    record::{Record, Syntax},
    refusal, shown,
    table::Kind,
};
use crate::Result;

/// Labels of a row of totals, as [`columns::key`] reduces them.
const TOTAL_LABELS: &str =
    "total totals grandtotal sum summe gesamt gesamtergebnis totale totaal totalgénéral итого 合計 合计";

/// Returns the number of rows to load. A row of totals that is left out comes after them.
pub fn run(input: Input, layout: &Layout, columns: &mut [Column], notes: &mut Notes) -> Result<u64> {
    let Input { source, options, .. } = input;
    let mut profiles: Vec<Profile> = columns.iter().map(|_| Profile::default()).collect();
    let extra = columns::extra_fields(layout, columns, options);
    let observe = |record: &Record, profiles: &mut [Profile]| {
        if let Err(error) = layout.check_shape(record) {
            return if options.rejects.is_some() { Ok(()) } else { Err(error) };
        }
        check_keys(record, layout, columns, &extra)?;
        for (column, profile) in columns.iter().zip(profiles) {
            let field = record.field(column.field);
            export::observe(field, record.line, &mut profile.signs);
            if !is_null(field, options) {
                profile.observe(field, record.line, column.kind);
            }
        }
        Ok(())
    };
    // Each row is held back until the next one shows that it is not the last.
    let (mut rows, mut count) = (layout.rows(source, "checking"), 0);
    let (mut last, mut next) = (Record::default(), Record::default());
    let mut quotes = QuoteCheck::new(layout, options);
    while rows.next(&mut next)? {
        if count > 0 {
            observe(&last, &mut profiles)?;
        }
        quotes.as_mut().map_or(Ok(()), |quotes| quotes.observe(&next, rows.text()))?;
        std::mem::swap(&mut last, &mut next);
        count += 1;
    }
    let may_have_footer = count > 1 && layout.dialect.is_some() && !options.is_export();
    let is_row_count = last.text.starts_with('(') && [" row)", " rows)"].iter().any(|it| last.text.ends_with(it));
    if may_have_footer && is_row_count && layout.names.len() == 1 {
        let hint = "If so, export the rows again with --csv. If it is a row, give --format copy-csv.";
        return Err(at_line(last.line, "this could be the end of a table that psql or the shell has printed", hint));
    } else if may_have_footer && is_total(&last, columns, &profiles, options)? {
        notes.push(format!("left out the totals in line {} (see --totals)", last.line));
        count -= 1;
    } else if count > 0 {
        observe(&last, &mut profiles)?;
    }
    if let Some(row) = rows.left_out.iter().find(|row| row.fields.len() >= layout.names.len()) {
        notes.push(format!("left out rows that are blank or belong to the header, such as line {}", row.line));
    }
    for (column, profile) in columns.iter().zip(&mut profiles).filter(|_| options.decimal.is_none()) {
        let decision = profile.settle_commas(layout.suggests_decimal_point());
        notes.extend(decision.map(|decision| format!("the column {} {decision}", column.name)));
    }
    settle(input, layout, columns, &profiles, notes)?;
    export::check(input, layout, columns, &profiles, &rows.left_out)?;
    quotes.map_or(Ok(()), |quotes| quotes.finish(&rows.header, columns, notes))?;
    Ok(count)
}

/// A JSON object with one key too many and one too few may well have a misspelt one.
fn check_keys(record: &Record, layout: &Layout, columns: &[Column], extra: &[usize]) -> Result<()> {
    let has = |field: usize| record.field(field).syntax != Syntax::Missing;
    let Some(key) = extra.iter().find(|field| has(**field)).map(|field| &layout.names[*field]) else { return Ok(()) };
    columns.iter().find(|column| column.field < layout.names.len() && !has(column.field)).map_or(Ok(()), |column| {
        let message = format!("the table has no column for {}, and the object no key for {}", shown(key), column.name);
        Err(record.place().locate(&refusal(message, format!("Correct it, or leave it out with --map '{key}='.")), None))
    })
}

pub fn is_total_label(text: &str) -> bool {
    TOTAL_LABELS.split(' ').any(|known| known == columns::key(text))
}

/// Whether the last row is to be left out: it has a label such as "Total", and otherwise only numbers.
fn is_total(record: &Record, columns: &[Column], profiles: &[Profile], options: &Options) -> Result<bool> {
    let mut filled = record.texts().enumerate().filter(|(_, text)| !text.is_empty());
    let Some((field, label)) = filled.next() else { return Ok(false) };
    if !is_total_label(label) || record.filled() < 2 || !filled.all(|(_, text)| is_value(text)) {
        return Ok(false);
    }
    let column = columns.iter().zip(profiles).find(|(column, _)| column.field == field);
    let could_be_data = column.is_none_or(|(column, profile)| column.kind.unwrap_or(profile.kind()) == Kind::Text);
    match options.totals {
        None if could_be_data => {
            Err(at_line(record.line, "the last row could be data or totals", "Give --totals skip or --totals keep."))
        }
        choice => Ok(choice != Some(Totals::Keep)),
    }
}

/// A flag decides; else the column's own values. Other columns count only if they agree, and with further evidence: dates with
/// the same separator, or a format that goes with their decimal point.
fn settle(
    input: Input,
    layout: &Layout,
    columns: &mut [Column],
    profiles: &[Profile],
    notes: &mut Notes,
) -> Result<()> {
    let typed = columns.iter().zip(profiles).filter(|(column, it)| column.kind.unwrap_or(it.kind()) != Kind::Text);
    let typed = Vec::from_iter(typed.map(|(_, profile)| profile));
    let file_mark = unanimous(typed.iter().filter_map(|profile| profile.mark.as_ref()));
    let of_format = layout.suggests_decimal_point().then_some(Mark::Point);
    let usual_mark = file_mark.as_ref().map(|mark| mark.choice).or(of_format);
    let file_mark = file_mark.filter(|mark| Some(mark.choice) == of_format);
    let given_mark = input.options.decimal.map(|choice| Convention { choice, reason: "--decimal says".into() });
    let given_order = input.options.date_order.map(|choice| Convention { choice, reason: "--date-order says".into() });
    for (column, profile) in columns.iter_mut().zip(profiles) {
        let alike = typed.iter().filter(|other| other.has_periods == profile.has_periods);
        let file_order = unanimous(alike.filter_map(|other| other.order.as_ref()));
        let mark = given_mark.as_ref().or(profile.mark.as_ref()).or(file_mark.as_ref()).cloned();
        let order = given_order.as_ref().or(profile.order.as_ref()).or(file_order.as_ref()).cloned();
        if column.kind.is_none() {
            let ((kind, type_name), name) = (profile.data_type(mark.as_ref().map(|mark| mark.choice)), &column.name);
            if let Some(value) = profile.doubtful_integer().filter(|_| kind == Kind::Integer && given_mark.is_none()) {
                let hint = format!("Give --type {name}=bigint or --type {name}=text.");
                return Err(refusal(format!("{value} could be a number, or a list or code"), hint));
            }
            notes.extend(profile.outlier().map(|value| format!("the column {name} is text because of {value}")));
            (column.kind, column.type_name) = (Some(kind), type_name.into());
        }
        column.conventions = Conventions { mark, order, usual_mark };
    }
    Ok(())
}

fn unanimous<'a, T: Clone + PartialEq + 'a>(mut all: impl Iterator<Item = &'a Convention<T>>) -> Option<Convention<T>> {
    let first = all.next()?;
    all.all(|other| other.choice == first.choice).then(|| first.clone())
}
