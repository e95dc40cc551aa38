//! Writes under way, and the messages that wait for them.

use super::duties::WriteNumber;
use super::entry::Index;
use super::message::{Body, Message};
use std::collections::VecDeque;

/// A write that was given out and is not durable.
#[derive(Clone, Copy, Debug)]
struct Underway {
    number: WriteNumber,
    /// The log is durable up to here when this write is; lower, if a part of it was cut off since.
    last: Index,
}

#[derive(Debug)]
struct Held {
    until: WriteNumber,
    message: Message,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The last number that was given out.
    latest: WriteNumber,
    under_way: VecDeque<Underway>,
    /// In the order of their writes.
    held: VecDeque<Held>,
}

impl Writes {
    /// Whether nothing is on its way to the disk.
    pub fn is_settled(&self) -> bool {
        self.under_way.is_empty()
    }

    /// A number for a write after which the log is durable up to `last`.
    pub fn begin(&mut self, last: Index) -> WriteNumber {
        self.latest.0 += 1;
        self.under_way.push_back(Underway { number: self.latest, last });
        self.latest
    }

    /// Keeps a message until the write that comes next, or the one that went out last, is durable.
    pub fn hold(&mut self, message: Message, until_next: bool) {
        let until = WriteNumber(self.latest.0 + u64::from(until_next));
        if let Some(before) = self.held.back_mut()
            && before.until == until
            && before.message.absorbs(&message)
        {
            // One acknowledgement says both.
        } else {
            self.held.push_back(Held { until, message });
        }
    }

    /// All writes up to a number are durable: gives how far the log is durable by them, `None` if that was known.
    pub fn persisted(&mut self, number: WriteNumber) -> Option<Index> {
        let mut durable = None;
        while let Some(write) = self.under_way.front()
            && write.number <= number
        {
            durable = durable.max(Some(write.last));
            self.under_way.pop_front();
        }
        durable
    }

    /// A message that need not wait any longer.
    pub fn release(&mut self) -> Option<Message> {
        let durable = self.under_way.front().map_or(self.latest, |write| WriteNumber(write.number.0 - 1));
        if self.held.front()?.until > durable {
            return None;
        }
        self.held.pop_front().map(|held| held.message)
    }

    /// Entries behind `last` were cut off: what is under way makes nothing behind it durable.
    pub fn truncate(&mut self, last: Index) {
        self.under_way.iter_mut().for_each(|write| write.last = write.last.min(last));
    }

    /// Gives memory back that is not in use.
    pub fn release_memory(&mut self) {
        self.under_way.shrink_to_fit();
        self.held.shrink_to_fit();
    }
}

impl Message {
    /// Makes this message say what another one says as well, if both acknowledge the same log: what it has, it has all.
    fn absorbs(&mut self, other: &Message) -> bool {
        match (&mut self.body, &other.body) {
            (Body::AppendAccepted { last }, Body::AppendAccepted { last: further })
                if (self.to, self.term) == (other.to, other.term) =>
            {
                *last = (*last).max(*further);
                true
            }
            _ => false,
        }
    }
}
