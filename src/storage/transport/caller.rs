//! The asking side of a connection: requests under way, and what comes back for each.
//!
//! A request has a place in a table; its id is a serial number with that place in the low bits, so an answer finds it at once
//! and a late one for a request that is gone finds nobody. Whoever waits holds a [`Ticket`]: dropping it, by cancellation or
//! at a deadline, tells the other side that nobody waits.
//!
//! Credit: at most so many unanswered requests and bytes of them for each class ([`Permits`]; a caller waits for its
//! turn), and for the chunks of a long answer a window that moves on as they are read. So what this side holds is
//! bounded whatever the other does: chunks beyond the window break the protocol.

use super::{
    Class,
    event::{Crowded, Permits},
    failure,
    frame::{Body, Cancel, Chunk, Credit, Request, Response, Violation},
    outbox::Outboxes,
    sweep::{Sweep, deadline},
    weight,
};
use crate::{
    base::{ids::ShardId, limits},
    env::Env,
    error::{Error, Result},
};
use bytes::Bytes;
use slab::Slab;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// Bits of an id that are a place in the table.
const PLACE_BITS: u32 = 16;
const _: () = assert!(limits::CALLS_PER_LINK_MAX * Class::ALL.len() <= 1 << PLACE_BITS);

/// What is asked of the other side.
pub(super) struct Ask {
    pub core: ShardId,
    pub class: Class,
    pub body: Bytes,
    pub began: Duration,
    pub time_to_live: Duration,
    /// Bytes of chunks that may come at once; 0 asks for one answer.
    pub credit: u64,
}

/// The asking side of one connection.
pub(super) struct Caller {
    env: Env,
    /// The peer, for errors.
    peer: Rc<str>,
    pub out: Rc<Outboxes>,
    slots: RefCell<Slab<Slot>>,
    serial: Cell<u64>,
    permits: [Permits; Class::ALL.len()],
    sweep: Sweep,
}

struct Slot {
    id: u64,
    class: Class,
    batch: u64,
    bytes: usize,
    /// None once this side has ended it.
    deadline: Option<Duration>,
    time_to_live: Duration,
    answer: Answer,
    waker: Option<Waker>,
}

enum Answer {
    None,
    Whole(Bytes),
    Parts(Box<Parts>),
    Failed(Error),
}

/// A long answer on its way.
#[derive(Default)]
struct Parts {
    ready: VecDeque<Bytes>,
    /// Those that overtook others.
    early: BTreeMap<u64, Bytes>,
    /// The number of the next one to become ready.
    next: u64,
    /// How many there are, once known.
    total: Option<u64>,
    received_bytes: u64,
    read_bytes: u64,
    credit: u64,
    /// How it ended; chunks that came before are given first.
    failed: Option<Error>,
}

impl Caller {
    pub fn new(env: Env, peer: Rc<str>, out: Rc<Outboxes>) -> Caller {
        let permits = || {
            Permits::new(
                limits::CALLS_PER_LINK_MAX,
                limits::CALL_BYTES_PER_LINK_MAX,
                limits::WAITING_CALLS_PER_LINK_MAX,
            )
        };
        let permits = Class::ALL.map(|_| permits());
        let sweep = Sweep::default();
        Caller { env, peer, out, slots: RefCell::default(), serial: Cell::new(1), permits, sweep }
    }

    /// The name of the other side.
    pub fn peer(&self) -> &str {
        &self.peer
    }

    /// Looks after deadlines as long as the connection lives.
    pub async fn watch(self: Rc<Caller>) {
        self.sweep.run(&self.env, |now| self.expire(now)).await;
    }

    /// Requests that nobody has answered.
    pub fn under_way(&self) -> usize {
        self.slots.borrow().len()
    }

    /// Takes the permit for a request, if that needs no waiting.
    #[inline]
    pub fn try_permit(&self, class: Class, body: &Bytes) -> bool {
        self.permits[class.index()].take_now(weight(body))
    }

    /// The same, when the request has its turn.
    pub async fn permit(&self, class: Class, body: &Bytes, time_to_live: Duration) -> Result<()> {
        let turn = self.permits[class.index()].take(weight(body));
        match self.env.timeout(deadline(Duration::ZERO, time_to_live), turn).await {
            Some(Ok(())) => Ok(()),
            Some(Err(Crowded)) => Err(failure::crowded(&self.peer)),
            None => Err(failure::timed_out(&self.peer, time_to_live, false)),
        }
    }

