//! Rewrites one value of the file in the syntax that the node reads.

use super::{
    Notes, counted,
    date::{self, Order, Parts},
    json,
    number::{self, Mark},
    options::{Epoch, Format, Options},
    record::{Field, Syntax},
    refusal, shown,
    table::Kind,
};
use crate::{Error, Result, base::sqlstate::SqlState, cli::formula};
use std::borrow::Cow;

/// What people write for "no value". In a text column these are text.
const MISSING_WORDS: [&str; 8] = ["n/a", "na", "#n/a", "null", "none", "-", "\u{2013}", "\u{2014}"];
const VALUE_HINT: &str = "Correct the value, read it as NULL with --null, or leave the line out with --skip-lines.";

/// A way of writing, with the flag or value that it is known from.
#[derive(Clone)]
pub struct Convention<T> {
    pub choice: T,
    pub reason: String,
}

impl<T> Convention<T> {
    /// The error for a value that is written in another way. Unless a flag has decided, the other value may be the wrong one.
    fn contradicted(&self, text: &str, what: &str) -> Error {
        let cause = format!("has another {what} than {}", self.reason);
        if self.reason.starts_with("--") {
            invalid(text, &cause)
        } else {
            refusal(format!("{} {cause}", shown(text)), VALUE_HINT)
        }
    }
}

/// How one column writes numbers and dates. `None` if nothing shows it.
#[derive(Clone, Default)]
pub struct Conventions {
    pub mark: Option<Convention<Mark>>,
    pub order: Option<Convention<Order>>,
    /// The decimal mark of the other columns, or else of the format.
    pub usual_mark: Option<Mark>,
}

/// Whether the field is NULL in a column of any type.
pub fn is_null(field: Field, options: &Options) -> bool {
    match field.syntax {
        Syntax::Missing | Syntax::Null => true,
        Syntax::Bare if field.text.is_empty() || field.text == "\\N" && !options.is_export() => true,
        _ => options.null.iter().any(|null| null == field.text),
    }
}

pub fn is_missing_word(text: &str) -> bool {
    MISSING_WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Converts values, and counts the liberties that it takes.
pub struct Converter<'a> {
    options: &'a Options,
    missing_words: u64,
    serial_dates: u64,
}

