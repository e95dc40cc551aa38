//! An executor for the tasks of one thread, with one queue per class. The portable back end uses it because glommio needs io_uring,
//! and the library and the commands because it leaves nothing behind ([`crate::env::backend::select_glommio`]).
//!
//! It divides the core as glommio does, because the pump relies on that. Each class has a virtual time, which advances by the time
//! that its tasks ran divided by its shares. The class with the least runs until its queue is empty or a task ends its turn. A class
//! that was idle starts from the least virtual time of the others, so it saves up nothing.
//!
//! It does no I/O and never sleeps: the pump does both, and is always runnable unless another task is.
//!
//! Invariant: its wakers are used only on its own thread. Tasks never see them, only those of [`super::runnable`].

use crate::env::TaskClass;
use futures_lite::future::BoxedLocal;
use slab::Slab;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

/// Keeps the division by shares exact enough for runs of a few nanoseconds.
const VIRTUAL_TIME_SCALE: u64 = 1 << 10;

thread_local! {
    static STATE: RefCell<State> = RefCell::default();
    static TURN_IS_OVER: Cell<bool> = const { Cell::new(false) };
}

#[derive(Default)]
struct State {
    tasks: Slab<Slot>,
    classes: [Class; TaskClass::ALL.len()],
    /// Where the virtual time of a class starts that becomes active.
    virtual_now: u128,
}

struct Slot {
    /// `None` while it is polled.
    task: Option<(BoxedLocal<()>, Waker)>,
    class: usize,
    is_queued: bool,
}

#[derive(Default)]
struct Class {
    queue: VecDeque<usize>,
    /// `None`: the default of the class.
    shares: Option<usize>,
    virtual_time: u128,
    /// It runs, or has tasks that can.
    is_active: bool,
}

impl State {
    fn enqueue(&mut self, key: usize) {
        // A waker that outlives its task finds nothing, or wakes the next task in the slot in vain.
        let Some(slot) = self.tasks.get_mut(key).filter(|slot| !slot.is_queued) else { return };
        slot.is_queued = true;
        let class = &mut self.classes[slot.class];
        class.queue.push_back(key);
        if !class.is_active {
            (class.is_active, class.virtual_time) = (true, self.virtual_now + 1);
        }
    }

    fn next_class(&self) -> Option<usize> {
        let active = self.classes.iter().enumerate().filter(|(_, class)| class.is_active);
        active.min_by_key(|(_, class)| class.virtual_time).map(|(index, _)| index)
    }

    fn dequeue(&mut self, class: usize) -> Option<(usize, (BoxedLocal<()>, Waker))> {
        let key = self.classes[class].queue.pop_front()?;
        let slot = &mut self.tasks[key];
        slot.is_queued = false;
        Some((key, slot.task.take()?))
    }

    fn remove(&mut self, key: usize) {
        let slot = self.tasks.remove(key);
        if slot.is_queued {
            self.classes[slot.class].queue.retain(|queued| *queued != key);
        }
    }

    fn charge(&mut self, index: usize, time: Duration) {
        let class = &mut self.classes[index];
        let shares = class.shares.unwrap_or(TaskClass::ALL[index].default_shares());
        class.virtual_time += u128::from((time.as_nanos() as u64).saturating_mul(VIRTUAL_TIME_SCALE) / shares as u64);
        class.is_active = !class.queue.is_empty();
        self.virtual_now = self.classes[self.next_class().unwrap_or(index)].virtual_time;
    }
}

struct SlotWaker(usize);

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // After a panic, tasks are dropped with the thread's state, and may wake each other then.
        let _ = STATE.try_with(|state| state.borrow_mut().enqueue(self.0));
    }
}

/// Adds a task to this thread's executor. It runs until it completes.
pub(super) fn spawn(class: TaskClass, future: BoxedLocal<()>) {
    // As for a wake.
    let _ = STATE.try_with(|state| {
        let mut state = state.borrow_mut();
        let waker = Waker::from(Arc::new(SlotWaker(state.tasks.vacant_key())));
        let key = state.tasks.insert(Slot { task: Some((future, waker)), class: class.index(), is_queued: false });
        state.enqueue(key);
    });
}

/// `shares` is not 0.
pub(super) fn set_shares(class: TaskClass, shares: usize) {
    STATE.with_borrow_mut(|state| state.classes[class.index()].shares = Some(shares));
}

/// Has a class chosen anew when the task that runs returns.
pub(super) fn end_turn() {
    TURN_IS_OVER.set(true);
}

/// Runs `main` and the tasks that it starts until none can run. `None` if `main` has not completed by then.
pub(super) fn run<T: 'static>(main: impl Future<Output = T> + 'static) -> Option<T> {
    let (sender, output) = crate::env::signal::oneshot();
    let main = Box::pin(main);
    spawn(TaskClass::Query, Box::pin(async move { sender.send(main.await) }));
    let mut began = Instant::now();
    while let Some(class) = STATE.with_borrow(State::next_class) {
        run_class(class);
        let now = Instant::now();
        STATE.with_borrow_mut(|state| state.charge(class, now - began));
        began = now;
    }
    match pin!(output).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => None,
    }
}

fn run_class(class: usize) {
    TURN_IS_OVER.set(false);
    while !TURN_IS_OVER.get()
        && let Some((key, (mut future, waker))) = STATE.with_borrow_mut(|state| state.dequeue(class))
    {
        // The state is not borrowed while a task is polled or dropped, for both may wake and spawn.
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Pending => STATE.with_borrow_mut(|state| state.tasks[key].task = Some((future, waker))),
            Poll::Ready(()) => STATE.with_borrow_mut(|state| state.remove(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_get_the_core_by_their_shares_and_an_idle_one_saves_up_nothing() {
        let mut state = State::default();
        let start = |state: &mut State, class: TaskClass| {
            let key = state.tasks.insert(Slot { task: None, class: class.index(), is_queued: false });
            state.enqueue(key);
        };
        let turns = |state: &mut State, count: usize| {
            let mut turns = [0usize; TaskClass::ALL.len()];
            for _ in 0..count {
                let class = state.next_class().unwrap();
                turns[class] += 1;
                state.charge(class, Duration::from_micros(100));
            }
            [TaskClass::Query, TaskClass::Compaction].map(|class| turns[class.index()])
        };
        start(&mut state, TaskClass::Query);
        assert_eq!(turns(&mut state, 1000), [1000, 0]);
        start(&mut state, TaskClass::Compaction);
        assert_eq!(turns(&mut state, 600), [500, 100]);
        state.classes[TaskClass::Compaction.index()].shares = Some(1000);
        assert_eq!(turns(&mut state, 600), [300, 300]);
    }
}
