//! The pass before the load: checks the shape of every row, and settles each column's conventions and type.

use super::{
    Notes, at_line,
    columns::{self, Column},
    convert::{Convention, Conventions, is_null},
    counted,
    header::is_value,
    layout::Layout,
    number::Mark,
    options::{Options, Totals},
    profile::Profile,
    quotes::QuoteCheck,
    record::Record,
    source::Source,
    table::Kind,
};
use crate::Result;

/// Labels of a row of totals, as [`columns::key`] reduces them.
const TOTAL_LABELS: &str =
    "total totals grandtotal sum summe gesamt gesamtergebnis totale totaal totalgénéral итого 合計 合计";

/// Returns the number of rows to load. A row of totals that is left out comes after them.
pub fn run(
    source: &Source,
    layout: &Layout,
    columns: &mut [Column],
    options: &Options,
    notes: &mut Notes,
) -> Result<u64> {
    let mut profiles: Vec<Profile> = columns.iter().map(|_| Profile::default()).collect();
    let observe = |record: &Record, profiles: &mut [Profile]| {
        if let Err(error) = layout.check_shape(record) {
            return if options.rejects.is_some() { Ok(()) } else { Err(error) };
        }
        for (column, profile) in columns.iter().zip(profiles) {
            let field = record.field(column.field);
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
    if count > 1 && layout.is_delimited() && is_total(&last, columns, &profiles, options)? {
        notes.push(format!("left out the totals in line {} (see --totals)", last.line));
        count -= 1;
    } else if count > 0 {
        observe(&last, &mut profiles)?;
    }
    if rows.repeated_headers > 0 {
        notes.push(format!("left out {} of the header", counted(rows.repeated_headers, "repetition")));
    }
    for (column, profile) in columns.iter().zip(&mut profiles).filter(|_| options.decimal.is_none()) {
        let decision = profile.settle_commas(layout.suggests_decimal_point());
        notes.extend(decision.map(|decision| format!("the column {} {decision}", column.name)));
    }
    settle(columns, &profiles, layout, options, notes);
    quotes.map_or(Ok(()), |quotes| quotes.finish(&rows.header, columns, notes))?;
    Ok(count)
}

/// Whether the last row is to be left out: it has a label such as "Total", and otherwise only numbers.
fn is_total(record: &Record, columns: &[Column], profiles: &[Profile], options: &Options) -> Result<bool> {
    let mut filled = record.texts().enumerate().filter(|(_, text)| !text.is_empty());
    let Some((field, label)) = filled.next() else { return Ok(false) };
    let key = columns::key(label);
    if !TOTAL_LABELS.split(' ').any(|known| known == key)
        || record.filled() < 2
        || !filled.all(|(_, text)| is_value(text))
    {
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

/// A flag decides; else the column's own values; else those of the other columns, if they agree.
fn settle(columns: &mut [Column], profiles: &[Profile], layout: &Layout, options: &Options, notes: &mut Notes) {
    let typed = || {
        let is_typed = |(column, profile): &(&Column, &Profile)| column.kind.unwrap_or(profile.kind()) != Kind::Text;
        columns.iter().zip(profiles).filter(is_typed).map(|(_, profile)| profile)
    };
    let file_mark = unanimous(typed().filter_map(|profile| profile.mark.as_ref()));
    let file_order = unanimous(typed().filter_map(|profile| profile.order.as_ref()));
    let given_mark = options.decimal.map(|choice| Convention { choice, reason: "--decimal says".into() });
    let given_order = options.date_order.map(|choice| Convention { choice, reason: "--date-order says".into() });
    for (column, profile) in columns.iter_mut().zip(profiles) {
        let mark = given_mark.as_ref().or(profile.mark.as_ref()).or(file_mark.as_ref()).cloned();
        let order = given_order.as_ref().or(profile.order.as_ref()).or(file_order.as_ref()).cloned();
        if column.kind.is_none() {
            let (kind, type_name) = profile.data_type(mark.as_ref().map_or(Mark::Point, |mark| mark.choice));
            (column.kind, column.type_name) = (Some(kind), type_name.into());
            notes.extend(
                profile.outlier().map(|value| format!("the column {} is text because of {value}", column.name)),
            );
        }
        column.conventions = Conventions { mark, order, suggests_point: layout.suggests_decimal_point() };
    }
}

fn unanimous<'a, T: Clone + PartialEq + 'a>(mut all: impl Iterator<Item = &'a Convention<T>>) -> Option<Convention<T>> {
    let first = all.next()?;
    all.all(|other| other.choice == first.choice).then(|| first.clone())
}
