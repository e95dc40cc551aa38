//! The sender's end of the mailbox of another core of this node.

use super::{
    mailbox::{Answer, Ask, Parcel, handler_failed},
    slots::Slots,
    traffic::Traffic,
};
use crate::{
    base::{boxed::Boxed, ids::TabletId, limits, sqlstate::SqlState},
    catalog::Catalog,
    env::queue::{Sender, TrySendError},
    error::{Effect, Error, Result},
    rpc::{Request, Response, codec},
    tablet::TabletSet,
};
use std::{
    future::ready,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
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
    answer: Option<Box<Parcel>>,
    waker: Option<Waker>,
    /// The caller is gone. The slot is freed when the reply arrives.
    abandoned: bool,
}

impl Peer {
    pub(super) fn new(requests: Sender<Ask>, answers: Sender<Answer>, encode_all: bool, traffic: Traffic) -> Peer {
        Peer { requests, answers, calls: Slots::new(limits::CALLS_PER_PEER_MAX), encode_all, traffic }
    }

    /// Counts a request, and returns it as it travels.
    #[inline]
    pub fn packed(&self, ask: Ask, catalog: impl FnOnce() -> Arc<Catalog>) -> Result<Ask> {
        self.traffic.core_messages.increment();
        self.traffic.core_requests.add(u64::from(!matches!(ask, Ask::Cancel { .. })));
        if self.encode_all { encoded_ask(ask, &catalog()) } else { Ok(ask) }
    }

    /// Puts an answer into the peer's queue, which has room for all there can be.
    pub fn answer(&self, answer: Answer) {
        self.traffic.core_messages.increment();
        let answer = if self.encode_all { encoded_answer(answer) } else { answer };
        if let Err(TrySendError::Full(_)) = self.answers.try_send(answer) {
            // The bound in `mailbox.rs` is wrong: a bug that must not pass unseen.
            tracing::error!("the answer queue of a core is full; an answer is lost");
            debug_assert!(false, "the answer queue has room for every answer");
        }
    }

    /// Sends a call from the core of `tablets`, at once unless it must wait for room. The future gives the reply.
    #[inline]
    pub(super) fn call(self: &Rc<Peer>, tablets: &TabletSet, tablet: TabletId, request: Request) -> Calling {
        let parcel = Parcel::of_request(request);
        if let Some(number) = self.calls.try_take(PendingCall::default()) {
            return self.send(number, tablets, tablet, parcel);
        }
        let (peer, tablets) = (self.clone(), tablets.clone());
        Box::pin(async move {
            let number = peer.calls.take(PendingCall::default()).await;
            peer.send(number, &tablets, tablet, parcel).await
        })
    }

    /// Sends the call that has taken a slot.
    fn send(self: &Rc<Peer>, number: u32, tablets: &TabletSet, tablet: TabletId, parcel: Box<Parcel>) -> Calling {
        let mut reply = Reply { peer: self.clone(), number, is_due: false };
        let ask = match self.packed(Ask::Call { from: tablets.core(), number, tablet, parcel }, || tablets.catalog()) {
            Ok(ask) => ask,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        match self.requests.try_send(ask) {
            Ok(()) => {
                reply.is_due = true;
                Box::pin(reply)
            }
            Err(TrySendError::Full(ask) | TrySendError::Closed(ask)) => Box::pin(async move {
                reply.peer.requests.send(ask).await.map_err(|_| stopping())?;
                reply.is_due = true;
                reply.await
            }),
        }
    }

    /// Hands a reply to its caller.
    pub fn take_reply(&self, number: u32, parcel: Box<Parcel>) {
        let waker = self.calls.with(number, |call| {
            call.answer = Some(parcel);
            (call.abandoned, call.waker.take())
        });
        match waker {
            Some((true, _)) => drop(self.calls.free(number)),
            Some((false, Some(waker))) => waker.wake(),
            _ => {}
        }
    }
}

type Calling = Boxed<'static, Result<Response>>;

/// Waits for the reply to a call, and frees its slot when the caller goes away.
struct Reply {
    peer: Rc<Peer>,
    number: u32,
    /// The request was sent, and the caller has not taken its reply.
    is_due: bool,
}

impl Future for Reply {
    type Output = Result<Response>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Response>> {
        let answered = self.peer.calls.with(self.number, |call| {
            if call.answer.is_none() && !call.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                call.waker = Some(context.waker().clone());
            }
            call.answer.take()
        });
        match answered {
            Some(None) => Poll::Pending,
            Some(Some(parcel)) => {
                self.is_due = false;
                Poll::Ready(parcel.reply.unwrap_or_else(handler_failed))
            }
            None => Poll::Ready(Err(stopping())),
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let abandon = |call: &mut PendingCall| {
            (call.abandoned, call.waker) = (true, None);
            call.answer.is_some()
        };
        if !self.is_due || self.peer.calls.with(self.number, abandon) == Some(true) {
            self.peer.calls.free(self.number);
        }
    }
}

#[cold]
fn encoded_ask(ask: Ask, catalog: &Arc<Catalog>) -> Result<Ask> {
    if matches!(&ask, Ask::Call { parcel, .. } if parcel.request.as_ref().is_some_and(Request::is_node_local)) {
        return Ok(ask);
    }
    let mut bytes = Vec::new();
    codec::encode_ask(&ask, catalog, &mut bytes)?;
    Ok(Ask::Encoded(bytes))
}

#[cold]
fn encoded_answer(answer: Answer) -> Answer {
    let mut bytes = Vec::new();
    let Err(error) = codec::encode_answer(&answer, &mut bytes) else { return Answer::Encoded(bytes) };
    tracing::error!(%error, "an answer has no wire form");
    debug_assert!(false, "{error:?}");
    answer
}

/// The other core takes no requests any more.
pub(crate) fn stopping() -> Error {
    Error::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping").with_effect(Effect::Unknown)
}
