//! Tells the other cores how many rows were written on this one, for the planner and automatic ANALYZE.

use super::Shard;
use crate::{
    base::{
        ids::{Seat, ShardId, StorageId},
        join::join_all,
    },
    catalog::TableStatistics,
    cluster::proto::{Proto, RowCounts, StorageRowCounts},
    rpc::calls,
    txn::Counts,
};

/// Up to so many rows, a cluster plans a table by its statistics alone. Without statistics the limit is the size that the planner
/// assumes anyway. So small tables cause no messages, and their plans do not depend on when counts arrive.
pub fn small_rows_max(statistics: Option<&TableStatistics>) -> f64 {
    if statistics.is_some() { 1000.0 } else { 10_000.0 }
}

/// The cores that exchange counts.
pub fn seats(shard: &Shard) -> Vec<Seat> {
    let router = shard.router();
    let mut seats = Vec::from_iter(router.cores().map(|core| Seat { node: router.node(), core }));
    if router.has_other_nodes() {
        for (&node, member) in &router.topology().members {
            if node != router.node() && !shard.control().misses(node) {
                seats.extend((0..member.cores).map(|core| Seat { node, core: ShardId(core) }));
            }
        }
    }
    seats
}

/// Sends what was written since the last report.
pub async fn report(shard: &Shard) {
    let (router, catalog, seats) = (shard.router(), shard.catalog(), seats(shard));
    // All cores together hold back less than half of a small table.
    let matters = |storage: StorageId, counts: Counts| {
        let statistics = catalog.table_of_storage(storage).and_then(|table| catalog.statistics(table));
        let small = small_rows_max(statistics.map(|it| &**it));
        let is_large = statistics.is_some_and(|it| it.rows > small);
        let rows = if is_large { counts.all() } else { counts.inserted.abs_diff(counts.deleted) };
        rows as f64 >= small / (2 * seats.len()) as f64
    };
    let is_single = shard.tablets().local_id().is_some();
    let taken =
        shard.transactions().changed().take_for_planner(|storage, counts| is_single || matters(storage, counts));
    if taken.is_empty() {
        return;
    }
    let storages = taken.into_iter().map(|(storage, Counts { inserted, updated, deleted })| StorageRowCounts {
        storage: storage.0,
        inserted,
        updated,
        deleted,
    });
    let counts = Proto(RowCounts { storages: storages.collect() });
    let sending =
        seats.iter().map(|seat| Box::pin(router.call_seat(*seat, calls::AddRowCounts { counts: counts.clone() })));
    for error in join_all(sending.collect()).await.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, "a core did not hear how many rows were written");
    }
}
