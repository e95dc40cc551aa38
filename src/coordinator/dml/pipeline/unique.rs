//! Deferrable unique constraints. Their index takes duplicates; the check locks the value and then counts its rows.
//!
//! Of two transactions that write the same value, the second to check waits for the first one's lock, and then sees its row.
//! Before a check fails, it waits for the transactions that are taking the value away from the other rows.
//!
//! An outdated unique index is checked here too, by a scan (`outdated.rs`).

use super::{
    Pipeline,
    lookup::{Lookup, keys_at_once},
    outdated::rows_by_key,
    row_locks::outlast_writers,
    rows::Row,
};
use crate::{
    base::{boxed::boxed, key, sqlstate::SqlState, value::Value},
    catalog::{Catalog, Index, Table, index::Outdated},
    coordinator::{
        execution::{Execution, host::locking::unrecorded_values, write::layout},
        state::constraints::{Event, EventKind},
    },
    error::Result,
    kv::Level,
    sql::{modify::Layout, plan::write::TableRules},
};
use std::{collections::BTreeSet, sync::Arc};

/// The stored positions of the key columns that are not computed.
pub fn positions(index: &Index) -> Vec<usize> {
    index.columns.iter().filter(|part| part.expression().is_none()).map(|part| usize::from(part.column.0)).collect()
}

/// Looks for the rows with some keys of an index. One with stored SQL, that of an exclusion constraint, takes one key at a time.
async fn rows_with<'t>(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    (table, index, positions): (&'t Arc<Table>, &Index, &'t [usize]),
    keys: &[Vec<Value>],
) -> Result<Lookup<'t>> {
    match keys {
        [only] if index.stored_sql().next().is_some() => {
            boxed(Lookup::of_entry(execution, pipeline, (table, index), only)).await
        }
        _ => Lookup::start(execution, pipeline, (table, positions), keys, &[]).await,
    }
}

/// Queues a check for each deferrable or outdated key that a row has got.
pub fn queue(pipeline: &mut Pipeline, rules: &TableRules, layout: &Layout<'_>, row: &Row) -> Result<()> {
    let table = &rules.table;
    let is_checked =
        |index: &&Index| index.deferral.is_deferrable() || index.unique && rules.outdated.contains_key(&index.id);
    for index in table.indexes.iter().filter(is_checked).filter(|index| index.is_maintained() && !row.new.is_empty()) {
        let Some(key) = layout.unique_prefix(index, &row.new)? else { continue };
        let read = index.stored_sql().flat_map(|sql| sql.row_columns()).map(|column| usize::from(column.0));
        if row.changes(&Vec::from_iter(positions(index).into_iter().chain(read))) {
            let kind = EventKind::Unique { values: layout.key_values(index, &row.new)?, key };
            pipeline.events.push(Event { table: table.id, oid: index.oid, deferral: index.deferral, kind })?;
        }
    }
    Ok(())
}

/// Checks the events of one index.
pub async fn check(execution: &mut Execution<'_>, pipeline: &mut Pipeline, events: Vec<Event>) -> Result<()> {
    let catalog = execution.connection.catalog();
    for event in duplicated(execution, pipeline, events).await? {
        let (EventKind::Unique { key, values }, Some((table, index))) = (&event.kind, index_of(&catalog, &event))
        else {
            continue;
        };
        if index.is_immediate() {
            // Writing the entry has waited for the other writers of the value.
            return Err(execution.connection.duplicate_key(key));
        }
        let positions = positions(index);
        let mut lookup =
            rows_with(execution, pipeline, (table, index, &positions), std::slice::from_ref(values)).await?;
        let mut may_have_missed = false;
        while let Some(rows) = lookup.next(execution).await? {
            // An entry's key is the value followed by the row's primary key.
            let entry = |row: &Row| [&key[..], row.key.get(key::PREFIX_BYTES..).unwrap_or_default()].concat();
            let entries = Vec::from_iter(rows.iter().map(entry));
            outlast_writers(execution, pipeline, table, &entries).await?;
            if execution.transaction().level() == Level::Serializable {
                let view = execution.transaction().view();
                may_have_missed |= unrecorded_values(execution, &entries, view).await?.contains(&None);
            }
        }
        if !duplicated(execution, pipeline, vec![event.clone()]).await?.is_empty() {
            // The transaction may have read that the value is absent. If its reads still hold, the next attempt reports the duplicate.
            return Err(if may_have_missed {
                crate::txn::stale_snapshot()
            } else {
                execution.connection.duplicate_key(key)
            });
        }
    }
    Ok(())
}

