//! Time zones: fixed offsets and the zones of the IANA database, with PostgreSQL's abbreviations.

use super::abbreviations::{ABBREVIATIONS, ZONE_ABBREVIATIONS};
use super::tzdb::{self, Rules};
use super::{MICROS_PER_SECOND, UNIX_EPOCH_MICROS};
use crate::base::sqlstate::SqlState;
use crate::error::{Error, Result};
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use std::fmt;

/// A time zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Zone {
    #[default]
    Utc,
    /// Seconds east of UTC.
    Fixed(i32),
    Named(NamedZone),
}

/// A zone of the IANA database.
#[derive(Clone, Copy)]
pub struct NamedZone {
    rules: &'static Rules,
    zone: &'static TimeZone,
    /// The abbreviation that it was named by, if any. The offset is then the one that this abbreviation had at the time.
    abbreviation: Option<&'static str>,
}

impl NamedZone {
    fn find(name: &str) -> Option<NamedZone> {
        tzdb::find(name).map(|(rules, zone)| NamedZone { rules, zone, abbreviation: None })
    }

    /// The name as the database spells it.
    pub fn name(&self) -> &'static str {
        &self.rules.name
    }

    /// Whether the offset can be told without a date.
    pub(super) fn needs_no_date(&self) -> bool {
        self.abbreviation.is_some() || self.zone.following(Timestamp::MIN).next().is_none()
    }

    fn offset_at(&self, instant: Timestamp) -> i32 {
        self.abbreviated_offset(instant).unwrap_or_else(|| self.zone.to_offset(instant)).seconds()
    }

    fn offset_of_local(&self, local: Timestamp) -> i32 {
        let offset = match self.zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(local)).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset,
            AmbiguousOffset::Gap { before, after: _ } => before,
            AmbiguousOffset::Fold { before: _, after } => after,
        };
        let instant = Timestamp::from_second(local.as_second() - i64::from(offset.seconds())).unwrap_or(local);
        self.abbreviated_offset(instant).unwrap_or(offset).seconds()
    }

    /// The offset of the abbreviation's last use up to an instant, or else of its first use after it.
    fn abbreviated_offset(&self, instant: Timestamp) -> Option<Offset> {
        let wanted = self.abbreviation.filter(|wanted| self.rules.may_use(wanted))?;
        let now = self.zone.to_offset_info(instant);
        if now.abbreviation().eq_ignore_ascii_case(wanted) {
            return Some(now.offset());
        }
        let mut transitions = self.zone.preceding(instant).chain(self.zone.following(instant));
        transitions
            .find(|transition| transition.abbreviation().eq_ignore_ascii_case(wanted))
            .map(|found| found.offset())
    }
}

impl PartialEq for NamedZone {
    fn eq(&self, other: &NamedZone) -> bool {
        self.name() == other.name() && self.abbreviation == other.abbreviation
    }
}

impl Eq for NamedZone {}

impl fmt::Debug for NamedZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a word means where a zone may stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Abbreviation {
    pub zone: Zone,
    pub daylight: bool,
}

/// Furthest offset from UTC, in seconds, that is not refused.
pub const OFFSET_SECONDS_MAX: i32 = 16 * 3600 - 1;

pub(super) fn abbreviation(lower: &str) -> Option<Abbreviation> {
    if let Ok(found) = ABBREVIATIONS.binary_search_by(|(name, _, _)| (*name).cmp(lower)) {
        let (_, seconds_east, daylight) = ABBREVIATIONS[found];
        return Some(Abbreviation { zone: Zone::fixed(seconds_east), daylight });
    }
    let (name, zone) = ZONE_ABBREVIATIONS[ZONE_ABBREVIATIONS.binary_search_by(|(name, _)| (*name).cmp(lower)).ok()?];
    let zone = NamedZone { abbreviation: Some(name), ..NamedZone::find(zone)? };
    Some(Abbreviation { zone: Zone::Named(zone), daylight: false })
}

