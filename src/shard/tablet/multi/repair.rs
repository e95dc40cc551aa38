//! Merkle anti-entropy: a replica finds the records in which a peer differs from it, and merges them.
//!
//! It is the check behind the op log, and the way to catch up where the op logs no longer reach: for a new replica, and for one
//! that was away too long. Every call covers a bounded part of a key range and leaves no state behind.

use super::{calls::Digest, fence::Fences, peer::Peer, pull, replica::Replica, unavailable, vote, writer::Work};
use crate::{
    base::{
        ids::{IndexId, NodeId, PartitionId, Seat, ShardId, StorageId},
        key, merge,
        time::Timestamp,
    },
    catalog::{Catalog, RECORDS_STORAGE},
    cluster::{JobId, proto::Proto},
    error::{Error, Result},
    replication::multi::{
        AppliedSet,
        merkle::{self, RangeHash},
        proto::{DigestReply, DigestRequest, Entry, MergeRequest, RepairReply, RepairRequest},
    },
    storage::lsm::Direction,
    txn::{Broken, ReadView, Scan, Snapshot},
};
use bytes::Bytes;
use std::{
    ops::{Bound, Range},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// One reply covers at most so many records, and about so many of their bytes.
const HASHED_RECORDS_MAX: usize = 4 * merkle::TOP_SPAN as usize;
const HASHED_BYTES: usize = 8 << 20;
/// A reply ends with the record or segment that brings it to this size.
const REPLY_BYTES: usize = 1 << 20;
/// The pause before a synchronisation that has met a tie starts over. A tie lasts until an operator acts or a node returns.
const DISPUTE_PAUSE: Duration = Duration::from_secs(2);

fn start_of(storage: StorageId, index: IndexId) -> Vec<u8> {
    key::prefix(storage, index, PartitionId(0)).to_vec()
}

/// The keys of the records of a storage.
pub fn records_of(storage: StorageId) -> Range<Bytes> {
    start_of(storage, IndexId::PRIMARY).into()..start_of(storage, IndexId(1)).into()
}

/// The keys of all records. They do not come from the catalog, which may not have all tables yet.
pub(super) fn all_records() -> Range<Bytes> {
    records_of(RECORDS_STORAGE).start..records_of(StorageId(u32::MAX)).start
}

/// The records of a key range, without index entries and dropped tables.
struct Records<'a> {
    replica: &'a Replica,
    catalog: Arc<Catalog>,
    snapshot: Snapshot,
    scan: Scan,
    end: Vec<u8>,
    stable: Timestamp,
    /// The storage that the scan is in, and its purge mark.
    storage: Option<(StorageId, Timestamp)>,
}

