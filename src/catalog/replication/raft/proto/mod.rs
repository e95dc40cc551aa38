//! The protobuf messages of `proto/raft.proto`. After a change there, run this module's test with `DISTDB_REWRITE=1`.

#[rustfmt::skip]
#[allow(clippy::all, reason = "generated")]
mod generated;

pub use generated::{
    Append, AppendAccepted, AppendRefused, Empty, Entry, EntryId, Heartbeat, HeartbeatAnswer, Install, Membership,
    Message, Parcel, Preface, ReadIndex, ReadIndexAnswer, Replica, SnapshotPart, SnapshotReply, Vote, VoteAnswer,
    entry::Payload, message::Body,
};

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_code_is_current() {
        let root = crate::base::golden::repository();
        let described = protox::compile([root.join("proto/raft.proto")], [root.join("proto")]).unwrap();
        let out = tempfile::tempdir().unwrap();
        prost_build::Config::new().out_dir(out.path()).bytes(["."]).compile_fds(described).unwrap();
        let code = std::fs::read_to_string(out.path().join("distdb.raft.rs")).unwrap();
        let code = format!("//! Generated from `proto/raft.proto`. Do not edit; see `mod.rs`.\n\n{code}");
        let path = root.join("src/catalog/replication/raft/proto/generated.rs");
        if std::env::var_os("DISTDB_REWRITE").is_some() {
            std::fs::write(&path, &code).unwrap();
        }
        assert!(std::fs::read_to_string(&path).unwrap() == code, "run this test with DISTDB_REWRITE=1");
    }
}
