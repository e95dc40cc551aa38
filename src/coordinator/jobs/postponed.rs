//! The moves of a core that have given way to sessions (`pause.rs`). The core makes its other moves meanwhile.

use super::migration::Copied;
use crate::base::ids::{KeyspaceId, TabletId};
use std::{collections::BTreeMap, time::Duration};

/// The longest time between two attempts.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// How long a copy is kept without being brought up to date. All tables keep their old row versions for it.
const COPY_KEPT: Duration = Duration::from_secs(600);

/// A keyspace, and the source and target of its rows.
type Move = (KeyspaceId, TabletId, TabletId);

/// What one attempt at a move leaves for the next.
#[derive(Default)]
pub(super) struct Attempts {
    /// When the first of them gave way.
    pub since: Option<Duration>,
    next: Duration,
    pub copied: Option<Copied>,
}

#[derive(Default)]
pub(super) struct Postponed(BTreeMap<Move, Attempts>);

impl Postponed {
    /// Forgets the other moves.
    pub fn retain(&mut self, is_pending: impl Fn(&Move) -> bool) {
        self.0.retain(|own, _| is_pending(own));
    }

    /// `None` if the move's next attempt is not due.
    pub fn take_due(&mut self, own: Move, now: Duration) -> Option<Attempts> {
        self.0.get(&own).is_none_or(|it| it.next <= now).then(|| self.0.remove(&own).unwrap_or_default())
    }

    pub fn put(&mut self, own: Move, mut attempts: Attempts, now: Duration) {
        attempts.next = now + (now.saturating_sub(*attempts.since.get_or_insert(now)) / 4).min(DELAY_MAX);
        attempts.copied.take_if(|copied| now >= copied.updated + COPY_KEPT);
        self.0.insert(own, attempts);
    }
}
