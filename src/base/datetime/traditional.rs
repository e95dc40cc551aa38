//! Dates and timestamps in the output styles of `DateStyle` other than ISO.

use super::{
    DateOrder, MICROS_PER_DAY, MICROS_PER_SECOND, Zone,
    calendar::{Date, Fields, date_from_days, day_of_week, days_from_date},
    format::{self, put},
};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

/// The first part of `DateStyle`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DateFormat {
    /// `1997-12-17 07:37:16-08`
    #[default]
    Iso,
    /// `12/17/1997 07:37:16 PST`
    Sql,
    /// `Wed Dec 17 07:37:16 1997 PST`
    Postgres,
    /// `17.12.1997 07:37:16 PST`
    German,
}

impl DateFormat {
    /// All formats, by their numbers.
    pub const ALL: [DateFormat; 4] = [DateFormat::Iso, DateFormat::Sql, DateFormat::Postgres, DateFormat::German];

    /// As the setting shows it.
    pub fn name(self) -> &'static str {
        match self {
            DateFormat::Iso => "ISO",
            DateFormat::Sql => "SQL",
            DateFormat::Postgres => "Postgres",
            DateFormat::German => "German",
        }
    }

    /// The format of a name, in any case.
    pub fn named(name: &str) -> Option<DateFormat> {
        DateFormat::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// Writes a date.
    #[inline]
    pub fn write_date(self, order: DateOrder, days: i32, out: &mut Vec<u8>) {
        if self == DateFormat::Iso || [i32::MIN, i32::MAX].contains(&days) {
            return format::write_date(days, out);
        }
        let date = date_from_days(days);
        self.write_day(order, date, out);
        format::write_era(date, out);
    }

    /// Writes a timestamp, or with a zone a timestamptz.
    #[inline]
    pub fn write_timestamp(self, order: DateOrder, micros: i64, zone: Option<&Zone>, out: &mut Vec<u8>) {
        match zone {
            _ if self != DateFormat::Iso && ![i64::MIN, i64::MAX].contains(&micros) => {
                self.write_moment(order, micros, zone, out);
            }
            Some(zone) => format::write_timestamptz(micros, zone, out),
            None => format::write_timestamp(micros, out),
        }
    }

    fn write_day(self, order: DateOrder, date: Date, out: &mut Vec<u8>) {
        let is_day_first = self == DateFormat::German || order == DateOrder::DayMonthYear;
        let (first, second) = if is_day_first { (date.day, date.month) } else { (date.month, date.day) };
        let between = match self {
            DateFormat::German => '.',
            DateFormat::Sql => '/',
            DateFormat::Iso | DateFormat::Postgres => '-',
        };
        put(out, format_args!("{first:02}{between}{second:02}{between}{:04}", year_of_era(date)));
    }

    fn write_moment(self, order: DateOrder, micros: i64, zone: Option<&Zone>, out: &mut Vec<u8>) {
        let local = micros.saturating_add(zone.map_or(0, |zone| i64::from(zone.offset_at(micros))) * MICROS_PER_SECOND);
        let date = Fields::from_micros(local).date;
        if self == DateFormat::Postgres {
            let weekday = WEEKDAYS.get(day_of_week(days_from_date(date) as i32) as usize).unwrap_or(&"");
            let (month, day) = (MONTHS.get(date.month as usize - 1).unwrap_or(&""), date.day);
            match order {
                DateOrder::DayMonthYear => put(out, format_args!("{weekday} {day:02} {month}")),
                _ => put(out, format_args!("{weekday} {month} {day:02}")),
            }
        } else {
            self.write_day(order, date, out);
        }
        out.push(b' ');
        format::write_time(local.rem_euclid(MICROS_PER_DAY), out);
        if self == DateFormat::Postgres {
            put(out, format_args!(" {:04}", year_of_era(date)));
        }
        zone.into_iter().for_each(|zone| put(out, format_args!(" {}", zone.abbreviation_at(micros))));
        format::write_era(date, out);
    }
}

fn year_of_era(date: Date) -> i32 {
    if date.year > 0 { date.year } else { 1 - date.year }
}
