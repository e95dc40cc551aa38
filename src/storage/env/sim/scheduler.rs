//! Tasks, their order, and virtual time.

use super::random::Random;
use futures_lite::future::BoxedLocal;
use slab::Slab;
use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

type Woken = Arc<Mutex<Vec<Name>>>;

/// A task's place in the table, which others had before, and its number, which is its own.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Name {
    place: usize,
    id: u64,
}

/// Wakers must be `Send`, though all of this is one thread.
struct TaskWaker {
    name: Name,
    /// It will run, and need not be woken again before it does.
    is_woken: AtomicBool,
    woken: Woken,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::Relaxed) {
            self.woken.lock().unwrap_or_else(PoisonError::into_inner).push(self.name);
        }
    }
}

struct Entry {
    id: u64,
    /// Taken out while it runs.
    future: Option<BoxedLocal<()>>,
    node: u32,
    waker: Arc<TaskWaker>,
}

pub(super) struct Scheduler {
    random: RefCell<Random>,
    now: Cell<Duration>,
    tasks: RefCell<Slab<Entry>>,
    next_task: Cell<u64>,
    ready: RefCell<Vec<Name>>,
    woken: Woken,
    timers: RefCell<BTreeMap<(Duration, u64), Waker>>,
    next_timer: Cell<u64>,
    halted: RefCell<BTreeSet<u32>>,
    /// The simulation is over, and takes no more tasks.
    has_ended: Cell<bool>,
    /// Nodes that stand still, with their tasks that could run.
    paused: RefCell<BTreeMap<u32, Vec<Name>>>,
    /// The node whose task ran last, or runs.
    running: Cell<u32>,
    steps: Cell<u64>,
    hash: Cell<u64>,
}

impl Scheduler {
    pub(super) fn new(random: Random) -> Scheduler {
        Scheduler {
            random: RefCell::new(random),
            now: Cell::new(Duration::ZERO),
            tasks: RefCell::default(),
            next_task: Cell::new(0),
            ready: RefCell::default(),
            woken: Woken::default(),
            timers: RefCell::default(),
            next_timer: Cell::new(0),
            halted: RefCell::default(),
            has_ended: Cell::new(false),
            paused: RefCell::default(),
            running: Cell::new(0),
            steps: Cell::new(0),
            hash: Cell::new(0xCBF2_9CE4_8422_2325),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.now.get()
    }

    pub(super) fn running(&self) -> u32 {
        self.running.get()
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash.get()
    }

    /// Takes something that happened into the digest.
    pub(super) fn note(&self, what: u64) {
        self.hash.set((self.hash.get() ^ what).wrapping_mul(0x0000_0100_0000_01B3).rotate_left(17));
    }

    /// A number below `bound` from the schedule's stream.
    pub(super) fn draw(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(super) fn halt_node(&self, node: u32) {
        self.halted.borrow_mut().insert(node);
    }

    pub(super) fn pause_node(&self, node: u32) {
        self.paused.borrow_mut().entry(node).or_default();
    }

    pub(super) fn resume_node(&self, node: u32) {
        self.ready.borrow_mut().extend(self.paused.borrow_mut().remove(&node).unwrap_or_default());
    }

    /// Drops all tasks of a node.
    pub(super) fn remove_node(&self, node: u32) {
        self.halt_node(node);
        self.remove_tasks(|of| of == node);
    }

    /// Drops the tasks of all nodes, and any that are spawned later.
    pub(super) fn end(&self) {
        self.has_ended.set(true);
        self.remove_tasks(|_| true);
    }

    /// Drops the tasks of some nodes, oldest first.
    fn remove_tasks(&self, is_gone: impl Fn(u32) -> bool) {
        let of_node = |(place, entry): (usize, &Entry)| is_gone(entry.node).then_some((entry.id, place));
        let mut gone: Vec<(u64, usize)> = self.tasks.borrow().iter().filter_map(of_node).collect();
        gone.sort_unstable();
        for (_, place) in gone {
            let entry = self.tasks.borrow_mut().remove(place);
            // Dropped outside the borrow: it may hold handles whose drop comes back here.
            drop(entry);
        }
    }

    /// Runs until `done`, for at most so many steps. True when it came to rest before either.
    pub(super) fn run(&self, steps_max: u64, done: impl Fn() -> bool) -> bool {
        let last = self.steps.get().saturating_add(steps_max);
        while !done() {
            self.collect_woken();
            if self.ready.borrow().is_empty() {
                if !self.advance_clock() {
                    return true;
                }
                continue;
            }
            if self.steps.get() >= last {
                return false;
            }
            self.step();
        }
        false
    }

    fn collect_woken(&self) {
        let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
        self.ready.borrow_mut().append(&mut woken);
    }

    /// Jumps to the next timer; false when there is none.
    fn advance_clock(&self) -> bool {
        let Some(((at, _), waker)) = self.timers.borrow_mut().pop_first() else { return false };
        self.now.set(at.max(self.now.get()));
        waker.wake();
        true
    }

    fn step(&self) {
        let Name { place, id } = {
            let mut ready = self.ready.borrow_mut();
            let chosen = self.draw(ready.len() as u64) as usize;
            ready.swap_remove(chosen)
        };
        let (mut future, waker) = {
            let mut tasks = self.tasks.borrow_mut();
            let Some(entry) = tasks.get_mut(place).filter(|entry| entry.id == id) else { return };
            if self.halted.borrow().contains(&entry.node) {
                return;
            }
            if let Some(waiting) = self.paused.borrow_mut().get_mut(&entry.node) {
                return waiting.push(Name { place, id });
            }
            let Some(future) = entry.future.take() else { return };
            self.running.set(entry.node);
            entry.waker.is_woken.store(false, Ordering::Relaxed);
            (future, Waker::from(entry.waker.clone()))
        };
        self.steps.set(self.steps.get() + 1);
        self.note(id.wrapping_shl(32) ^ self.now.get().as_nanos() as u64);
        let ended = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        let mut tasks = self.tasks.borrow_mut();
        // It may have removed its own node.
        let Some(entry) = tasks.get_mut(place).filter(|entry| entry.id == id) else { return };
        if ended {
            let entry = tasks.remove(place);
            drop(tasks);
            drop(entry);
        } else {
            entry.future = Some(future);
        }
    }

    pub(super) fn spawn<T: 'static>(self: &Scheduler, node: u32, halted: bool, future: BoxedLocal<T>) -> Task<T> {
        let slot = Rc::new(RefCell::new(Slot::<T> { outcome: None, waiter: None, cancelled: false }));
        if halted || self.has_ended.get() {
            // Nothing of a halted node runs on; the task just never ends.
            return Task { slot: Some(slot), waker: None };
        }
        let id = self.next_task.get();
        self.next_task.set(id + 1);
        let body: BoxedLocal<()> = Box::pin(Body { future: Some(future), slot: slot.clone() });
        let mut tasks = self.tasks.borrow_mut();
        let free = tasks.vacant_entry();
        let name = Name { place: free.key(), id };
        let waker = Arc::new(TaskWaker { name, is_woken: AtomicBool::new(true), woken: self.woken.clone() });
        free.insert(Entry { id, future: Some(body), node, waker: waker.clone() });
        let waker = Waker::from(waker);
        self.ready.borrow_mut().push(name);
        Task { slot: Some(slot), waker: Some(waker) }
    }

    pub(super) fn sleep(&self, duration: Duration) -> Sleep<'_> {
        Sleep { scheduler: self, at: self.now.get() + duration, timer: None }
    }

