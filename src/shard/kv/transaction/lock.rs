//! Explicit locks: of rows in a mode, and of names (`txn/lock_names.rs`).

use super::{Transaction, all, route};
use crate::{
    base::{boxed::boxed, ids::TabletId, lock_mode::LockMode, time::Timestamp},
    catalog::{Catalog, system_tablet},
    error::Result,
    rpc::calls,
    txn::{Expected, KeyState, LockRequest, LockTarget, TableUse},
};
use std::{collections::BTreeMap, time::Duration};

/// The most keys in one call.
pub(super) const KEYS_PER_CALL: usize = 4096;

pub(super) fn positions_by_tablet(catalog: &Catalog, keys: &[Vec<u8>]) -> Result<BTreeMap<TabletId, Vec<usize>>> {
    let mut by_tablet: BTreeMap<TabletId, Vec<usize>> = BTreeMap::new();
    for (position, key) in keys.iter().enumerate() {
        by_tablet.entry(route(catalog, key)?).or_default().push(position);
    }
    Ok(by_tablet)
}

/// How some rows are to be locked.
pub(super) struct RowLocking {
    pub statement: u32,
    /// A row with a later version has changed.
    pub snapshot: Timestamp,
    pub tables: Vec<TableUse>,
    pub request: LockRequest,
    pub lock_timeout: Option<Duration>,
}

impl RowLocking {
    /// Sends all tablets their keys at once, and tells what became of each key.
    pub async fn send(
        self,
        transaction: &mut Transaction,
        keys: &[Vec<u8>],
        by_tablet: &BTreeMap<TabletId, Vec<usize>>,
    ) -> Result<Vec<KeyState>> {
        let RowLocking { statement, snapshot, tables, request, lock_timeout } = self;
        transaction.contacted.extend(by_tablet.keys());
        let (id, tables, kv) = (transaction.id, transaction.reading_tables(tables), transaction.kv.clone());
        let parts = by_tablet.iter().flat_map(|(tablet, all)| all.chunks(KEYS_PER_CALL).map(|some| (*tablet, some)));
        let parts: Vec<(TabletId, &[usize])> = parts.collect();
        let call = |&(tablet, positions): &(TabletId, &[usize])| {
            let (keys, tables) = (positions.iter().map(|position| keys[*position].clone()).collect(), tables.clone());
            let expected = Expected::Nothing;
            let call =
                calls::LockKeys { transaction: id, snapshot, statement, keys, request, tables, lock_timeout, expected };
            kv.router().call(tablet, call)
        };
        let replies = all(parts.iter().map(call).collect()).await?;
        let mut states = vec![KeyState::Missing; keys.len()];
        for ((tablet, positions), reply) in parts.into_iter().zip(replies) {
            if reply.contains(&KeyState::Locked) {
                transaction.participants.insert(tablet);
            }
            positions.iter().zip(reply).for_each(|(position, state)| states[*position] = state);
        }
        Ok(states)
    }
}

impl Transaction {
    /// Locks user keys as one statement, and tells what became of each. Errors are those of [`Transaction::write`].
    pub async fn lock_rows(
        &mut self,
        tables: Vec<TableUse>,
        keys: &[Vec<u8>],
        request: LockRequest,
        lock_timeout: Option<Duration>,
    ) -> Result<Vec<KeyState>> {
        self.begin_statement();
        let by_tablet = positions_by_tablet(&self.catalog(), keys)?;
        let locking =
            RowLocking { statement: self.statement, snapshot: self.view().snapshot, tables, request, lock_timeout };
        let states = locking.send(self, keys, &by_tablet).await?;
        for (tablet, positions) in by_tablet {
            for position in positions.into_iter().filter(|position| states[*position] == KeyState::Missing) {
                self.reads.key(tablet, keys[position].clone());
            }
        }
        Ok(states)
    }

    /// Gives back what one [`Transaction::lock_rows`], which did not wait, has newly locked of these keys.
    pub async fn unlock_rows(&self, statement: u32, keys: &[Vec<u8>]) -> Result<()> {
        let (transaction, router) = (self.id, self.kv.router());
        let unlock = |tablet, keys| async move {
            router.call(tablet, calls::UnlockKeys { transaction, statement, keys }).await.map(|()| Vec::new())
        };
        self.ask_tablets(keys, unlock).await.map(drop)
    }

