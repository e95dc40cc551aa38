//! A call on its way from a handle to the driver's thread.

use super::dispatch::Delivery;
use crate::{
    env::wait::Promise,
    error::Result,
    transport::kv::{self, BatchItem, Call, Request, Response, batch},
};
use bytes::Bytes;
use std::sync::{Arc, atomic::AtomicUsize};

/// A longer operation gains nothing from a batch, and would delay the others.
const ITEM_BYTES_MAX: usize = batch::REQUEST_BYTES_MAX / 4;

/// What a handle adds to each call.
#[derive(Clone)]
pub(super) struct Settings {
    /// All but the call and the session.
    pub request: Request,
    pub delivery: Delivery,
    /// In a transaction: its writes that were sent and have no definite answer.
    pub doubtful_writes: Option<Arc<AtomicUsize>>,
}

/// What a user asks for.
pub(super) struct Operation {
    pub settings: Arc<Settings>,
    pub session: String,
    pub call: Call,
    /// A get needs the record's key and timestamp too, which a batch does not return.
    pub needs_record: bool,
}

pub(super) struct Job {
    pub operation: Operation,
    pub answer: Promise<Result<Response>>,
}

impl Operation {
    /// Its key and value, if it may travel in a batch.
    pub fn batchable(&self) -> Option<(&kv::Key, Option<&Bytes>)> {
        let (key, value) = match &self.call {
            Call::Get(kv::GetRequest { key: Some(key) }) if !self.needs_record => (key, None),
            Call::Put(kv::PutRequest { key: Some(key), value, context: None }) => (key, Some(value)),
            Call::Delete(kv::DeleteRequest { key: Some(key), context: None }) => (key, None),
            _ => return None,
        };
        let bytes = key.partition_key.len() + key.clustering_key.len() + value.map_or(0, Bytes::len);
        let is_plain = self.settings.delivery.node.is_none() && !batch::has_options(&self.settings.request);
        (is_plain && bytes <= ITEM_BYTES_MAX).then_some((key, value))
    }
}

pub(super) fn batch_item(key: &kv::Key, value: Option<&Bytes>) -> BatchItem {
    let kv::Key { partition_key, clustering_key } = key.clone();
    BatchItem { partition_key, clustering_key, value: value.cloned() }
}