impl<'a> Converter<'a> {
    pub fn new(options: &'a Options) -> Converter<'a> {
        Converter { options, missing_words: 0, serial_dates: 0 }
    }

    /// What the user should know about the values converted so far.
    pub fn notes(&self) -> Notes {
        let mut notes = Notes::new();
        if self.missing_words > 0 {
            notes.push(format!("read {} such as n/a as NULL", counted(self.missing_words, "value")));
        }
        if self.serial_dates > 0 {
            let numbers = counted(self.serial_dates, "number");
            notes.push(format!("read {numbers} as spreadsheet dates of the 1900 system (see --serial-dates)"));
        }
        notes
    }

    /// `None` is NULL. Values that need no rewriting are left for the node to check.
    pub fn convert<'f>(&mut self, field: Field<'f>, kind: Kind, ways: &Conventions) -> Result<Option<Cow<'f, str>>> {
        let text = field.text.trim();
        Ok(Some(match (kind, field.syntax) {
            _ if is_null(field, self.options) => return Ok(None),
            // pandas writes NaN for a missing value of any type.
            (_, Syntax::JsonValue) if kind != Kind::Number && number::is_special(text) => {
                let hint = format!("Give --null {text} to read it as NULL.");
                return Err(invalid(text, "fits only a numeric or floating-point column").with_hint(hint));
            }
            (Kind::Text, _) if self.options.format == Some(Format::DistdbCsv) => formula::unguarded(field.text).into(),
            (Kind::Text, _) => field.text.into(),
            (Kind::Json, Syntax::JsonString) => serde_json::Value::from(field.text).to_string().into(),
            _ if text.is_empty() => return Ok(None),
            (Kind::Json, _) => field.text.into(),
            _ if is_missing_word(text) => {
                self.missing_words += 1;
                return Ok(None);
            }
            (Kind::Integer | Kind::Number, _) if number::is_digits(text) => text.into(),
            (Kind::Number, Syntax::JsonValue) => text.into(),
            (Kind::Number, _) if number::is_special(text) => text.into(),
            (Kind::Number, _) => read_number(text, kind, ways)?.into(),
            (Kind::Integer, syntax) => {
                let number = if syntax == Syntax::JsonValue { text.into() } else { read_number(text, kind, ways)? };
                number::integer(&number).map_err(|cause| invalid(text, cause))?.into()
            }
            (Kind::Date, _) => self.read_date(text, ways)?,
            (Kind::Array, _) if text.starts_with('[') => json::array_literal(text, 0).map_or(text.into(), Cow::Owned),
            (Kind::Array | Kind::Other, _) => text.into(),
        }))
    }

    fn read_date<'f>(&mut self, text: &'f str, ways: &Conventions) -> Result<Cow<'f, str>> {
        let Some(parts) = Parts::split(text) else { return self.read_serial(text) };
        let mut evident = parts.evident_order();
        if text.split_once('-').is_some_and(|(year, _)| year.len() >= 4 && number::is_digits(year)) {
            return Ok(text.into());
        }
        let years_from = self.options.years_from;
        if parts.has_short_year() {
            // Any of the three numbers could be the year, so other values prove nothing.
            evident =
                self.options.date_order.filter(|order| *order == Order::Ymd).or(evident).or(self.options.date_order);
            if years_from.is_none() || evident.is_none() {
                let hint =
                    "Give the first of the hundred years and the order, as in --years-from 1950 --date-order dmy.";
                return Err(refusal(format!("{} has a year of two digits", shown(text)), hint));
            }
        }
        let read = |order| parts.read(order, years_from.unwrap_or_default());
        let date = match (evident, &ways.order, read(Order::Dmy), read(Order::Mdy)) {
            (Some(order), ..) => read(order),
            (None, _, None, None) => None,
            (None, Some(order), ..) => {
                Some(read(order.choice).ok_or_else(|| order.contradicted(text, "order of day and month"))?)
            }
            (None, None, Some(first), Some(second)) if first != second && !parts.has_periods => {
                let message = format!("{} could be {first} or {second}", shown(text));
                return Err(refusal(
                    message,
                    "Give --date-order dmy for the first or --date-order mdy for the second.",
                ));
            }
            (None, None, first, second) => first.or(second),
        };
        Ok(format!("{} {}", date.ok_or_else(|| invalid(text, "is not a date"))?, parts.time).into())
    }

    /// Five digits are the years 1927 to 2173. Fewer could be a year, and eight are a date without separators.
    fn read_serial<'f>(&mut self, text: &'f str) -> Result<Cow<'f, str>> {
        let days = text.replace(',', ".").parse::<f64>().ok().filter(|days| days.is_finite());
        match (days, self.options.serial_dates) {
            // The node would take the first number for the month.
            (None, _) if text.split(' ').next().is_some_and(|word| word.contains('/')) => {
                Err(invalid(text, "is not a date"))
            }
            (None, _) => Ok(text.into()),
            (Some(_), _) if text.len() == 8 && number::is_digits(text) => Ok(text.into()),
            (Some(days), None) if !(1e4..1e5).contains(&days) => Err(refusal(
                format!("{} is a number, not a date", shown(text)),
                "If it is a spreadsheet's serial number, give --serial-dates 1900.",
            )),
            (Some(days), epoch) => {
                self.serial_dates += u64::from(epoch.is_none());
                let date = date::from_serial(days, epoch.unwrap_or(Epoch::Year1900));
                Ok(date.ok_or_else(|| invalid(text, "is out of range for a serial date"))?.into())
            }
        }
    }
}

fn read_number(text: &str, kind: Kind, ways: &Conventions) -> Result<String> {
    if let Some(number) = ways.mark.as_ref().and_then(|mark| number::read(text, mark.choice)) {
        return Ok(number);
    }
    match (number::read(text, Mark::Point), number::read(text, Mark::Comma), &ways.mark) {
        (None, None, _) => Err(invalid(text, "is not a number")),
        (_, _, Some(mark)) => Err(mark.contradicted(text, "decimal mark")),
        (Some(point), Some(comma), None) if point != comma => {
            // The column's type must agree with the usual mark: only an integer gets a thousand times larger.
            match (ways.usual_mark, text.contains(',') == (kind == Kind::Integer)) {
                (Some(Mark::Point), true) => return Ok(point),
                (Some(Mark::Comma), false) => return Ok(comma),
                _ => {}
            }
            let hint = "Give --decimal point for the first or --decimal comma for the second.";
            Err(refusal(format!("{} could be {point} or {comma}", shown(text)), hint))
        }
        (Some(number), ..) | (None, Some(number), _) => Ok(number),
    }
}

/// The state of an error in a value itself. Other errors are doubts about how to read the file, and stop any import.
pub const BAD_VALUE: SqlState = SqlState::INVALID_TEXT_REPRESENTATION;

fn invalid(text: &str, cause: &str) -> Error {
    Error::new(BAD_VALUE, format!("{} {cause}", shown(text))).with_hint(VALUE_HINT)
}
