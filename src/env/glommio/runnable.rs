//! The tasks of a core, and which of them could run. The scheduler does not tell, and the pump ([`super::pump`]) must know: a turn
//! is over when nothing is left that a client waits for, and the thread may wait in the kernel only when nothing is left at all.
//!
//! So tasks are polled with a waker of ours, a [`Mark`], which counts them and then uses the scheduler's. On another thread it goes
//! to the core's [`Doorbell`] instead. A task is cancelled by a flag and a wake, and so are all that are left when the core ends.
//!
//! Invariants: a task counts once, from its start or a wake until it is polled or dropped. Counts and marks are used by the core's
//! own thread alone; they are atomics because wakers must be `Sync`. The scheduler's waker is dropped with the task, on the core.

use super::{doorbell::Doorbell, scheduler::Scheduler};
use crate::env::TaskClass;
use slab::Slab;
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

/// How long a task works before it lets others, the pump among them, have a turn.
const SLICE: Duration = Duration::from_micros(100);
/// The same for those that work for many statements at once.
const REPLICATION_SLICE: Duration = Duration::from_micros(400);
/// Tasks that run before the scheduler chooses a class anew. It would stay with one whose tasks keep waking each other.
const STEPS_PER_CHOICE: u64 = 32;

/// The tasks of one core.
pub(super) struct Runnable {
    pub(super) scheduler: Scheduler,
    /// All that have not been dropped.
    tasks: RefCell<Slab<Arc<Mark>>>,
    /// All tasks are cancelled, also those that are spawned from now on.
    is_ending: Cell<bool>,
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

/// A task's waker, and what it shares with the task.
struct Mark {
    count: Arc<Count>,
    /// It is neither counted nor over.
    waits: AtomicBool,
    is_cancelled: AtomicBool,
    /// The scheduler's, from the first poll until the task is dropped.
    waker: Mutex<Option<Waker>>,
}

impl Mark {
    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// On the core: counts and queues the task, if it waits.
    fn end_waiting(&self) {
        if self.waits.load(Relaxed) {
            self.waits.store(false, Relaxed);
            self.count.tasks.fetch_add(1, Relaxed);
            self.waker().iter().for_each(Waker::wake_by_ref);
        }
    }

    fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
        self.end_waiting();
    }
}

impl Wake for Mark {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let doorbell = &self.count.doorbell;
        if doorbell.is_of_this_thread() { self.end_waiting() } else { doorbell.wake(self.clone().into()) }
    }
}

/// Cancels a task when it is dropped, which must be on the task's core.
pub(in crate::env) struct CancelOnDrop(Option<Arc<Mark>>);

impl CancelOnDrop {
    /// The task will not be cancelled.
    pub(in crate::env) fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(mark) = &self.0 {
            mark.cancel();
        }
    }
}

impl Runnable {
    pub(super) fn new(scheduler: Scheduler, doorbell: &Arc<Doorbell>) -> Rc<Runnable> {
        let count = || Arc::new(Count { tasks: AtomicUsize::new(0), doorbell: doorbell.clone() });
        Rc::new(Runnable {
            scheduler,
            tasks: RefCell::default(),
            is_ending: Cell::new(false),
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

    /// Counts a future, which must be all that a task does from now on. The result is `None` if it is cancelled.
    pub(super) fn count<F>(self: &Rc<Runnable>, class: TaskClass, future: F) -> Counted<F> {
        let count = match class {
            TaskClass::Query | TaskClass::Log | TaskClass::Replication => &self.urgent,
            TaskClass::Load | TaskClass::Flush | TaskClass::Compaction | TaskClass::Background => &self.patient,
        };
        count.tasks.fetch_add(1, Relaxed);
        let mark = Arc::new(Mark {
            count: count.clone(),
            waits: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(self.is_ending.get()),
            waker: Mutex::new(None),
        });
        let key = self.tasks.borrow_mut().insert(mark.clone());
        Counted { future, class, runnable: self.clone(), mark, key, waker: None }
    }

    /// Cancels all tasks. Those that wait for each other would otherwise keep their files, sockets and memory after the core's end.
    pub(super) fn cancel_all(&self) {
        self.is_ending.set(true);
        self.tasks.borrow().iter().for_each(|(_, mark)| mark.cancel());
    }

    /// Whether the last task has been dropped after [`Runnable::cancel_all`].
    pub(super) fn has_ended(&self) -> bool {
        self.is_ending.get() && self.tasks.borrow().is_empty()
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
            self.scheduler.yield_now().await;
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
        // Yielding keeps the account of what the pump's class has had of the core, which the scheduler forgets of one that waits.
        self.scheduler.yield_now().await;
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
    /// Its place in [`Runnable::tasks`].
    key: usize,
    /// The mark as a waker, from the first poll on.
    waker: Option<Waker>,
}

impl<F> Counted<F> {
    pub(super) fn cancel_on_drop(&self) -> CancelOnDrop {
        CancelOnDrop(Some(self.mark.clone()))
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
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        self.step(true);
        let Counted { future, class, runnable, mark, waker, .. } = self.get_mut();
        if mark.is_cancelled.load(Relaxed) {
            return Poll::Ready(None);
        }
        runnable.class.set(*class);
        runnable.slice_began.set(None);
        if runnable.steps.get() >= runnable.choice_at.get() {
            runnable.choice_at.set(runnable.steps.get() + STEPS_PER_CHOICE);
            runnable.scheduler.end_turn();
        }
        let waker = waker.get_or_insert_with(|| {
            *mark.waker() = Some(context.waker().clone());
            mark.clone().into()
        });
        Pin::new(future).poll(&mut Context::from_waker(waker)).map(Some)
    }
}

impl<F> Drop for Counted<F> {
    fn drop(&mut self) {
        self.step(false);
        *self.mark.waker() = None;
        self.runnable.tasks.borrow_mut().remove(self.key);
    }
}