/// `None` if the table or the index was dropped.
fn index_of<'c>(catalog: &'c Catalog, event: &Event) -> Option<(&'c Arc<Table>, &'c Index)> {
    let table = catalog.table(event.table)?;
    Some((table, table.indexes.iter().find(|index| index.oid == event.oid)?))
}

/// Too many locks escalate to a lock of the table, which keeps other transactions from writing any value.
async fn lock_values(execution: &mut Execution<'_>, table: &Table, keys: Vec<Vec<u8>>) -> Result<()> {
    let (cancel, timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    let transaction = execution.transaction();
    if transaction.has_locked_table(table.id) {
        return Ok(());
    }
    let used = transaction.table_use(table).into_iter().collect();
    let locked = cancel.race(transaction.lock(used, keys, timeout)).await;
    if locked.as_ref().is_err_and(|error| error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED) {
        return boxed(transaction.lock_table(table.id, timeout, cancel.requested())).await;
    }
    locked
}

/// Locks the values of one index's events, and gives an event for each value that several rows have.
pub async fn duplicated(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    events: Vec<Event>,
) -> Result<Vec<Event>> {
    let catalog = execution.connection.catalog();
    let Some((table, index)) = events.first().and_then(|event| index_of(&catalog, event)) else {
        return Ok(Vec::new());
    };
    if index.stored_sql().next().is_some() {
        let rules = boxed(pipeline.rules_of(execution, table.id)).await?;
        if rules.outdated.contains_key(&index.id) {
            return boxed(duplicated_in_rows(execution, pipeline, (&*rules, index), events)).await;
        }
    }
    let (positions, mut duplicated) = (positions(index), Vec::new());
    for part in events.chunks(if index.stored_sql().next().is_some() { 1 } else { keys_at_once(&positions) }) {
        let checks = part.iter().filter_map(|event| match &event.kind {
            EventKind::Unique { values, key } => Some((key.clone(), values.clone())),
            _ => None,
        });
        let (keys, values): (Vec<_>, Vec<_>) = checks.unzip();
        pipeline.output.flush(execution).await?;
        lock_values(execution, table, keys).await?;
        pipeline.output.renumber(execution);
        let mut lookup = rows_with(execution, pipeline, (table, index, &positions), &values).await?;
        let mut counts = vec![0_u64; part.len()];
        while let Some(rows) = lookup.next(execution).await? {
            rows.iter().for_each(|row| counts[row.place] += 1);
        }
        duplicated.extend(part.iter().zip(counts).filter(|(_, count)| *count > 1).map(|(event, _)| event.clone()));
    }
    Ok(duplicated)
}

/// The same for an outdated index, with one scan for all events.
async fn duplicated_in_rows(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    (rules, index): (&TableRules, &Index),
    mut events: Vec<Event>,
) -> Result<Vec<Event>> {
    let key_of = |event: &Event| match &event.kind {
        EventKind::Unique { key, .. } => Some(key.clone()),
        _ => None,
    };
    let (catalog, keys) = (execution.connection.catalog(), BTreeSet::from_iter(events.iter().filter_map(key_of)));
    pipeline.output.flush(execution).await?;
    if rules.outdated.get(&index.id) == Some(&Outdated::MixedZones) {
        // Another node may compute another key for an equal row.
        lock_values(execution, &rules.table, vec![layout(&catalog, &rules.table)?.common_key(index)?]).await?;
    } else if !index.is_immediate() {
        lock_values(execution, &rules.table, keys.iter().cloned().collect()).await?;
    }
    pipeline.output.renumber(execution);
    let (view, _snapshot) = pipeline.output.latest_view(execution).await?;
    let found = rows_by_key(execution, pipeline, (rules, index), &keys, view).await?;
    events.retain(|event| key_of(event).and_then(|key| found.get(&key)).is_some_and(|(_, rows)| *rows > 1));
    Ok(events)
}
