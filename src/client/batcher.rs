//! Packs the gets, puts and deletes that wait for one core into batches, and sends all other calls one by one.
//!
//! No timer is involved. An operation leaves at once if its lane has no batch in flight. Otherwise it may wait for an answer, or for
//! enough others to join it ([`Lane::is_due`]). Gets and writes have separate lanes, so that no get waits for a sync.
//!
//! A batch is sent once. What it leaves undone goes to [`Dispatcher::send`] as a single call, which waits, retries and finds errors.

use super::{
    dispatch::{CachedMap, Delivery, Dispatcher, Target},
    job::{Answered, Job, Operation},
};
use crate::{
    base::sqlstate::SqlState,
    env::{Env, TaskClass, signal::Signal, wait::Promise},
    error::{Effect, Error, Result},
    transport::kv::{self, Login, Request, batch::Packer},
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
    items_in_flight: Cell<usize>,
    /// The most operations that were lately queued or in flight together.
    load: Cell<usize>,
    /// It is in [`Batcher::due`].
    is_listed: Cell<bool>,
    refused_until: Cell<Duration>,
}

struct Queued {
    job: Job,
    deadline: Duration,
}

/// The routing of the operations that have arrived together, so that only the first for a tablet has to choose its server.
struct Routes {
    namespace: String,
    map: Option<CachedMap>,
    /// By tablet, and by whether they write.
    lanes: BTreeMap<(u32, bool), Option<Rc<Lane>>>,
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
    /// Since the last flush.
    routes: RefCell<Option<Routes>>,
    unanswered: Cell<usize>,
    answered: Signal,
}

impl Batcher {
    pub fn new(env: Env, dispatcher: Rc<Dispatcher>, login: Option<Login>) -> Rc<Batcher> {
        let (lanes, due, routes, unanswered, answered) = Default::default();
        Rc::new(Batcher { env, dispatcher, login, lanes, due, routes, unanswered, answered })
    }

    /// Sends a call, or queues it until [`Batcher::flush`].
    pub fn accept(self: &Rc<Self>, job: Job) {
        self.unanswered.set(self.unanswered.get() + 1);
        let deadline = self.env.recently().saturating_add(job.operation.settings.delivery.timeout);
        let Some(lane) = self.route(&job.operation) else { return self.send_alone(job, deadline) };
        lane.queued.borrow_mut().push_back(Queued { job, deadline });
        if !lane.is_listed.replace(true) {
            self.due.borrow_mut().push(lane);
        }
    }

    /// Sends the batches that are due.
    pub fn flush(self: &Rc<Self>) {
        self.routes.take();
        for lane in self.due.borrow_mut().drain(..) {
            lane.is_listed.set(false);
            self.send_due(&lane);
        }
    }

    /// Waits until fewer calls are unanswered.
    pub async fn until_fewer_than(self: &Rc<Self>, count: usize) {
        while self.unanswered.get() >= count {
            let answered = self.answered.wait();
            self.flush();
            answered.await;
        }
    }

    fn route(&self, operation: &Operation) -> Option<Rc<Lane>> {
        let ((key, _), namespace) = (operation.batchable()?, &operation.settings.request.namespace);
        let (mut routes, is_write) = (self.routes.borrow_mut(), kv::is_write(&operation.call));
        routes.take_if(|routes| routes.namespace != *namespace);
        let Routes { map, lanes, .. } = routes.get_or_insert_with(|| Routes {
            namespace: namespace.clone(),
            map: self.dispatcher.batch_map(namespace),
            lanes: BTreeMap::new(),
        });
        let tablet = map.as_ref().map_or(0, |map| map.0.message.partitions[map.0.partition_of(key)].tablet);
        let choose = || {
            let lane = self.lane(namespace, self.dispatcher.batch_target(namespace, key)?, is_write);
            (self.env.recently() >= lane.refused_until.get()).then_some(lane)
        };
        lanes.entry((tablet, is_write)).or_insert_with(choose).clone()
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
        let (queued, batches_in_flight, items_in_flight, load, is_listed, refused_until) = Default::default();
        let lane = Rc::new(Lane {
            namespace: namespace.into(),
            target,
            is_write,
            queued,
            batches_in_flight,
            items_in_flight,
            load,
            is_listed,
            refused_until,
        });
        all.entry(namespace.into()).or_default().insert((target, is_write), lane.clone());
        lane
    }

    fn send_due(self: &Rc<Self>, lane: &Rc<Lane>) {
        while let Some((packer, batch)) = lane.take_batch() {
            lane.batches_in_flight.set(lane.batches_in_flight.get() + 1);
            let (this, lane, count) = (self.clone(), lane.clone(), batch.len());
            lane.items_in_flight.update(|items| items + count);
            let sending = async move {
                this.send_batch(&lane, packer, batch).await;
                lane.batches_in_flight.set(lane.batches_in_flight.get() - 1);
                lane.items_in_flight.update(|items| items - count);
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
        for (Queued { job, deadline }, result) in batch.into_iter().zip(results) {
            match result.effect {
                Some(effect) => self.answer(job.answer, Ok(Answered::InBatch(effect))),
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
        for (Queued { job, deadline }, effect) in sent.chain(unsent) {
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
        let sending = async move {
            let response = this.dispatcher.send(request, &delivery).await;
            this.answer(answer, response.map(|response| Answered::Alone(Box::new(response))));
        };
        self.env.spawn(TaskClass::Query, sending).detach();
    }

    fn answer(&self, promise: Promise<Result<Answered>>, response: Result<Answered>) {
        promise.fulfil(response);
        self.unanswered.set(self.unanswered.get() - 1);
        self.answered.set();
    }
}

impl Lane {
    /// Whether so many queued operations leave now. Beside other batches they must be a fair part of the load: callers that wait
    /// for their answers return in the groups in which they left, so small batches would stay small.
    fn is_due(&self, queued: usize) -> bool {
        let (batches, batches_max) =
            (self.batches_in_flight.get(), if self.is_write { WRITE_BATCHES } else { GET_BATCHES });
        batches == 0 || queued >= ENOUGH_ITEMS || batches < batches_max && queued >= self.load.get() / batches_max
    }

    /// The oldest operations, if a batch is due.
    fn take_batch(&self) -> Option<(Packer, Vec<Queued>)> {
        let (mut queued, mut packer) = (self.queued.borrow_mut(), Packer::default());
        if queued.is_empty() || !self.is_due(queued.len()) {
            return None;
        }
        self.load.update(|load| (load * 7 / 8).max(queued.len() + self.items_in_flight.get()));
        let items = queued.iter().map_while(|next| next.job.operation.batchable());
        let count = items.take_while(|&(key, value)| packer.push(key, value)).count();
        Some((packer, queued.drain(..count).collect()))
    }
}
