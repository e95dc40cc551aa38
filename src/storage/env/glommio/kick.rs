//! Kicks a core that went to sleep with work to do.
//!
//! glommio's executor parks when a round of its queues ran nothing. It also ran nothing when the preemption timer (or a
//! wake from another core) was already due as the round began, which happens whenever the thread loses its processor
//! at that moment; then it sleeps although tasks are ready, until something from outside wakes it. Nothing inside the
//! core can notice, so one thread per process wakes a small task on every core now and then.
//! A kick that meets the same accident is followed by the next.
//!
//! The accident may even come before the core has run its first task. Then there is nothing to wake yet, and what kicks the
//! core is a signal to its thread, which ends the system call that it sleeps in.
//!
//! The cost on an idle core is a fraction of a percent; see `an_idle_core_sleeps`.

use std::{
    future::poll_fn,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, Waker},
    thread,
    time::Duration,
};

/// Between kicks: the longest that the accident can cost. It is rare, for so are rounds.
const PAUSE: Duration = Duration::from_millis(50);

/// What a core tells the thread.
struct Pulse {
    thread: libc::pid_t,
    ended: AtomicBool,
    /// Of the small task; not there before the core has run it once.
    waker: Mutex<Option<Waker>>,
}

/// The signal; by default it is ignored.
const SIGNAL: libc::c_int = libc::SIGURG;

#[derive(Default)]
struct Kicker {
    cores: Vec<Arc<Pulse>>,
    running: bool,
}

static KICKER: Mutex<Kicker> = Mutex::new(Kicker { cores: Vec::new(), running: false });

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A core under watch: tells the kicker when it is gone, whichever way it ends.
pub(super) struct EndGuard(Arc<Pulse>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::Release);
    }
}

/// Puts the core under watch that this thread is about to run.
pub(super) fn expect() -> io::Result<EndGuard> {
    take_signals()?;
    // SAFETY: the call has no preconditions and cannot fail.
    let thread = unsafe { libc::gettid() };
    let pulse = Arc::new(Pulse { thread, ended: AtomicBool::new(false), waker: Mutex::new(None) });
    let mut kicker = lock(&KICKER);
    kicker.cores.push(pulse.clone());
    if !kicker.running {
        thread::Builder::new().name("kicker".into()).spawn(run)?;
        kicker.running = true;
    }
    Ok(EndGuard(pulse))
}

/// Has the signal interrupt system calls, and do nothing else.
fn take_signals() -> io::Result<()> {
    extern "C" fn nothing(_: libc::c_int) {}
    // SAFETY: both structures are plain data, for which all zeros are valid, and live through the calls. The handler does
    // nothing, so it may interrupt anything. A handler that the program has installed for itself stays: any will do.
    let failed = unsafe {
        let mut before: libc::sigaction = std::mem::zeroed();
        let known = libc::sigaction(SIGNAL, std::ptr::null(), &mut before);
        if known == 0 && before.sa_sigaction != libc::SIG_DFL && before.sa_sigaction != libc::SIG_IGN {
            return Ok(());
        }
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = nothing as extern "C" fn(libc::c_int) as usize;
        action.sa_flags = libc::SA_RESTART;
        libc::sigaction(SIGNAL, &action, std::ptr::null_mut()) != 0
    };
    if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Lets the kicker wake a task instead. Called once on each core, inside its executor.
pub(super) fn watch(guard: &EndGuard) {
    // Not the guard itself: glommio drops no task that waits.
    let pulse = Arc::downgrade(&guard.0);
    let beat = poll_fn(move |context| {
        if let Some(pulse) = pulse.upgrade() {
            lock(&pulse.waker).get_or_insert_with(|| context.waker().clone());
        }
        Poll::<()>::Pending
    });
    glommio::spawn_local(beat).detach();
}

fn run() {
    loop {
        thread::sleep(PAUSE);
        let mut kicker = lock(&KICKER);
        kicker.cores.retain(|core| !core.ended.load(Ordering::Acquire));
        if kicker.cores.is_empty() {
            kicker.running = false;
            return;
        }
        kicker.cores.iter().for_each(|core| core.kick());
    }
}

impl Pulse {
    fn kick(&self) {
        match &*lock(&self.waker) {
            Some(waker) => waker.wake_by_ref(),
            None => self.interrupt(),
        }
    }

    /// Ends the system call that the thread is in.
    fn interrupt(&self) {
        // SAFETY: plain numbers; a thread that has ended is not found, and one of another process cannot be meant.
        unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), self.thread, SIGNAL) };
    }
}

#[cfg(test)]
mod tests {
    use crate::env::{OpenOptions, backend::select_glommio, glommio::block_on, tests::scratch};

    /// A core that fell asleep before it ran anything, as far as its kicker can tell.
    #[test]
    fn a_core_is_kicked_before_it_has_run_a_task() {
        let (told, thread) = std::sync::mpsc::channel();
        let sleeper = std::thread::spawn(move || {
            let guard = super::expect().unwrap();
            told.send(()).unwrap();
            // Nothing else ends it.
            // SAFETY: no descriptors are given, so none are touched.
            let slept = unsafe { libc::poll(std::ptr::null_mut(), 0, -1) };
            let error = std::io::Error::last_os_error();
            drop(guard);
            (slept, error.kind())
        });
        thread.recv().unwrap();
        assert_eq!(sleeper.join().unwrap(), (-1, std::io::ErrorKind::Interrupted));
    }

    #[test]
    fn a_core_that_has_ended_is_kicked_no_more() {
        let _glommio = select_glommio();
        // SAFETY: the call has no preconditions and cannot fail.
        let thread = block_on(|_| async { unsafe { libc::gettid() } });
        let kicker = super::lock(&super::KICKER);
        assert!(kicker.cores.iter().all(|core| core.thread != thread || core.ended.load(super::Ordering::Acquire)));
    }

    #[test]
    fn a_core_never_sleeps_with_work_to_do() {
        let _glommio = select_glommio();
        let folder = scratch();
        let path = folder.path().join("file");
        block_on(move |env| async move {
            for _ in 0..600 {
                let file = env.open(&path, OpenOptions::replacing()).await.unwrap();
                file.zero_fill(4096).await.unwrap();
                file.close().await.unwrap();
            }
        });
    }
}