    /// Sends a request that has its permit.
    pub fn ask(self: Rc<Caller>, ask: Ask) -> Result<Ticket> {
        if let Some(error) = self.out.closed() {
            self.permits[ask.class.index()].give_back(weight(&ask.body));
            return Err(failure::under_way(&error, false));
        }
        let deadline = deadline(ask.began, ask.time_to_live);
        let id = self.insert(&ask, deadline);
        let request = Request {
            id,
            core: u32::from(ask.core.0),
            time_to_live_us: u64::try_from(deadline.saturating_sub(self.env.recently()).as_micros())
                .unwrap_or(u64::MAX),
            body: ask.body,
            credit: ask.credit,
        };
        self.out.of(ask.class).put(Body::Request(request));
        self.sweep.note(deadline);
        Ok(Ticket { caller: self, id })
    }

    fn insert(&self, ask: &Ask, deadline: Duration) -> u64 {
        let mut slots = self.slots.borrow_mut();
        let entry = slots.vacant_entry();
        let serial = self.serial.get();
        self.serial.set(serial + 1);
        let id = serial << PLACE_BITS | entry.key() as u64;
        let answer = match ask.credit {
            0 => Answer::None,
            credit => Answer::Parts(Box::new(Parts { credit, ..Parts::default() })),
        };
        entry.insert(Slot {
            id,
            class: ask.class,
            batch: self.out.of(ask.class).batch(),
            bytes: weight(&ask.body),
            deadline: Some(deadline),
            time_to_live: ask.time_to_live,
            answer,
            waker: None,
        });
        id
    }

    /// Does something with a request that is under way.
    fn with<T>(&self, id: u64, change: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.get_mut(place(id)).filter(|slot| slot.id == id)?;
        Some(change(slot))
    }

    /// Changes the answer of a request and wakes who waits for it.
    fn update(&self, id: u64, change: impl FnOnce(&mut Answer) -> Result<(), Violation>) -> Result<(), Violation> {
        let changed = self.with(id, |slot| {
            // It stays: a task whose waker nobody keeps has to make a new one.
            slot.waker.iter().for_each(Waker::wake_by_ref);
            change(&mut slot.answer)
        });
        changed.unwrap_or(Ok(()))
    }

    /// An answer, or the end of one in chunks.
    #[inline]
    pub fn receive_response(&self, response: Response) -> Result<(), Violation> {
        self.update(response.id, |answer| {
            match answer {
                Answer::None => *answer = Answer::Whole(response.body),
                Answer::Parts(parts) if parts.total.is_none() => parts.total = Some(response.chunks),
                // The request has timed out here, and its caller has not run since.
                Answer::Failed(_) => {}
                _ => return Err(Violation("two answers to one request".into())),
            }
            Ok(())
        })
    }

    /// An error as answer.
    pub fn receive_failure(&self, id: u64, error: Error) -> Result<(), Violation> {
        self.update(id, |answer| {
            match answer {
                Answer::Parts(parts) => parts.failed = Some(error),
                Answer::None => *answer = Answer::Failed(error),
                Answer::Failed(_) => {}
                Answer::Whole(_) => return Err(Violation("two answers to one request".into())),
            }
            Ok(())
        })
    }

    /// A part of an answer.
    pub fn receive_chunk(&self, chunk: Chunk) -> Result<(), Violation> {
        self.update(chunk.id, |answer| match answer {
            Answer::Parts(parts) => parts.receive(chunk.number, chunk.body),
            _ => Err(Violation("a chunk for a request that asked for none".into())),
        })
    }