impl<'a> Records<'a> {
    async fn open(replica: &'a Replica, keys: &Range<Bytes>, stable: Timestamp) -> Records<'a> {
        let (transactions, end) = (replica.transactions(), keys.end.to_vec());
        let (catalog, snapshot) = (transactions.catalog(), transactions.begin_snapshot());
        let scan = Records::seek(replica, &snapshot, keys.start.to_vec().max(all_records().start.to_vec()), &end).await;
        Records { replica, catalog, snapshot, scan, end, stable, storage: None }
    }

    async fn seek(replica: &Replica, snapshot: &Snapshot, start: Vec<u8>, end: &[u8]) -> Scan {
        let range = (Bound::Included(start), Bound::Excluded(end.to_vec()));
        replica.transactions().scan(ReadView::at(snapshot.timestamp()), range, Direction::Forward).await
    }

    /// Goes to the next record, and tells whether it counts: a tombstone that either side may have purged does not,
    /// nor does a row of another tablet.
    async fn next(&mut self) -> Result<Option<bool>> {
        self.replica.env().yield_if_needed().await;
        while self.scan.next().await.map_err(|failure| self.replica.tablet.error(failure))? {
            let (storage, index, ..) =
                key::split(self.scan.key()).ok_or_else(|| Error::corrupt("a key has no prefix"))?;
            let mark = match self.storage {
                Some((own, mark)) if own == storage && index == IndexId::PRIMARY => mark,
                _ if index != IndexId::PRIMARY || self.catalog.is_gone(storage) => {
                    let next = start_of(StorageId(storage.0.saturating_add(1)), IndexId::PRIMARY);
                    self.scan = Records::seek(self.replica, &self.snapshot, next, &self.end).await;
                    continue;
                }
                _ if self.stable == Timestamp::MAX => Timestamp::MAX,
                _ => self.replica.purge_mark(&self.catalog, storage, self.stable),
            };
            self.storage = Some((storage, mark));
            let is_stray =
                self.replica.state.borrow().fences.is_stray(&self.catalog, self.replica.tablet.id, self.scan.key());
            return Ok(Some(!is_stray && !merge::is_purgeable(self.scan.value(), mark)));
        }
        Ok(None)
    }
}

/// Handles [`Digest`].
pub(super) async fn digest(replica: &Replica, request: DigestRequest) -> Result<DigestReply> {
    if !replica.is_ready() {
        return Err(unavailable("the replica has not copied the tablet yet"));
    }
    let stable = replica.state.borrow().mark.max(Timestamp(request.mark));
    let mut reply =
        DigestReply { mark: stable.0, fences: replica.state.borrow().fences.encode(), ..DigestReply::default() };
    if !request.keys.is_empty() {
        return Ok(DigestReply { entries: read_keys(replica, request.keys).await?, ..reply });
    }
    let mut records = Records::open(replica, &(request.start..request.end), stable).await;
    let (mut hash, mut last, mut seen, mut hashed_bytes, mut reply_bytes) = (RangeHash::default(), Vec::new(), 0, 0, 0);
    while let Some(counts) = records.next().await? {
        let (key, record) = (records.scan.key(), records.scan.value());
        if seen >= HASHED_RECORDS_MAX || hashed_bytes >= HASHED_BYTES || reply_bytes >= REPLY_BYTES {
            reply.next = Some(Bytes::copy_from_slice(key));
            break;
        }
        (seen, hashed_bytes) = (seen + 1, hashed_bytes + key.len() + record.len());
        if counts && request.span == 0 {
            reply_bytes += key.len() + record.len();
            reply.entries.push(Entry { key: Bytes::copy_from_slice(key), record: Bytes::copy_from_slice(record) });
        } else if counts {
            hash.add(key, record);
            key.clone_into(&mut last);
            if hash.count >= request.span {
                reply_bytes += key.len();
                reply.segments.push(std::mem::take(&mut hash).segment(key));
            }
        }
    }
    reply.segments.extend((hash.count > 0).then(|| hash.segment(&last)));
    Ok(reply)
}

/// The records of the first keys.
async fn read_keys(replica: &Replica, keys: Vec<Bytes>) -> Result<Vec<Entry>> {
    let (snapshot, mut entries, mut bytes) = (replica.transactions().begin_snapshot(), Vec::new(), 0);
    let view = ReadView::at(snapshot.timestamp());
    for key in keys {
        let record = replica.transactions().get_with(&view, &key, Bytes::copy_from_slice).await;
        let entry = Entry { key, record: record.map_err(|failure| replica.tablet.error(failure))?.unwrap_or_default() };
        bytes += entry.bytes();
        entries.push(entry);
        if bytes >= REPLY_BYTES {
            break;
        }
        if entries.len().is_multiple_of(16) {
            replica.env().yield_if_needed().await;
        }
    }
    Ok(entries)
}

/// One repair from one peer.
struct Repair<'a> {
    replica: &'a Rc<Replica>,
    peer: &'a Peer,
    /// The higher purge mark of the two replicas.
    stable: Timestamp,
    /// Those of the peer.
    fences: Fences,
    repaired: u64,
    /// A record was left out, because it could be a deleted row as well as a late write.
    has_skipped: bool,
    /// The key of a missing record that was left out, because as many replicas contradict it as have it.
    disputed: Option<Bytes>,
}

