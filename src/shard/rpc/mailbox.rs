//! Queues between the cores of a node.
//!
//! Every core has two: one for requests, which is bounded so that a slow core makes its callers wait, and one for
//! answers. Answers never wait: a core may have only so many requests and fragments under way on each other core, and each
//! of them causes only so many answers, so the answer queue has room for all there can be. A core that waits for room in
//! somebody's request queue still takes requests and answers itself; so there is no circle of cores waiting for each other.
//!
//! A call travels in one [`Parcel`], which comes back with the reply. The owner starts a task only for a call that may wait.
//!
//! ```text
//!   caller's core                                         owner's core
//!   call slot ──── requests: Call(number, parcel) ───────▶ handler
//!        ◀──────── answers:  Reply(number, parcel) ─────── handler
//!   stream ─────── requests: Open(number, fragment) ─────▶ driver task
//!        ◀──────── answers:  Batch · Batch · … · End ───── driver task   (at most a window of batches ahead)
//!        ───────── answers:  Credit ─────────────────────▶ driver task
//!        ───────── requests: Cancel ─────────────────────▶ driver task
//! ```

use super::{FragmentRequest, Request, Response, Summary};
use crate::{
    base::{
        batch::Batch,
        ids::{ShardId, TabletId},
        limits,
    },
    env::queue::{self, Receiver, Sender},
    error::{Effect, Error, Result},
};

/// The number of a `Decide` call that gets no reply, and so takes no slot.
pub(crate) const NO_REPLY: u32 = u32::MAX;

/// A call on its way to another core and back. The queues move only its address, and the core that allocates it also frees it.
pub(crate) struct Parcel {
    /// The receiver takes it out.
    pub request: Option<Request>,
    /// It stays empty if the handler panics or is cancelled.
    pub reply: Option<Result<Response>>,
}

impl Parcel {
    #[inline]
    pub fn of_request(request: Request) -> Box<Parcel> {
        Box::new(Parcel { request: Some(request), reply: None })
    }

    pub fn of_reply(reply: Result<Response>) -> Box<Parcel> {
        Box::new(Parcel { request: None, reply: Some(reply) })
    }
}

/// What a parcel without a reply means.
#[cold]
pub(crate) fn handler_failed() -> Result<Response> {
    Err(Error::internal("the request failed inside the server").with_effect(Effect::Unknown))
}

// A message is moved about ten times on its way, and each move of a large one is a call of memcpy.
const _: () = assert!(size_of::<Ask>() <= 64 && size_of::<Answer>() <= 64);

/// What travels in the request queue.
pub(crate) enum Ask {
    Call {
        from: ShardId,
        number: u32,
        tablet: TabletId,
        parcel: Box<Parcel>,
    },
    /// `number` is the reader's place for the stream, `serial` its name for good.
    Fragment {
        from: ShardId,
        number: u32,
        serial: u64,
        tablet: TabletId,
        request: Box<FragmentRequest>,
    },
    /// A message between Raft groups, from another node.
    Deliver(bytes::Bytes),
    /// The reader is gone. In this queue it cannot overtake its fragment.
    Cancel {
        from: ShardId,
        serial: u64,
    },
    /// One of the others in its wire form.
    Encoded(Vec<u8>),
}

/// What travels in the answer queue.
pub(crate) enum Answer {
    Reply {
        from: ShardId,
        number: u32,
        parcel: Box<Parcel>,
    },
    Batch {
        from: ShardId,
        number: u32,
        batch: Batch,
    },
    End {
        from: ShardId,
        number: u32,
        result: Result<Box<Summary>>,
    },
    /// The reader has taken this many batches.
    Credit {
        from: ShardId,
        serial: u64,
        batches: usize,
    },
    /// One of the others in its wire form.
    Encoded(Vec<u8>),
}

/// One core's ends of all queues. Made for all cores at once by [`connect`], then moved to the cores.
pub struct Mailbox {
    pub(crate) requests_to: Vec<Sender<Ask>>,
    pub(crate) answers_to: Vec<Sender<Answer>>,
    pub(crate) requests: Receiver<Ask>,
    pub(crate) answers: Receiver<Answer>,
}

/// The most answers that can be on their way to a core, per other core.
const ANSWERS_PER_PEER: usize = limits::CALLS_PER_PEER_MAX
    // As a reader: a window of batches and the end of each stream. As a writer: credit for each batch.
    + limits::FRAGMENTS_PER_PEER_MAX * (2 * limits::FRAGMENT_BATCHES_MAX + 1);

/// The queues between `shards` cores.
pub fn connect(shards: u16) -> Vec<Mailbox> {
    let peers = usize::from(shards);
    let (requests_to, requests): (Vec<_>, Vec<_>) =
        (0..peers).map(|_| queue::bounded(limits::MAILBOX_REQUESTS_MAX)).unzip();
    let (answers_to, answers): (Vec<_>, Vec<_>) = (0..peers).map(|_| queue::bounded(peers * ANSWERS_PER_PEER)).unzip();
    let ends = requests.into_iter().zip(answers);
    ends.map(|(requests, answers)| Mailbox {
        requests_to: requests_to.clone(),
        answers_to: answers_to.clone(),
        requests,
        answers,
    })
    .collect()
}
