//! The messages of `proto/kv.proto`, which nodes, routers and drivers share.
//!
//! To change them, edit that file and run this module's test with `DISTDB_REWRITE=1`.

#[rustfmt::skip]
#[allow(clippy::all, reason = "generated")]
mod generated;

pub mod batch;

pub use generated::{
    BatchItem, BatchOperation, BatchRequest, BatchResults, BeginRequest, Cell, CrdtRequest, DeleteRequest, Elements,
    Empty, GetRequest, GetRowRequest, IndexRequest, ItemResult, Key, KeyList, ListRowsRequest, Login, Lookup, Member,
    Members, MergeState, NotOwner, Page, Partition, PartitionMap, PutRequest, PutRowRequest, RangeRequest, Receipt,
    Record, Request, Response, Row, RowKey, Rows, Seat, Siblings, SqlRequest, Stamp, TableColumn, TableRows, Tablet,
    Transaction, Version, crdt_request::Op as CrdtOp, item_result::Effect as ItemEffect,
    merge_state::Kind as MergeKind, request::Call, response::Result as Outcome,
};

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use bytes::Bytes;
use prost::Message;

impl Request {
    /// Fails with 08P01 for bytes that are no request. A request has no repeated field, so it is no larger than its bytes.
    pub fn parse(body: Bytes) -> Result<Request> {
        Request::decode(body).map_err(|cause| {
            Error::new(SqlState::PROTOCOL_VIOLATION, format!("the request cannot be decoded: {cause}"))
                .with_hint("A client sends the Request message of proto/kv.proto.")
        })
    }

    /// The key that decides which node should get it.
    pub fn key(&self) -> Option<Key> {
        match self.call.as_ref()? {
            Call::Get(call) | Call::GetForUpdate(call) | Call::GetForShare(call) => call.key.clone(),
            Call::Put(call) => call.key.clone(),
            Call::Delete(call) => call.key.clone(),
            Call::ApplyCrdt(call) => call.key.clone(),
            _ => None,
        }
    }

    /// Whether it may change data or a transaction. If so, it is never repeated while its outcome is unknown.
    pub fn is_write(&self) -> bool {
        self.call.as_ref().is_some_and(is_write)
    }
}

/// See [`Request::is_write`].
pub fn is_write(call: &Call) -> bool {
    match call {
        Call::Put(_) | Call::Delete(_) | Call::ApplyCrdt(_) | Call::WriteBatch(_) => true,
        Call::CommitTransaction(_) | Call::Execute(_) | Call::ExecuteDdl(_) => true,
        Call::Get(_) | Call::GetForUpdate(_) | Call::GetBatch(_) | Call::ScanRange(_) | Call::ListByIndex(_) => false,
        Call::PutRow(_) | Call::DeleteRow(_) => true,
        Call::GetForShare(_) | Call::GetRow(_) | Call::ListRows(_) => false,
        // A transaction whose id was lost holds nothing, and expires.
        Call::BeginTransaction(_) | Call::BeginSharedTransaction(_) | Call::AbortTransaction(_) => false,
        Call::Ping(_) | Call::GetPartitionMap(_) | Call::UpdatePartitionMap(_) | Call::UpdateHashRing(_) => false,
    }
}

/// The node that runs a transaction, and the id that it has there.
pub fn split_transaction_id(id: &str) -> Result<(u32, &str)> {
    id.split_once('-').and_then(|(node, rest)| Some((node.parse().ok()?, rest))).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_OBJECT, "there is no such open transaction")
            .with_hint("Pass the tx_id of BeginTransaction unchanged.")
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_code_is_current() {
        let root = crate::base::golden::repository();
        let described = protox::compile([root.join("proto/kv.proto")], [root.join("proto")]).unwrap();
        let out = tempfile::tempdir().unwrap();
        prost_build::Config::new().out_dir(out.path()).bytes(["."]).compile_fds(described).unwrap();
        let code = std::fs::read_to_string(out.path().join("distdb.kv.rs")).unwrap();
        let code = format!("//! Generated from `proto/kv.proto`. Do not edit; see `mod.rs`.\n\n{code}");
        let path = root.join("src/storage/transport/kv/generated.rs");
        if std::env::var_os("DISTDB_REWRITE").is_some() {
            std::fs::write(&path, &code).unwrap();
        }
        assert!(std::fs::read_to_string(&path).unwrap() == code, "run this test with DISTDB_REWRITE=1");
    }
}
