//! Types, values, keys and errors.
//!
//! This crate is a part of `distdb` and has no stable interface. Programs depend on `distdb`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

#[path = "mod.rs"]
pub mod base;
pub mod error;

pub use error::{Error, Result};
