//! Takes the locks of one statement in the order of its rows.
//!
//! Tablets that wait for their keys at the same time hold later rows while an earlier one is missing. Transactions then deadlock
//! although all of them change rows in the same order. Asking the tablets one after the other would cost a round trip for each row.
//! So all tablets are first asked at once, and none waits. After a conflict the statement releases what it has got, and asks in order.

use super::{Transaction, WriteBatch};
use crate::{
    base::{
        ids::{IndexId, TabletId},
        key,
        limits::ORDERED_LOCKS_MAX,
        lock_mode::LockMode,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    error::{Error, Result},
    txn::{KeyState, LockRequest, TableUse, is_interrupted},
};
use std::{collections::BTreeSet, time::Duration};

/// Whether a key has changed since the snapshot, or was locked for a caller that does not wait.
pub fn is_conflict(error: &Error) -> bool {
    error.state() == SqlState::SERIALIZATION_FAILURE
        && error.is_stale_snapshot()
        && !error.is_stale_catalog()
        && !is_interrupted(error)
}

/// The result of writes that were sent together. A duplicate key means nothing if it was computed from a row that has changed.
pub(super) fn conflict_first<T>(results: Vec<Result<T>>) -> Result<()> {
    let mut errors = results.into_iter().filter_map(Result::err);
    match errors.next() {
        None => Ok(()),
        Some(first) if first.state() == SqlState::UNIQUE_VIOLATION => Err(errors.find(is_conflict).unwrap_or(first)),
        Some(first) => Err(first),
    }
}

/// Keeps the first conflict for the end, so that one attempt of a statement collects all locks for the next.
fn defer_conflict<T>(result: Result<T>, conflict: &mut Option<Error>) -> Result<()> {
    match result {
        Ok(_) => {}
        Err(error) if is_conflict(&error) => drop(conflict.get_or_insert(error)),
        Err(error) if error.state() == SqlState::UNIQUE_VIOLATION && conflict.is_some() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Puts the writes of existing rows first, by primary key. The writes of any one key keep their order.
fn old_rows_first(writes: Vec<(TabletId, Write)>) -> Vec<(TabletId, Write)> {
    let mut inserted = BTreeSet::new();
    let (mut old, others): (Vec<_>, Vec<_>) = writes.into_iter().partition(|(_, write)| {
        if matches!(write.kind, WriteKind::Insert(_)) {
            inserted.insert(write.key.clone());
        }
        key::split(&write.key).is_some_and(|(_, index, ..)| index == IndexId::PRIMARY) && !inserted.contains(&write.key)
    });
    old.sort_by(|(_, left), (_, right)| left.key.get(key::PREFIX_BYTES..).cmp(&right.key.get(key::PREFIX_BYTES..)));
    old.extend(others);
    old
}

impl Transaction {
    /// Sends all writes of a batch, and waits for locks in the order of their rows. It may begin new statements, so the
    /// transaction must have no other call in flight.
    pub async fn send_in_row_order(&mut self, batch: &mut WriteBatch, lock_timeout: Option<Duration>) -> Result<()> {
        let Some(writes) = batch.copy_if_spread() else { return self.send(batch, None, lock_timeout).await };
        self.begin_statement();
        match self.send(batch, None, Some(Duration::ZERO)).await {
            Err(error) if is_conflict(&error) => self.release_statement(self.statement).await?,
            sent => return sent,
        }
        self.begin_statement();
        let writes = if batch.has_chosen_order { writes } else { old_rows_first(writes) };
        let (mut writes, mut calls, mut conflict) = (writes.into_iter().peekable(), 0, None);
        while let Some(&(tablet, _)) = writes.peek() {
            calls += 1;
            while let Some((_, write)) = writes.next_if(|(next, _)| *next == tablet || calls > ORDERED_LOCKS_MAX) {
                batch.push(write)?;
            }
            defer_conflict(self.send(batch, None, lock_timeout).await, &mut conflict)?;
        }
        conflict.map_or(Ok(()), Err)
    }

    /// Locks user keys as [`Transaction::lock_rows`] does, and waits for them in the order given.
    pub async fn lock_rows_in_order(
        &mut self,
        tables: Vec<TableUse>,
        keys: &[Vec<u8>],
        request: LockRequest,
        lock_timeout: Option<Duration>,
    ) -> Result<()> {
        if keys.len() > 1 {
            match self.lock_rows(tables.clone(), keys, LockRequest { waits: false, ..request }, lock_timeout).await {
                Ok(states) if !states.contains(&KeyState::Skipped) => return Ok(()),
                Err(error) if !is_conflict(&error) => return Err(error),
                _ => self.release_statement(self.statement).await?,
            }
        }
        let mut conflict = None;
        for key in keys.chunks(1) {
            defer_conflict(self.lock_rows(tables.clone(), key, request, lock_timeout).await, &mut conflict)?;
        }
        conflict.map_or(Ok(()), Err)
    }

    /// Waits for the transactions that have written any of these user keys, and tells whether all keys still have values.
    /// It keeps no lock.
    pub async fn outlast_writers(
        &mut self,
        tables: Vec<TableUse>,
        keys: &[Vec<u8>],
        lock_timeout: Option<Duration>,
    ) -> Result<bool> {
        let request = LockRequest { mode: LockMode::AccessShare, waits: true, skips_changed: true, is_covered: true };
        let participants = self.participants.clone();
        let states = self.lock_rows(tables, keys, request, lock_timeout).await;
        self.participants = participants;
        Ok(states?.iter().all(|state| *state == KeyState::Locked))
    }
}
