//! Packs the gets, puts and deletes that wait for one core into batches, and sends all other calls one by one.
//!
//! No timer is involved. An operation leaves at once unless its lane has several batches in flight; then it leaves when one of them
//! is answered, or when enough others have joined it. Gets and writes have separate lanes, so that no get waits for a sync.
//!
//! A batch is sent once. What it leaves undone goes to [`Dispatcher::send`] as a single call, which waits, retries and finds errors.

use super::{
    dispatch::{Delivery, Dispatcher, Target, completion_unknown},
    job::{Job, Operation, batch_item},
};
use crate::{
    base::sqlstate::SqlState,
    env::{Env, TaskClass, signal::Signal, wait::Promise},
    error::{Effect, Error, Result},
    transport::kv::{self, BatchItem, ItemEffect, Login, Outcome, Request, Response, batch::Packer},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::Duration,
};

/// Batches of a lane in flight from which on further operations wait. Writes have one more, which waits at the node for the sync.
const GET_BATCHES: usize = 2;
const WRITE_BATCHES: usize = 3;
/// So many operations leave in any case, or the round trip would limit the throughput.
const ENOUGH_ITEMS: usize = 32;
/// For so long a lane sends single calls after a server has said that it takes no batches.
const REFUSAL_TIME: Duration = Duration::from_secs(5);
/// Namespaces whose lanes are kept.
const NAMESPACES_MAX: usize = 1024;

/// The gets, or the writes, of one namespace for one server.
struct Lane {
    namespace: String,
    target: Target,
    is_write: bool,
    queued: RefCell<VecDeque<Queued>>,
    batches_in_flight: Cell<usize>,
    refused_until: Cell<Duration>,
}

struct Queued {
    job: Job,
    item: BatchItem,
    deadline: Duration,
}

/// By target, and by whether they write.
type Lanes = BTreeMap<(Target, bool), Rc<Lane>>;

/// The calls in flight of one driver.
pub(super) struct Batcher {
    env: Env,
    dispatcher: Rc<Dispatcher>,
    login: Option<Login>,
    /// By namespace.
    lanes: RefCell<BTreeMap<String, Lanes>>,
    /// The lanes that may have a batch to send.
    due: RefCell<Vec<Rc<Lane>>>,
    unanswered: Cell<usize>,
    answered: Signal,
}

impl Batcher {
    pub fn new(env: Env, dispatcher: Rc<Dispatcher>, login: Option<Login>) -> Rc<Batcher> {
        let (lanes, due, unanswered, answered) = Default::default();
        Rc::new(Batcher { env, dispatcher, login, lanes, due, unanswered, answered })
    }

    /// Sends a call, or queues it until [`Batcher::flush`].
    pub fn accept(self: &Rc<Self>, job: Job) {
        self.unanswered.set(self.unanswered.get() + 1);
        let deadline = self.env.recently().saturating_add(job.operation.settings.delivery.timeout);
        let Some((lane, item)) = self.route(&job.operation) else { return self.send_alone(job, deadline) };
        let mut queued = lane.queued.borrow_mut();
        queued.push_back(Queued { job, item, deadline });
        if matches!(queued.len(), 1 | ENOUGH_ITEMS) {
            self.due.borrow_mut().push(lane.clone());
        }
    }

    /// Sends the batches that are due.
    pub fn flush(self: &Rc<Self>) {
        self.due.borrow_mut().drain(..).for_each(|lane| self.send_due(&lane));
    }

    /// Waits until fewer calls are unanswered.
    pub async fn until_fewer_than(self: &Rc<Self>, count: usize) {
        while self.unanswered.get() >= count {
            let answered = self.answered.wait();
            self.flush();
            answered.await;
        }
    }

    fn route(&self, operation: &Operation) -> Option<(Rc<Lane>, BatchItem)> {
        let ((key, value), namespace) = (operation.batchable()?, &operation.settings.request.namespace);
        let lane = self.lane(namespace, self.dispatcher.batch_target(namespace, key)?, kv::is_write(&operation.call));
        let is_open = self.env.recently() >= lane.refused_until.get();
        is_open.then(|| (lane, batch_item(key, value)))
    }

    fn lane(&self, namespace: &str, target: Target, is_write: bool) -> Rc<Lane> {
        let mut all = self.lanes.borrow_mut();
        if let Some(lane) = all.get(namespace).and_then(|lanes| lanes.get(&(target, is_write))) {
            return lane.clone();
        }
        // A lane with queued operations lives on in `due`, or in the task of a batch.
        if all.len() >= NAMESPACES_MAX {
            all.pop_first();
        }
        let (queued, batches_in_flight, refused_until) = Default::default();
        let lane =
            Rc::new(Lane { namespace: namespace.into(), target, is_write, queued, batches_in_flight, refused_until });
        all.entry(namespace.into()).or_default().insert((target, is_write), lane.clone());
        lane
    }

