//! The driver of the key-value protocol, and the router that serves this protocol on top of it.
//!
//! A [`Driver`] caches the partition maps and sends each call straight to a node that serves its key. It remembers for each user
//! what they have written and read, so that no replica shows them anything older. [`Driver::client`] gives all calls of one user
//! as a [`KvClient`], and [`Driver::async_client`] gives them as futures that run on any executor.
//!
//! ```no_run
//! use distdb::client::{Driver, DriverOptions};
//!
//! let driver = Driver::connect(DriverOptions::load("10.0.0.1:5000,10.0.0.2:5000", "certs", "app")?)?;
//! driver.put("alice", "greeting", "hello")?;
//! driver.put("alice", ("orders", "0001"), r#"{"state": "open"}"#)?;
//! assert_eq!(driver.get("alice", "greeting")?, Some(b"hello".to_vec()));
//!
//! let alice = driver.client("alice");
//! let orders = alice.get_range("orders", "0000", "9999")?;
//!
//! let transaction = alice.begin_transaction()?;
//! if transaction.get_for_update("seat 12")?.is_none() {
//!     transaction.put("seat 12", "alice")?;
//! }
//! transaction.commit()?;
//!
//! for receipt in alice.put_many([("a", "1"), ("b", "2")]) {
//!     receipt?;
//! }
//! let values = alice.get_many(["a", "b", "c"]);
//! # Ok::<(), distdb::Error>(())
//! ```
//!
//! Callers pack their operations into batches (`lanes.rs`). All handles of a driver share one thread (`worker.rs`), which sends those
//! (`batcher.rs`), and routes and retries single calls (`dispatch.rs`).
//! The state of the users (`users.rs`) is on the callers' side, so a [`Router`] has none.
//!
//! Invariant: a write is sent again only after an answer or a failure that proves that it had no effect.

mod async_client;
mod batch;
mod batcher;
mod blocking;
mod directory;
mod dispatch;
mod driver;
mod job;
mod lanes;
mod map;
mod multi_batch;
mod options;
mod record;
mod router;
mod scatter;
mod table;
mod users;
mod worker;

pub use crate::transport::Credentials;
pub use async_client::{AsyncKvClient, AsyncTransaction};
pub use blocking::{KvClient, Transaction};
pub use driver::Driver;
#[doc(hidden)]
pub use map::PartitionMap;
pub use options::{Consistency, Contact, DriverOptions, level_to_quorum};
pub use record::{CrdtOp, CrdtValue, Key, Receipt, Record, Rows, Version, compose_key};
pub use router::Router;
pub use table::{AsyncTable, Table, TableRow};

use crate::{base::sqlstate::SqlState, error::Error};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A response that does not fit its request.
fn unexpected(what: &str) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, format!("the server has sent {what}"))
        .with_hint("Use a driver of the same version as the nodes.")
}

fn ended() -> Error {
    Error::new(SqlState::CONNECTION_FAILURE, "the driver's thread has ended or did not start")
        .with_hint("It needs a few threads and file descriptors; check `ulimit -u` and `ulimit -n`.")
}

/// No change under the driver's locks can panic half-way, so a poisoned lock is still good.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
