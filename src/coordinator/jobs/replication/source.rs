//! Reads a table's rows, and their changes, from one of its tablets.
//!
//! Invariant: once `unwritten` is written, the replacement has every change up to `since` of the keys before `rest`.
//! In a resumed copy that also holds for the later keys that an earlier runner has written.

use super::{copy::outdated, target::Target};
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, Seat, TabletId},
        join::join_all,
        key,
        position::Intervals,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::replacement::CopyPosition,
    cluster::{
        Place,
        proto::{MedianRequest, Proto},
    },
    coordinator::{
        jobs::{meters::row_bytes, multi_migration::replace_damaged},
        state::shared::Core,
    },
    error::{Error, Result},
    replication::multi::proto::{Entry, Fence, FenceRequest, Freshness},
    rpc::calls,
    tablet::{multi::records_of, transfers::Meter},
    txn::{Page, ReadView, Span, Wanted},
};
use std::{ops::Range, time::Duration};

/// The position of a copy in one tablet.
pub(super) struct Source {
    tablet: TabletId,
    span: Span,
    keys: Range<Vec<u8>>,
    /// The replica that is read, of a multi-leader tablet. `since` is then by that replica's clock.
    replica: Option<Place>,
    since: Timestamp,
    /// The first key that is not copied yet.
    rest: Vec<u8>,
    /// Of the rows before `rest`.
    pub copied_bytes: u64,
    /// An earlier runner may have copied rows beyond `rest`, after its last checkpoint.
    is_resumed: bool,
    /// The last page. A write whose outcome is unknown is repeated as it was, before any later one.
    unwritten: Vec<Write>,
    /// The tablet has forgotten deletions that the copy lacks.
    has_expired: bool,
}

impl Source {
    /// One for each tablet of the table, and of each index that has a keyspace.
    pub fn all(core: &Core, target: &Target) -> Result<Vec<Source>> {
        let (topology, rows) = (core.shard.control().topology(), records_of(target.table.storage));
        // Multi-leader replicas derive their own index entries.
        let end = match target.table.is_multi() || target.hidden.is_multi() {
            true => rows.end.to_vec(),
            false => key::prefix_end(&target.table.storage.0.to_be_bytes()).ok_or_else(outdated)?,
        };
        let source = |(keyspace, tablet, positions): (KeyspaceId, TabletId, &Intervals)| {
            let replica = match target.table.is_multi() && core.shard.router().network().is_some() {
                true => {
                    let is_remote = |place: &Place| place.seat.node != core.shard.router().node();
                    Some(topology.established(tablet).into_iter().min_by_key(is_remote).ok_or_else(outdated)?)
                }
                false => None,
            };
            target.note_epoch(core, tablet);
            Ok(Source {
                tablet,
                span: Span { keyspace, positions: positions.clone() },
                keys: rows.start.to_vec()..end.clone(),
                replica,
                since: Timestamp::MIN,
                rest: rows.start.to_vec(),
                copied_bytes: 0,
                is_resumed: false,
                unwritten: Vec::new(),
                has_expired: false,
            })
        };
        target.old_spans().map(source).collect()
    }

    pub fn position(&self) -> CopyPosition {
        let replica = self.replica.map(|place| (place.seat, place.incarnation));
        CopyPosition { replica, since: self.since, rest: self.rest.clone(), bytes: self.copied_bytes }
    }

    pub fn resume(&mut self, CopyPosition { replica, since, rest, bytes }: CopyPosition) {
        self.replica = replica.map(|(seat, incarnation)| Place { seat, incarnation });
        (self.since, self.rest, self.copied_bytes, self.is_resumed) = (since, rest, bytes, true);
    }

    /// False if the changes since the last round cannot be found any more.
    pub fn may_go_on(&self, core: &Core) -> bool {
        let is_established = |place: Place| core.shard.control().topology().established(self.tablet).contains(&place);
        !self.has_expired && self.replica.is_none_or(is_established)
    }

    pub fn has_copied_rows(&self) -> bool {
        self.rest == self.keys.end
    }

    /// Copies further rows until a time. [`Source::copy_changes`] must have run before.
    pub async fn copy_rows(&mut self, core: &Core, target: &Target, meter: &Meter, until: Duration) -> Result<()> {
        while !self.has_copied_rows() && core.shard.env().now() < until {
            let keys = self.rest.clone()..self.keys.end.clone();
            let page = self.read(core, Timestamp::MIN, keys).await?;
            self.rest = page.next.unwrap_or_else(|| self.keys.end.clone());
            let bytes = row_bytes(&page.writes);
            meter.add(bytes);
            self.copied_bytes += bytes as u64;
            self.unwritten = page.writes;
            self.flush(core, target, true).await?;
        }
        Ok(())
    }

