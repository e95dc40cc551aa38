//! `to_timestamp` and `to_date`: reading text by a pattern.
//!
//! Spaces and separators match loosely unless the pattern begins with `FX`; text in the pattern skips as many
//! characters, whatever they are; numbers take as many digits as their field has, or all there are when no digit can
//! follow.

use super::found::{Calendar, Found};
use super::write::cased;
use super::{DAYS, Key, MONTHS, Node, ROMAN_MONTHS, split};
use crate::base::datetime::MICROS_PER_SECOND;
use crate::base::datetime::calendar::{Fields, days_from_date};
use crate::base::datetime::range::{check_date, check_timestamp, round_micros};
use crate::base::datetime::zone::Zone;
use crate::base::fiber;
use crate::base::sqlstate::SqlState;
use crate::base::text::shorten;
use crate::error::{Error, Result};

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
    found: Found,
    /// A minus before this field was taken for a separator that the pattern does not have.
    swallowed_minus: bool,
}

pub(super) fn wrong(message: String, detail: &str) -> Error {
    let error = Error::new(SqlState::INVALID_DATETIME_FORMAT, message);
    if detail.is_empty() { error } else { error.with_detail(detail) }
}

/// An instant, microseconds since 2000-01-01 UTC.
pub fn to_timestamp(text: &str, pattern: &str, zone: &Zone) -> Result<i64> {
    let found = read(text, pattern)?;
    let offset = found.offset()?;
    let (date, time) = found.date_and_time(text)?;
    let local = Fields { date, time }.to_micros();
    let micros = local.and_then(|local| match offset {
        Some(seconds_east) => local.checked_sub(i64::from(seconds_east) * MICROS_PER_SECOND),
        None => zone.to_instant(local),
    });
    check_timestamp(micros.map(|micros| round_micros(micros, found.fraction_digits.unwrap_or(6))))
}

/// A day since 2000-01-01.
pub fn to_date(text: &str, pattern: &str) -> Result<i32> {
    let (date, _) = read(text, pattern)?.date_and_time(text)?;
    check_date(days_from_date(date)).map_err(|_| {
        let message = format!("date out of range: \"{}\"", shorten(text));
        Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message)
    })
}

fn read(text: &str, pattern: &str) -> Result<Found> {
    let nodes = split(pattern);
    let mut reader = Reader { text, rest: text, found: Found::default(), swallowed_minus: false };
    let (mut fixed, mut skipped) = (false, 0_i64);
    for (position, node) in nodes.iter().enumerate() {
        if reader.rest.is_empty() {
            break;
        }
        fiber::charge(200);
        let is_fixed = matches!(node, Node::Field { key: Key::Fixed, .. });
        if !fixed && !is_fixed && (position == 0 || matches!(node, Node::Field { .. })) {
            skipped += reader.skip_space();
        }
        match node {
            Node::Space(_) | Node::Separator(_) => {
                let separator = |c: char| c.is_ascii_whitespace() || c.is_ascii_punctuation();
                if fixed || reader.rest.starts_with(separator) {
                    reader.skip_character();
                } else {
                    skipped -= 1;
                }
            }
            Node::Text(_) => {
                if !fixed && skipped > 0 {
                    skipped -= 1;
                } else {
                    reader.skip_character();
                }
            }
            Node::Field { key: Key::Fixed, .. } => fixed = true,
            Node::Field { key, name, unpadded, ordinal, case } => {
                let greedy = *unpadded || ordinal.is_some() || next_is_no_digit(nodes.get(position + 1));
                reader.swallowed_minus = skipped > 0 && reader.previous() == Some('-');
                reader.field(*key, &cased(name, *case), greedy)?;
                if ordinal.is_some() {
                    reader.skip_character();
                    reader.skip_character();
                }
                if !fixed {
                    skipped = reader.skip_space();
                }
            }
        }
    }
    Ok(reader.found)
}