    #[inline]
    fn poll_answer(&self, id: u64, context: &mut Context<'_>) -> Poll<Result<Bytes>> {
        let found = self.with(id, |slot| {
            if let Answer::None = slot.answer {
                slot.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            slot.deadline = None;
            Poll::Ready(match std::mem::replace(&mut slot.answer, Answer::None) {
                Answer::Whole(body) => Ok(body),
                Answer::Failed(error) => Err(error),
                Answer::None | Answer::Parts(_) => Err(Error::internal("chunks were asked for")),
            })
        });
        found.unwrap_or_else(|| Poll::Ready(Err(Error::internal("a request was answered twice"))))
    }

    fn poll_chunk(&self, id: u64, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>>> {
        let found = self.with(id, |slot| {
            let Answer::Parts(parts) = &mut slot.answer else {
                return Poll::Ready((Err(Error::internal("chunks were not asked for")), None));
            };
            let next = parts.next();
            if matches!(next, Poll::Pending) {
                slot.waker = Some(context.waker().clone());
            }
            next.map(|next| (next, parts.more_credit().map(|bytes| (slot.class, bytes))))
        });
        match found {
            Some(Poll::Ready((next, credit))) => {
                if !matches!(next, Ok(Some(_))) {
                    self.remove(id);
                } else if let Some((class, bytes)) = credit {
                    self.out.of(class).put(Body::Credit(Credit { id, bytes }));
                }
                Poll::Ready(next)
            }
            Some(Poll::Pending) => Poll::Pending,
            // It has ended before.
            None => Poll::Ready(Ok(None)),
        }
    }

    /// Gives the class of a request that this side has not ended before.
    fn remove(&self, id: u64) -> Option<Class> {
        let (class, bytes, is_open) = self.with(id, |slot| (slot.class, slot.bytes, slot.deadline.is_some()))?;
        self.slots.borrow_mut().remove(place(id));
        self.permits[class.index()].give_back(bytes);
        is_open.then_some(class)
    }

    /// Nobody waits any more.
    fn abandon(&self, id: u64) {
        if let Some(class) = self.remove(id) {
            self.cancel(class, id);
        }
    }

    fn cancel(&self, class: Class, id: u64) {
        if !self.out.is_closed() {
            self.out.of(class).put(Body::Cancel(Cancel { id }));
        }
    }

    /// Ends what has run out of time; gives the earliest deadline that is left.
    fn expire(&self, now: Duration) -> Option<Duration> {
        let (mut earliest, mut over) = (None, Vec::new());
        for (_, slot) in &*self.slots.borrow() {
            match slot.deadline {
                None => {}
                Some(deadline) if deadline <= now => over.push(slot.id),
                Some(deadline) => earliest = Some(earliest.map_or(deadline, |earliest| deadline.min(earliest))),
            }
        }
        for id in over {
            self.fail(id, |slot, left| failure::timed_out(&self.peer, slot.time_to_live, left));
        }
        earliest
    }

    /// Ends a request from this side.
    fn fail(&self, id: u64, error: impl FnOnce(&Slot, bool) -> Error) {
        let waker = self.with(id, |slot| {
            let error = error(slot, self.out.has_left(slot.class, slot.batch));
            slot.deadline = None;
            match &mut slot.answer {
                Answer::None => slot.answer = Answer::Failed(error),
                Answer::Parts(parts) if !parts.is_complete() && parts.failed.is_none() => parts.failed = Some(error),
                _ => return None,
            }
            self.cancel(slot.class, id);
            slot.waker.take()
        });
        if let Some(waker) = waker.flatten() {
            waker.wake();
        }
    }

    /// The connection has ended: so have all requests.
    pub fn close(&self, why: &Error) {
        self.out.close(why);
        self.sweep.end();
        let ids: Vec<u64> = self.slots.borrow().iter().map(|(_, slot)| slot.id).collect();
        for id in ids {
            self.fail(id, |_, left| failure::under_way(why, left));
        }
    }
}

fn place(id: u64) -> usize {
    (id & ((1 << PLACE_BITS) - 1)) as usize
}

impl Parts {
    fn receive(&mut self, number: u64, body: Bytes) -> Result<(), Violation> {
        if number < self.next || self.early.contains_key(&number) {
            // A copy: a network may repeat.
            return Ok(());
        }
        if body.is_empty() {
            return Err(Violation("an empty chunk".into()));
        }
        self.received_bytes += body.len() as u64;
        if self.received_bytes > self.credit {
            return Err(Violation("more chunks than were asked for".into()));
        }
        self.early.insert(number, body);
        while let Some(body) = self.early.remove(&self.next) {
            self.ready.push_back(body);
            self.next += 1;
        }
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.total.is_some_and(|total| self.next >= total)
    }

    fn next(&mut self) -> Poll<Result<Option<Bytes>>> {
        if let Some(chunk) = self.ready.pop_front() {
            self.read_bytes += chunk.len() as u64;
            return Poll::Ready(Ok(Some(chunk)));
        }
        if let Some(error) = self.failed.take() {
            return Poll::Ready(Err(error));
        }
        if self.is_complete() { Poll::Ready(Ok(None)) } else { Poll::Pending }
    }

    /// The window moves on when half of it was read.
    fn more_credit(&mut self) -> Option<u64> {
        let credit = self.read_bytes + limits::CHUNK_WINDOW_BYTES;
        if credit - self.credit < limits::CHUNK_WINDOW_BYTES / 2 || self.total.is_some() {
            return None;
        }
        self.credit = credit;
        Some(credit)
    }
}

/// A request under way. Dropped, it is cancelled.
pub(super) struct Ticket {
    caller: Rc<Caller>,
    id: u64,
}

impl Ticket {
    /// The one answer.
    pub fn answer(self) -> impl Future<Output = Result<Bytes>> {
        poll_fn(move |context| self.caller.poll_answer(self.id, context))
    }

    /// The next chunk; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        poll_fn(|context| self.caller.poll_chunk(self.id, context)).await
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.caller.abandon(self.id);
    }
}
