//! A replica's part in moving rows between multi-leader tablets (`coordinator/jobs/multi_migration.rs`).
//!
//! The catalog says which tablet owns a row. That is safe only if the catalog is new enough, so each step of a move leaves a *fence*
//! on every replica of both tablets: the least catalog version by which the replica may serve the keyspace. A fence one beyond the
//! current version therefore closes the keyspace until the move, or any other change of the catalog, has committed.
//!
//! A keyspace without a fence has never had rows moved to or from this tablet, so every catalog agrees on what it owns.
//!
//! A change of a table's replication (`coordinator/jobs/replication`) fences that table alone. Its fence has the table's oid in place
//! of a keyspace's, and keeps the table's tombstones until the job has ended.

use super::{batch::Batch, not_yet, replica::Replica, state::rows_between, unavailable, writer::Work};
use crate::{
    base::{
        ids::{IndexId, KeyspaceId, PartitionId, StorageId, TableId, TabletId},
        key::{self, PREFIX_BYTES},
        position::Intervals,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, replacement},
    error::{Error, Result},
    replication::multi::proto::{self, FenceRequest},
    txn::Broken,
};
use bytes::Bytes;
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How long a client waits for a closed keyspace, and how often it looks.
const CLOSED_WAIT_MAX: Duration = Duration::from_secs(4);
const CLOSED_POLL: Duration = Duration::from_millis(5);
/// Rows that one commit of a sweep looks at, and the bytes of those that it removes.
const PAGE_ROWS: usize = 2048;
const PAGE_BYTES: usize = 4 << 20;

/// The fields of [`proto::Fence`].
#[derive(Clone, Debug, PartialEq)]
struct Fence {
    token: u64,
    catalog: u64,
    accepts: Intervals,
    is_swept: bool,
    purged: Timestamp,
}

impl Fence {
    fn decode(fence: &proto::Fence) -> Result<(KeyspaceId, Fence)> {
        let accepts = Intervals::try_from(Vec::from_iter(fence.accepts.iter().map(|bound| bound.to_vec())));
        let (accepts, &proto::Fence { token, catalog, is_swept, .. }) = (accepts.map_err(Error::corrupt)?, fence);
        Ok((KeyspaceId(fence.keyspace), Fence { token, catalog, accepts, is_swept, purged: Timestamp(fence.purged) }))
    }
}

/// The fences of a replica.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Fences(BTreeMap<KeyspaceId, Fence>);

impl Fences {
    pub fn decode(fences: &[proto::Fence]) -> Result<Fences> {
        fences.iter().map(Fence::decode).collect::<Result<_>>().map(Fences)
    }

    pub fn encode(&self) -> Vec<proto::Fence> {
        let encode = |(keyspace, fence): (&KeyspaceId, &Fence)| {
            let Fence { token, catalog, is_swept, .. } = *fence;
            let accepts = fence.accepts.bounds().iter().cloned().map(Bytes::from).collect();
            proto::Fence { keyspace: keyspace.0, token, catalog, accepts, is_swept, purged: fence.purged.0 }
        };
        self.0.iter().map(encode).collect()
    }

    /// Takes over a peer's, for a new replica. It has yet to look for strays itself.
    pub fn adopt(&mut self, other: &Fences) {
        self.0.clone_from(&other.0);
        self.0.values_mut().for_each(|fence| fence.is_swept = false);
    }

    fn of_storage(&self, catalog: &Catalog, storage: StorageId) -> Option<&Fence> {
        self.0.first_key_value().and_then(|_| self.0.get(&catalog.table_of_storage(storage)?.keyspace))
    }

    fn of_table(&self, catalog: &Catalog, storage: StorageId) -> Option<(TableId, &Fence)> {
        let table = self.0.first_key_value().and_then(|_| catalog.table_of_storage(storage))?.id;
        Some((table, self.0.get(&KeyspaceId(table.0))?))
    }

    /// The version of the catalog that has the last move of rows; 0 if there was none. A closed keyspace waits for a later one.
    pub fn last_move(&self, catalog: &Catalog) -> u64 {
        self.0.values().map(|fence| fence.catalog).max().map_or(0, |version| version.min(catalog.version()))
    }

    /// The stamp up to which the earlier owners of a keyspace's rows may have purged tombstones.
    pub fn purged_elsewhere(&self, keyspace: KeyspaceId) -> Timestamp {
        self.0.get(&keyspace).map_or(Timestamp::MIN, |fence| fence.purged)
    }

    /// Whether some keyspace waits for a newer catalog.
    pub fn any_closed(&self, catalog: &Catalog) -> bool {
        self.0.values().any(|fence| fence.catalog > catalog.version())
    }

