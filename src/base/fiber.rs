//! Preemption and stack growth for synchronous work: parsing, planning and evaluating expressions.
//!
//! Such work is recursive and knows nothing of futures, yet a client decides how long it takes. Run as a [`Fiber`], it has a stack
//! of its own and is suspended inside [`charge`] after each slice of work, so the core serves other tasks meanwhile. Dropping a
//! suspended fiber unwinds it, which is how a timeout or a cancel request stops it. Slices are counted in work, not in time, so
//! the simulator sees the same schedule for the same seed.
//!
//! Invariant for callers of [`charge`]: other tasks may run inside it, and it may unwind. Hold no borrow of state that those tasks
//! share (a thread-local cache, a `RefCell` of the core) across it, and do not call it from `Drop`.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use corosensei::{
    Coroutine, CoroutineResult, Yielder,
    stack::{DefaultStack, Stack},
};
use std::{
    cell::{Cell, RefCell},
    marker::PhantomData,
    ptr::NonNull,
};

/// Work between two suspensions, in the units of [`charge`].
const SLICE_UNITS: usize = 100_000;
/// Address space of a fiber's stack; only the pages it touches take memory. Unoptimised code has much larger frames.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 16 << 20 } else { 4 << 20 };
/// Stacks that a thread keeps for later fibers, since mapping one costs more than a short statement.
const IDLE_STACKS_MAX: usize = 4;
/// Stack that one level of a recursion may use, with the non-recursive calls below it.
const LEVEL_BYTES: usize = if cfg!(debug_assertions) { 1 << 20 } else { 256 << 10 };

/// Stack that a fiber may use in all its segments. Each recursion has its own bound, so only a missing one leads here.
const USED_BYTES_MAX: usize = if cfg!(debug_assertions) { 512 << 20 } else { 64 << 20 };

/// Why a fiber is suspended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    SliceUsed,
    Parked,
    Overflowed,
}

/// The fiber that runs on this thread now.
#[derive(Clone, Copy)]
struct Running {
    yielder: NonNull<Yielder<(), Pause>>,
    /// The lowest address of the stack segment in use.
    stack_limit: usize,
    /// Where the stack would begin if the used parts of all segments were contiguous.
    stack_origin: usize,
}

thread_local! {
    static UNITS_LEFT: Cell<usize> = const { Cell::new(SLICE_UNITS) };
    static RUNNING: Cell<Option<Running>> = const { Cell::new(None) };
    static IDLE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// Puts a value back into `RUNNING`, also when the code in between unwinds.
struct Restore(Option<Running>);

impl Drop for Restore {
    fn drop(&mut self) {
        RUNNING.set(self.0);
    }
}

/// Accounts for work, where a unit is roughly a nanosecond: a byte compared is 1, a plan node visited about 100.
/// Suspends the running fiber when its slice is used up. Outside a fiber it has no effect.
#[inline]
pub fn charge(units: usize) {
    match UNITS_LEFT.get().checked_sub(units) {
        Some(left) => UNITS_LEFT.set(left),
        None => suspend(Pause::SliceUsed),
    }
}

/// Whether this code runs in a fiber.
pub fn is_running() -> bool {
    RUNNING.get().is_some()
}

/// Suspends the running fiber because it waits for its task: see [`Fiber::is_parked`]. The invariant of [`charge`] holds here too.
pub fn park() {
    suspend(Pause::Parked);
}

#[cold]
fn suspend(pause: Pause) {
    UNITS_LEFT.set(SLICE_UNITS);
    if let Some(running) = RUNNING.get() {
        let _resumed = Restore(Some(running));
        // SAFETY: `RUNNING` is set only by code inside a fiber, and `Fiber::enter` replaces it before control leaves that fiber
        // for its caller, by suspension, return or unwinding. So this code runs inside the fiber that owns the yielder, which
        // lives at the base of that fiber's stack until the fiber ends.
        unsafe { running.yielder.as_ref() }.suspend(pause);
    }
}

/// Runs one level of a recursion whose depth a client controls, on a new stack segment if little of the current one is left.
/// The depth still needs a bound: segments take memory, and [`Fiber::has_overflowed`] is the last resort.
#[inline]
pub fn recurse<T>(level: impl FnOnce() -> T) -> T {
    with_stack(LEVEL_BYTES, 8 * LEVEL_BYTES, level)
}

/// Runs `work` with at least `needed_bytes` of stack, on a new segment of `segment_bytes` if less is left.
pub fn with_stack<T>(needed_bytes: usize, segment_bytes: usize, work: impl FnOnce() -> T) -> T {
    // stacker only knows the bounds of the thread's own stack.
    let Some(running) = RUNNING.get() else { return stacker::maybe_grow(needed_bytes, segment_bytes, work) };
    let here = std::ptr::from_ref(&running).addr();
    if here.saturating_sub(running.stack_limit) >= needed_bytes {
        return work();
    }
    let used_bytes = running.stack_origin.saturating_sub(here);
    if used_bytes > USED_BYTES_MAX && !std::thread::panicking() {
        suspend(Pause::Overflowed);
    }
    let mut segment = new_stack(segment_bytes).unwrap_or_else(|error| panic!("{error}"));
    let (stack_limit, stack_origin) = (segment.limit().get(), segment.base().get() + used_bytes);
    let _previous = Restore(RUNNING.replace(Some(Running { stack_limit, stack_origin, ..running })));
    corosensei::on_stack(&mut segment, work)
}

/// 54001, for work that nests too deeply.
pub fn stack_overflow() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .with_hint("Look for a view, function, default or domain that refers to itself.")
}

