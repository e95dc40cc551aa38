//! Calls from any thread into a core.

use crate::{
    base::sqlstate::SqlState,
    coordinator::{
        Change, Coordinator,
        key_calls::{self, Respond},
    },
    env::{
        TaskClass,
        queue::{Sender, TrySendError},
        wait::{self, Answer, Promise},
    },
    error::{Effect, Error, Result},
    server::http,
};
use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Asynchronous calls that may be in flight on one core. The rest of its queue is for blocking calls and commands.
const IN_FLIGHT_MAX: usize = 512;

/// Work for a core: makes a future there.
pub type Work = Box<dyn FnOnce(Coordinator) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// What a core is told from outside.
pub enum Command {
    Run(Work),
    /// These two are data and no closures, so that the core can run many of them together.
    Get(Vec<u8>, Caller<Result<Option<Vec<u8>>>>),
    Write(Change, Caller<Result<()>>),
    /// The catalog is there: open the doors.
    Serve,
    /// The first core serves: open the HTTP listener. Before that, `/ready` on another core would say yes too early.
    ListenHttp,
    /// For the first core: a command that another core's HTTP listener has received, and where its result goes.
    Manage(http::Command, Sender<Result<serde_json::Value>>),
    Stop,
}

/// Where the result of a call goes.
pub struct Caller<T> {
    permit: Option<Permit>,
    promise: Promise<T>,
}

impl<T> Caller<T> {
    fn answer(self, output: T) {
        drop(self.permit);
        self.promise.fulfil(output);
    }
}

impl<T: 'static> Respond<T> for Caller<Result<T>> {
    fn respond(self, result: Result<T>) {
        self.answer(result);
    }
}

/// Starts the gets and the writes at the front of a core's queue, as one task for each kind.
pub(super) fn start_key_calls(coordinator: &Coordinator, waiting: &mut VecDeque<Command>) {
    let (env, mut gets, mut writes) = (coordinator.shard().env(), Vec::new(), Vec::new());
    for _ in 0..key_calls::CALLS_MAX {
        match waiting.pop_front_if(|command| matches!(command, Command::Get(..) | Command::Write(..))) {
            Some(Command::Get(key, caller)) => gets.push((key, caller)),
            Some(Command::Write(change, caller)) => writes.push((change, caller)),
            _ => break,
        }
    }
    if !gets.is_empty() {
        env.spawn(TaskClass::Query, key_calls::get(coordinator.clone(), gets)).detach();
    }
    if !writes.is_empty() {
        env.spawn(TaskClass::Query, key_calls::write(coordinator.clone(), writes)).detach();
    }
}

/// Runs `body` on a core and waits for what it gives.
pub fn run_blocking<T, F>(commands: &Sender<Command>, body: impl FnOnce(Coordinator) -> F + Send + 'static) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    send_blocking(commands, |caller| running(body, caller))
}

/// Hands a command to a core and waits for its result.
pub(super) fn send_blocking<T>(commands: &Sender<Command>, command: impl FnOnce(Caller<T>) -> Command) -> Result<T> {
    wait::block_on(answer_of(send(commands, None, command)?))
}

/// The command that runs `body`.
pub(super) fn running<T, F>(body: impl FnOnce(Coordinator) -> F + Send + 'static, caller: Caller<T>) -> Command
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    // The body's future is made inside, or this one would have room for it twice.
    let work: Work = Box::new(move |coordinator| Box::pin(async move { caller.answer(body(coordinator).await) }));
    Command::Run(work)
}

/// Hands a command to a core. The permit is given back when it has run.
fn send<T>(
    commands: &Sender<Command>,
    permit: Option<Permit>,
    command: impl FnOnce(Caller<T>) -> Command,
) -> Result<Answer<T>> {
    let (promise, answer) = wait::oneshot();
    commands.try_send(command(Caller { permit, promise })).map_err(|refused| match refused {
        TrySendError::Full(_) => Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many calls wait for this core")
            .with_hint("Try again, or use fewer threads."),
        TrySendError::Closed(_) => Error::new(SqlState::ADMIN_SHUTDOWN, "the node has stopped"),
    })?;
    Ok(answer)
}

