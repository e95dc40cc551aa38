//! What carries frames: QUIC, or the simulator's network. A closed set; nothing above knows which it has.

use super::{
    Class, Local,
    answerer::Answerer,
    caller::Caller,
    failure,
    frame::{Body, Violation},
    handshake::Refusal,
    link::Link,
    metrics::Metrics,
    outbox::Outboxes,
    quic, simulated,
};
use crate::error::Error;
use std::{
    cell::OnceCell,
    net::SocketAddr,
    rc::{Rc, Weak},
};

/// The carrier of one core.
pub(super) enum Carrier {
    Quic(quic::Quic),
    Simulated(Rc<simulated::Simulated>),
}

/// A connection that was made.
pub(super) enum Connection {
    Quic(quinn::Connection),
    Simulated(simulated::Dialed),
}

impl Carrier {
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Carrier::Quic(quic) => quic.local_addr(),
            Carrier::Simulated(simulated) => Some(simulated.local_addr()),
        }
    }

    /// Connects; from then on frames go both ways.
    pub async fn connect(&self, link: &Rc<Link>, caller: &Rc<Caller>) -> Result<Connection, Refusal> {
        match self {
            Carrier::Quic(quic) => quic.connect(link, caller).await.map(Connection::Quic),
            Carrier::Simulated(simulated) => simulated.connect(link, caller).await.map(Connection::Simulated),
        }
    }

    /// Takes in what peers send, for ever.
    pub async fn accept(&self, local: &Rc<Local>) {
        match self {
            Carrier::Quic(quic) => quic.accept(local).await,
            Carrier::Simulated(simulated) => simulated.accept(local).await,
        }
    }

    pub async fn close(&self, local: &Local) {
        match self {
            Carrier::Quic(quic) => quic.close(local).await,
            Carrier::Simulated(simulated) => simulated.close(),
        }
    }
}

impl Connection {
    /// Waits for the end, whichever side brings it, and says why.
    pub async fn until_ended(&self, caller: &Caller) -> Error {
        match self {
            Connection::Quic(connection) => quic::until_ended(connection, &caller.out).await,
            Connection::Simulated(dialed) => dialed.until_ended(caller).await,
        }
    }
}

/// What goes over a connection: either side asks, and answers what the other one asks.
pub(super) struct Conversation {
    caller: Rc<Caller>,
    /// There as soon as it is known who the other side is.
    answerer: OnceCell<Rc<Answerer>>,
}

impl Conversation {
    pub fn new(caller: Rc<Caller>) -> Conversation {
        Conversation { caller, answerer: OnceCell::new() }
    }

    /// From now on questions can be answered. The answers must leave by the caller's outbox.
    pub fn answer_by(&self, answerer: Rc<Answerer>) {
        self.answerer.get_or_init(|| answerer);
    }

    /// Whether it is known who the other side is.
    pub fn is_met(&self) -> bool {
        self.answerer.get().is_some()
    }

    /// Whether this side asks by this caller.
    pub fn is_of(&self, caller: &Weak<Caller>) -> bool {
        std::ptr::eq(Rc::as_ptr(&self.caller), caller.as_ptr())
    }

    pub fn out(&self) -> &Rc<Outboxes> {
        &self.caller.out
    }

    /// The name of the other side.
    pub fn peer(&self) -> &str {
        self.caller.peer()
    }

    pub fn close(&self, why: &Error) {
        self.caller.close(why);
        if let Some(answerer) = self.answerer.get() {
            answerer.close(why);
        }
    }

    /// A frame has come. A kind that does not belong here breaks the protocol; one that this version does not know is
    /// counted.
    #[inline]
    pub fn receive(&self, class: Class, body: Option<Body>, metrics: &Metrics) -> Result<(), Violation> {
        let Some(body) = body else {
            metrics.unknown_frames.increment();
            return Ok(());
        };
        let counted = &metrics.classes[class.index()];
        counted.frames.increment();
        counted.requests.add(u64::from(matches!(body, Body::Request(_))));
        let caller = &self.caller;
        caller.out.touch();
        match (self.answerer.get(), body) {
            (Some(answerer), Body::Request(request)) => answerer.receive_request(class, request)?,
            (Some(answerer), Body::Message(message)) => answerer.receive_message(class, message.core, message.body)?,
            (Some(answerer), Body::Credit(credit)) => answerer.receive_credit(credit.id, credit.bytes),
            (Some(answerer), Body::Cancel(cancel)) => answerer.receive_cancel(cancel.id),
            (_, Body::Response(response)) => caller.receive_response(response)?,
            (_, Body::Chunk(chunk)) => caller.receive_chunk(chunk)?,
            (_, Body::Failure(failed)) => caller.receive_failure(failed.id, failure::from_frame(&failed))?,
            (_, other) => return Err(Violation(format!("an unexpected frame: {}", kind(&other)))),
        }
        Ok(())
    }
}

/// What a frame is called in a message.
fn kind(body: &Body) -> &'static str {
    match body {
        Body::Hello(_) => "Hello",
        Body::Open(_) => "Open",
        Body::Request(_) => "Request",
        Body::Response(_) => "Response",
        Body::Failure(_) => "Failure",
        Body::Chunk(_) => "Chunk",
        Body::Credit(_) => "Credit",
        Body::Cancel(_) => "Cancel",
        Body::Message(_) => "Message",
    }
}
