//! Blind commits: writes that come after whatever is there, all or nothing. They read nothing and take no locks.
//!
//! Who does not want to wait for the device is answered when the record has its place in the log, and the writes are applied
//! in the same step: others see what a crash may take back. The tree does not: a memtable goes into tables only when the
//! device has all records that it was made of ([`flush_when_durable`]), so what a crash leaves is what the log says.

use super::{
    Failure, ReadView, TableUse, Transactions, Whole,
    commit::Ticket,
    failure::stale,
    gate::Gate,
    pending::key_hash,
    record::Encoder,
    state::Counters,
    write::{Obstacle, Tried},
};
use crate::{
    base::{
        boxed::boxed,
        key,
        limits::{RECORD_ENCODED_KEY_BYTES_MAX, RECORD_OVERHEAD_BYTES_MAX, ROW_BYTES_MAX},
        sqlstate::SqlState,
        time::Timestamp,
        write::Write,
    },
    error::Error,
    storage::{log::Log, lsm::Lsm},
};
use std::{rc::Rc, time::Duration};

/// How long a blind commit waits for a table lock or a closed partition. It has no session that could cancel the wait.
const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(30);

/// A number of consecutive writes, and what became of them.
type Run<T> = (usize, Result<Option<T>, Failure>);

impl Transactions {
    /// Commits writes that belong to no table; of several of one key the last counts. Returns when they are durable.
    pub async fn commit_blind(&self, writes: Vec<Write>) -> Result<(), Failure> {
        self.commit_blind_rows(writes, &[]).await
    }

    /// The same for rows that were encoded for these versions of their tables. It waits for table locks and closed partitions, and
    /// fails with 40001 if a table has changed or a row's position is not owned here.
    pub async fn commit_blind_rows(&self, mut writes: Vec<Write>, tables: &[TableUse]) -> Result<(), Failure> {
        keep_last(&mut writes);
        let bytes: usize = writes.iter().map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum();
        self.check_space()?;
        self.check_reserve(writes.iter().map(|write| (write.key.as_slice(), write.value())))?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        let mut deadline = None;
        loop {
            if let Some(gate) = self.admission_gate(writes.iter().map(|write| write.key.as_slice()), tables)? {
                self.await_admission(&gate, &mut deadline).await?;
                continue;
            }
            if bytes > self.0.options.buffer_bytes_max {
                return self.commit_buffered(writes, tables).await;
            }
            match self.try_commit_one(Timestamp::MAX, &mut writes, tables)? {
                Tried::Done(ticket) => return self.applied(ticket).await.map(drop),
                Tried::Wait(obstacle) => self.wait(obstacle).await?,
                Tried::Read => return self.commit_buffered(writes, tables).await,
            }
        }
    }

    /// Commits independent writes, which share records and a sync. It leaves out those that would wait for a lock or a transaction.
    ///
    /// Returns runs of consecutive writes: how many there are, and their timestamp, or `None` if they were left out.
    pub async fn commit_each(&self, writes: Vec<Write>, tables: &[TableUse]) -> Vec<Run<Timestamp>> {
        if let Err(failure) = self.check_writes(&writes) {
            return vec![(writes.len(), Err(failure))];
        }
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        let (mut started, mut run, mut hashes) = (Vec::new(), Vec::with_capacity(writes.len()), Vec::new());
        for write in writes {
            // Two writes of one key get different timestamps, by which their callers can order them.
            let hash = key_hash(&write.key);
            if hashes.contains(&hash) {
                self.start_run(std::mem::take(&mut run), tables, &mut started);
                hashes.clear();
            }
            hashes.push(hash);
            run.push(write);
        }
        self.start_run(run, tables, &mut started);
        let mut outcomes = Vec::with_capacity(started.len());
        for (count, ticket) in started {
            let outcome = match ticket {
                Ok(Some(ticket)) => self.applied(ticket).await.map(Some),
                Ok(None) => Ok(None),
                Err(failure) => Err(failure),
            };
            outcomes.push((count, outcome));
        }
        outcomes
    }