    /// Has somebody woken at a time; gives the number under which that can be taken back.
    pub(super) fn wake_at(&self, at: Duration, waker: Waker) -> u64 {
        let timer = self.next_timer.get();
        self.next_timer.set(timer + 1);
        self.timers.borrow_mut().insert((at, timer), waker);
        timer
    }

    /// Takes a [`Scheduler::wake_at`] back.
    pub(super) fn cancel(&self, at: Duration, timer: u64) {
        self.timers.borrow_mut().remove(&(at, timer));
    }
}

struct Slot<T> {
    /// `Some(None)` when it was cancelled.
    outcome: Option<Option<T>>,
    waiter: Option<Waker>,
    cancelled: bool,
}

/// The future of a task with the place its result goes to.
struct Body<T> {
    future: Option<BoxedLocal<T>>,
    slot: Rc<RefCell<Slot<T>>>,
}

impl<T> Body<T> {
    fn finish(&mut self, outcome: Option<T>) {
        self.future = None;
        let waiter = {
            let mut slot = self.slot.borrow_mut();
            slot.outcome = Some(outcome);
            slot.waiter.take()
        };
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }
}

impl<T> Future for Body<T> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.slot.borrow().cancelled {
            self.finish(None);
            return Poll::Ready(());
        }
        let Some(future) = &mut self.future else { return Poll::Ready(()) };
        match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(value)) => {
                self.finish(Some(value));
                Poll::Ready(())
            }
            Err(panic) => self.panicked(panic),
        }
    }
}

impl<T> Body<T> {
    /// On glommio a panicking task is logged and gone. Here a panic is what a test looks for, so it goes on to it.
    fn panicked(&mut self, panic: Box<dyn Any + Send>) -> ! {
        self.future = None;
        resume_unwind(panic)
    }
}

/// A simulated task; see [`crate::env::Task`].
pub struct Task<T> {
    slot: Option<Rc<RefCell<Slot<T>>>>,
    waker: Option<Waker>,
}

impl<T> Task<T> {
    pub(in crate::env) fn detach(mut self) {
        self.slot = None;
    }

    pub(in crate::env) fn request_cancel(&self) {
        let Some(slot) = &self.slot else { return };
        if slot.borrow().outcome.is_none() {
            slot.borrow_mut().cancelled = true;
            if let Some(waker) = &self.waker {
                waker.wake_by_ref();
            }
        }
    }
}

impl<T> Future for Task<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let Some(slot) = self.slot.clone() else { return Poll::Ready(None) };
        let mut slot = slot.borrow_mut();
        if let Some(outcome) = slot.outcome.take() {
            self.slot = None;
            return Poll::Ready(outcome);
        }
        slot.waiter = Some(context.waker().clone());
        Poll::Pending
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.request_cancel();
    }
}

/// Waits until a point of virtual time.
pub struct Sleep<'a> {
    scheduler: &'a Scheduler,
    at: Duration,
    /// What was set, and for whom.
    timer: Option<(u64, Waker)>,
}

impl Future for Sleep<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let (scheduler, at) = (self.scheduler, self.at);
        match &self.timer {
            Some(_) if scheduler.now() >= at => return Poll::Ready(()),
            Some((_, waker)) if waker.will_wake(context.waker()) => return Poll::Pending,
            Some((timer, _)) => scheduler.cancel(at, *timer),
            None => {}
        }
        let timer = scheduler.wake_at(at, context.waker().clone());
        self.timer = Some((timer, context.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        if let Some((timer, _)) = self.timer {
            self.scheduler.cancel(self.at, timer);
        }
    }
}