    /// Copies the changes of the copied rows. The caller has a snapshot open at `snapshot`.
    pub async fn copy_changes(
        &mut self,
        core: &Core,
        target: &Target,
        snapshot: Timestamp,
        is_paced: bool,
    ) -> Result<()> {
        self.flush(core, target, is_paced).await?;
        let router = core.shard.router();
        let mut complete = match self.replica {
            Some(replica) => {
                let others = replicas(core, self.tablet)?.len().saturating_sub(1) as u32;
                let request = Proto(Freshness { others, storage: target.table.storage.0, ..Freshness::default() });
                router.call_replica(replica.seat, self.tablet, calls::CatchUp { request }).await?;
                None
            }
            None => {
                // After this read no leader begins a commit at or before the snapshot.
                router.call(self.tablet, calls::GetMany { view: ReadView::at(snapshot), keys: Vec::new() }).await?;
                Some(snapshot)
            }
        };
        let mut next = Some(self.keys.start.clone());
        let end = if self.is_resumed { self.keys.end.clone() } else { self.rest.clone() };
        while let Some(from) = next {
            let (since, keys) = (self.since, from..end.clone());
            let page = self.read(core, since, keys).await?;
            complete = complete.or(Some(page.at));
            (next, self.unwritten) = (page.next, page.writes);
            self.flush(core, target, is_paced).await?;
        }
        self.since = complete.unwrap_or(self.since);
        Ok(())
    }

    async fn read(&mut self, core: &Core, since: Timestamp, keys: Range<Vec<u8>>) -> Result<Page> {
        let wanted = Wanted { span: self.span.clone(), since, from: keys.start, until: Some(keys.end) };
        let page = match self.replica {
            Some(replica) => self.read_replica(core, replica, wanted).await,
            None => core.shard.router().call(self.tablet, calls::ReadPage { wanted }).await,
        };
        page.inspect_err(|error| self.has_expired |= error.state() == SqlState::SNAPSHOT_TOO_OLD)
    }

    async fn read_replica(&self, core: &Core, Place { seat, incarnation }: Place, wanted: Wanted) -> Result<Page> {
        let router = core.shard.router();
        let page = router.call_replica(seat, self.tablet, calls::ReadChanges { wanted, incarnation }).await?;
        let entry = |write: Write| Some(Entry { record: write.value()?.to_vec().into(), key: write.key.into() });
        let mut entries = Vec::from_iter(page.writes.into_iter().filter_map(entry));
        replace_damaged(router, self.tablet, seat, &mut entries).await?;
        let write = |entry: Entry| Write { key: entry.key.into(), kind: WriteKind::Put(entry.record.into()) };
        Ok(Page { writes: entries.into_iter().map(write).collect(), ..page })
    }

    async fn flush(&mut self, core: &Core, target: &Target, is_paced: bool) -> Result<()> {
        let bytes: usize =
            self.unwritten.iter().map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum();
        if is_paced && bytes > 0 {
            core.shard.tablets().pace_transfer(bytes).await;
        }
        boxed(target.write(core, &self.unwritten)).await?;
        self.unwritten = Vec::new();
        Ok(())
    }
}

/// About the bytes of the table's rows; `None` if a tablet does not answer.
pub(super) async fn estimate(core: &Core, target: &Target) -> Option<u64> {
    let (partitioner, mut bytes) = (target.old_keyspace().partitioner(), 0);
    let (start, end) = (partitioner.start().into(), partitioner.end().map(Into::into));
    let request = Proto(MedianRequest { table: target.table.id.0, start, end, index: 0 });
    for (tablet, _) in target.old_keyspace().tablets() {
        bytes +=
            core.shard.router().call(tablet, calls::FindMedian { request: request.clone() }).await.ok()?.0.row_bytes;
    }
    Some(bytes)
}

/// Fails with 57P03 unless a core can be reached.
pub(super) fn check_reachable(core: &Core, seat: Seat) -> Result<()> {
    if core.shard.router().is_reachable(seat) {
        return Ok(());
    }
    let name = core.shard.control().topology().name_of(seat.node);
    Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("node {name} cannot be reached")))
}

/// The replicas of a multi-leader tablet, oldest first. Fails unless all can be reached and none is being moved.
fn replicas(core: &Core, tablet: TabletId) -> Result<Vec<Place>> {
    let topology = core.shard.control().topology();
    let places = topology.established(tablet);
    places.iter().try_for_each(|place| check_reachable(core, place.seat))?;
    if places.is_empty() || places.len() != topology.places(tablet).count() {
        return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "replicas of the table are being moved"));
    }
    Ok(places)
}

/// Keeps every replica of a multi-leader table from serving it by a catalog older than `version` (`tablet/multi/fence.rs`).
pub(super) async fn fence(core: &Core, target: &Target, version: u64) -> Result<()> {
    let fence = Fence { keyspace: target.table.id.0, token: version, catalog: version, ..Fence::default() };
    let mut calling = Vec::new();
    for (tablet, _) in target.old_keyspace().tablets() {
        let places = replicas(core, tablet)?;
        let newest_replica = places.last().map_or(0, |newest| newest.incarnation);
        for place in places {
            let request = Proto(FenceRequest { fence: Some(fence.clone()), newest_replica, is_first: true });
            calling.push(Box::pin(core.shard.router().call_replica(place.seat, tablet, calls::SetFence { request })));
        }
    }
    join_all(calling).await.into_iter().try_for_each(|reply| reply.map(drop))
}
