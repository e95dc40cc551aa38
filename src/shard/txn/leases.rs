//! The leader's side of the leases on advisory locks. `coordinator/state/locks/lease.rs` has the holder's side.
//!
//! A holder relies on its locks for [`ADVISORY_LEASE`] after it sent a request that a leader confirmed. So a leader keeps the locks of
//! a silent holder for longer than that, and a leader that has not inherited the locks grants none for as long. Only the rates of
//! the monotonic clocks matter.

use super::{
    Broken, Failure, Transactions, Writer,
    failure::lock_timeout,
    lock_names::{ADVISORY_NAMES, is_advisory},
    state::Open,
};
use crate::base::{boxed::boxed, limits::ADVISORY_LEASE};
use std::time::Duration;

/// The second is for clocks that run at different rates, and for the holder to close its connection.
pub(super) const LEASE_WITH_MARGIN: Duration = ADVISORY_LEASE.saturating_add(Duration::from_secs(1));

impl Transactions {
    /// Whether the session of an open transaction may still rely on advisory locks.
    pub(super) fn is_leased(&self, open: &Open) -> bool {
        let [first, end] = &*ADVISORY_NAMES;
        self.0.env.now() < open.used + LEASE_WITH_MARGIN
            && open.locked.first_in(first, end).is_some()
            && !self.is_broken(Broken::IgnoredLeases)
    }

    /// Grants no advisory lock for this long.
    pub(super) fn respect_earlier_leases(&self, time: Duration) {
        self.0.handover.earlier_leases_end.set(self.0.env.now() + time);
    }

    /// For how long sessions may still rely on locks of an earlier leader that this one does not know.
    pub(super) fn earlier_leases_left(&self) -> Duration {
        self.0.handover.earlier_leases_end.get().saturating_sub(self.0.env.now())
    }

    /// Precedes the lock of a key. A caller that does not wait for holders waits too: most likely there is none.
    pub(super) async fn wait_for_earlier_leases(&self, writer: &Writer, key: &[u8]) -> Result<(), Failure> {
        if !is_advisory(key) || self.is_broken(Broken::IgnoredLeases) {
            return Ok(());
        }
        let left = self.earlier_leases_left();
        let patience = writer.patience.map_or(left, |patience| patience.min(left));
        if !patience.is_zero() {
            boxed(self.0.env.sleep(patience)).await;
        }
        if patience < left { Err(lock_timeout()) } else { Ok(()) }
    }
}
