//! A single call on its way from a handle to the driver's thread.

use super::dispatch::Delivery;
use crate::{
    env::wait::Promise,
    error::Result,
    transport::kv::{Call, Request, Response, batch},
};
use std::{
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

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
    /// How much of its timeout it has spent in a batch that left it undone.
    pub spent: Duration,
}

pub(super) struct Job {
    pub operation: Operation,
    pub answer: Promise<Result<Response>>,
}

impl Settings {
    /// Whether the handle has no option that only single calls take.
    pub fn may_batch(&self, is_write: bool) -> bool {
        let has_options = if is_write { !self.request.tx_id.is_empty() } else { batch::has_options(&self.request) };
        self.delivery.node.is_none() && !has_options
    }
}
