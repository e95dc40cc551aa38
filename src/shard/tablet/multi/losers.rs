//! Finds the writes that lose a last-write-wins conflict, and keeps them until they are in the conflict log (`kv/conflicts.rs`).
//!
//! Several replicas may see the same conflict, and some see only its winner. The loser's origin has stored it for certain, so that
//! replica alone counts it, in the commit that replaces it. If the origin has no replica any more, the oldest one takes its place.

use super::{
    Multi,
    batch::{Batch, storage_of},
    replica::Replica,
    state::{Kind, damaged, row_key, rows_between},
    writer::Work,
};
use crate::{
    base::{
        ids::{NodeId, StorageId, TabletId},
        key::PREFIX_BYTES,
        merge,
        time::Timestamp,
        varint::{Reader, put_bytes, put_stamp},
    },
    error::Result,
    replication::multi::{ReplicaName, proto::MutateRequest},
    txn::Broken,
};
use std::{collections::BTreeMap, rc::Rc};

/// What a replica keeps while it cannot reach the conflict log. Further losers are only counted.
const QUEUE_BYTES_MAX: u64 = 16 << 20;
/// A longer row is logged without its values.
const ROW_BYTES_MAX: usize = 1 << 20;
const PAGE_ROWS: usize = 1024;
const PAGE_BYTES: usize = 256 << 10;

/// A write that has lost a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrite {
    pub storage: StorageId,
    pub key: Vec<u8>,
    pub stamp: Timestamp,
    pub winner: Timestamp,
    pub is_delete: bool,
    /// The stored row. Empty for a delete, if it is too long, and if its table has no conflict log.
    pub row: Vec<u8>,
}

impl LostWrite {
    /// `key length | key | stamp | winner | 1 for a delete | row`
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&self.key, &mut out);
        put_stamp(self.stamp, &mut out);
        put_stamp(self.winner, &mut out);
        out.push(self.is_delete.into());
        out.extend_from_slice(&self.row);
        out
    }

    /// Fails with XX001 for other bytes.
    pub fn decode(bytes: &[u8]) -> Result<LostWrite> {
        let decode = |mut reader: Reader<'_>| {
            let (key, stamp, winner) = (reader.bytes()?.to_vec(), reader.stamp()?, reader.stamp()?);
            let (storage, is_delete) = (storage_of(&key).ok()?, reader.byte()? == 1);
            Some(LostWrite { storage, key, stamp, winner, is_delete, row: reader.0.to_vec() })
        };
        decode(Reader(bytes)).ok_or_else(damaged)
    }
}

fn is_enabled(batch: &Batch<'_>) -> bool {
    batch.replica.host.raft.is_some()
}

/// Adds its history to a record that this replica has stamped, for a client's `request` or by itself.
pub(super) fn add_history(
    batch: &Batch<'_>,
    record: &mut Vec<u8>,
    old: Option<&[u8]>,
    request: Option<&MutateRequest>,
) {
    let (host, layout) = (&batch.replica.host, &batch.layout);
    if !is_enabled(batch) || Broken::ForgetsReplacedWrites.is_selected(host.broken) {
        return;
    }
    let is_majority = |replicas: usize| 2 * replicas > layout.established.len();
    let live = || 1 + layout.peers.iter().filter(|peer| host.is_live(peer.place.seat)).count();
    let ordered = request
        .filter(|it| (it.is_majority || is_majority(it.acks as usize)) && (!it.is_sloppy || is_majority(live())));
    merge::add_history(record, old, ordered.map(|request| Timestamp(request.after)));
}

/// The write of `loser`, if it loses a conflict with `winner`.
pub(super) fn of_conflict(batch: &Batch<'_>, key: &[u8], loser: &[u8], winner: &[u8]) -> Option<LostWrite> {
    if !merge::loses_conflict(loser, winner) || !is_enabled(batch) {
        return None;
    }
    let (table, header) = (batch.catalog.table_of_storage(storage_of(key).ok()?), merge::header(loser).ok()?);
    // The writes of a salted key go to buckets that never see each other.
    let mut salted = table.and_then(|table| table.salting()).into_iter().flat_map(|salting| &salting.keys);
    let is_salted = salted.any(|salted| key.get(PREFIX_BYTES..) == Some(&salted.primary_key[..]));
    let is_copy = batch.catalog.tablet_of_key(key).is_some_and(|owner| owner != batch.replica.tablet.id);
    if is_salted || is_copy || table.is_some_and(|table| table.is_companion()) {
        return None;
    }
    let is_logged = |row: &&[u8]| row.len() <= ROW_BYTES_MAX && table.is_none_or(|table| table.has_conflict_log());
    let row = header.row.filter(is_logged).unwrap_or_default().to_vec();
    let (storage, winner) = (storage_of(key).ok()?, merge::header(winner).ok()?.stamp);
    Some(LostWrite { storage, key: key.to_vec(), stamp: header.stamp, winner, is_delete: header.row.is_none(), row })
}

