//! The memory that one core spends on large request and response bodies.
//!
//! A single body may exceed the budget while no other is charged, so that a small node takes every body that the API allows, one
//! at a time. Small bodies are not charged: the number of connections bounds them.

use crate::{
    base::sqlstate::SqlState,
    env::{Env, signal::Signal},
    error::{Error, Result},
};
use std::{cell::Cell, rc::Rc, time::Duration};

/// Bytes of a reservation that are not charged.
const FREE_BYTES: usize = 64 << 10;
/// How long a request waits for memory before it fails with 53200.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// One core's budget. Clones share it.
#[derive(Clone)]
pub(super) struct Budget(Rc<Shared>);

struct Shared {
    bytes_max: usize,
    used_bytes: Cell<usize>,
    freed: Signal,
}

impl Budget {
    pub fn new(bytes_max: usize) -> Budget {
        Budget(Rc::new(Shared { bytes_max, used_bytes: Cell::new(0), freed: Signal::new() }))
    }

    /// An empty reservation.
    pub fn reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), charged_bytes: 0, base_bytes: 0 }
    }

    /// Reserves `bytes`, and waits for a while if other requests hold too much.
    pub async fn reserve(&self, env: &Env, bytes: usize) -> Result<Reservation> {
        let mut reservation = self.reservation();
        if reservation.grow_to(bytes).is_err() {
            let waiting = async {
                while reservation.grow_to(bytes).is_err() {
                    self.0.freed.wait().await;
                }
            };
            env.timeout(WAIT_MAX, waiting).await;
            reservation.grow_to(bytes)?;
        }
        Ok(reservation)
    }
}

/// A part of the budget, returned when dropped.
pub(super) struct Reservation {
    budget: Budget,
    charged_bytes: usize,
    /// The part of the charge that [`Reservation::grow_to`] does not count.
    base_bytes: usize,
}

impl Reservation {
    /// Keeps the charge and counts anew from zero, so that a request's body does not compete with its own result.
    pub fn for_next_use(mut self) -> Reservation {
        self.base_bytes = self.charged_bytes;
        self
    }

    /// Makes it cover `bytes` in all, or fails with 53200. It does not wait, because two that grow could wait for each other.
    pub fn grow_to(&mut self, bytes: usize) -> Result<()> {
        let (shared, wanted) = (&self.budget.0, self.base_bytes + bytes.saturating_sub(FREE_BYTES));
        if wanted <= self.charged_bytes {
            return Ok(());
        }
        let others = shared.used_bytes.get() - self.charged_bytes;
        if others > 0 && others + wanted > shared.bytes_max {
            return Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory for HTTP requests and responses")
                .with_detail(format!("Other requests of this core hold {others} of {} bytes.", shared.bytes_max))
                .with_hint("Send fewer large requests at a time, or give the node more memory (--memory)."));
        }
        shared.used_bytes.set(others + wanted);
        self.charged_bytes = wanted;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.charged_bytes > 0 {
            let shared = &self.budget.0;
            shared.used_bytes.set(shared.used_bytes.get() - self.charged_bytes);
            shared.freed.set();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lone_reservation_may_exceed_the_budget() {
        let budget = Budget::new(1 << 20);
        let (mut first, mut second) = (budget.reservation(), budget.reservation());
        first.grow_to(8 << 20).unwrap();
        second.grow_to(FREE_BYTES).unwrap();
        assert_eq!(second.grow_to(FREE_BYTES + 1).unwrap_err().state(), SqlState::OUT_OF_MEMORY);
        drop(first);
        second.grow_to(512 << 10).unwrap();
        budget.reservation().grow_to(512 << 10).unwrap();
        assert!(budget.reservation().grow_to(1 << 20).is_err());
    }

    #[test]
    fn a_result_does_not_compete_with_the_body_of_its_request() {
        let budget = Budget::new(1 << 20);
        let mut body = budget.reservation();
        body.grow_to(2 << 20).unwrap();
        assert!(budget.reservation().grow_to(512 << 10).is_err());
        let mut result = body.for_next_use();
        result.grow_to(512 << 10).unwrap();
        assert_eq!(budget.0.used_bytes.get(), (2 << 20) + (512 << 10) - 2 * FREE_BYTES);
    }
}