    /// A table that the catalog does not have yet may be in any keyspace.
    pub fn is_closed(&self, catalog: &Catalog, storage: StorageId) -> bool {
        let is_closed = |id: KeyspaceId| self.0.get(&id).is_some_and(|fence| fence.catalog > catalog.version());
        match self.0.first_key_value().map(|_| catalog.table_of_storage(storage)) {
            None => false,
            Some(None) => self.any_closed(catalog),
            Some(Some(table)) => is_closed(table.keyspace) || is_closed(KeyspaceId(table.id.0)),
        }
    }

    /// Whether tombstones must stay whatever their stamps: copies of them are old when they arrive, and not yet on all replicas.
    pub fn holds_tombstones(&self, catalog: &Catalog, storage: StorageId) -> bool {
        let keyspace = || catalog.keyspace(catalog.table_of_storage(storage)?.keyspace);
        self.is_closed(catalog, storage)
            || self.of_storage(catalog, storage).is_some() && keyspace().is_some_and(|it| it.is_changing())
            || self.of_table(catalog, storage).is_some_and(|(id, _)| replacement::pending_for(catalog, id).is_some())
    }

    /// Whether a row has moved away, or is left from a copy that was given up.
    pub fn is_stray(&self, catalog: &Catalog, tablet: TabletId, key: &[u8]) -> bool {
        let placed = self.0.first_key_value().and_then(|_| catalog.position_of_key(key));
        placed.is_some_and(|(keyspace, position)| {
            let is_foreign = |fence: &Fence| fence.catalog <= catalog.version() && !fence.accepts.contains(&position);
            self.0.get(&keyspace.id).is_some_and(is_foreign) && keyspace.tablet_at(&position) != tablet
        })
    }

    /// Fails unless a client may read or write a row here: 57P03 while it is closed, and 40001 if it is in another tablet.
    pub fn check_key(&self, catalog: &Catalog, tablet: TabletId, storage: StorageId, key: &[u8]) -> Result<()> {
        if self.is_closed(catalog, storage) {
            return Err(closed());
        }
        match self.of_storage(catalog, storage).is_some() && catalog.tablet_of_key(key) != Some(tablet) {
            true => Err(moved()),
            false => Ok(()),
        }
    }

    /// The same for a scan of some positions. Tells whether it must filter by them.
    pub fn check_scan(
        &self,
        catalog: &Catalog,
        tablet: TabletId,
        storage: StorageId,
        wanted: &Intervals,
    ) -> Result<bool> {
        let keyspace = catalog.table_of_storage(storage).and_then(|table| catalog.keyspace(table.keyspace));
        match self.of_storage(catalog, storage).and(keyspace) {
            _ if self.is_closed(catalog, storage) => Err(closed()),
            None => Ok(false),
            Some(keyspace) if keyspace.owned_by(tablet).covers(wanted) => Ok(true),
            Some(_) => Err(moved()),
        }
    }

    /// Fails unless the move with this token may still copy rows of a storage here.
    pub fn check_token(&self, catalog: &Catalog, storage: StorageId, token: u64) -> Result<()> {
        self.of_storage(catalog, storage).filter(|fence| fence.token == token).map(drop).ok_or_else(superseded)
    }

    /// Takes a step of a move. A new move must not begin while the last one may yet commit.
    pub fn set(&mut self, catalog: &Catalog, fence: &proto::Fence, is_first: bool) -> Result<()> {
        let (keyspace, mut new) = Fence::decode(fence)?;
        let old = self.0.get(&keyspace);
        let is_same = old.is_some_and(|old| old.token == new.token);
        if !is_same && !is_first || old.is_some_and(|old| old.token > new.token || old.catalog > new.catalog) {
            return Err(superseded());
        }
        new.is_swept = is_same && old.is_some_and(|old| old.is_swept && old.catalog == new.catalog);
        new.purged = new.purged.max(self.purged_elsewhere(keyspace));
        let exists = |id: KeyspaceId| catalog.keyspace(id).is_some() || catalog.table(TableId(id.0)).is_some();
        self.0.retain(|id, _| !catalog.header().has_issued_oid(id.0) || exists(*id));
        self.0.insert(keyspace, new);
        Ok(())
    }
}

fn closed() -> Error {
    not_yet("the partition is being moved to another tablet")
}

fn moved() -> Error {
    let error = Error::new(SqlState::SERIALIZATION_FAILURE, crate::txn::RECORDS_MOVED);
    error.with_hint("Run the statement again.").with_stale_snapshot().with_stale_catalog()
}

fn superseded() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "another job is moving the partition").with_hint("It is tried again.")
}

