//! Reads of one replica. Each sees a snapshot of the replica's own clock, taken when it is fresh enough.

use super::{
    batch::storage_of,
    calls::ReadChanges,
    fence, index, long_entries, pull,
    replica::Replica,
    state::State,
    unavailable,
    writer::{Source, Work},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, NodeId, StorageId, TableId},
        key, merge,
        session::SessionToken,
        sqlstate::SqlState,
    },
    catalog::{Catalog, Table},
    error::{Error, Result},
    replication::multi::proto::{Entry, Freshness, OperationId, ReadReply, ReadRequest, ScanReply, ScanRequest},
    storage::lsm::Direction,
    txn::{Page, ReadView},
};
use bytes::Bytes;
use std::{cell::RefCell, ops::Bound, rc::Rc, time::Duration};

/// A reply ends with the record that brings it to this size.
const REPLY_BYTES: usize = 1 << 20;
/// If a record of this size differs from the caller's, the read waits so long for the pushes that the writer has.
const COSTLY_RECORD_BYTES: usize = 16 << 10;
const WRITER_WAIT_MAX: Duration = Duration::from_millis(50);

/// Fails with 40001 if a request was planned with a table that has changed since. One that is newer than the catalog here is
/// served: records describe themselves, and indexes are built later.
pub(super) fn check_table(catalog: &Catalog, table: u32, version: u32, storage: StorageId) -> Result<()> {
    if !catalog.is_gone(storage) && catalog.table(TableId(table)).is_none_or(|own| own.version <= version) {
        return Ok(());
    }
    let error = Error::new(SqlState::SERIALIZATION_FAILURE, "table was changed by another session");
    Err(error.with_hint("Run the statement again.").with_stale_snapshot().with_stale_catalog())
}

/// Makes the replica as fresh as a read needs it, or fails with 57P03.
pub(super) async fn prepare(replica: &Rc<Replica>, freshness: Option<&Freshness>) -> Result<()> {
    if !replica.is_readable() {
        let message = format!("this replica of tablet {} is being synchronised", replica.tablet.id);
        return Err(unavailable(message).with_hint("Try again when system.replicas no longer shows needs_sync."));
    }
    match freshness.and_then(|freshness| Some((freshness, pull::lacks(replica, freshness)?))) {
        Some((freshness, session)) => boxed(pull::catch_up(replica, freshness, session)).await,
        None => Ok(()),
    }
}

/// Handles [`ReadRecords`](super::calls::ReadRecords).
pub(super) async fn records(replica: &Rc<Replica>, request: ReadRequest) -> Result<ReadReply> {
    let reply = current_records(replica, &request).await?;
    let mut compared = reply.records.iter().zip(&request.digests);
    if !compared.any(|(record, digest)| !digest.is_empty() && record.len() >= COSTLY_RECORD_BYTES) {
        return Ok(reply);
    }
    // The read may have overtaken a delta. The whole record would then travel twice: in the reply, and back as a read repair.
    let barrier = Box::pin(replica.queue.submit(Work::Receive(Vec::new(), Source::Pull)));
    let _ = replica.env().timeout(WRITER_WAIT_MAX, barrier).await;
    boxed(current_records(replica, &request)).await
}

async fn current_records(replica: &Rc<Replica>, request: &ReadRequest) -> Result<ReadReply> {
    let (transactions, refused) = (replica.transactions(), |failure| replica.tablet.error(failure));
    prepare(replica, request.freshness.as_ref()).await?;
    fence::await_open(replica, storage_of(request.keys.first().map_or(&[], |key| key))?).await?;
    let check = |catalog: &Catalog, key: &[u8]| {
        let storage = storage_of(key)?;
        check_table(catalog, request.table, request.version, storage)?;
        replica.state.borrow().fences.check_key(catalog, replica.tablet.id, storage, key)
    };
    transactions.with_catalog(|catalog| request.keys.iter().try_for_each(|key| check(catalog, key)))?;
    let snapshot = transactions.begin_snapshot();
    let (view, mut records, mut bytes) =
        (ReadView::at(snapshot.timestamp()), Vec::with_capacity(request.keys.len()), 0);
    for key in &request.keys {
        let record = transactions.get_with(&view, key, Bytes::copy_from_slice).await.map_err(refused)?;
        if !transactions.try_check_read(&view, key).map_err(refused)? {
            transactions.check_read(&view, &[key.to_vec()]).await.map_err(refused)?;
        }
        bytes += record.as_ref().map_or(0, Bytes::len);
        records.push(record.unwrap_or_default());
        if bytes >= REPLY_BYTES {
            break;
        }
        if records.len().is_multiple_of(16) {
            replica.env().yield_if_needed().await;
        }
    }
    let mut unchanged = Vec::new();
    for (position, (record, digest)) in (0..).zip(records.iter_mut().zip(&request.digests)) {
        if !digest.is_empty() && merge::digest(record)[..] == digest[..] {
            record.clear();
            unchanged.push(position);
        }
    }
    Ok(ReadReply { records, position: Some(replica.position()), unchanged })
}

