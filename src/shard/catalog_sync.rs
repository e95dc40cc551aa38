//! Brings a core's catalog up to date when it may have missed a schema change.
//!
//! The node that commits a change pushes the new catalog to every node that answers. A node that was paused or cut off learns of it
//! in one of three ways: with its next epoch, from a tablet that rejects its plan, or by asking when a name does not resolve.

use super::{ReadView, Request, Response, Shard, tablet::Tablet};
use crate::{
    base::time::Timestamp,
    catalog,
    error::{Error, Result},
};
use std::time::Duration;

/// How long a statement waits for the current catalog before it goes on with the one it has. Rows are served without the system
/// tablet, and tablets reject an outdated plan in any case.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(2);

impl Tablet {
    /// The version of the stored catalog, once a change that is being committed is decided. 0 if none is stored.
    pub(super) async fn stored_catalog_version(&self) -> Result<u64> {
        let key = catalog::header_key();
        let header = self.transactions.get(&ReadView::at(Timestamp::MAX), &key).await;
        match header.map_err(|failure| self.error(failure))? {
            Some(header) => catalog::from_rows([(key, header)]).map(|stored| stored.version()),
            None => Ok(0),
        }
    }
}

/// Makes this core's catalog at least as new as every change that was acknowledged before the call. The catalog itself travels only
/// if it has changed.
pub async fn refresh_catalog(shard: &Shard) -> Result<()> {
    if shard.nodes().is_none() {
        return Ok(());
    }
    let known = shard.catalog();
    match shard.call(catalog::system_tablet(&known), Request::CatalogVersion).await? {
        Response::CatalogVersion(stored) if stored <= shard.catalog().version() && !known.is_first() => Ok(()),
        Response::CatalogVersion(_) => shard.fetch_catalog().await,
        _ => Err(Error::internal("a request for the catalog version was answered with something else")),
    }
}

/// The same, as far as the system tablet answers in time.
pub async fn try_refresh_catalog(shard: &Shard) {
    if let Some(Err(error)) = shard.env().timeout(REFRESH_WAIT_MAX, refresh_catalog(shard)).await {
        tracing::debug!(%error, "the catalog could not be refreshed");
    }
}
