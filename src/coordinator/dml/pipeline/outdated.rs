//! Writes to a table with an outdated index (`sql/bind/outdated_indexes.rs`).
//!
//! The entries of such an index prove nothing: a row may have its entry under another key, and a deleted row may have left one. So a new
//! entry overwrites whatever is there, which still locks its key, and a scan of the rows takes the place of reading the index.

use super::{
    Pipeline, bind,
    lookup::row_key,
    rows::{Row, add_index_values, by_position},
};
use crate::{
    base::{
        key,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{Index, Table, trigger::TriggerEvent},
    coordinator::execution::{Execution, write::layout},
    error::{Error, Result},
    sql::{bind::write_rules::rows_with_keys, plan::write::TableRules},
    txn::ReadView,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How often a writer looks whether the index has been withdrawn, and the pause in between.
const WITHDRAWAL_POLLS_MAX: usize = 500;
const WITHDRAWAL_PAUSE: Duration = Duration::from_millis(20);

/// Waits until the nodes with other time zone rules have stopped trusting an index (`index_rebuilds/withdraw.rs`). It always fails:
/// that changes the table's version, so the statement must be planned again.
pub async fn await_withdrawal(execution: &Execution<'_>, table: &Table) -> Result<()> {
    let shard = &execution.connection.core.shard;
    for _ in 0..WITHDRAWAL_POLLS_MAX {
        if shard.catalog().table(table.id).is_none_or(|now| now.version > table.version) {
            return Err(crate::txn::stale_snapshot().with_stale_catalog());
        }
        shard.env().sleep(WITHDRAWAL_PAUSE).await;
        execution.connection.cancel.check()?;
    }
    let message = format!("an index of table \"{}\" is in use under other time zone rules", table.name);
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("End the open transactions that use the table, and try again."))
}

/// Lets the new entries of outdated indexes replace existing ones.
pub fn overwrite_entries(rules: &TableRules, writes: &mut [Write]) {
    for write in writes {
        if let WriteKind::Insert(value) = &mut write.kind
            && key::split(&write.key).is_some_and(|(_, index, ..)| rules.outdated.contains_key(&index))
        {
            write.kind = WriteKind::Put(std::mem::take(value));
        }
    }
}

/// For each of the `wanted` keys of a unique index that some row has: the primary key of one such row, and their number.
pub async fn rows_by_key(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    (rules, index): (&TableRules, &Index),
    wanted: &BTreeSet<Vec<u8>>,
    view: ReadView,
) -> Result<BTreeMap<Vec<u8>, (Vec<u8>, u64)>> {
    let (catalog, table) = (execution.connection.catalog(), &rules.table);
    let mut found = BTreeMap::<Vec<u8>, (Vec<u8>, u64)>::new();
    let Some(program) = rules.index_values.as_ref().filter(|_| !wanted.is_empty()) else { return Ok(found) };
    let mut read = BTreeSet::from_iter(super::unique::positions(index));
    read.extend(program.inputs.iter().map(|(position, _)| *position));
    let (columns, layout) = (Vec::from_iter(read), layout(&catalog, table)?);
    let plan = bind(execution, |context| Ok(rows_with_keys(table, &columns, (&[], &[]), &[], context))).await?;
    let mut query = execution.query_at(&plan, pipeline.context.clone(), view, None)?;
    while let Some(batch) = execution.next_batch(&mut query).await? {
        let mut rows = Vec::with_capacity(batch.rows);
        for number in 0..batch.rows {
            let old = by_position(table, &columns, batch.columns.iter().map(|column| column.value(number)));
            rows.push(Row {
                key: row_key(batch.columns.last().map(|keys| keys.value(number)))?,
                old,
                ..Row::default()
            });
        }
        add_index_values(execution, pipeline, program, TriggerEvent::Delete, &mut rows).await?;
        for row in rows {
            if let Some(entry) = layout.unique_prefix(index, &row.old)?.filter(|entry| wanted.contains(entry)) {
                let primary_key = row.key.get(key::PREFIX_BYTES..).unwrap_or_default();
                found.entry(entry).or_insert_with(|| (primary_key.to_vec(), 0)).1 += 1;
            }
        }
    }
    Ok(found)
}

/// Replaces what was read for `keys` in outdated indexes by the entries that the rows should have.
pub async fn correct_entries(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    (rules, view): (&TableRules, ReadView),
    keys: Vec<Vec<u8>>,
    entries: &mut BTreeMap<Vec<u8>, Vec<u8>>,
) -> Result<()> {
    for index in rules.outdated.keys().filter_map(|id| rules.table.index(*id)) {
        let is_own = |entry: &&Vec<u8>| key::split(entry).is_some_and(|(_, id, ..)| id == index.id);
        let wanted = BTreeSet::from_iter(keys.iter().filter(is_own).cloned());
        entries.retain(|entry, _| !wanted.contains(entry));
        let found = rows_by_key(execution, pipeline, (rules, index), &wanted, view).await?;
        entries.extend(found.into_iter().map(|(entry, (primary_key, _))| (entry, primary_key)));
    }
    Ok(())
}
