//! The protobuf messages of `proto/multi.proto`. After a change there, run this module's test with `DISTDB_REWRITE=1`.

#[rustfmt::skip]
#[allow(clippy::all, reason = "generated")]
mod generated;

pub use generated::{
    CoreStatus, Delta, DigestReply, DigestRequest, Entry, Fence, FenceRequest, FetchReply, FetchRequest, Freshness,
    LinkStatus, LogRow, LoggedOperation, MergeReply, MergeRequest, MutateReply, MutateRequest, Operation, OperationId,
    Position, Promise, PushBatchReply, PushBatchRequest, PushOutcome, PushRequest, ReadReply, ReadRequest, RepairReply,
    RepairRequest, ReplicaState, ReplicaStatus, Run, ScanReply, ScanRequest, Segment, StorageCount, Summary,
    TabletPush,
};

impl Entry {
    /// The bytes of its key and record.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.record.len()
    }
}

impl Operation {
    /// About the memory that it takes.
    pub fn bytes(&self) -> usize {
        let deltas = self.deltas.iter().map(|delta| delta.changes.len());
        size_of::<Operation>() + self.entries.iter().map(Entry::bytes).chain(deltas).sum::<usize>()
    }

    /// A copy without the records that have deltas.
    pub fn with_deltas_only(&self) -> Operation {
        let mut copy = self.clone();
        for delta in &self.deltas {
            if let Some(entry) = copy.entries.get_mut(delta.entry as usize) {
                entry.record.clear();
            }
        }
        copy
    }

    /// The operation with whole records alone.
    pub fn without_deltas(self) -> Operation {
        Operation { deltas: Vec::new(), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::Freshness;
    use prost::Message;

    #[test]
    fn the_scope_of_a_catch_up_is_in_fields_that_older_releases_skip() {
        let unscoped = Freshness { others: 2, ..Freshness::default() };
        let scoped = Freshness { storage: 7, keyspace: 9, ..unscoped.clone() };
        for (freshness, bytes) in [(unscoped, &b"\x08\x02"[..]), (scoped, &b"\x08\x02\x18\x07\x20\x09"[..])] {
            assert_eq!(freshness.encode_to_vec(), bytes);
            assert_eq!(Freshness::decode(bytes).unwrap(), freshness);
        }
    }

    #[test]
    fn the_generated_code_is_current() {
        let root = crate::base::golden::repository();
        let described = protox::compile([root.join("proto/multi.proto")], [root.join("proto")]).unwrap();
        let out = tempfile::tempdir().unwrap();
        prost_build::Config::new().out_dir(out.path()).bytes(["."]).compile_fds(described).unwrap();
        let code = std::fs::read_to_string(out.path().join("distdb.multi.rs")).unwrap();
        let code = format!("//! Generated from `proto/multi.proto`. Do not edit; see `mod.rs`.\n\n{code}");
        let path = root.join("src/catalog/replication/multi/proto/generated.rs");
        if std::env::var_os("DISTDB_REWRITE").is_some() {
            std::fs::write(&path, &code).unwrap();
        }
        assert!(std::fs::read_to_string(&path).unwrap() == code, "run this test with DISTDB_REWRITE=1");
    }
}
