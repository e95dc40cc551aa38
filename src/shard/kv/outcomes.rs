//! The outcomes of the transactions whose clients have asked for their ids.
//!
//! Each has a row in the system tablet, by its id. The row is committed as "in progress" before the client gets the id, and the
//! transaction overwrites it with "committed" as one of its own writes. A rollback or a crash leaves the row as it is. A reader that
//! finds it in progress asks the coordinating node, and writes "aborted" unless the transaction is open there. The two writes
//! conflict, so only one of them commits, and an answer other than "in progress" never changes. Without a row nothing is known.

use super::{Kv, Transaction, WriteBatch};
use crate::{
    base::{
        ids::{DatabaseId, NodeId, PartitionId, Seat, ShardId, TransactionId},
        key::{self, system::OUTCOMES},
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{SYSTEM_STORAGE, system_tablet},
    error::{Effect, Error, Result},
    rpc::calls,
    txn::Snapshot,
};
use std::time::Duration;

/// For how long a row is tried while others change it or its tablet has no leader, and the pause between two tries.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a reader waits for the decision of a transaction that is in doubt, in each of two tries.
const DECISION_WAIT: Duration = Duration::from_secs(3);
/// The rows that one transaction deletes.
const FORGOTTEN_AT_ONCE: u32 = 1000;

/// What is known of a transaction. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    InProgress = 0,
    Committed = 1,
    Aborted = 2,
}

impl Status {
    fn decode(value: &[u8]) -> Result<Status> {
        let known = [Status::InProgress, Status::Committed, Status::Aborted];
        let status = known.into_iter().find(|status| value == [*status as u8]);
        status.ok_or_else(|| Error::corrupt("the outcome of a transaction cannot be decoded"))
    }

    fn write(self, id: TransactionId) -> Write {
        Write { key: key_of(id), kind: WriteKind::Put(vec![self as u8]) }
    }
}

fn key_of(id: TransactionId) -> Vec<u8> {
    [key::prefix(SYSTEM_STORAGE, OUTCOMES, PartitionId(0)), id.0.to_be_bytes()].concat()
}

/// The row of an open transaction.
pub struct OutcomeRow {
    /// Taken after the row was written. Any later version of the row makes the commit fail.
    written: Snapshot,
}

impl OutcomeRow {
    /// Records a transaction as in progress.
    pub async fn create(kv: &Kv, id: TransactionId) -> Result<OutcomeRow> {
        let attempt = async || commit(Transaction::begin_current(kv).await?, vec![Status::InProgress.write(id)]).await;
        let at = with_retries(kv, attempt).await?;
        kv.router().tablets().clock().shared().saw(at);
        // No database has the id 0, so the snapshot holds back only the system tables.
        Ok(OutcomeRow { written: kv.router().tablets().own().snapshots().begin_in(Some(DatabaseId(0))) })
    }

    /// The last write of the transaction. After an error it must be rolled back.
    pub async fn mark_committed(&self, transaction: &mut Transaction) -> Result<()> {
        if transaction.participants().is_empty() && transaction.catalog_change().is_none() {
            // This write alone is no reason to validate the reads of a serializable transaction.
            transaction.drop_snapshot();
        }
        transaction.begin_statement();
        let (system, write) = (system_tablet(&transaction.catalog()), Status::Committed.write(transaction.id()));
        let written = transaction.write_to(system, self.written.timestamp(), vec![write]).await;
        written.map_err(|error| error.with_effect(Effect::NotDone))
    }
}

/// The status of a transaction of any node; `None` if it was never recorded, or is forgotten.
pub async fn status(kv: &Kv, id: TransactionId) -> Result<Option<Status>> {
    let router = kv.router();
    for _ in 0..2 {
        // Waits for a leader first, so that only an undecided commit can use up the time.
        with_retries(kv, async || router.call(system_tablet(&router.catalog()), calls::ReadBarrier).await).await?;
        if let Some(status) = router.env().timeout(DECISION_WAIT, with_retries(kv, async || settle(kv, id).await)).await
        {
            return status;
        }
    }
    Ok(Some(Status::InProgress))
}

/// Reads a row, and marks it as aborted if its transaction has ended. It may be cancelled: no caller relies on that write then.
async fn settle(kv: &Kv, id: TransactionId) -> Result<Option<Status>> {
    let mut reader = Transaction::begin_current(kv).await?;
    let status = reader.get(key_of(id)).await?.map(|value| Status::decode(&value)).transpose()?;
    if status != Some(Status::InProgress) || is_open(kv, id).await {
        return Ok(status);
    }
    commit(reader, vec![Status::Aborted.write(id)]).await.map(|_| Some(Status::Aborted))
}

/// Whether the coordinating node answers that it has the transaction open.
async fn is_open(kv: &Kv, id: TransactionId) -> bool {
    let (router, node) = (kv.router(), NodeId(Timestamp(id.0).node()));
    let is_local = !router.has_other_nodes() || node == router.node();
    let cores: Vec<ShardId> = match is_local {
        true => router.cores().collect(),
        false => (0..router.topology().members.get(&node).map_or(0, |member| member.cores)).map(ShardId).collect(),
    };
    for core in cores {
        let call = calls::FindEnded { transactions: vec![id] };
        let ended = match is_local {
            true => router.call_core(core, call).await,
            false => router.call_seat(Seat { node, core }, call).await,
        };
        match ended {
            Ok(ended) if ended.is_empty() => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
    false
}

/// Deletes the rows of the transactions that began before a time, except those that are still open.
pub async fn forget_before(kv: &Kv, before: Timestamp) -> Result<()> {
    let (mut start, end) = (key_of(TransactionId(0)), key_of(TransactionId(before.0)));
    loop {
        let mut sweeper = Transaction::begin_current(kv).await?;
        let (view, end) = (sweeper.view(), Some(end.clone()));
        let scan = calls::ScanRange { view, start, end, limit: FORGOTTEN_AT_ONCE, owned: None };
        let rows = kv.router().call(system_tablet(&sweeper.catalog()), scan).await?;
        let Some((last, _)) = rows.last() else { return Ok(()) };
        start = [last.as_slice(), &[0]].concat();
        let mut deletes = Vec::new();
        for (key, value) in rows {
            let id = TransactionId(key.last_chunk().copied().map_or(0, u64::from_be_bytes));
            if Status::decode(&value)? != Status::InProgress || !is_open(kv, id).await {
                deletes.push(Write { key, kind: WriteKind::Delete });
            }
        }
        commit(sweeper, deletes).await?;
    }
}

async fn commit(transaction: Transaction, writes: Vec<Write>) -> Result<Timestamp> {
    let mut batch = WriteBatch::new(transaction.catalog(), Vec::new());
    batch.push_all(writes)?;
    transaction.commit_with(batch, Some(RETRY_TIME_MAX)).await
}

/// Repeats work that does no harm if it takes effect twice. Its errors say nothing about the caller's own transaction.
pub(super) async fn with_retries<T>(kv: &Kv, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let env = kv.router().env();
    let until = env.now() + RETRY_TIME_MAX;
    loop {
        match attempt().await {
            Err(error) if may_pass(&error) && env.now() < until => env.sleep(RETRY_PAUSE).await,
            Err(error) if error.effect() == Effect::Unknown => {
                let message = "the system tablet does not answer";
                return Err(Error::new(SqlState::SERIALIZATION_FAILURE, message)
                    .with_hint("Run the transaction again.")
                    .with_cause(error));
            }
            outcome => return outcome,
        }
    }
}

fn may_pass(error: &Error) -> bool {
    error.is_retryable() || error.has_lost_leader() || error.effect() == Effect::Unknown
}
