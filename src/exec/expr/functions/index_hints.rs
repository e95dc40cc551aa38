//! Calls with which the optimizer tells a scan of a condition that is checked above it (`sql/optimize/inverted.rs`). The choice of
//! the index removes them. One that remains excludes no row.

use crate::{
    base::value::Value,
    sql::expr::registry::{Entry, internal},
};

/// Takes the number of an index, and a condition over its keys.
pub const HINT: &str = "index_hint";
/// Stands for the key at a place of that index.
pub const KEY: &str = "index_key";

pub(crate) const ENTRIES: &[Entry] =
    &[internal(HINT, |_, _| Ok(Value::Bool(true))).nullable().stable(), internal(KEY, |_, _| Ok(Value::Null)).stable()];
