//! Compares the time zone rules that an index was built with and those of this node.

use super::index_routines::routines_of;
use crate::{
    base::{
        datetime::{Zone, tzdb},
        types::TypeKind,
    },
    catalog::{Catalog, Index, Routine, StoredSql, Table, index::ZoneRules},
    sql::{
        names::quote,
        parse::{names_in, zones::zones_in},
    },
};
use std::collections::BTreeMap;

/// Ways to apply the session's zone. None is immutable, so an index reaches them only through a routine.
const ZONE_WORDS: [&str; 7] =
    ["date_trunc", "execute", "make_timestamptz", "set_config", "timestamptz", "timetz", "to_timestamp"];

/// The settings that change how values are converted to and from text.
const TEXT_SETTINGS: [&str; 4] = ["DateStyle", "IntervalStyle", "bytea_output", "extra_float_digits"];

/// The setting that is recorded only if it has another value than this one.
const SEARCH_DEFAULT: (&str, &str) = ("default_text_search_config", "pg_catalog.english");

/// All SQL that the entries of an index are computed with: its own, and that of its [computed columns](Table::is_computed).
pub fn entry_sql<'a>(table: &'a Table, index: &'a Index) -> impl Iterator<Item = &'a StoredSql> {
    let computed = index.columns.iter().map(|part| usize::from(part.column.0)).filter(|at| table.is_computed(*at));
    index.stored_sql().chain(computed.filter_map(|at| table.columns[at].generated.as_ref()))
}

/// What to record for an index that this node fills. `None` if it computes nothing.
pub fn current_rules(
    catalog: &Catalog,
    (table, index): (&Table, &Index),
    setting: &dyn Fn(&str) -> Option<String>,
    path: &[String],
    revision: u16,
) -> Option<ZoneRules> {
    entry_sql(table, index).next()?;
    let time_zone = setting("TimeZone").unwrap_or_default();
    let search = setting(SEARCH_DEFAULT.0).filter(|value| value != SEARCH_DEFAULT.1).map(|_| SEARCH_DEFAULT.0);
    let names = TEXT_SETTINGS.into_iter().chain(search).filter(|_| calls_routines(index));
    Some(ZoneRules {
        release: tzdb::version().to_owned(),
        zones: zones_of(catalog, index, Some(&time_zone), path),
        time_zone,
        revision,
        search_path: path.to_vec(),
        routines: Vec::from_iter(routines_of(catalog, index, path, &mut BTreeMap::new())),
        text_settings: names.filter_map(|name| Some((name.to_owned(), setting(name)?))).collect(),
    })
}

/// Whether the keys of an index can depend on settings.
pub fn calls_routines(index: &Index) -> bool {
    index.stored_sql().any(|sql| !sql.meanings().routines.is_empty())
}

/// The settings under which a rebuild that no user has asked for must run, so that routines compute the same keys.
pub fn recorded_settings(index: &Index) -> Vec<(String, String)> {
    let Some(rules) = &index.zone_rules else { return Vec::new() };
    let path = Vec::from_iter(rules.search_path.iter().map(|schema| quote(schema))).join(", ");
    let mut settings = vec![("TimeZone".to_owned(), rules.time_zone.clone()), ("search_path".to_owned(), path)];
    settings.push((SEARCH_DEFAULT.0.to_owned(), SEARCH_DEFAULT.1.to_owned()));
    settings.extend_from_slice(&rules.text_settings);
    settings
}

/// The default text search configuration that an index was built with, unless it is the usual one.
pub fn search_default(index: &Index) -> Option<&str> {
    let mut settings = index.zone_rules.as_ref()?.text_settings.iter();
    settings.find(|(name, _)| name == SEARCH_DEFAULT.0).map(|(_, value)| value.as_str())
}

/// Whether an index calls routines under settings that were not recorded.
pub fn has_unknown_settings(index: &Index) -> bool {
    index.zone_rules.is_none() && calls_routines(index)
}

/// The value of [`ZoneRules::zones`].
fn zones_of(catalog: &Catalog, index: &Index, time_zone: Option<&str>, path: &[String]) -> Option<Vec<(String, u64)>> {
    let (mut texts, mut used) = (Vec::from_iter(index.stored_sql().map(StoredSql::text)), Vec::new());
    for oid in routines_of(catalog, index, path, &mut BTreeMap::new()) {
        let routine = catalog.routine(oid)?;
        if may_use_session_zone(routine) {
            used.extend(Zone::from_setting(time_zone?));
            // A zone can also stand inside a string: in a timestamp, in dynamic SQL or for `set_config`.
            let words = routine.body.split(|it: char| !it.is_ascii_alphanumeric() && !"/_-+".contains(it));
            used.extend(words.filter(|word| tzdb::checksum(word).is_some()).filter_map(Zone::from_setting));
        }
        let own = routine.settings.iter().filter(|(name, _)| name.eq_ignore_ascii_case("timezone"));
        used.extend(own.filter_map(|(_, value)| Zone::from_setting(value)));
        texts.push(routine.body.as_str());
        texts.extend(routine.parameters.iter().filter_map(|it| it.default.as_ref()).map(StoredSql::text));
    }
    for text in texts {
        for name in zones_in(text)? {
            used.push(Zone::parse(&name).ok()?);
        }
    }
    let mut zones = BTreeMap::new();
    for zone in used {
        if let Zone::Named(zone) = zone {
            zones.insert(zone.name().to_owned(), tzdb::checksum(zone.name())?);
        }
    }
    Some(Vec::from_iter(zones))
}

fn may_use_session_zone(routine: &Routine) -> bool {
    let words = names_in(&routine.body);
    let mut signature = routine.parameters.iter().map(|it| &it.declared).chain([&routine.result]);
    ZONE_WORDS.iter().any(|word| words.contains(*word))
        || ["with", "time", "zone"].iter().all(|word| words.contains(*word))
        || signature.any(|it| matches!(it.data_type.kind, TypeKind::Timestamptz | TypeKind::Timetz))
}

/// Whether the keys of an index may depend on a `TimeZone` that was not recorded. Only its user can rebuild it.
pub fn has_unknown_time_zone(catalog: &Catalog, index: &Index) -> bool {
    let uses_zone = |oid| catalog.routine(oid).is_some_and(|routine| may_use_session_zone(routine));
    has_unknown_settings(index) && routines_of(catalog, index, &[], &mut BTreeMap::new()).into_iter().any(uses_zone)
}

/// Whether this node has other rules for the zones of an index. An index with unknown settings does not count, since it is
/// outdated under any rules.
pub(super) fn has_other_rules(catalog: &Catalog, index: &Index) -> bool {
    let built = index.zone_rules.as_ref().map_or(tzdb::UNRECORDED_VERSION, |it| it.release.as_str());
    if built == tzdb::version() || has_unknown_settings(index) {
        return false;
    }
    let is_changed = |(name, checksum): &(String, u64)| tzdb::checksum(name) != Some(*checksum);
    match &index.zone_rules {
        Some(rules) => rules.zones.as_ref().is_none_or(|zones| zones.iter().any(is_changed)),
        None => zones_of(catalog, index, None, &[]).is_none_or(|zones| !zones.is_empty()),
    }
}
