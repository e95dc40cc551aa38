//! Sends the batches that are due and the single calls, on the driver's thread.
//!
//! A batch is sent once. What it leaves undone returns from its callers as single calls, for which [`Dispatcher::send`] waits,
//! retries and finds errors.

use super::{
    batch::{Batch, Kind},
    dispatch::{Delivery, Dispatcher},
    job::{Job, Operation},
    lanes::{LaneId, Lanes, Routes},
};
use crate::{
    base::limits::CALLS_PER_LINK_MAX,
    env::{Env, TaskClass, signal::Signal},
    error::Effect,
    transport::kv::{self, BatchResults, Login, Request},
};
use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

/// As many requests as one connection takes, so that none is refused.
const IN_FLIGHT_MAX: usize = CALLS_PER_LINK_MAX;
/// How often all targets of a namespace are chosen again, so that batches return to a replica that was lost.
const ROUTES_TIME: Duration = Duration::from_secs(1);
/// A batch of so many gets counts as in flight until its callers have taken their results. Otherwise the first of them to return
/// would find the lane idle and leave alone, and a request costs as much as dozens of its gets.
const COLLECTED_ITEMS_MIN: usize = 8;
/// The limit of that wait, since a caller may never poll its future again.
const COLLECTION_MAX: Duration = Duration::from_millis(2);

/// The requests in flight of one driver.
pub(super) struct Batcher {
    env: Env,
    dispatcher: Rc<Dispatcher>,
    lanes: Arc<Lanes>,
    login: Option<Login>,
    /// Of each operation in a batch.
    timeout: Duration,
    unanswered: Cell<usize>,
    answered: Signal,
}

impl Batcher {
    pub fn new(
        env: Env,
        dispatcher: Rc<Dispatcher>,
        lanes: Arc<Lanes>,
        login: Option<Login>,
        timeout: Duration,
    ) -> Rc<Batcher> {
        let (unanswered, answered) = Default::default();
        Rc::new(Batcher { env, dispatcher, lanes, login, timeout, unanswered, answered })
    }

    /// Starts the batches that are due.
    pub fn send_due(self: &Rc<Self>) {
        for (lane, batch) in self.lanes.take_due() {
            let (this, count) = (self.clone(), batch.count);
            let sending = async move {
                this.begin_request().await;
                let collected = (lane.kind == Kind::Get && count >= COLLECTED_ITEMS_MIN).then(|| batch.collected());
                let is_multi_leader = this.send_batch(&lane, batch).await;
                this.correct_routes(&lane.namespace, None);
                if let Some(collected) = collected {
                    this.env.timeout(COLLECTION_MAX, collected).await;
                }
                this.lanes.finish(lane, count, is_multi_leader);
                this.end_request();
                this.send_due();
            };
            self.env.spawn(TaskClass::Query, sending).detach();
        }
    }

    /// Starts a single call, once there is room.
    pub async fn send_alone(self: &Rc<Self>, Job { operation, answer }: Job) {
        self.begin_request().await;
        let (this, Operation { settings, session, call, spent }) = (self.clone(), operation);
        let request = Request { session, call: Some(call), login: self.login.clone(), ..settings.request.clone() };
        let delivery =
            Delivery { timeout: settings.delivery.timeout.saturating_sub(spent), ..settings.delivery.clone() };
        let sending = async move {
            let key = request.key().filter(|_| settings.may_batch(request.is_write()));
            let response = this.dispatcher.send(request, &delivery).await;
            if let Some(key) = key {
                this.correct_routes(&settings.request.namespace, Some(&key));
            }
            answer.fulfil(response);
            this.end_request();
        };
        self.env.spawn(TaskClass::Query, sending).detach();
    }

    /// Waits until nothing is queued or in flight.
    pub async fn until_idle(&self) {
        while self.unanswered.get() > 0 || !self.lanes.is_idle() {
            self.answered.wait().await;
        }
    }

    async fn begin_request(&self) {
        while self.unanswered.get() >= IN_FLIGHT_MAX {
            self.answered.wait().await;
        }
        self.unanswered.update(|count| count + 1);
    }

    fn end_request(&self) {
        self.unanswered.update(|count| count - 1);
        self.answered.set();
    }

    /// Returns whether it has made multi-leader writes.
    async fn send_batch(&self, lane: &LaneId, mut batch: Batch) -> bool {
        if self.dispatcher.is_lost(lane.target) {
            batch.answer(Ok(BatchResults::default()));
            return false;
        }
        let (namespace, call) = (String::from(&*lane.namespace), Some(batch.take_call()));
        let mut request = Request { namespace, login: self.login.clone(), call, ..Request::default() };
        if lane.kind == Kind::Write {
            lane.quorums.add_to(&mut request, batch.clock);
        }
        let deadline = self.timeout.saturating_sub(batch.age.elapsed()).saturating_add(self.env.now());
        let answer = self.dispatcher.send_batch(lane.target, &request, batch.count, deadline).await;
        if let Err(error) = &answer {
            for unsent in self.lanes.fail(lane, error) {
                unsent.answer(if error.effect() == Effect::NotDone {
                    Err(error.clone())
                } else {
                    Ok(BatchResults::default())
                });
            }
        }
        let is_multi_leader = answer.as_ref().is_ok_and(|(results, _)| !results.operations.is_empty());
        batch.answer(answer.map(|(results, _)| results));
        is_multi_leader
    }

    /// Passes on to the lanes what the dispatcher has learned from a request. That of a single call has a key.
    fn correct_routes(&self, namespace: &str, key: Option<&kv::Key>) {
        let (dispatcher, now) = (&self.dispatcher, self.env.recently());
        self.lanes.change_routes(namespace, |routes| match (dispatcher.batch_map(namespace), routes) {
            (_, routes) if dispatcher.is_behind_routers() => *routes = Routes::AnyRouter,
            (None, routes) => *routes = Routes::Nowhere,
            (Some(map), Routes::ByTablet { map: known, targets, expiry })
                if Arc::ptr_eq(&map, known) && now < *expiry =>
            {
                if let Some(tablet) = key.map(|key| map.0.tablet_of(key)) {
                    targets.insert(tablet.0, dispatcher.target_of(tablet));
                }
            }
            (Some(map), routes) => {
                let targets = map.0.tablets().map(|tablet| (tablet.0, dispatcher.target_of(tablet))).collect();
                *routes = Routes::ByTablet { map, targets, expiry: now + ROUTES_TIME };
            }
        });
    }
}

impl Drop for Batcher {
    fn drop(&mut self) {
        self.lanes.close();
    }
}
