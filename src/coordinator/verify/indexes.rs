//! Checks an index from both sides: each row must have its entries, and each entry must be one that its row should have.

use super::{
    FindingKind,
    finding::{Checked, show_key},
    rows::{Checker, ROWS_AT_ONCE, Row},
    source::{Page, Source},
};
use crate::{
    base::{ids::PartitionId, key, limits::KEY_BYTES_MAX, sqlstate::SqlState, value::Value, write::WriteKind},
    catalog::{Index, Table},
    coordinator::ddl::fill::with_only_index,
    error::Result,
    rpc::calls::KeyValue,
    sql::{
        bind::{new_values::index_values, outdated_indexes},
        expr::Expr,
        modify::Layout,
    },
    tablet::multi::long_entry_marker,
};
use std::collections::BTreeMap;

/// Computes the entries that rows should have in one index.
struct Entries {
    /// The table without its other indexes.
    table: Table,
    expressions: Vec<Expr>,
}

impl Entries {
    /// `None` for an outdated index, which the first step reports as a whole.
    async fn new(checker: &Checker<'_>, index: &Index) -> Result<Option<Entries>> {
        let table = with_only_index(&checker.part.table, index.id);
        let expressions = checker
            .bind(|context| {
                outdated_indexes::reason(context.catalog, &table, index)
                    .is_none()
                    .then(|| index_values(&table, context))
                    .transpose()
            })
            .await?;
        Ok(expressions.map(|expressions| Entries { table, expressions }))
    }

    /// What a multi-leader replica stores instead of an entry that is too long.
    fn marker(&self, row: &Row<'_>) -> Vec<u8> {
        long_entry_marker(self.table.storage, self.table.indexes[0].id, row.key)
    }

    /// For each row its entries in order, or the reason why it can have none. Only a GIN index has several.
    async fn of(&self, checker: &mut Checker<'_>, rows: &[Row<'_>]) -> Result<Vec<Result<Vec<KeyValue>>>> {
        let (layout, mut entries) =
            (Layout::new(&self.table, &checker.part.row_keyspace), Vec::with_capacity(rows.len()));
        let inputs = Vec::from_iter(self.table.columns.iter().map(|column| column.data_type).enumerate());
        for rows in rows.chunks(ROWS_AT_ONCE) {
            for (row, computed) in rows.iter().zip(checker.evaluate(&self.expressions, &inputs, rows).await?) {
                entries.push(computed.and_then(|computed| {
                    let values: Vec<Value> = row.values.iter().cloned().chain(computed).collect();
                    let mut own = Vec::new();
                    let made = layout.index_entries(row.key, &values, |key, kind| {
                        if let WriteKind::Insert(value) | WriteKind::Put(value) = kind {
                            own.push((key, value));
                        }
                    });
                    match made {
                        Ok(()) => Ok(own),
                        Err(error) if self.table.is_multi() && error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => {
                            Ok(vec![(self.marker(row), row.key.to_vec())])
                        }
                        Err(error) => Err(error),
                    }
                }));
            }
            checker.source.basis().router.env().yield_if_needed().await;
        }
        Ok(entries)
    }
}

/// The key of the row that an entry points to.
fn row_key(checker: &Checker<'_>, index: &Index, (entry, value): (&[u8], &[u8])) -> Option<Vec<u8>> {
    let table = &*checker.part.table;
    let columns = if index.unique {
        table.entry_row_key(index, value)
    } else {
        table.behind_index_columns(index, entry.get(key::PREFIX_BYTES..)?)?
    };
    Layout::new(table, &checker.part.row_keyspace).primary_key_from(columns).ok()
}

