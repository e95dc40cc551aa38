//! Reads of leader-follower tables on this node's followers, within what a session token allows.
//!
//! A tablet's commits have ascending timestamps, so one timestamp says how far a follower has come. A follower is read at its own
//! latest commit, and only if that covers the session's position. What a session has done at the leader is not tracked call by
//! call: its position is marked instead, and the leader is asked for its latest commit before a follower is read again.

use super::Kv;
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, TabletId},
        join::try_join_all,
        position::Intervals,
        session::SessionToken,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Keyspace, ReplicationMode},
    error::{Error, Result},
    rpc::{Router, calls},
    txn::{ReadView, Span, Wanted},
};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};

/// How long a node waits to hear of an epoch that a session knows.
const EPOCH_WAIT: Duration = Duration::from_secs(2);

/// Where one statement or request reads each tablet. All its reads of a follower share one snapshot.
#[derive(Default)]
pub struct FollowerReads(RefCell<BTreeMap<TabletId, Option<(TabletId, Timestamp)>>>);

/// Routes the reads of a session.
#[derive(Clone, Copy)]
pub struct FollowerRoutes<'a> {
    pub kv: &'a Kv,
    pub reads: &'a FollowerReads,
    pub session: &'a RefCell<SessionToken>,
}

impl FollowerRoutes<'_> {
    /// The address and the view for a read: those of this node's follower if it may serve the session, else the given ones.
    pub async fn route(self, tablet: TabletId, view: ReadView) -> Result<(TabletId, ReadView)> {
        let known = self.reads.0.borrow().get(&tablet).copied();
        let follower = match known {
            Some(follower) => follower,
            None => {
                let chosen = boxed(choose(self.kv, self.session, tablet)).await?;
                *self.reads.0.borrow_mut().entry(tablet).or_insert(chosen)
            }
        };
        Ok(follower.map_or((tablet, view), |(follower, snapshot)| {
            (follower, ReadView { schema: view.schema, ..ReadView::at(snapshot) })
        }))
    }
}

async fn choose(kv: &Kv, session: &RefCell<SessionToken>, tablet: TabletId) -> Result<Option<(TabletId, Timestamp)>> {
    let (router, topology) = (kv.router(), kv.router().topology());
    let Some(state) = topology.leadership(tablet) else {
        return Ok(None);
    };
    let here = topology.places(tablet).find(|it| it.seat.node == router.node() && state.in_sync.contains(&it.id()));
    if let Some(core) = here.map(|place| place.seat.core)
        && let Some(follower) = tablet.follower_on(core)
    {
        if session.borrow().position(tablet).has_used_leader {
            let newest = router.call(tablet, calls::GetNewestCommit).await?;
            session.borrow_mut().resolve_leader_use(tablet, newest);
        }
        let pinned = router.call_core(core, calls::PinFollower { tablet }).await?;
        if let Some(snapshot) = pinned.filter(|snapshot| *snapshot >= session.borrow().position(tablet).commit) {
            session.borrow_mut().note_commit(tablet, snapshot);
            return Ok(Some((follower, snapshot)));
        }
    }
    session.borrow_mut().note_leader_use(tablet);
    Ok(None)
}

/// Whether a table has followers that may lag behind a session.
#[inline]
pub fn has_followers(kv: &Kv, keyspace: &Keyspace) -> bool {
    keyspace.replication.mode == ReplicationMode::Leader && kv.router().has_other_nodes()
}

/// Precedes every use of a table that [has followers](has_followers). Fails with 57P03 if the session knows of a failover that
/// this node does not hear of, since it would then be served by the deposed leader.
pub async fn check_epochs(kv: &Kv, keyspace: &Keyspace, session: &RefCell<SessionToken>) -> Result<()> {
    let router = kv.router();
    for (tablet, _) in keyspace.tablets() {
        let known = || router.topology().leadership(tablet).map_or(0, |state| state.epoch);
        let wanted = session.borrow().position(tablet).epoch;
        let arriving = async {
            while known() < wanted {
                router.topology_changed().await;
            }
        };
        if known() < wanted && router.env().timeout(EPOCH_WAIT, arriving).await.is_none() {
            let message = format!("this node has missed a failover of tablet {tablet} that the session has seen");
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint("Use another node.").with_final());
        }
        session.borrow_mut().note_epoch(tablet, known());
    }
    Ok(())
}

/// Records that a session reads or writes such a table at its leaders.
pub fn note_leader_use(keyspace: &Keyspace, session: &RefCell<SessionToken>) {
    keyspace.tablets().for_each(|(tablet, _)| session.borrow_mut().note_leader_use(tablet));
}

/// Waits until the commits in flight have ended, and all followers in sync have the leader's log. Only a forced failover can then
/// lose any of it.
pub async fn await_followers(router: &Router, tablet: TabletId) -> Result<()> {
    // An empty page of a partition move, whose reply waits for just that.
    let span = Span { keyspace: KeyspaceId::default(), positions: Intervals::default() };
    let wanted = Wanted { span, since: Timestamp::MIN, from: Vec::new(), until: Some(Vec::new()) };
    router.call(tablet, calls::ReadPage { wanted }).await.map(drop)
}

/// Precedes a read that a write to another tablet will rely on: afterwards only a forced failover can change what the snapshot
/// shows of a table that [has followers](has_followers).
pub async fn secure_snapshot(kv: &Kv, keyspace: &Keyspace, snapshot: Timestamp) -> Result<()> {
    let router = kv.router();
    let secure = async |tablet: TabletId| {
        let epoch = || router.topology().leadership(tablet).map(|state| state.epoch);
        loop {
            let before = epoch();
            // After this read the leader begins no commit that the snapshot would see. A successor has to be told again.
            router.call(tablet, calls::GetMany { view: ReadView::at(snapshot), keys: Vec::new() }).await?;
            await_followers(router, tablet).await?;
            if epoch() == before {
                return Ok::<(), Error>(());
            }
        }
    };
    try_join_all(keyspace.tablets().map(|(tablet, _)| Box::pin(secure(tablet))).collect()).await.map(drop)
}
