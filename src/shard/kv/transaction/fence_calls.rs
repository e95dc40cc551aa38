//! The calls that take, confirm and release a table lock on its tablets. `control/fences.rs` is the other side.
//!
//! Each step takes one call for each core that leads some of the tablets, and a table without writers is locked in one step.

use super::{Fencing, all, by_core::Groups};
use crate::{
    base::{
        boxed::boxed,
        ids::{TableId, TabletId, TransactionId},
        sqlstate::SqlState,
    },
    cluster::Mode,
    error::{Error, Result},
    rpc::{
        Router,
        calls::{self, Undrained},
    },
    txn::Expected,
};
use std::{collections::BTreeSet, time::Duration};

/// How long the first attempt at a lock that yields keeps new writers waiting.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest such pause, unless the request has already waited four times as long.
const LONG_PAUSE: Duration = Duration::from_secs(8);

/// The pause after one that the open writers have outlasted by `overrun`, when the request has waited for `elapsed`.
///
/// Writers that always overlap end only within a pause as long as their transactions. Doubling alone would find that length too
/// late for a caller with a timeout, since each attempt first waits for a whole transaction.
fn next_pause(last: Duration, overrun: Duration, elapsed: Duration) -> Duration {
    let needed = if overrun <= LONG_PAUSE { last + overrun } else { last };
    needed.saturating_mul(2).min(LONG_PAUSE.max(elapsed / 4))
}

/// A transaction's request for the lock of a table.
pub(super) struct FenceRequest<'a> {
    pub router: &'a Router,
    pub transaction: TransactionId,
    pub table: TableId,
    pub fencing: Fencing,
    /// `Open` for an upgrade.
    pub expected: Expected,
    /// In ascending order.
    pub tablets: &'a [TabletId],
}

impl FenceRequest<'_> {
    /// Returns when all tablets have the lock and no other writer is left. After an error the caller unlocks the table.
    pub async fn take(&self) -> Result<()> {
        if !self.fencing.yields {
            return boxed(self.attempt(None)).await.map(drop);
        }
        let FenceRequest { router, transaction, table, tablets, .. } = *self;
        let request = || calls::AwaitWriters { table, transaction, spares_key_share: self.fencing.spares_key_share };
        let (began, mut last_pause) = (router.env().now(), None);
        loop {
            let released = router.env().now();
            all(tablets.iter().map(|&tablet| router.call(tablet, request())).collect()).await?;
            let [overrun, elapsed] = [released, began].map(|since| router.env().now().saturating_sub(since));
            let pause = last_pause.map_or(FIRST_PAUSE, |last| next_pause(last, overrun, elapsed));
            if boxed(self.attempt(Some(pause))).await? {
                return Ok(());
            }
            release(router, transaction, tablets, Some(table)).await?;
            last_pause = Some(pause);
        }
    }

    /// False if open writers have outlasted `patience`.
    async fn attempt(&self, patience: Option<Duration>) -> Result<bool> {
        let (router, replies) = (self.router, self.fence().await?);
        // A drain also makes the commits of a leader-follower tablet survive a failover.
        let is_asynchronous = |tablet: &TabletId| router.topology().pool_of(*tablet).mode == Mode::Leader;
        if replies.iter().all(Option::is_none) && !self.tablets.iter().any(is_asynchronous) {
            return Ok(true);
        }
        let mut holders: BTreeSet<TransactionId> = replies.into_iter().flatten().flatten().collect();
        while !holders.is_empty() {
            if self.fencing.no_wait {
                return Err(lock_timeout());
            }
            self.admit_writers(&holders).await?;
            let drained = match patience {
                Some(patience) => router.env().timeout(patience, self.drain()).await,
                None => Some(self.drain().await),
            };
            if drained.transpose()?.is_none() {
                return Ok(false);
            }
            // A holder that has released the table by rolling back to a savepoint is still open, and must not come back.
            self.admit_writers(&BTreeSet::new()).await?;
            // One that has come back already must finish. Kept out of its other tablets, it would deadlock with the drain.
            let again = FenceRequest { expected: Expected::Open, ..*self };
            holders = again.fence().await?.into_iter().flatten().flatten().collect();
        }
        // Each holder has left the core where it was found by now. It may have gone on to others before, and is perhaps still
        // committing there.
        self.drain().await.map(|()| true)
    }

    /// Keeps new writers out of all tablets.
    async fn fence(&self) -> Result<Vec<Undrained>> {
        let (mut groups, mut replies) = (Groups::split(self.router, self.tablets), Vec::new());
        // The first tablet decides who comes first, so that no two have half of them each.
        groups.sort_unstable();
        let (first, others) = groups.split_at(1);
        for some in [first, others] {
            replies
                .extend(all(some.iter().map(|group| self.fence_group(group)).collect()).await?.into_iter().flatten());
        }
        Ok(replies)
    }

    async fn fence_group(&self, group: &[TabletId]) -> Result<Vec<Undrained>> {
        let mut fenced = self.fence_at(group[0], &group[1..]).await?;
        let left = group.iter().filter(|tablet| fenced.iter().all(|(done, _)| done != *tablet));
        let calls: Vec<_> = left.map(|&tablet| self.fence_at(tablet, &[])).collect();
        fenced.extend(all(calls).await?.into_iter().flatten());
        Ok(fenced.into_iter().map(|(_, writers)| writers).collect())
    }

    async fn fence_at(&self, tablet: TabletId, others: &[TabletId]) -> Result<Vec<(TabletId, Undrained)>> {
        let FenceRequest { router, transaction, table, expected, .. } = *self;
        let Fencing { is_shared, spares_key_share, .. } = self.fencing;
        let others = others.to_vec();
        router
            .call(tablet, calls::FenceTablets { table, transaction, others, is_shared, spares_key_share, expected })
            .await
    }

    /// Waits until nobody else writes to the table. Fails if the lock is not held on some tablet.
    async fn drain(&self) -> Result<()> {
        let FenceRequest { router, transaction, table, tablets, .. } = *self;
        let request = || calls::DrainWriters { table, transaction };
        all(tablets.iter().map(|&tablet| router.call(tablet, request())).collect()).await.map(drop)
    }

    /// Sets which transactions may write to the table in spite of the lock.
    async fn admit_writers(&self, holders: &BTreeSet<TransactionId>) -> Result<()> {
        let FenceRequest { router, transaction, table, tablets, .. } = *self;
        let request = || calls::AdmitWriters { table, transaction, holders: holders.iter().copied().collect() };
        all(tablets.iter().map(|&tablet| router.call(tablet, request())).collect()).await.map(drop)
    }
}

