//! A call on its way from a handle to the driver's thread.

use super::dispatch::{Delivery, completion_unknown};
use crate::{
    env::wait::Promise,
    error::Result,
    transport::kv::{self, Call, ItemEffect, Outcome, Request, Response, batch},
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
    pub answer: Promise<Result<Answered>>,
}

/// What goes back to the caller. It is small, because each cache line that passes between the threads costs both a miss.
pub(super) enum Answered {
    InBatch(ItemEffect),
    Alone(Box<Response>),
}

impl Answered {
    /// The response that a single call would have had, as far as its caller needs it.
    #[inline]
    pub fn into_response(self) -> Result<Response> {
        let outcome = match self {
            Answered::Alone(response) => return Ok(*response),
            Answered::InBatch(ItemEffect::Found(value)) => {
                Outcome::Lookup(kv::Lookup { record: Some(kv::Record { value, ..kv::Record::default() }) })
            }
            Answered::InBatch(ItemEffect::Absent(_)) => Outcome::Lookup(kv::Lookup { record: None }),
            Answered::InBatch(ItemEffect::Committed(timestamp)) => {
                Outcome::Receipt(kv::Receipt { timestamp, ..kv::Receipt::default() })
            }
            Answered::InBatch(ItemEffect::Unknown(why)) => return Err(completion_unknown(&why)),
        };
        Ok(Response { result: Some(outcome), ..Response::default() })
    }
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
