//! Finds the values of sequences in stored rows, for a recovery or a restore whose counters may be older than the rows.

use crate::{
    base::{ids::TableId, row::RowReader},
    catalog::{Catalog, Column, Sequence, Table},
};
use std::collections::BTreeMap;

/// The least and the greatest value of each sequence in the columns that own it, or whose default is its next value.
pub(super) struct SerialValues<'a> {
    /// By table: stored positions and their sequences.
    columns: BTreeMap<TableId, Vec<(usize, &'a Sequence)>>,
    /// By the oid of the sequence. Values outside its range do not count.
    used: BTreeMap<u32, [i64; 2]>,
}

impl<'a> SerialValues<'a> {
    pub fn new(catalog: &'a Catalog) -> SerialValues<'a> {
        let mut columns: BTreeMap<TableId, Vec<(usize, &'a Sequence)>> = BTreeMap::new();
        for table in catalog.tables() {
            let owned = catalog.owned_sequences(table.id);
            for (position, column) in table.live_columns() {
                let sequences = owned.iter().filter_map(|oid| catalog.sequence(*oid));
                let own = sequences.filter(|it| it.owned_by.is_some_and(|owner| owner.column == column.id));
                let default = default_sequence(column).and_then(|oid| catalog.sequence(oid));
                for sequence in own.chain(default) {
                    columns.entry(table.id).or_default().push((position, &**sequence));
                }
            }
        }
        SerialValues { columns, used: BTreeMap::new() }
    }

    /// Whether a table has such a column.
    pub fn reads(&self, table: &Table) -> bool {
        self.columns.contains_key(&table.id)
    }

    /// Takes a stored row. One that cannot be decoded is left to `distdb verify`.
    pub fn note(&mut self, table: &Table, row: &[u8]) {
        for (position, sequence) in self.columns.get(&table.id).into_iter().flatten() {
            let value = RowReader::new(row).and_then(|row| row.get(*position, table.columns[*position].data_type));
            let value = value.ok().flatten().and_then(|value| value.as_integer());
            if let Some(value) = value.filter(|value| (sequence.options.min..=sequence.options.max).contains(value)) {
                let [low, high] = self.used.entry(sequence.oid).or_insert([value; 2]);
                (*low, *high) = (value.min(*low), value.max(*high));
            }
        }
    }

    /// The two values, or none.
    pub fn of(&self, sequence: &Sequence) -> impl Iterator<Item = i64> + use<> {
        self.used.get(&sequence.oid).copied().into_iter().flatten()
    }
}

/// The object that a default names, if the default is nothing but a call of `nextval`.
fn default_sequence(column: &Column) -> Option<u32> {
    let default = column.default.as_ref()?;
    let (function, argument) = default.text().strip_suffix(')')?.split_once('(')?;
    let is_call = function.trim().trim_start_matches("pg_catalog.").eq_ignore_ascii_case("nextval");
    default.meanings().uses.first().filter(|_| is_call && !argument.contains(')')).map(|on| on.oid)
}
