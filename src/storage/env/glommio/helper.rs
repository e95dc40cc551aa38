//! A thread beside a core, for system calls that would block it. What it has done, the core hears at its doorbell; of glommio's
//! own such thread only a round of the executor would tell.
//!
//! Invariants: calls are made one after the other, in the order in which they were handed over, also if nobody waits any more. A
//! call owns all that it uses.

use crate::{base::limits::HELPER_CALLS_MAX, env::wait};
use std::{io, thread};

type Job = Box<dyn FnOnce() + Send>;

/// The thread's desk; it ends when this is dropped.
pub(super) struct Helper(flume::Sender<Job>);

impl Helper {
    /// Before the core's thread is bound to a CPU, which this one would be, too.
    pub(super) fn start(name: &str) -> io::Result<Helper> {
        // Unlike the standard library's channel, flume releases its lock before it unparks a thread.
        let (sender, jobs) = flume::bounded::<Job>(HELPER_CALLS_MAX);
        thread::Builder::new().name(name.into()).spawn(move || jobs.into_iter().for_each(|job| job()))?;
        Ok(Helper(sender))
    }

    /// Hands a call over at once; the future gives what it returns.
    pub(super) fn run<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
        let (promise, answer) = wait::oneshot();
        // If the thread is gone, the job is dropped and no answer comes.
        let _ = self.0.send(Box::new(move || promise.fulfil(call())));
        async move { answer.await.unwrap_or_else(|| super::fatal("a helper thread has ended amid a system call")) }
    }
}