fn new_stack(bytes: usize) -> Result<DefaultStack> {
    DefaultStack::new(bytes).map_err(|cause| {
        Error::new(SqlState::OUT_OF_MEMORY, format!("cannot map a stack of {bytes} bytes: {cause}"))
            .with_hint("Raise the limit on the node's address space (ulimit -v), or run fewer statements at once.")
    })
}

/// Synchronous work that runs in slices.
pub struct Fiber<'a, T> {
    /// `None` only while it is dropped.
    coroutine: Option<Coroutine<(), Pause, T>>,
    pause: Option<Pause>,
    borrowed: PhantomData<&'a mut ()>,
}

impl<'a, T> Fiber<'a, T> {
    /// Nothing runs before [`Fiber::resume`].
    pub fn new(work: impl FnOnce() -> T + 'a) -> Result<Fiber<'a, T>> {
        let stack = IDLE_STACKS.with_borrow_mut(Vec::pop).map_or_else(|| new_stack(STACK_BYTES), Ok)?;
        let (stack_limit, stack_origin) = (stack.limit().get(), stack.base().get());
        let body = move |yielder: &Yielder<(), Pause>, ()| {
            RUNNING.set(Some(Running { yielder: NonNull::from(yielder), stack_limit, stack_origin }));
            work()
        };
        // SAFETY: `work` runs only inside `resume` and `drop`, which cannot be called after `'a` has ended. If the fiber is
        // leaked, `work` never runs again and its stack is never reused. Only a scoped thread started by `work` could then
        // outlive a borrow, and the crate-private callers run code that starts no threads (`tests/tidy.rs` enforces that).
        let coroutine = unsafe { Coroutine::with_stack_unchecked(stack, body) };
        Ok(Fiber { coroutine: Some(coroutine), pause: None, borrowed: PhantomData })
    }

    /// Runs the next slice, and gives the result if that was the last. A panic of the work continues in the caller.
    pub fn resume(&mut self) -> Option<T> {
        let coroutine = self.coroutine.as_mut()?;
        UNITS_LEFT.set(SLICE_UNITS);
        let step = Self::enter(|| coroutine.resume(()));
        self.pause = if let CoroutineResult::Yield(pause) = step { Some(pause) } else { None };
        step.as_return()
    }

    /// Whether it cannot go on before its task has done something else.
    pub fn is_parked(&self) -> bool {
        self.pause == Some(Pause::Parked)
    }

    /// Whether it has used all the stack that a fiber may have. Its task must drop it.
    pub fn has_overflowed(&self) -> bool {
        self.pause == Some(Pause::Overflowed)
    }

    fn enter<R>(switch: impl FnOnce() -> R) -> R {
        let _outer = Restore(RUNNING.take());
        switch()
    }
}

impl<T> Drop for Fiber<'_, T> {
    fn drop(&mut self) {
        let Some(mut coroutine) = self.coroutine.take() else { return };
        // A program that embeds a node may be built without unwinding. There the work has to run to its end.
        while cfg!(panic = "abort") && coroutine.started() && !coroutine.done() {
            Self::enter(|| drop(coroutine.resume(())));
        }
        Self::enter(|| coroutine.force_unwind());
        let stack = coroutine.into_stack();
        // The list is gone if the thread is ending.
        let _ = IDLE_STACKS.try_with(|idle| {
            let mut idle = idle.borrow_mut();
            if idle.len() < IDLE_STACKS_MAX {
                idle.push(stack);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{hint::black_box, panic::AssertUnwindSafe, rc::Rc};

    fn descend(levels: usize) -> usize {
        let frame = black_box([0u8; 16 << 10]);
        charge(SLICE_UNITS / 8);
        if levels == 0 { 0 } else { recurse(|| descend(levels - 1)) + 1 + usize::from(black_box(frame)[0]) }
    }

    #[test]
    fn fibers_take_turns_and_outgrow_their_first_stack() {
        let levels = 2 * STACK_BYTES / (16 << 10);
        let mut fibers = [levels, levels + 1].map(|levels| (Fiber::new(move || descend(levels)).unwrap(), None));
        let mut turns = 0;
        while fibers.iter().any(|(_, result)| result.is_none()) {
            for (fiber, result) in fibers.iter_mut().filter(|(_, result)| result.is_none()) {
                *result = fiber.resume();
                // Between slices no fiber runs, so this must neither suspend nor use a fiber's stack bounds.
                assert_eq!(descend(20), 20);
            }
            turns += 1;
        }
        assert_eq!(fibers.map(|(_, result)| result), [Some(levels), Some(levels + 1)]);
        assert!(turns >= levels / 9, "{turns} turns");
    }

    #[test]
    fn dropping_a_fiber_stops_the_work_and_frees_what_it_holds() {
        let shared = Rc::new(());
        let mut finished = false;
        let mut fiber = Fiber::new(|| {
            let _held = shared.clone();
            with_stack(2 * STACK_BYTES, 2 * STACK_BYTES, || charge(2 * SLICE_UNITS));
            finished = true;
        })
        .unwrap();
        assert!(fiber.resume().is_none());
        assert_eq!(Rc::strong_count(&shared), 2);
        drop(fiber);
        assert!(!finished && Rc::strong_count(&shared) == 1 && RUNNING.get().is_none());
    }

    #[test]
    fn a_recursion_without_a_bound_is_stopped() {
        let mut fiber = Fiber::new(|| descend(2 * USED_BYTES_MAX / (16 << 10))).unwrap();
        while !fiber.has_overflowed() {
            assert!(fiber.resume().is_none());
        }
        drop(fiber);
        assert!(RUNNING.get().is_none());
    }

    #[test]
    fn a_panic_reaches_the_caller() {
        let mut fiber = Fiber::<()>::new(|| panic!("inside")).unwrap();
        assert!(std::panic::catch_unwind(AssertUnwindSafe(|| fiber.resume())).is_err());
        assert!(RUNNING.get().is_none());
    }
}
