//! Checks reads and writes against the tablet's ownership row (`ownership.rs`), never against a partition map.
//!
//! ```text
//! a reader at snapshot S     its positions were owned at S
//! a writer at snapshot S     its position has been owned ever since S; it waits while the position is closed
//! a migration                it fills the positions that the row expects under its token
//! ```
//!
//! A change of the row is known here as soon as it is applied, before the requests that wait for its commit go on.

use super::{
    Broken, Expected, Failure, ReadView, Transactions,
    commit::changes_of,
    failure::{conflict, moved},
    gate::Gate,
    ownership::{MigrationToken, Ownership, Period, Span, row_key},
    state::Open,
};
use crate::{
    base::{
        ids::{KeyspaceId, StorageId, TransactionId},
        key,
        position::{Intervals, Position},
        time::Timestamp,
        write::Write,
    },
    catalog::{Catalog, Keyspace, SQL_KEYSPACE, TEMPORARY_KEYSPACE},
    error::Result,
    storage::lsm::{Lsm, View},
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// The newest ownership row of a tablet, kept in memory.
#[derive(Default)]
pub struct CachedOwnership {
    key: Vec<u8>,
    current: RefCell<Option<Rc<Ownership>>>,
    /// Opens with the next change.
    changed: RefCell<Gate>,
}

impl CachedOwnership {
    /// Reads the row from a tree that was just opened.
    pub async fn load(lsm: &Lsm) -> Result<CachedOwnership> {
        let key = row_key();
        let row = lsm.get(&View::at(Timestamp::MAX), &key).await?;
        let ownership = row.map(|row| Ownership::from_row(&row, row.timestamp())).transpose()?;
        Ok(CachedOwnership { key, current: RefCell::new(ownership.map(Rc::new)), changed: RefCell::default() })
    }

    /// Looks for the row among writes that are applied to the tree.
    pub fn note<'a>(&self, mut writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>, at: Timestamp) {
        let Some((_, Some(row))) = writes.find(|(key, _)| *key == self.key) else { return };
        if self.current.borrow().as_ref().is_some_and(|current| current.committed_at() > at) {
            return;
        }
        let ownership = Ownership::from_row(row, at).unwrap_or_else(|error| {
            tracing::error!(%error, "the tablet refuses all reads and writes");
            Ownership::unreadable()
        });
        *self.current.borrow_mut() = Some(Rc::new(ownership));
        self.wake_writers();
    }

    /// Has the writers that wait for a closed partition check again.
    pub fn wake_writers(&self) {
        self.changed.take().open();
    }
}

/// The keyspace and position of a key that can move. `None` for the tablet's own rows, for dropped data, and for data newer than
/// the catalog: that was created after the last change of ownership, so its writer routed it by a map that has the change.
fn locate<'k>(
    ownership: &Ownership,
    catalog: &Catalog,
    key: &'k [u8],
) -> Result<Option<(KeyspaceId, Position<'k>)>, Failure> {
    match catalog.position_of_key(key) {
        _ if ownership.is_unreadable() => Err(moved()),
        Some((keyspace, position)) => Ok(Some((keyspace.id, position))),
        None if catalog.version() < ownership.catalog_version() && catalog.is_older_than_key(key) => Err(moved()),
        None => Ok(None),
    }
}

/// Whether a position is owned in each of some periods, of which there must be one.
fn is_owned_in(periods: &[Period], position: &[u8]) -> bool {
    !periods.is_empty() && periods.iter().all(|period| period.owned.contains(position))
}

/// Whether a position has never left since it was first owned in these periods. A write was checked when it was made, so the periods
/// before the position came do not matter for it.
fn has_stayed(periods: &[Period], position: &[u8]) -> bool {
    let first = periods.iter().position(|period| period.owned.contains(position));
    first.is_some_and(|first| is_owned_in(&periods[first..], position))
}

impl Transactions {
    /// The ownership row, if the tablet has one. Waits for a change that the view would see.
    pub async fn ownership(&self, view: &ReadView) -> Result<Option<Rc<Ownership>>, Failure> {
        self.admit_snapshot(view.snapshot)?;
        while let Some(gate) = self.commit_before(view, &self.0.retained.held.key) {
            gate.wait().await;
        }
        self.check_leads()?;
        Ok(self.ownership_now())
    }

