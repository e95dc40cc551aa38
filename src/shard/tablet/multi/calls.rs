//! The calls of multi-leader replicas. `proto/multi.proto` explains their fields, and `tablet/call.rs` the table.

use crate::{
    cluster::proto::Proto,
    replication::multi::proto::{
        DigestReply, DigestRequest, FenceRequest, FetchReply, FetchRequest, Freshness, MergeReply, MergeRequest,
        MutateReply, MutateRequest, Position, PushBatchReply, PushBatchRequest, PushRequest, ReadReply, ReadRequest,
        RepairReply, RepairRequest, ScanReply, ScanRequest, Summary,
    },
    tablet::call::define_calls,
    txn::{Page, Wanted},
};

/// Passes the table to a macro: here it declares the types, and in `rpc` their encoding.
macro_rules! multi_calls {
    ($apply:ident) => {
        $apply! {
            MultiRequest => MultiReply;

            /// Applies mutations atomically as one operation of this replica, and waits until W replicas have synced it.
            170 Mutate { request: Proto<MutateRequest> } -> Proto<MutateReply>, copied;
            /// Reads this replica's records of some keys.
            171 ReadRecords { request: Proto<ReadRequest> } -> Proto<ReadReply>, repeatable;
            /// Reads this replica's live records or index entries of a key range.
            172 ScanRecords { request: Proto<ScanRequest> } -> Proto<ScanReply>, repeatable;
            /// Pulls operations until the replica is as fresh as asked for.
            173 CatchUp { request: Proto<Freshness> } -> Proto<Position>, repeatable;
            /// Merges records that belong to no operation.
            174 MergeRecords { request: Proto<MergeRequest> } -> Proto<MergeReply>, repeatable;
            /// Delivers operations, and replies once they are durable.
            175 PushOperations { request: Proto<PushRequest> } -> Proto<Summary>, repeatable;
            /// Exchanges summaries, and returns a page of the operations that the sender lacks.
            176 FetchUpdates { request: Proto<FetchRequest> } -> Proto<FetchReply>, repeatable;
            /// Returns a page of one level of the Merkle tree.
            177 Digest { request: Proto<DigestRequest> } -> Proto<DigestReply>, repeatable;
            /// Repairs the first part of a key range from a peer.
            178 Repair { request: Proto<RepairRequest> } -> Proto<RepairReply>, repeatable;
            /// Takes a step in moving rows to or from the tablet. Replies whether the replica has removed its stray rows.
            181 SetFence { request: Proto<FenceRequest> } -> bool, repeatable;
            /// Reads the records that this incarnation of the replica has written since some time of its own clock.
            165 ReadChanges { wanted: Wanted, incarnation: u32 } -> Page, repeatable;
            /// Delivers operations to several replicas of one core.
            94 PushBatch { request: Proto<PushBatchRequest> } -> Proto<PushBatchReply>, repeatable;
        }
    };
}

pub(crate) use multi_calls;

multi_calls!(define_calls);
