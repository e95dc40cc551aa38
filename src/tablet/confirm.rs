//! The read barriers of a transaction's statements, and when an earlier round has made them needless (`txn/confirmed.rs`).

use super::{
    Tablet,
    calls::{GetVouched, Lookup},
    raft::FollowerTerm,
};
use crate::{
    base::{
        ids::TransactionId,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    error::Result,
    txn::{Failure, Look, ReadView, TableUse, Writer},
};
use std::pin::pin;

/// What the caller of a change by key says about the read barrier (`kv/vouched.rs`).
#[derive(Clone, Copy, Debug, Default)]
pub struct Vouch {
    /// Its follower of the tablet. The term was read after the statement had begun, on a node that had seen its snapshot.
    pub follower: Option<FollowerTerm>,
    /// The snapshot may be old, and the latest row is to be changed. No earlier confirmation will do then.
    pub is_latest: bool,
}

impl Tablet {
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
        let needs_no_round = self.has_majority(Some(follower)) || self.is_confirmed_read(&view);
        let read = pin!(self.read(&view, vec![key]));
        let values = if needs_no_round { read.await } else { self.during_barrier(read).await };
        Ok(Lookup::Committed(values?.pop().flatten()))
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
    pub(super) async fn buffer_writes(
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
            Box::pin(self.read_barrier_for(writer.transaction)).await.map_err(crate::txn::interrupted)?;
        }
        written
    }
}
