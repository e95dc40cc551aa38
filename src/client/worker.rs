//! The thread that does a driver's I/O. Callers on any thread or executor reach it through its lanes, or a bounded queue of single calls.

use super::{
    DriverOptions,
    batcher::Batcher,
    dispatch::Dispatcher,
    ended,
    job::{Job, Operation},
    lanes::Lanes,
};
use crate::{
    env::{
        Env, TaskClass,
        queue::{self, Receiver, Sender},
        threads, wait,
    },
    error::{Effect, Error, Result},
    transport::kv::{self, Login, Response},
};
use std::sync::Arc;

/// Calls that wait for the thread; further callers wait for room.
const QUEUED_MAX: usize = 1024;

/// The way to the thread. When it is dropped, the thread finishes the calls in flight, closes its connections and ends.
pub(super) struct Worker {
    jobs: Sender<Job>,
    pub lanes: Arc<Lanes>,
}

impl Worker {
    pub fn start(options: DriverOptions) -> Result<Worker> {
        let (jobs, receiver) = queue::bounded(QUEUED_MAX);
        let (bell, rings) = queue::bounded(1);
        let lanes = Arc::new(Lanes::new(bell));
        let worker = Worker { jobs, lanes: lanes.clone() };
        let started = threads::start_runtime("driver", move |env| run(env, options, receiver, lanes, rings));
        started.map(|_| worker).map_err(|cause| Error::io("cannot start the driver's thread", cause))
    }

    /// Dropping the future does not withdraw a request that is queued.
    pub async fn call(&self, operation: Operation) -> Result<Response> {
        let effect = if kv::is_write(&operation.call) { Effect::Unknown } else { Effect::NotDone };
        let (answer, answered) = wait::oneshot();
        self.jobs.send(Job { operation, answer }).await.map_err(|_| ended())?;
        answered.await.unwrap_or_else(|| Err(ended().with_effect(effect)))
    }

    /// Queues a request whose answer nobody needs, if there is room.
    pub fn post(&self, operation: Operation) {
        let _ = self.jobs.try_send(Job { operation, answer: wait::oneshot().0 });
    }
}

async fn run(env: Env, options: DriverOptions, mut jobs: Receiver<Job>, lanes: Arc<Lanes>, mut rings: Receiver<()>) {
    let mut arrived: Vec<Job> = Vec::new();
    let dispatcher = match Dispatcher::open(&env, &options).await {
        Ok(dispatcher) => dispatcher,
        Err(error) => {
            while jobs.recv_many(&mut arrived).await {
                arrived.drain(..).for_each(|job| job.answer.fulfil(Err(error.clone())));
            }
            return;
        }
    };
    let login = options.login.map(|(user, password)| Login {
        user: user.into(),
        password: password.expose().to_owned().into(),
        driver: env.random_u64(),
    });
    let batcher = Batcher::new(env.clone(), dispatcher.clone(), lanes, login, options.timeout);
    let sender = batcher.clone();
    let send_batches = async move {
        while rings.yield_and_recv(&mut Vec::new()).await {
            sender.send_due();
        }
    };
    env.spawn(TaskClass::Query, send_batches).detach();
    while jobs.recv_many(&mut arrived).await {
        for job in arrived.drain(..) {
            batcher.send_alone(job).await;
        }
        env.yield_if_needed().await;
    }
    batcher.until_idle().await;
    dispatcher.close().await;
}
