//! The tasks of a core, with a run queue for each class.
//!
//! The pump ([`super::pump`]) polls the tasks of statements and of the log itself, so a core that only serves clients never enters
//! the [`Scheduler`]. Any other class that can run gets a worker: a task in the scheduler's queue of that class, which polls the
//! class's tasks until none is ready. The scheduler divides the core between the pump and the workers by their shares, except
//! where statements have [`Precedence`].
//!
//! A task's waker is a [`Mark`]. On another thread it goes to the core's [`Doorbell`]. A task is cancelled by a flag and a wake.
//!
//! Invariants: a task is queued once, from its start or a wake until it is polled. A class with a worker has a queued task, so the
//! pump never sleeps beside a worker. Only the core's thread uses a mark's flags; they are atomics because wakers must be `Sync`.

use super::{clock::Clock, doorbell::Doorbell, meter::Meter, precedence::Precedence, scheduler::Scheduler};
use crate::env::{TaskClass, usage::CoreUsage};
use futures_lite::future::{self, BoxedLocal};
use slab::Slab;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

/// How long a task works before it lets others, the pump among them, have a turn.
const SLICE: Duration = Duration::from_micros(100);
/// The same for those that work for many statements at once.
const REPLICATION_SLICE: Duration = Duration::from_micros(400);
/// Tasks that run before a class is chosen anew. One whose tasks keep waking each other would otherwise keep the core.
const STEPS_PER_CHOICE: usize = 32;

/// A set of classes.
type Classes = u8;

const fn only(class: TaskClass) -> Classes {
    1 << class as u8
}

/// The classes that never get a worker.
const OF_PUMP: Classes = only(TaskClass::Query) | only(TaskClass::Log);
/// The classes that clients wait for.
const URGENT: Classes = OF_PUMP | only(TaskClass::Replication);

thread_local! {
    /// The keys of the tasks that can run. They are here because a waker cannot hold an `Rc`.
    static QUEUES: RefCell<[VecDeque<usize>; TaskClass::ALL.len()]> =
        const { RefCell::new([const { VecDeque::new() }; TaskClass::ALL.len()]) };
    /// The classes whose queue is not empty.
    static READY: Cell<Classes> = const { Cell::new(0) };
}

/// `None` while the thread's storage is being dropped.
#[inline]
fn with_queue<T>(class: TaskClass, access: impl FnOnce(&mut VecDeque<usize>) -> T) -> Option<T> {
    let result = QUEUES.try_with(|queues| {
        let queue = &mut queues.borrow_mut()[class.index()];
        let result = access(queue);
        READY.set(if queue.is_empty() { READY.get() & !only(class) } else { READY.get() | only(class) });
        result
    });
    result.ok()
}

#[inline]
fn is_ready(classes: Classes) -> bool {
    READY.get() & classes != 0
}

/// The tasks of one core.
pub(super) struct Runnable {
    pub(super) scheduler: Scheduler,
    pub(super) meter: Meter,
    pub(super) precedence: Precedence,
    clock: Rc<Clock>,
    doorbell: Arc<Doorbell>,
    tasks: RefCell<Slab<Slot>>,
    /// All tasks are cancelled, also those that are spawned from now on.
    is_ending: Cell<bool>,
    /// The classes that have a worker.
    workers: Cell<Classes>,
    /// Those whose worker has run since the pump last yielded.
    have_run: Cell<Classes>,
    /// Workers end without polling a task.
    is_paused: Cell<bool>,
    /// Goes up whenever a task is polled.
    steps: Cell<u64>,
    /// The pump, while it waits for a worker's next step.
    waiter: Cell<Option<Waker>>,
    /// Of the task that runs, and since when it is known to work.
    class: Cell<TaskClass>,
    slice_began: Cell<Option<Instant>>,
    slice_is_over: Cell<bool>,
    /// A statement has used up a slice since the pump last gave way.
    is_long: Cell<bool>,
}

struct Slot {
    mark: Arc<Mark>,
    /// With the mark as a waker. `None` while it is polled.
    task: Option<(BoxedLocal<()>, Waker)>,
    is_cancellable: bool,
}

/// A task's waker, and what it shares with the task.
struct Mark {
    doorbell: Arc<Doorbell>,
    key: usize,
    class: TaskClass,
    /// The task is neither queued nor over.
    waits: AtomicBool,
    is_cancelled: AtomicBool,
}

