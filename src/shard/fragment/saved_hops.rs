//! Counts the hops that reads of the local indexes of `auto` tables would save if those were global.
//!
//! A local index is read on every tablet of its table. A global one takes one hop, and unless it covers the read, one more for each
//! tablet that has some of the rows.

use super::position::Part;
use crate::{
    base::ids::IndexId,
    catalog::{Keyspace, Table},
    sql::plan::Scan,
};

/// A scan of more entries on one core takes much longer than its hop.
const SHORT_ENTRIES_MAX: usize = 64;

/// Whether the reads of an index are counted.
#[inline]
pub fn are_counted(table: &Table, keyspace: &Keyspace, index: IndexId) -> bool {
    table.is_auto && !table.is_placed_by_own_columns(index) && keyspace.only_tablet().is_none()
}

/// Counts one core's part of a scan, by the entries of its first batch.
#[inline]
pub(super) fn count_fragment(scan: &Scan, keyspace: &Keyspace, parts: &[Part], entries: usize) {
    if are_counted(&scan.table, keyspace, scan.index) {
        let is_saved = entries == 0 || scan.covered && entries <= SHORT_ENTRIES_MAX;
        let hops = f64::from(is_saved) - parts.len() as f64 / keyspace.tablets().len() as f64;
        parts[0].tablet.transactions.demand().count_saved_hops(&scan.table, scan.index, hops);
    }
}
