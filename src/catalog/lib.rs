//! The schema, cluster membership and replication algorithms, as pure state machines.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod catalog;
pub mod cluster;
pub mod replication;

pub use distdb_base::{Error, Result, base, error};

#[cfg(test)]
mod declared;

/// Simulations spend much of their time allocating, so the tests use the node's allocator.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
