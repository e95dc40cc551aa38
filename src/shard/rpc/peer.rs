//! The sender's end of the mailbox of another core of this node.

use super::{
    mailbox::{Answer, Ask},
    slots::Slots,
    traffic::Traffic,
};
use crate::{
    base::{ids::TabletId, limits, sqlstate::SqlState},
    catalog::Catalog,
    env::queue::{Sender, TrySendError},
    error::{Effect, Error, Result},
    rpc::{Request, Response, codec},
    tablet::TabletSet,
};
use std::{
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

/// Another core, as this one sees it.
pub(crate) struct Peer {
    pub requests: Sender<Ask>,
    answers: Sender<Answer>,
    calls: Slots<PendingCall>,
    /// Everything is sent encoded, as if the core were another node.
    encode_all: bool,
    traffic: Traffic,
}

/// A call in flight.
#[derive(Default)]
struct PendingCall {
    answer: Option<Result<Response>>,
    waker: Option<Waker>,
    /// The caller is gone. The slot is freed when the reply arrives.
    abandoned: bool,
}

impl Peer {
    pub(super) fn new(requests: Sender<Ask>, answers: Sender<Answer>, encode_all: bool, traffic: Traffic) -> Peer {
        Peer { requests, answers, calls: Slots::new(limits::CALLS_PER_PEER_MAX), encode_all, traffic }
    }

    /// Counts a request, and returns it as it travels.
    pub fn packed(&self, ask: Ask, catalog: impl FnOnce() -> Arc<Catalog>) -> Result<Ask> {
        self.traffic.core_messages.increment();
        self.traffic.core_requests.add(u64::from(!matches!(ask, Ask::Cancel { .. })));
        if !self.encode_all || matches!(&ask, Ask::Call { request, .. } if request.is_node_local()) {
            return Ok(ask);
        }
        let mut bytes = Vec::new();
        codec::encode_ask(&ask, &catalog(), &mut bytes)?;
        Ok(Ask::Encoded(bytes))
    }

    /// Puts an answer into the peer's queue, which has room for all there can be.
    pub fn answer(&self, mut answer: Answer) {
        self.traffic.core_messages.increment();
        if self.encode_all {
            let mut bytes = Vec::new();
            match codec::encode_answer(&answer, &mut bytes) {
                Ok(()) => answer = Answer::Encoded(bytes),
                Err(error) => {
                    tracing::error!(%error, "an answer has no wire form");
                    debug_assert!(false, "{error:?}");
                }
            }
        }
        if let Err(TrySendError::Full(_)) = self.answers.try_send(answer) {
            // The bound in `mailbox.rs` is wrong: a bug that must not pass unseen.
            tracing::error!("the answer queue of a core is full; an answer is lost");
            debug_assert!(false, "the answer queue has room for every answer");
        }
    }

    /// Sends a call from the core of `tablets` and waits for the reply.
    pub(super) async fn call(&self, tablets: &TabletSet, tablet: TabletId, request: Request) -> Result<Response> {
        let number = self.calls.take(PendingCall::default()).await;
        let mut slot = SlotGuard { peer: self, number, sent: false };
        let ask = Ask::Call { from: tablets.core(), number, tablet, request };
        let waiting = match self.requests.try_send(self.packed(ask, || tablets.catalog())?) {
            Ok(()) => None,
            Err(TrySendError::Full(ask) | TrySendError::Closed(ask)) => Some(Box::pin(self.requests.send(ask))),
        };
        if let Some(waiting) = waiting {
            waiting.await.map_err(|_| stopping())?;
        }
        slot.sent = true;
        let answer = poll_fn(|context| {
            let answered = self.calls.with(number, |call| {
                if call.answer.is_none() {
                    call.waker = Some(context.waker().clone());
                }
                call.answer.take()
            });
            match answered {
                Some(None) => Poll::Pending,
                Some(Some(answer)) => Poll::Ready(answer),
                None => Poll::Ready(Err(stopping())),
            }
        })
        .await;
        slot.sent = false;
        answer
    }

    /// Hands a reply to its caller.
    pub fn take_reply(&self, number: u32, result: Result<Response>) {
        let waker = self.calls.with(number, |call| {
            call.answer = Some(result);
            (call.abandoned, call.waker.take())
        });
        match waker {
            Some((true, _)) => drop(self.calls.free(number)),
            Some((false, Some(waker))) => waker.wake(),
            _ => {}
        }
    }
}

/// Frees the slot of a call when its caller goes away.
struct SlotGuard<'a> {
    peer: &'a Peer,
    number: u32,
    /// The request is in flight, so a reply will arrive for this slot.
    sent: bool,
}

impl Drop for SlotGuard<'_> {
    fn drop(&mut self) {
        let answered = self.peer.calls.with(self.number, |call| {
            call.abandoned = true;
            call.waker = None;
            call.answer.is_some()
        });
        if !self.sent || answered == Some(true) {
            self.peer.calls.free(self.number);
        }
    }
}

/// The other core takes no requests any more.
pub(crate) fn stopping() -> Error {
    Error::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping").with_effect(Effect::Unknown)
}
