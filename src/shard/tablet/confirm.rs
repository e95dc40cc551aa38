//! Statements by key with their read barriers, and when an earlier round has made them needless (`txn/confirmed.rs`).

use super::{
    Tablet,
    calls::{GetVouched, Lookup},
    raft::FollowerTerm,
};
use crate::{
    base::{
        boxed::boxed,
        ids::TransactionId,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    error::Result,
    txn::{Failure, Look, ReadView, RowChange, RowCommit, RowOutcome, TableUse, TableUses, Writer, interrupted},
};
use std::{pin::pin, time::Duration};

/// What the caller of a change by key says about the read barrier (`kv/vouched.rs`).
#[derive(Clone, Copy, Debug, Default)]
pub struct Vouch {
    /// Its follower of the tablet. The term was read after the statement had begun, on a node that had seen its snapshot.
    pub follower: Option<FollowerTerm>,
    /// The snapshot may be old, and the latest row is to be changed. No earlier confirmation will do then.
    pub is_latest: bool,
}

/// The row of [`Tablet::change_locked_row`].
#[derive(Clone, Copy)]
pub struct LockedRow<'a> {
    pub key: &'a [u8],
    pub snapshot: Timestamp,
    pub tables: &'a TableUses,
    /// The transaction has read nothing, so its snapshot may move past a newer version of the row.
    pub may_move: bool,
    /// The change is tried on the row that the statement sees before the row is locked.
    pub looks_first: bool,
    pub vouch: Vouch,
}

impl Tablet {
    /// Registers a statement that writes. Calls do so on arrival, so that they take effect in order.
    pub fn begin_writer(
        &self,
        transaction: TransactionId,
        statement: u32,
        view: &ReadView,
        patience: Option<Duration>,
    ) -> Result<Writer> {
        let begin = |()| self.transactions.begin(transaction, statement, view.snapshot, patience);
        self.transactions
            .check_expected(transaction, view.expected)
            .and_then(begin)
            .map_err(|failure| self.error(failure))
    }

    /// Locks and reads a row, and buffers the writes that `change` makes of it, which must all be for this tablet. It saves a
    /// lookup if the row's own write comes first. Also returns the new snapshot, if that has moved.
    pub async fn change_locked_row<R>(
        &self,
        writer: Writer,
        row: LockedRow<'_>,
        change: impl FnMut(Option<&[u8]>, &mut Vec<Write>) -> Result<R>,
    ) -> Result<(R, Option<Timestamp>)> {
        if self.is_replicated() {
            boxed(self.confirm_change(&writer, row.snapshot, row.vouch)).await?;
        }
        let mut changing = RowChange {
            transactions: &self.transactions,
            writer: writer.using(row.tables),
            key: row.key,
            snapshot: row.snapshot,
            may_move: row.may_move,
            is_latest: row.vouch.is_latest,
            looks_first: row.looks_first,
        };
        let reply = changing.run(&row.tables.uses, change).await.map_err(|failure| self.error(failure));
        if self.is_replicated() && !reply.as_ref().is_err_and(|error| error.has_lost_leader()) {
            self.recheck_lease().await.map_err(interrupted)?;
        }
        Ok((reply?, Some(changing.snapshot).filter(|moved| row.vouch.is_latest || *moved != row.snapshot)))
    }

    /// Commits the writes that `change` makes of the latest version of a row, as a whole transaction (`txn/row_commit.rs`). Also
    /// returns the commit timestamp, if there were writes. After `None` nothing was done, and the change needs a transaction.
    pub async fn commit_row<R>(
        &self,
        key: &[u8],
        tables: &[TableUse],
        patience: Option<Duration>,
        change: impl FnMut(Option<&[u8]>, &mut Vec<Write>) -> Result<R>,
    ) -> Result<Option<(R, Option<Timestamp>)>> {
        let outcome = RowCommit::new(&self.transactions, key, tables).run(patience, change).await;
        match outcome.map_err(|failure| self.error(failure))? {
            RowOutcome::Committed(reply, at) => Ok(Some((reply, Some(at)))),
            RowOutcome::Read(reply) => {
                if self.read_barrier().await.is_err() || self.transactions.check_leads().is_err() {
                    return Ok(None);
                }
                reply.map(|reply| Some((reply, None))).map_err(|failure| self.error(failure))
            }
            RowOutcome::Declined => Ok(None),
        }
    }

