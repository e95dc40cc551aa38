//! Exchanges at run time: rows that go from fragment to fragment without passing the coordinator.
//!
//! ```text
//!   coordinator ── starts, and holds the stream of ──▶ Producer ─▶ Sender ─▶ Outbox: a queue per consumer
//!        │                                                                      │ one Port::Fetch stream each
//!        └──────── starts, with the outbox ids ──────▶ Worker or Driver ◀─ Inbox ◀─ FanIn
//! ```
//!
//! Every arrow between cores is an ordinary [`FragmentStream`](super::FragmentStream), with its window and its cancellation.
//!
//! Invariants:
//! - A queue is read once, and its reader sees an end only after the producer's last row. Anything else is an error.
//! - A producer never waits for one consumer for long while another waits for rows (`outbox.rs`), so stages cannot deadlock.
//! - An outbox lives as long as the coordinator's stream of its producer, or its readers.

mod fan_in;
mod inbox;
mod outbox;
mod producer;
mod registry;
#[cfg(test)]
mod tests;
mod worker;

pub use fan_in::FanIn;
pub(super) use inbox::Inbox;
pub(super) use outbox::OutboxReader;
pub(super) use producer::Producer;
pub use producer::{Sender, read_filter, read_outbox_id};
pub use registry::Admission;
pub(super) use registry::Exchanges;
pub(super) use worker::Worker;

pub use crate::sql::execute::NO_TABLET;

use crate::{base::sqlstate::SqlState, error::Error, rpc::is_elsewhere};

/// The error of a query that has lost rows in transit. Only the whole statement can be run again.
fn interrupted() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "a part of the query was lost while it exchanged rows")
        .with_hint("A node has failed or a tablet has changed its leader. Run the transaction again.")
}

/// Turns the loss of a node or of a leader into [`interrupted`], so that no single fragment is run again for it.
pub fn as_interruption(error: Error) -> Error {
    if !is_elsewhere(&error, false) || error.is_damaged_replica() {
        return error;
    }
    interrupted().with_detail(error.message().to_owned()).with_cause(error)
}

/// The error of a query whose fragments could not be started in time.
pub fn no_free_streams() -> Error {
    Error::new(SqlState::INSUFFICIENT_RESOURCES, "a query found no free streams between cores")
        .with_hint("Close open cursors, or run fewer large queries at once.")
}
