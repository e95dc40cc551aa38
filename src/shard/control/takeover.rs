//! Leader takeover: what an elected replica waits for before it serves.
//!
//! It needs a timestamp above every snapshot that its predecessors served, and the current catalog. It gets both from the system
//! tablet or, if that does not reply, from the other replicas (`tablet/raft/hearsay.rs`). After a planned change it first fetches the
//! open transactions (`handover.rs`).

use super::{
    catalog_sync::CatalogSync,
    epochs::{Epochs, OVERDUE},
    handover::Handovers,
};
use crate::{
    base::ids::TabletId,
    catalog,
    error::Result,
    tablet::{TabletSet, raft::Tables},
};
use futures_lite::future;
use std::{rc::Rc, time::Duration};

/// How long an elected replica waits for the current catalog before it serves without.
const FETCH_MAX: Duration = Duration::from_millis(200);
/// The same for further attempts, while it serves and admits no new writer. On a slow machine no short attempt might succeed.
const LATE_FETCH_MAX: Duration = Duration::from_secs(5);
/// The shortest interval between two background fetches of the catalog.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// Prepares the replicas of one core for leadership.
pub(super) struct Takeover {
    tablets: TabletSet,
    epochs: Rc<Epochs>,
    catalogs: CatalogSync,
    handovers: Rc<Handovers>,
}

impl Takeover {
    pub fn new(tablets: TabletSet, epochs: Rc<Epochs>, catalogs: CatalogSync, handovers: Rc<Handovers>) -> Takeover {
        Takeover { tablets, epochs, catalogs, handovers }
    }

    /// Makes every elected replica of the core wait for [`Takeover::prepare`].
    pub fn register(self: &Rc<Self>) {
        let Some(replicas) = self.tablets.raft() else { return };
        let takeover = Rc::downgrade(self);
        replicas.before_leading(Rc::new(move |tablet| {
            let takeover = takeover.upgrade();
            Box::pin(async move {
                let Some(takeover) = takeover else { return Ok(Tables::Known) };
                takeover.prepare(tablet).await
            })
        }));
    }

    pub fn is_system(&self, tablet: TabletId) -> bool {
        tablet == catalog::system_tablet(&self.tablets.catalog())
    }

    async fn prepare(&self, tablet: TabletId) -> Result<Tables> {
        self.handovers.inherit(tablet).await;
        // The system tablet is the oracle, and has no tables.
        if self.is_system(tablet) {
            return Ok(Tables::Known);
        }
        let env = self.tablets.env();
        let by_system = async {
            self.epochs.catch_up().await?;
            // This node may have missed a schema change, but an undecided one may be waiting for this very tablet.
            let is_serving = self.tablets.peek(tablet).is_some();
            let limit = if is_serving { LATE_FETCH_MAX } else { FETCH_MAX };
            match env.timeout(limit, self.catalogs.refresh()).await {
                Some(fetched) => fetched.map(|()| Tables::Known),
                None => Ok(Tables::Changing),
            }
        };
        let by_replicas = || {
            self.tablets.raft().filter(|replicas| replicas.is_informed(tablet))?;
            tracing::info!(%tablet, "leads by what its replicas know: the system tablet does not answer");
            Some(Tables::Known)
        };
        let overdue = async {
            loop {
                env.sleep(OVERDUE).await;
                if let Some(tables) = by_replicas() {
                    return Ok(tables);
                }
            }
        };
        future::or(by_system, overdue).await.or_else(|error| by_replicas().ok_or(error))
    }

    /// Precedes the confirmation of a table lock, so that no later leader of the tablet trusts an older catalog.
    pub async fn record_table_lock(&self, tablet: TabletId) -> Result<()> {
        if let Some(replicas) = self.tablets.raft().filter(|_| !self.is_system(tablet)) {
            self.epochs.catch_up().await?;
            replicas.hearsay().note_fence(self.tablets.clock().now());
        }
        Ok(())
    }

    /// Keeps the core ready to lead without the system tablet.
    pub async fn stay_informed(self: Rc<Self>) {
        let Some(replicas) = self.tablets.raft() else { return };
        loop {
            let epoch = async { self.epochs.catch_up().await.ok().map(|()| self.tablets.clock().now()) };
            replicas.hearsay().renew(epoch, async { self.catalogs.fetch().await.is_ok() }).await;
            self.tablets.env().sleep(RENEW_EVERY).await;
        }
    }
}
