//! The thread that does a driver's I/O. Callers on any thread or executor reach it through a bounded queue.

use super::{
    DriverOptions,
    dispatch::{Delivery, Dispatcher},
};
use crate::{
    base::{limits::CALLS_PER_LINK_MAX, sqlstate::SqlState},
    env::{
        Env, TaskClass,
        queue::{self, Receiver, Sender},
        signal::Signal,
        threads,
    },
    error::{Effect, Error, Result},
    transport::kv::{Login, Request, Response},
};
use std::{cell::Cell, rc::Rc};

/// Calls that wait for the thread; further callers wait for room.
const QUEUED_MAX: usize = 1024;
/// As many as one connection takes, so that none is refused.
const IN_FLIGHT_MAX: usize = CALLS_PER_LINK_MAX;

struct Job {
    request: Request,
    delivery: Delivery,
    answer: flume::Sender<Result<Response>>,
}

/// The way to the thread. When it is dropped, the thread finishes the calls in flight, closes its connections and ends.
pub(super) struct Worker(Sender<Job>);

impl Worker {
    pub fn start(options: DriverOptions) -> Result<Worker> {
        let (jobs, receiver) = queue::bounded(QUEUED_MAX);
        let started = threads::start_runtime("driver", move |env| run(env, options, receiver));
        started.map(|_| Worker(jobs)).map_err(|cause| Error::io("cannot start the driver's thread", cause))
    }

    /// Dropping the future does not withdraw a request that is queued.
    pub async fn call(&self, request: Request, delivery: Delivery) -> Result<Response> {
        let effect = if request.is_write() { Effect::Unknown } else { Effect::NotDone };
        let (answer, answered) = flume::bounded(1);
        self.0.send(Job { request, delivery, answer }).await.map_err(|_| ended())?;
        answered.into_recv_async().await.unwrap_or_else(|_| Err(ended().with_effect(effect)))
    }

    /// Queues a request whose answer nobody needs, if there is room.
    pub fn post(&self, request: Request, delivery: Delivery) {
        let _ = self.0.try_send(Job { request, delivery, answer: flume::bounded(1).0 });
    }
}

async fn run(env: Env, options: DriverOptions, mut jobs: Receiver<Job>) {
    let opened = Dispatcher::open(&env, &options).await;
    let login = options.login.map(|(user, password)| Login {
        user: user.into(),
        password: password.expose().to_owned().into(),
        driver: env.random_u64(),
    });
    let (in_flight, finished, mut batch) = (Rc::new(Cell::new(0)), Signal::new(), Vec::new());
    while jobs.recv_many(&mut batch).await {
        for Job { mut request, delivery, answer } in batch.drain(..) {
            request.login.clone_from(&login);
            while in_flight.get() >= IN_FLIGHT_MAX {
                finished.wait().await;
            }
            in_flight.set(in_flight.get() + 1);
            let (opened, in_flight, finished) = (opened.clone(), in_flight.clone(), finished.clone());
            let work = async move {
                // The caller may have gone.
                let _ = answer.try_send(async { opened?.send(request, &delivery).await }.await);
                in_flight.set(in_flight.get() - 1);
                finished.set();
            };
            env.spawn(TaskClass::Query, work).detach();
        }
    }
    while in_flight.get() > 0 {
        finished.wait().await;
    }
    if let Ok(dispatcher) = opened {
        dispatcher.close().await;
    }
}

fn ended() -> Error {
    Error::new(SqlState::CONNECTION_FAILURE, "the driver's thread has ended or did not start")
        .with_hint("It needs a few threads and file descriptors; check `ulimit -u` and `ulimit -n`.")
}
