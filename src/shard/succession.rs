//! What a replica that was elected waits for before it serves: a time after all that its predecessors have served, and the catalog
//! as it is. It has both from the system tablet, or, if that does not answer, from the other replicas (`replicas/hearsay.rs`).

use super::{Shard, oracle::OVERDUE, replicas::Tables};
use crate::{base::ids::TabletId, catalog, error::Result};
use futures_lite::future;
use std::time::Duration;

/// How long a replica that was elected waits for the catalog as it is now before it serves without.
const FETCH_MAX: Duration = Duration::from_millis(200);
/// How often a core asks for the catalog at most, unless somebody waits for it.
const RENEW_EVERY: Duration = Duration::from_secs(1);

impl Shard {
    /// See the module.
    pub(super) async fn before_leading(&self, tablet: TabletId) -> Result<Tables> {
        // It says itself what time it is, and has no tables.
        if tablet == catalog::system_tablet(&self.catalog()) {
            return Ok(Tables::Known);
        }
        let by_system = async {
            self.catch_up().await?;
            // Changes of tables may have passed this node by. But one that is not decided yet may be waiting for this very tablet.
            match self.env().timeout(FETCH_MAX, self.fetch_catalog()).await {
                Some(fetched) => fetched.map(|()| Tables::Known),
                None => Ok(Tables::Changing),
            }
        };
        let by_hearsay = || {
            self.replicas().filter(|replicas| replicas.is_informed(tablet))?;
            tracing::info!(%tablet, "leads by what its replicas know: the system partition does not answer");
            Some(Tables::Known)
        };
        let overdue = async {
            loop {
                self.env().sleep(OVERDUE).await;
                if let Some(tables) = by_hearsay() {
                    return Ok(tables);
                }
            }
        };
        future::or(by_system, overdue).await.or_else(|error| by_hearsay().ok_or(error))
    }

    /// Before this core vouches for a fence on a tablet: who leads it later must not trust an older catalog.
    pub(super) async fn tell_of_fence(&self, tablet: TabletId) -> Result<()> {
        if let Some(replicas) = self.replicas().filter(|_| tablet != catalog::system_tablet(&self.catalog())) {
            self.catch_up().await?;
            replicas.hearsay().note_fence(self.sequencer().now());
        }
        Ok(())
    }

    /// Keeps the core ready to lead without the system tablet, for as long as it is there.
    pub(super) async fn stay_informed(self) {
        let Some(replicas) = self.replicas() else { return };
        loop {
            let epoch = async { self.catch_up().await.ok().map(|()| self.sequencer().now()) };
            replicas.hearsay().renew(epoch, async { self.fetch_catalog().await.is_ok() }).await;
            self.env().sleep(RENEW_EVERY).await;
        }
    }
}
