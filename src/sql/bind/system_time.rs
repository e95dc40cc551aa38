//! `table AS OF SYSTEM TIME 'timestamp'`: the name and the columns are those of that time, and the privileges those of now.

use super::{
    Binder, column_needs, from::scan, lookup::Mode, policies::visible_past_rows, relation::Name, scope::ScopeColumn,
};
use crate::{
    base::{sqlstate::SqlState, system_time, types::TypeCatalog},
    catalog::{
        Catalog, Privileges, Relation, Table,
        past::{PastCatalog, PastTable},
    },
    error::{Error, Result},
    sql::{builtin::relations, parse::markers::SystemTime, plan::logical::Logical},
};
use std::sync::Arc;

/// The rows that a table had at a time, and their columns.
pub(super) fn past_rows(
    binder: &mut Binder<'_>,
    name: &Name,
    time: SystemTime<'_>,
) -> Result<(Logical, Vec<ScopeColumn>)> {
    let context = binder.context;
    if !matches!(binder.lookup.mode, Mode::Searching) {
        let error = binder.unsupported("AS OF SYSTEM TIME in a stored definition", time.span);
        return Err(error.with_hint("That history will expire. Copy the rows with CREATE TABLE ... AS."));
    }
    let has_no_history = match binder.relation(name) {
        _ if name.schema.is_none() && binder.with.find(&name.name).is_some() => true,
        Some(Relation::Table(id)) => id.is_temporary(),
        Some(_) => false,
        None => relations::relation(name.schema.as_deref(), &name.name).is_some(),
    };
    if has_no_history {
        return Err(binder.at(not_a_table(name), name.span));
    }
    context.state.is_private.set(true);
    let past = system_time::parse(time.text, context.style).and_then(|micros| context.statistics.catalog_at(micros));
    let past = past.map_err(|error| binder.at(error, time.span))?;
    let table = past_table(binder, name, &past).map_err(|error| binder.at(error, name.span))?;
    let (_, mut named) = scan(&table.table, false);
    // Clients would look these up in the present catalog, but grants on columns are checked by them.
    if column_needs::followed_relation(binder, table.table.id.0).is_none() {
        named.iter_mut().for_each(|column| column.origin = None);
    }
    let then = table.table.clone();
    let columns = table.table.readable_columns().map(|(position, _)| position).collect();
    let types = table.table.columns.iter().map(|column| column.data_type).collect();
    let plan = Logical::Virtual { relation: name.shown(), declared: &[], columns, types, past: Some(Arc::new(table)) };
    match context.catalog.table(then.id).filter(|_| past.shares_ids_with(context.catalog)) {
        Some(present) => Ok((visible_past_rows(binder, (&then, present), plan)?, named)),
        None => Ok((plan, named)),
    }
}

fn past_table(binder: &mut Binder<'_>, name: &Name, past: &PastCatalog) -> Result<PastTable> {
    let context = binder.context;
    let table = match past.catalog.resolve_relation(
        context.database,
        context.search_path,
        name.schema.as_deref(),
        &name.name,
    ) {
        Some(Relation::Table(id)) => past.catalog.table(id),
        Some(_) => return Err(not_a_table(name)),
        None => None,
    };
    let Some(table) = table else {
        let message = format!("relation \"{}\" did not exist at {}", name.shown(), system_time::show(past.time.micros));
        return Err(Error::new(SqlState::UNDEFINED_TABLE, message).with_hint("Use the name that the table had then."));
    };
    let shares_ids = past.shares_ids_with(context.catalog);
    if shares_ids && context.catalog.table(table.id).is_some() {
        binder.need(table, Privileges::SELECT | Privileges::BY_COLUMNS);
    } else if !context.catalog.roles().is_superuser(context.actor.role) {
        // Its grants of that time may have been revoked before it was dropped.
        return Err(Error::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for table {}", table.name),
        )
        .with_hint("Only a superuser can read a table that has been dropped, or replaced by a restore."));
    }
    if past.catalog.materialized_view(table.id).is_some_and(|view| !view.is_populated) {
        let message = format!("materialized view \"{}\" had not been populated", table.name);
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("Choose a later time."));
    }
    check_types(table, &past.catalog, context.catalog, shares_ids)?;
    let mut table = Table::clone(table);
    // The expressions of other indexes would be bound with the present functions.
    table.indexes.retain(|index| index.is_plain());
    Ok(PastTable { time: past.time, keyspaces: past.keyspaces_of(&table)?, table: Arc::new(table) })
}

/// The statement compares and prints the old values by the present definitions of their types.
fn check_types(table: &Table, then: &Catalog, now: &Catalog, shares_ids: bool) -> Result<()> {
    let has_changed = |oid: u32| {
        then.labels(oid).is_some() && now.labels(oid).is_none()
            || !shares_ids && then.labels(oid) != now.labels(oid)
            || then.composite_fields(oid) != now.composite_fields(oid)
    };
    for (_, column) in table.live_columns() {
        if then.types_within(column.data_type.into()).into_iter().any(has_changed) {
            let message = format!("the type of column \"{}\" has been dropped or altered since", column.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("`distdb backup --as-of` saves the table with its types of that time."));
        }
    }
    Ok(())
}

fn not_a_table(name: &Name) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("\"{}\" cannot be read as of a past time", name.shown()))
        .with_hint("Only permanent tables have history. Put AS OF SYSTEM TIME after each table that the query reads.")
}
