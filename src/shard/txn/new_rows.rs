//! Commits or prepares a batch of new rows that is all of its transaction on this tablet, without locks and without a buffer.
//!
//! Invariant: the keys become pending in the step in which all checks pass, so no lock has to protect them in between.
//!
//! The checks can only accept a batch. If anything is in its way, the caller sends it through a buffer (`write.rs`). That alone waits for
//! other transactions, and reports duplicates and conflicts in the order of the rows.

use super::{
    Broken, Failure, TableUse, Transactions,
    buffer::Buffer,
    commit::{SHORT_COMMIT_WRITES_MAX, Ticket, changes_of},
    entries::own_entries,
    pending::key_hash,
    write::Writer,
};
use crate::{
    base::{
        ids::TabletId,
        lock_mode::LockMode,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    storage::{
        log::LogPosition,
        lsm::{Newest, newest_many},
    },
};
use std::mem;

/// Bounds the step, during which the core serves nothing else.
const WRITES_MAX: usize = 2048;

/// Whether writes are such a batch: they begin with an insert, delete nothing, and would not be spilled.
#[inline]
pub(crate) fn is_batch(transactions: &Transactions, writes: &[Write]) -> bool {
    let bytes = |write: &Write| write.value().map(|value| Buffer::bytes_of(&write.key, Some(value)));
    (SHORT_COMMIT_WRITES_MAX + 1..=WRITES_MAX).contains(&writes.len())
        && matches!(writes[0].kind, WriteKind::Insert(_))
        && writes
            .iter()
            .map(bytes)
            .sum::<Option<usize>>()
            .is_some_and(|sum| sum <= transactions.0.options.buffer_bytes_max)
}

/// A batch on its way to the log. Its methods take the writes only if they accept them.
pub(super) struct NewRows<'a> {
    transactions: &'a Transactions,
    snapshot: Timestamp,
    writes: &'a mut Vec<Write>,
    tables: &'a [TableUse],
}

/// The position of a write in its batch.
#[derive(Clone, Copy)]
struct Place {
    index: usize,
    /// The checks of its row hold for it (`entries.rs`).
    is_covered: bool,
}

impl<'a> NewRows<'a> {
    /// `None` for blind writes, for those of no shared table, and unless [`is_batch`] holds.
    #[inline]
    pub fn of(
        transactions: &'a Transactions,
        snapshot: Timestamp,
        writes: &'a mut Vec<Write>,
        tables: &'a [TableUse],
    ) -> Option<NewRows<'a>> {
        let applies = snapshot != Timestamp::MAX && !tables.is_empty() && is_batch(transactions, writes);
        applies.then_some(NewRows { transactions, snapshot, writes, tables })
    }

    /// Appends the commit record. The caller has checked the sizes, and waited for room.
    pub async fn commit(mut self, follows_locks: bool) -> Result<Option<Ticket>, Failure> {
        let transactions = self.transactions;
        let Some(order) = self.check().await? else { return Ok(None) };
        transactions.check_accepts()?;
        transactions.check_space()?;
        let is_outdated = follows_locks && transactions.0.state.borrow().fences.outdates(self.snapshot, self.tables);
        if is_outdated || transactions.check_tables(None, self.tables)?.is_some() {
            return Ok(None);
        }
        transactions.start_whole(self.take(&order)).map(Some)
    }

    /// Appends the prepare record of a transaction that is open and has no other writes. Returns its proposal and its end.
    pub async fn prepare(
        mut self,
        writer: &Writer,
        participants: &[TabletId],
    ) -> Result<Option<(Timestamp, LogPosition)>, Failure> {
        let transactions = self.transactions;
        transactions.check_writes(self.writes)?;
        transactions.admit(writer, self.tables).await?;
        transactions.0.lsm.throttle().await;
        let Some(order) = self.check().await? else { return Ok(None) };
        transactions.check_accepts()?;
        let writes = self.take(&order);
        {
            let mut state = transactions.0.state.borrow_mut();
            let written = &mut writer.open(&mut state)?.written;
            writes.iter().for_each(|write| written.count(&write.key, &write.kind));
        }
        transactions.demand().count_writes(writes.iter().map(|write| write.key.as_slice()));
        transactions.prepare_now(writer.transaction, participants.to_vec(), Some(changes_of(writes))).map(Some)
    }

    /// The writes in key order, if all keys may be written in the step in which it returns.
    async fn check(&mut self) -> Result<Option<Vec<Place>>, Failure> {
        let Some(order) = self.key_order() else { return Ok(None) };
        let (transactions, writes) = (self.transactions, self.writes.as_slice());
        let checked = || order.iter().filter(|place| !place.is_covered).map(|place| &writes[place.index]);
        let mut keys = Vec::with_capacity(writes.len());
        keys.extend(checked().map(|write| write.key.as_slice()));
        let versions = newest_many(&transactions.0.lsm, &keys).await?;
        let is_clear = (self.is_uncontended(&keys) || transactions.is_broken(Broken::InsertsPastOthers))
            && transactions.0.draining.borrow().is_none()
            && matches!(transactions.check_places_of(keys.iter().copied(), self.snapshot), Ok(None))
            && checked().zip(versions).all(|(write, newest)| self.may_follow(write, newest));
        Ok(is_clear.then_some(order))
    }

    /// `None` if a key is written twice.
    fn key_order(&mut self) -> Option<Vec<Place>> {
        let mut order = Vec::with_capacity(self.writes.len());
        while let Some((write, following)) = self.writes[order.len()..].split_first_mut() {
            let (first, entries) = (order.len(), own_entries(self.transactions, write, following).len());
            order.extend((first..first + 1 + entries).map(|index| Place { index, is_covered: index > first }));
        }
        let key = |place: &Place| self.writes[place.index].key.as_slice();
        let ascends = |order: &[Place]| order.is_sorted_by(|left, right| key(left) < key(right));
        if ascends(&order) {
            return Some(order);
        }
        // Within each index the keys often ascend already, so they are first grouped by their prefix, which compares as a number.
        let prefix = |place: &Place| key(place).first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        order.sort_by_cached_key(prefix);
        order.chunk_by_mut(|left, right| prefix(left) == prefix(right)).for_each(|same| same.sort_unstable_by_key(key));
        ascends(&order).then_some(order)
    }

    /// Whether no transaction has locked one of `keys`, or is committing any key of the batch.
    fn is_uncontended(&self, keys: &[&[u8]]) -> bool {
        let locks = &self.transactions.0.state.borrow().locks;
        let is_free = |key: &&[u8]| locks.holders_against(key_hash(key), LockMode::of_write(true)).next().is_none();
        (locks.is_empty() || keys.iter().all(is_free))
            && self.transactions.busy(self.writes.iter().map(|write| write.key.as_slice()), None, false).is_none()
    }

    fn may_follow(&self, write: &Write, newest: Newest) -> bool {
        let insert = matches!(write.kind, WriteKind::Insert(_));
        match newest {
            Newest::Unknown => false,
            // The check would count a conflict, and the buffer would count it again.
            Newest::Version { at, live } if insert && live || at > self.snapshot => false,
            _ => matches!(self.transactions.check(&write.key, newest, self.snapshot, insert, &[]), Ok(None)),
        }
    }

    fn take(self, order: &[Place]) -> Vec<Write> {
        let mut writes = mem::take(self.writes);
        if order.is_sorted_by_key(|place| place.index) {
            return writes;
        }
        let taken = || Write { key: Vec::new(), kind: WriteKind::Lock };
        order.iter().map(|place| mem::replace(&mut writes[place.index], taken())).collect()
    }
}
