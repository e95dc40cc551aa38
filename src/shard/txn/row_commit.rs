//! Reads one row, changes it and commits, in a step that nothing interrupts. It needs neither a snapshot nor a lock.
//!
//! The row may be the version of a commit that still waits for the log, so the writers of a hot row share their syncs.
//!
//! | Risk | Why it is safe |
//! |---|---|
//! | The record survives, and the one that it builds on does not | It follows that one in the same log and term. Recovery and later leaders keep a prefix |
//! | A log write fails | A refused record never becomes pending. A failed write to the device ends the node |
//! | An error or "no rows" tells of a version that is lost later | Such a reply waits for that commit. If that fails, the reply is dropped |
//! | The pending transaction aborts | Only prepared ones can. Their keys, and those of spilled commits, are left to a transaction |
//! | The leader steps down or hands over | Its journal takes no more records, and the successor has no pending commits of it |
//! | A leader-follower tablet fails over | Followers acknowledge prefixes, and every reply waits for its last record's acknowledgement |

use super::{
    Broken, Failure, TableUse, Transactions,
    commit::{SHORT_COMMIT_WRITES_MAX, Ticket},
    long_values::Splitter,
    pending::{Pending, key_hash},
    row_change::is_committed,
    row_locks::key_share_marker,
    write_lock::{acquire, mode_of},
};
use crate::{
    base::{
        boxed::boxed,
        ids::TransactionId,
        limits::ROW_BYTES_MAX,
        lock_mode::LockMode,
        row::long::{Unread, is_split},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    storage::lsm::{Newest, ValueRef},
};
use std::{rc::Rc, time::Duration};

/// Attempts before the change is left to a transaction. Each but the first follows a block read or a wait for the lock.
const ATTEMPTS_MAX: usize = 4;
/// The longest wait in the queue of the row's lock. No session can cancel it.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(200);

/// What became of a change.
pub enum RowOutcome<R> {
    Committed(R, Timestamp),
    /// Nothing was written, and what was read is durable. No record proves the leadership.
    Read(Result<R, Failure>),
    /// Nothing was done: the change needs a transaction.
    Declined,
}

/// An autocommit change of one row.
pub struct RowCommit<'a> {
    transactions: &'a Transactions,
    key: &'a [u8],
    tables: &'a [TableUse],
    /// The last pending commit that it has read from.
    read_from: Option<Ticket>,
    /// The transaction that stands for it in the queue of the row's lock.
    queued_as: Option<TransactionId>,
}

/// Why an attempt has no writes to commit.
enum Stop {
    /// A block of this key must be read first.
    Read(Vec<u8>),
    /// Transactions take turns on the row.
    Queue,
    Decline,
    Fail(Failure),
}

/// The newest version of a key.
enum Latest {
    Pending(Rc<Pending>),
    /// A pending row with its long values.
    Joined(Vec<u8>),
    Applied(Option<ValueRef>),
}

impl Latest {
    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        match self {
            Latest::Pending(commit) => commit.version_of(key).flatten(),
            Latest::Joined(row) => Some(row),
            Latest::Applied(value) => value.as_deref(),
        }
    }
}

