//! Finds the position that a client means by a confirmation.
//!
//! Some clients confirm an LSN plus 1, or plus its message's length. Positions from different nodes can be that close, so taking such a
//! confirmation literally would release a transaction that the client has not stored.

use super::messages::OVERSHOOT_MAX;
use crate::base::time::Timestamp;
use std::collections::VecDeque;

/// How many positions are remembered.
const POSITIONS_MAX: usize = 1024;

/// What one client adds to the positions that it confirms.
#[derive(Default)]
pub struct Surplus {
    /// The last commits, and the keepalives that are close to one. Ascending.
    positions: VecDeque<Timestamp>,
    has_forgotten: bool,
    /// Known once a confirmation could mean only one position.
    amount: Option<u64>,
}

impl Surplus {
    /// Notes a commit. `previous` is the position that was sent before it.
    pub fn note_commit(&mut self, previous: Timestamp, position: Timestamp) {
        if are_close(previous, position) {
            self.push(previous);
        }
        self.push(position);
    }

    /// Notes the position of a keepalive.
    pub fn note_keepalive(&mut self, position: Timestamp) {
        if self.positions.back().is_some_and(|last| are_close(*last, position)) {
            self.push(position);
        }
    }

    fn push(&mut self, position: Timestamp) {
        if self.positions.back().is_some_and(|last| *last >= position) {
            return;
        }
        if self.positions.len() == POSITIONS_MAX {
            self.positions.pop_front();
            self.has_forgotten = true;
        }
        self.positions.push_back(position);
    }

    /// The position that a confirmation stands for. In doubt it is the earliest.
    pub fn subtract_from(&mut self, flushed: Timestamp) -> Timestamp {
        let less = |amount: u64| Timestamp(flushed.0.saturating_sub(amount));
        let least = less(OVERSHOOT_MAX - 1);
        let first = self.positions.partition_point(|it| *it < least);
        let earliest = match self.positions.partition_point(|it| *it <= flushed) - first {
            _ if first == 0 && self.has_forgotten => least,
            0 => return flushed,
            1 => {
                self.amount = self.amount.max(Some(flushed.0 - self.positions[first].0));
                return self.positions[first];
            }
            _ => self.positions[first],
        };
        self.amount.map_or(earliest, |amount| earliest.max(less(amount)))
    }
}

fn are_close(one: Timestamp, other: Timestamp) -> bool {
    one.0.abs_diff(other.0) < OVERSHOOT_MAX
}
