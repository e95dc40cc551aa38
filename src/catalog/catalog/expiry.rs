//! The options `ttl`, `ttl_column` and `ttl_paused` of a table.

use super::{Catalog, Table};
use crate::base::{
    ids::ColumnId,
    text,
    types::{DataType, TypeKind},
    value::{Interval, Value},
};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};

pub const TTL: &str = "ttl";
pub const TTL_COLUMN: &str = "ttl_column";
pub const TTL_PAUSED: &str = "ttl_paused";

const DAY_SECONDS: u64 = 24 * 60 * 60;
/// So long ago is still a valid time.
const TTL_MAX: Duration = Duration::from_secs(1000 * 366 * DAY_SECONDS);

/// A row expires once its `column` is more than `ttl` in the past.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub column: ColumnId,
    /// An interval, as it was written.
    pub ttl: String,
    pub is_paused: bool,
}

/// The interval of a `ttl`, and about how long it is. `None` if no release has accepted the text.
pub fn parse_ttl(written: &str) -> Option<(Interval, Duration)> {
    let Ok(Value::Interval(it)) = text::parse(written, DataType::of(TypeKind::Interval)) else { return None };
    let days = 30 * u64::try_from(it.months).ok()? + u64::try_from(it.days).ok()?;
    let length = Duration::from_secs(days * DAY_SECONDS) + Duration::from_micros(u64::try_from(it.micros).ok()?);
    // An interval without a unit is in seconds, which would delete nearly everything if days were meant.
    let has_unit = written.contains(|c: char| c.is_ascii_alphabetic() || c == ':');
    (length <= TTL_MAX && (has_unit || it.micros == 0)).then_some((it, length))
}

/// The text of a `ttl` if it has one meaning, and otherwise a text of the same interval that has.
pub fn clear_ttl(written: &str) -> String {
    let shown = |(interval, _)| text::to_text(&Value::Interval(interval), DataType::of(TypeKind::Interval));
    parse_ttl(written).filter(|_| is_ambiguous(written)).map_or_else(|| written.to_owned(), shown)
}

/// Whether a valid interval has a number without exactly one unit, an `m` that could be months, or a time that could be `mm:ss`.
fn is_ambiguous(written: &str) -> bool {
    let lower = written.trim().to_ascii_lowercase();
    // In ISO 8601 the place of an M gives its meaning.
    let (is_iso, text) =
        lower.strip_prefix('p').map_or((false, lower.as_str()), |rest| (true, rest.trim_start_matches('t')));
    let is_number = |byte: &u8| byte.is_ascii_digit() || b".:".contains(byte);
    let kind = |byte: &u8| (is_number(byte), byte.is_ascii_alphabetic());
    let mut parts = text.as_bytes().chunk_by(|a, b| kind(a) == kind(b)).filter(|part| kind(&part[0]) != (false, false));
    let mut follows_hours = false;
    while let Some(part) = parts.next() {
        let colons = part.iter().filter(|byte| **byte == b':').count();
        if colons == 2 {
            continue;
        }
        let unit = parts.next().filter(|unit| colons == 0 && is_number(&part[0]) && !is_number(&unit[0]));
        match unit {
            None | Some(b"t") => return true,
            Some(b"m") if !is_iso && !follows_hours => return true,
            Some(unit) => follows_hours = unit.starts_with(b"h"),
        }
    }
    false
}

/// The tables whose rows expire, paused or not, oldest first.
pub fn tables(catalog: &Catalog) -> impl Iterator<Item = (&Arc<Table>, &Expiry)> {
    let tables = catalog.objects.expiring.iter().filter_map(|(id, ())| catalog.table(*id));
    tables.filter_map(|table| Some((table, table.expiry.as_deref()?)))
}

/// Whether there is any such table.
pub fn is_used(catalog: &Catalog) -> bool {
    !catalog.objects.expiring.is_empty()
}

/// A restore pauses every table, since the rows that it is meant to bring back may have expired since the backup.
pub fn pause(table: &mut Table) {
    table.expiry.iter_mut().for_each(|expiry| expiry.is_paused = true);
}

/// Pauses all tables of a catalog.
pub fn pause_all(catalog: &mut Catalog) {
    let running = tables(catalog).filter(|(_, expiry)| !expiry.is_paused);
    for mut table in Vec::from_iter(running.map(|(table, _)| Table::clone(table))) {
        pause(&mut table);
        catalog.put_table(table);
    }
}

/// The names and values of a table's options.
pub fn options(table: &Table) -> Vec<(&'static str, &str)> {
    let Some(expiry) = &table.expiry else { return Vec::new() };
    let column = table.columns.get(usize::from(expiry.column.0)).map_or("", |column| column.name.as_str());
    let mut options = vec![(TTL, expiry.ttl.as_str()), (TTL_COLUMN, column)];
    options.extend(expiry.is_paused.then_some((TTL_PAUSED, "true")));
    options
}
