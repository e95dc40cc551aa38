//! Everything that one core stores: its log, its own LSM tree, and its tablets.

use super::{
    Clock, Replication, Tablet,
    handle::client_error,
    leader::Appointee,
    multi::{BindRules, IndexKey, Multi},
    raft::{self, Replicas, Turn},
    recovery,
    scrub::Scrub,
    transfers::Transfers,
};
use crate::{
    base::{
        ids::{ShardId, StorageId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Catalog,
    env::Env,
    error::{Error, Result},
    storage::{
        log::{self, Log},
        lsm::{self, Reached},
    },
    txn::{self, Common, Failure, Sequencer, Transactions},
};
use std::{cell::RefCell, collections::BTreeSet, rc::Rc, sync::Arc};

/// The settings of a [`TabletSet`].
pub struct Options {
    pub core: ShardId,
    /// Shared by all cores of the node.
    pub sequencer: Arc<Sequencer>,
    pub log: log::Options,
    pub lsm: lsm::Options,
    pub transactions: txn::Options,
    /// `None` makes the core's own tree a local tablet.
    pub raft: Option<raft::Options>,
    /// The catalog until a stored one is installed.
    pub catalog: Arc<Catalog>,
    /// How multi-leader replicas derive index entries.
    pub index_key: IndexKey,
    /// Binds the CHECK constraints and generated columns of a multi-leader table.
    pub bind_rules: BindRules,
}

/// The tablets of one core. Cheap to clone.
#[derive(Clone)]
pub struct TabletSet(Rc<Inner>);

struct Inner {
    core: ShardId,
    env: Env,
    clock: Clock,
    log: Log,
    /// Over the core's own tree. It shares the catalog and the snapshots with every tablet.
    own: Transactions,
    modes: Vec<Replication>,
    multi: Multi,
    scrub: Scrub,
    /// Those of a single node. In a cluster the replicas have them.
    transfers: Transfers,
    /// Storages of temporary tables that no session has any more.
    unused_storages: RefCell<BTreeSet<StorageId>>,
    dropped: RefCell<super::gc::Dropped>,
}

impl TabletSet {
    /// Opens the log and the trees, and replays the log. In-doubt transactions stay undecided.
    pub async fn open(env: Env, options: Options) -> Result<TabletSet> {
        let Options { core, sequencer, log, lsm, transactions, raft, catalog, index_key, bind_rules } = options;
        let broken = transactions.broken;
        let clock = Clock { sequencer: sequencer.clone(), env: env.clone() };
        let common = Common::new(env.clone(), core, transactions, sequencer, catalog);
        let (log, own, recovered) = recovery::read(&common, log, lsm, raft.as_ref()).await?;
        let modes = Replication::recover(common, raft, log.clone(), own.clone(), recovered).await?;
        let storage = modes.first().cloned().ok_or_else(|| Error::internal("a core has no replication mode"))?;
        let multi = Multi::new(storage, clock.sequencer.clone(), index_key, bind_rules, broken);
        let (scrub, transfers, unused_storages, dropped) = Default::default();
        Ok(TabletSet(Rc::new(Inner {
            core,
            env,
            clock,
            log,
            own,
            modes,
            multi,
            scrub,
            transfers,
            unused_storages,
            dropped,
        })))
    }

    /// Lets garbage collection take the rows of these temporary storages.
    pub fn set_unused_storages(&self, storages: BTreeSet<StorageId>) {
        self.0.unused_storages.replace(storages);
    }

    pub(super) fn dropped(&self) -> &RefCell<super::gc::Dropped> {
        &self.0.dropped
    }

    pub(super) fn is_unused(&self, storage: StorageId) -> bool {
        self.0.unused_storages.borrow().contains(&storage)
    }

    /// Closes the trees and the log. The next start rolls back what is still open.
    pub async fn close(&self) -> Result<()> {
        self.0.multi.close();
        for mode in &self.0.modes {
            mode.close().await?;
        }
        let own = self.0.own.lsm();
        own.close().await?;
        self.0.log.close().await?;
        recovery::note(own, Reached { extent: own.extent(), log: self.0.log.end() }).await
    }

    /// The tablet, if this core serves it now.
    #[inline]
    pub fn get(&self, id: TabletId) -> Option<Tablet> {
        self.0
            .modes
            .iter()
            .find_map(|mode| Some(Tablet { id, transactions: mode.transactions(id)?, replication: mode.clone() }))
    }

    /// The same, or 57P03 with the leader's address as far as it is known.
    pub fn require(&self, id: TabletId) -> Result<Tablet> {
        self.get(id).ok_or_else(|| match self.raft() {
            Some(replicas) => replicas.led_elsewhere(id),
            None => Error::new(SqlState::CANNOT_CONNECT_NOW, format!("this core does not serve tablet {id}")),
        })
    }

    /// All tablets that this core serves now. Unlike [`TabletSet::get`], this does not count as using them.
    pub fn led(&self) -> Vec<Tablet> {
        let of_mode = |mode: &Replication| {
            let replication = mode.clone();
            mode.led().into_iter().map(move |(id, transactions)| Tablet {
                id,
                transactions,
                replication: replication.clone(),
            })
        };
        self.0.modes.iter().flat_map(of_mode).collect()
    }

    /// The tablet that the core's own tree serves, if it serves one.
    pub fn local_id(&self) -> Option<TabletId> {
        self.0.modes.iter().find_map(|mode| if let Replication::Local(local) = mode { Some(local.id) } else { None })
    }

    /// The core's Raft replicas, if it can have any.
    pub fn raft(&self) -> Option<&Replicas> {
        self.0.modes.iter().find_map(|mode| if let Replication::Raft(replicas) = mode { Some(replicas) } else { None })
    }

    /// See [`Appointee::pin_snapshot`].
    pub fn pin_follower(&self, id: TabletId) -> Option<Timestamp> {
        Appointee::of(self.raft()?, id)?.pin_snapshot()
    }

    /// The transactions of a tablet that is served here, without counting that as a use of the tablet.
    pub fn peek(&self, id: TabletId) -> Option<Transactions> {
        self.0.modes.iter().find_map(|mode| mode.peek(id))
    }

    /// The tablets that a periodic job should visit now: all active ones, and the quiescent ones in turn.
    pub fn due(&self, turn: &mut Turn) -> Vec<TabletId> {
        let replicas = self.raft().map(|replicas| replicas.due(turn)).unwrap_or_default();
        replicas.iter().map(|replica| replica.tablet).chain(self.local_id()).collect()
    }

    /// Delays a bulk transfer of so many bytes to keep within the transfer rate. Within a single node there is no limit.
    pub async fn pace_transfer(&self, bytes: usize) {
        if let Some(replicas) = self.raft() {
            replicas.pace(bytes).await;
        }
    }

    /// The copies that the core makes for jobs.
    pub fn transfers(&self) -> &Transfers {
        self.raft().map_or(&self.0.transfers, Replicas::transfers)
    }

    /// The core's replicas of multi-leader tablets.
    pub fn multi(&self) -> &Multi {
        &self.0.multi
    }

    pub(super) fn scrub_state(&self) -> &Scrub {
        &self.0.scrub
    }

    pub(super) fn modes(&self) -> &[Replication] {
        &self.0.modes
    }

    /// The core's number.
    pub fn core(&self) -> ShardId {
        self.0.core
    }

    /// The core's environment.
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// The node's clock for transactions.
    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// The log that all tablets of the core share.
    pub fn log(&self) -> &Log {
        &self.0.log
    }

    /// The transactions of the core's own tree.
    pub fn own(&self) -> &Transactions {
        &self.0.own
    }

    /// The newest catalog that this core knows.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.own.catalog()
    }

    /// Converts a failure of the transaction layer to the error that clients see.
    pub fn error(&self, failure: Failure) -> Error {
        client_error(&self.0.own, failure)
    }
}
