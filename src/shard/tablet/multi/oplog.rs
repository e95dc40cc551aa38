//! The op log: the operations that some replica may still lack, as rows of the replica's LSM tree.
//!
//! The core's log cannot be read at random, and a dead peer must not keep it from being truncated. A row has only the keys of its
//! operations: records only grow, so the current record of a key includes the effect of every operation on it.

use super::{
    batch::{Batch, storage_of},
    replica::Replica,
    state::{HEAD_BYTES, Kind, State, damaged, field, row_key, rows_between},
};
use crate::{
    base::time::Timestamp,
    error::Result,
    replication::multi::{
        AppliedSet,
        proto::{Entry, LogRow, LoggedOperation, Operation, OperationId, Run},
    },
    storage::lsm::{Cursor, Lsm},
    txn::ReadView,
};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// A page of operations ends once it has so many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// The records of an operation may have grown since. Beyond this they are left to the Merkle repair, which cuts them into pages.
const OPERATION_BYTES_MAX: usize = 16 << 20;

fn log_key(node: u32, last: u64) -> Vec<u8> {
    row_key(Kind::Log, &[&node.to_be_bytes(), &last.to_be_bytes()])
}

/// The new rows of one commit, by origin and last sequence number.
#[derive(Default)]
pub(super) struct Appender(BTreeMap<(u32, u64), LogRow>);

impl Appender {
    pub fn append(&mut self, state: &mut State, operation: &Operation) {
        let (id, bytes) = (operation.id.unwrap_or_default(), operation.bytes() as u64);
        let mut row = self.0.remove(&(id.node, id.sequence.wrapping_sub(1))).unwrap_or_default();
        let keys = operation.entries.iter().map(|entry| entry.key.clone()).collect();
        row.operations.push(LoggedOperation { stamp: operation.stamp, keys });
        row.bytes += bytes;
        self.0.insert((id.node, id.sequence), row);
        state.logged.insert(id);
        state.logged_bytes += bytes;
    }

    pub fn into_rows(self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        self.0.into_iter().map(|((node, last), row)| (log_key(node, last), Some(row.encode_to_vec())))
    }
}

/// The rows that have operations of a run.
struct Rows {
    cursor: Cursor,
    wanted: Run,
}

impl Rows {
    fn of(lsm: &Lsm, wanted: Run) -> Rows {
        Rows { cursor: rows_between(lsm, log_key(wanted.node, wanted.first), &log_key(wanted.node, u64::MAX)), wanted }
    }

    /// The next row, with the run of all its operations.
    async fn next(&mut self) -> Result<Option<(Run, LogRow)>> {
        if !self.cursor.next().await? {
            return Ok(None);
        }
        let last = u64::from_be_bytes(field(self.cursor.key(), HEAD_BYTES + 4)?);
        let row =
            LogRow::decode(Bytes::copy_from_slice(self.cursor.value())).map_err(|cause| damaged().with_cause(cause))?;
        let first = last.saturating_add(1).checked_sub(row.operations.len() as u64).ok_or_else(damaged)?;
        Ok((first <= self.wanted.last).then_some((Run { node: self.wanted.node, first, last }, row)))
    }
}

/// The first page of these operations, as far as the log has them, and whether one was left out because it is too large.
pub(super) async fn read(replica: &Replica, wanted: &AppliedSet) -> Result<(Vec<Operation>, bool)> {
    let (mut operations, mut bytes) = (Vec::new(), 0);
    for run in wanted.runs() {
        let mut rows = Rows::of(replica.transactions().lsm(), run);
        while let Some((Run { node, first, .. }, row)) = rows.next().await? {
            let numbered = (first..).zip(row.operations);
            for (sequence, logged) in numbered.filter(|(sequence, _)| (run.first..=run.last).contains(sequence)) {
                let Some(operation) = with_records(replica, OperationId { node, sequence }, logged).await? else {
                    return Ok((operations, true));
                };
                bytes += operation.bytes();
                operations.push(operation);
                if bytes >= PAGE_BYTES {
                    return Ok((operations, false));
                }
            }
        }
    }
    Ok((operations, false))
}

/// The keys of a run's first operations, about `count` of them, and the rest of the run.
pub(super) async fn keys(lsm: &Lsm, run: Run, count: usize) -> Result<(Vec<Bytes>, Option<Run>)> {
    let (mut rows, mut keys) = (Rows::of(lsm, run), Vec::new());
    while let Some((own, row)) = rows.next().await? {
        let wanted =
            (own.first..).zip(row.operations).filter(|(sequence, _)| (run.first..=run.last).contains(sequence));
        keys.extend(wanted.flat_map(|(_, operation)| operation.keys));
        if keys.len() >= count && own.last < run.last {
            return Ok((keys, Some(Run { first: own.last + 1, ..run })));
        }
    }
    Ok((keys, None))
}

async fn with_records(replica: &Replica, id: OperationId, logged: LoggedOperation) -> Result<Option<Operation>> {
    let (transactions, mut entries, mut bytes) = (replica.transactions(), Vec::with_capacity(logged.keys.len()), 0);
    let storage = logged.keys.first().map(|key| storage_of(key)).transpose()?;
    // Before the records: each of them then includes the tombstones that the mark stands for.
    let stable = replica.state.borrow().mark;
    let mark = storage
        .map_or(Timestamp::MIN, |it| transactions.with_catalog(|catalog| replica.purge_mark(catalog, it, stable)));
    let snapshot = transactions.begin_snapshot();
    for key in logged.keys {
        if bytes > OPERATION_BYTES_MAX {
            return Ok(None);
        }
        let record = transactions.get_with(&ReadView::at(snapshot.timestamp()), &key, Bytes::copy_from_slice).await;
        if let Some(record) = record.map_err(|failure| replica.tablet.error(failure))? {
            bytes += record.len();
            entries.push(Entry { key, record });
        }
        replica.env().yield_if_needed().await;
    }
    Ok(Some(Operation { id: Some(id), stamp: logged.stamp, mark: mark.0, entries, deltas: Vec::new() }))
}

/// Removes whole rows within a run, oldest first, as long as the log has more than `bytes_max`. Returns their number.
pub(super) async fn truncate(batch: &mut Batch<'_>, run: Run, bytes_max: u64, rows_max: u32) -> Result<u32> {
    let (mut rows, mut removed) = (Rows::of(batch.replica.transactions().lsm(), run), 0);
    while removed < rows_max
        && batch.state.logged_bytes > bytes_max
        && let Some((own, row)) = rows.next().await?
    {
        if run.first <= own.first && own.last <= run.last {
            batch.changes.push((log_key(own.node, own.last), None));
            batch.state.logged.remove_run(own);
            batch.state.logged_bytes = batch.state.logged_bytes.saturating_sub(row.bytes);
            removed += 1;
        }
        batch.replica.env().yield_if_needed().await;
    }
    Ok(removed)
}
