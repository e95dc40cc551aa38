//! Databases, settings and time zones.

use super::{
    OWNER_OID, Provider, Viewer,
    row::{Row, row},
};
use crate::{
    base::{
        datetime::{
            Zone,
            tzdb::{self, ABBREVIATIONS, ZONE_ABBREVIATIONS},
        },
        value::{Interval, Value},
    },
    catalog::{Database, Object},
    sql::settings::{self, Kind},
};

/// UTF8, as PostgreSQL numbers encodings.
const ENCODING_UTF8: i32 = 6;
/// There is no choice of tablespaces, but clients look these up.
pub const TABLESPACES: [(u32, &str); 2] = [(1663, "pg_default"), (1664, "pg_global")];
const HALF_YEAR_MICROS: i64 = 182 * 86_400_000_000;

pub(super) const ROWS: &[Provider] = &[
    ("pg_database", |viewer| viewer.catalog.databases().map(|it| database(viewer, it)).collect()),
    ("pg_settings", setting_rows),
    ("pg_stat_database_conflicts", |viewer| viewer.catalog.databases().map(|it| conflicts(it)).collect()),
    ("pg_tablespace", |_| TABLESPACES.map(|(oid, name)| row! { oid: oid, spcname: name, spcowner: OWNER_OID }).into()),
    ("pg_timezone_names", time_zones),
    ("pg_timezone_abbrevs", zone_abbreviations),
];

fn database(viewer: &Viewer<'_>, database: &Database) -> Row {
    let locale = database.shown_locale();
    row! {
        oid: database.id.0,
        datname: &database.name,
        datdba: viewer.catalog.owner(Object::Database(database.id)),
        encoding: ENCODING_UTF8,
        datlocprovider: locale.provider.code(),
        datallowconn: true,
        datconnlimit: -1,
        dattablespace: TABLESPACES[0].0,
        datcollate: &locale.collate,
        datctype: &locale.ctype,
        daticulocale: locale.name.as_deref(),
        datacl: viewer.acl(Object::Database(database.id)),
    }
}

/// These conflicts arise only on a standby.
fn conflicts(database: &Database) -> Row {
    row! { datid: database.id.0, datname: &database.name }.and(Row::of(vec![Value::Int8(0); 5]))
}

fn setting_rows(viewer: &Viewer<'_>) -> Vec<Row> {
    let session = &viewer.context.session;
    let row = |(name, value): (&String, &String)| {
        let definition = settings::definition(name);
        let (name, kind) = definition.map_or((name.as_str(), Kind::Text), |it| (it.name, it.kind));
        let default = definition.map_or("", |it| it.default_value());
        let initial = session.initial_settings.get(name).map_or(default, String::as_str);
        let is_fixed = matches!(kind, Kind::ReadOnly | Kind::Fixed(_));
        let context = if settings::check_permitted(name, false).is_ok() { "user" } else { "superuser" };
        values_of(kind).and(row! {
            name: name,
            setting: in_base_unit(kind, value),
            category: if is_fixed { "Preset Options" } else { "Client Connection Defaults" },
            short_desc: "",
            context: if is_fixed { "internal" } else { context },
            source: if is_fixed || value == default { "default" } else if value == initial { "client" } else { "session" },
            boot_val: in_base_unit(kind, default),
            reset_val: in_base_unit(kind, if is_fixed { value } else { initial }),
            pending_restart: false,
        })
    };
    let mut all = session.settings.clone();
    for it in settings::FOR_TOOLS {
        all.entry(it.name.to_owned()).or_insert_with(|| it.default_value().to_owned());
    }
    all.iter().map(row).collect()
}

fn in_base_unit(kind: Kind, value: &str) -> String {
    let number = match kind {
        Kind::Fixed(kind) => return in_base_unit(*kind, value),
        Kind::Time { unit, .. } => settings::time_in(unit, value).map(|time| time.to_string()),
        Kind::Duration => settings::duration_millis(value).map(|millis| millis.to_string()),
        Kind::Size { .. } => settings::size_kib(value).map(|kib| kib.to_string()),
        _ => None,
    };
    number.unwrap_or_else(|| value.to_owned())
}

/// The columns that say which values a setting takes.
fn values_of(kind: Kind) -> Row {
    match kind {
        Kind::Fixed(kind) => values_of(*kind),
        Kind::Bool => row! { vartype: "bool" },
        Kind::Integer(min, max) => row! { vartype: "integer", min_val: min, max_val: max },
        Kind::Real(min, max) => row! { vartype: "real", min_val: min.to_string(), max_val: max.to_string() },
        Kind::Duration => row! { unit: "ms", vartype: "integer", min_val: 0, max_val: i32::MAX },
        Kind::Time { unit, max } => row! { unit: unit, vartype: "integer", min_val: 0, max_val: max },
        Kind::Size { least } => row! { unit: "kB", vartype: "integer", min_val: least, max_val: i32::MAX },
        Kind::Word(words) | Kind::Only(words, _) => row! { vartype: "enum", enumvals: words.to_vec() },
        _ => row! { vartype: "string" },
    }
}

fn time_zones(viewer: &Viewer<'_>) -> Vec<Row> {
    let now = viewer.context.transaction_timestamp();
    let row = |name: &str| {
        let zone = Zone::named(name)?;
        let (offset, seasons) =
            (zone.offset_at(now), [-2, -1, 1, 2].map(|quarters| now + quarters * HALF_YEAR_MICROS / 2));
        let is_summer = seasons.into_iter().any(|then| zone.offset_at(then) < offset);
        Some(row! { name: name, abbrev: zone.abbreviation_at(now), utc_offset: interval(offset), is_dst: is_summer })
    };
    tzdb::names().filter_map(row).collect()
}

fn interval(seconds: i32) -> Value {
    Value::Interval(Interval { micros: i64::from(seconds) * 1_000_000, ..Interval::default() })
}

fn zone_abbreviations(viewer: &Viewer<'_>) -> Vec<Row> {
    let now = viewer.context.transaction_timestamp();
    let changing =
        ZONE_ABBREVIATIONS.iter().filter_map(|&(name, _)| Some((name, Zone::parse(name).ok()?.offset_at(now), false)));
    let all = ABBREVIATIONS.iter().copied().chain(changing);
    all.map(|(name, offset, is_summer)| row! { abbrev: name.to_uppercase(), utc_offset: interval(offset), is_dst: is_summer }).collect()
}
