//! Reads the latest value of one key.

use super::{KeyBuffer, RecordLayout, Retry, current_layout, layout, layout::decode_record, led_here};
use crate::{
    base::{ids::TabletId, time::Timestamp},
    error::Result,
    kv::Kv,
    rpc::calls,
    tablet::Tablet,
    txn::{Look, ReadView, SchemaVersion},
};

/// The value of a key of any tablet.
pub async fn get(kv: &Kv, key: &[u8]) -> Result<Option<Vec<u8>>> {
    let mut read = Some(<[u8]>::to_vec);
    match try_get_here(kv, key, &mut read) {
        Ok(Some(value)) => Ok(value),
        // If the error does not come from the routing, it comes again.
        Ok(None) | Err(_) => Box::pin(get_waiting(kv, key, false, &mut Some(<[u8]>::to_vec))).await,
    }
}

/// Gives the value of a key that this core leads to `read`. Unless the tablet is replicated, the value is not copied.
pub async fn get_here<R>(kv: &Kv, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
    let mut read = Some(read);
    match try_get_here(kv, key, &mut read)? {
        Some(value) => Ok(value),
        // Boxed, so that the future of the common case stays small.
        None => Box::pin(get_waiting(kv, key, true, &mut read)).await,
    }
}

/// The read as far as it needs no waiting; `None` if it does.
#[inline]
fn try_get_here<R>(kv: &Kv, key: &[u8], read: &mut Option<impl FnOnce(&[u8]) -> R>) -> Result<Option<Option<R>>> {
    let (layout, mut buffer) = (layout(kv)?, KeyBuffer::default());
    let (stored, tablet) = layout.locate(key, &mut buffer)?;
    let tablet = led_here(kv, tablet, "key")?;
    let view = ReadView::at(kv.router().tablets().clock().now());
    if tablet.is_replicated()
        || layout.is_multi()
        || !matches!(tablet.transactions.try_check_read(&view, stored), Ok(true))
    {
        return Ok(None);
    }
    match tablet.transactions.look_with(&view, stored, |row| read_value(row, read)) {
        Ok(Look::Value(value) | Look::Own(value)) => value.unwrap_or(Ok(None)).map(Some),
        Ok(Look::Wait(_) | Look::Read) => Ok(None),
        Err(failure) => Err(tablet.error(failure)),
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
                let row = Box::pin(super::multi::get(kv, &layout, stored, is_here_only)).await;
                row.and_then(|row| row.map_or(Ok(None), |row| read_value(&row, read)))
            }
            Some(tablet) => get_in_place(&tablet, stored, snapshot.timestamp(), read).await,
            None => get_copy(kv, &layout, id, stored, snapshot.timestamp())
                .await
                .and_then(|row| row.map_or(Ok(None), |row| read_value(&row, read))),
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

/// The row, from the tablet's leader and after a read barrier.
async fn get_copy(
    kv: &Kv,
    layout: &RecordLayout,
    tablet: TabletId,
    stored: &[u8],
    snapshot: Timestamp,
) -> Result<Option<Vec<u8>>> {
    let view = view_of(layout, kv.control().read_timestamp_for_latest(snapshot));
    kv.router().call(tablet, calls::Get { view, key: stored.to_vec() }).await.map(calls::Lookup::into_value)
}

/// A view that a leader rejects if it knows a newer version of the table.
pub(super) fn view_of(layout: &RecordLayout, at: Timestamp) -> ReadView {
    let [table] = layout.tables();
    ReadView {
        schema: Some(SchemaVersion { catalog: layout.catalog_version(), table: Some(table) }),
        ..ReadView::at(at)
    }
}
