//! The query optimizer: rewrites a logical plan, and picks the cheapest physical plan.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

#[path = "mod.rs"]
pub mod optimize;

pub use distdb_base::{Error, Result, base, error};
pub use distdb_catalog::catalog;

/// Gives the optimizer the path that it has in the crates above.
pub mod sql {
    pub use crate::optimize;
    pub use distdb_exec::sql::*;
}
