//! Reads the latest values of keys.

use super::{KeyBuffer, RecordLayout, Retry, count_op, current_layout, layout, layout::decode_record, led_here};
use crate::{
    base::{boxed::boxed, join::try_join_all, time::Timestamp},
    error::Result,
    kv::{
        Kv,
        followers::has_followers,
        reads::{self, BATCH_KEYS_MAX},
    },
    tablet::{LocalRead, Tablet, reads::BatchView},
    txn::{ReadView, SchemaVersion},
};

/// The value of a key of any tablet.
pub async fn get(kv: &Kv, key: &[u8]) -> Result<Option<Vec<u8>>> {
    match get_at_once(kv, key) {
        Some(value) => Ok(value),
        None => boxed(get_waiting(kv, key, false, &mut Some(<[u8]>::to_vec))).await,
    }
}

/// The same if this core can tell without waiting. After an error it cannot: unless that comes from the routing, it comes again.
pub fn get_at_once(kv: &Kv, key: &[u8]) -> Option<Option<Vec<u8>>> {
    try_get_here(kv, key, &mut Some(<[u8]>::to_vec)).ok().flatten()
}

/// The value in a stored row.
pub fn copy_value(row: Option<&[u8]>) -> Result<Option<Vec<u8>>> {
    row.map_or(Ok(None), |row| read_value(row, &mut Some(<[u8]>::to_vec)))
}

/// The values of keys of any tablets, in order. Each is read as by [`get`]; those of other cores take one call to each core.
pub async fn get_many(kv: &Kv, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
    let mut values = Vec::with_capacity(keys.len());
    for chunk in keys.chunks(BATCH_KEYS_MAX) {
        let mut missing = Vec::new();
        for key in chunk {
            count_op(kv, key);
            let value = get_at_once(kv, key);
            missing.extend(value.is_none().then_some(values.len()));
            values.push(value.flatten());
        }
        if !missing.is_empty() {
            let fetched = fetch(kv, missing.iter().map(|place| keys[*place].as_slice())).await.unwrap_or_default();
            let mut fetched = fetched.into_iter();
            let read = |place: &usize| {
                let (fetched, key) = (fetched.next().flatten(), &keys[*place]);
                Box::pin(async move {
                    match fetched {
                        Some(row) => copy_value(row.value.as_deref()),
                        None => get(kv, key).await,
                    }
                })
            };
            let read = try_join_all(missing.iter().map(read).collect()).await?;
            missing.into_iter().zip(read).for_each(|(place, value)| values[place] = value);
        }
        kv.router().env().yield_if_needed().await;
    }
    Ok(values)
}

/// The rows of keys as one batch. `None` if they have to be read one by one, which also reports what is wrong with a key.
async fn fetch<'k>(kv: &Kv, keys: impl Iterator<Item = &'k [u8]>) -> Option<Vec<Option<reads::Fetched>>> {
    let (layout, mut buffer) = (layout(kv).ok()?, KeyBuffer::default());
    if layout.is_multi() || has_followers(kv, layout.keyspace()) || !reads::is_available(kv) {
        return None;
    }
    let mut located = Vec::new();
    for key in keys {
        let (stored, tablet) = layout.locate(key, &mut buffer).ok()?;
        located.push((tablet, stored.to_vec()));
    }
    let snapshot = kv.router().tablets().own().begin_snapshot();
    let view = BatchView { snapshot: snapshot.timestamp(), is_latest: true, catalog: layout.catalog_version() };
    Some(reads::fetch(kv, view, &located).await)
}

/// Gives the value of a key that this core leads to `read`. Unless the tablet is replicated, the value is not copied.
pub async fn get_here<R>(kv: &Kv, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
    let mut read = Some(read);
    match try_get_here(kv, key, &mut read)? {
        Some(value) => Ok(value),
        // Boxed, so that the future of the common case stays small.
        None => boxed(get_waiting(kv, key, true, &mut read)).await,
    }
}

/// The read as far as it needs no waiting; `None` if it does.
#[inline]
fn try_get_here<R>(kv: &Kv, key: &[u8], read: &mut Option<impl FnOnce(&[u8]) -> R>) -> Result<Option<Option<R>>> {
    let (layout, mut buffer) = (layout(kv)?, KeyBuffer::default());
    let (stored, tablet) = layout.locate(key, &mut buffer)?;
    let tablet = led_here(kv, tablet, "key")?;
    let view = view_of(&layout, kv.router().tablets().clock().now());
    if layout.is_multi() {
        return Ok(None);
    }
    match tablet.try_read(&view, stored, |row| read_value(row, read))? {
        LocalRead::Committed(value) | LocalRead::Own(value) => value.unwrap_or(Ok(None)).map(Some),
        LocalRead::WouldWait => Ok(None),
    }
}

#[inline]
fn read_value<R>(row: &[u8], read: &mut Option<impl FnOnce(&[u8]) -> R>) -> Result<Option<R>> {
    Ok(decode_record(row)?.and_then(|(_, value)| read.take().map(|read| read(value))))
}

async fn get_waiting<R>(
    kv: &Kv,
    key: &[u8],
    is_here_only: bool,
    read: &mut Option<impl FnOnce(&[u8]) -> R>,
) -> Result<Option<R>> {
    let (mut retry, mut buffer) = (Retry::default(), KeyBuffer::default());
    loop {
        let layout = current_layout(kv).await?;
        let (stored, id) = layout.locate(key, &mut buffer)?;
        let here = if is_here_only { Some(led_here(kv, id, "key")?) } else { None };
        let snapshot = kv.router().tablets().own().begin_snapshot();
        let found = match here.filter(|tablet| !tablet.is_replicated()) {
            _ if layout.is_multi() => {
                let row = boxed(super::multi::get(kv, &layout, stored, is_here_only)).await;
                row.and_then(|row| row.map_or(Ok(None), |row| read_value(&row, read)))
            }
            Some(tablet) => get_in_place(&tablet, stored, snapshot.timestamp(), read).await,
            None => {
                let row = kv.get_latest(id, stored.to_vec(), view_of(&layout, Timestamp::MAX).schema).await;
                row.and_then(|row| row.map_or(Ok(None), |row| read_value(&row, read)))
            }
        };
        match found {
            Ok(value) => return Ok(value),
            Err(error) => retry.after(kv, error).await?,
        }
    }
}

async fn get_in_place<R>(
    tablet: &Tablet,
    stored: &[u8],
    at: Timestamp,
    read: &mut Option<impl FnOnce(&[u8]) -> R>,
) -> Result<Option<R>> {
    let (transactions, view) = (&tablet.transactions, ReadView::at(at));
    // Before the read, as the caller must not see a value that is then withdrawn. The open snapshot keeps the answer true.
    if !matches!(transactions.try_check_read(&view, stored), Ok(true)) {
        transactions.check_read(&view, &[stored.to_vec()]).await.map_err(|failure| tablet.error(failure))?;
    }
    let value = transactions.get_with(&view, stored, |row| read_value(row, read)).await;
    value.map_err(|failure| tablet.error(failure))?.unwrap_or(Ok(None))
}

/// A view that a leader rejects if it knows a newer version of the table.
#[inline]
pub(super) fn view_of(layout: &RecordLayout, at: Timestamp) -> ReadView {
    let [table] = layout.tables();
    ReadView {
        schema: Some(SchemaVersion { catalog: layout.catalog_version(), table: Some(table) }),
        ..ReadView::at(at)
    }
}