    /// The same without waiting: it may be about to change.
    pub fn ownership_now(&self) -> Option<Rc<Ownership>> {
        self.0.retained.held.current.borrow().clone()
    }

    /// Fails unless the tablet owned these positions at the view's time. Tells whether the view may also see rows of the keyspace
    /// at positions that the partition map does not give to the tablet; then a scan has to filter by position.
    pub async fn check_scan(&self, view: &ReadView, keyspace: KeyspaceId, wanted: &Intervals) -> Result<bool, Failure> {
        self.check_own_writes(view)?;
        let Some(ownership) = self.ownership(view).await? else { return Ok(false) };
        let is_temporary = keyspace == TEMPORARY_KEYSPACE;
        match ownership.since(if is_temporary { SQL_KEYSPACE } else { keyspace }, view.snapshot) {
            _ if ownership.is_unreadable() => Err(moved()),
            None | Some([]) if view.is_of_past() => Ok(true),
            None => Ok(false),
            // Its buckets move whole, so their key ranges have no strays.
            Some([then, ..]) if is_temporary => {
                self.0.catalog.borrow().covers_temporary(&then.owned, wanted).then_some(false).ok_or_else(moved)
            }
            Some([then, ..]) if then.owned.covers(wanted) => Ok(then.owned != *wanted || !then.strays.is_empty()),
            Some(_) => Err(moved()),
        }
    }

    /// A keyspace that an index has lost lately. Its entries stay for older snapshots, like those of any dropped index.
    pub(crate) fn dropped_keyspace(&self, id: KeyspaceId) -> Option<Arc<Keyspace>> {
        self.0.moves.dropped(id).map(|(_, keyspace)| keyspace)
    }

    /// Follows [`Transactions::check_scan`] if the keyspace may be such a one. The next change of the ownership row forgets it,
    /// and that check then passes as if nothing had ever moved.
    pub(crate) fn check_not_forgotten(&self, view: &ReadView, keyspace: KeyspaceId) -> Result<(), Failure> {
        let Some((version, _)) = self.0.moves.dropped(keyspace) else { return Ok(()) };
        let is_forgotten =
            self.ownership_now().is_some_and(|row| row.catalog_version() > version && row.current(keyspace).is_none());
        if is_forgotten && !view.is_of_past() { Err(moved()) } else { Ok(()) }
    }

    /// Fails if a key that was read, or found missing, belonged to another tablet at the view's time.
    pub async fn check_read(&self, view: &ReadView, keys: &[Vec<u8>]) -> Result<(), Failure> {
        self.check_own_writes(view)?;
        let Some(ownership) = self.ownership(view).await? else { return Ok(()) };
        self.check_keys_at(&ownership, keys, view)
    }

    /// Whether that check passes without waiting.
    pub(crate) fn owns_at_once(&self, view: &ReadView, keys: &[Vec<u8>]) -> bool {
        self.0.retained.held.current.borrow().as_ref().is_none_or(|ownership| {
            self.commit_before(view, &self.0.retained.held.key).is_none()
                && self.check_keys_at(ownership, keys, view).is_ok()
        })
    }

    /// The keys are mostly of one index, whose owned positions are then looked up only once.
    fn check_keys_at(&self, ownership: &Ownership, keys: &[Vec<u8>], view: &ReadView) -> Result<(), Failure> {
        let catalog = self.0.catalog.borrow();
        let of_first = keys.first().filter(|_| !ownership.is_unreadable()).and_then(|first| {
            let (storage, index, ..) = key::split(first).filter(|(storage, ..)| !storage.is_temporary())?;
            let table = catalog.table_of_storage(storage)?;
            let keyspace = catalog.keyspace(table.keyspace_of(index))?;
            let then = ownership.since(keyspace.id, view.snapshot)?.first()?;
            Some((first.first_chunk::<{ key::PREFIX_BYTES }>(), table, keyspace.partitioner(), &then.owned))
        });
        let is_owned = |key: &[u8]| {
            of_first.is_some_and(|(prefix, table, partitioner, owned)| {
                prefix == key.first_chunk()
                    && partitioner.position_of_key(table, key).is_some_and(|it| owned.contains(&it))
            })
        };
        keys.iter().filter(|key| !is_owned(key.as_slice())).try_for_each(|key| self.check_key_at(ownership, key, view))
    }