impl Zone {
    /// A zone by its full name in any case, without abbreviations: `europe/berlin`, `UTC`, `EST5EDT`.
    pub fn named(name: &str) -> Option<Zone> {
        if name.eq_ignore_ascii_case("utc") {
            return Some(Zone::Utc);
        }
        NamedZone::find(name).map(Zone::Named).or_else(|| posix(name))
    }

    /// What `AT TIME ZONE` takes: an abbreviation, a name or a POSIX zone, in this order. So `CET` has no summer time here.
    pub fn parse(name: &str) -> Result<Zone> {
        let trimmed = name.trim();
        let lower = trimmed.to_ascii_lowercase();
        if let Some(found) = abbreviation(&lower).map(|found| found.zone).or_else(|| Zone::named(trimmed)) {
            return Ok(found);
        }
        let message = format!("time zone \"{}\" not recognized", crate::base::text::shorten(name));
        Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
    }

    /// What `SET TimeZone` takes: hours east of UTC (`-7`, `5.5`), a name or a POSIX zone, but no abbreviation. The
    /// zone's `Display` is what `SHOW TimeZone` gives.
    pub fn from_setting(value: &str) -> Option<Zone> {
        let trimmed = value.trim();
        let plain = trimmed.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'+' | b'-' | b'.'));
        match trimmed.parse::<f64>() {
            Ok(hours) if plain => (hours.abs() <= 24.0).then(|| Zone::fixed((hours * 3600.0) as i32)),
            _ => Zone::named(trimmed),
        }
    }

    /// A fixed offset.
    pub fn fixed(seconds_east: i32) -> Zone {
        if seconds_east == 0 { Zone::Utc } else { Zone::Fixed(seconds_east) }
    }

    /// Seconds east of UTC at an instant (microseconds since 2000-01-01 UTC).
    pub fn offset_at(&self, micros: i64) -> i32 {
        match self {
            Zone::Utc => 0,
            Zone::Fixed(seconds) => *seconds,
            Zone::Named(named) => named.offset_at(timestamp(micros)),
        }
    }

    /// The abbreviation in force at an instant: `CEST`; an offset such as `+03` where there is none.
    pub fn abbreviation_at(&self, micros: i64) -> String {
        match self {
            Zone::Utc => "UTC".to_owned(),
            Zone::Fixed(seconds) => show_offset(*seconds),
            Zone::Named(named) => named.zone.to_offset_info(timestamp(micros)).abbreviation().to_owned(),
        }
    }

    /// Seconds east of UTC for a local time. A time that a change of clocks leaves out is read with the offset before
    /// the change; one that comes twice, with the offset after it.
    pub fn offset_of_local(&self, local_micros: i64) -> i32 {
        match self {
            Zone::Utc => 0,
            Zone::Fixed(seconds) => *seconds,
            Zone::Named(named) => named.offset_of_local(timestamp(local_micros)),
        }
    }

    /// An instant as local time.
    pub fn to_local(&self, micros: i64) -> Option<i64> {
        micros.checked_add(i64::from(self.offset_at(micros)) * MICROS_PER_SECOND)
    }

    /// A local time as an instant.
    pub fn to_instant(&self, local_micros: i64) -> Option<i64> {
        local_micros.checked_sub(i64::from(self.offset_of_local(local_micros)) * MICROS_PER_SECOND)
    }
}

/// The name as `SHOW TimeZone` gives it.
impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Zone::Utc => f.write_str("UTC"),
            Zone::Named(zone) => f.write_str(zone.name()),
            // PostgreSQL shows fixed offsets in POSIX form, where west is positive.
            Zone::Fixed(seconds) => write!(f, "<{}>{}", show_offset(*seconds), show_offset(-*seconds)),
        }
    }
}

/// `+02`, `-03:30`.
pub(super) fn show_offset(seconds_east: i32) -> String {
    let size = seconds_east.abs();
    let sign = if seconds_east < 0 { '-' } else { '+' };
    let mut shown = format!("{sign}{:02}", size / 3600);
    if size % 3600 != 0 {
        shown += &format!(":{:02}", size / 60 % 60);
    }
    if size % 60 != 0 {
        shown += &format!(":{:02}", size % 60);
    }
    shown
}

