//! Buffers the index entries of a row without locking or reading them (`catalog/own_entries.rs`).
//!
//! Invariant: they enter the buffer in the same step as their row, under its statement. So the row's checks of conflicts and of
//! ownership hold for them, and a rollback takes both or neither. From then on the row's lock, or its open version, keeps others off.

use super::{Transactions, buffer::Buffer, pending::Pending, write::Writer};
use crate::{
    base::write::{Write, WriteKind},
    catalog::put_own_entries_first,
};
use std::mem;

/// The entries of `row` that its lock covers. They are moved to the front of `following`.
#[inline]
pub(super) fn own_entries<'w>(transactions: &Transactions, row: &Write, following: &'w mut [Write]) -> &'w mut [Write] {
    let count = put_own_entries_first(&transactions.0.catalog.borrow(), row, following);
    &mut following[..count]
}

/// Takes these entries right after their row was buffered, and returns their number. It takes none if they do not fit into the
/// buffer, or if another transaction is committing one. The caller then writes them like any other key, and may spill or wait.
#[inline]
pub(super) fn buffer_entries(transactions: &Transactions, writer: &Writer, entries: &mut [Write]) -> usize {
    let bytes = || entries.iter().map(|entry| Buffer::bytes_of(&entry.key, entry.value())).sum();
    if entries.is_empty() || transactions.is_large(writer.transaction, bytes()) {
        return 0;
    }
    let mut state = transactions.0.state.borrow_mut();
    // A transaction that inserts a row and deletes it again commits the tombstones of its entries, but nothing of the row.
    let others = |pending: &Pending| pending.transaction != Some(writer.transaction);
    if !state.pending.is_empty() && entries.iter().any(|entry| state.pending.on_key(&entry.key, others).is_some()) {
        return 0;
    }
    let Ok(open) = writer.open(&mut state) else { return 0 };
    let before = open.buffer.bytes();
    for entry in &mut *entries {
        transactions.demand().count_write(&entry.key);
        open.log_for_undo(writer.statement, &entry.key);
        let value = if let WriteKind::Put(value) = &mut entry.kind { Some(mem::take(value)) } else { None };
        open.buffer.put(mem::take(&mut entry.key), value, false, writer.statement);
    }
    let after = open.buffer.bytes();
    state.buffered_bytes = state.buffered_bytes + after - before;
    entries.len()
}