/// Reads one record, or that there is none, and adds the replica's position to the session. `None` if the read would have to wait
/// or fails: [`records`] handles those cases.
pub(super) async fn point(
    replica: &Rc<Replica>,
    table: &Table,
    key: &[u8],
    session: &RefCell<SessionToken>,
) -> Option<Option<Vec<u8>>> {
    let (transactions, tablet) = (replica.transactions(), replica.tablet.id);
    let may_serve = |catalog: &Catalog| {
        let State { applied, fences, .. } = &*replica.state.borrow();
        let is_applied = |(NodeId(node), sequence)| applied.covers_up_to(OperationId { node, sequence });
        session.borrow().iter_operations(tablet).all(is_applied)
            && session.borrow().catalog() <= catalog.version()
            && !fences.is_closed(catalog, table.storage)
            && check_table(catalog, table.id.0, table.version, table.storage).is_ok()
            && fences.check_key(catalog, tablet, table.storage, key).is_ok()
    };
    if !replica.is_readable() || !replica.layout().is_established(replica.name) || !transactions.with_catalog(may_serve)
    {
        return None;
    }
    let snapshot = transactions.begin_snapshot();
    let view = ReadView::at(snapshot.timestamp());
    let record = transactions.get_with(&view, key, <[u8]>::to_vec).await.ok()?;
    transactions.try_check_read(&view, key).ok()?.then_some(())?;
    let mut session = session.borrow_mut();
    replica.for_each_seen(|run| session.note_operation(tablet, NodeId(run.node), run.last));
    session.note_catalog(replica.last_move());
    Some(record)
}

/// Handles [`ReadChanges`]. The table's fence keeps its tombstones, so a deleted row is a changed record too.
pub(super) async fn changes(replica: &Rc<Replica>, call: ReadChanges) -> Result<Page> {
    if replica.name.1 != call.incarnation {
        return Err(unavailable("the replica has been replaced"));
    }
    prepare(replica, None).await?;
    // The clock can fall back in a restart, but not behind the last commit.
    let at = replica.state.borrow().promise;
    let page = replica.transactions().page_of_remaining(&call.wanted).await;
    let mut page = page.map_err(|failure| replica.tablet.error(failure))?;
    page.writes.retain(|write| write.value().is_some());
    Ok(Page { at, ..page })
}

/// Handles [`ScanRecords`](super::calls::ScanRecords).
pub(super) async fn scan(replica: &Rc<Replica>, request: ScanRequest) -> Result<ScanReply> {
    let (transactions, refused) = (replica.transactions(), |failure| replica.tablet.error(failure));
    let (storage, index, ..) = key::split(&request.start).ok_or_else(|| Error::internal("a scan has no key prefix"))?;
    transactions.with_catalog(|catalog| check_table(catalog, request.table, request.version, storage))?;
    prepare(replica, request.freshness.as_ref()).await?;
    index::ensure_built(replica, storage, index).await?;
    fence::await_open(replica, storage).await?;
    let (snapshot, catalog) = (transactions.begin_snapshot(), transactions.catalog());
    let view = ReadView::at(snapshot.timestamp());
    let mut only = None;
    if let Some(keyspace) = catalog.table_of_storage(storage).and_then(|table| catalog.keyspace(table.keyspace)) {
        let owned = keyspace.owned_by(replica.tablet.id);
        let has_moved = replica.state.borrow().fences.check_scan(&catalog, replica.tablet.id, storage, &owned)?;
        only =
            (transactions.check_scan(&view, keyspace.id, &owned).await.map_err(refused)? || has_moved).then_some(owned);
    }
    let is_owned = |key: &[u8]| {
        only.as_ref().is_none_or(|only| catalog.position_of_key(key).is_some_and(|(_, at)| only.contains(&at)))
    };
    let range = (Bound::Included(request.start.to_vec()), Bound::Excluded(request.end.to_vec()));
    let mut long = Vec::new();
    if let Some(table) = catalog.table_of_storage(storage) {
        let is_wanted = |entry: &[u8]| &request.start[..] <= entry && entry < &request.end[..] && is_owned(entry);
        long = long_entries::read(replica, (table, index), snapshot.timestamp(), is_wanted).await?;
        long.sort_unstable_by(|left, right| right.cmp(left));
    }
    let (mut scan, mut reply, mut bytes) =
        (transactions.scan(view, range, Direction::Forward).await, ScanReply::default(), 0);
    let mut is_on_entry = scan.next().await.map_err(refused)?;
    while !reply.has_more && (is_on_entry || !long.is_empty()) {
        let entry = match long.pop_if(|entry| !is_on_entry || entry.as_slice() < scan.key()) {
            Some(entry) => Some(Entry { key: entry.into(), record: Bytes::new() }),
            None => {
                let (key, record) = (scan.key(), scan.value());
                let is_wanted = is_owned(key) && (index != IndexId::PRIMARY || merge::header(record)?.row.is_some());
                let entry = is_wanted
                    .then(|| Entry { key: Bytes::copy_from_slice(key), record: Bytes::copy_from_slice(record) });
                is_on_entry = scan.next().await.map_err(refused)?;
                entry
            }
        };
        if let Some(entry) = entry {
            bytes += entry.bytes();
            reply.entries.push(entry);
            reply.has_more = reply.entries.len() >= request.limit as usize || bytes >= REPLY_BYTES;
        }
        replica.env().yield_if_needed().await;
    }
    reply.position = Some(replica.position());
    Ok(reply)
}
