//! Atomic batches of blind writes: each is ordered after whatever its key holds.
//!
//! A batch for one tablet is one log record and takes no locks. A batch for several is a transaction.

use super::{KeyBuffer, RETRY_TIME_MAX, RecordLayout, Retry, layout, led_here};
use crate::{
    base::{
        boxed::boxed,
        ids::{PartitionId, TabletId},
        key::successor,
        limits::{RECORD_KEY_BYTES_MAX, TRANSACTION_BUFFER_BYTES_MAX},
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind, check_key_bytes, check_row_bytes},
    },
    error::{Error, Result},
    kv::{Kv, Transaction, WriteBatch},
    rpc::calls::{self, CommitResult},
    txn::{Span, stale_snapshot},
};
use std::{ops::Range, rc::Rc};

/// The rows that one read finds of a range that is deleted key by key.
const DELETED_AT_ONCE: u32 = 1024;

/// A key with its new value; `None` removes it.
pub type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// The changes of a batch. Most batches have one, which needs no allocation.
pub enum OneOrMany<T> {
    One(T),
    Many(Vec<T>),
}

impl<T> OneOrMany<T> {
    /// Collects them.
    #[inline]
    pub fn of(mut items: impl Iterator<Item = T>) -> OneOrMany<T> {
        let Some(first) = items.next() else { return OneOrMany::Many(Vec::new()) };
        let Some(second) = items.next() else { return OneOrMany::One(first) };
        OneOrMany::Many([first, second].into_iter().chain(items).collect())
    }

    /// All, in their order.
    #[inline]
    pub fn as_mut_slice(&mut self) -> &mut [T] {
        match self {
            OneOrMany::One(one) => std::slice::from_mut(one),
            OneOrMany::Many(many) => many,
        }
    }
}

/// The tablets that a batch may write to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    ThisCore,
    Anywhere,
}

