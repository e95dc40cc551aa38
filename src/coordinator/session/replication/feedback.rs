//! Decides what a client's status updates confirm, and when it gets a keepalive. Times are those of the core's clock.

use super::messages::{OVERSHOOT_MAX, Status};
use crate::base::time::Timestamp;
use std::time::Duration;

/// The longest time without a keepalive, as in a long round.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Some clients confirm only commits. After this long without one, their slot follows the stream, or it would expire.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How far the sender and its client are.
#[derive(Default)]
pub struct Feedback {
    /// All commits up to here have been sent.
    sent: Timestamp,
    confirmed: Timestamp,
    /// At first the start, since the client may have skipped commits without confirming them.
    last_commit: Timestamp,
    last_commit_at: Duration,
    in_transaction: bool,
    /// What this client was seen to add to the positions that it confirms. Commits of different nodes can be that close.
    overshoot: u64,
    /// `wal_sender_timeout`.
    timeout: Option<Duration>,
    heard_at: Duration,
    awaits_reply: bool,
    keepalive_at: Duration,
}

impl Feedback {
    pub fn new(start: Timestamp, confirmed: Timestamp, timeout: Option<Duration>, now: Duration) -> Feedback {
        Feedback {
            sent: start,
            confirmed,
            last_commit: start,
            last_commit_at: now,
            timeout,
            heard_at: now,
            ..Feedback::default()
        }
    }

    pub fn sent(&self) -> Timestamp {
        self.sent
    }

    /// Never beyond [`Feedback::sent`].
    pub fn confirmed(&self) -> Timestamp {
        self.confirmed
    }

    pub fn begin(&mut self) {
        self.in_transaction = true;
    }

    pub fn commit(&mut self, position: Timestamp, now: Duration) {
        (self.sent, self.last_commit, self.last_commit_at, self.in_transaction) = (position, position, now, false);
    }

    /// A round has ended. A subscriber that synchronises a table waits for the keepalive that says so.
    pub fn close(&mut self, position: Timestamp, now: Duration) {
        (self.sent, self.keepalive_at) = (self.sent.max(position), now);
        if self.confirmed >= self.last_commit && now >= self.last_commit_at + IDLE_AFTER {
            self.confirmed = self.sent;
        }
    }

    pub fn receive(&mut self, status: &Status, now: Duration) {
        (self.heard_at, self.awaits_reply) = (now, false);
        if status.wants_reply {
            self.keepalive_at = now;
        }
        let beyond = status.flushed.0.saturating_sub(self.sent.0);
        if !self.in_transaction && beyond < OVERSHOOT_MAX {
            self.overshoot = self.overshoot.max(beyond);
        }
        let flushed = Timestamp(status.flushed.0.saturating_sub(self.overshoot));
        self.confirmed = self.confirmed.max(flushed.min(self.sent));
    }

    /// If a keepalive is due: its position, and whether it asks for a reply.
    pub fn keepalive(&mut self, now: Duration) -> Option<(Timestamp, bool)> {
        let asks = !self.awaits_reply && self.timeout.is_some_and(|timeout| now >= self.heard_at + timeout / 2);
        if !asks && now < self.keepalive_at {
            return None;
        }
        self.awaits_reply |= asks;
        self.keepalive_at = now + KEEPALIVE_INTERVAL;
        // Drivers confirm this position by themselves if the last message's LSN is confirmed, and that of a row may be low.
        Some((if self.in_transaction { self.confirmed } else { self.sent }, asks))
    }

    pub fn has_timed_out(&self, now: Duration) -> bool {
        self.timeout.is_some_and(|timeout| now >= self.heard_at + timeout)
    }

    /// How often the sender must look at the clock.
    pub fn tick(&self) -> Duration {
        self.timeout.map_or(KEEPALIVE_INTERVAL, |timeout| KEEPALIVE_INTERVAL.min(timeout / 8))
    }
}