impl Mark {
    /// On the core: queues the task, if it waits.
    fn end_waiting(&self) {
        if self.waits.load(Relaxed) {
            self.waits.store(false, Relaxed);
            with_queue(self.class, |queue| queue.push_back(self.key));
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
        if self.doorbell.is_of_this_thread() { self.end_waiting() } else { self.doorbell.wake(self.clone().into()) }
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
    pub(super) fn new(scheduler: Scheduler, doorbell: &Arc<Doorbell>, clock: &Rc<Clock>) -> Rc<Runnable> {
        Rc::new(Runnable {
            scheduler,
            meter: Meter::starting_at(clock.last()),
            precedence: Precedence::default(),
            clock: clock.clone(),
            doorbell: doorbell.clone(),
            tasks: RefCell::default(),
            is_ending: Cell::new(false),
            workers: Cell::new(0),
            have_run: Cell::new(0),
            is_paused: Cell::new(false),
            steps: Cell::new(0),
            waiter: Cell::new(None),
            class: Cell::new(TaskClass::Query),
            slice_began: Cell::new(None),
            slice_is_over: Cell::new(false),
            is_long: Cell::new(false),
        })
    }

    /// Queues a task, which must catch its own panics.
    pub(super) fn spawn(&self, class: TaskClass, future: BoxedLocal<()>) -> CancelOnDrop {
        CancelOnDrop(Some(self.insert(class, future, true)))
    }

    /// The same in the class of the running task, for a task that the core waits for when it ends.
    pub(super) fn spawn_uncancellable(&self, future: BoxedLocal<()>) {
        self.insert(self.class.get(), future, false);
    }

    fn insert(&self, class: TaskClass, future: BoxedLocal<()>, is_cancellable: bool) -> Arc<Mark> {
        let mut tasks = self.tasks.borrow_mut();
        let mark = Arc::new(Mark {
            doorbell: self.doorbell.clone(),
            key: tasks.vacant_key(),
            class,
            waits: AtomicBool::new(true),
            is_cancelled: AtomicBool::new(is_cancellable && self.is_ending.get()),
        });
        tasks.insert(Slot { mark: mark.clone(), task: Some((future, mark.clone().into())), is_cancellable });
        mark.end_waiting();
        mark
    }

    /// Cancels all tasks. Those that wait for each other would otherwise keep their files, sockets and memory after the core's end.
    pub(super) fn cancel_all(&self) {
        self.is_ending.set(true);
        self.tasks.borrow().iter().filter(|(_, slot)| slot.is_cancellable).for_each(|(_, slot)| slot.mark.cancel());
    }

    /// Whether the last task has been dropped after [`Runnable::cancel_all`].
    pub(super) fn has_ended(&self) -> bool {
        self.is_ending.get() && self.tasks.borrow().is_empty()
    }

    /// Whether a task could run that a client may wait for.
    #[inline]
    pub(super) fn any_urgent(&self) -> bool {
        is_ready(URGENT)
    }

    /// Whether any task could run.
    #[inline]
    pub(super) fn any(&self) -> bool {
        is_ready(Classes::MAX)
    }

    /// The class of the task that runs.
    pub(super) fn class(&self) -> TaskClass {
        self.class.get()
    }

    /// How often a task has been polled.
    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// Adds the work since the last call to the class that ran last.
    #[inline(never)]
    fn charge(&self) {
        self.clock.read();
        self.meter.charge(self.class.get(), self.clock.last());
    }

    pub(super) fn usage(&self) -> CoreUsage {
        self.charge();
        self.meter.usage(TaskClass::ALL.into_iter().filter_map(|class| with_queue(class, |queue| queue.len())).sum())
    }

    /// For a task: lets others run if it has worked for a slice.
    pub(super) async fn yield_if_needed(&self) {
        let now = Instant::now();
        let Some(began) = self.slice_began.get() else { return self.slice_began.set(Some(now)) };
        if now >= began + if self.class.get() == TaskClass::Replication { REPLICATION_SLICE } else { SLICE } {
            self.is_long.update(|is_long| is_long || self.class.get() == TaskClass::Query);
            self.slice_is_over.set(true);
            future::yield_now().await;
            self.slice_began.set(Some(Instant::now()));
        }
    }

    /// Whether a statement is at work that will not be through soon.
    pub(super) fn is_long(&self) -> bool {
        self.is_long.get()
    }

    /// For the pump: runs each statement that is ready now once, and other classes by their shares. At least one task runs if any can.
    pub(super) async fn give_way(self: &Rc<Runnable>) {
        self.is_long.set(false);
        let before = self.steps.get();
        let mut left = with_queue(TaskClass::Query, |queue| queue.len()).unwrap_or(0);
        let is_alone = left == 1;
        loop {
            left -= self.run(TaskClass::Query, left.min(STEPS_PER_CHOICE));
            // A reply from another core takes two steps: the mailbox's and the caller's. They need no round of the pump between them.
            if is_alone && READY.get() == only(TaskClass::Query) && !self.is_long.get() {
                self.run(TaskClass::Query, 1);
            }
            self.run(TaskClass::Log, STEPS_PER_CHOICE);
            if READY.get() == only(TaskClass::Replication) && self.workers.get() == 0 {
                self.run(TaskClass::Replication, STEPS_PER_CHOICE);
            } else if is_ready(!OF_PUMP) && !self.defers_workers(before) {
                self.yield_to_workers(before).await;
            }
            if left == 0 {
                return;
            }
        }
    }

    /// Whether the pump, which has run statements since `steps_before`, goes on to their replies before background work runs.
    #[inline(never)]
    fn defers_workers(&self, steps_before: u64) -> bool {
        if !is_ready(!URGENT) {
            return false;
        }
        self.charge();
        let (now, urgent) = (self.clock.last(), TaskClass::ALL.into_iter().filter(|class| only(*class) & URGENT != 0));
        self.precedence.note_load(now, urgent.map(|class| self.meter.busy(class)).sum());
        // The scheduler makes up for the wait only to a class that has a worker already.
        let keeps_shares = !is_ready(!OF_PUMP & !self.workers.get());
        self.steps.get() != steps_before
            && !is_ready(only(TaskClass::Replication))
            && (keeps_shares || self.precedence.has_slack())
            && self.precedence.defers(now)
    }

    async fn yield_to_workers(self: &Rc<Runnable>, steps_before: u64) {
        self.have_run.set(0);
        if self.workers.get() == 0 {
            // The scheduler charges the pump for all the time since its last yield, sleep included. A worker that is started
            // before that would have as much credit.
            self.scheduler.yield_now().await;
        }
        self.start_workers();
        // Yielding keeps the account of what the pump's class has had of the core, which the scheduler forgets of one that waits.
        self.scheduler.yield_now().await;
        // But it lets no class run that has had more than its share.
        poll_fn(|context| {
            if self.steps.get() != steps_before {
                return Poll::Ready(());
            }
            self.waiter.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// For the pump: waits for `future` while the scheduler has nothing else to run.
    pub(super) async fn paused(&self, future: impl Future<Output = ()>) {
        self.is_paused.set(true);
        future.await;
        self.is_paused.set(false);
    }

    fn start_workers(self: &Rc<Runnable>) {
        let missing = READY.get() & !OF_PUMP & !self.workers.get();
        self.workers.update(|workers| workers | missing);
        for class in TaskClass::ALL.into_iter().filter(|class| missing & only(*class) != 0) {
            self.scheduler.spawn(class, self.clone().work(class));
        }
    }

    async fn work(self: Rc<Runnable>, class: TaskClass) {
        while !self.is_paused.get() {
            if only(class) & URGENT == 0 {
                // To end is to give up the credit for further slices: the pump looks for requests, and starts a new worker.
                if self.precedence.has_slack() && self.have_run.get() & only(class) != 0 {
                    break;
                }
                self.have_run.update(|classes| classes | only(class));
                self.precedence.end_deferral();
            }
            self.run(class, STEPS_PER_CHOICE);
            if let Some(pump) = self.waiter.take() {
                pump.wake();
            }
            if !is_ready(only(class)) {
                break;
            }
            self.scheduler.yield_now().await;
        }
        self.workers.update(|workers| workers & !only(class));
    }

    /// Polls up to `limit` tasks of a class, until one has used up a slice. Returns how many.
    #[inline]
    fn run(&self, class: TaskClass, limit: usize) -> usize {
        let mut count = 0;
        while count < limit && is_ready(only(class)) {
            self.step(class);
            count += 1;
            if self.slice_is_over.take() {
                break;
            }
        }
        count
    }

    /// Nothing is borrowed while a task is polled or dropped, for both may wake and spawn.
    fn step(&self, class: TaskClass) {
        let Some(key) = with_queue(class, VecDeque::pop_front).flatten() else { return };
        let (task, is_cancelled) = {
            let slot = &mut self.tasks.borrow_mut()[key];
            slot.mark.waits.store(true, Relaxed);
            (slot.task.take(), slot.mark.is_cancelled.load(Relaxed))
        };
        let Some((mut future, waker)) = task else { return };
        self.steps.update(|steps| steps + 1);
        if self.class.get() != class {
            self.charge();
            self.class.set(class);
        }
        self.slice_began.set(None);
        if !is_cancelled && future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.borrow_mut()[key].task = Some((future, waker));
            return;
        }
        let mark = self.tasks.borrow_mut().remove(key).mark;
        if !mark.waits.swap(false, Relaxed) {
            // It was woken during its last poll.
            with_queue(class, |queue| queue.retain(|queued| *queued != key));
        }
    }
}