    /// Starts one commit for writes of different keys. If something is in its way, it halves them to find the keys concerned.
    fn start_run(&self, mut writes: Vec<Write>, tables: &[TableUse], started: &mut Vec<Run<Ticket>>) {
        let count = writes.len();
        match self.try_commit_one(Timestamp::MAX, &mut writes, tables) {
            Ok(Tried::Done(ticket)) => started.push((count, Ok(Some(ticket)))),
            // The attempt leaves the writes here unless it gets as far as the log.
            _ if writes.len() > 1 => {
                let later = writes.split_off(count / 2);
                self.start_run(writes, tables, started);
                self.start_run(later, tables, started);
            }
            other => started.push((count, other.map(|_| None))),
        }
    }

    async fn commit_buffered(&self, writes: Vec<Write>, tables: &[TableUse]) -> Result<(), Failure> {
        match self.commit_one(Timestamp::MAX, writes, tables).await? {
            Whole::Committed(_) => Ok(()),
            Whole::Locked(_) => Err(stale()),
        }
    }

    /// What a blind commit of these keys must wait for: a table lock, a closed partition, or a change of ownership.
    pub(super) fn admission_gate<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k [u8]>,
        tables: &[TableUse],
    ) -> Result<Option<Gate>, Failure> {
        self.check_leads()?;
        if let Some(Obstacle::Fence { gone, .. }) = self.check_tables(None, tables)? {
            return Ok(Some(gone));
        }
        // The catalog names the target of a move a moment before that tablet's own row does.
        self.check_places_of(keys, Timestamp::MAX).or_else(|moved| self.ownership_change().map(Some).ok_or(moved))
    }

    /// The gate of a commit in flight that changes the ownership row.
    pub(super) fn ownership_change(&self) -> Option<Gate> {
        self.commit_before(&ReadView::at(Timestamp::MAX), &super::ownership::row_key())
    }

    /// Waits for such a gate. All waits of one commit share `deadline`, which the first one sets.
    pub(super) async fn await_admission(&self, gate: &Gate, deadline: &mut Option<Duration>) -> Result<(), Failure> {
        Counters::count(&self.0.statistics.lock_waits);
        let now = self.0.env.now();
        let left = deadline.get_or_insert(now + ADMISSION_WAIT_MAX).saturating_sub(now);
        let opened = if left.is_zero() { None } else { boxed(self.0.env.timeout(left, gate.wait())).await };
        opened.ok_or_else(|| {
            let error = Error::new(SqlState::LOCK_NOT_AVAILABLE, "the table has been locked for too long");
            error.with_hint("End the transaction that is changing the table, and try again.").into()
        })
    }

    /// Makes unsynced writes durable. A schema change needs that before it reads the table: otherwise a crash could keep the index
    /// entry that it wrote on one core and lose the row on another.
    pub(super) async fn sync_writes_ahead(&self) -> Result<(), Failure> {
        let journal = &self.0.journal;
        if !journal.is_replicated() && journal.durable_end() < journal.end() {
            journal.write_out();
            journal.durable(journal.end()).await?;
        }
        Ok(())
    }

    /// The longest key and row if the key is one of the built-in table `kv.records`.
    #[cold]
    pub(super) fn record_limits(&self, key: &[u8]) -> Option<(usize, usize)> {
        let catalog = self.0.catalog.borrow();
        catalog.table_of_storage(key::split(key)?.0).filter(|table| table.has_record_limits())?;
        // A value of format 1 is migrated even if the node had more memory when it was written.
        let is_copying = catalog.records_entry().is_some_and(|entry| entry.is_copying);
        let value_bytes_max = if is_copying { ROW_BYTES_MAX } else { self.row_bytes_max() };
        Some((RECORD_ENCODED_KEY_BYTES_MAX, value_bytes_max + RECORD_OVERHEAD_BYTES_MAX))
    }

    /// Writes values and removes keys (`None`); of several changes of one key the last counts. Returns when they are in the log,
    /// on their way to the device. Gives false, and has done nothing, where only [`Transactions::commit_blind_rows`] can.
    pub async fn write_ahead<'w>(
        &self,
        changes: impl ExactSizeIterator<Item = (&'w [u8], Option<&'w [u8]>)> + Clone,
        tables: &[TableUse],
    ) -> Result<bool, Failure> {
        let bytes: usize = changes.clone().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
        let is_long = bytes > self.0.options.buffer_bytes_max;
        if is_long || self.0.journal.is_replicated() {
            return Ok(false);
        }
        self.check_space()?;
        self.check_reserve(changes.clone())?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        if let Some(gate) = self.changing(changes.clone().map(|(key, _)| key)) {
            gate.wait().await;
            // A hot key always has a pending commit, and only a synced write can follow that.
            if self.changing(changes.clone().map(|(key, _)| key)).is_some() {
                return Ok(false);
            }
        }
        // After the last wait, so that none of this changes before the write.
        let may_meet_open = !self.0.retained.retention.provisional.borrow().is_empty();
        if may_meet_open || self.admission_gate(changes.clone().map(|(key, _)| key), tables)?.is_some() {
            return Ok(false);
        }
        // Only a commit deletes the long values of the row that it replaces.
        let long = self.0.lsm.long_columns();
        if !long.is_empty() && changes.clone().any(|(key, _)| long.concern(key, Default::default())) {
            return Ok(false);
        }
        self.write_now(changes)?;
        Ok(true)
    }

    /// The gate of a commit of one of the keys that waits for the device: versions of a key are applied in their order.
    fn changing<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<Gate> {
        let state = self.0.state.borrow();
        if state.pending.is_empty() {
            return None;
        }
        keys.find_map(|key| state.pending.on_key(key, |_| true)).map(|pending| pending.gate())
    }

    fn write_now<'w>(
        &self,
        changes: impl ExactSizeIterator<Item = (&'w [u8], Option<&'w [u8]>)> + Clone,
    ) -> Result<(), Failure> {
        self.apply_durable();
        let at = self.draw();
        if at >= Timestamp::END {
            return Err(super::out_of_timestamps().into());
        }
        let end = {
            let mut record = self.0.record.borrow_mut();
            Encoder::commit(&mut record, at, &[]).writes(changes.clone());
            self.0.journal.append_soon(&record)?
        };
        let applied = {
            let mut state = self.0.state.borrow_mut();
            state.doom_holders(changes.clone().map(|(key, value)| (key, value.is_some())));
            state.deletions.note(super::deletions::Deleted::among(changes.clone()), at);
            state.applying.push_applied(end);
            state.applying.applied()
        };
        // Commits before it may wait for the device still, so the mark stays where it is.
        self.0.lsm.apply(changes, at, applied);
        Counters::count(&self.0.statistics.committed);
        Ok(())
    }
}