    /// The check for a read of one key that does not wait. `false`: the row is changing, so [`Transactions::check_read`] must decide.
    #[inline]
    pub fn try_check_read(&self, view: &ReadView, key: &[u8]) -> Result<bool, Failure> {
        let current = self.0.retained.held.current.borrow();
        let Some(ownership) = &*current else { return Ok(true) };
        if self.commit_before(view, &self.0.retained.held.key).is_some() {
            return Ok(false);
        }
        self.check_key_at(ownership, key, view).map(|()| true)
    }

    fn check_key_at(&self, ownership: &Ownership, key: &[u8], view: &ReadView) -> Result<(), Failure> {
        let Some((keyspace, position)) = locate(ownership, &self.0.catalog.borrow(), key)? else { return Ok(()) };
        match ownership.since(keyspace, view.snapshot) {
            Some([]) if view.is_of_past() => Ok(()),
            Some(periods) if !is_owned_in(&periods[..periods.len().min(1)], &position) => Err(moved()),
            _ => Ok(()),
        }
    }

    /// Fails unless a writer at `snapshot` may write a key here; gives the gate to wait for if the key's partition is closed.
    pub(super) fn check_place(&self, key: &[u8], snapshot: Timestamp) -> Result<Option<Gate>, Failure> {
        self.check_periods(key, snapshot, is_owned_in)
    }

    /// The same with any test of the periods from the snapshot on.
    #[inline]
    fn check_periods(
        &self,
        key: &[u8],
        snapshot: Timestamp,
        is_owned: impl Fn(&[Period], &[u8]) -> bool,
    ) -> Result<Option<Gate>, Failure> {
        let held = &self.0.retained.held;
        let current = held.current.borrow();
        let Some(ownership) = current.as_ref().filter(|_| !self.is_broken(Broken::WritesAnywhere)) else {
            return Ok(None);
        };
        let Some((keyspace, position)) = locate(ownership, &self.0.catalog.borrow(), key)? else { return Ok(None) };
        if ownership.since(keyspace, snapshot).is_some_and(|periods| !is_owned(periods, &position)) {
            return Err(self.conflicts(moved()));
        }
        let closed = ownership.closed().filter(|span| span.keyspace == keyspace && span.positions.contains(&position));
        Ok(closed.map(|_| held.changed.borrow().clone()))
    }

