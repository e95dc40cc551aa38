//! Fills the GIN indexes that were recorded without entries, once the cluster has the feature `inverted_indexes`.
//!
//! The leader of the system tablet runs REINDEX CONCURRENTLY for one index after the other (`ddl/concurrent.rs`). The state of the
//! index is the whole state of the job, so a restart or another leader carries on.

use super::{state::shared::Core, time_zones::execute};
use crate::{
    base::{boxed::boxed, features::Feature},
    catalog::{key_text::name_path, system_tablet},
    sql::names::quote,
};
use std::{
    rc::{Rc, Weak},
    time::Duration,
};

const POLL: Duration = Duration::from_secs(1);
/// The pause after a failure doubles up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs until the core stops.
pub(super) async fn run(core: Weak<Core>) {
    let (mut filled_at, mut pause) = (None, POLL);
    while let Some(core) = core.upgrade().filter(|core| !core.stopping.get()) {
        let (shard, version) = (&core.shard, core.shard.catalog().version());
        if filled_at != Some(version)
            && shard.router().is_enabled(Feature::InvertedIndexes)
            && shard.tablets().peek(system_tablet(&shard.catalog())).is_some()
        {
            (filled_at, pause) = match fill_all(&core).await {
                true => (Some(version), POLL),
                false => (None, (2 * pause).min(RETRY_PAUSE_MAX)),
            };
        }
        let env = shard.env().clone();
        drop(core);
        env.sleep(pause).await;
    }
}

/// False if an index may have to be tried again.
async fn fill_all(core: &Rc<Core>) -> bool {
    let (catalog, mut is_complete) = (core.shard.catalog(), true);
    let indexes = catalog.tables_to_back_up().flat_map(|table| table.indexes.iter().map(|index| (table.id, index)));
    for (table, index) in Vec::from_iter(indexes.filter(|(_, index)| index.awaits_entries())) {
        let (Some([database, schema, _]), name) = (name_path(&catalog, table.0), &index.name) else { continue };
        let statement = format!("REINDEX INDEX CONCURRENTLY {}.{}", quote(schema), quote(name));
        match boxed(execute(core, database.to_owned(), &statement, index)).await {
            Ok(()) => tracing::info!("GIN index \"{name}\" has got its entries"),
            Err(_) if core.stopping.get() => return false,
            Err(error) => {
                tracing::warn!(%error, "GIN index \"{name}\" could not be filled");
                is_complete = false;
            }
        }
    }
    is_complete
}
