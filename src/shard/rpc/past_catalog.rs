//! Reads the stored catalog as it was at a snapshot.

use crate::{
    base::{key, sqlstate::SqlState, time::Timestamp},
    catalog::{self, SYSTEM_PREFIX},
    error::{Error, Result},
    rpc::{Router, calls},
    txn::ReadView,
};

/// The rows of the catalog at a snapshot, which the caller keeps open.
pub async fn catalog_rows(router: &Router, snapshot: Timestamp) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let (system, view) = (catalog::system_tablet(&router.catalog()), ReadView::at(snapshot));
    let (mut rows, mut start) = (Vec::new(), SYSTEM_PREFIX.to_vec());
    loop {
        let scan = calls::ScanRange { view, start, end: key::prefix_end(&SYSTEM_PREFIX), limit: u32::MAX, owned: None };
        let page = router.call(system, scan).await?;
        let Some((last, _)) = page.last() else { break };
        start = key::successor(last);
        rows.extend(page);
    }
    if rows.is_empty() {
        return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the cluster has not stored its catalog yet"));
    }
    Ok(rows)
}