    /// For each key, whether [`Transaction::lock_rows`] would certainly skip it. A tablet looks no further than to `free_max` others.
    pub async fn find_skipped_rows(
        &mut self,
        keys: &[Vec<u8>],
        request: LockRequest,
        free_max: u32,
    ) -> Result<Vec<bool>> {
        let (transaction, snapshot) = (self.id, self.view().snapshot);
        let call = |keys| calls::FindSkippedKeys { transaction, snapshot, keys, request, free_max };
        let router = self.kv.router();
        self.ask_tablets(keys, |tablet, keys| router.call(tablet, call(keys))).await
    }

    /// For each locked key, whether it may have changed since the snapshot.
    pub async fn find_changed_rows(&mut self, keys: &[Vec<u8>]) -> Result<Vec<bool>> {
        let snapshot = self.view().snapshot;
        let router = self.kv.router();
        self.ask_tablets(keys, |tablet, keys| router.call(tablet, calls::FindChangedKeys { snapshot, keys })).await
    }

    /// Sends all tablets their keys at once, and tells which of them they mark as skipped.
    pub(super) async fn ask_tablets<F: Future<Output = Result<Vec<KeyState>>>>(
        &self,
        keys: &[Vec<u8>],
        call: impl Fn(TabletId, Vec<Vec<u8>>) -> F,
    ) -> Result<Vec<bool>> {
        let by_tablet = positions_by_tablet(&self.catalog(), keys)?;
        let parts = by_tablet.iter().flat_map(|(tablet, all)| all.chunks(KEYS_PER_CALL).map(|some| (*tablet, some)));
        let calls = parts.clone().map(|(tablet, some)| call(tablet, some.iter().map(|it| keys[*it].clone()).collect()));
        let mut is_skipped = vec![false; keys.len()];
        for ((_, positions), states) in parts.zip(all(calls.collect()).await?) {
            positions.iter().zip(states).for_each(|(it, state)| is_skipped[*it] = state == KeyState::Skipped);
        }
        Ok(is_skipped)
    }

    /// Locks a name as one statement; false if it is taken and the caller does not wait. It takes no snapshot. The lock is lost
    /// with the leader of the system tablet, unless [`Transaction::rely_on_names`] is called.
    pub async fn lock_name(
        &mut self,
        target: LockTarget,
        request: (LockMode, bool),
        lock_timeout: Option<Duration>,
    ) -> Result<bool> {
        self.lock_names(&[target], request, lock_timeout).await
    }

    /// The same for several names, in one call.
    pub(super) async fn lock_names(
        &mut self,
        targets: &[LockTarget],
        (mode, waits): (LockMode, bool),
        lock_timeout: Option<Duration>,
    ) -> Result<bool> {
        self.begin_statement();
        let system = system_tablet(&self.catalog());
        self.contacted.insert(system);
        let now = self.kv.router().tablets().own().begin_snapshot();
        let call = calls::LockKeys {
            transaction: self.id,
            snapshot: now.timestamp(),
            statement: self.statement,
            keys: targets.iter().map(|target| target.name()).collect(),
            request: LockRequest { mode, waits, skips_changed: false, is_covered: false },
            tables: Default::default(),
            lock_timeout,
            expected: Expected::Nothing,
        };
        Ok(self.kv.router().call(system, call).await?.iter().all(|state| *state == KeyState::Locked))
    }

    /// Makes the commit fail if the names that the transaction has locked were lost.
    pub fn rely_on_names(&mut self) {
        self.relies_on_names = true;
    }

    /// Releases the locks of one statement, or ends its wait. The transaction must have no other call in flight.
    pub async fn release_statement(&self, statement: u32) -> Result<()> {
        self.undo_statements(statement..=statement, false).await
    }

    /// The same in a task, for several statements. Await [`Transaction::undoing`] before the next call.
    pub fn release_in_task(&mut self, statements: Vec<u32>) {
        self.deferred.get_mut().take_if(|row| statements.contains(&row.statement));
        let mut copy = Transaction::empty(&self.kv, self.id, None);
        copy.contacted.extend(self.known_at());
        let releasing = async move {
            for statement in statements {
                if let Err(error) = copy.release_statement(statement).await {
                    tracing::warn!(%error, "the locks of a statement may stay until their transaction ends");
                }
            }
        };
        self.undoing.push(self.kv.router().env(), boxed(releasing));
    }
}
