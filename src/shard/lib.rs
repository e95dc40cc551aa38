//! One core's tablets, transactions, calls and fragments.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod control;
pub mod fragment;
pub mod kv;
pub mod rpc;
pub mod shard;
pub mod tablet;
pub mod txn;

pub use distdb_base::{Error, Result, base, error};
pub use distdb_catalog::{catalog, cluster, replication};
pub use distdb_exec::sql;
pub use distdb_storage::{env, observe, storage, transport};

#[cfg(test)]
#[path = "../catalog/declared.rs"]
mod declared;

/// Simulations spend much of their time allocating, so the tests use the node's allocator.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
