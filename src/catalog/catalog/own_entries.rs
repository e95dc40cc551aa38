//! Finds the index entries among a row's writes that need no tablet, lock or conflict check of their own.
//!
//! The entry of a local index lies with its row, and has the row's primary key in its key. Once the index is complete, only a
//! transaction that writes the row writes the entry, so a conflict on the entry is always one on the row. That does not hold while the
//! index is being built: the build writes entries without their rows.

use super::{Catalog, Table};
use crate::base::{
    ids::IndexId,
    key,
    write::{Write, WriteKind},
};

/// Moves these entries of `row` to the front of the writes that follow it, and returns their number. It looks no further than
/// the next row, and the writes of any one key keep their order.
#[inline]
pub fn put_own_entries_first(catalog: &Catalog, row: &Write, following: &mut [Write]) -> usize {
    if following.is_empty() { 0 } else { move_to_front(catalog, row, following) }
}

fn move_to_front(catalog: &Catalog, row: &Write, following: &mut [Write]) -> usize {
    let is_entry = |write: &Write| key::split(&write.key).is_some_and(|(_, index, ..)| index != IndexId::PRIMARY);
    let entries = following.iter().take_while(|write| !is_entry(row) && is_entry(write)).count();
    let row_parts = key::split(&row.key).filter(|_| entries > 0 && !matches!(row.kind, WriteKind::Lock));
    let Some(table) = row_parts.and_then(|(storage, ..)| catalog.table_of_storage(storage)) else { return 0 };
    let mut count = 0;
    for place in 0..entries {
        if is_own_entry(table, &row.key, &following[place]) {
            if count < place {
                following[count..=place].rotate_right(1);
            }
            count += 1;
        }
    }
    count
}

fn is_own_entry(table: &Table, row_key: &[u8], entry: &Write) -> bool {
    let (Some((row_storage, _, row_bucket, primary_key)), Some((storage, index, bucket, columns))) =
        (key::split(row_key), key::split(&entry.key))
    else {
        return false;
    };
    let index = table.index(index).filter(|index| index.is_complete() && !index.is_global());
    (storage, bucket) == (row_storage, row_bucket)
        && matches!(entry.kind, WriteKind::Put(_) | WriteKind::Delete)
        && index.and_then(|index| table.behind_index_columns(index, columns)) == Some(primary_key)
}