/// Finds the rows that lack their entry, or share it with another row.
pub(super) async fn check_rows(
    checker: &mut Checker<'_>,
    index: &Index,
    rows: &[Row<'_>],
    checked: &mut Checked,
) -> Result<()> {
    let (table, source, mut expected) = (&*checker.part.table, checker.source, Vec::with_capacity(rows.len()));
    if let Source::Replica(_, unit, _) = source {
        // Waits until the replica has built the index.
        let start = key::prefix(table.storage, index.id, PartitionId(0)).to_vec();
        source.page(unit, start.clone()..key::successor(&start)).await?;
    }
    let Some(entries) = Entries::new(checker, index).await? else { return Ok(()) };
    for (row, entry) in rows.iter().zip(entries.of(checker, rows).await?) {
        match entry {
            Ok(own) => expected.extend(own.into_iter().map(|entry| (row, entry))),
            Err(error) => {
                let message = format!("it cannot have an entry in index \"{}\": {}", index.name, error.message());
                row.report(table, FindingKind::BadRow, message, checked);
            }
        }
    }
    let keys = Vec::from_iter(expected.iter().map(|(_, (key, _))| key.as_slice()));
    let pointed_to = |place: usize, value: Vec<u8>| row_key(checker, index, (keys[place], &value));
    let found = source.get(&keys, |place, value| (value == expected[place].1.1, pointed_to(place, value))).await?;
    for ((row, (entry, _)), found) in expected.iter().zip(found) {
        let shown = || match *entry == entries.marker(row) {
            true => format!("long entry of index \"{}\"", index.name),
            false => show_key(checker.catalog, entry),
        };
        let (kind, message) = match found {
            Some((true, _)) => continue,
            Some((false, Some(other))) if other == row.key => {
                (FindingKind::WrongEntry, format!("its {} has other INCLUDE values", shown()))
            }
            Some((false, other)) => match holder_of(checker, &entries, entry, other).await? {
                Some(other) => (FindingKind::Unique, format!("{other} has the same unique key, the {}", shown())),
                None => (FindingKind::MissingEntry, format!("its {} points to another row", shown())),
            },
            None if !source.held_together((row.key, Some(row.stored)), (entry, false)).await? => continue,
            None => (FindingKind::MissingEntry, format!("its {} is missing{}", shown(), source.place())),
        };
        row.report(table, kind, message, checked);
    }
    Ok(())
}

/// Names the row that an entry of a unique index points to, if that row should have the entry.
async fn holder_of(
    checker: &mut Checker<'_>,
    entries: &Entries,
    entry: &[u8],
    key: Option<Vec<u8>>,
) -> Result<Option<String>> {
    let (table, Some(key)) = (&*checker.part.table, key) else { return Ok(None) };
    let Some(stored) = checker.source.get_one(&key).await? else { return Ok(None) };
    let Ok(Some(row)) = Row::decode(checker, &key, &stored) else { return Ok(None) };
    let own = entries.of(checker, std::slice::from_ref(&row)).await?.pop();
    Ok(matches!(own, Some(Ok(own)) if own.iter().any(|(key, _)| key == entry)).then(|| row.show(table)))
}

/// Finds the entries that no row should have, and the duplicates in a deferrable index.
pub(super) async fn check_entries(
    checker: &mut Checker<'_>,
    index: &Index,
    page: &Page,
    checked: &mut Checked,
) -> Result<()> {
    let Some(entries) = Entries::new(checker, index).await? else { return Ok(()) };
    let (catalog, source) = (checker.catalog, checker.source);
    let (mut by_tablet, mut owners) = (BTreeMap::<_, BTreeMap<_, Vec<_>>>::new(), BTreeMap::new());
    for (entry, value) in &page.entries {
        match row_key(checker, index, (entry, value)).and_then(|key| Some((catalog.tablet_of_key(&key)?, key))) {
            Some((tablet, key)) => by_tablet.entry(tablet).or_default().entry(key).or_default().push(entry.as_slice()),
            None => checked.add(entry, FindingKind::StrayEntry, show_key(catalog, entry), "it names no row".into()),
        }
    }
    for (tablet, pointers) in by_tablet {
        let pointers = Vec::from_iter(pointers);
        // Long rows arrive a few at a time.
        let mut rest = pointers.as_slice();
        while !rest.is_empty() {
            let stored = source.get_some(tablet, rest.iter().map(|(key, _)| key.clone()).collect()).await?;
            let (answered, later) = rest.split_at(stored.len().clamp(1, rest.len()));
            let sound = check_pointers(checker, &entries, answered, &stored, checked).await?;
            owners.extend(sound);
            rest = later;
        }
    }
    if index.unique && index.deferral.is_deferrable() {
        find_duplicates(checker, index, &owners, checked);
        // The next page begins with the last entry of this one, so that it sees those two together at its own snapshot.
        if let ([_, .., (last, _)], Some(_)) = (page.entries.as_slice(), &page.next) {
            checked.keys = checked.keys.saturating_sub(1);
            checked.end_at(Some(last.clone()));
        }
    }
    Ok(())
}

/// Takes the keys of rows with the entries that point to them, and their stored values. Gives the sound entries, and in a deferrable index names their
/// rows.
async fn check_pointers<'p>(
    checker: &mut Checker<'_>,
    entries: &Entries,
    pointers: &[(Vec<u8>, Vec<&'p [u8]>)],
    stored: &[Option<Vec<u8>>],
    checked: &mut Checked,
) -> Result<Vec<(&'p [u8], String)>> {
    let (table, source, catalog) = (&*checker.part.table, checker.source, checker.catalog);
    let (mut rows, mut of_rows, mut strays, mut sound) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for ((key, pointing), stored) in pointers.iter().zip(stored) {
        match stored.as_deref().map_or(Ok(None), |stored| Row::decode(checker, key, stored)) {
            Ok(Some(row)) => {
                rows.push(row);
                of_rows.push(pointing);
            }
            Ok(None) => {
                let message = format!("it points to {}, which does not exist", show_key(catalog, key));
                strays.extend(
                    pointing.iter().map(|entry| (*entry, (key.as_slice(), stored.as_deref()), message.clone())),
                );
            }
            // The check of the rows reports it.
            Err(_) => {}
        }
    }
    let is_deferrable = entries.table.indexes[0].deferral.is_deferrable();
    for ((row, pointing), own) in rows.iter().zip(of_rows).zip(entries.of(checker, &rows).await?) {
        let own = own.unwrap_or_default();
        let has = |entry: &[u8]| own.binary_search_by(|(key, _)| key.as_slice().cmp(entry)).is_ok();
        for &entry in pointing {
            // A scan computes a long entry from its row, so it cannot be stray.
            let is_long = table.is_multi() && entry.len() > KEY_BYTES_MAX && has(&entries.marker(row));
            if !has(entry) && !is_long {
                let message = format!("it points to {}, which has other values", row.show(table));
                strays.push((entry, (row.key, Some(row.stored)), message));
            } else if is_deferrable {
                sound.push((entry, row.show(table)));
            }
        }
    }
    for (entry, row, message) in strays {
        if source.held_together(row, (entry, true)).await? {
            checked.add(entry, FindingKind::StrayEntry, show_key(catalog, entry), message + &source.place());
        }
    }
    Ok(sound)
}

/// In a deferrable index every row has an entry of its own, and those with equal columns are neighbours.
fn find_duplicates(checker: &Checker<'_>, index: &Index, owners: &BTreeMap<&[u8], String>, checked: &mut Checked) {
    let table = &*checker.part.table;
    let columns = |entry: &[u8]| {
        let mut bytes = entry.get(key::PREFIX_BYTES..)?;
        for part in &index.columns {
            let value = key::decode_value(&mut bytes, table.key_type(index, part), part.descending).ok()?;
            if value.is_null() && !index.nulls_not_distinct {
                return None;
            }
        }
        Some(entry[..entry.len() - bytes.len()].to_vec())
    };
    for ((entry, row), (next, other)) in owners.iter().zip(owners.iter().skip(1)) {
        if columns(entry).is_some_and(|own| next.starts_with(&own)) {
            let message = format!("{other} has the same unique key in index \"{}\"", index.name);
            checked.add(entry, FindingKind::Unique, row.clone(), message);
        }
    }
}
