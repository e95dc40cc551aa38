//! What a core tells operators of its tablets.

use super::{Tablet, TabletSet};
use crate::{
    base::{ids::TableId, position::Intervals},
    cluster::proto::{Median, MedianRequest, Proto, ReplicaReport},
    error::Result,
    txn::median,
};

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
            ReplicaReport {
                tablet: replica.tablet.0,
                is_leader: replica.leads().is_some() && !replica.is_private(),
                term: status.term.0,
                last_index: status.last.index.0,
                // A follower that is read must not show a lag of 0 too early.
                commit_index: if replica.appointment.is_some() { replica.applied() } else { status.commit.0 },
                log_entries: status.last.index.0.saturating_sub(status.base.index.0),
                tombstones: replica.lsm().map_or(0, |lsm| lsm.statistics().tombstones),
                is_out_of_service: replica.integrity.is_damaged()
                    || replica.appointment.as_ref().is_some_and(|appointment| appointment.has_diverged()),
            }
        });
        let out = self.raft().into_iter().flat_map(|replicas| replicas.out_of_service().into_keys());
        let out =
            out.map(|tablet| ReplicaReport { tablet: tablet.0, is_out_of_service: true, ..ReplicaReport::default() });
        local.into_iter().chain(replicas).chain(out).collect()
    }
}

/// The sampled median of a table's rows between two positions.
pub(super) async fn find_median(tablet: &Tablet, Proto(request): Proto<MedianRequest>) -> Result<Proto<Median>> {
    let catalog = tablet.transactions.catalog();
    let found =
        catalog.table(TableId(request.table)).and_then(|table| Some((table, catalog.keyspace(table.keyspace)?)));
    let Some((table, keyspace)) = found else { return Ok(Proto::default()) };
    let positions = Intervals::between(&request.start, request.end.as_deref());
    let samples = tablet.transactions.sample_positions(keyspace, &[table], &positions, MEDIAN_SAMPLES).await?;
    Ok(Proto(Median { position: median(&samples).map(|position| position.to_vec().into()) }))
}
