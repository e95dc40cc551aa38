//! Point reads: own writes first, then the tree, after every commit that the snapshot must see.

use super::{
    Broken, Failure, ReadView, Transactions, buffer::Own, gate::Gate, pending::Pending, scan::Range, state::Counters,
};
use crate::{
    base::{boxed::boxed, key, row::long::Unread, time::Timestamp},
    storage::lsm::{Cached, RowLookup, ValueRef, View},
};
use std::ops::Bound;

/// Values of so many bytes end an answer that could have more.
const ANSWER_BYTES: usize = 1 << 20;
/// A read of several keys that misses the cache fetches the blocks of so many together.
const PREFETCH_KEYS: usize = 32;

/// What a key holds, as far as a look without waiting can tell.
pub enum Look<R> {
    Value(Option<R>),
    /// The same, from the transaction's own buffer: nobody else can change that.
    Own(Option<R>),
    /// Wait for this commit, then look again.
    Wait(Gate),
    /// Not in memory.
    Read,
}

impl Transactions {
    /// Gives the value of a key to `read`, without copying it. `None` if the key has none.
    #[inline]
    pub fn get_with<R>(
        &self,
        view: &ReadView,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> R,
    ) -> impl Future<Output = Result<Option<R>, Failure>> {
        self.get_columns(view, key, Unread::default(), read)
    }

    /// The same for a reader that does not decode some columns of a row.
    pub async fn get_columns<R>(
        &self,
        view: &ReadView,
        key: &[u8],
        unread: Unread,
        read: impl FnOnce(&[u8]) -> R,
    ) -> Result<Option<R>, Failure> {
        let mut read = Some(read);
        let mut once = |value: &[u8]| read.take().map(|read| read(value));
        if let Look::Value(value) | Look::Own(value) = self.look_columns(view, key, unread, &mut once)? {
            return Ok(value.flatten());
        }
        let value = boxed(self.await_version(view, key, unread)).await?;
        // An abort during the read lets the tree drop the transaction's provisional versions.
        self.check_own_writes(view)?;
        Ok(value.and_then(|value| once(&value)))
    }

