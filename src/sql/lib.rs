//! The SQL parser, binder and system catalogs.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

#[path = "mod.rs"]
pub mod sql;

pub use distdb_base::{Error, Result, base, error};
pub use distdb_catalog::{catalog, cluster, replication};