/// Waits, for a short time, while the keyspace of a storage is closed. The router repeats a write that finds it so.
pub(super) async fn await_open(replica: &Replica, storage: StorageId) -> Result<()> {
    let is_closed = |catalog: &Catalog| replica.state.borrow().fences.is_closed(catalog, storage);
    let until = replica.env().recently() + CLOSED_WAIT_MAX;
    while replica.transactions().with_catalog(is_closed) {
        if replica.env().now() >= until {
            return Err(unavailable("the partition is being moved to another tablet")
                .with_hint("Try again. If this lasts, check that the system tablet has a majority."));
        }
        replica.env().sleep(CLOSED_POLL).await;
    }
    Ok(())
}

/// Handles [`SetFence`](super::calls::SetFence), and tells whether the replica has no strays of the keyspace.
pub(super) async fn set(replica: &Rc<Replica>, request: FenceRequest) -> Result<bool> {
    let (layout, fence) = (replica.layout(), request.fence.unwrap_or_default());
    // A replica that is added later takes its fences from a peer, and so must find them complete.
    if !layout.next.is_empty() || layout.newest != request.newest_replica {
        return Err(Error::new(SqlState::SERIALIZATION_FAILURE, "the tablet's replicas are being moved"));
    }
    let keyspace = KeyspaceId(fence.keyspace);
    replica.queue.submit(Work::Fence(fence, request.is_first)).await?;
    replica.wake.set();
    Ok(replica.state.borrow().fences.0.get(&keyspace).is_some_and(|fence| fence.is_swept))
}

/// One page of the search for a keyspace's strays.
pub(super) struct Sweep {
    keyspace: KeyspaceId,
    /// The token and catalog version of the fence that it is for.
    fence: (u64, u64),
    /// The key to go on from. `None` ends it.
    from: Option<Vec<u8>>,
}

/// Removes the strays of all keyspaces whose fences have changed, and the copies of withdrawn moves.
pub(super) async fn sweep_all(replica: &Replica) -> Result<()> {
    let (catalog, fences) = (replica.transactions().catalog(), replica.state.borrow().fences.clone());
    for (keyspace, mut fence) in fences.0.into_iter().filter(|(_, it)| it.catalog <= catalog.version()) {
        let settled = catalog.keyspace(keyspace).filter(|it| !it.is_changing());
        // The job ends a withdrawn move too, but only on the replicas that can take its last call.
        if settled.is_some_and(|it| !it.owned_by(replica.tablet.id).covers(&fence.accepts))
            && !Broken::KeepsWithdrawnCopies.is_selected(replica.host.broken)
        {
            // With another token, an attempt that has missed the withdrawal cannot commit if the move is planned again.
            (fence.token, fence.catalog) = (fence.token + 1, catalog.version());
            let Fence { token, catalog, .. } = fence;
            let ended = proto::Fence { keyspace: keyspace.0, token, catalog, ..proto::Fence::default() };
            replica.queue.submit(Work::Fence(ended, true)).await?;
        } else if fence.is_swept {
            continue;
        }
        let page =
            |from| replica.queue.submit(Work::Sweep(Sweep { keyspace, fence: (fence.token, fence.catalog), from }));
        for table in catalog.tables().filter(|table| table.keyspace == keyspace) {
            let mut next = Some(key::prefix(table.storage, IndexId::PRIMARY, PartitionId(0)).to_vec());
            while next.is_some() {
                next = page(next).await?.next;
            }
        }
        page(None).await?;
    }
    Ok(())
}

/// Removes the strays of one page, and returns where the table goes on.
pub(super) async fn sweep_page(batch: &mut Batch<'_>, sweep: &Sweep) -> Result<Option<Vec<u8>>> {
    let Some(from) = &sweep.from else {
        if let Some(fence) = batch.state.fences.0.get_mut(&sweep.keyspace) {
            fence.is_swept |= (fence.token, fence.catalog) == sweep.fence;
        }
        return Ok(None);
    };
    let (replica, mut rows) = (batch.replica, 0);
    let mut cursor = rows_between(replica.transactions().lsm(), from.clone(), &from[..PREFIX_BYTES - 2]);
    let mut bytes = 0;
    while cursor.next().await? {
        if rows == PAGE_ROWS || bytes >= PAGE_BYTES {
            return Ok(Some(cursor.key().to_vec()));
        }
        if batch.state.fences.is_stray(&batch.catalog, replica.tablet.id, cursor.key()) {
            bytes += cursor.key().len() + cursor.value().len();
            batch.remove(cursor.key(), cursor.value());
        }
        rows += 1;
        replica.env().yield_if_needed().await;
    }
    Ok(None)
}
