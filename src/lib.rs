//! distdb is a distributed SQL database that speaks the PostgreSQL protocol. This crate embeds a node in a Rust program.
//!
//! - [`Client::open`] starts a node in a directory, without opening any port, and runs SQL on it.
//! - [`Node::start`] starts one from a [`Config`], for several clients and threads or as a key-value store.
//! - [`local::LocalTable`] reads and writes a table on the core that owns its rows.
//! - [`client::Driver`] reads and writes the key-value namespaces of a cluster from another process.
//! - [`node::NodeCluster`] runs a whole cluster in this process, for tests and experiments.
//! - Queries return [`Row`]s of [`Value`]s. Every failure is an [`Error`] with a SQLSTATE.
//!
//! [`node`] has a complete example. The manual is in the repository's `docs` directory: `library.md` covers embedding, and
//! `architecture.md` the internal modules, which are hidden here.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]
// Whether the futures of a session fit the default depends on the order in which the compiler lays them out.
#![recursion_limit = "256"]

#[doc(hidden)]
pub mod cli;
pub mod client;
pub mod config;
pub mod node;
#[doc(hidden)]
pub mod server;

#[doc(inline)]
pub use distdb_coordinator::error;
#[doc(hidden)]
pub use distdb_coordinator::{
    base, catalog, cluster, control, coordinator, env, fragment, kv, observe, replication, rpc, shard, sql, storage,
    tablet, transport, txn,
};

// What a program that embeds a node needs; see [`node`].
pub use base::row_scan::{RowPage, RowScan};
pub use base::value::{FromValue, Value};
pub use config::NodeConfig as Config;
pub use error::{Error, Result};
#[doc(inline)]
pub use node::local;
pub use node::{Call, Client, LockStrategy, Node, Row, Table, Transaction, TransactionOptions};
