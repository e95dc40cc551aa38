//! The thread that does a driver's I/O. Callers on any thread or executor reach it through a bounded queue.

use super::{
    DriverOptions,
    batcher::Batcher,
    dispatch::Dispatcher,
    job::{Job, Operation},
};
use crate::{
    base::{limits::CALLS_PER_LINK_MAX, sqlstate::SqlState},
    env::{
        Env,
        queue::{self, Receiver, Sender},
        threads, wait,
    },
    error::{Effect, Error, Result},
    transport::kv::{self, Login, Response},
};

/// Calls that wait for the thread; further callers wait for room.
const QUEUED_MAX: usize = 1024;
/// As many as one connection takes, so that none is refused.
const IN_FLIGHT_MAX: usize = CALLS_PER_LINK_MAX;

/// The way to the thread. When it is dropped, the thread finishes the calls in flight, closes its connections and ends.
pub(super) struct Worker(Sender<Job>);

impl Worker {
    pub fn start(options: DriverOptions) -> Result<Worker> {
        let (jobs, receiver) = queue::bounded(QUEUED_MAX);
        let started = threads::start_runtime("driver", move |env| run(env, options, receiver));
        started.map(|_| Worker(jobs)).map_err(|cause| Error::io("cannot start the driver's thread", cause))
    }

    /// Dropping the future does not withdraw a request that is queued.
    pub async fn call(&self, operation: Operation) -> Result<Response> {
        let effect = if kv::is_write(&operation.call) { Effect::Unknown } else { Effect::NotDone };
        let (answer, answered) = wait::oneshot();
        self.0.send(Job { operation, answer }).await.map_err(|_| ended())?;
        answered.await.unwrap_or_else(|| Err(ended().with_effect(effect)))?.into_response()
    }

    /// Queues a request whose answer nobody needs, if there is room.
    pub fn post(&self, operation: Operation) {
        let _ = self.0.try_send(Job { operation, answer: wait::oneshot().0 });
    }
}

async fn run(env: Env, options: DriverOptions, mut jobs: Receiver<Job>) {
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
    let batcher = Batcher::new(env.clone(), dispatcher.clone(), login);
    while jobs.recv_many(&mut arrived).await {
        for job in arrived.drain(..) {
            batcher.until_fewer_than(IN_FLIGHT_MAX).await;
            batcher.accept(job);
        }
        batcher.flush();
        env.yield_if_needed().await;
    }
    batcher.until_fewer_than(1).await;
    dispatcher.close().await;
}

fn ended() -> Error {
    Error::new(SqlState::CONNECTION_FAILURE, "the driver's thread has ended or did not start")
        .with_hint("It needs a few threads and file descriptors; check `ulimit -u` and `ulimit -n`.")
}
