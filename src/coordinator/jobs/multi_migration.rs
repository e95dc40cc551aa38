//! Moves the rows at some positions of a keyspace between two multi-leader tablets, while they are read and written.
//!
//! 1. Every replica of both tablets gets a fence (`tablet/multi/fence.rs`), and those of the target remove what earlier moves left.
//! 2. The source's first replica copies its records, as operations of the target, and then those that have changed meanwhile.
//! 3. Under the catalog's lock, the source closes the keyspace. The first replica pulls from the others and copies the rest.
//! 4. When all replicas of the target have it, the catalog changes. That reopens the keyspace, and the source removes the rows.
//!
//! It needs all replicas of both tablets, and starts over after any failure. Until step 3, no client notices a replica that is down.

use super::{CATALOG_LOCK_TIMEOUT, catalog_transaction::CatalogTransaction, tablet::changed};
use crate::{
    base::{
        ids::{IndexId, KeyspaceId, Seat, TabletId},
        join::join_all,
        key,
        position::Intervals,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    cluster::{Topology, proto::Proto},
    coordinator::state::shared::Core,
    error::Result,
    replication::multi::proto::{DigestRequest, Entry, Fence, FenceRequest, Freshness, MergeRequest},
    rpc::{Router, calls},
    tablet::{multi, transfers::Meter},
    txn::{Broken, Span, Transactions, Wanted},
};
use bytes::Bytes;
use std::{rc::Rc, time::Duration};

/// Bytes of changes that may be left when the keyspace is closed.
const LAST_BYTES_MAX: usize = 1 << 20;
/// Passes after which it is closed however much is written to it.
const PASSES_MAX: usize = 6;
/// How long clients may be kept waiting.
const CLOSED_MAX: Duration = Duration::from_secs(3);
/// How often the target is asked whether it has removed its strays.
const SWEEP_POLL: Duration = Duration::from_millis(50);

/// The replicas of one of the two tablets.
struct Replicas {
    tablet: TabletId,
    keyspace: KeyspaceId,
    seats: Vec<Seat>,
    newest: u32,
}

impl Replicas {
    fn of(topology: &Topology, tablet: TabletId, keyspace: KeyspaceId) -> Replicas {
        let places = topology.established(tablet);
        let newest = places.last().map_or(0, |newest| newest.incarnation);
        Replicas { tablet, keyspace, seats: places.iter().map(|place| place.seat).collect(), newest }
    }

    /// Has some of them pull all that the others have of the keyspace.
    async fn catch_up(&self, router: &Router, seats: &[Seat]) -> Result<()> {
        let others = self.seats.len().saturating_sub(1) as u32;
        let freshness = Freshness { others, keyspace: self.keyspace.0, ..Freshness::default() };
        let call =
            |seat: &Seat| router.call_replica(*seat, self.tablet, calls::CatchUp { request: Proto(freshness.clone()) });
        join_all(seats.iter().map(call).map(Box::pin).collect()).await.into_iter().try_for_each(|reply| reply.map(drop))
    }
}

/// Replaces the damaged records among those that were read from the replica `source`. Needs all replicas, and fails for a tie.
pub(super) async fn replace_damaged(
    router: &Router,
    tablet: TabletId,
    source: Seat,
    entries: &mut [Entry],
) -> Result<()> {
    if router.tablets().own().is_broken(Broken::CopiesWithoutVote) {
        return Ok(());
    }
    let places = router.topology().established(tablet);
    let others = Vec::from_iter(places.iter().map(|place| place.seat).filter(|seat| *seat != source));
    let ask = async |seat: Seat, request: DigestRequest| {
        router.call_replica(seat, tablet, calls::Digest { request: Proto(request) }).await.map(|reply| reply.0)
    };
    let ties = Box::pin(multi::outvote_damage(entries, &others, ask)).await?;
    ties.first().map_or(Ok(()), |tie| Err(multi::disputed_row(&router.catalog(), &entries[*tie].key)))
}

/// One move.
pub(super) struct MultiMigration<'a> {
    core: &'a Rc<Core>,
    span: Span,
    source: Replicas,
    target: Replicas,
    /// Those of the source's replica on this core.
    transactions: Transactions,
    meter: &'a Meter,
    token: u64,
    /// A version of the catalog that has the move.
    catalog: u64,
}