impl<'a> Repair<'a> {
    fn new(replica: &'a Rc<Replica>, peer: &'a Peer) -> Repair<'a> {
        Repair {
            replica,
            peer,
            stable: replica.state.borrow().mark,
            fences: Fences::default(),
            repaired: 0,
            has_skipped: false,
            disputed: None,
        }
    }

    /// Asks the peer, and merges the records of its reply.
    async fn ask(&mut self, request: DigestRequest) -> Result<DigestReply> {
        let request = Proto(DigestRequest { mark: self.stable.0, ..request });
        let complete = Timestamp(self.peer.summary.borrow().complete);
        let reply = self.replica.call(self.peer.place.seat, Digest { request }).await?.0;
        (self.stable, self.fences) = (Timestamp(reply.mark), Fences::decode(&reply.fences)?);
        if !reply.entries.is_empty() {
            let entries = self.without_damage(reply.entries.clone()).await?;
            glimpse(self.replica, self.peer).await?;
            let merge = MergeRequest { entries, ..MergeRequest::default() };
            let outcome = self.replica.queue.submit(Work::Merge(merge, complete)).await?;
            self.repaired += u64::from(outcome.changed);
            self.has_skipped |= !outcome.too_old.is_empty();
            if let Some(raft) = &self.replica.host.raft {
                raft.pace(reply.entries.iter().map(Entry::bytes).sum()).await;
            }
        }
        Ok(reply)
    }

    /// The peer's records as the majority has them. Those without a majority are empty, so that a merge skips them.
    async fn without_damage(&mut self, mut entries: Vec<Entry>) -> Result<Vec<Entry>> {
        let (replica, layout, mark) = (self.replica, self.replica.layout(), self.stable.0);
        let others = layout.established.iter().filter(|it| **it != self.peer.place && it.id() != replica.name);
        let others = Vec::from_iter(others.map(|place| place.seat));
        // A replica that fails has no vote: it may be the one that this replica replaces.
        let ask = async |seat: Seat, request: DigestRequest| -> Result<DigestReply> {
            if !replica.host.is_reachable(seat) || Broken::CopiesWithoutVote.is_selected(replica.host.broken) {
                return Ok(DigestReply::default());
            }
            let request = Proto(DigestRequest { mark, ..request });
            Ok(replica.call(seat, Digest { request }).await.map(|reply| reply.0).unwrap_or_default())
        };
        for place in Box::pin(vote::outvote_damage(&mut entries, &others, ask)).await? {
            let Entry { key, record } = &mut entries[place];
            let own = read_keys(replica, vec![key.clone()]).await?.pop().unwrap_or_default().record;
            // The writer keeps a record of the same write, and warns if the two differ.
            if own.is_empty() || !merge::contradicts(&own, record) && merge::merge(&own, record)?.is_some() {
                record.clear();
                self.disputed = Some(key.clone());
            }
        }
        Ok(entries)
    }

    async fn own_hash(&self, keys: &Range<Bytes>) -> Result<RangeHash> {
        let (mut records, mut hash) = (Records::open(self.replica, keys, self.stable).await, RangeHash::default());
        while let Some(counts) = records.next().await? {
            if counts {
                hash.add(records.scan.key(), records.scan.value());
            }
        }
        Ok(hash)
    }

    /// Compares the first part of a range at one level. Adds what differs to `pending`, and returns where the range goes on.
    async fn compare(
        &mut self,
        keys: Range<Bytes>,
        span: u32,
        pending: &mut Vec<(Range<Bytes>, u32)>,
    ) -> Result<Option<Bytes>> {
        let mut start = keys.start.clone();
        let reply =
            self.ask(DigestRequest { start: keys.start, end: keys.end, span, ..DigestRequest::default() }).await?;
        let mut differing = Vec::new();
        for segment in &reply.segments {
            let end = Bytes::from(key::successor(&segment.last));
            // Keys that only this replica has are for the peer to fetch.
            let keys = if span == 1 { segment.last.clone() } else { start }..end.clone();
            match merkle::next_span(span, segment.range_hash(), self.own_hash(&keys).await?) {
                None => {}
                Some(_) if span == 1 => differing.push(keys.start),
                Some(span) => pending.push((keys, span)),
            }
            start = end;
        }
        while !differing.is_empty() {
            let reply = self.ask(DigestRequest { keys: differing.clone(), ..DigestRequest::default() }).await?;
            differing.drain(..reply.entries.len().clamp(1, differing.len()));
        }
        Ok(reply.next)
    }

    /// Repairs the first part of a range, and returns where it goes on.
    async fn page(&mut self, keys: Range<Bytes>) -> Result<Option<Bytes>> {
        let mut pending = Vec::new();
        let next = self.compare(keys, merkle::TOP_SPAN, &mut pending).await?;
        while let Some((keys, span)) = pending.pop() {
            let rest = self.compare(keys.clone(), span, &mut pending).await?;
            pending.extend(rest.map(|start| (start..keys.end, span)));
        }
        Ok(next)
    }

    async fn all(&mut self) -> Result<()> {
        let mut keys = all_records();
        while let Some(next) = self.page(keys.clone()).await? {
            if self.replica.host.is_paused.get() {
                return Err(unavailable("replication was paused"));
            }
            keys.start = next;
        }
        Ok(())
    }
}

