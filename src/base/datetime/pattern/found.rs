//! Makes a date and a time of the fields that `to_timestamp` and `to_date` have read.

use super::Key;
use super::read::wrong;
use crate::base::datetime::calendar::{Date, EPOCH_JULIAN, TimeOfDay, date_from_days, days_in_month, iso_year_start};
use crate::base::sqlstate::SqlState;
use crate::base::text::shorten;
use crate::error::{Error, Result};

/// The way of counting days that a field belongs to. A pattern may use only one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Calendar {
    Gregorian,
    IsoWeeks,
}

impl Calendar {
    pub fn of(key: Key) -> Option<Calendar> {
        match key {
            Key::IsoYear(_) | Key::IsoWeek | Key::IsoDayOfYear | Key::IsoDayOfWeek => Some(Calendar::IsoWeeks),
            Key::Year(_) | Key::YearWithComma | Key::WeekOfYear | Key::WeekOfMonth => Some(Calendar::Gregorian),
            Key::Month | Key::MonthName | Key::MonthNameShort | Key::RomanMonth => Some(Calendar::Gregorian),
            Key::DayOfYear | Key::DayOfMonth | Key::DayOfWeek => Some(Calendar::Gregorian),
            _ => None,
        }
    }
}

/// The fields read so far. As in PostgreSQL, a field that is zero counts as not given.
#[derive(Default)]
pub(super) struct Found {
    calendar: Option<Calendar>,
    before_christ: i64,
    century: i64,
    year: i64,
    /// Digits that the year was asked with.
    year_digits: u8,
    month: i64,
    week_of_year: i64,
    week_of_month: i64,
    day_of_year: i64,
    day: i64,
    /// Sunday is 1.
    day_of_week: i64,
    julian: i64,
    twelve_hours: bool,
    afternoon: i64,
    hour: i64,
    minute: i64,
    second: i64,
    second_of_day: i64,
    millis: i64,
    micros: i64,
    /// What `FF1` to `FF6` round the result to.
    pub fraction_digits: Option<u32>,
    /// `None` without an offset.
    pub zone_sign: Option<i64>,
    zone_hour: i64,
    zone_minute: i64,
}

fn overflow(text: &str) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date/time field value out of range: \"{}\"", shorten(text)))
}

fn given(field: i64) -> Option<i64> {
    (field != 0).then_some(field)
}

fn from_days(days: i64) -> Option<Date> {
    i32::try_from(days).ok().map(date_from_days)
}

impl Found {
    pub fn use_calendar(&mut self, calendar: Option<Calendar>) -> Result<()> {
        if self.calendar.zip(calendar).is_some_and(|(earlier, now)| earlier != now) {
            let hint = "Do not mix Gregorian and ISO week date conventions in a formatting template.";
            return Err(wrong("invalid combination of date conventions".into(), "").with_hint(hint));
        }
        self.calendar = self.calendar.or(calendar);
        Ok(())
    }

    /// Notes the value of a field, which must agree with an earlier field of the same meaning.
    pub fn set(&mut self, key: Key, name: &str, value: i64) -> Result<()> {
        match key {
            Key::Year(digits) | Key::IsoYear(digits) => self.year_digits = digits,
            Key::YearWithComma => self.year_digits = 4,
            Key::Meridiem | Key::Hour12 => self.twelve_hours = true,
            Key::Fraction(digits) => self.fraction_digits = Some(u32::from(digits)),
            Key::ZoneMinute => self.zone_sign = self.zone_sign.or(Some(1)),
            _ => {}
        }
        let field = match key {
            Key::Era => &mut self.before_christ,
            Key::Century => &mut self.century,
            Key::Year(_) | Key::IsoYear(_) | Key::YearWithComma => &mut self.year,
            Key::Month | Key::MonthName | Key::MonthNameShort | Key::RomanMonth => &mut self.month,
            Key::WeekOfYear | Key::IsoWeek => &mut self.week_of_year,
            Key::WeekOfMonth => &mut self.week_of_month,
            Key::DayOfYear | Key::IsoDayOfYear => &mut self.day_of_year,
            Key::DayOfMonth => &mut self.day,
            Key::DayOfWeek | Key::IsoDayOfWeek | Key::DayName | Key::DayNameShort => &mut self.day_of_week,
            Key::Julian => &mut self.julian,
            Key::Meridiem => &mut self.afternoon,
            Key::Hour12 | Key::Hour24 => &mut self.hour,
            Key::Minute => &mut self.minute,
            Key::Second => &mut self.second,
            Key::SecondOfDay => &mut self.second_of_day,
            Key::Milliseconds => &mut self.millis,
            Key::Microseconds | Key::Fraction(_) => &mut self.micros,
            Key::ZoneHour => &mut self.zone_hour,
            Key::ZoneMinute => &mut self.zone_minute,
            // A quarter says too little to be used; the others have no value.
            Key::Quarter | Key::Fixed | Key::Offset | Key::Zone => return Ok(()),
        };
        if given(*field).is_some_and(|earlier| earlier != value) {
            let message = format!("conflicting values for \"{name}\" field in formatting string");
            return Err(wrong(message, "This value contradicts a previous setting for the same field type."));
        }
        *field = value;
        Ok(())
    }

