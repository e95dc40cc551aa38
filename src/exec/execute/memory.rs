//! How much memory operators hold, and how much they may.
//!
//! Three bounds. An operator that can put rows aside does so when it holds more than its share ([`Memory::is_tight`]): the
//! statement's `work_mem`, or less where the core's [`Budget`] is small or nearly used up. One that cannot ends its statement
//! with 53200 when the executor holds more than a statement may, or the core's budget is used up ([`Memory::grow`]). The first
//! begins at half of the budget, so that tables that double have room. Sorts and aggregates also ask before each batch, since other
//! statements may have grown meanwhile, and all would double at once.
//!
//! Results on their way to clients are counted apart, so that clients that do not read cannot starve statements that
//! compute. When they take a quarter of the budget, batches and windows get short; when they take all of it, queries with
//! more than a little to send are refused ([`Budget::check_results`]).
//!
//! Operators count what they hold themselves; they are trusted to be about right.

use crate::{
    base::{
        limits::{BATCH_BYTES, FRAGMENT_WINDOW_BYTES, OPERATOR_BYTES_MIN, SHORT_BATCH_BYTES},
        reservation::{self, Account},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    sql::expr::Context,
};
use std::{cell::Cell, rc::Rc};

/// The part of a core's budget that a single operator may hold.
const OPERATOR_SHARE: usize = 4;
/// Holding up to this is never refused because of what others hold; less under a very small budget.
const SMALL_BYTES: usize = 64 << 10;

/// Memory of all statements of a core. Clones share it.
#[derive(Clone, Debug)]
pub struct Budget(Rc<Shared>);

#[derive(Debug)]
struct Shared {
    limit: usize,
    used: Cell<usize>,
    results: Cell<usize>,
}

impl Budget {
    pub fn new(limit: usize) -> Budget {
        Budget(Rc::new(Shared { limit, used: Cell::new(0), results: Cell::new(0) }))
    }

    /// For executors that are alone.
    pub fn unlimited() -> Budget {
        Budget::new(usize::MAX)
    }

    /// Makes the functions that run on this thread charge their [reservations](reservation) to this budget.
    pub fn install(&self) {
        let account: Rc<dyn Account> = self.0.clone();
        reservation::install(Rc::downgrade(&account));
    }

    /// Bytes held now.
    pub fn used(&self) -> usize {
        self.0.used.get()
    }

    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// Counts memory that is there already, for as long as the answer lives.
    pub fn hold(&self, bytes: usize) -> Held {
        self.add(bytes);
        Held { budget: self.clone(), bytes, is_result: false }
    }

    /// The same for rows on their way to a client, or from one.
    pub fn hold_result(&self, bytes: usize) -> Held {
        let mut held = Held { budget: self.clone(), bytes: 0, is_result: true };
        held.change(bytes);
        held
    }

    /// Bytes of such rows now.
    pub fn result_bytes(&self) -> usize {
        self.0.results.get()
    }

    /// Whether so many results wait that queries should read ahead as little as they can.
    pub fn has_many_results(&self) -> bool {
        self.result_bytes() > self.0.limit / 4
    }

    /// Bytes at which a batch should end now.
    pub fn batch_bytes(&self) -> usize {
        if self.has_many_results() { SHORT_BATCH_BYTES } else { BATCH_BYTES }
    }

    /// Bytes that a fragment may be ahead of its reader now.
    pub fn window_bytes(&self) -> usize {
        if self.has_many_results() { SHORT_BATCH_BYTES / 2 } else { FRAGMENT_WINDOW_BYTES }
    }

    /// 53200 if the results of others leave no room for a statement that holds `own_bytes` of them. Its own never count
    /// against it, so that any stored row can be read.
    pub fn check_results(&self, own_bytes: usize) -> Result<()> {
        let (others, limit) = (self.result_bytes().saturating_sub(own_bytes), self.0.limit);
        let is_far_over = others.saturating_sub(limit) > limit / 4;
        let allowed_bytes = if is_far_over { SHORT_BATCH_BYTES } else { 12 * SHORT_BATCH_BYTES };
        if others <= limit || own_bytes <= allowed_bytes {
            return Ok(());
        }
        Err(too_many_results(format!("Rows on their way to or from other clients of this core hold {others} bytes.")))
    }

    fn is_small(&self, bytes: usize) -> bool {
        bytes <= SMALL_BYTES.min(self.0.limit / 256)
    }

    /// Little is left: who can do with less does so.
    fn is_tight(&self) -> bool {
        self.used() > self.0.limit / 2
    }

    fn add(&self, bytes: usize) {
        self.0.used.set(self.used().saturating_add(bytes));
    }

    fn remove(&self, bytes: usize) {
        self.0.release(bytes);
    }

    /// 53200 when more is held than there is.
    pub fn check(&self) -> Result<()> {
        self.0.charge(0)
    }
}

impl Account for Shared {
    #[inline]
    fn charge(&self, bytes: usize) -> Result<()> {
        self.used.set(self.used.get().saturating_add(bytes));
        if self.used.get() <= self.limit {
            return Ok(());
        }
        Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(format!("All statements of a core together may hold {} bytes.", self.limit))
            .with_hint("Run fewer statements at the same time, or give the node more memory (--memory)."))
    }

    #[inline]
    fn release(&self, bytes: usize) {
        self.used.set(self.used.get().saturating_sub(bytes));
    }
}

/// The error for a query that is refused because too many results wait for their clients.
pub fn too_many_results(detail: String) -> Error {
    Error::new(SqlState::OUT_OF_MEMORY, "out of memory for results")
        .with_detail(detail)
        .with_hint("Read or close open results and cursors, or give the node more memory (--memory).")
}

