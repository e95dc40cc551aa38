//! What the values of one column show: their decimal mark, their order of day and month, and the type that holds them all.

use super::{
    convert::{Convention, is_missing_word},
    date::{self, Order, Parts},
    number::{self, Mark},
    record::{Field, Syntax},
    shown,
    table::Kind,
};
use uuid::{Uuid, fmt::Hyphenated};

#[derive(Default)]
pub struct Profile {
    /// From the first value that has only one reading.
    pub mark: Option<Convention<Mark>>,
    pub order: Option<Convention<Order>>,
    /// Whether periods separate the parts of its dates.
    pub has_periods: bool,
    pub signs: super::export::Signs,
    /// Values, without those that mean "no value".
    values: u64,
    numbers: u64,
    dates: u64,
    /// The first [`other_type`], and how many values have it.
    other: Option<&'static str>,
    others: u64,
    /// The first number that could also be a list, such as `1,2`.
    list: Option<String>,
    /// The first one that could also be a list or a code if the column has no fractions: `100,200` or `555.123.456`.
    grouped: Option<String>,
    /// Whether a number with a comma is hardly a list, such as `1.234,5` or `3,05`.
    has_formatted_number: bool,
    has_json: bool,
    /// Whether some number is no `bigint`, with a decimal point and with a decimal comma.
    is_fractional: [bool; 2],
    has_time: bool,
    has_zone: bool,
    /// The first value that is neither a number nor a date, with its line.
    first_text: Option<String>,
}

impl Profile {
    /// Takes a value that is not NULL. `kind` is `None` while the type is to be inferred.
    pub fn observe(&mut self, field: Field, line: u64, kind: Option<Kind>) {
        let text = field.text.trim();
        match kind {
            Some(Kind::Integer | Kind::Number) if self.mark.is_none() => self.observe_mark(field, line),
            Some(Kind::Date) if self.order.is_none() => drop(self.observe_date(text, line)),
            Some(_) => {}
            None if text.is_empty() || is_missing_word(text) => {}
            None if field.syntax != Syntax::JsonString && number::is_special(text) => self.is_fractional = [true; 2],
            None => self.classify(field, line),
        }
    }

    fn classify(&mut self, field: Field, line: u64) {
        let text = field.text.trim();
        self.values += 1;
        self.has_json |= field.syntax == Syntax::JsonValue && text.starts_with(['{', '[']);
        if field.syntax != Syntax::JsonString && self.observe_number(field, line) {
            self.numbers += 1;
        } else if !is_list(text) && self.observe_date(text, line) {
            self.dates += 1;
        } else if other_type(text).is_some_and(|name| *self.other.get_or_insert(name) == name) {
            self.others += 1;
        } else if self.first_text.is_none() {
            self.first_text = Some(place(text, line));
        }
    }

    fn observe_mark(&mut self, field: Field, line: u64) {
        let text = field.text.trim();
        if self.mark.is_some() || field.syntax == Syntax::JsonValue || number::is_digits(text) {
            return;
        }
        let choice = match [Mark::Point, Mark::Comma].map(|mark| number::read(text, mark).is_some()) {
            [true, false] => Mark::Point,
            [false, true] => Mark::Comma,
            _ => return,
        };
        self.mark = Some(Convention { choice, reason: place(text, line) });
    }

