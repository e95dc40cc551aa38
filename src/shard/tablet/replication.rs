//! The replication modes, and everything that differs between them.
//!
//! | | `Local` | `Raft` |
//! |---|---|---|
//! | Append | to the core's log (`Journal::Own`) | proposed to the group (`Journal::Replicated`) |
//! | Read barrier | none | a round of messages, or a lease |
//! | Recovery | replays the log into the core's tree | rebuilds each group from its records in the log |
//! | Log retention | truncated behind each flush | truncated behind the slowest replica (`raft/keep.rs`) |

use super::{
    local::LocalTablet,
    raft::{self, Recovered, Replicas},
};
use crate::{
    base::{boxed::boxed, ids::TabletId},
    env::Env,
    error::Result,
    storage::{log::Log, lsm::Lsm},
    txn::{Common, Transactions},
};
use std::rc::Rc;

/// One mode's state on a core, shared by the core's tablets of that mode. Cheap to clone.
#[derive(Clone)]
pub enum Replication {
    Local(Rc<LocalTablet>),
    Raft(Replicas),
}

impl Replication {
    /// Starts a core's modes from its replayed log. With Raft, the core's own tree serves no tablet.
    pub(super) async fn recover(
        common: Common,
        options: Option<raft::Options>,
        log: Log,
        own: Transactions,
        recovered: Recovered,
    ) -> Result<Vec<Replication>> {
        Ok(match options {
            None => vec![Replication::Local(Rc::new(LocalTablet::new(&common, log, own)))],
            Some(options) => vec![Replication::Raft(Replicas::open(common, options, log, own, recovered).await?)],
        })
    }

    pub(super) fn env(&self) -> &Env {
        match self {
            Replication::Local(local) => &local.env,
            Replication::Raft(replicas) => replicas.env(),
        }
    }

    pub(super) fn is_replicated(&self) -> bool {
        !matches!(self, Replication::Local(_))
    }

    /// The transactions of a tablet, which append in this mode. `None` unless the tablet is led here.
    #[inline]
    pub(super) fn transactions(&self, tablet: TabletId) -> Option<Transactions> {
        match self {
            Replication::Local(local) => (local.id == tablet).then(|| local.transactions.clone()),
            Replication::Raft(replicas) => replicas.use_transactions(tablet),
        }
    }

    /// The same without waking a quiescent tablet.
    pub(super) fn peek(&self, tablet: TabletId) -> Option<Transactions> {
        match self {
            Replication::Local(_) => self.transactions(tablet),
            Replication::Raft(replicas) => replicas.replica(tablet)?.transactions(),
        }
    }

    /// The tablets that are led here.
    pub(super) fn led(&self) -> Vec<(TabletId, Transactions)> {
        match self {
            Replication::Local(local) => vec![(local.id, local.transactions.clone())],
            Replication::Raft(replicas) => {
                replicas.all().iter().filter_map(|replica| Some((replica.tablet, replica.transactions()?))).collect()
            }
        }
    }

    pub(super) fn term(&self, tablet: TabletId) -> u64 {
        match self {
            Replication::Local(_) => 0,
            Replication::Raft(replicas) => {
                replicas.replica(tablet).and_then(|replica| replica.leads()).map_or(0, |term| term.0)
            }
        }
    }

    pub(super) async fn read_barrier(&self, tablet: TabletId) -> Result<()> {
        match self {
            Replication::Local(_) => Ok(()),
            Replication::Raft(replicas) => boxed(replicas.confirm(tablet)).await,
        }
    }

    pub(super) async fn recheck_lease(&self, tablet: TabletId) -> Result<()> {
        match self {
            Replication::Local(_) => Ok(()),
            Replication::Raft(replicas) => boxed(replicas.confirm_again(tablet)).await,
        }
    }

    /// The mode's LSM trees other than the core's own.
    pub(super) fn trees(&self) -> Vec<Lsm> {
        match self {
            Replication::Local(_) => Vec::new(),
            Replication::Raft(replicas) => replicas.all().iter().filter_map(|replica| replica.lsm()).collect(),
        }
    }

    /// Lets the core's log shrink. Called every tick.
    pub(super) fn limit_log(&self) {
        match self {
            Replication::Local(local) => local.limit_log(),
            // A task of its own does it, because it waits for flushes.
            Replication::Raft(_) => {}
        }
    }

    pub(super) async fn close(&self) -> Result<()> {
        match self {
            Replication::Local(_) => Ok(()),
            Replication::Raft(replicas) => replicas.close().await,
        }
    }
}