/// Makes all changes of this core's keys or none; of two changes of one key the last counts. Returns when they are durable.
pub async fn write_here(kv: &Kv, changes: &[Change<'_>]) -> Result<()> {
    let mut retry = Retry::default();
    loop {
        match try_write(kv, &*writable_layout(kv)?, changes, Scope::ThisCore).await {
            Ok(()) => return Ok(()),
            Err(error) => boxed(retry.after(kv, error)).await?,
        }
    }
}

/// One attempt at the same, for a layout that [is plain](RecordLayout::is_plain).
pub async fn try_write(kv: &Kv, layout: &RecordLayout, changes: &[Change<'_>], scope: Scope) -> Result<()> {
    let (id, writes) = if let [(key, value)] = changes
        && !layout.is_multi()
    {
        check_value(kv, *value)?;
        let (id, write) = layout.write(key, *value)?;
        if scope == Scope::ThisCore {
            led_here(kv, id, "key")?;
        }
        (id, vec![write])
    } else {
        let mut by_tablet = encode(kv, layout, changes, scope)?;
        if layout.is_multi() {
            return boxed(super::multi::write(kv, layout, by_tablet)).await;
        }
        if by_tablet.len() > 1 {
            return boxed(commit_across(kv, layout, by_tablet)).await;
        }
        let Some(only) = by_tablet.pop() else { return Ok(()) };
        only
    };
    let Some(tablet) = kv.router().tablets().get(id) else {
        return boxed(commit_elsewhere(kv, layout, id, writes)).await;
    };
    let committed = tablet.transactions.commit_blind_rows(writes, &layout.tables()).await;
    committed.map_err(|failure| tablet.error(failure))
}

async fn commit_elsewhere(kv: &Kv, layout: &RecordLayout, tablet: TabletId, writes: Vec<Write>) -> Result<()> {
    let call = calls::CommitOne { snapshot: Timestamp::MAX, writes, tables: layout.tables().to_vec().into() };
    match kv.router().call(tablet, call).await? {
        CommitResult::Committed(_) => Ok(()),
        CommitResult::Locked(_) => {
            Err(stale_snapshot().with_detail("A key or the table is locked, or its partition is being moved."))
        }
    }
}

async fn commit_across(kv: &Kv, layout: &RecordLayout, by_tablet: Vec<(TabletId, Vec<Write>)>) -> Result<()> {
    // The catalog that the layout was resolved in: nothing has waited since.
    let mut batch = WriteBatch::new(kv.router().catalog(), layout.tables().to_vec());
    let mut transaction = Transaction::begin_current(kv).await?;
    transaction.begin_statement();
    // In the order of tablets and keys, so that two batches do not deadlock. The sort is stable, so the last change of a key counts.
    for (_, mut writes) in by_tablet {
        writes.sort_by(|left, right| left.key.cmp(&right.key));
        let sending = async {
            for write in writes {
                if let Some(full) = batch.push(write)? {
                    transaction.send(&mut batch, Some(full), Some(RETRY_TIME_MAX)).await?;
                }
            }
            transaction.send(&mut batch, None, Some(RETRY_TIME_MAX)).await
        };
        if let Err(error) = sending.await {
            transaction.rollback().await;
            return Err(error);
        }
    }
    transaction.commit().await
}

/// The same for keys of this core, without waiting for the device where that is possible: for one unreplicated tablet, when
/// nothing is in the way.
pub async fn write_unsynced_here(kv: &Kv, changes: impl Iterator<Item = Change<'_>>) -> Result<()> {
    let mut collected = OneOrMany::of(changes.map(|change| EncodedChange { change, ends: [0; 3] }));
    let changes = collected.as_mut_slice();
    let mut encoded = kv.record_cache().encoded.take();
    let written = try_write_unsynced(kv, changes, &mut encoded).await;
    encoded.clear();
    kv.record_cache().encoded.set(encoded);
    match written {
        Ok(true) => return Ok(()),
        Err(error) if !error.is_retryable() => return Err(error),
        Ok(false) | Err(_) => {}
    }
    let changes: Vec<Change<'_>> = changes.iter().map(|encoded| encoded.change).collect();
    boxed(write_here(kv, &changes)).await
}

/// A change whose stored key and row lie in a shared buffer.
struct EncodedChange<'a> {
    change: Change<'a>,
    /// Where the change before it ends, and then its key and its row.
    ends: [usize; 3],
}

/// False if nothing was done, and the changes have to be synced.
async fn try_write_unsynced(kv: &Kv, changes: &mut [EncodedChange<'_>], encoded: &mut Vec<u8>) -> Result<bool> {
    let (layout, mut buffer, mut only) = (writable_layout(kv)?, KeyBuffer::default(), None);
    if layout.is_multi() {
        return Ok(false);
    }
    for EncodedChange { change: (key, value), ends } in changes.iter_mut() {
        let (stored, tablet) = layout.locate(key, &mut buffer)?;
        let start = encoded.len();
        if *only.get_or_insert(tablet) != tablet || start + value.map_or(0, <[u8]>::len) > TRANSACTION_BUFFER_BYTES_MAX
        {
            return Ok(false);
        }
        encoded.extend_from_slice(stored);
        if let Some(value) = value {
            layout.encode_row(key, value, encoded);
        }
        *ends = [start, start + stored.len(), encoded.len()];
    }
    let Some(tablet) = only else { return Ok(true) };
    let (tablet, encoded) = (led_here(kv, tablet, "key")?, encoded.as_slice());
    let writes = changes.iter().map(|&EncodedChange { change: (_, value), ends: [start, key_end, end] }| {
        (&encoded[start..key_end], value.map(|_| &encoded[key_end..end]))
    });
    tablet.transactions.write_ahead(writes, &layout.tables()).await.map_err(|failure| tablet.error(failure))
}

/// Removes the rows of a bucket whose keys are from `from` up to `to`, and then makes changes in the same tablet, all or nothing.
pub async fn replace_range_here(
    kv: &Kv,
    bucket: PartitionId,
    bounds: (&[u8], Option<&[u8]>),
    changes: &[Change<'_>],
) -> Result<()> {
    let (mut retry, mut is_retry) = (Retry::default(), false);
    while let Some(error) = try_replace_range(kv, bucket, bounds, changes, is_retry).await? {
        boxed(retry.after(kv, error)).await?;
        is_retry = true;
    }
    Ok(())
}

/// `Some` has the error of a transaction or of a retry, which another attempt may avoid.
async fn try_replace_range(
    kv: &Kv,
    bucket: PartitionId,
    (from, to): (&[u8], Option<&[u8]>),
    changes: &[Change<'_>],
    is_retry: bool,
) -> Result<Option<Error>> {
    let layout = writable_layout(kv)?;
    layout.check_ordered("deleting a range of keys")?;
    let span = Span { keyspace: layout.keyspace().id, positions: layout.positions(bucket)? };
    let tablet = layout.tablet_of_bucket(bucket).ok_or_else(|| {
        Error::new(SqlState::SERIALIZATION_FAILURE, format!("partition {bucket} is spread over several tablets"))
            .with_hint("Merge its parts, or remove the keys with a batch or with DELETE.")
    })?;
    let tablet = led_here(kv, tablet, "partition")?;
    check_key_bytes(from.len().max(to.map_or(0, <[u8]>::len)), RECORD_KEY_BYTES_MAX)?;
    if to.is_some_and(|to| to < from) {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "the range of keys ends before it begins")
            .with_hint("Give the lesser key first; the other one is not part of the range."));
    }
    if to == Some(from) {
        return write_here(kv, changes).await.map(|()| None);
    }
    let mut by_tablet = encode(kv, &layout, changes, Scope::ThisCore)?;
    if by_tablet.iter().any(|(other, _)| *other != tablet.id) {
        let message = "a key that is written with the deletion of a range lies in another tablet";
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Write only keys of the same partition with it."));
    }
    let writes = by_tablet.pop().map(|(_, writes)| writes).unwrap_or_default();
    let keys = layout.range(bucket, from, to);
    // History, or a slot that lags, keeps the tree from forgetting ranges, perhaps for days.
    let keeps_ranges = || {
        let settings = &kv.router().topology().settings;
        settings.slots.generation().is_some() || !settings.history_retention().is_zero()
    };
    // A steady writer in the range can fail every transaction, so a retry uses the last ranges.
    let takes_range =
        if is_retry { tablet.transactions.has_spare_range() } else { !tablet.transactions.has_many_ranges() };
    if !takes_range && keeps_ranges() {
        return Ok(boxed(replace_key_by_key(kv, &layout, tablet.id, &span, keys, writes)).await.err());
    }
    let deleted = tablet.transactions.delete_range(keys, writes, &span, &layout.tables()).await;
    let deleted = deleted.map_err(|failure| tablet.error(failure));
    if is_retry { Ok(deleted.err()) } else { deleted.map(|()| None) }
}

/// Deletes the rows that a range has in a current snapshot, and then makes the writes, in one transaction.
async fn replace_key_by_key(
    kv: &Kv,
    layout: &RecordLayout,
    tablet: TabletId,
    span: &Span,
    keys: Range<Vec<u8>>,
    writes: Vec<Write>,
) -> Result<()> {
    // The catalog that the layout was resolved in: nothing has waited since.
    let mut batch = WriteBatch::new(kv.router().catalog(), layout.tables().to_vec());
    // Two replacements that write different keys would not conflict, and the keys of both would stay.
    let _guard = kv.record_cache().replacing.lock().await;
    let mut transaction = Transaction::begin_current(kv).await?;
    let view = transaction.view();
    transaction.begin_statement();
    let sending = async {
        let mut start = keys.start.clone();
        loop {
            let (end, owned) = (Some(keys.end.clone()), Some(span.clone()));
            let page =
                kv.router().call(tablet, calls::ScanRange { view, start, end, limit: DELETED_AT_ONCE, owned }).await?;
            let Some((last, _)) = page.last() else { break };
            start = successor(last);
            batch.push_all(page.into_iter().map(|(key, _)| Write { key, kind: WriteKind::Delete }))?;
            transaction.send(&mut batch, None, Some(RETRY_TIME_MAX)).await?;
        }
        batch.push_all(writes)?;
        transaction.send(&mut batch, None, Some(RETRY_TIME_MAX)).await?;
        // A new leader has its own mutex.
        led_here(kv, tablet, "partition").map(drop)
    };
    if let Err(error) = sending.await {
        transaction.rollback().await;
        return Err(error);
    }
    transaction.commit().await
}

/// Refuses a value that is longer than this node stores (54000).
pub fn check_value(kv: &Kv, value: Option<&[u8]>) -> Result<()> {
    check_row_bytes(value.map_or(0, <[u8]>::len), kv.router().tablets().own().row_bytes_max())
}

/// The writes of each tablet, in the order of the changes.
fn encode(kv: &Kv, layout: &RecordLayout, changes: &[Change<'_>], scope: Scope) -> Result<Vec<(TabletId, Vec<Write>)>> {
    let mut by_tablet: Vec<(TabletId, Vec<Write>)> = Vec::new();
    for (key, value) in changes {
        check_value(kv, *value)?;
        let (tablet, write) = layout.write(key, *value)?;
        match by_tablet.binary_search_by_key(&tablet, |(tablet, _)| *tablet) {
            Ok(place) => by_tablet[place].1.push(write),
            Err(place) => {
                if scope == Scope::ThisCore {
                    led_here(kv, tablet, "key")?;
                }
                by_tablet.insert(place, (tablet, vec![write]));
            }
        }
    }
    Ok(by_tablet)
}

/// The table, if its rows can be written blindly.
#[inline]
pub fn writable_layout(kv: &Kv) -> Result<Rc<RecordLayout>> {
    let layout = layout(kv)?;
    if layout.is_plain() {
        return Ok(layout);
    }
    let message = format!("the table \"{}\" has an index, a trigger or a further column", layout.table().name);
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("The shard-local writes do not read the old row, so they cannot maintain these.")
        .with_hint("Write with Node::put, Node::batch or SQL, or drop the index, trigger or column."))
}