/// A POSIX zone without rules: letters (or anything in angle brackets) and hours west: `XYZ-2`, `<+02>-02`.
fn posix(name: &str) -> Option<Zone> {
    let rest = match name.strip_prefix('<') {
        Some(inside) => inside.split_once('>')?.1,
        None => {
            let letters = name.bytes().take_while(u8::is_ascii_alphabetic).count();
            // Without letters it is an offset alone, which has the sign of POSIX as well.
            (letters >= 3 || (letters == 0 && !name.is_empty())).then(|| &name[letters..])?
        }
    };
    let (sign, digits) = match rest.strip_prefix('-') {
        Some(digits) => (1, digits),
        None => (-1, rest.strip_prefix('+').unwrap_or(rest)),
    };
    let mut seconds = 0;
    for (part, unit) in digits.splitn(3, ':').zip([3600, 60, 1]) {
        if part.is_empty() || part.len() > 2 || !part.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        seconds += part.parse::<i32>().ok().filter(|&count| count < 60)? * unit;
    }
    (seconds <= 24 * 3600).then(|| Zone::fixed(sign * seconds))
}

/// The same second for jiff, whose years end at 9999. Later ones move back by whole cycles of the calendar, in which
/// the rules of a zone repeat; before all rules, local mean time holds.
fn timestamp(micros: i64) -> Timestamp {
    const CYCLE_SECONDS: i64 = 146_097 * 86_400;
    const FOLD_SECONDS: i64 = 10 * CYCLE_SECONDS;
    let seconds = micros.div_euclid(MICROS_PER_SECOND) + UNIX_EPOCH_MICROS / MICROS_PER_SECOND;
    let folded =
        if seconds > FOLD_SECONDS { FOLD_SECONDS + seconds % CYCLE_SECONDS } else { seconds.max(-FOLD_SECONDS) };
    Timestamp::from_second(folded).unwrap_or(Timestamp::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::super::calendar::{Date, Fields};
    use super::*;

    fn micros(year: i32, month: i32, day: i32, hour: i32) -> i64 {
        let time = super::super::calendar::TimeOfDay { hour, ..Default::default() };
        Fields { date: Date { year, month, day }, time }.to_micros().unwrap()
    }

    #[test]
    fn offsets_follow_the_rules_for_ever() {
        let berlin = Zone::parse("europe/BERLIN").unwrap();
        assert_eq!(berlin.offset_at(micros(2024, 1, 15, 0)), 3600);
        assert_eq!(berlin.offset_at(micros(2024, 7, 15, 0)), 7200);
        assert_eq!(berlin.offset_at(micros(2524, 7, 15, 0)), 7200);
        assert_eq!(berlin.offset_at(micros(250_024, 7, 15, 0)), 7200);
        assert_eq!(berlin.offset_of_local(micros(2024, 3, 31, 2)), 3600, "left out: the offset before");
        assert_eq!(berlin.offset_of_local(micros(2024, 10, 27, 2)), 3600, "twice: the offset after");
        assert_eq!(berlin.abbreviation_at(micros(2024, 7, 15, 0)), "CEST");
    }

    #[test]
    fn names() {
        assert_eq!(Zone::parse("UTC").unwrap(), Zone::Utc);
        assert_eq!(Zone::from_setting("5.5").unwrap().to_string(), "<+05:30>-05:30");
        assert_eq!(Zone::from_setting("-7").unwrap(), Zone::Fixed(-7 * 3600));
        assert_eq!(Zone::from_setting("+02:00").unwrap(), Zone::Fixed(-2 * 3600));
        assert_eq!(Zone::from_setting("PST"), None);
        assert_eq!(Zone::parse("pst").unwrap(), Zone::Fixed(-8 * 3600));
        assert_eq!(Zone::parse("<+02>-02").unwrap(), Zone::Fixed(7200));
        assert_eq!(Zone::parse("Foo/Bar").unwrap_err().message(), "time zone \"Foo/Bar\" not recognized");
        assert_eq!(Zone::parse("America/New_York").unwrap().to_string(), "America/New_York");
    }
}
