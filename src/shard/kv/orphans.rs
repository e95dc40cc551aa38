//! Aborts orphaned transactions, which no coordinator will end.
//!
//! A coordinator ends its transaction on every tablet that it knows to be involved. But a delayed call can arrive after that, and a
//! statement can reach a tablet that was created after it was planned. So each leader asks the coordinating nodes about the
//! transactions that have been idle for some time.

use crate::{
    base::{
        hash::HashSet,
        ids::{NodeId, Seat, ShardId, TransactionId},
        time::Timestamp,
    },
    catalog,
    control::Control,
    env::TaskClass,
    error::Result,
    rpc::{Router, calls},
    txn::{Outcome, Transactions},
};
use std::{collections::BTreeMap, time::Duration};

/// How often a core looks for idle transactions.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a transaction must have been idle.
const IDLE: Duration = Duration::from_secs(2);
/// The most transactions in one question. The others wait for a later round.
const ASKED_MAX: usize = 1000;

/// Finds and aborts the orphaned transactions on one core.
#[derive(Clone)]
pub(super) struct Orphans {
    router: Router,
    control: Control,
}

impl Orphans {
    pub fn new(router: Router, control: Control) -> Orphans {
        Orphans { router, control }
    }

    /// Aborts idle transactions that their coordinators have ended, until it is cancelled.
    pub async fn sweep(self) {
        loop {
            self.router.env().sleep(INTERVAL).await;
            let since = self.router.env().now().saturating_sub(IDLE);
            let ended = self.find_ended(since).await;
            if ended.is_empty() {
                continue;
            }
            for tablet in self.router.tablets().led() {
                self.abort(&tablet.transactions, |transaction, used| used < since && ended.contains(&transaction));
            }
        }
    }

    async fn find_ended(&self, idle_since: Duration) -> HashSet<TransactionId> {
        let mut asked: BTreeMap<NodeId, Vec<TransactionId>> = BTreeMap::new();
        for tablet in self.router.tablets().led() {
            for transaction in tablet.transactions.still_since(idle_since) {
                let asked = asked.entry(NodeId(Timestamp(transaction.0).node())).or_default();
                if asked.len() < ASKED_MAX && !asked.contains(&transaction) {
                    asked.push(transaction);
                }
            }
        }
        let mut ended = HashSet::default();
        for (node, transactions) in asked {
            match self.ended_on(node, transactions).await {
                Ok(found) => ended.extend(found),
                Err(error) => tracing::debug!(%error, %node, "a node does not say which transactions are over"),
            }
        }
        ended
    }

    /// Those of the transactions that no core of a node has open.
    async fn ended_on(&self, node: NodeId, mut transactions: Vec<TransactionId>) -> Result<Vec<TransactionId>> {
        let cores = self.router.topology().members.get(&node).map_or(0, |member| member.cores);
        for core in (0..cores).map(ShardId) {
            transactions = self.router.call_seat(Seat { node, core }, calls::FindEnded { transactions }).await?;
        }
        Ok(transactions)
    }

    /// Aborts a tablet's transactions that `is_orphaned` selects by their id and their last use.
    pub fn abort(&self, transactions: &Transactions, is_orphaned: impl Fn(TransactionId, Duration) -> bool) {
        for transaction in transactions.abandon(is_orphaned) {
            let (orphans, transactions) = (self.clone(), transactions.clone());
            let unlocking = async move {
                match orphans.unlock_tables(&transactions, transaction).await {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(error) => {
                        tracing::warn!(%error, %transaction, "a table stays locked by an orphaned transaction for now")
                    }
                }
                transactions.still_fenced(transaction);
            };
            self.router.env().spawn(TaskClass::Background, unlocking).detach();
        }
    }

    /// Releases the table locks of an orphaned schema change. False while it is in doubt.
    async fn unlock_tables(&self, transactions: &Transactions, transaction: TransactionId) -> Result<bool> {
        let system = catalog::system_tablet(&self.router.catalog());
        if let Outcome::Prepared(_) = self.router.call(system, calls::GetOutcome { transaction }).await? {
            return Ok(false);
        }
        self.control.fetch_catalog().await?;
        transactions.unfence_abandoned(transaction);
        Ok(true)
    }
}