/// Keeps in memory what a tree's log does not have on the device yet.
pub fn flush_when_durable(lsm: &Lsm, log: &Log) {
    let log = log.clone();
    lsm.before_flush(Rc::new(move || {
        let log = log.clone();
        Box::pin(async move {
            log.write_out();
            log.durable(log.end()).await
        })
    }));
}

/// Sorts writes by key and leaves the last of each.
pub(super) fn keep_last(writes: &mut Vec<Write>) {
    if writes.len() > 1 {
        writes.sort_by(|left, right| left.key.cmp(&right.key));
        writes.dedup_by(|later, kept| {
            let is_same = later.key == kept.key;
            if is_same {
                std::mem::swap(later, kept);
            }
            is_same
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::write::WriteKind;

    #[test]
    fn the_last_write_of_a_key_counts() {
        let write = |key: &[u8], kind| Write { key: key.to_vec(), kind };
        let put = |value: &[u8]| WriteKind::Put(value.to_vec());
        let mut writes = vec![write(b"b", put(b"1")), write(b"a", put(b"2")), write(b"b", put(b"3"))];
        writes.extend([write(b"b", WriteKind::Delete), write(b"a", put(b"4"))]);
        keep_last(&mut writes);
        assert_eq!(writes, [write(b"a", put(b"4")), write(b"b", WriteKind::Delete)]);
    }
}