    /// Returns whether the value is a number. Postal codes, phone numbers, IP addresses and codes such as 12E3 would be damaged
    /// as numbers.
    fn observe_number(&mut self, field: Field, line: u64) -> bool {
        let text = field.text.trim();
        let is_code = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'+', ..])
            || field.syntax != Syntax::JsonValue
                && text.split_once(['E', 'e']).is_some_and(|(a, b)| number::is_digits(a) && number::is_digits(b))
            || (text.contains(' ') || text.matches('.').count() == 3) && !text.contains(',');
        if is_code || text.len() <= 18 && number::is_digits(text) {
            return !is_code;
        }
        let marks = [Mark::Point, if field.syntax == Syntax::JsonValue { Mark::Point } else { Mark::Comma }];
        let readings = marks.map(|mark| number::read(text, mark));
        for (is_fractional, reading) in self.is_fractional.iter_mut().zip(&readings) {
            *is_fractional |= reading.as_ref().is_some_and(|number| number.parse::<i64>().is_err());
        }
        let is_number = readings.iter().any(Option::is_some);
        if is_number {
            self.observe_mark(field, line);
        }
        if is_number && text.contains(',') {
            let is_padded = text.split(',').skip(1).any(|part| part.len() > 1 && part.starts_with('0'));
            self.has_formatted_number |= is_padded || text.contains(['.', ' ', '\u{a0}', '\u{202f}']);
        }
        let has_groups = text.matches('.').count() > 1 || readings[0].is_some() && text.contains(',');
        if is_number && has_groups && text.len() >= "100,200".len() {
            self.grouped.get_or_insert_with(|| place(text, line));
        } else if is_number && readings[0].is_none() {
            self.list.get_or_insert_with(|| place(text, line));
        }
        is_number
    }

    /// Decides whether values such as `1,2` are numbers, and returns what to say about the column. They are not where the format
    /// goes with a decimal point.
    pub fn settle_commas(&mut self, suggests_point: bool) -> Option<String> {
        let value = self.list.clone().filter(|_| self.kind() == Kind::Number && !self.has_formatted_number)?;
        if !suggests_point {
            return Some(format!("has numbers with a decimal comma, such as {value} (see --type)"));
        }
        self.numbers = 0;
        Some(format!("is text, because {value} could be a list; give --decimal comma if it is a number"))
    }

    /// A value that may be no number, although it reads as a whole one.
    pub fn doubtful_integer(&self) -> Option<&str> {
        self.grouped.as_deref().filter(|_| !self.has_formatted_number)
    }

    /// Returns whether the value is a date, perhaps with a time.
    fn observe_date(&mut self, text: &str, line: u64) -> bool {
        let Some(parts) = Parts::split(text) else { return false };
        let is_valid = |order| parts.read(order, 2000).is_some();
        let choice = match (parts.evident_order(), is_valid(Order::Dmy), is_valid(Order::Mdy)) {
            (Some(order), ..) if is_valid(order) => None,
            (None, true, true) => None,
            (None, true, false) => Some(Order::Dmy),
            (None, false, true) => Some(Order::Mdy),
            _ => return false,
        };
        if self.order.is_none() && !parts.has_short_year() {
            self.order = choice.map(|choice| Convention { choice, reason: place(text, line) });
        }
        self.has_periods |= parts.has_periods;
        self.has_time |= !parts.time.is_empty();
        self.has_zone |= parts.time.contains(['Z', '+', '-', 'U', 'G']);
        let is_in_time = |character: char| character.is_ascii_digit() || ":.+- ZAPMapmUTCG".contains(character);
        parts.time.is_empty() || parts.time.contains(':') && parts.time.chars().all(is_in_time)
    }

    /// The kind of type that holds every value.
    pub fn kind(&self) -> Kind {
        match self.values {
            _ if self.has_json => Kind::Json,
            0 => Kind::Text,
            all if all == self.numbers => Kind::Number,
            all if all == self.dates => Kind::Date,
            all if all == self.others => Kind::Other,
            _ => Kind::Text,
        }
    }

    /// The exact type, which for numbers depends on the decimal mark.
    pub fn data_type(&self, mark: Option<Mark>) -> (Kind, &'static str) {
        let has_fraction = |with: Mark| self.is_fractional[with as usize] && mark.is_none_or(|mark| mark == with);
        match self.kind() {
            Kind::Number if has_fraction(Mark::Point) || has_fraction(Mark::Comma) => (Kind::Number, "numeric"),
            Kind::Number => (Kind::Integer, "bigint"),
            Kind::Date if self.has_zone => (Kind::Date, "timestamptz"),
            Kind::Date => (Kind::Date, if self.has_time { "timestamp" } else { "date" }),
            Kind::Json => (Kind::Json, "jsonb"),
            Kind::Other => (Kind::Other, self.other.unwrap_or_default()),
            _ => (Kind::Text, "text"),
        }
    }

    /// The value that makes a column text although most of it is numbers or dates.
    pub fn outlier(&self) -> Option<&str> {
        self.first_text.as_deref().filter(|_| !self.has_json && 2 * self.numbers.max(self.dates) > self.values)
    }
}

/// The type of a value that is no number, date or text.
pub fn other_type(text: &str) -> Option<&'static str> {
    match text {
        _ if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => Some("boolean"),
        _ if text.len() == Hyphenated::LENGTH && Uuid::try_parse(text).is_ok() => Some("uuid"),
        _ => date::is_time(text).then_some("time"),
    }
}

/// `13,4,1999` would also read as a date.
fn is_list(text: &str) -> bool {
    text.contains(',') && text.split([',', ' ']).all(number::is_digits)
}

fn place(text: &str, line: u64) -> String {
    format!("{} in line {line}", shown(text))
}