    /// The same for several keys.
    pub(super) fn check_places_of<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k [u8]>,
        snapshot: Timestamp,
    ) -> Result<Option<Gate>, Failure> {
        if self.0.retained.held.current.borrow().is_none() {
            return Ok(None);
        }
        keys.into_iter().find_map(|key| self.check_place(key, snapshot).transpose()).transpose()
    }

    /// Whether any of the writes has to wait until its partition is open.
    pub(super) fn is_closed(&self, snapshot: Timestamp, writes: &[Write]) -> Result<bool, Failure> {
        Ok(self.check_places_of(writes.iter().map(|write| write.key.as_slice()), snapshot)?.is_some())
    }

    /// The time from which [`Transactions::check_places`] looks for moves, for a transaction that opens at `snapshot`. A writer
    /// without a snapshot, such as COPY, must notice the moves from now on too: its spilled rows would stay behind.
    #[inline]
    pub(super) fn ownership_checked_from(&self, snapshot: Timestamp) -> Timestamp {
        if snapshot != Timestamp::MAX {
            return snapshot;
        }
        self.ownership_now().map_or(Timestamp::MIN, |ownership| ownership.committed_at())
    }

    /// Checks the positions of all that a transaction has written, when it commits or prepares. It cannot wait then.
    pub(super) fn check_places(&self, open: &Open) -> Result<(), Failure> {
        let Some(ownership) = self.ownership_now() else { return Ok(()) };
        // The positions of spilled keys are not known any more, only their storages.
        let has_changed = |keyspace| {
            let shrinks = |periods: &[Period]| periods.windows(2).any(|pair| !pair[1].owned.covers(&pair[0].owned));
            ownership.closed().is_some_and(|span| span.keyspace == keyspace)
                || ownership.since(keyspace, open.first_snapshot).is_some_and(|all| all.is_empty() || shrinks(all))
        };
        let mut spilled = open.spilled_storages.iter().flat_map(|storage| self.keyspaces_of(*storage));
        let closed = open.keys().find_map(|key| self.check_periods(key, open.first_snapshot, has_stayed).transpose());
        if spilled.any(has_changed) || closed.transpose()?.is_some() {
            return Err(self.conflicts(conflict()));
        }
        Ok(())
    }

    /// Fails with 40001 unless what an open transaction has written here could still commit here.
    pub fn check_writes_stay(&self, transaction: TransactionId, expected: Expected) -> Result<(), Failure> {
        self.check_leads()?;
        match self.0.state.borrow().open.get(&transaction) {
            Some(open) => self.check_places(open),
            None => self.check_expected(transaction, expected),
        }
    }

    fn keyspaces_of(&self, storage: StorageId) -> Vec<KeyspaceId> {
        match self.0.catalog.borrow().table_of_storage(storage) {
            Some(table) => table.keyspaces().collect(),
            // Temporary rows move with the default keyspace.
            None => Vec::from_iter(storage.is_temporary().then_some(SQL_KEYSPACE)),
        }
    }

    /// Whether rows or index entries of a storage lie in a keyspace.
    pub(super) fn has_keys_in(&self, storage: StorageId, keyspace: KeyspaceId) -> bool {
        self.keyspaces_of(storage).contains(&keyspace)
    }

    /// The open transactions that have written to a keyspace here, and that a move of its partitions might abort.
    pub fn writers_of(&self, keyspace: KeyspaceId) -> Writers {
        let is_in = |storage: StorageId| self.has_keys_in(storage, keyspace);
        let state = self.0.state.borrow();
        let of_transaction = |open: &Open| {
            let mut buffered = open.keys().filter_map(key::split).map(|(storage, ..)| storage);
            match open.spilled_storages.iter().copied().any(is_in) || open.load.bytes() > 0 {
                true => Writers::Large,
                false if buffered.any(is_in) => Writers::Small,
                false => Writers::None,
            }
        };
        state.open.values().map(of_transaction).max().unwrap_or(Writers::None)
    }

    /// Stores copied rows at positions that the tablet does not own yet.
    pub async fn fill(&self, token: MigrationToken, writes: Vec<Write>) -> Result<Timestamp, Failure> {
        self.commit_strays(writes, |ownership| ownership.expected(token).cloned()).await
    }

    /// Commits writes whose keys all lie in a span that `allowed` picks from the current row.
    pub(super) async fn commit_strays(
        &self,
        writes: Vec<Write>,
        allowed: impl Fn(&Ownership) -> Option<Span>,
    ) -> Result<Timestamp, Failure> {
        self.check_space()?;
        self.check_reserve(writes.iter().map(|write| (write.key.as_slice(), write.value())))?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        // After the last wait, so that the row cannot change between this check and the commit.
        let ownership = self.ownership(&ReadView::at(Timestamp::MAX)).await?;
        let Some(span) = ownership.and_then(|ownership| allowed(&ownership)) else { return Err(moved()) };
        let catalog = self.catalog();
        let is_allowed = |write: &Write| match catalog.position_of_key(&write.key) {
            Some((keyspace, position)) => keyspace.id == span.keyspace && span.positions.contains(&position),
            // Its table or index was dropped meanwhile, and garbage collection will take it.
            None => !catalog.is_older_than_key(&write.key),
        };
        if !writes.iter().all(is_allowed) {
            return Err(self.conflicts(moved()));
        }
        self.commit_unchecked(changes_of(writes)).await
    }
}

/// The largest open transaction that has written to a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writers {
    None,
    /// Its writes are in its buffer.
    Small,
    /// It has spilled or is a bulk load, so running it again is expensive.
    Large,
}
