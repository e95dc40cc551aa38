//! How long a request to another node may wait there for locks.
//!
//! As long as its session says; but while it waits it takes room on its connection, and whoever holds the lock may need that room to
//! end. So only as many may wait for long as take half of it. The others end after the usual time of a call.

use crate::base::limits::{CALL_BYTES_PER_LINK_MAX, CALLS_PER_LINK_MAX};
use std::{cell::Cell, time::Duration};

/// The bytes of a core's requests that may wait for long.
#[derive(Default)]
pub(super) struct LockWaitBudget(Cell<usize>);

/// Of one request, until it is dropped.
pub(super) struct Grant<'a> {
    pub time: Duration,
    bytes: usize,
    of: &'a LockWaitBudget,
}

impl LockWaitBudget {
    /// All the time that a request of so many bytes wants, or none.
    pub(super) fn grant(&self, wanted: Duration, bytes: usize) -> Grant<'_> {
        let bytes = bytes.max(CALL_BYTES_PER_LINK_MAX / CALLS_PER_LINK_MAX);
        if wanted.is_zero() || self.0.get() + bytes > CALL_BYTES_PER_LINK_MAX / 2 {
            return Grant { time: Duration::ZERO, bytes: 0, of: self };
        }
        self.0.update(|taken| taken + bytes);
        Grant { time: wanted, bytes, of: self }
    }
}

impl Drop for Grant<'_> {
    fn drop(&mut self) {
        self.of.0.update(|taken| taken - self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_wait_leave_room_for_others() {
        let budget = LockWaitBudget::default();
        let all: Vec<_> = (0..CALLS_PER_LINK_MAX).map(|_| budget.grant(Duration::MAX, 1)).collect();
        assert_eq!(all.iter().filter(|granted| !granted.time.is_zero()).count(), CALLS_PER_LINK_MAX / 2);
        drop(all);
        assert_eq!(budget.grant(Duration::MAX, CALL_BYTES_PER_LINK_MAX / 2).time, Duration::MAX);
    }
}