impl<'a> RowCommit<'a> {
    /// A change of the row with a user key, which was planned with these tables.
    pub fn new(transactions: &'a Transactions, key: &'a [u8], tables: &'a [TableUse]) -> RowCommit<'a> {
        RowCommit { transactions, key, tables, read_from: None, queued_as: None }
    }

    /// Commits the writes that `change` makes of the latest row. Only its last call counts.
    pub async fn run<R>(
        &mut self,
        patience: Option<Duration>,
        mut change: impl FnMut(Option<&[u8]>, &mut Vec<Write>) -> crate::Result<R>,
    ) -> Result<RowOutcome<R>, Failure> {
        let transactions = self.transactions;
        transactions.check_accepts()?;
        transactions.0.journal.room().await;
        transactions.0.lsm.throttle().await;
        for _ in 0..ATTEMPTS_MAX {
            let reply = match self.attempt(&mut change) {
                Ok((reply, writes)) if writes.is_empty() => Ok(reply),
                Ok((reply, writes)) => {
                    let ticket = transactions.start_whole(writes)?;
                    self.leave_queue();
                    return transactions.applied(ticket).await.map(|at| RowOutcome::Committed(reply, at));
                }
                Err(Stop::Fail(failure)) => Err(failure),
                Err(Stop::Read(key)) => {
                    transactions.newest(&key).await?;
                    continue;
                }
                Err(Stop::Queue) => match boxed(self.queue(patience)).await {
                    Ok(()) => continue,
                    Err(_) => break,
                },
                Err(Stop::Decline) => break,
            };
            self.leave_queue();
            let awaited = self.read_from.take().filter(|_| !transactions.is_broken(Broken::RepliesBeforeDurable));
            if let Some(ticket) = awaited
                && transactions.applied(ticket).await.is_err()
            {
                break;
            }
            return Ok(RowOutcome::Read(reply));
        }
        Ok(RowOutcome::Declined)
    }

    /// Reads the row, and makes and checks the writes.
    fn attempt<R>(
        &mut self,
        change: &mut impl FnMut(Option<&[u8]>, &mut Vec<Write>) -> crate::Result<R>,
    ) -> Result<(R, Vec<Write>), Stop> {
        let (latest, mut writes) = (self.read_row()?, Vec::new());
        let row = latest.value(self.key);
        let reply = change(row, &mut writes).map_err(|error| Stop::Fail(error.into()))?;
        if !writes.is_empty() {
            self.check_writes(&writes, row.is_some())?;
        }
        Ok((reply, writes))
    }

    fn read_row(&mut self) -> Result<Latest, Stop> {
        let transactions = self.transactions;
        // A transaction can wait for these, or plan its statement again.
        if transactions.check_accepts().is_err()
            || !matches!(transactions.check_tables(None, self.tables), Ok(None))
            || !matches!(transactions.check_place(self.key, Timestamp::MAX), Ok(None))
        {
            return Err(Stop::Decline);
        }
        if self.is_locked(self.key, LockMode::of_write(false)) {
            let is_hot = transactions.0.state.borrow().pending.newest_commit(self.key).is_some();
            return Err(if is_hot && self.queued_as.is_none() { Stop::Queue } else { Stop::Decline });
        }
        self.latest(self.key)
    }

    fn is_locked(&self, key: &[u8], mode: LockMode) -> bool {
        let locks = &self.transactions.0.state.borrow().locks;
        !locks.is_empty() && locks.holders_against(key_hash(key), mode).any(|holder| Some(holder) != self.queued_as)
    }

    fn latest(&mut self, key: &[u8]) -> Result<Latest, Stop> {
        let transactions = self.transactions;
        let pending = &transactions.0.state.borrow().pending;
        if pending.on_key(key, |_| true).is_some() {
            let commit = pending.newest_commit(key).ok_or(Stop::Decline)?;
            if self.read_from.as_ref().is_none_or(|earlier| earlier.end < commit.end) {
                self.read_from = Some(Ticket { at: commit.proposed, end: commit.end });
            }
            if !transactions.is_broken(Broken::IgnoresPendingVersion) {
                if transactions.0.lsm.long_columns().concern(key, Unread::default())
                    && let Some(row) = commit.version_of(key).flatten().filter(|row| is_split(row))
                {
                    return Splitter(transactions)
                        .join_pending(key, row, pending)
                        .map(Latest::Joined)
                        .ok_or(Stop::Decline);
                }
                return Ok(Latest::Pending(commit.clone()));
            }
        }
        match transactions.0.lsm.newest_value_cached(key).map_err(|error| Stop::Fail(error.into()))? {
            (Newest::Unknown, _) => Err(Stop::Read(key.to_vec())),
            (newest, value) if is_committed(transactions, newest) => Ok(Latest::Applied(value)),
            _ => Err(Stop::Decline),
        }
    }

    fn check_writes(&mut self, writes: &[Write], has_row: bool) -> Result<(), Stop> {
        let transactions = self.transactions;
        transactions.check_writes(writes).map_err(Stop::Fail)?;
        let bytes: usize = writes.iter().filter_map(Write::value).map(<[u8]>::len).sum();
        if writes.len() > SHORT_COMMIT_WRITES_MAX || bytes > ROW_BYTES_MAX {
            return Err(Stop::Decline);
        }
        for (number, write) in writes.iter().enumerate() {
            let is_repeated = writes[..number].iter().any(|it| it.key == write.key && it.kind != WriteKind::Lock);
            if is_repeated || !self.is_free(write) {
                return Err(Stop::Decline);
            }
            let is_live =
                if write.key == self.key { has_row } else { self.latest(&write.key)?.value(&write.key).is_some() };
            if is_live && matches!(write.kind, WriteKind::Insert(_)) {
                let duplicate = Failure::Duplicate { key: write.key.clone(), is_newer: false };
                return Err(Stop::Fail(transactions.conflicts(duplicate)));
            }
        }
        Ok(())
    }

    /// Whether no lock is in the way of a write, and its partition is open here.
    fn is_free(&self, write: &Write) -> bool {
        if write.key == self.key && write.value().is_some() {
            return true;
        }
        let pending = &self.transactions.0.state.borrow().pending;
        let may_be_shared = write.value().is_none() && !pending.is_empty();
        let is_shared = may_be_shared && pending.on_key(&key_share_marker(&write.key), |_| true).is_some();
        !is_shared
            && !self.is_locked(&write.key, mode_of(write))
            && matches!(self.transactions.check_place(&write.key, Timestamp::MAX), Ok(None))
    }

    /// Waits for its turn on the row. If it declined instead, its transaction would hold the lock for a whole sync and make the next
    /// change decline too, so the writers of a hot row would never share a sync again.
    async fn queue(&mut self, patience: Option<Duration>) -> Result<(), Failure> {
        let (transactions, patience) = (self.transactions, patience.unwrap_or(Duration::MAX).min(QUEUE_WAIT_MAX));
        transactions.check_clock()?;
        let transaction = *self.queued_as.insert(TransactionId(transactions.draw().0));
        let writer = transactions.begin(transaction, 0, Timestamp::MAX, Some(patience))?;
        let obstacle = {
            let mut state = transactions.0.state.borrow_mut();
            writer.open(&mut state)?.has_session = false;
            acquire(&mut state, &writer, self.key, LockMode::of_write(false))?
        };
        match obstacle {
            Some(obstacle) => transactions.wait_for(&writer, obstacle).await,
            None => Ok(()),
        }
    }

    fn leave_queue(&mut self) {
        if let Some(transaction) = self.queued_as.take() {
            self.transactions.0.state.borrow_mut().take_open(transaction);
        }
    }
}

impl Drop for RowCommit<'_> {
    fn drop(&mut self) {
        self.leave_queue();
    }
}
