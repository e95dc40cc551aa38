//! Limits the rate of failed logins on a node.
//!
//! A limit slows its source down and locks nobody out for good: a client that tries one password after the other waits for its
//! turn, and only those that try many at once are refused. Each count is the time at which it will be back at zero.

use super::{Remote, lock};
use crate::base::hash;
use std::{collections::BTreeMap, sync::Mutex, time::Duration};

/// Counts that are kept. They last seconds, so only a flood from many sources gets there.
const COUNTS_MAX: usize = 1 << 16;

/// What is limited, for one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    /// Failures with one user name, which bounds guessing.
    User(u64),
    /// All failures, which bounds the work that they cause.
    Failures,
    /// Cancel requests, whose keys could be guessed.
    Cancels,
}

impl Limit {
    pub fn of_login(user: &str) -> [Limit; 2] {
        [Limit::User(hash::bytes(user.as_bytes())), Limit::Failures]
    }

    /// How many pass at once, and the time between further ones.
    fn rate(self) -> (u32, Duration) {
        match self {
            Limit::User(_) => (10, Duration::from_secs(1)),
            Limit::Failures | Limit::Cancels => (100, Duration::from_millis(100)),
        }
    }
}

#[derive(Default)]
pub(super) struct Throttle(Mutex<BTreeMap<(u64, Limit), Duration>>);

impl Throttle {
    /// The time until the source may try again.
    pub fn delay(&self, remote: &Remote, limits: &[Limit], now: Duration) -> Duration {
        let counts = lock(&self.0);
        let delay = |limit: &Limit| {
            let (burst, interval) = limit.rate();
            Some(counts.get(&(remote.source, *limit))?.saturating_sub(now + interval * (burst - 1)))
        };
        limits.iter().filter_map(delay).max().unwrap_or_default()
    }

    pub fn charge(&self, remote: &Remote, limits: &[Limit], now: Duration) {
        let mut counts = lock(&self.0);
        if counts.len() >= COUNTS_MAX {
            counts.retain(|_, until| *until > now);
            while counts.len() > COUNTS_MAX / 2 {
                counts.pop_first();
            }
        }
        for limit in limits {
            let until = counts.entry((remote.source, *limit)).or_default();
            *until = now.max(*until) + limit.rate().1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_delay_their_source_and_user_only() {
        let (throttle, now, second) = (Throttle::default(), Duration::from_secs(100), Duration::from_secs(1));
        let (one, other, ann) = (Remote::driver("one"), Remote::driver("other"), Limit::of_login("ann"));
        for _ in 0..10 {
            assert!(throttle.delay(&one, &ann, now).is_zero());
            throttle.charge(&one, &ann, now);
        }
        assert_eq!(throttle.delay(&one, &ann, now), second);
        assert!(throttle.delay(&one, &ann, now + second).is_zero() && throttle.delay(&other, &ann, now).is_zero());
        assert!(throttle.delay(&one, &Limit::of_login("bob"), now).is_zero());
        (0..90).for_each(|user| throttle.charge(&one, &Limit::of_login(&user.to_string()), now));
        assert_eq!(throttle.delay(&one, &Limit::of_login("bob"), now), second / 10);
        (0..COUNTS_MAX).for_each(|source| throttle.charge(&Remote::driver(&source.to_string()), &ann, now));
        assert!(lock(&throttle.0).len() <= COUNTS_MAX + 1);
    }
}
