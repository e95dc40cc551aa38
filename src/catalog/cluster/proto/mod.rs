//! The protobuf messages of `proto/cluster.proto`.
//!
//! To add one, describe it there, run this module's test with `DISTDB_REWRITE=1`, and export it below.
//! A call carries it as [`Proto`].

#[rustfmt::skip]
#[allow(clippy::all, reason = "generated")]
mod generated;

pub use generated::{
    AbortedStatements, BufferedWrite, CompactionRequest, CopyProgress, CopyRequest, CoreMetrics, CoreReport,
    CutRequest, DatabaseHorizons, DemandReport, DiskSpace, Event, Hint, HintCount, HintCounts, History, HistoryRequest,
    HotKey, HotKeys, IndexDemand, JobObstacle, Latency, LeaderState, LeaderStatePart, LeaderStateRequest,
    LeadershipOffer, LoadReport, LockedKey, LogEntry, LogListing, LogReport, LogReportRequest, Median, MedianRequest,
    MemtableEntry, MemtableListing, Metric, NodeLink, NodeLinks, NodeMetrics, OpenTransaction, OpsFilter,
    PartitionDemand, PartitionLoad, PartitionOps, PendingLoad, Pieces, RepairStatus, ReplicaReport, RowCounts, Sample,
    SampledPosition, SnapshotReport, SnapshotReports, SpilledVersion, SstableEntry, SstableListing, StorageRowCounts,
    SurvivorReport, SurvivorRequest, TabletRows, TransferReport, WeightedPosition, WrittenTable,
};

/// A protobuf message as a field or the reply of a call. It is encoded only when it leaves the node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Proto<T>(pub T);

impl CoreMetrics {
    /// A counter or gauge; `None` if the core's release does not have it.
    pub fn value(&self, name: &str) -> Option<u64> {
        self.values.iter().find(|metric| metric.name == name).map(|metric| metric.value)
    }

    /// The microseconds that the core has spent on a task class.
    pub fn busy_micros(&self, class: &str) -> Option<u64> {
        self.value(&format!("busy_{class}_us"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_code_is_current() {
        let root = crate::base::golden::repository();
        let described = protox::compile([root.join("proto/cluster.proto")], [root.join("proto")]).unwrap();
        let out = tempfile::tempdir().unwrap();
        prost_build::Config::new().out_dir(out.path()).bytes(["."]).compile_fds(described).unwrap();
        let code = std::fs::read_to_string(out.path().join("distdb.cluster.rs")).unwrap();
        let code = format!("//! Generated from `proto/cluster.proto`. Do not edit; see `mod.rs`.\n\n{code}");
        let path = root.join("src/catalog/cluster/proto/generated.rs");
        if std::env::var_os("DISTDB_REWRITE").is_some() {
            std::fs::write(&path, &code).unwrap();
        }
        assert!(std::fs::read_to_string(&path).unwrap() == code, "run this test with DISTDB_REWRITE=1");
    }
}
