//! What a core tells operators of its tablets.

use super::{Tablet, TabletSet};
use crate::{
    base::{
        ids::{IndexId, PartitionId, TableId},
        key,
        position::Intervals,
        time::Timestamp,
    },
    catalog::{Catalog, Table},
    cluster::proto::{Median, MedianRequest, Proto, ReplicaReport, TabletRows},
    env::Env,
    error::Result,
    storage::lsm::{Direction, View},
    txn::median,
};
use std::ops::Bound;

/// Samples from which the median of a partition is taken.
const MEDIAN_SAMPLES: usize = 256;

impl TabletSet {
    /// The state of every replica on this core.
    pub fn replica_reports(&self) -> Vec<ReplicaReport> {
        let local = self.local_id().map(|tablet| ReplicaReport {
            tablet: tablet.0,
            is_leader: true,
            tombstones: self.own().lsm().statistics().tombstones,
            ..ReplicaReport::default()
        });
        let replicas = self.raft().into_iter().flat_map(|replicas| replicas.all()).map(|replica| {
            let status = replica.group.borrow().status();
            let tree = replica.lsm().map(|lsm| lsm.statistics());
            ReplicaReport {
                tablet: replica.tablet.0,
                is_leader: replica.leads().is_some() && !replica.is_private(),
                term: status.term.0,
                last_index: status.last.index.0,
                // A follower that is read must not show a lag of 0 too early.
                commit_index: if replica.appointment.is_some() { replica.applied() } else { status.commit.0 },
                log_entries: status.last.index.0.saturating_sub(status.base.index.0),
                tombstones: tree.as_ref().map_or(0, |tree| tree.tombstones),
                stored_bytes: tree.map(|it| it.memtable_bytes + it.levels.iter().map(|level| level.1).sum::<u64>()),
                is_out_of_service: replica.integrity.is_damaged()
                    || replica.appointment.as_ref().is_some_and(|appointment| appointment.has_diverged()),
            }
        });
        let out = self.raft().into_iter().flat_map(|replicas| replicas.out_of_service().into_keys());
        let out =
            out.map(|tablet| ReplicaReport { tablet: tablet.0, is_out_of_service: true, ..ReplicaReport::default() });
        local.into_iter().chain(replicas).chain(out).collect()
    }

    /// The most log entries or operations that another replica lacks of a tablet that takes writes here.
    pub fn replication_lag(&self) -> u64 {
        let mut most = self.multi().lag();
        for replica in self.raft().into_iter().flat_map(|replicas| replicas.all()) {
            let group = replica.group.borrow();
            // The position of a follower that has never answered this leader is unknown.
            let slowest = group.followers().map(|follower| follower.matched.0).filter(|matched| *matched > 0).min();
            most = most.max(slowest.map_or(0, |matched| group.status().commit.0.saturating_sub(matched)));
        }
        most
    }

    /// The rows of some tables in each replica that has any. It reads followers too, and sends no message.
    pub async fn count_rows(&self, env: &Env, catalog: &Catalog, tables: &[&Table]) -> Result<Vec<TabletRows>> {
        let replicas = self.raft().into_iter().flat_map(|replicas| replicas.all());
        let mut stored = Vec::from_iter(replicas.map(|replica| (replica.tablet, Some(replica))));
        stored.extend(self.local_id().map(|tablet| (tablet, None)));
        let mut counts = Vec::new();
        for (tablet, replica) in stored {
            let mut rows = 0;
            for table in tables {
                let prefix = |bucket| key::prefix(table.storage, IndexId::PRIMARY, PartitionId(bucket));
                let end = key::prefix_end(&prefix(u16::MAX)).map_or(Bound::Unbounded, Bound::Excluded);
                let range = (Bound::Included(prefix(0).to_vec()), end);
                // Only the cursor is kept: a tree that is replaced meanwhile must be able to stop.
                let tree = replica.as_ref().map_or_else(|| Some(self.own().lsm().clone()), |replica| replica.lsm());
                let cursor = tree.map(|tree| tree.cursor(View::at(Timestamp::MAX), range, Direction::Forward));
                let Some(mut cursor) = cursor else { continue };
                while cursor.next().await? {
                    // During a move, two tablets have the row.
                    rows += u64::from(catalog.tablet_of_key(cursor.key()) == Some(tablet));
                    env.yield_if_needed().await;
                }
                env.yield_if_needed().await;
            }
            counts.extend((rows > 0).then_some(TabletRows { tablet: tablet.0, rows }));
        }
        Ok(counts)
    }
}

/// The sampled median of a table's rows between two positions.
pub(super) async fn find_median(tablet: &Tablet, Proto(request): Proto<MedianRequest>) -> Result<Proto<Median>> {
    let catalog = tablet.transactions.catalog();
    let found = catalog.table(TableId(request.table)).and_then(|table| {
        let index = crate::base::ids::IndexId(u16::try_from(request.index).ok()?);
        Some((table, catalog.keyspace(table.keyspace_of(index))?))
    });
    let Some((table, keyspace)) = found else { return Ok(Proto::default()) };
    let positions = Intervals::between(&request.start, request.end.as_deref());
    let samples = tablet.transactions.sample_positions(keyspace, &[table], &positions, MEDIAN_SAMPLES).await?;
    let row_bytes = samples.iter().map(|sample| sample.bytes).sum();
    Ok(Proto(Median { position: median(&samples).map(|position| position.to_vec().into()), row_bytes }))
}
