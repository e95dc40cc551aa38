//! Deadlines of many requests by one timer.
//!
//! A timer for each request would cost more than the request. Deadlines of new requests mostly lie behind those of older
//! ones, so one timer is enough: armed for the earliest known, it fires, what is over is ended, and it is armed for the
//! earliest of what is left. It stays armed when requests end early, and fires in vain at most once for that.

use super::event::Event;
use crate::env::Env;
use std::{cell::Cell, time::Duration};

/// No request is given longer; a timer for longer would be none.
const TIME_TO_LIVE_MAX: Duration = Duration::from_secs(86_400);

/// When a request that begins now and may take so long is over.
pub(super) fn deadline(now: Duration, time_to_live: Duration) -> Duration {
    now + time_to_live.min(TIME_TO_LIVE_MAX)
}

#[derive(Default)]
pub(super) struct Sweep {
    armed: Cell<Option<Duration>>,
    earlier: Event,
    ended: Cell<bool>,
}

impl Sweep {
    /// There is a request with this deadline.
    pub fn note(&self, deadline: Duration) {
        if self.armed.get().is_none_or(|armed| deadline < armed) {
            self.armed.set(Some(deadline));
            self.earlier.notify();
        }
    }

    pub fn end(&self) {
        self.ended.set(true);
        self.earlier.notify();
    }

    /// Runs until [`Sweep::end`]. `expire` ends what is over at a time and gives the earliest deadline that is left.
    pub async fn run(&self, env: &Env, mut expire: impl FnMut(Duration) -> Option<Duration>) {
        while !self.ended.get() {
            let armed = self.armed.get();
            let changed = self.earlier.until(|| (self.ended.get() || self.armed.get() != armed).then_some(()));
            match armed {
                None => changed.await,
                Some(at) => {
                    let rest = at.saturating_sub(env.now());
                    if env.timeout(rest, changed).await.is_none() {
                        self.armed.set(expire(env.now()));
                    }
                }
            }
        }
    }
}