/// Fails unless the current leaders of these tablets have the locks of all these tables.
pub(super) async fn confirm(
    router: &Router,
    transaction: TransactionId,
    tables: &[TableId],
    tablets: &[TabletId],
) -> Result<()> {
    let call = move |tablet, others| {
        router.call(tablet, calls::ConfirmFences { tables: tables.to_vec(), transaction, others })
    };
    let confirm_group = |group: Vec<TabletId>| async move {
        let done = call(group[0], group[1..].to_vec()).await?;
        all(group.iter().filter(|it| !done.contains(it)).map(|&tablet| call(tablet, Vec::new())).collect()).await
    };
    all(Groups::split(router, tablets).into_iter().map(confirm_group).collect()).await.map(drop)
}

/// Releases the lock of one table or of all, and withdraws the requests for them.
pub(super) async fn release(
    router: &Router,
    transaction: TransactionId,
    tablets: &[TabletId],
    only: Option<TableId>,
) -> Result<()> {
    let alone = move |tablet| router.call(tablet, calls::UnlockTable { transaction, only });
    let release_group = |group: Vec<TabletId>| async move {
        let (first, others) = (group[0], &group[1..]);
        if others.is_empty() {
            return alone(first).await;
        }
        let done = router.call(first, calls::UnfenceTablets { transaction, only, others: others.to_vec() }).await;
        // After a failure the first tablet may be the only one without a leader.
        let left = others.iter().filter(|tablet| !done.as_ref().is_ok_and(|done| done.contains(tablet)));
        all(left.map(|&tablet| alone(tablet)).collect()).await?;
        done.map(drop)
    };
    all(Groups::split(router, tablets).into_iter().map(release_group).collect()).await.map(drop)
}

pub(super) fn lock_timeout() -> Error {
    Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}
