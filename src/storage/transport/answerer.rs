//! The answering side of a connection: requests that are being worked on.
//!
//! A request goes to the [`Handler`] with a [`Reply`] or a [`Chunks`]; these may travel through queues of this core and be
//! answered at any later time. Dropped without an answer, they answer with an error. When the asking side cancels, when the
//! deadline passes or the connection ends, [`Reply::cancelled`] resolves, and an answer after that goes nowhere.
//!
//! What a peer can make this side hold is bounded: requests and their bytes (more are refused), answers that wait to be sent
//! (more become errors), chunks (their maker waits for room and credit).

use super::{
    Class, Handler, Peer,
    event::Event,
    failure,
    frame::{Body, Chunk, Request as RequestFrame, Response, Violation},
    outbox::Outboxes,
    sweep::{Sweep, deadline},
    weight,
};
use crate::{
    base::{hash::HashMap, ids::ShardId, limits, sqlstate::SqlState},
    env::{Env, TaskClass},
    error::{Effect, Error, Result},
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    future::Future,
    pin::pin,
    rc::Rc,
    task::Poll,
    time::Duration,
};

/// What a peer asks.
pub struct Request {
    /// Who asks.
    pub from: Peer,
    /// The core of this node that is asked; if it is not the one that got it, it is to be handed on.
    pub core: ShardId,
    /// Its class of traffic.
    pub class: Class,
    /// The question.
    pub body: Bytes,
    /// When (as [`Env::now`] counts) an answer is of no use any more.
    pub deadline: Duration,
}

/// The answering side of one connection.
pub(super) struct Answerer {
    env: Env,
    from: Peer,
    handler: Rc<dyn Handler>,
    pub out: Rc<Outboxes>,
    running: RefCell<HashMap<u64, Rc<Running>>>,
    /// Bytes of requests by class.
    bytes: [Cell<usize>; Class::ALL.len()],
    counts: [Cell<usize>; Class::ALL.len()],
    sweep: Sweep,
    /// A request has ended.
    pub ended: Event,
    refusing: Cell<bool>,
}

struct Running {
    class: Class,
    bytes: usize,
    deadline: Duration,
    over: Cell<bool>,
    credit: Cell<u64>,
    /// Over, or more credit.
    changed: Event,
}

impl Answerer {
    pub fn new(env: Env, from: Peer, handler: Rc<dyn Handler>, out: Rc<Outboxes>) -> Answerer {
        Answerer {
            env,
            from,
            handler,
            out,
            running: RefCell::default(),
            bytes: Default::default(),
            counts: Default::default(),
            sweep: Sweep::default(),
            ended: Event::default(),
            refusing: Cell::new(false),
        }
    }

    /// Looks after deadlines as long as the connection lives.
    pub async fn watch(self: Rc<Answerer>) {
        self.sweep.run(&self.env, |now| self.expire(now)).await;
    }

    /// From now on requests are answered with an error.
    pub fn refuse(&self) {
        self.refusing.set(true);
    }

    /// Requests that are being worked on.
    pub fn under_way(&self) -> usize {
        self.running.borrow().len()
    }

    pub fn receive_request(self: &Rc<Answerer>, class: Class, frame: RequestFrame) -> Result<(), Violation> {
        let core = u16::try_from(frame.core).map_err(|_| Violation(format!("a request for core {}", frame.core)))?;
        if self.running.borrow().contains_key(&frame.id) {
            return Err(Violation(format!("two requests with the id {}", frame.id)));
        }
        if let Some(error) = self.refusal(class, &frame) {
            self.out.of(class).put(Body::Failure(failure::to_frame(frame.id, &error)));
            return Ok(());
        }
        let deadline = deadline(self.env.recently(), Duration::from_micros(frame.time_to_live_us));
        let (id, bytes) = (frame.id, weight(&frame.body));
        let running = Rc::new(Running {
            class,
            bytes,
            deadline,
            over: Cell::new(false),
            credit: Cell::new(frame.credit),
            changed: Event::default(),
        });
        self.running.borrow_mut().insert(id, running.clone());
        self.counts[class.index()].set(self.counts[class.index()].get() + 1);
        self.bytes[class.index()].set(self.bytes[class.index()].get() + bytes);
        self.sweep.note(deadline);
        let request = Request { from: self.from.clone(), core: ShardId(core), class, body: frame.body, deadline };
        let reply = Reply { answerer: self.clone(), id, running };
        if frame.credit > 0 {
            self.handler.stream(request, Chunks { reply, number: 0, sent_bytes: 0 });
        } else {
            self.handler.request(request, reply);
        }
        Ok(())
    }