    fn send_due(self: &Rc<Self>, lane: &Rc<Lane>) {
        while let Some((packer, batch)) = lane.take_batch() {
            lane.batches_in_flight.set(lane.batches_in_flight.get() + 1);
            let (this, lane) = (self.clone(), lane.clone());
            let sending = async move {
                this.send_batch(&lane, packer, batch).await;
                lane.batches_in_flight.set(lane.batches_in_flight.get() - 1);
                this.send_due(&lane);
            };
            self.env.spawn(TaskClass::Query, sending).detach();
        }
    }

    async fn send_batch(self: &Rc<Self>, lane: &Lane, packer: Packer, batch: Vec<Queued>) {
        let (namespace, call) = (lane.namespace.clone(), Some(packer.into_call(lane.is_write)));
        let request = Request { namespace, login: self.login.clone(), call, ..Request::default() };
        // All have the driver's timeout, so the oldest has the earliest deadline.
        let deadline = batch.first().map_or(Duration::ZERO, |oldest| oldest.deadline);
        let results = match self.dispatcher.send_batch(lane.target, &request, batch.len(), deadline).await {
            Ok((results, _)) => results,
            Err(error) => return self.fail_batch(lane, batch, &error),
        };
        for (Queued { job, deadline, .. }, result) in batch.into_iter().zip(results) {
            match result.effect {
                Some(effect) => self.answer(job.answer, response_of(effect)),
                None => self.send_alone(job, deadline),
            }
        }
    }

    fn fail_batch(self: &Rc<Self>, lane: &Lane, batch: Vec<Queued>, error: &Error) {
        let now = self.env.now();
        if error.state() == SqlState::FEATURE_NOT_SUPPORTED {
            lane.refused_until.set(now + REFUSAL_TIME);
        }
        // The queued operations would meet the same failure.
        let sent = batch.into_iter().map(|queued| (queued, error.effect()));
        let unsent = lane.queued.take().into_iter().map(|queued| (queued, Effect::NotDone));
        for (Queued { job, deadline, .. }, effect) in sent.chain(unsent) {
            if effect == Effect::Unknown || effect == error.effect() && now >= deadline {
                self.answer(job.answer, Err(error.clone()));
            } else {
                self.send_alone(job, deadline);
            }
        }
    }

    fn send_alone(self: &Rc<Self>, Job { operation, answer }: Job, deadline: Duration) {
        let (this, Operation { settings, session, call, .. }) = (self.clone(), operation);
        let request = Request { session, call: Some(call), login: self.login.clone(), ..settings.request.clone() };
        let delivery = Delivery { timeout: deadline.saturating_sub(self.env.recently()), ..settings.delivery.clone() };
        let sending = async move { this.answer(answer, this.dispatcher.send(request, &delivery).await) };
        self.env.spawn(TaskClass::Query, sending).detach();
    }

    fn answer(&self, promise: Promise<Result<Response>>, response: Result<Response>) {
        promise.fulfil(response);
        self.unanswered.set(self.unanswered.get() - 1);
        self.answered.set();
    }
}

impl Lane {
    /// The oldest operations, if a batch is due.
    fn take_batch(&self) -> Option<(Packer, Vec<Queued>)> {
        let (mut queued, mut packer) = (self.queued.borrow_mut(), Packer::default());
        let is_busy = self.batches_in_flight.get() >= if self.is_write { WRITE_BATCHES } else { GET_BATCHES };
        if queued.is_empty() || is_busy && queued.len() < ENOUGH_ITEMS {
            return None;
        }
        let count = queued.iter().take_while(|next| packer.push(&next.item)).count();
        Some((packer, queued.drain(..count).collect()))
    }
}

/// The response that a single call would have had, as far as its caller needs it.
fn response_of(effect: ItemEffect) -> Result<Response> {
    let outcome = match effect {
        ItemEffect::Found(value) => {
            Outcome::Lookup(kv::Lookup { record: Some(kv::Record { value, ..kv::Record::default() }) })
        }
        ItemEffect::Absent(_) => Outcome::Lookup(kv::Lookup { record: None }),
        ItemEffect::Committed(timestamp) => Outcome::Receipt(kv::Receipt { timestamp, ..kv::Receipt::default() }),
        ItemEffect::Unknown(why) => return Err(completion_unknown(&why)),
    };
    Ok(Response { result: Some(outcome), ..Response::default() })
}