/// Handles [`Repair`](super::calls::Repair).
pub(super) async fn page(replica: &Rc<Replica>, request: RepairRequest) -> Result<RepairReply> {
    let seat = Seat { node: NodeId(request.node), core: ShardId(request.core as u16) };
    let peer = replica.layout().peers.iter().find(|peer| peer.place.seat == seat).cloned();
    let peer = peer.ok_or_else(|| unavailable("that core has no replica of the tablet"))?;
    let mut repair = Repair::new(replica, &peer);
    let next = repair.page(request.start..request.end).await?;
    Ok(RepairReply { next, repaired: repair.repaired })
}

/// Notes that records come from a peer, for the positions of the reads that will see them.
async fn glimpse(replica: &Rc<Replica>, peer: &Peer) -> Result<()> {
    let applied = pull::fetch(replica, peer, Some(&AppliedSet::default())).await?.applied;
    replica.glimpsed.borrow_mut().union(&applied);
    Ok(())
}

/// The periodic comparison of all records with a peer's.
pub(super) async fn check(replica: &Rc<Replica>, peer: &Peer) -> Result<()> {
    let mut repair = Repair::new(replica, peer);
    repair.all().await?;
    if repair.repaired > 0 {
        tracing::info!(tablet = %replica.tablet.id, records = repair.repaired, "anti-entropy has repaired records");
    }
    Ok(())
}

/// Shows that a replica is being synchronised.
struct NeedsSync<'a>(&'a Replica);

impl Drop for NeedsSync<'_> {
    fn drop(&mut self) {
        self.0.set_needs_sync(false);
    }
}

/// Merges all records of a peer, and then adopts the applied set that the peer had before.
pub(super) async fn sync(replica: &Rc<Replica>, peer: &Peer) -> Result<()> {
    let node = replica.layout().topology.name_of(peer.place.seat.node);
    tracing::info!(tablet = %replica.tablet.id, node, "a replica is synchronised from a peer's Merkle tree");
    replica.set_needs_sync(true);
    let _needs_sync = NeedsSync(replica);
    let job = JobId::Replica(replica.tablet.id, replica.name.1);
    let _meter = replica.host.raft.as_ref().map(|raft| raft.transfers().begin(replica.env(), job, None));
    let applied = pull::fetch(replica, peer, Some(&AppliedSet::default())).await?.applied;
    let mut repair = Repair::new(replica, peer);
    repair.all().await?;
    if let Some(row) = &repair.disputed {
        let error = vote::disputed_row(&replica.transactions().catalog(), row);
        tracing::warn!(tablet = %replica.tablet.id, %error, "a replica cannot be synchronised");
        if let Some(raft) = &replica.host.raft {
            raft.transfers().note_obstacle(replica.env(), job, error.message());
        }
        replica.env().sleep(DISPUTE_PAUSE).await;
        return Err(error);
    }
    if repair.has_skipped {
        return Err(unavailable("the peer has old records, and is not known to have all deletes"));
    }
    let promise = Timestamp(peer.summary.borrow().promise);
    replica.queue.submit(Work::Adopt { applied, mark: repair.stable, promise, fences: repair.fences }).await.map(drop)
}
