//! The calls that go to a tablet without a statement.
//!
//! Each names the version of its table, and the tablet checks that and its ownership of the key. So an outdated [`Shape`] is refused.

use super::{
    LocalRow,
    session::to_completion,
    shape::{Columns, Shape},
};
use crate::{
    base::{
        ids::IndexId,
        row::{RowEncoder, string_bytes},
        time::Timestamp,
        value::Value,
        write::{Write, WriteKind},
    },
    error::{Effect, Result},
    kv::{outcome_unknown, records::open_scan},
    rpc::calls::{CommitOne, CommitResult},
    tablet::LocalRead,
    txn::{ReadView, SchemaVersion, TableUse},
};

/// Room for most keys, and for the timestamp that storage appends.
const KEY_BYTES_USUAL: usize = 64;
/// Room for a column of a row beside the bytes of a string.
const COLUMN_BYTES_USUAL: usize = 10;
/// Rows between two readings of the clock.
const ROWS_BETWEEN_YIELDS: u64 = 16;

#[inline]
fn view(shape: &Shape, at: Timestamp) -> ReadView {
    let schema = SchemaVersion { catalog: shape.catalog.version(), table: Some(TableUse::of(&shape.table)) };
    ReadView { schema: Some(schema), ..ReadView::at(at) }
}

/// Counts a call for the detection of hot spots.
#[inline]
fn count(shape: &Shape, stored: &[u8]) {
    let ops = shape.shard.kv().ops();
    if let Some(weight) = ops.weight_of_local_call() {
        ops.record_weighted(&shape.catalog, &shape.table, stored, weight);
    }
}

/// Lends a stored row to `read`, if that needs no wait. The outer `None` means that it does.
#[inline]
pub fn try_get<R>(
    shape: &Shape,
    key: &[Value],
    buffer: &mut Vec<u8>,
    read: impl FnOnce(&[u8]) -> R,
) -> Result<Option<Option<R>>> {
    let (id, tablets) = (shape.locate(key, buffer)?, shape.shard.tablets());
    let tablet = tablets.get(id).ok_or_else(|| shape.led_elsewhere(id))?;
    if shape.table.is_multi() {
        return Ok(None);
    }
    count(shape, buffer);
    Ok(match tablet.try_read(&view(shape, tablets.clock().now()), buffer, read) {
        Ok(LocalRead::Committed(found) | LocalRead::Own(found)) => Some(found),
        // The read that waits reports the error, if it lasts.
        Ok(LocalRead::WouldWait) | Err(_) => None,
    })
}

/// A copy of a stored row.
pub async fn get(shape: &Shape, key: &[Value]) -> Result<Option<Vec<u8>>> {
    let mut stored = Vec::with_capacity(KEY_BYTES_USUAL);
    let tablet = shape.locate(key, &mut stored)?;
    shape.check_leads(tablet)?;
    shape.shard.kv().get_latest(tablet, stored, view(shape, Timestamp::MAX).schema).await
}

/// Writes a row, or deletes it if there are no `columns`. False if nothing was done, because that takes a statement.
pub async fn try_write(shape: &Shape, key: &[Value], columns: Option<Columns<'_>>) -> Result<bool> {
    if !shape.is_plain || columns.is_some_and(|columns| key.len() + columns.len() != shape.fields.len()) {
        return Ok(false);
    }
    let mut stored = Vec::with_capacity(KEY_BYTES_USUAL);
    let (tablet, kind) = match columns {
        None => (shape.locate(key, &mut stored)?, WriteKind::Delete),
        Some(columns) => {
            // Converted once: the text `now` must mean the same in the key and in the row.
            let key = shape.stored_key(key)?;
            let Some(row) = encode(shape, &key, columns)? else { return Ok(false) };
            (shape.locate_stored(&key, &mut stored)?, WriteKind::Put(row))
        }
    };
    shape.check_leads(tablet)?;
    count(shape, &stored);
    let (shard, tables) = (shape.shard.clone(), vec![TableUse::of(&shape.table)]);
    let committing = async move {
        // Not a blind commit, which would abort a transaction that has written the row.
        let (snapshot, writes) = (shard.begin_snapshot(), vec![Write { key: stored, kind }]);
        let call = CommitOne { snapshot: snapshot.timestamp(), writes, tables: tables.into() };
        shard.router().call(tablet, call).await
    };
    match to_completion(shape.shard.env(), committing).await {
        Ok(CommitResult::Committed(at)) => {
            shape.shard.router().note_commit(at);
            Ok(true)
        }
        Ok(CommitResult::Locked(_)) => Ok(false),
        Err(error) if error.is_retryable() || error.has_lost_leader() && error.effect() == Effect::NotDone => Ok(false),
        Err(error) => Err(outcome_unknown(error)),
    }
}

/// The stored form of a whole row. `None` if it violates NOT NULL or is too long, which a statement reports.
fn encode(shape: &Shape, key: &[Value], columns: Columns<'_>) -> Result<Option<Vec<u8>>> {
    let (table, mut given) = (&*shape.table, shape.assignments(columns)?);
    given.extend(shape.key.iter().copied().zip(key.iter().cloned()));
    given.sort_unstable_by_key(|(position, _)| *position);
    let bytes: usize = given.iter().map(|(_, value)| string_bytes(std::slice::from_ref(value))).sum();
    if bytes > shape.shard.row_bytes_max()
        || given.iter().any(|(position, value)| value.is_null() && table.columns[*position].not_null)
    {
        return Ok(None);
    }
    let mut row = Vec::with_capacity(bytes + COLUMN_BYTES_USUAL * (1 + table.columns.len()));
    let (mut encoder, mut given) =
        (RowEncoder::new(table.version, table.columns.len(), &mut row), given.iter().peekable());
    for position in 0..table.columns.len() {
        match given.next_if(|(next, _)| *next == position) {
            Some((_, value)) => encoder.push(value, None),
            None => encoder.push_null(),
        }
    }
    Ok(Some(row))
}

/// Visits the rows of the tablets that this core leads, at one snapshot, until `visit` returns false.
pub async fn for_each(shape: &Shape, mut visit: impl FnMut(LocalRow<'_>) -> Result<bool>) -> Result<()> {
    let (snapshot, keyspace, mut rows) = (shape.shard.begin_snapshot(), &*shape.keyspace, 0_u64);
    // Chosen first, so that a tablet which is lost meanwhile fails the scan instead of being left out.
    let led =
        Vec::from_iter(keyspace.tablets().filter_map(|(id, owned)| Some((shape.shard.tablets().get(id)?, owned))));
    for (tablet, owned) in led {
        for range in keyspace.partitioner().key_ranges(&shape.table, IndexId::PRIMARY, owned) {
            let view = view(shape, snapshot.timestamp());
            let mut scan = open_scan(&tablet, (view, keyspace.id), range, || Ok(owned.clone())).await?;
            while scan.next().await.map_err(|failure| tablet.error(failure))? {
                // The range can also hold rows that are moving here, or have moved away.
                let is_owned = keyspace.tablet_of_key(&shape.table, scan.key()) == Some(tablet.id);
                if is_owned && !visit(LocalRow::stored(shape, scan.value())?)? {
                    return Ok(());
                }
                rows += 1;
                if rows.is_multiple_of(ROWS_BETWEEN_YIELDS) {
                    shape.shard.env().yield_if_needed().await;
                }
            }
        }
    }
    Ok(())
}
