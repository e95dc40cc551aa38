//! `table AS OF SYSTEM TIME time`: the name and the columns are those of that time, and the privileges those of now.
//!
//! A plan that may be kept leaves a relative time or a parameter [open](PastTime::OPEN), and each run is planned again.

use super::{
    Binder, column_needs,
    from::scan,
    lookup::Mode,
    policies::visible_past_rows,
    relation::Name,
    scope::{Clause, Namespace, Scope, ScopeColumn},
};
use crate::{
    base::{
        sqlstate::SqlState,
        system_time,
        types::{DataType, TypeCatalog, TypeKind},
    },
    catalog::{
        Catalog, Privileges, Relation, Table,
        past::{PastCatalog, PastTable, PastTime, time_of},
    },
    error::{Error, Result},
    sql::{
        builtin::relations,
        expr::{Expr, constant},
        parse::markers::SystemTime,
        plan::{expressions::any, logical::Logical},
    },
};
use sqlparser::ast;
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
    let (past, is_open) = catalog_of(binder, time).map_err(|error| binder.at(error, time.span))?;
    let mut table = past_table(binder, name, &past).map_err(|error| binder.at(error, name.span))?;
    if is_open {
        context.state.has_open_time.set(true);
        table.time = PastTime::OPEN;
    }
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

/// The catalog that describes the table, and whether the time stays open. For a parameter without a value it is the present one.
fn catalog_of(binder: &mut Binder<'_>, time: SystemTime<'_>) -> Result<(Arc<PastCatalog>, bool)> {
    let context = binder.context;
    if let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(written), span: _ }) = time.tree
        && let Ok(micros) = system_time::parse(written, context.style)
    {
        return Ok((context.statistics.catalog_at(micros)?, false));
    }
    // The given values are not the arguments of the function, so it has to be called.
    if !context.state.inlined.borrow().is_empty() {
        return Err(Error::unsupported("AS OF SYSTEM TIME in an inlined function"));
    }
    let (operand, is_open) = (operand(binder, time)?, !context.state.fixes_times.get());
    if is_open && any(&operand, &|part| matches!(part, Expr::Parameter { .. })) {
        let present = PastCatalog { time: PastTime::OPEN, catalog: context.catalog.clone(), unsealed: Vec::new() };
        return Ok((Arc::new(present), true));
    }
    let clock = context.statistics.clock().ok_or_else(|| Error::unsupported("AS OF SYSTEM TIME in this statement"))?;
    let mut clock = clock.clone();
    clock.parameters.clone_from(&context.state.given.borrow().values);
    let micros = time_of(&constant(&operand, &clock)?, &clock.session.style, clock.statement_micros)?;
    Ok((context.statistics.catalog_at(micros)?, is_open))
}

/// The time as text, an interval or a timestamp with a zone.
fn operand(binder: &mut Binder<'_>, time: SystemTime<'_>) -> Result<Expr> {
    // The time is needed before there are any rows, so the columns of outer queries are out of scope.
    let around = std::mem::take(&mut binder.around);
    let bound = binder.expression(time.tree, Scope { namespace: &Namespace::default(), clause: Clause::FromFunction });
    binder.around = around;
    let bound = binder.settle(bound?, time.span)?;
    match (bound.data_type().kind, bound.data_type().array) {
        (TypeKind::Text | TypeKind::Varchar | TypeKind::Interval | TypeKind::Timestamptz, false) => Ok(bound),
        (TypeKind::Timestamp | TypeKind::Date, false) => {
            binder.implicit(bound, DataType::of(TypeKind::Timestamptz), time.span)
        }
        _ => {
            let message = format!("argument of AS OF SYSTEM TIME cannot be of type {}", bound.data_type());
            Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Give a timestamp, an interval or text."))
        }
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
        if past.time.is_open() {
            return Err(Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", name.shown()))
                .with_hint("To read a table that was dropped or renamed, give the time as a constant."));
        }
        let message = format!("relation \"{}\" did not exist at {}", name.shown(), system_time::show(past.time.micros));
        return Err(Error::new(SqlState::UNDEFINED_TABLE, message).with_hint("Use the name that the table had then."));
    };
    let shares_ids = past.time.is_open() || past.shares_ids_with(context.catalog);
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
