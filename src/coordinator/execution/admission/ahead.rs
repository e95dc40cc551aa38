//! Admits statements that run ahead of their turn, or without a state of their own. They use the clock of an admitted statement or
//! need none, and they wait for no plan: one that has no valid plan runs in its turn.

use super::{
    Admitted,
    conditions::{has_no_obstacle, has_unsealed, is_ready, is_settled},
    hold::try_hold_ahead,
};
use crate::{
    catalog::Catalog,
    coordinator::{execution::plan::CachedPlan, state::connection::Connection},
    kv::reads,
};
use std::sync::Arc;

/// Whether the next statements of a session may run together, whatever they are.
#[inline]
pub fn may_run_ahead(connection: &Connection) -> bool {
    connection.has_shortcuts()
        && connection.transaction.as_ref().is_none_or(|open| !open.failed)
        // Tablets know only committed tables.
        && connection.catalog_change().is_none()
}

/// The same for statements that read.
#[inline]
pub fn may_read_ahead(connection: &Connection) -> bool {
    may_run_ahead(connection) && has_batch_reads(connection)
}

/// Whether leaders serve the session's reads, and take them in batches.
#[inline]
fn has_batch_reads(connection: &Connection) -> bool {
    connection.settings.consistency().max_staleness.is_none() && reads::is_available(connection.core.shard.kv())
}

/// What [`admit`](super::admit) would give for a statement that shares the clock of the running one, if that takes no wait.
pub fn admit_ahead(connection: &mut Connection, plan: &CachedPlan) -> Option<Admitted> {
    if has_unsealed(connection) {
        return None;
    }
    let statement =
        plan.cached(connection).filter(|it| has_no_obstacle(connection, it) && try_hold_ahead(connection, it))?;
    connection.note_plan(&statement);
    Some(Admitted(statement))
}

/// Awaits the reads of a batch, but gives up before the tablets of later statements use up the time of the first.
pub async fn within_time<T: Default>(connection: &Connection, reading: impl Future<Output = T>) -> T {
    match connection.time_left() {
        Some(left) => connection.core.shard.env().timeout(left / 4, reading).await.unwrap_or_default(),
        None => reading.await,
    }
}

/// The admission of reads that make up whole transactions, none of which is opened.
pub struct ReadPermit {
    catalog: Arc<Catalog>,
}

impl ReadPermit {
    /// `None` if the session's next statement has to go through [`admit`](super::admit), or its commit would have work.
    #[inline]
    pub fn of(connection: &Connection) -> Option<ReadPermit> {
        let shard = &connection.core.shard;
        let catalog = shard.catalog();
        let is_admitted = connection.transaction.is_none()
            && is_settled(connection, catalog.version())
            && !shard.control().has_missed_catalog();
        let has_nothing_to_end = || connection.has_only_rows_pending() && !connection.granted.is_pending();
        (is_admitted && has_batch_reads(connection) && has_nothing_to_end()).then_some(ReadPermit { catalog })
    }

    /// The catalog of all its plans.
    #[inline]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Whether the newest plan is current, and the session may run it. It must be a plain read by key, which is always ready.
    #[inline]
    pub fn admits(&self, connection: &Connection, plan: &CachedPlan) -> bool {
        debug_assert!(is_ready(connection, &plan.last()));
        plan.is_valid_at(connection, self.catalog.version())
    }
}
