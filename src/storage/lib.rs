//! Clocks, files and sockets, the log and the LSM tree, and the transport between nodes.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod env;
pub mod observe;
pub mod storage;
pub mod transport;

pub use distdb_base::{Error, Result, base, error};

/// Simulations spend much of their time allocating, so the tests use the node's allocator.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
