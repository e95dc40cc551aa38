//! The wish to stop: SIGINT, SIGTERM, or [`request`], seen by every core.
//!
//! One process-wide flag and the wakers of whoever waits for it. The signal handler only writes a byte to a pipe; a
//! thread of its own reads it and does the rest. The first asks for an orderly stop; the second, for the impatient, ends
//! the process at once with the shell's code for that signal.

use std::{
    future::poll_fn,
    io::{self, Read},
    os::{fd::IntoRawFd, unix::process::CommandExt},
    process::Command,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    task::{Poll, Waker},
    thread::{self, ThreadId},
    time::Duration,
};

static REQUESTED: AtomicBool = AtomicBool::new(false);
static WAKERS: Mutex<Vec<(Waker, ThreadId)>> = Mutex::new(Vec::new());

fn wakers() -> MutexGuard<'static, Vec<(Waker, ThreadId)>> {
    WAKERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks every core to stop in good order.
pub fn request() {
    REQUESTED.store(true, Ordering::SeqCst);
    let waiting = std::mem::take(&mut *wakers());
    waiting.into_iter().for_each(|(waker, _)| waker.wake());
}

/// Drops the wakers of this thread's tasks, which have ended. A program may start and stop any number of nodes.
pub(super) fn forget_thread() {
    let this = thread::current().id();
    wakers().retain(|(_, thread)| *thread != this);
}

/// Whether a stop was asked for.
pub fn is_requested() -> bool {
    REQUESTED.load(Ordering::SeqCst)
}

/// Resolves once a stop was asked for.
pub(super) async fn requested() {
    poll_fn(|context| {
        if is_requested() {
            return Poll::Ready(());
        }
        let mut waiting = wakers();
        if !waiting.iter().any(|(waker, _)| waker.will_wake(context.waker())) {
            waiting.push((context.waker().clone(), thread::current().id()));
        }
        drop(waiting);
        // A request between the check and the push would have woken nobody.
        if is_requested() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Blocks the thread until a stop is asked for.
pub fn wait() {
    futures_lite::future::block_on(requested());
}

/// Lets some time pass, for a thread that is no core. Tells whether a stop was asked for by then.
pub fn pause(time: Duration) -> bool {
    thread::sleep(time);
    is_requested()
}

/// The end of the pipe that the signal handler writes to.
static SIGNAL_PIPE: AtomicI32 = AtomicI32::new(-1);

/// From now on SIGINT and SIGTERM mean [`request`]. Call it once, in `main`.
pub fn install() -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    // Stays open for the life of the process: the handler may run at any moment.
    SIGNAL_PIPE.store(writer.into_raw_fd(), Ordering::SeqCst);
    thread::Builder::new().name("signals".into()).spawn(move || wait_for_signals(reader))?;
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: an all-zero sigaction is valid (no flags but those set below, an empty mask); the handler does
        // nothing but an atomic load and a write, which are safe in handlers. Covered by
        // `a_signal_asks_for_a_stop`.
        let result = unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = pass_on as *const () as libc::sighandler_t;
            action.sa_flags = libc::SA_RESTART;
            libc::sigaction(signal, &raw const action, std::ptr::null_mut())
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Whether [`install`] was called: the process exists to run a node, and is not a program that embeds one.
pub fn is_installed() -> bool {
    SIGNAL_PIPE.load(Ordering::SeqCst) != -1
}

/// Whether this machine has no such process, or only its exit status.
pub fn has_ended(process: u64) -> bool {
    let Ok(status) = std::fs::read_to_string(format!("/proc/{process}/stat")) else { return true };
    status.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('Z'))
}

/// Asks another process to stop in good order. One that has ended, and was not waited for, takes no harm.
pub fn terminate(process: u32) {
    let Ok(process) = libc::pid_t::try_from(process) else { return };
    // SAFETY: plain numbers. A caller that has not waited for its child yet names that child and nothing else.
    unsafe { libc::kill(process, libc::SIGTERM) };
}

/// Has a process that is to be started stop in good order when the thread that starts it ends, in whatever way. What is typed
/// at a terminal is for this process alone, which will [`terminate`] the other: two signals would stop it at once.
pub fn bind(command: &mut Command) {
    let parent = std::process::id();
    command.process_group(0);
    let bind = move || {
        // SAFETY: two system calls with plain numbers.
        let is_bound = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM as libc::c_ulong) == 0 };
        // SAFETY: as above.
        let has_parent = unsafe { libc::getppid() } == parent as libc::pid_t;
        if is_bound && has_parent { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
    };
    // SAFETY: between fork and exec it makes system calls, and neither allocates nor locks anything.
    unsafe { command.pre_exec(bind) };
}

/// The signal handler.
extern "C" fn pass_on(signal: libc::c_int) {
    let byte = signal as u8;
    // SAFETY: the descriptor is the pipe's, open for ever; one byte is read from a live local. The result does not
    // matter: a full pipe means that signals are already waiting to be read.
    unsafe { libc::write(SIGNAL_PIPE.load(Ordering::SeqCst), (&raw const byte).cast(), 1) };
}

fn wait_for_signals(mut reader: io::PipeReader) {
    let mut signal = [0u8; 1];
    while reader.read_exact(&mut signal).is_ok() {
        let name = if i32::from(signal[0]) == libc::SIGINT { "SIGINT" } else { "SIGTERM" };
        if is_requested() {
            tracing::warn!("{name} again: stopping at once");
            super::stderr::flush();
            std::process::exit(128 + i32::from(signal[0]));
        }
        tracing::info!("{name}: stopping");
        request();
    }
}