async fn answer_of<T>(answer: Answer<T>) -> Result<T> {
    let stopped = || Error::new(SqlState::ADMIN_SHUTDOWN, "the node stopped during the call");
    answer.await.ok_or_else(|| stopped().with_effect(Effect::Unknown))
}

/// An operation that a [`Node`](super::Node) runs while its caller goes on. Await it on any executor, or [wait](Call::wait) for it.
///
/// It starts when it is made, unless its core has 512 calls in flight: then it starts when it is polled and there is room. Calls in
/// flight take effect in any order. Dropping a call does not cancel it once it has started.
#[must_use = "only the result tells whether the operation has taken effect"]
pub struct Call<T>(Pin<Box<dyn Future<Output = Result<T>> + Send>>);

impl<T: Send + 'static> Call<T> {
    /// Starts a command on a core.
    pub(super) fn start(
        commands: &Sender<Command>,
        in_flight: &Arc<InFlight>,
        command: impl FnOnce(Caller<Result<T>>) -> Command + Send + 'static,
    ) -> Call<T> {
        if let Some(permit) = in_flight.admit(None) {
            let sent = send(commands, Some(permit), command);
            return Call::of(async move { answer_of(sent?).await? });
        }
        let (commands, in_flight) = (commands.clone(), in_flight.clone());
        Call::of(async move {
            let admitted =
                |context: &mut Context<'_>| in_flight.admit(Some(context.waker())).map_or(Poll::Pending, Poll::Ready);
            let permit = poll_fn(admitted).await;
            let answer = send(&commands, Some(permit), command)?;
            answer_of(answer).await?
        })
    }

    pub(super) fn of(future: impl Future<Output = Result<T>> + Send + 'static) -> Call<T> {
        Call(Box::pin(future))
    }
}

impl<T> Call<T> {
    /// Blocks this thread until the result is there. Not to be called from a core.
    pub fn wait(self) -> Result<T> {
        wait::block_on(self)
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        self.0.as_mut().poll(context)
    }
}

/// The asynchronous calls that are in flight on one core, and the tasks that wait to start one.
#[derive(Default)]
pub(super) struct InFlight(Mutex<Calls>);

#[derive(Default)]
struct Calls {
    running: usize,
    waiting: Vec<Waker>,
    /// Since the waiting tasks were last woken.
    ended: usize,
}

/// Counts one call as in flight until it is dropped.
struct Permit(Arc<InFlight>);

impl InFlight {
    /// No code under this lock can panic half-way through a change, so a poisoned lock is still good.
    fn lock(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A permit if there is room. Otherwise `waker` is woken when there may be.
    fn admit(self: &Arc<Self>, waker: Option<&Waker>) -> Option<Permit> {
        let Calls { running, waiting, .. } = &mut *self.lock();
        if *running < IN_FLIGHT_MAX {
            *running += 1;
            return Some(Permit(self.clone()));
        }
        let is_new = waker.is_some_and(|waker| !waiting.last().is_some_and(|last| last.will_wake(waker)));
        waiting.extend(waker.filter(|_| is_new).cloned());
        None
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.running -= 1;
        state.ended += 1;
        // All are woken, since some may be gone. So that happens only after many calls, or once there is much room.
        let is_due = state.ended >= IN_FLIGHT_MAX / 4 || state.running <= IN_FLIGHT_MAX * 3 / 4;
        let waiting = if is_due { std::mem::take(&mut state.waiting) } else { Vec::new() };
        state.ended = if is_due { 0 } else { state.ended };
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// Spreads calls over the cores.
pub fn next_core(cores: usize) -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed) % cores
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Wake;

    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_waiting_call_starts_although_others_keep_the_core_nearly_full() {
        let (in_flight, wakes) = (Arc::new(InFlight::default()), Arc::new(Wakes(AtomicUsize::new(0))));
        let mut permits: Vec<_> = std::iter::from_fn(|| in_flight.admit(None)).collect();
        assert!(in_flight.admit(Some(&Waker::from(wakes.clone()))).is_none());
        permits.truncate(IN_FLIGHT_MAX - 10);
        for _ in 0..IN_FLIGHT_MAX {
            drop(in_flight.admit(None).expect("there is room"));
        }
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    }
}
