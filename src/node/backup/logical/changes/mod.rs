//! Continuous backups: the stream of stored changes as files beside the full backups, and restores to any moment of it.
//!
//! | File | Mechanism |
//! |---|---|
//! | `feed.rs` | runs in the node: holds the slot, and serves the stream in pages |
//! | `follower.rs` | stores the pages, and confirms what is stored |
//! | `schedule.rs` | the loops of the command: one saves changes, and one makes full backups |
//! | `file.rs`, `chain.rs` | the format of change files, and the sequence of them that one slot has fed |
//! | `moment.rs` | finds the timestamp and the full backup for a time |
//! | `replay.rs`, `sort.rs` | merge that backup with the last change of each key |
//! | `definitions.rs` | the catalog to restore |
//!
//! Invariant: a file and its predecessors have every change from the chain's start up to the file's position.

mod chain;
mod definitions;
mod feed;
mod file;
mod follower;
mod moment;
mod replay;
mod schedule;
mod sort;

pub(super) use chain::prune;
pub use chain::{is_followed, verify};
pub use feed::Feeds;
pub(super) use feed::{Anchor, backup_slots};
pub use follower::{FollowOptions, Notice};
pub use moment::Moment;
pub use replay::Replay;
pub use schedule::{SharedPost, follow};
pub use {file::Change, sort::Sorter};

use crate::{
    base::sqlstate::SqlState,
    catalog::{Catalog, ReplicationMode, Table},
    error::Error,
};

/// Whether the stream has the changes of a table.
fn is_streamed(catalog: &Catalog, table: &Table) -> bool {
    catalog.keyspace(table.keyspace).is_some_and(|keyspace| keyspace.replication.mode == ReplicationMode::Raft)
}

fn warning(message: String, hint: &str) -> Error {
    Error::new(SqlState::WARNING, message).with_hint(hint)
}
