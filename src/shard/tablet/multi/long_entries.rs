//! Index entries that are too long for a key.
//!
//! An origin refuses a row that would have one. But the row may be older than the index, or come from a replica that did not know the
//! index, and a merge cannot be refused. Such a row gets a marker among the replica's own rows (`state.rs`) instead of an entry. A
//! scan of the index computes the entries of the marked rows, and merges them into those that it reads.

use super::{
    batch::Batch,
    index,
    replica::Replica,
    state::{HEAD_BYTES, Kind, field, row_key, rows_between},
};
use crate::{
    base::{
        ids::{IndexId, StorageId},
        merge,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Table,
    error::{Error, Result},
    storage::lsm::{Direction, Lsm},
    txn::ReadView,
};
use bytes::Bytes;
use std::ops::Bound;
use xxhash_rust::xxh3::xxh3_128;

/// The bytes of such entries that one scan may hold.
const SCAN_BYTES_MAX: usize = 64 << 20;

fn prefix(storage: StorageId, index: IndexId) -> Vec<u8> {
    row_key(Kind::LongEntry, &[&storage.0.to_be_bytes(), &index.0.to_be_bytes()])
}

/// The key of the marker of a row. Its value is the row's key.
pub fn marker(storage: StorageId, index: IndexId, key: &[u8]) -> Vec<u8> {
    [&prefix(storage, index)[..], &xxh3_128(key).to_be_bytes()].concat()
}

/// Whether a replica has any marker.
pub(super) async fn exist(lsm: &Lsm) -> Result<bool> {
    let all = row_key(Kind::LongEntry, &[]);
    rows_between(lsm, all.clone(), &all).next().await
}

/// Removes markers of dropped indexes, `rows_max` at most, and returns their number.
pub(super) async fn collect(batch: &mut Batch<'_>, rows_max: u32) -> Result<u32> {
    let (all, mut removed) = (row_key(Kind::LongEntry, &[]), 0);
    let mut cursor = rows_between(batch.replica.transactions().lsm(), all.clone(), &all);
    while removed < rows_max && cursor.next().await? {
        let storage = StorageId(u32::from_be_bytes(field(cursor.key(), HEAD_BYTES)?));
        let index = IndexId(u16::from_be_bytes(field(cursor.key(), HEAD_BYTES + 4)?));
        if index::is_dropped(&batch.catalog, storage, index) {
            batch.changes.push((cursor.key().to_vec(), None));
            removed += 1;
        }
        batch.replica.env().yield_if_needed().await;
    }
    Ok(removed)
}

/// The long entries of an index at a snapshot that a predicate selects, in no order.
pub(super) async fn read(
    replica: &Replica,
    (table, index): (&Table, IndexId),
    snapshot: Timestamp,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<Vec<Vec<u8>>> {
    let has_any = replica.indexes.borrow().has_long_entries;
    let Some(index) = table.index(index).filter(|_| has_any) else { return Ok(Vec::new()) };
    let (transactions, refused) = (replica.transactions(), |failure| replica.tablet.error(failure));
    let (catalog, view, start) = (transactions.catalog(), ReadView::at(snapshot), prefix(table.storage, index.id));
    let end = crate::base::key::prefix_end(&start).map_or(Bound::Unbounded, Bound::Excluded);
    let mut markers = transactions.scan(view, (Bound::Included(start), end), Direction::Forward).await;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while markers.next().await.map_err(refused)? {
        replica.env().yield_if_needed().await;
        let key = markers.value().to_vec();
        let Some(record) = transactions.get_with(&view, &key, Bytes::copy_from_slice).await.map_err(refused)? else {
            continue;
        };
        let Some(row) = merge::header(&record)?.row else { continue };
        // A release without markers leaves one behind when it shortens the row.
        if index::entry(replica, &catalog, (table, index), (&key, row), true).is_ok() {
            continue;
        }
        let entry = index::entry(replica, &catalog, (table, index), (&key, row), false)?;
        if is_wanted(&entry) {
            bytes += entry.len();
            entries.push(entry);
        }
        if bytes > SCAN_BYTES_MAX {
            let message = format!("index \"{}\" has too many values that are longer than a key", index.name);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_detail(format!("A scan can hold {} MiB of them.", SCAN_BYTES_MAX >> 20))
                .with_hint("Drop the index, or shorten the values."));
        }
    }
    Ok(entries)
}
