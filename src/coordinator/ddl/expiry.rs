//! SET and RESET of a table's parameters, among which are those of row expiry.

use super::edit::{annotate_table, change_parameters, position_of};
use crate::{
    base::{
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
        value::{Interval, Value},
    },
    catalog::{
        Table, TableKind,
        expiry::{self, Expiry, TTL, TTL_COLUMN, TTL_PAUSED},
        replacement,
    },
    coordinator::{execution::Execution, state::connection::Connection},
    error::{Error, Result},
};

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Fails unless a new `ttl` has one meaning. A dump may have any that an earlier release has stored, and its script turns off
/// `check_function_bodies`.
fn check_ttl(connection: &Connection, written: &str) -> Result<()> {
    let Some((interval, _)) = expiry::parse_ttl(written) else {
        return Err(invalid(format!("invalid value for parameter \"{TTL}\": {written}"))
            .with_hint("Give an interval with its unit, from '0 seconds' to '1000 years'."));
    };
    let clear = expiry::clear_ttl(written);
    let is_restored = connection.settings.get("check_function_bodies").as_deref() == Some("off");
    if clear == written || is_restored || interval == Interval::default() {
        return Ok(());
    }
    Err(invalid(format!("ambiguous value for parameter \"{TTL}\": {written}"))
        .with_detail(format!("As an interval it is {clear}."))
        .with_hint("Write each number with its unit, such as '6 months', '6 minutes' or '1 day 12 hours'."))
}

/// Applies lists of `name=value` and of names to a descriptor.
pub fn apply(execution: &Execution<'_>, table: &mut Table, set: &[String], reset: &[String]) -> Result<()> {
    let mut parameters = std::mem::take(&mut table.parameters);
    if reset.iter().all(|name| name != TTL) {
        parameters.extend(expiry::options(table).into_iter().map(|(name, value)| format!("{name}={value}")));
    }
    change_parameters(&mut parameters, set, reset);
    let own = [TTL, TTL_COLUMN, TTL_PAUSED].map(|name| {
        let place = parameters.iter().position(|it| it.split('=').next() == Some(name))?;
        Some(parameters.remove(place).split_off(name.len() + 1))
    });
    table.parameters = parameters;
    table.expiry = match own {
        [None, None, None] => None,
        [Some(ttl), Some(column), paused] => {
            if set.iter().any(|it| it.split('=').next() == Some(TTL)) {
                check_ttl(execution.connection, &ttl)?;
            }
            let paused = paused.map(|it| text::parse(&it, DataType::of(TypeKind::Bool))).transpose()?;
            let column = table.columns[position_of(table, &column)?].id;
            Some(Box::new(Expiry { column, ttl, is_paused: matches!(paused, Some(Value::Bool(true))) }))
        }
        _ => {
            return Err(invalid(format!("row expiry needs both {TTL} and {TTL_COLUMN}"))
                .with_hint("Write (ttl = '30 days', ttl_column = 'created_at'). RESET (ttl) ends it."));
        }
    };
    check(table)
}

/// ALTER TABLE … SET or RESET.
pub fn set_parameters(execution: &mut Execution<'_>, old: &Table, set: &[String], reset: &[String]) -> Result<()> {
    let mut new = old.clone();
    apply(execution, &mut new, set, reset)?;
    let catalog = execution.connection.catalog();
    if new.expiry.is_some() && replacement::pending_for(&catalog, old.id).is_some_and(|it| it.hidden.is_multi()) {
        return Err(super::replication::in_progress(old));
    }
    annotate_table(execution, old.id, |table| *table = new)
}

/// Whether SET or RESET names an option of row expiry.
pub fn is_named(set: &[String], reset: &[String]) -> bool {
    set.iter().chain(reset).any(|parameter| parameter.starts_with(TTL))
}

/// Fails unless a table's definition suits its row expiry.
pub fn check(table: &Table) -> Result<()> {
    let Some(expiry) = &table.expiry else { return Ok(()) };
    if table.is_multi() || table.kind != TableKind::Ordinary {
        return Err(Error::unsupported("row expiry of a multi-leader table, temporary table or materialized view")
            .with_hint("Use a permanent table with replication = 'raft' or 'leader'."));
    }
    let column = &table.columns[usize::from(expiry.column.0)];
    let is_time = matches!(column.data_type.kind, TypeKind::Timestamptz | TypeKind::Timestamp | TypeKind::Date);
    if is_time && !column.data_type.array {
        return Ok(());
    }
    let message = format!("{TTL_COLUMN} \"{}\" must be of type timestamptz, timestamp or date", column.name);
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message)
        .with_hint("Name a column with a time, which may be generated."))
}

/// Fails for DROP COLUMN without CASCADE if rows expire by that column.
pub fn check_unused(table: &Table, position: usize) -> Result<()> {
    let column = &table.columns[position];
    if table.expiry.as_ref().is_none_or(|expiry| expiry.column != column.id) {
        return Ok(());
    }
    let message = format!("cannot drop column {} of table {} because it is its {TTL_COLUMN}", column.name, table.name);
    Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("Use RESET (ttl) first, or CASCADE to end the expiry of its rows."))
}