    /// [`Transactions::get_with`] as far as it goes without waiting.
    #[inline]
    pub fn look_with<R>(&self, view: &ReadView, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Look<R>, Failure> {
        self.look_columns(view, key, Unread::default(), read)
    }

    /// The same for [`Transactions::get_columns`].
    pub fn look_columns<R>(
        &self,
        view: &ReadView,
        key: &[u8],
        unread: Unread,
        read: impl FnOnce(&[u8]) -> R,
    ) -> Result<Look<R>, Failure> {
        self.check_leads()?;
        self.admit_snapshot(view.snapshot)?;
        self.admit_key(view.snapshot, key)?;
        if let Some(transaction) = view.transaction {
            let state = self.0.state.borrow();
            if let Some(open) = state.open.get(&transaction) {
                match open.buffer.get(key, view.statement) {
                    Own::Value(value) => return Ok(Look::Own(Some(read(value)))),
                    Own::Deleted => return Ok(Look::Own(None)),
                    Own::Nothing => {}
                }
            } else {
                self.check_own_writes(view)?;
            }
        }
        if let Some(gate) = self.commit_before(view, key) {
            return Ok(Look::Wait(gate));
        }
        self.demand().count_read(key);
        Ok(match RowLookup::new(&self.0.lsm, unread).get_cached(&self.tree_view(view), key)? {
            Cached::Found(value) => Look::Value(Some(read(&value))),
            Cached::Absent => Look::Value(None),
            Cached::Unknown => Look::Read,
        })
    }

    /// The committed version of a key that a view sees, if that takes no waiting.
    pub fn look_version(
        &self,
        view: &ReadView,
        key: &[u8],
        unread: Unread,
    ) -> Result<Option<Option<ValueRef>>, Failure> {
        self.check_leads()?;
        self.admit_snapshot(view.snapshot)?;
        self.admit_key(view.snapshot, key)?;
        if self.commit_before(view, key).is_some() {
            return Ok(None);
        }
        self.demand().count_read(key);
        Ok(match RowLookup::new(&self.0.lsm, unread).get_cached(&self.tree_view(view), key)? {
            Cached::Found(value) => Some(Some(value)),
            Cached::Absent => Some(None),
            Cached::Unknown => None,
        })
    }

    /// The same in any case.
    pub async fn get_version(&self, view: &ReadView, key: &[u8], unread: Unread) -> Result<Option<ValueRef>, Failure> {
        match self.look_version(view, key, unread)? {
            Some(version) => Ok(version),
            None => boxed(self.await_version(view, key, unread)).await,
        }
    }

    /// The part of a read that waits for pending commits and for the disk.
    async fn await_version(&self, view: &ReadView, key: &[u8], unread: Unread) -> Result<Option<ValueRef>, Failure> {
        while let Some(gate) = self.commit_before(view, key) {
            // A hot row always has a pending commit, so a reader without a snapshot takes the one that is the newest now.
            let newest =
                self.0.state.borrow().pending.newest_commit(key).filter(|_| view.snapshot == Timestamp::MAX).cloned();
            Counters::count(&self.0.statistics.waits);
            newest.as_ref().map_or(gate, |commit| commit.gate()).wait().await;
            self.check_leads()?;
            if let Some(commit) = newest.filter(|commit| commit.proposed >= self.0.retained.retention.horizon_of(key)) {
                return Ok(self
                    .0
                    .lsm
                    .get(&self.tree_view(&ReadView { snapshot: commit.proposed, ..*view }), key)
                    .await?);
            }
            self.admit_snapshot(view.snapshot)?;
            self.admit_key(view.snapshot, key)?;
        }
        Ok(RowLookup::new(&self.0.lsm, unread).get(&self.tree_view(view), key).await?)
    }

    /// A copy of a key's value.
    pub async fn get(&self, view: &ReadView, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        self.get_with(view, key, <[u8]>::to_vec).await
    }

    /// Copies of several keys' values; fewer than asked for, but one at least, if they are long.
    pub async fn get_many(&self, view: &ReadView, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, Failure> {
        let (mut values, mut bytes, mut prefetched) = (Vec::with_capacity(keys.len()), 0, 0);
        for (number, key) in keys.iter().enumerate() {
            let value = match self.look_with(view, key, <[u8]>::to_vec)? {
                Look::Value(value) | Look::Own(value) => value,
                Look::Read if (prefetched..keys.len() - 1).contains(&number) => {
                    prefetched = keys.len().min(number + PREFETCH_KEYS);
                    self.0
                        .lsm
                        .prefetch(&self.tree_view(view), keys[number..prefetched].iter().map(Vec::as_slice))
                        .await;
                    self.get(view, key).await?
                }
                Look::Read | Look::Wait(_) => self.get(view, key).await?,
            };
            bytes += value.as_ref().map_or(0, Vec::len);
            values.push(value);
            if bytes > ANSWER_BYTES {
                break;
            }
            if number % 16 == 15 {
                self.0.env.yield_if_needed().await;
            }
        }
        Ok(values)
    }

    /// The view that the tree is read with.
    pub(super) fn tree_view(&self, view: &ReadView) -> View {
        let own = match view.transaction {
            None => None,
            Some(transaction) => {
                self.0.state.borrow().readable(transaction).map(|open| open.own_before(view.statement))
            }
        };
        View { snapshot: view.snapshot, own: own.unwrap_or_else(|| self.0.no_versions.clone()) }
    }

    /// A commit of the key that is under way and that the view will see, if it comes about. Commits that begin later draw
    /// a later timestamp than any snapshot there is, so there is nothing to watch for after this.
    pub(super) fn commit_before(&self, view: &ReadView, key: &[u8]) -> Option<Gate> {
        let state = self.0.state.borrow();
        state.pending.on_key(key, |pending| matters(pending, view)).map(|pending| pending.gate())
    }

    /// The same of any key.
    pub(super) fn any_commit_before(&self, view: &ReadView) -> Option<Gate> {
        let state = self.0.state.borrow();
        state.pending.any(|pending| matters(pending, view)).map(|pending| pending.gate())
    }

    /// The same of the keys in a range.
    pub(super) fn commit_in_range(&self, view: &ReadView, range: &Range) -> Option<Gate> {
        let state = self.0.state.borrow();
        let is_missed = |pending: &Pending| self.is_broken(Broken::ScansPastPrepared) && pending.prepared;
        state
            .pending
            .any(|pending| matters_in(pending, view, range) && !is_missed(pending))
            .map(|pending| pending.gate())
    }

    /// Whether there was such a commit when this leader stepped down.
    pub(super) fn had_commit_in_range(&self, view: &ReadView, range: &Range) -> bool {
        self.0.state.borrow().former_pending.iter().any(|pending| matters_in(pending, view, range))
    }
}

fn matters_in(pending: &Pending, view: &ReadView, range: &Range) -> bool {
    let bound = match range {
        (Bound::Included(bound) | Bound::Excluded(bound), _) | (_, Bound::Included(bound) | Bound::Excluded(bound)) => {
            bound
        }
        _ => return false,
    };
    matters(pending, view) && key::split(bound).is_some_and(|(storage, ..)| pending.may_change(storage, range))
}

fn matters(pending: &Pending, view: &ReadView) -> bool {
    pending.proposed <= view.snapshot && (view.transaction.is_none() || pending.transaction != view.transaction)
}
