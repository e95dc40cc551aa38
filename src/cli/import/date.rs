//! Dates as people and spreadsheets write them. The time of day is left to the node.

use super::{number::is_digits, options::Epoch};
use crate::base::datetime::pattern::{DAYS, MONTHS};
use clap::ValueEnum;
use jiff::{
    SignedDuration,
    civil::{Date, date},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Order {
    /// 31/01/2024
    Dmy,
    /// 01/31/2024
    Mdy,
    /// 24/01/31
    Ymd,
}

/// The three parts of a date, not yet assigned to day, month and year.
pub struct Parts<'a> {
    parts: [&'a str; 3],
    /// Whether periods separate the parts, which goes with day-first dates.
    pub has_periods: bool,
    /// What follows the date.
    pub time: &'a str,
}

impl<'a> Parts<'a> {
    /// Takes three numbers, or two and an English month name, after an optional weekday.
    pub fn split(text: &'a str) -> Option<Parts<'a>> {
        let is_separator = |character: char| matches!(character, '/' | '.' | '-' | ',' | ' ' | '\u{a0}');
        let mut rest = match text.split_once(is_separator) {
            Some((word, rest)) if number_in(&DAYS, word).is_some() => rest.trim_start(),
            _ => text,
        };
        let mut parts = [""; 3];
        let has_periods = rest.trim_start_matches(|character: char| character.is_ascii_digit()).starts_with('.');
        for (position, part) in parts.iter_mut().enumerate() {
            rest = if position == 0 { rest } else { rest.strip_prefix(is_separator)?.trim_start() };
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let letters = rest.bytes().take_while(u8::is_ascii_alphabetic).count();
            (*part, rest) = rest.split_at(digits.max(letters));
            if digits == 0 && (position == 2 || number_in(&MONTHS, part).is_none()) {
                return None;
            }
        }
        let time = if rest.is_empty() { rest } else { rest.strip_prefix(['T', ' ', ','])?.trim_start() };
        Some(Parts { parts, has_periods, time })
    }

    /// The order, if the text alone shows it: by a long year first, or by a month's name.
    pub fn evident_order(&self) -> Option<Order> {
        match self.parts.map(is_digits) {
            [false, ..] => Some(Order::Mdy),
            _ if self.parts[0].len() > 2 => Some(Order::Ymd),
            [_, false, _] => Some(Order::Dmy),
            _ => None,
        }
    }

    pub fn has_short_year(&self) -> bool {
        self.parts.iter().all(|part| part.len() <= 2 || !is_digits(part))
    }

    /// The date in this order, if there is such a day. A year of two digits is one of the hundred from `years_from` on.
    pub fn read(&self, order: Order, years_from: u16) -> Option<Date> {
        let [year, month, day] = match (order, self.parts) {
            (Order::Dmy, [day, month, year]) | (Order::Mdy, [month, day, year]) => [year, month, day],
            (Order::Ymd, parts) => parts,
        };
        let first = i32::from(years_from);
        let year = match (year.len(), year.parse::<i32>().ok()?) {
            (2, year) => first + (year - first).rem_euclid(100),
            (4, year) => year,
            _ => return None,
        };
        let month = month.parse().ok().or_else(|| number_in(&MONTHS, month))?;
        Date::new(year.try_into().ok()?, month, day.parse().ok().filter(|_| day.len() <= 2)?).ok()
    }
}

/// The position, from 1, of the name that `word` spells in full or with three letters, in any case.
fn number_in(names: &[&str], word: &str) -> Option<i8> {
    let is_spelled = |name: &str| word.eq_ignore_ascii_case(name) || word.eq_ignore_ascii_case(&name[..3]);
    names.iter().zip(1..).find_map(|(name, number)| is_spelled(name).then_some(number))
}

/// Whether it is a time of day. `3:45` is not, because durations and scores are written that way too.
pub fn is_time(text: &str) -> bool {
    let twelve_hour = ["AM", "PM", "am", "pm"].into_iter().find_map(|half| text.strip_suffix(half));
    let (clock, hours) = twelve_hour.map_or((text, 0..=23), |clock| (clock.trim_end_matches(' '), 1..=12));
    let Some((hour, rest)) = clock.split_once(':') else { return false };
    let is_valid = match rest.as_bytes() {
        [b'0'..=b'5', b'0'..=b'9'] => hour.len() == 2 || twelve_hour.is_some(),
        [b'0'..=b'5', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9', fraction @ ..] => match fraction {
            [b'.', digits @ ..] => (1..=6).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit),
            other => other.is_empty(),
        },
        _ => false,
    };
    is_valid && hour.len() <= 2 && is_digits(hour) && hour.parse::<u8>().is_ok_and(|hour| hours.contains(&hour))
}

/// The date and time that a spreadsheet stores as this number of days.
pub fn from_serial(days: f64, epoch: Epoch) -> Option<String> {
    let (start, days_min) = match epoch {
        // Excel has a 29 February 1900, so programs disagree about the days before it.
        Epoch::Year1900 => (date(1899, 12, 30), 61.0),
        Epoch::Year1904 => (date(1904, 1, 1), 0.0),
    };
    let seconds = (days_min..3e6).contains(&days).then(|| (days * 86_400.0).round() as i64)?;
    let time = start.at(0, 0, 0, 0).checked_add(SignedDuration::from_secs(seconds)).ok()?;
    Some(time.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_in_their_order() {
        let read = |text: &str| {
            let parts = Parts::split(text)?;
            Some(format!("{} {}", parts.read(parts.evident_order().unwrap_or(Order::Dmy), 1950)?, parts.time))
        };
        for text in
            ["2001/1/31", "31.01.2001", "31. 1. 2001", "31-Jan-01", "WEDNESDAY 31 jan 2001", "Wed, January 31, 2001"]
        {
            assert_eq!(read(text).as_deref(), Some("2001-01-31 "), "{text}");
        }
        assert_eq!(read("1/2/50, 3:04 PM").as_deref(), Some("1950-02-01 3:04 PM"));
        assert_eq!(read("2049-02-01T03:04Z").as_deref(), Some("2049-02-01 03:04Z"));
        for text in ["", "30.02.2001", "1.2.3", "1/2", "1/2/2003x", "1 é 2003", "1 Sept 2003", "1/2/99999999999"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn serial_numbers_count_from_their_epoch() {
        assert_eq!(from_serial(36922.75, Epoch::Year1900).as_deref(), Some("2001-01-31 18:00:00"));
        assert_eq!(from_serial(35460.0, Epoch::Year1904).as_deref(), Some("2001-01-31 00:00:00"));
        assert_eq!(from_serial(2_958_465.5, Epoch::Year1900).as_deref(), Some("9999-12-31 12:00:00"));
        assert_eq!(from_serial(2_958_466.0, Epoch::Year1900), None);
        assert_eq!(from_serial(60.0, Epoch::Year1900), None);
    }
}
