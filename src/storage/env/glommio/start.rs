//! Starting a core.

use super::{
    super::{
        Env, TaskClass,
        backend::{self, Choice},
        shutdown,
        signal::oneshot,
    },
    Handle, dma, executor, fatal, kick,
};
use crate::base::boxed::{Boxed, boxed};
use futures_lite::FutureExt;
use glommio::{LocalExecutorBuilder, Placement};
use std::{future::Future, io, os::fd::RawFd, panic::AssertUnwindSafe, thread, time::Duration};

/// How often glommio does a round of its executor unasked. Nothing waits for that: the pump asks for one when it needs it.
const PREEMPT_TIMER: Duration = Duration::from_millis(250);
/// Address space of a core's stack; only the pages it touches take memory. The deepest plans that the limits allow are cloned and
/// dropped on it, by derived code that cannot grow the stack.
const STACK_BYTES: usize = 64 << 20;
/// Memory registered with each of glommio's three rings; larger buffers come from the allocator. It counts against the
/// locked-memory limit.
const RING_MEMORY_BYTES: usize = 64 << 10;

/// A core's thread.
pub struct ShardThread<T: Send + 'static>(thread::JoinHandle<io::Result<T>>);

impl<T: Send + 'static> ShardThread<T> {
    /// Waits for its end.
    pub fn join(self) -> io::Result<T> {
        self.0.join().unwrap_or_else(|_| Err(io::Error::other("the core's thread panicked")))
    }
}

/// Starts a thread on `cpu` (anywhere when `None`) with a runtime, and runs there the future that `body` makes. The
/// thread ends with that future; tasks left over are cancelled. The back end is the one that the calling thread has selected.
pub fn start_shard<F, T>(
    cpu: Option<usize>,
    name: &str,
    body: impl FnOnce(Env) -> F + Send + 'static,
) -> io::Result<ShardThread<T>>
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    start_boxed(cpu, name, Box::new(move |env| boxed(body(env))))
}

/// Makes the main task of a core.
type Body<T> = Box<dyn FnOnce(Env) -> Boxed<'static, T> + Send>;

/// Compiled once for each type of result, and not for each caller.
#[inline(never)]
fn start_boxed<T: Send + 'static>(cpu: Option<usize>, name: &str, body: Body<T>) -> io::Result<ShardThread<T>> {
    let choice = backend::current();
    let start = move || {
        let _selection = backend::inherit(choice);
        let main = move |rings| run(choice, rings, cpu, body);
        let output =
            if choice.uses_glommio { run_on_glommio(main)? } else { executor::run(main(Vec::new())).flatten() };
        output.ok_or_else(|| io::Error::other("the core's main task did not complete"))
    };
    Ok(ShardThread(thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(start)?))
}

/// `main` gets the descriptors of glommio's rings.
fn run_on_glommio<F: Future>(main: impl FnOnce(Vec<RawFd>) -> F) -> io::Result<F::Output> {
    // Before the runtime runs anything: its first sleep may come before its first task.
    let watched = kick::expect().inspect_err(|error| {
        tracing::warn!("the shard may pause at times: cannot start the kicker thread: {error}");
    });
    let builder =
        LocalExecutorBuilder::new(Placement::Unbound).preempt_timer(PREEMPT_TIMER).io_memory(RING_MEMORY_BYTES);
    let (runtime, rings) = dma::rings_made_by(|| builder.make().map_err(io::Error::from));
    Ok(runtime?.run(async {
        watched.iter().for_each(kick::watch);
        main(rings).await
    }))
}

/// What a core does, from its first task on.
async fn run<T: 'static>(choice: Choice, rings: Vec<RawFd>, cpu: Option<usize>, body: Body<T>) -> Option<T> {
    // Before this thread is bound to a CPU, which those it starts would be, too.
    let handle = Handle::new(choice, &rings, cpu.is_some())
        .unwrap_or_else(|error| fatal(&format!("cannot start a core: {error}")));
    // glommio reads the CPUs from sysfs and so ignores cgroups; the list in `cpu.rs` does not.
    if let Some(cpu) = cpu
        && let Err(error) = super::super::cpu::pin(cpu)
    {
        tracing::warn!(cpu, "the shard runs unpinned: {error}");
    }
    let network = handle.0.network.clone();
    let (pump, (ended, pump_end)) = (network.clone(), oneshot());
    let (runnable, (sender, output)) = (network.runnable.clone(), oneshot());
    let main = async move {
        let body = AssertUnwindSafe(async move { body(Env::Glommio(handle)).await });
        // A panic has been reported by its hook.
        sender.send(body.catch_unwind().await.ok());
        runnable.cancel_all();
    };
    network.runnable.spawn(TaskClass::Query, Box::pin(main)).detach();
    network.runnable.scheduler.spawn(TaskClass::Query, async move {
        pump.run().await;
        ended.send(());
    });
    pump_end.await;
    network.end();
    shutdown::forget_thread();
    output.await.flatten()
}

/// Runs a future on a core of its own and waits for it: for tools and tests. A panic inside goes on in the caller.
pub fn block_on<F, T>(body: impl FnOnce(Env) -> F + Send + 'static) -> T
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let (sender, receiver) = std::sync::mpsc::channel();
    let started = start_shard(None, "block-on", move |env| async move {
        let outcome = AssertUnwindSafe(body(env)).catch_unwind().await;
        // The receiver waits below.
        let _ = sender.send(outcome);
    });
    let thread = started.unwrap_or_else(|error| panic!("cannot start a runtime: {error}"));
    let outcome = receiver.recv();
    if let Err(error) = thread.join() {
        panic!("the runtime did not start: {error}");
    }
    match outcome {
        Ok(Ok(value)) => value,
        Ok(Err(panic)) => std::panic::resume_unwind(panic),
        Err(_) => panic!("the runtime ended without a result"),
    }
}
