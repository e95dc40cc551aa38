//! A stopped replica, replayed in memory for `distdb recover`. Its LSM tree never begins, so no file changes.

use super::{Decision, Follower, Ownership, Record, Sequencer, attachment::decided, ownership::row_key};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        time::Timestamp,
    },
    env::Env,
    error::Result,
    storage::{
        log::LogPosition,
        lsm::{self, Lsm, Resolution, Sstable, View},
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// What one replica knows of a distributed transaction.
#[derive(Default)]
pub struct Participation {
    /// Empty if only the decision is left.
    pub participants: Vec<TabletId>,
    pub proposed: Timestamp,
    pub decision: Option<Decision>,
    /// The first key that it writes here, for reports.
    pub first_key: Option<Vec<u8>>,
}

/// The tree of a replica with its log applied. It takes the memory that the replica's memtables took.
pub struct OfflineReplica {
    follower: Follower,
    /// All that are in the log or carried by the tree, including forgotten ones.
    pub transactions: BTreeMap<TransactionId, Participation>,
    /// The timestamp of the first commit or prepare in the log.
    pub first_logged: Option<Timestamp>,
}

impl OfflineReplica {
    /// Reads a tree, and advances `clock` to its timestamps.
    pub async fn read(env: &Env, options: lsm::Options, clock: Arc<Sequencer>) -> Result<OfflineReplica> {
        let follower = Follower::read(env, options, clock).await?;
        let mut transactions = BTreeMap::new();
        for (id, found) in &follower.prepared {
            let (participants, proposed) = (found.participants.clone(), found.proposed);
            let first_key = found.changes.first().map(|(key, _)| key.to_vec());
            transactions.insert(*id, Participation { participants, proposed, decision: None, first_key });
        }
        for (id, (decision, _)) in &follower.decided {
            transactions.insert(*id, Participation { decision: Some(*decision), ..Participation::default() });
        }
        Ok(OfflineReplica { follower, transactions, first_logged: None })
    }

    /// The tree, for reading.
    pub fn lsm(&self) -> &Lsm {
        self.follower.lsm()
    }

    /// Takes the next record of the log. Those up to `applied` only add to [`OfflineReplica::transactions`].
    pub fn replay(&mut self, end: LogPosition, bytes: &[u8], applied: LogPosition) -> Result<()> {
        let is_new = end > applied.max(self.follower.end());
        match Record::decode(bytes)? {
            Record::Commit { at, .. } => self.first_logged = self.first_logged.or(Some(at)),
            Record::Prepare { transaction, proposed, participants, writes, .. } => {
                self.first_logged = self.first_logged.or(Some(proposed));
                let known = self.transactions.entry(transaction).or_default();
                (known.participants, known.proposed) = (participants, proposed);
                known.first_key = writes.iter().next().map(|(key, _)| key.to_vec());
            }
            Record::Decided { transaction, decision } => {
                self.transactions.entry(transaction).or_default().decision.get_or_insert(decision);
            }
            // An ingested SSTable is readable only once it is written to the tree's directory.
            Record::Ingested { transaction, at, sstable } if is_new && end > self.lsm().flushed() => {
                let retained = &self.follower.retained;
                retained.sequencer.observe(at);
                retained.open.borrow_mut().insert(at, transaction);
                retained.retention.provisional.borrow_mut().set(at, Resolution::Open);
                return Sstable::parse(sstable)?.for_each(|key, value| self.lsm().replay([(key, value)], at, end));
            }
            _ => {}
        }
        if is_new { self.follower.apply(end, bytes) } else { Ok(()) }
    }

    /// Whether a transaction has prepared here and awaits its decision.
    pub fn is_prepared(&self, transaction: TransactionId) -> bool {
        self.follower.prepared.contains_key(&transaction)
    }

    /// Ends a prepared transaction, after the whole log was replayed.
    pub fn decide(&mut self, transaction: TransactionId, decision: Decision) -> Result<()> {
        let end = LogPosition(self.follower.end().max(self.lsm().flushed()).0 + 1);
        self.follower.apply(end, &decided(transaction, decision))
    }

    /// The ownership row, and when it was committed.
    pub async fn ownership(&self) -> Result<(Ownership, Timestamp)> {
        let Some(row) = self.lsm().get(&View::at(Timestamp::MAX), &row_key()).await? else {
            return Ok(Default::default());
        };
        Ok((Ownership::from_row(&row, row.timestamp())?, row.timestamp()))
    }
}
