//! Estimates the bytes and the time that a job has left, from what the cores report.

use super::{job_list::resized_tablets, report::ClusterReport};
use crate::{
    base::ids::TabletId,
    catalog::{Catalog, repartition},
    cluster::{self, JobId, Place, Tablet, proto::TransferReport},
};

/// A copy's rate counts after so many milliseconds: its first piece is not held to the transfer rate.
const MEASURED_MS_MIN: u64 = 500;

/// The progress of a copy, or the sum of several.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    pub bytes_done: u64,
    pub bytes_left: Option<u64>,
    bytes_per_second: u64,
}

impl Progress {
    pub fn of(job: JobId, catalog: &Catalog, report: &ClusterReport) -> Progress {
        let tablets = &report.topology.tablets;
        match (job, resized_tablets(&report.topology, job)) {
            (JobId::Replica(id, _), _) => tablets.get(&id).map(|it| of_move(report, id, it)).unwrap_or_default(),
            (JobId::Node(node), _) => sum(tablets.iter().filter_map(|(id, tablet)| {
                let place = tablet.places().find(|place| place.seat.node == node)?;
                Some(match tablet.going.contains(place) {
                    true => of_move(report, *id, tablet),
                    false => Progress::new(0, tablet_bytes(report, *id), 0),
                })
            })),
            (_, Some(pair)) => {
                let moves = repartition::pending_moves(catalog).into_iter().filter(|it| [it.1, it.2] == pair);
                sum(moves.map(|(keyspace, source, target)| counted(report, JobId::Rows(keyspace, source, target))))
            }
            _ => counted(report, job),
        }
    }

    fn new(bytes_done: u64, total_bytes: Option<u64>, elapsed_ms: u64) -> Progress {
        let is_measured = elapsed_ms >= MEASURED_MS_MIN;
        Progress {
            bytes_done,
            bytes_left: total_bytes.map(|total| total.saturating_sub(bytes_done)),
            bytes_per_second: if is_measured { bytes_done.saturating_mul(1000) / elapsed_ms } else { 0 },
        }
    }

    /// At the mean rate of the copies so far. `None` while none is running.
    pub fn seconds_left(&self) -> Option<u64> {
        self.bytes_left.filter(|_| self.bytes_per_second > 0).map(|bytes| bytes.div_ceil(self.bytes_per_second))
    }
}

fn sum(parts: impl Iterator<Item = Progress>) -> Progress {
    let add = |one: Progress, other: Progress| Progress {
        bytes_done: one.bytes_done + other.bytes_done,
        bytes_left: one.bytes_left.zip(other.bytes_left).map(|(one, other)| one + other),
        bytes_per_second: one.bytes_per_second + other.bytes_per_second,
    };
    parts.reduce(add).unwrap_or_default()
}

fn transfers(report: &ClusterReport, job: JobId) -> &[TransferReport] {
    report.transfers.get(&job.to_string()).map(Vec::as_slice).unwrap_or_default()
}

/// What the cores have counted under a job's own id.
fn counted(report: &ClusterReport, job: JobId) -> Progress {
    sum(transfers(report, job).iter().map(|it| Progress::new(it.done_bytes, it.total_bytes, it.elapsed_ms)))
}

/// A snapshot counts its bytes. A replica that is filled from a log or by anti-entropy is judged by its size.
fn of_move(report: &ClusterReport, id: TabletId, tablet: &Tablet) -> Progress {
    let Some(new) = cluster::incoming_replica(tablet) else { return Progress::new(0, Some(0), 0) };
    match transfers(report, JobId::Replica(id, new.incarnation)).first() {
        Some(copy) if copy.total_bytes.is_some() => Progress::new(copy.done_bytes, copy.total_bytes, copy.elapsed_ms),
        copy => {
            let done = replica_bytes(report, id, &new).unwrap_or(0);
            Progress::new(done, tablet_bytes(report, id), copy.map_or(0, |copy| copy.elapsed_ms))
        }
    }
}

fn replica_bytes(report: &ClusterReport, id: TabletId, place: &Place) -> Option<u64> {
    report.replicas.get(&(id, place.seat))?.stored_bytes
}

fn tablet_bytes(report: &ClusterReport, id: TabletId) -> Option<u64> {
    report.topology.established(id).iter().filter_map(|place| replica_bytes(report, id, place)).max()
}