    fn refusal(&self, class: Class, frame: &RequestFrame) -> Option<Error> {
        if self.refusing.get() {
            return Some(failure::closing());
        }
        let full = self.counts[class.index()].get() >= limits::CALLS_PER_LINK_MAX
            || self.bytes[class.index()].get() + weight(&frame.body) > limits::CALL_BYTES_PER_LINK_MAX;
        full.then(|| Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many requests on one connection between nodes"))
    }

    pub fn receive_message(&self, class: Class, core: u32, body: Bytes) -> Result<(), Violation> {
        let core = u16::try_from(core).map_err(|_| Violation(format!("a message for core {core}")))?;
        self.handler.message(&self.from, ShardId(core), class, body);
        Ok(())
    }

    pub fn receive_credit(&self, id: u64, bytes: u64) {
        if let Some(running) = self.running.borrow().get(&id) {
            running.credit.set(running.credit.get().max(bytes));
            running.changed.notify();
        }
    }

    pub fn receive_cancel(&self, id: u64) {
        self.end(id);
    }

    /// Takes a request off the table; false when it was not there.
    fn end(&self, id: u64) -> bool {
        let Some(running) = self.running.borrow_mut().remove(&id) else { return false };
        let class = running.class.index();
        self.counts[class].set(self.counts[class].get() - 1);
        self.bytes[class].set(self.bytes[class].get() - running.bytes);
        running.over.set(true);
        running.changed.notify();
        self.ended.notify();
        true
    }

    fn expire(&self, now: Duration) -> Option<Duration> {
        let (mut earliest, mut over) = (None, Vec::new());
        for (id, running) in &*self.running.borrow() {
            if running.deadline <= now {
                over.push(*id);
            } else if earliest.is_none_or(|earliest| running.deadline < earliest) {
                earliest = Some(running.deadline);
            }
        }
        for id in over {
            self.end(id);
        }
        earliest
    }

    /// The connection has ended: nobody waits for anything.
    pub fn close(&self, why: &Error) {
        self.out.close(why);
        self.sweep.end();
        let ids: Vec<u64> = self.running.borrow().keys().copied().collect();
        for id in ids {
            self.end(id);
        }
    }
}

/// The way back for one answer.
pub struct Reply {
    answerer: Rc<Answerer>,
    id: u64,
    running: Rc<Running>,
}

impl Reply {
    /// Answers. If nobody waits any more, nothing happens.
    pub fn send(self, answer: Result<Bytes>) {
        let answer = answer.and_then(|body| match body.len() {
            len if len > limits::FRAME_BODY_BYTES_MAX => {
                Err(failure::too_long(len, limits::FRAME_BODY_BYTES_MAX).with_effect(Effect::Unknown))
            }
            _ => Ok(body),
        });
        self.finish(answer.map(|body| (body, 0)));
    }

    fn finish(&self, answer: Result<(Bytes, u64)>) {
        if self.answerer.out.is_closed() || !self.answerer.end(self.id) {
            return;
        }
        let outbox = self.answerer.out.of(self.running.class);
        let id = self.id;
        let answer = answer.and_then(|(body, chunks)| {
            if outbox.len() > limits::ANSWER_QUEUE_BYTES_MAX {
                let error = Error::new(SqlState::OUT_OF_MEMORY, "too many answers wait for a node that does not read");
                return Err(error.with_effect(Effect::Unknown));
            }
            Ok(Response { id, body, chunks })
        });
        outbox.put(match answer {
            Ok(response) => Body::Response(response),
            Err(error) => Body::Failure(failure::to_frame(id, &error)),
        });
    }

    /// Runs a future and answers with what it gives; it is dropped when the caller gives up. Box a large one: the task stores it
    /// several times.
    pub fn answer_with(self, class: TaskClass, future: impl Future<Output = Result<Bytes>> + 'static) {
        let env = self.answerer.env.clone();
        let work = async move {
            let answer = self.unless_cancelled(future).await;
            if let Some(answer) = answer {
                self.send(answer);
            }
        };
        env.spawn(class, work).detach();
    }

    /// Runs a future as long as somebody waits; `None` when nobody does any more.
    pub async fn unless_cancelled<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let (mut future, mut cancelled) = (pin!(future), pin!(self.cancelled()));
        std::future::poll_fn(|context| {
            if cancelled.as_mut().poll(context).is_ready() {
                return Poll::Ready(None);
            }
            future.as_mut().poll(context).map(Some)
        })
        .await
    }

    /// Whether nobody waits any more.
    pub fn is_cancelled(&self) -> bool {
        self.running.over.get()
    }

    /// Waits until nobody waits any more.
    pub async fn cancelled(&self) {
        self.running.changed.until(|| self.is_cancelled().then_some(())).await;
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if !self.is_cancelled() {
            // As when its handler has panicked, at whatever point.
            self.finish(Err(Error::internal("the request was dropped without an answer").with_effect(Effect::Unknown)));
        }
    }
}

/// The way back for an answer in chunks.
pub struct Chunks {
    reply: Reply,
    number: u64,
    sent_bytes: u64,
}

impl Chunks {
    /// Sends bytes, in as many chunks as they need. Waits for credit and room; an error when nobody waits any more.
    pub async fn send(&mut self, mut bytes: Bytes) -> Result<()> {
        while !bytes.is_empty() {
            let body = bytes.split_to(bytes.len().min(limits::CHUNK_BYTES_MAX));
            let wanted = self.sent_bytes + body.len() as u64;
            let running = &self.reply.running;
            let may = || (running.over.get() || running.credit.get() >= wanted).then_some(());
            running.changed.until(may).await;
            let room = self.reply.answerer.out.room(running.class, limits::CHUNK_QUEUE_BYTES);
            self.reply.unless_cancelled(room).await.ok_or_else(abandoned)??;
            let chunk = Chunk { id: self.reply.id, number: self.number, body };
            self.reply.answerer.out.of(self.reply.running.class).put(Body::Chunk(chunk));
            self.sent_bytes = wanted;
            self.number += 1;
        }
        Ok(())
    }

    /// All chunks were sent, or an error instead of the rest.
    pub fn finish(self, result: Result<()>) {
        self.reply.finish(result.map(|()| (Bytes::new(), self.number)));
    }

    /// Resolves when nobody waits any more, with the error that [`Chunks::send`] gives then.
    pub fn abandoned(&self) -> impl Future<Output = Error> + use<> {
        let running = self.reply.running.clone();
        async move { running.changed.until(|| running.over.get().then(abandoned)).await }
    }
}

fn abandoned() -> Error {
    Error::new(SqlState::QUERY_CANCELED, "nobody waits for the answer any more")
}