    /// Seconds east of UTC.
    pub fn offset(&self) -> Result<Option<i32>> {
        let Some(sign) = self.zone_sign else { return Ok(None) };
        if !(0..=15).contains(&self.zone_hour) || !(0..60).contains(&self.zone_minute) {
            let message = "time zone displacement out of range";
            return Err(Error::new(SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE, message));
        }
        Ok(Some((sign * (self.zone_hour * 3600 + self.zone_minute * 60)) as i32))
    }

    pub fn date_and_time(&self, text: &str) -> Result<(Date, TimeOfDay)> {
        let time = self.time()?;
        let counts_days = self.day_of_year != 0 || (self.week_of_year != 0 && !self.is_iso());
        if counts_days
            && self.full_year().is_none()
            && self.julian == 0
            && self.before_christ == 0
            && (self.month <= 1 || self.day <= 1)
        {
            return Err(wrong("cannot calculate day of year without year information".into(), ""));
        }
        self.date().zip(time).ok_or_else(|| overflow(text))
    }

    fn is_iso(&self) -> bool {
        self.calendar == Some(Calendar::IsoWeeks)
    }

    /// `None` if a field is out of range.
    fn time(&self) -> Result<Option<TimeOfDay>> {
        let mut hour = given(self.hour).unwrap_or(self.second_of_day / 3600);
        let minute = given(self.minute).unwrap_or(self.second_of_day / 60 % 60);
        let second = given(self.second).unwrap_or(self.second_of_day % 60);
        let micros = self.micros + self.millis * 1000;
        if self.twelve_hours {
            if !(1..=12).contains(&hour) {
                let message = format!("hour \"{hour}\" is invalid for the 12-hour clock");
                return Err(wrong(message, "").with_hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + 12 * self.afternoon;
        }
        let fields = [(hour, 24), (minute, 60), (second, 60), (micros, 1_000_000)];
        let time = TimeOfDay { hour: hour as i32, minute: minute as i32, second: second as i32, micros: micros as i32 };
        Ok(fields.iter().all(|(value, end)| (0..*end).contains(value)).then_some(time))
    }

    /// The astronomical year, completed by the century. A minus and BC cancel each other.
    fn full_year(&self) -> Option<i64> {
        let sign = if self.before_christ == 0 { 1 } else { -1 };
        let within_century = match (given(self.year), given(self.century)) {
            (None, None) => return None,
            (None, Some(century)) if sign * century > 0 => 1,
            (None, Some(_)) => 100,
            (Some(year), Some(_)) if self.year_digits <= 2 => given(year % 100).unwrap_or(100),
            (Some(year), _) => return Some(sign * year + i64::from(sign * year < 0)),
        };
        Some(match sign * self.century {
            century @ 1.. => (century - 1) * 100 + within_century,
            century => (century + 1) * 100 - within_century + 1,
        })
    }

    /// `None` if a field is out of range.
    fn date(&self) -> Option<Date> {
        // Without a year it is 1 BC.
        let mut date = Date { year: i32::try_from(self.full_year().unwrap_or(0)).ok()?, month: 1, day: 1 };
        if let Some(julian) = given(self.julian) {
            date = from_days(julian - i64::from(EPOCH_JULIAN))?;
        }
        let mut day_of_year = given(self.day_of_year);
        match given(self.week_of_year) {
            Some(week) if self.is_iso() => {
                let since_monday = given(self.day_of_week).map_or(0, |day| if day > 1 { day - 2 } else { 6 });
                date = from_days(iso_year_start(date.year) + (week - 1) * 7 + since_monday)?;
            }
            Some(week) => day_of_year = Some((week - 1) * 7 + 1),
            None => {}
        }
        let day = given(self.week_of_month).map(|week| (week - 1) * 7 + 1).or(given(self.day));
        date.day = day.map_or(Ok(date.day), i32::try_from).ok()?;
        date.month = given(self.month).map_or(Ok(date.month), i32::try_from).ok()?;
        match day_of_year.filter(|_| date.month <= 1 || date.day <= 1) {
            Some(day) if self.is_iso() => date = from_days(iso_year_start(date.year) + day - 1)?,
            Some(day) => date = complete(date, i32::try_from(day).ok()?),
            None => {}
        }
        let is_valid = (1..=12).contains(&date.month) && (1..=days_in_month(date.year, date.month)).contains(&date.day);
        is_valid.then_some(date)
    }
}

/// Fills in the month and the day, as far as they are not given, from the day of the year. Past the year's end the month is 13.
fn complete(date: Date, day_of_year: i32) -> Date {
    let (mut month, mut day) = (1, day_of_year);
    while month <= 12 && day > days_in_month(date.year, month) {
        day -= days_in_month(date.year, month);
        month += 1;
    }
    Date {
        year: date.year,
        month: if date.month <= 1 { month } else { date.month },
        day: if date.day <= 1 { day } else { date.day },
    }
}