/// Whether a number may take all digits there are.
fn next_is_no_digit(next: Option<&Node>) -> bool {
    match next {
        None | Some(Node::Space(_) | Node::Separator(_)) => true,
        Some(Node::Text(character)) => !character.is_ascii_digit(),
        Some(Node::Field { key, .. }) => matches!(
            key,
            Key::Era
                | Key::Meridiem
                | Key::DayName
                | Key::DayNameShort
                | Key::MonthName
                | Key::MonthNameShort
                | Key::RomanMonth
                | Key::Zone
                | Key::ZoneHour
                | Key::Offset
                | Key::Fixed
        ),
    }
}

impl Reader<'_> {
    fn skip_space(&mut self) -> i64 {
        let trimmed = self.rest.trim_start_matches(|c: char| c.is_ascii_whitespace());
        let skipped = self.rest.len() - trimmed.len();
        self.rest = trimmed;
        skipped as i64
    }

    fn previous(&self) -> Option<char> {
        self.text[..self.text.len() - self.rest.len()].chars().next_back()
    }

    fn skip_character(&mut self) {
        let mut characters = self.rest.chars();
        characters.next();
        self.rest = characters.as_str();
    }

    /// An integer of `length` characters, or of all digits there are when `greedy`.
    fn number(&mut self, name: &str, length: usize, greedy: bool) -> Result<i64> {
        self.skip_space();
        let source = self.rest;
        let end = source.char_indices().nth(length).map_or(source.len(), |(at, _)| at);
        let shown = |end: usize| shorten(&source[..end]);
        let within = if greedy { source } else { &source[..end] };
        let sign = usize::from(within.starts_with(['-', '+']));
        let digits = within[sign..].bytes().take_while(u8::is_ascii_digit).count();
        let used = if digits == 0 { 0 } else { sign + digits };
        if !greedy {
            let available = source[..end].chars().count();
            if available < length {
                let detail = format!("Field requires {length} characters, but only {available} remain.");
                let message = format!("source string too short for \"{name}\" formatting field");
                let hint = "If your source string is not fixed-width, try using the \"FM\" modifier.";
                return Err(wrong(message, &detail).with_hint(hint));
            }
            if used > 0 && used < length {
                let detail = format!("Field requires {length} characters, but only {used} could be parsed.");
                let message = format!("invalid value \"{}\" for \"{name}\"", shown(end));
                let hint = "If your source string is not fixed-width, try using the \"FM\" modifier.";
                return Err(wrong(message, &detail).with_hint(hint));
            }
        }
        if used == 0 {
            let message = format!("invalid value \"{}\" for \"{name}\"", shown(end));
            return Err(wrong(message, "Value must be an integer."));
        }
        self.rest = &source[used..];
        source[..used].parse::<i32>().map(i64::from).map_err(|_| {
            let message = format!("value for \"{name}\" in source string is out of range");
            Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message).with_detail(format!(
                "Value must be in the range {} to {}.",
                i32::MIN,
                i32::MAX
            ))
        })
    }

    /// One of some words, in any case; gives its place.
    fn word(&mut self, name: &str, words: &[&str]) -> Result<i64> {
        let matches = |word: &&str| self.rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
        // Longer words first, so that VIII is not read as V.
        let best = (0..words.len()).filter(|at| matches(&words[*at])).max_by_key(|at| words[*at].len());
        let Some(place) = best else {
            let end = self.rest.find(|c: char| c.is_ascii_whitespace()).unwrap_or(self.rest.len());
            let message = format!("invalid value \"{}\" for \"{name}\"", shorten(&self.rest[..end]));
            return Err(wrong(message, "The given value did not match any of the allowed values for this field."));
        };
        self.rest = &self.rest[words[place].len()..];
        Ok(place as i64)
    }

    fn field(&mut self, key: Key, name: &str, greedy: bool) -> Result<()> {
        self.found.use_calendar(Calendar::of(key))?;
        let value = match key {
            Key::Era => self.word(name, &if name.contains('.') { ["A.D.", "B.C."] } else { ["AD", "BC"] })?,
            Key::Meridiem => self.word(name, &if name.contains('.') { ["A.M.", "P.M."] } else { ["AM", "PM"] })?,
            Key::MonthName => self.word(name, &MONTHS)? + 1,
            Key::MonthNameShort => self.word(name, &MONTHS.map(|month| &month[..3]))? + 1,
            Key::RomanMonth => self.word(name, &ROMAN_MONTHS)? + 1,
            Key::DayName => self.word(name, &DAYS)? + 1,
            Key::DayNameShort => self.word(name, &DAYS.map(|day| &day[..3]))? + 1,
            Key::ZoneHour | Key::ZoneMinute | Key::Offset | Key::Zone => return self.zone_field(key, name, greedy),
            Key::Milliseconds => self.fraction(name, 3, 3, greedy)?,
            Key::Microseconds => self.fraction(name, 6, 6, greedy)?,
            Key::Fraction(digits) => self.fraction(name, usize::from(digits), 6, greedy)?,
            Key::Year(digits) | Key::IsoYear(digits) => self.year(name, digits, greedy)?,
            Key::YearWithComma => self.year_with_comma(name)?,
            Key::DayOfYear | Key::IsoDayOfYear => self.number(name, 3, greedy)?,
            Key::DayOfWeek | Key::Quarter | Key::WeekOfMonth => self.number(name, 1, greedy)?,
            // From ISO's Monday = 1 to Sunday = 1.
            Key::IsoDayOfWeek => Some(self.number(name, 1, greedy)? + 1).filter(|&day| day <= 7).unwrap_or(1),
            Key::SecondOfDay => self.number(name, name.len(), greedy)?,
            // A Julian day is as long as it is.
            Key::Julian => self.number(name, 1, true)?,
            _ => self.number(name, 2, greedy)?,
        };
        self.found.set(key, name, value)
    }

    /// A fraction of a second in units of `10^-scale`.
    fn fraction(&mut self, name: &str, length: usize, scale: usize, greedy: bool) -> Result<i64> {
        let before = self.rest.len();
        let value = self.number(name, length, greedy)?;
        Ok(value * 10_i64.pow(scale.saturating_sub(before - self.rest.len()) as u32))
    }

    fn year(&mut self, name: &str, digits: u8, greedy: bool) -> Result<i64> {
        let before = self.rest.len();
        let value = self.number(name, usize::from(digits), greedy)?;
        Ok(if before - self.rest.len() < 4 && digits < 4 { near_2020(value) } else { value })
    }

    fn year_with_comma(&mut self, name: &str) -> Result<i64> {
        let thousands = self.number(name, 3, true)?;
        self.rest =
            self.rest.strip_prefix(',').ok_or_else(|| wrong("invalid input string for \"Y,YYY\"".into(), ""))?;
        self.skip_space();
        let digits = self.rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
        Ok(thousands * 1000 + self.number(name, digits.max(1), false)?)
    }

    fn zone_field(&mut self, key: Key, name: &str, greedy: bool) -> Result<()> {
        match key {
            Key::ZoneMinute => {
                let minutes = self.number(name, 2, greedy)?;
                self.found.set(key, name, minutes)?;
            }
            Key::ZoneHour | Key::Offset => {
                let sign = self.rest.chars().next().filter(|c| matches!(c, '+' | '-' | ' '));
                let minus = sign == Some('-') || (sign.is_none() && self.swallowed_minus);
                self.found.zone_sign = Some(if minus { -1 } else { 1 });
                if sign.is_some() {
                    self.rest = &self.rest[1..];
                }
                let hours = self.number(name, 2, greedy || key == Key::Offset)?;
                self.found.set(Key::ZoneHour, name, hours)?;
                if key == Key::Offset && self.rest.starts_with(':') {
                    self.rest = &self.rest[1..];
                    let minutes = self.number(name, 2, true)?;
                    self.found.set(Key::ZoneMinute, name, minutes)?;
                }
            }
            _ => {
                let message = "formatting field \"TZ\" is only supported in to_char";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }
        Ok(())
    }
}

/// A year of one to three digits is the one nearest to 2020.
fn near_2020(year: i64) -> i64 {
    match year {
        ..70 => year + 2000,
        70..100 => year + 1900,
        100..520 => year + 2000,
        520..1000 => year + 1000,
        _ => year,
    }
}
