//! Sessions, statements, routines and background jobs.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]
// Whether the futures of a session fit the default depends on the order in which the compiler lays them out.
#![recursion_limit = "256"]

#[path = "mod.rs"]
pub mod coordinator;

pub use distdb_base::{Error, Result, base, error};
pub use distdb_catalog::{catalog, cluster, replication};
pub use distdb_shard::{control, fragment, kv, rpc, shard, tablet, txn};
pub use distdb_sql::sql;
pub use distdb_storage::{env, observe, storage, transport};