/// Memory that is counted against a core's budget.
#[derive(Debug)]
pub struct Held {
    budget: Budget,
    bytes: usize,
    is_result: bool,
}

impl Held {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// It is so much more; 53200 when that is more than there is.
    pub fn grow(&mut self, bytes: usize) -> Result<()> {
        self.change(self.bytes + bytes);
        if self.budget.is_small(self.bytes) { Ok(()) } else { self.budget.check() }
    }

    /// It is another amount now.
    pub fn change(&mut self, bytes: usize) {
        let counter = if self.is_result { &self.budget.0.results } else { &self.budget.0.used };
        counter.set(counter.get().saturating_sub(self.bytes).saturating_add(bytes));
        self.bytes = bytes;
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.change(0);
    }
}

/// What the operators of one executor hold.
#[derive(Debug)]
pub struct Memory {
    used: usize,
    limit: usize,
    /// What an operator may hold before it puts rows aside.
    operator_bytes: usize,
    budget: Budget,
}

impl Memory {
    pub fn new(context: &Context, budget: Budget) -> Memory {
        let share = budget.limit() / OPERATOR_SHARE;
        let operator_bytes = context.work_memory_bytes.min(share).max(OPERATOR_BYTES_MIN);
        Memory { used: 0, limit: context.memory_bytes_max, operator_bytes, budget }
    }

    pub fn used(&self) -> usize {
        self.used
    }

    /// What an operator may hold before it puts rows aside.
    pub fn operator_bytes(&self) -> usize {
        self.operator_bytes
    }

    /// The same for sizing the buffers of spilled rows. It shrinks with the free budget, so that many statements can spill at once.
    pub fn spilling_bytes(&self) -> usize {
        self.operator_bytes.min(self.budget.limit().saturating_sub(self.budget.used()) / 2)
    }

    /// Bytes at which a batch should end now.
    pub fn batch_bytes(&self) -> usize {
        self.budget.batch_bytes()
    }

    /// 53200 if others alone have used up the budget. Operators that spill are not refused what they hold meanwhile, and
    /// without this any number of them could do so at once.
    pub fn check_others(&self) -> Result<()> {
        let others = self.budget.used().saturating_sub(self.used);
        if others <= self.budget.limit() || self.budget.is_small(self.used) { Ok(()) } else { self.budget.check() }
    }

    /// Whether an operator that holds so much should put rows aside before it takes more.
    pub fn is_tight(&self, held: usize) -> bool {
        held > self.operator_bytes
            || (held > OPERATOR_BYTES_MIN && (self.budget.is_tight() || self.used > self.limit / 2))
    }

    /// Reports that an operator now holds more.
    pub fn grow(&mut self, bytes: usize) -> Result<()> {
        self.add(bytes);
        if self.used <= self.limit {
            return if self.budget.is_small(self.used) { Ok(()) } else { self.budget.check() };
        }
        Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(format!("The statement needs more than its limit of {} bytes.", self.limit))
            .with_hint("Add a LIMIT or a narrower WHERE, so that fewer rows come together in one place."))
    }

    /// The same for what may be there for a moment whatever the limit: bytes on their way out.
    pub fn add(&mut self, bytes: usize) {
        self.used = self.used.saturating_add(bytes);
        self.budget.add(bytes);
    }

    /// Reports that an operator let go.
    pub fn shrink(&mut self, bytes: usize) {
        self.used = self.used.saturating_sub(bytes);
        self.budget.remove(bytes);
    }

    /// Replaces what an operator reported before by what it holds now.
    pub fn change(&mut self, held: &mut usize, now: usize) -> Result<()> {
        let before = std::mem::replace(held, now);
        if now <= before {
            self.shrink(before - now);
            return Ok(());
        }
        self.grow(now - before)
    }

    /// The same for an operator that puts rows aside before it takes more: it is not refused what it holds until then.
    pub fn note(&mut self, held: &mut usize, now: usize) {
        self.shrink(std::mem::replace(held, now));
        self.add(now);
    }

    /// All operators let go.
    pub fn clear(&mut self) {
        self.shrink(self.used);
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executors_share_a_budget_and_give_back_what_they_held() {
        let budget = Budget::new(4 << 20);
        let context = Context { memory_bytes_max: 3 << 20, ..Context::default() };
        let mut a = Memory::new(&context, budget.clone());
        let mut b = Memory::new(&context, budget.clone());
        assert_eq!(a.operator_bytes(), 1 << 20);
        a.grow(2 << 20).unwrap();
        assert!(!b.is_tight(OPERATOR_BYTES_MIN + 1) && a.is_tight((1 << 20) + 1));
        b.grow(5 << 18).unwrap();
        assert!(b.is_tight(OPERATOR_BYTES_MIN + 1) && !b.is_tight(OPERATOR_BYTES_MIN));
        let shared = b.grow(1 << 20).unwrap_err();
        assert_eq!(shared.state(), SqlState::OUT_OF_MEMORY);
        assert!(shared.detail().unwrap().contains("All statements") && shared.hint().unwrap().contains("--memory"));
        drop(b);
        let mut held = budget.hold(100 << 10);
        held.change(1 << 10);
        assert_eq!(budget.used(), (2 << 20) + (1 << 10));
        let own = a.grow(5 << 18).unwrap_err();
        assert!(own.detail().unwrap().contains("its limit"));
        drop((a, held));
        assert_eq!(budget.used(), 0);
    }
}
