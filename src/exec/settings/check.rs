//! Whether a setting takes a value, and how the value is kept and shown.

use super::{
    definitions::{Kind, REQUIRE_TLS, canonical, definition, unknown},
    extra_checks::{self, EXTRA_ERRORS, EXTRA_WARNINGS, ExtraChecks},
    units::{SIZE_UNITS, duration_millis, shown_duration, shown_size, size_kib, time_in},
};
use crate::{
    base::{
        datetime::{DateFormat, Zone},
        limits,
        modes::Quorum,
        search::configuration,
        sqlstate::SqlState,
        text,
        text::name_list::schema_names,
        types::{DataType, TypeKind},
        value::{Interval, Value},
    },
    error::{Error, Result},
    sql::names,
};

/// Fails unless there can be a setting of this name that a session may change; gives the name as it is kept.
pub fn check_changeable(name: &str) -> Result<String> {
    check_length(name)?;
    let name = canonical(name);
    let is_identifier = |part: &str| {
        let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
        part.starts_with(is_letter) && part.chars().all(|c| is_letter(c) || c.is_ascii_digit() || c == '$')
    };
    match definition(&name).map(|found| found.kind) {
        Some(Kind::ReadOnly | Kind::Fixed(_)) => {
            Err(Error::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{name}\" cannot be changed")))
        }
        None if !name.contains('.') || name.starts_with("distdb.") => Err(unknown(&name)),
        None if !name.split('.').all(is_identifier) => {
            Err(Error::new(SqlState::INVALID_NAME, format!("invalid configuration parameter name \"{name}\""))
                .with_hint("Write a custom name as two or more identifiers separated by dots."))
        }
        _ => Ok(name),
    }
}

/// Fails with 42501 if only a superuser may change a setting.
pub fn check_permitted(name: &str, is_superuser: bool) -> Result<()> {
    let restricted = ["session_replication_role", "temp_file_limit", REQUIRE_TLS];
    if is_superuser || !restricted.iter().any(|it| it.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("permission denied to set parameter \"{name}\"")))
}

/// As [`check_permitted`], for the value of one session. A setting that decides whether a client gets a session can only be stored.
pub fn check_permitted_in_session(name: &str, is_superuser: bool) -> Result<()> {
    if name.eq_ignore_ascii_case(REQUIRE_TLS) {
        let message = format!("parameter \"{name}\" cannot be changed now");
        return Err(Error::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
            .with_hint("Store it with ALTER SYSTEM, ALTER DATABASE or ALTER ROLE."));
    }
    check_permitted(name, is_superuser)
}

fn check_length(text: &str) -> Result<()> {
    if text.len() <= limits::SETTING_BYTES_MAX {
        return Ok(());
    }
    let message = format!("a configuration parameter may have at most {} bytes", limits::SETTING_BYTES_MAX);
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// The value as it is kept, or why not. `name` comes from [`check_changeable`]; `current` gives the session's present values.
pub fn checked(name: &str, value: &str, current: &dyn Fn(&str) -> Option<String>) -> Result<String> {
    check_length(value)?;
    let Some(definition) = definition(name) else { return Ok(value.to_string()) };
    let out_of_range = |low: String, high: String| {
        let message = format!("{value} is outside the valid range for parameter \"{name}\" ({low} .. {high})");
        Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
    };
    match definition.kind {
        Kind::Text | Kind::ReadOnly | Kind::Fixed(_) => text_value(name, value, current),
        Kind::Encoding if is_utf8(value) => Ok("UTF8".to_string()),
        Kind::Encoding => {
            Err(invalid(name, value).with_hint("Text is UTF8 both ways. Set the client, or its terminal, to that."))
        }
        Kind::Locale => locale(name, value),
        Kind::Bool => on_or_off(value).map(str::to_string).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("parameter \"{name}\" requires a Boolean value"))
        }),
        Kind::Integer(low, high) => match value.trim().parse::<i64>().map_err(|_| invalid(name, value))? {
            number if (low..=high).contains(&number) => Ok(number.to_string()),
            _ => out_of_range(low.to_string(), high.to_string()),
        },
        Kind::Real(low, high) => match value.trim().parse::<f64>().map_err(|_| invalid(name, value))? {
            number if (low..=high).contains(&number) => Ok(number.to_string()),
            _ => out_of_range(format!("{low:?}"), format!("{high:?}")),
        },
        Kind::Size { least } => match size_kib(value).ok_or_else(|| invalid(name, value).with_hint(SIZE_UNITS))? {
            size if (least..=i64::from(i32::MAX)).contains(&size) => Ok(shown_size(size)),
            _ => out_of_range(format!("{least} kB"), format!("{} kB", i32::MAX)),
        },
        Kind::Duration => duration_millis(value).map(shown_duration).ok_or_else(|| {
            invalid(name, value).with_hint("Give 0 to 2147483647 ms; the units are us, ms, s, min, h and d.")
        }),
        Kind::Time { unit, max } => {
            time_in(unit, value).filter(|time| *time <= max).map(|time| time.to_string()).ok_or_else(|| {
                invalid(name, value)
                    .with_hint(format!("Give 0 to {max} {unit}; the units are us, ms, s, min, h and d."))
            })
        }
        Kind::Quorum if value.trim().eq_ignore_ascii_case("default") => Ok("default".to_string()),
        Kind::Quorum => Quorum::parse(value)
            .map(|quorum| quorum.to_string())
            .ok_or_else(|| invalid(name, value).with_hint("Available values: default, quorum, one, all, and 1 to 9.")),
        Kind::Word(words) => word(name, value, words, &[]),
        Kind::Only(words, missing) => word(name, value, words, missing),
    }
}

fn invalid(name: &str, value: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\": \"{value}\""))
}

