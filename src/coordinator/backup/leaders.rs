//! Keeps a failover of a leader-follower tablet from tearing a backup, or from losing rows that a restore has written.

use crate::{
    base::{ids::TabletId, time::Timestamp},
    cluster::{Mode, Topology},
    error::Result,
    rpc::{Router, calls},
    txn::ReadView,
};

pub(super) use crate::kv::followers::await_followers;

pub(super) fn has_followers(topology: &Topology, tablet: TabletId) -> bool {
    topology.pool_of(tablet).mode == Mode::Leader
}

/// A tablet whose followers have all that a snapshot sees.
pub(super) struct Replicated {
    pub tablet: TabletId,
    epoch: u64,
    newest_commit: Timestamp,
}

impl Replicated {
    pub async fn up_to(router: &Router, tablet: TabletId, snapshot: Timestamp) -> Result<Replicated> {
        let topology = router.topology();
        let epoch = topology.tablets.get(&tablet).and_then(|it| it.leadership.as_ref()).map_or(0, |it| it.epoch);
        // After this read the leader begins no commit that the snapshot would see.
        router.call(tablet, calls::GetMany { view: ReadView::at(snapshot), keys: Vec::new() }).await?;
        await_followers(router, tablet).await?;
        let newest_commit = router.call(tablet, calls::GetNewestCommit).await?;
        await_followers(router, tablet).await?;
        Ok(Replicated { tablet, epoch, newest_commit })
    }

    /// Whether a leader without some of those commits was appointed since.
    pub fn has_lost_commits(&self, topology: &Topology) -> bool {
        let leadership = topology.tablets.get(&self.tablet).and_then(|it| it.leadership.as_ref());
        leadership.is_some_and(|it| it.bases_after(self.epoch).any(|base| base.newest < self.newest_commit))
    }
}
