//! Decides what a client's status updates confirm, and when it gets a keepalive. Times are those of the core's clock.

use super::{
    messages::{OVERSHOOT_MAX, Status},
    surplus::Surplus,
};
use crate::base::time::Timestamp;
use std::time::Duration;

/// The longest time without a keepalive, as in a long round.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Some clients confirm only commits. After this long without one, their slot follows the stream, so that it releases old versions.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// Without `wal_sender_timeout`, a client that is silent for so long stays connected, but no longer keeps its slot valid.
const SILENCE_MAX: Duration = Duration::from_secs(60);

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
    /// Whether a round has ended, and the next has not brought a transaction yet.
    has_all: bool,
    /// Then its slot never passes what it has confirmed, which it may check when it starts again.
    confirms_keepalives: bool,
    surplus: Surplus,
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

    /// Whether the client has been sent everything, and answers.
    pub fn is_served(&self, now: Duration) -> bool {
        self.has_all && now < self.heard_at + self.patience()
    }

    fn patience(&self) -> Duration {
        self.timeout.unwrap_or(SILENCE_MAX)
    }

    pub fn begin(&mut self) {
        (self.in_transaction, self.has_all) = (true, false);
    }

    pub fn commit(&mut self, position: Timestamp, now: Duration) {
        self.surplus.note_commit(self.sent, position);
        (self.sent, self.last_commit, self.last_commit_at, self.in_transaction) = (position, position, now, false);
    }

    /// A round has ended. A subscriber that synchronises a table waits for the keepalive that says so.
    pub fn close(&mut self, position: Timestamp, now: Duration) {
        (self.sent, self.keepalive_at, self.has_all) = (self.sent.max(position), now, true);
        self.surplus.note_keepalive(self.sent);
        if !self.confirms_keepalives && self.confirmed >= self.last_commit && now >= self.last_commit_at + IDLE_AFTER {
            self.confirmed = self.sent;
        }
    }

    pub fn receive(&mut self, status: &Status, now: Duration) {
        (self.heard_at, self.awaits_reply) = (now, false);
        if status.wants_reply {
            self.keepalive_at = now;
        }
        let flushed = self.surplus.subtract_from(status.flushed).min(self.sent);
        self.confirms_keepalives |= !self.in_transaction && flushed.0 >= self.last_commit.0 + OVERSHOOT_MAX;
        self.confirmed = self.confirmed.max(flushed);
    }

    /// If a keepalive is due: its position, and whether it asks for a reply.
    pub fn keepalive(&mut self, now: Duration) -> Option<(Timestamp, bool)> {
        let asks = !self.awaits_reply && now >= self.heard_at + self.patience() / 2;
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
