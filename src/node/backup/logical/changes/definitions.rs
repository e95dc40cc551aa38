//! The catalog of a moment, made fit for the rows that a restore has for it.
//!
//! A table outside the stream gets its definition of that moment, because other objects may depend on that, and the rows of the
//! full backup. So its definition must promise nothing that was only checked on later rows.

use super::{is_streamed, sort::Run, warning};
use crate::{
    base::ids::{IndexId, TableId},
    catalog::{self, Catalog, Column, Index, IndexState, Sequence, SequenceValue, Table, sequence_blocks::Counter},
    coordinator::parts_of,
    error::{Error, Result},
};
use std::{collections::BTreeMap, sync::Arc};

/// The catalog of a full backup with the sorted changes, and with each sequence at the end of its reserved values.
pub(super) fn catalog_after(saved: &Catalog, changes: &mut Run) -> Result<Catalog> {
    let mut stored = saved.clone();
    for sequence in saved.sequences() {
        // The backup has raised it, but the counters go by the cluster's.
        stored.put_sequence(Sequence { generation: sequence.generation.wrapping_sub(1), ..Sequence::clone(sequence) });
    }
    let mut read = |prefix| -> Result<BTreeMap<Vec<u8>, Option<Vec<u8>>>> {
        changes.read(changes.part(prefix))?.map(|entry| entry.map(|(key, (_, value))| (key, value))).collect()
    };
    let (mut rows, mut counters) =
        (BTreeMap::from_iter(catalog::differences(None, &stored)?), read(Counter::prefix())?);
    rows.extend(read(catalog::SYSTEM_PREFIX)?);
    let mut catalog = catalog::from_rows(rows.into_iter().filter_map(|(key, value)| Some((key, value?))))?;
    for sequence in Vec::from_iter(catalog.sequences().cloned()) {
        let counter = Counter::decode(&sequence, counters.remove(&Counter::key(sequence.counter())).flatten())?;
        let (initial, generation) =
            (counter.furthest(&sequence.options, counter.value), sequence.generation.wrapping_add(1));
        catalog.put_sequence(Sequence { initial, generation, ..Sequence::clone(&sequence) });
    }
    Ok(catalog)
}

/// The table of the full backup whose rows a table begins with.
pub(super) fn origin<'c>(saved: &'c Catalog, catalog: &Catalog, table: &Table) -> Option<&'c Arc<Table>> {
    let old = saved.table(table.id)?;
    if old.storage == table.storage {
        return Some(old);
    }
    // After TRUNCATE, a rewrite or a change of replication, the stream has all rows of a Raft table.
    let layout = |it: &Table| {
        let column = |column: &Column| (column.data_type, column.crdt, column.dropped, column.generated.clone());
        let key = it.primary_key.as_ref().map(|key| key.columns.clone());
        (Vec::from_iter(it.columns.iter().map(column)), key, it.multi.as_ref().map(|options| options.conflict))
    };
    (!is_streamed(catalog, table) && layout(old) == layout(table)).then_some(old)
}

/// Adapts the tables outside the stream, and those that refer to them. Returns a warning for each.
pub(super) fn fit_other_tables(catalog: &mut Catalog, saved: &Catalog, saved_at: &str) -> Vec<(TableId, Error)> {
    let mut warnings = Vec::new();
    for part in parts_of(catalog).into_iter().filter(|part| part.index == IndexId::PRIMARY) {
        let Some(mut table) = catalog.table(part.table).map(|it| Table::clone(it)) else { continue };
        let (name, mut notes) = (part.name, invalidate_foreign_keys(catalog, &mut table));
        let hint = "Only Raft tables have a stream of changes.";
        let found = match origin(saved, catalog, &table) {
            _ if is_streamed(catalog, &table) && notes.is_empty() => continue,
            _ if is_streamed(catalog, &table) => warning(format!("{name} refers to rows of {saved_at}"), hint),
            Some(old) => {
                notes.extend(weaken(&mut table, old));
                advance_sequences(catalog, saved, &table);
                warning(format!("{name} is covered only at full backups: it has its rows of {saved_at}"), hint)
            }
            None => warning(
                format!(
                    "{name} is covered only at full backups: it is empty, as it was created or rewritten after {saved_at}"
                ),
                "Name a full backup in `distdb restore --table` to get the table as it was then.",
            ),
        };
        warnings.push((table.id, if notes.is_empty() { found } else { found.with_detail(notes.join(" ")) }));
        catalog.put_table(table);
    }
    warnings
}

fn invalidate_foreign_keys(catalog: &Catalog, table: &mut Table) -> Vec<String> {
    let is_current = |id: TableId| catalog.table(id).is_some_and(|it| is_streamed(catalog, it));
    let mut notes = Vec::new();
    for key in table.foreign_keys.iter_mut().filter(|key| !is_current(table.id) || !is_current(key.parent)) {
        if std::mem::take(&mut key.validated) {
            notes.push(format!("Foreign key \"{}\" is NOT VALID.", key.name));
        }
    }
    notes
}

/// Withdraws what the rows of `old` may not satisfy.
fn weaken(table: &mut Table, old: &Table) -> Vec<String> {
    let mut notes = Vec::new();
    for (position, column) in table.columns.iter_mut().enumerate().filter(|(_, column)| !column.dropped) {
        let before = old.columns.get(position);
        // A rewrite stores this value in the rows.
        column.missing = before.map_or(column.missing.take(), |before| before.missing.clone());
        if !before.map_or(column.missing.is_some(), |before| before.not_null) && std::mem::take(&mut column.not_null) {
            notes.push(format!("Column \"{}\" has lost NOT NULL.", column.name));
        }
    }
    for check in &mut table.checks {
        if !old.checks.iter().any(|it| it.oid == check.oid && it.validated) && std::mem::take(&mut check.validated) {
            notes.push(format!("Constraint \"{}\" is NOT VALID.", check.name));
        }
    }
    // The replicas of a multi-leader table build its indexes from the rows.
    for index in table.indexes.iter_mut().filter(|index| index.is_maintained() && !old.is_multi()) {
        let entries = |it: &Index| (it.id, it.oid, it.state, it.zone_rules.clone());
        if !old.indexes.iter().any(|it| entries(it) == entries(index)) {
            index.state = IndexState::Invalid;
            notes.push(format!("Index \"{}\" is invalid until REINDEX.", index.name));
        }
    }
    notes
}

/// A sequence may have been set back behind the saved rows, and multi-leader rows may be later than the moment.
fn advance_sequences(catalog: &mut Catalog, saved: &Catalog, table: &Table) {
    let defaults = table.columns.iter().filter_map(|column| column.default.as_ref());
    let used = defaults.flat_map(|default| &default.meanings().uses).map(|object| object.oid);
    for oid in Vec::from_iter(used.chain(catalog.owned_sequences(table.id).iter().copied())) {
        let Some((sequence, old)) = catalog.sequence(oid).cloned().zip(saved.sequence(oid)) else { continue };
        let last_value = old.initial.last_value.clamp(sequence.options.min, sequence.options.max);
        let initial = sequence.options.further(sequence.initial, SequenceValue { last_value, ..old.initial });
        catalog.put_sequence(Sequence { initial, ..Sequence::clone(&sequence) });
    }
}