    /// Whether no later leader commits at or below a snapshot, or accepts the transaction without its writes.
    fn is_confirmed_for(&self, transaction: TransactionId, snapshot: Timestamp) -> bool {
        self.transactions.is_confirmed_at(snapshot.max(Timestamp(transaction.0))) && self.appointee().is_none()
    }

    /// The same for a statement that writes. A first statement may have an old snapshot, and rely on the barrier for being current.
    fn is_confirmed_writer(&self, writer: &Writer, snapshot: Timestamp) -> bool {
        writer.statement > 1 && self.is_confirmed_for(writer.transaction, snapshot)
    }

    /// Whether a read of a transaction that has written needs no barrier.
    pub(super) fn is_confirmed_read(&self, view: &ReadView) -> bool {
        view.transaction.is_some_and(|transaction| self.is_confirmed_for(transaction, view.snapshot))
    }

    /// Handles [`GetVouched`].
    pub(super) async fn get_vouched(&self, call: GetVouched) -> Result<Lookup, Failure> {
        let GetVouched { view, key, follower } = call;
        if view.transaction.is_some()
            && let Look::Own(value) = self.transactions.look_with(&view, &key, <[u8]>::to_vec)?
        {
            return Ok(Lookup::Own(value));
        }
        Ok(Lookup::Committed(self.read_rows(&view, vec![key], Some(follower), false).await?.pop().flatten()))
    }

    /// The values of keys; of the first ones only if they are long. With `is_confirmed` the caller has passed a read barrier.
    pub async fn read_rows(
        &self,
        view: &ReadView,
        keys: Vec<Vec<u8>>,
        follower: Option<FollowerTerm>,
        is_confirmed: bool,
    ) -> Result<Vec<Option<Vec<u8>>>, Failure> {
        let needs_no_round = is_confirmed || self.has_majority(follower) || self.is_confirmed_read(view);
        let read = pin!(self.read(view, keys));
        if needs_no_round { read.await } else { self.during_barrier(read).await }
    }

    /// Precedes a statement that reads rows at `snapshot` and changes them.
    pub async fn confirm_change(&self, writer: &Writer, snapshot: Timestamp, vouch: Vouch) -> Result<()> {
        if !self.is_replicated() {
            return Ok(());
        }
        let is_confirmed = !vouch.is_latest && self.is_confirmed_writer(writer, snapshot);
        if !is_confirmed && !self.has_majority(vouch.follower) {
            let clock = self.transactions.sequencer().last();
            self.read_barrier().await?;
            self.transactions.note_confirmed_at(clock);
        }
        self.note_barrier(writer.transaction);
        self.read_barrier_for(writer.transaction).await
    }

    /// Locks keys and buffers writes, after a barrier if they need one.
    pub async fn buffer_writes(
        &self,
        (writer, snapshot): (Writer, Timestamp),
        writes: Vec<Write>,
        tables: &[TableUse],
    ) -> Result<(), Failure> {
        // The holder of an explicit lock may act on it before its commit has proved it.
        let skips_barrier = self.is_replicated()
            && self.is_confirmed_writer(&writer, snapshot)
            && writes.iter().all(|write| write.kind != WriteKind::Lock);
        if !skips_barrier {
            self.read_barrier_for(writer.transaction).await?;
        }
        let written = self.transactions.write(&writer, writes, tables).await;
        if skips_barrier && matches!(written, Err(Failure::Duplicate { .. })) {
            // Reporting a duplicate is a read of the latest state. Earlier writes are buffered, so the call must not be sent again.
            boxed(self.read_barrier_for(writer.transaction)).await.map_err(interrupted)?;
        }
        written
    }

    /// The same for the only call of a statement, which is rolled back if it meets a duplicate key that its snapshot sees.
    pub(super) async fn try_writes(
        &self,
        (writer, snapshot): (Writer, Timestamp),
        writes: Vec<Write>,
        tables: &[TableUse],
    ) -> Result<(), Failure> {
        let written = self.buffer_writes((writer, snapshot), writes, tables).await;
        if matches!(written, Err(Failure::Duplicate { is_newer: false, .. })) {
            // During the barrier the transaction may have gone to the next leader, with what the statement has written.
            self.transactions.check_open(&writer).map_err(|failure| interrupted(self.error(failure)))?;
            self.transactions.rollback(writer.transaction, writer.statement..=writer.statement, false);
        }
        written
    }
}