fn word(name: &str, value: &str, words: &[&str], missing: &[&str]) -> Result<String> {
    let is_meant = |word: &&&str| word.eq_ignore_ascii_case(value.trim()) || on_or_off(value) == Some(**word);
    let hint = || format!("Available values: {}.", words.join(", "));
    match (words.iter().find(is_meant), missing.iter().find(is_meant)) {
        (Some(word), _) => Ok(word.to_string()),
        (None, Some(word)) => Err(Error::unsupported(format!("{name} = {word}")).with_hint(hint())),
        (None, None) => Err(invalid(name, value).with_hint(hint())),
    }
}

/// American English differs from C in its currency only.
fn locale(name: &str, value: &str) -> Result<String> {
    match value.split('.').next().unwrap_or_default() {
        "" | "C" | "POSIX" => Ok(value.to_string()),
        "en_US" if name != "lc_monetary" => Ok(value.to_string()),
        _ => Err(invalid(name, value).with_hint("Messages, numbers and dates follow the locale C only.")),
    }
}

/// Whether it is a name of UTF8, or of no encoding in particular.
fn is_utf8(encoding: &str) -> bool {
    let plain: String = encoding.chars().filter(char::is_ascii_alphanumeric).collect();
    ["utf8", "unicode", "sqlascii"].iter().any(|known| plain.eq_ignore_ascii_case(known))
}

fn text_value(name: &str, value: &str, current: &dyn Fn(&str) -> Option<String>) -> Result<String> {
    let refused = |hint: &str| invalid(name, value).with_hint(hint.to_string());
    match name {
        "TimeZone" => time_zone(value).map(|zone| zone.to_string()).ok_or_else(|| {
            refused("Give a name such as Europe/Berlin, hours east of UTC, or an interval without days and months.")
        }),
        "DateStyle" => date_style(value, &current(name).unwrap_or_default()).ok_or_else(|| {
            refused("Give one of the styles ISO, SQL, Postgres and German, and one of the orders MDY, DMY and YMD.")
        }),
        "search_path" => match schema_names(value) {
            Some(_) => Ok(value.to_string()),
            None => Err(refused("Give names of schemas, separated by commas.")),
        },
        "default_text_search_config" => search_configuration(value)
            .ok_or_else(|| refused("Give a configuration from pg_ts_config, with its schema unless it is built in.")),
        EXTRA_ERRORS | EXTRA_WARNINGS if ExtraChecks::parse(value).is_none() => {
            Err(refused(&format!("Give all, none, or some of {}.", extra_checks::NAMES.join(", "))))
        }
        "application_name" => {
            let printable = |byte: u8| if (b' '..=b'~').contains(&byte) { char::from(byte) } else { '?' };
            Ok(names::cut(value.to_string()).bytes().map(printable).collect())
        }
        _ => Ok(value.to_string()),
    }
}

/// The qualified name of a text search configuration. One that is not built in is looked up when it is used.
fn search_configuration(value: &str) -> Option<String> {
    let (schema, name) = value.split_once('.').unwrap_or(("pg_catalog", value));
    match (&schema_names(schema)?[..], &schema_names(name)?[..]) {
        ([schema], [name]) if schema == "pg_catalog" => {
            configuration::built_in().any(|(_, known, _)| known == name).then(|| format!("pg_catalog.{name}"))
        }
        ([_], [_]) => Some(value.to_owned()),
        _ => None,
    }
}

/// An interval counts east of UTC, unlike the offset of a POSIX zone.
fn time_zone(value: &str) -> Option<Zone> {
    let lower = value.trim().to_ascii_lowercase();
    let Some(quoted) = lower.strip_prefix("interval") else { return Zone::from_setting(value) };
    let written = quoted.trim_start().strip_prefix('\'')?.strip_suffix('\'')?;
    match text::parse(written, DataType::of(TypeKind::Interval)).ok()? {
        Value::Interval(Interval { months: 0, days: 0, micros }) => {
            let seconds = i32::try_from(micros / 1_000_000).ok()?;
            (seconds.unsigned_abs() <= 24 * 3600).then(|| Zone::fixed(seconds))
        }
        _ => None,
    }
}

/// An output style and an input order. What is not named stays, except that German implies DMY.
fn date_style(value: &str, current: &str) -> Option<String> {
    let (mut format, mut order) = (None, None);
    let mut unnamed = current.split_once(", ").unwrap_or(("ISO", "MDY"));
    for part in value.split(',').map(str::trim) {
        let (slot, named) = match part.to_ascii_uppercase().as_str() {
            "DEFAULT" => {
                unnamed = ("ISO", "MDY");
                continue;
            }
            "YMD" => (&mut order, "YMD"),
            "DMY" | "EURO" | "EUROPEAN" => (&mut order, "DMY"),
            "MDY" | "US" | "NONEURO" | "NONEUROPEAN" => (&mut order, "MDY"),
            "POSTGRESQL" => (&mut format, DateFormat::Postgres.name()),
            other => (&mut format, DateFormat::named(other)?.name()),
        };
        if slot.replace(named).is_some_and(|before| before != named) {
            return None;
        }
    }
    let implied = format.filter(|format| *format == DateFormat::German.name()).map(|_| "DMY");
    Some(format!("{}, {}", format.unwrap_or(unnamed.0), order.or(implied).unwrap_or(unnamed.1)))
}

/// Any unambiguous beginning of a word for true or false counts.
fn on_or_off(value: &str) -> Option<&'static str> {
    let value = value.trim().to_ascii_lowercase();
    let begins = |words: [&str; 4]| words.iter().any(|word| word.starts_with(&value));
    match (begins(["on", "true", "yes", "1"]), begins(["off", "false", "no", "0"])) {
        (true, false) => Some("on"),
        (false, true) => Some("off"),
        _ => None,
    }
}
