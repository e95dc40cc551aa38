//! Which tasks of a core could run. glommio does not tell, and the pump ([`super::pump`]) must know: a turn is over when
//! nothing is left that a client waits for, and the thread may wait in the kernel only when nothing is left at all.
//!
//! So tasks are polled with a waker of ours, a [`Relay`], which counts them and then uses glommio's. On another thread it goes to
//! the core's [`Doorbell`] instead.
//!
//! Invariants: a task counts once, from its start, a wake or its cancellation until it is polled or dropped. Counts and marks are
//! used by the core's own thread alone; they are atomics because wakers must be `Sync`. A task does not keep its own waker alive,
//! for glommio drops a detached one that nobody can wake.

use super::doorbell::Doorbell;
use crate::env::TaskClass;
use glommio::executor;
use std::{
    cell::Cell,
    future::poll_fn,
    pin::{Pin, pin},
    rc::Rc,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

/// How long a task works before it lets others, the pump among them, have a turn.
const SLICE: Duration = Duration::from_micros(100);
/// The same for those that work for many statements at once.
const REPLICATION_SLICE: Duration = Duration::from_micros(400);
/// Tasks that run before glommio chooses a class anew. It would stay with one whose tasks keep waking each other.
const STEPS_PER_CHOICE: u64 = 32;

/// The tasks of one core.
pub(super) struct Runnable {
    /// Those that clients wait for.
    urgent: Arc<Count>,
    /// Long work beside them.
    patient: Arc<Count>,
    /// Goes up whenever a task runs or is dropped.
    steps: Cell<u64>,
    /// The step after which a class is chosen anew.
    choice_at: Cell<u64>,
    /// Who waits for the next step.
    waiter: Cell<Option<Waker>>,
    /// Of the task that runs, and since when it is known to work.
    class: Cell<TaskClass>,
    slice_began: Cell<Option<Instant>>,
    /// A statement has used up a slice since the pump last gave way.
    is_long: Cell<bool>,
}

struct Count {
    tasks: AtomicUsize,
    doorbell: Arc<Doorbell>,
}

/// What a task and its wakers share.
struct Mark {
    count: Arc<Count>,
    /// It is neither counted nor over.
    waits: AtomicBool,
}

impl Mark {
    /// Counts the task; false if it does not wait.
    fn end_waiting(&self) -> bool {
        let waited = self.waits.swap(false, Relaxed);
        self.count.tasks.fetch_add(waited.into(), Relaxed);
        waited
    }
}

/// Counts a task when it is dropped. That goes with cancelling it, after which glommio has to run it once more, to drop it.
pub(in crate::env) struct CountOnCancel(Option<Arc<Mark>>);

impl CountOnCancel {
    /// The task will not be cancelled.
    pub(in crate::env) fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for CountOnCancel {
    fn drop(&mut self) {
        if let Some(mark) = &self.0 {
            mark.end_waiting();
        }
    }
}

struct Relay {
    mark: Arc<Mark>,
    waker: Waker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let doorbell = &self.mark.count.doorbell;
        if !doorbell.is_of_this_thread() {
            doorbell.wake(self.clone().into());
        } else if self.mark.end_waiting() {
            self.waker.wake_by_ref();
        }
    }
}

impl Runnable {
    pub(super) fn new(doorbell: &Arc<Doorbell>) -> Rc<Runnable> {
        let count = || Arc::new(Count { tasks: AtomicUsize::new(0), doorbell: doorbell.clone() });
        Rc::new(Runnable {
            urgent: count(),
            patient: count(),
            steps: Cell::new(0),
            choice_at: Cell::new(0),
            waiter: Cell::new(None),
            class: Cell::new(TaskClass::Query),
            slice_began: Cell::new(None),
            is_long: Cell::new(false),
        })
    }

    /// Counts a future, which must be all that a task does from now on.
    pub(super) fn count<F>(self: &Rc<Runnable>, class: TaskClass, future: F) -> Counted<F> {
        let count = match class {
            TaskClass::Query | TaskClass::Log | TaskClass::Replication => &self.urgent,
            TaskClass::Load | TaskClass::Flush | TaskClass::Compaction | TaskClass::Background => &self.patient,
        };
        count.tasks.fetch_add(1, Relaxed);
        let mark = Arc::new(Mark { count: count.clone(), waits: AtomicBool::new(false) });
        Counted { future, class, runnable: self.clone(), mark, relay: Weak::new() }
    }

    /// Whether a task could run that a client may wait for.
    pub(super) fn any_urgent(&self) -> bool {
        self.urgent.tasks.load(Relaxed) > 0
    }

    /// Whether any task could run.
    pub(super) fn any(&self) -> bool {
        self.any_urgent() || self.patient.tasks.load(Relaxed) > 0
    }

    /// For a task: lets others run if it has worked for a slice.
    pub(super) async fn yield_if_needed(&self) {
        let now = Instant::now();
        let Some(began) = self.slice_began.get() else { return self.slice_began.set(Some(now)) };
        if now >= began + if self.class.get() == TaskClass::Replication { REPLICATION_SLICE } else { SLICE } {
            self.is_long.update(|is_long| is_long || self.class.get() == TaskClass::Query);
            executor().yield_task_queue_now().await;
            self.slice_began.set(Some(Instant::now()));
        }
    }

    /// Whether a statement is at work that will not be through soon.
    pub(super) fn is_long(&self) -> bool {
        self.is_long.get()
    }

    /// For the pump: lets others run, at least one if any can.
    pub(super) async fn give_way(&self) {
        self.is_long.set(false);
        let before = self.steps.get();
        // Yielding keeps the account of what the pump's class has had of the core, which glommio forgets of one that waits.
        executor().yield_task_queue_now().await;
        // But it lets no class run that has had more than its share.
        poll_fn(|context| {
            if self.steps.get() != before || !self.any() {
                return Poll::Ready(());
            }
            self.waiter.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

/// See [`Runnable::count`].
pub(super) struct Counted<F> {
    future: F,
    class: TaskClass,
    runnable: Rc<Runnable>,
    mark: Arc<Mark>,
    /// The same as long as anybody has it, so that [`Waker::will_wake`] knows it again.
    relay: Weak<Relay>,
}

impl<F> Counted<F> {
    pub(super) fn on_cancel(&self) -> CountOnCancel {
        CountOnCancel(Some(self.mark.clone()))
    }

    /// It counts no more; with `waits`, until it is woken.
    fn step(&self, waits: bool) {
        if !self.mark.waits.swap(waits, Relaxed) {
            self.mark.count.tasks.fetch_sub(1, Relaxed);
        }
        self.runnable.steps.update(|steps| steps + 1);
        if let Some(waiter) = self.runnable.waiter.take() {
            waiter.wake();
        }
    }
}

impl<F: Future + Unpin> Future for Counted<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.step(true);
        self.runnable.class.set(self.class);
        self.runnable.slice_began.set(None);
        if self.runnable.steps.get() >= self.runnable.choice_at.get() {
            self.runnable.choice_at.set(self.runnable.steps.get() + STEPS_PER_CHOICE);
            // Its first poll marks the class, which is all that is wanted.
            let _ = pin!(executor().yield_task_queue_now()).poll(&mut Context::from_waker(Waker::noop()));
        }
        let relay = self.relay.upgrade().unwrap_or_else(|| {
            let relay = Arc::new(Relay { mark: self.mark.clone(), waker: context.waker().clone() });
            self.relay = Arc::downgrade(&relay);
            relay
        });
        Pin::new(&mut self.future).poll(&mut Context::from_waker(&relay.into()))
    }
}

impl<F> Drop for Counted<F> {
    fn drop(&mut self) {
        self.step(false);
    }
}