/// The same for a stored record that is being replaced, if it is for this replica to count.
pub(super) fn of_replaced(batch: &Batch<'_>, key: &[u8], stored: &[u8], winner: &[u8]) -> Option<LostWrite> {
    let (origin, replica, places) =
        (merge::header(stored).ok()?.stamp.node(), batch.replica, &batch.layout.established);
    let counter = places.iter().find(|place| place.seat.node == NodeId(origin)).or(places.first())?;
    if counter.id() != replica.name {
        return None;
    }
    // An origin that has purged a tombstone has seen it, although its next write does not say so.
    let may_be_purged = |lost: &LostWrite| {
        let complete = replica.stability.borrow().complete(&batch.layout.peer_names(), batch.state.promise);
        lost.stamp <= replica.delayed(&batch.catalog, lost.storage, complete)
    };
    of_conflict(batch, key, stored, winner).filter(|lost| !(lost.is_delete && may_be_purged(lost)))
}

/// Counts a loser, and queues it if its table has a conflict log.
pub(super) fn note(batch: &mut Batch<'_>, lost: &LostWrite) {
    *batch.state.losers.entry(lost.storage).or_default() += 1;
    if batch.catalog.table_of_storage(lost.storage).is_none_or(|table| table.has_conflict_log())
        && batch.state.loser_bytes < QUEUE_BYTES_MAX
    {
        let (key, value) =
            (row_key(Kind::Loser, &[&batch.replica.transactions().draw().0.to_be_bytes()]), lost.encode());
        batch.state.loser_bytes += value.len() as u64;
        batch.changes.push((key, Some(value)));
    }
}

/// Removes rows of the queue, given with the lengths of their values, and the counts of dropped tables.
pub(super) fn forget(batch: &mut Batch<'_>, rows: &[(Vec<u8>, u64)]) {
    for (key, bytes) in rows {
        batch.changes.push((key.clone(), None));
        batch.state.loser_bytes = batch.state.loser_bytes.saturating_sub(*bytes);
    }
    batch.state.losers.retain(|storage, _| !batch.catalog.is_gone(*storage));
}

pub(super) fn has_unreported(replica: &Replica) -> bool {
    let (state, reported) = (replica.state.borrow(), replica.reported_losers.borrow());
    state.loser_bytes > 0 || state.losers.iter().any(|(storage, count)| reported.get(storage) != Some(count))
}

/// What one replica has to add to the conflict log. Adding it twice changes nothing.
pub struct LoserReport {
    /// All that the replica has ever counted, for the storages with news.
    pub counts: BTreeMap<StorageId, u64>,
    /// The first page of its queue.
    pub writes: Vec<LostWrite>,
    rows: Vec<(Vec<u8>, u64)>,
    replica: Rc<Replica>,
}

impl LoserReport {
    /// The tablets whose replicas on a core have something to report.
    pub fn pending(multi: &Multi) -> Vec<TabletId> {
        multi.replicas.borrow().iter().filter(|(_, replica)| has_unreported(replica)).map(|(id, _)| *id).collect()
    }

    /// The next report of a replica. Only one may exist at a time.
    pub async fn read(multi: &Multi, tablet: TabletId) -> Result<LoserReport> {
        let (replica, prefix) = (multi.replica(tablet).await?, row_key(Kind::Loser, &[]));
        let mut cursor = rows_between(replica.transactions().lsm(), prefix.clone(), &prefix);
        let (mut writes, mut rows, mut bytes) = (Vec::new(), Vec::new(), 0);
        while rows.len() < PAGE_ROWS && bytes < PAGE_BYTES && cursor.next().await? {
            bytes += cursor.value().len();
            writes.push(LostWrite::decode(cursor.value())?);
            rows.push((cursor.key().to_vec(), cursor.value().len() as u64));
        }
        let mut counts = replica.state.borrow().losers.clone();
        counts.retain(|storage, count| replica.reported_losers.borrow().get(storage) != Some(&*count));
        for write in &writes {
            counts.entry(write.storage).or_default();
        }
        Ok(LoserReport { counts, writes, rows, replica })
    }

    /// The replica that it is from.
    pub fn source(&self) -> (TabletId, ReplicaName) {
        (self.replica.tablet.id, self.replica.name)
    }

    /// The conflict log has it.
    pub async fn confirm(self) -> Result<()> {
        let LoserReport { counts, rows, replica, .. } = self;
        replica.queue.submit(Work::ForgetLosers(rows)).await?;
        let mut reported = replica.reported_losers.borrow_mut();
        reported.extend(counts.into_iter().filter(|(_, count)| *count > 0));
        reported.retain(|storage, _| replica.state.borrow().losers.contains_key(storage));
        Ok(())
    }
}