impl<'a> MultiMigration<'a> {
    pub fn new(
        core: &'a Rc<Core>,
        span: Span,
        tablets: [TabletId; 2],
        transactions: Transactions,
        meter: &'a Meter,
    ) -> MultiMigration<'a> {
        let topology = core.shard.control().topology();
        let [source, target] = tablets.map(|tablet| Replicas::of(&topology, tablet, span.keyspace));
        let (token, catalog) = (core.shard.sequencer().next().0, core.shard.catalog().version());
        MultiMigration { core, span, source, target, transactions, meter, token, catalog }
    }

    fn router(&self) -> &Router {
        self.core.shard.router()
    }

    fn is_withdrawn(&self) -> bool {
        super::is_withdrawn(self.core, &self.span, self.source.tablet, self.target.tablet)
    }

    pub async fn run(&self) -> Result<()> {
        let outcome = self.attempt().await;
        if outcome.is_err() && self.is_withdrawn() {
            // No further attempt will have the target remove the copies.
            self.fence(&self.target, self.core.shard.catalog().version(), &Intervals::default(), false).await?;
        }
        outcome
    }

    async fn attempt(&self) -> Result<()> {
        let (router, nothing) = (self.router(), Intervals::default());
        if self.target.seats.is_empty()
            || !self.source.seats.iter().chain(&self.target.seats).all(|seat| router.is_reachable(*seat))
        {
            return Err(changed());
        }
        self.fence(&self.source, self.catalog, &nothing, true).await?;
        while !self.fence(&self.target, self.catalog, &nothing, true).await? {
            router.env().sleep(SWEEP_POLL).await;
        }
        // Copies of an earlier attempt that are still on their way are dropped now, and not taken for this one's.
        self.target.catch_up(router, &self.target.seats).await?;
        self.fence(&self.target, self.catalog, &self.span.positions, false).await?;
        // Keeps the versions by which a pass finds what has changed.
        let (_snapshot, mut since) = (self.transactions.begin_snapshot(), Timestamp::MIN);
        for _ in 0..PASSES_MAX {
            self.source.catch_up(router, &[self.own_seat()]).await?;
            let (at, bytes) = self.pass(since, true).await?;
            self.target.catch_up(router, &self.target.seats).await?;
            since = at;
            if bytes <= LAST_BYTES_MAX {
                break;
            }
        }
        self.switch(since).await
    }

    fn own_seat(&self) -> Seat {
        Seat { node: self.router().node(), core: self.router().core() }
    }

    /// Sets the fence of all replicas of a tablet, and tells whether none has strays.
    async fn fence(&self, replicas: &Replicas, catalog: u64, accepts: &Intervals, is_first: bool) -> Result<bool> {
        let accepts = accepts.bounds().iter().cloned().map(Bytes::from).collect();
        let (keyspace, multi) = (self.span.keyspace, self.core.shard.tablets().multi());
        // The copy lacks the tombstones that this replica has purged, so a late write must not take their absence for a new row.
        let purged = match replicas.tablet == self.target.tablet {
            true => multi.purged(self.source.tablet, keyspace).await?.0,
            false => 0,
        };
        let fence = Fence { keyspace: keyspace.0, token: self.token, catalog, accepts, is_swept: false, purged };
        let request = Proto(FenceRequest { fence: Some(fence), newest_replica: replicas.newest, is_first });
        let call = |seat: &Seat| {
            self.router().call_replica(*seat, replicas.tablet, calls::SetFence { request: request.clone() })
        };
        let replies = join_all(replicas.seats.iter().map(call).map(Box::pin).collect()).await;
        if self.core.stopping.get() {
            return Err(changed());
        }
        replies.into_iter().try_fold(true, |all, is_swept| Ok(is_swept? && all))
    }

    /// Copies the records that were written after `since`. Returns the time after which changes are missing, and the bytes.
    async fn pass(&self, since: Timestamp, is_paced: bool) -> Result<(Timestamp, usize)> {
        let (tablets, mut at, mut bytes) = (self.core.shard.tablets(), Timestamp::MAX, 0);
        let mut next = Some(Vec::new());
        while let Some(from) = next.filter(|_| !self.core.stopping.get()) {
            if self.is_withdrawn() {
                return Err(changed());
            }
            let page = self.transactions.page(&Wanted { span: self.span.clone(), since, from, until: None }).await;
            let page = page.map_err(|failure| tablets.error(failure))?;
            (at, next) = (at.min(page.at), page.next);
            let is_row = |write: &Write| key::split(&write.key).is_some_and(|(_, index, ..)| index == IndexId::PRIMARY);
            let mut entries = Vec::new();
            for Write { key, kind } in page.writes.into_iter().filter(is_row) {
                // No tombstone is purged while the catalog has the move, so it was withdrawn meanwhile.
                let WriteKind::Put(record) = kind else { return Err(changed()) };
                entries.push(Entry { key: key.into(), record: record.into() });
            }
            replace_damaged(self.router(), self.source.tablet, self.own_seat(), &mut entries).await?;
            let size = entries.iter().map(Entry::bytes).sum();
            bytes += size;
            if is_paced {
                tablets.pace_transfer(size).await;
            }
            self.meter.add(size);
            // An operation has the rows of one table.
            for entries in entries.chunk_by(|left, right| left.key[..4] == right.key[..4]) {
                let request = MergeRequest {
                    entries: entries.to_vec(),
                    is_operation: true,
                    token: self.token,
                    ..MergeRequest::default()
                };
                self.router()
                    .call_replica(
                        self.target.seats[0],
                        self.target.tablet,
                        calls::MergeRecords { request: Proto(request) },
                    )
                    .await?;
            }
        }
        if self.core.stopping.get() { Err(changed()) } else { Ok((at, bytes)) }
    }

    async fn switch(&self, since: Timestamp) -> Result<()> {
        let mut transaction = CatalogTransaction::begin(self.core, CATALOG_LOCK_TIMEOUT).await?;
        let (catalog, Span { keyspace, positions }) = (transaction.catalog(), &self.span);
        let moved =
            catalog.keyspace(*keyspace).and_then(|it| it.after_move(positions, self.source.tablet, self.target.tablet));
        let Some(moved) = moved else {
            transaction.rollback().await;
            return Err(changed());
        };
        let finishing = async {
            self.fence(&self.source, catalog.version() + 1, &Intervals::default(), false).await?;
            self.source.catch_up(self.router(), &[self.own_seat()]).await?;
            self.pass(since, false).await?;
            self.target.catch_up(self.router(), &self.target.seats).await?;
            self.fence(&self.target, catalog.version() + 1, positions, false).await
        };
        let finished = self.router().env().timeout(CLOSED_MAX, finishing).await.unwrap_or_else(|| Err(changed()));
        if finished.is_ok() {
            transaction.catalog_mut()?.put_keyspace(moved);
        }
        // Also after a failure: it takes a new version to reopen the keyspace.
        transaction.commit().await.and(finished.map(drop))
    }
}
