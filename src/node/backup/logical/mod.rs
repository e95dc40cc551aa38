//! Logical backups: the catalog and the stored rows at one timestamp, wherever they lay. A cluster is backed up in this way.
//!
//! ```text
//! DIR/backup-20261218-045012/
//!   MANIFEST          the timestamp, and the chunks of the catalog and of each table and index; written last
//!   chunks/3f9a…      some rows, compressed, named by their SHA-256
//! ```
//!
//! Chunks end where their keys say so, so a change leaves the other chunks of its table as they were. Those that an earlier
//! backup has are verified and hard-linked, as the SSTables of a node's backup are (`linked.rs`). Buckets and encrypted
//! directories have the same chunks in another layout (`shared.rs`).
//!
//! `serve.rs` runs in the node. [`make()`], [`restore()`] and [`verify`] run in the command, and need no io_uring.

#[doc(hidden)]
pub mod changes;
mod chunks;
mod database;
mod draft;
mod linked;
mod make;
mod manifest;
mod node_copy;
mod probe;
mod restore;
mod sequences;
mod serve;
mod shared;
mod source;
mod table;

pub use crate::coordinator::{ExportOptions, TableChoice};
pub use make::{Made, make, make_with};
pub(super) use probe::Probe;
pub use restore::{Loaded, discard, restore};
pub use serve::Exports;
pub use table::restore_table;

#[doc(hidden)]
pub use self::{
    database::restore_database,
    make::make_in,
    node_copy::NodeCopy,
    restore::{restore_from, restore_to_folder},
    source::{Saved, Sink, Source},
    table::restore_table_from,
};

use crate::{
    base::{self, sqlstate::SqlState, text::Style},
    catalog::past::time_of,
    env::{self, private},
    error::{Error, Result},
    node::Watch,
};
use serde_json::Value;
use std::{path::Path, time::Duration};

/// What makes a folder a complete logical backup.
pub(super) const MANIFEST: &str = "MANIFEST";
const CHUNKS: &str = "chunks";

/// How long one request is repeated while the cluster elects leaders or the node restarts.
const RETRY_SECONDS: u64 = 60;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Sends a request with a body to a node. Errors have the node's SQLSTATE, or 08006.
pub type Post<'a> = &'a dyn Fn(&str, &[u8]) -> Result<Value>;

/// Whether a folder is a logical backup, complete or not.
pub fn is_logical(folder: &Path) -> bool {
    [MANIFEST, CHUNKS].iter().any(|name| private::exists(&folder.join(name)))
}

/// The names of the tables that were unavailable when a backup was made. It has only their definitions.
pub fn skipped_tables(folder: &Path) -> Result<Vec<String>> {
    Ok(Saved::in_folder(folder)?.skipped().into_iter().map(|part| part.name).collect())
}

/// Microseconds since the Unix epoch for a time, which is in UTC unless it has a zone, or for an interval such as `-10m`.
#[doc(hidden)]
pub fn past_micros(time: &str) -> Result<i64> {
    time_of(&base::value::Value::text(time), &Style::default(), env::wall_micros())
}

/// What [`verify`] has found.
#[derive(Clone, Debug, Default)]
pub struct Verified {
    pub chunks: usize,
    pub rows: u64,
    /// Of the rows, uncompressed.
    pub bytes: u64,
    /// One error for each file.
    pub damage: Vec<Error>,
}

/// Reads every file of a backup and compares it with the manifest. Fails if that is damaged itself. `rate_max` is in bytes
/// per second.
pub fn verify(folder: &Path, rate_max: Option<u64>, watch: Watch) -> Result<Verified> {
    Saved::in_folder(folder)?.verify(rate_max, watch)
}

/// Repeats a request that may be repeated, as long as it fails for a reason that passes.
fn retry<T>(mut request: impl FnMut() -> Result<T>) -> Result<T> {
    const PASSING: [SqlState; 5] = [
        SqlState::CONNECTION_FAILURE,
        SqlState::CANNOT_CONNECT_NOW,
        SqlState::ADMIN_SHUTDOWN,
        SqlState::LOCK_NOT_AVAILABLE,
        SqlState::OUT_OF_MEMORY,
    ];
    let passes = |error: &Error| PASSING.contains(&error.state()) || error.state().as_str().starts_with("40");
    let until = env::wall_seconds() + RETRY_SECONDS;
    loop {
        match request() {
            Err(error) if passes(&error) && env::wall_seconds() < until => env::shutdown::pause(RETRY_PAUSE),
            outcome => return outcome,
        };
    }
}

fn invalid_response(cause: impl std::fmt::Display) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, format!("invalid response from the node: {cause}"))
        .with_hint("Use the distdb that the node runs.")
}
