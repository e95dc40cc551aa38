//! A core's doorbell: how another thread's wake reaches a core, without a system call as long as that is awake.
//!
//! One of glommio's wakers that is used on a foreign thread is heard of once per round of its executor. So wakers for a core are
//! left at its doorbell instead ([`super::runnable`]), which its pump ([`super::pump`]) looks at all the time. While the core
//! sleeps, its thread waits in the kernel for the pump's set, and the bell is in it.
//!
//! Invariant: a sleep begins in the step that finds no waker left here. So no wake is lost.

use std::{
    cell::Cell,
    ptr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering::SeqCst},
    },
    task::Waker,
};

/// No waker is left here, and the core will look before it sleeps.
const AWAKE: u8 = 0;
/// Wakers are left here.
const RUNG: u8 = 1;
/// The next waker must ring the bell.
const ASLEEP: u8 = 2;

#[derive(Default)]
struct State {
    wakers: Vec<Waker>,
    /// Ends a sleep. `None` once the core has ended: wakers may outlive it, and must not keep a descriptor open.
    bell: Option<Arc<mio::Waker>>,
}

/// Shared between a core and all that send to it.
pub(super) struct Doorbell {
    state: Mutex<State>,
    /// It enters and leaves [`RUNG`] only under the lock. So the core looks and sleeps without that.
    phase: AtomicU8,
}

thread_local! {
    /// The doorbell of the core that this thread runs. It is only compared.
    static CURRENT: Cell<*const Doorbell> = const { Cell::new(ptr::null()) };
}

impl Doorbell {
    /// The doorbell of this thread's core from now on.
    pub(super) fn install(bell: mio::Waker) -> Arc<Doorbell> {
        let state = Mutex::new(State { bell: Some(Arc::new(bell)), ..State::default() });
        let doorbell = Arc::new(Doorbell { state, phase: AtomicU8::new(AWAKE) });
        CURRENT.set(Arc::as_ptr(&doorbell));
        doorbell
    }

    pub(super) fn is_of_this_thread(&self) -> bool {
        ptr::eq(self, CURRENT.get())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes a task of the core, from any thread.
    #[inline(never)]
    pub(super) fn wake(&self, waker: Waker) {
        let bell = {
            let mut state = self.lock();
            if state.bell.is_none() {
                return;
            }
            state.wakers.push(waker);
            if self.phase.swap(RUNG, SeqCst) == ASLEEP { state.bell.clone() } else { None }
        };
        if let Some(Err(error)) = bell.map(|bell| bell.wake()) {
            tracing::error!("cannot ring at a core, which hears of it when something else wakes it: {error}");
        }
    }

    #[inline]
    pub(super) fn is_rung(&self) -> bool {
        self.phase.load(SeqCst) == RUNG
    }

    /// On the core: uses the wakers left here; whether there were any. `spare` is empty before and after.
    pub(super) fn answer(&self, spare: &mut Vec<Waker>) -> bool {
        if !self.is_rung() {
            return false;
        }
        let mut state = self.lock();
        self.phase.store(AWAKE, SeqCst);
        std::mem::swap(&mut state.wakers, spare);
        drop(state);
        spare.drain(..).for_each(Waker::wake);
        true
    }

    /// On the core: it is about to sleep. False when there is a waker to use first.
    pub(super) fn may_sleep(&self) -> bool {
        self.phase.compare_exchange(AWAKE, ASLEEP, SeqCst, SeqCst).is_ok()
    }

    /// The core ends: wakers are kept no more, for they keep the doorbell in turn.
    pub(super) fn end(&self) {
        *self.lock() = State::default();
    }

    /// On the core: nobody needs to ring any more.
    pub(super) fn end_sleep(&self) {
        // It fails if the core was rung, which it must still find out.
        let _ = self.phase.compare_exchange(ASLEEP, AWAKE, SeqCst, SeqCst);
    }
}
