//! From the ranges of a probe to ranges of stored keys.

use super::Halt;
use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key::{self, PREFIX_BYTES},
        position::Intervals,
    },
    catalog::{Catalog, Index, Keyspace, Table},
    rpc::{calls::Probe, probe::ranges},
    sql::{inverted::key_column, spans::Range},
};
use std::ops::Bound;

/// Where the entries of an index and their rows are.
#[derive(Clone, Copy)]
pub struct Layout<'a> {
    pub table: &'a Table,
    pub entries: &'a Keyspace,
    pub rows: &'a Keyspace,
}

type Visit<'v> = dyn FnMut(Range) -> Result<(), Halt> + 'v;

impl<'a> Layout<'a> {
    /// `None` if the catalog lacks one of the keyspaces.
    #[inline]
    pub fn of(catalog: &'a Catalog, table: &'a Table, index: IndexId) -> Option<Layout<'a>> {
        let rows = catalog.keyspace(table.keyspace)?;
        let entries = table.own_keyspace_of(index).map_or(Some(rows), |own| catalog.keyspace(own))?;
        Some(Layout { table, entries, rows })
    }

    /// That of the index which a call names.
    pub(super) fn find(catalog: &'a Catalog, call: &Probe) -> Option<Layout<'a>> {
        let has_index = |table: &Table| call.index == IndexId::PRIMARY || table.index(call.index).is_some();
        let table = catalog.table_of_storage(call.storage).filter(|table| !table.is_multi() && has_index(table))?;
        Layout::of(catalog, table, call.index)
    }

    pub(super) fn orders_keys(&self, index: IndexId) -> bool {
        self.entries.partitioner().orders_keys(self.table, index)
    }

    /// Visits the ranges of stored keys at some positions: bucket by bucket, and within each in the order of reading.
    pub(super) fn each_range(&self, call: &Probe, positions: &Intervals, visit: &mut Visit<'_>) -> Result<(), Halt> {
        let partitioner = self.entries.partitioner();
        if partitioner.buckets() == 1 && !positions.is_empty() {
            return self.in_bucket(call, &key::prefix(call.storage, call.index, PartitionId(0)), positions, visit);
        }
        let buckets = partitioner.key_ranges(self.table, call.index, positions);
        buckets
            .iter()
            .try_for_each(|keys| self.in_bucket(call, keys.start.first_chunk().ok_or(Halt::Failed)?, positions, visit))
    }

    fn in_bucket(
        &self,
        call: &Probe,
        prefix: &[u8; PREFIX_BYTES],
        positions: &Intervals,
        visit: &mut Visit<'_>,
    ) -> Result<(), Halt> {
        let stored = |columns: &[u8]| {
            let mut key = Vec::with_capacity(PREFIX_BYTES + columns.len());
            key.extend_from_slice(prefix);
            key.extend_from_slice(columns);
            key
        };
        let mut between = |start: &[u8], end: Option<&[u8]>| {
            // No key column begins with the greatest byte.
            let end = end.unwrap_or(&[u8::MAX]);
            if start < end { visit((Bound::Included(stored(start)), Bound::Excluded(stored(end)))) } else { Ok(()) }
        };
        if self.table.index(call.index).is_some_and(Index::is_inverted) {
            // The rows that have too many tokens may meet any search.
            let start = key_column(&[]);
            between(&start, key::prefix_end(&start).as_deref())?;
        }
        if !self.orders_keys(call.index) {
            return ranges(&call.ranges).try_for_each(|(start, end)| between(start, end));
        }
        for (start, end) in ranges(&call.ranges) {
            let mut owned = positions.iter();
            while let Some((low, high)) = if call.reverse { owned.next_back() } else { owned.next() } {
                between(start.max(low), end.into_iter().chain(high).min())?;
            }
        }
        Ok(())
    }
}
