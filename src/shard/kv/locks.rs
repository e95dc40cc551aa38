//! The locks of the whole cluster as operators see them, and what sessions need for their advisory locks.

use super::Kv;
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{NodeId, Seat, ShardId, TransactionId},
        join::join_all,
        lock_mode::LockMode,
    },
    catalog::system_tablet,
    error::Result,
    rpc::{Router, calls},
    txn::{LockInfo, LockTarget, Sequencer},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A session: its node and process id.
pub type SessionId = (NodeId, i32);

/// An edge between a session's transaction and the owner of its advisory locks in the wait-for graph, until it is dropped.
pub struct Link {
    sequencer: Arc<Sequencer>,
    from: TransactionId,
    to: TransactionId,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.sequencer.waits().leave(self.from, self.to);
    }
}

/// The cores of all nodes.
pub(super) fn all_seats(router: &Router) -> Vec<Seat> {
    let own = router.cores().map(|core| Seat { node: router.node(), core });
    let topology = router.topology();
    let members = topology.members.iter().filter(|(node, _)| router.has_other_nodes() && **node != router.node());
    let others =
        members.flat_map(|(&node, member)| (0..member.cores).map(move |core| Seat { node, core: ShardId(core) }));
    own.chain(others).collect()
}

impl Kv {
    /// Tells deadlock detection that `from` cannot end while `to` waits.
    pub fn link(&self, from: TransactionId, to: TransactionId) -> Link {
        let sequencer = self.router().tablets().own().sequencer().clone();
        sequencer.waits().link(from, to);
        Link { sequencer, from, to }
    }

    /// Whether the names that a transaction has locked are still locked.
    pub async fn renew_names(&self, transaction: TransactionId) -> Result<bool> {
        self.router().call(system_tablet(&self.router().catalog()), calls::RenewLocks { transaction }).await
    }

    /// This core's reply to [`calls::ListLocks`].
    pub fn report_locks(&self) -> calls::LockReport {
        let tablets = self.router().tablets();
        let is_first = self.router().core() == ShardId(0);
        calls::LockReport {
            locks: tablets.led().into_iter().flat_map(|tablet| tablet.transactions.list_locks()).collect(),
            waits: if is_first { tablets.clock().shared().waits().oldest() } else { Vec::new() },
            sessions: self.router().registry().sessions(),
        }
    }

    /// The table locks, advisory locks and waits on all nodes that answer.
    pub fn list_locks(&self) -> Boxed<'_, Result<Vec<LockInfo>>> {
        boxed(async move {
            let (reports, sessions) = self.lock_reports().await;
            let locks = reports.into_iter().flat_map(|report| report.locks);
            let locks = locks.map(|lock| LockInfo { session: sessions.get(&lock.transaction).copied(), ..lock });
            Ok(merge_table_waits(locks.collect()).into_iter().collect())
        })
    }

    /// Each waiting session with one that it waits for: a holder, or the one ahead of it in a queue.
    pub fn blocking_sessions(&self) -> Boxed<'_, Result<Vec<(SessionId, SessionId)>>> {
        boxed(async move {
            let (reports, sessions) = self.lock_reports().await;
            let waits = reports.into_iter().flat_map(|report| report.waits).filter(|wait| !wait.is_link());
            let pairs = waits.filter_map(|wait| Some((*sessions.get(&wait.waiter)?, *sessions.get(&wait.holder)?)));
            Ok(pairs.collect::<BTreeSet<_>>().into_iter().collect())
        })
    }

    async fn lock_reports(&self) -> (Vec<calls::LockReport>, BTreeMap<TransactionId, SessionId>) {
        let ask = |seat: Seat| Box::pin(async move { (seat, self.router().call_seat(seat, calls::ListLocks).await) });
        let (mut reports, mut sessions) = (Vec::new(), BTreeMap::new());
        for (seat, report) in join_all(
            all_seats(self.router()).into_iter().filter(|seat| self.router().is_reachable(*seat)).map(ask).collect(),
        )
        .await
        {
            match report {
                Ok(report) => {
                    sessions.extend(report.sessions.iter().map(|&(id, process)| (id, (seat.node, process))));
                    reports.push(report);
                }
                Err(error) => tracing::debug!(%error, "a core does not list its locks"),
            }
        }
        (reports, sessions)
    }
}

/// A table lock gets its name first, and then waits for writers at tablets that do not know its mode. It is not granted until then.
fn merge_table_waits(mut locks: BTreeSet<LockInfo>) -> BTreeSet<LockInfo> {
    let awaits_writers = |lock: &LockInfo| {
        matches!(lock, LockInfo { target: LockTarget::Table(_), mode: LockMode::Share, is_granted: false, .. })
    };
    for wait in Vec::from_iter(locks.iter().copied().filter(awaits_writers)) {
        let mut modes = LockMode::ALL.into_iter().rev().filter(|mode| *mode >= wait.mode);
        if let Some(named) = modes.find_map(|mode| locks.take(&LockInfo { mode, is_granted: true, ..wait })) {
            locks.remove(&wait);
            locks.insert(LockInfo { is_granted: false, ..named });
        }
    }
    locks
}
