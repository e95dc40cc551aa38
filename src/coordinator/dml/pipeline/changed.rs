//! The keys that a statement has changed, so that it changes no row twice.
//!
//! They are remembered, because reading a row again does not tell the statement's own change from a routine's.

use crate::{
    coordinator::execution::{Execution, query::kept::spill_limits},
    error::Result,
    fragment::scratch::KeyMap,
};

/// An empty map with the session's limits.
pub fn key_map(execution: &Execution<'_>) -> KeyMap {
    KeyMap::new(execution.connection.core.shard.scratch(), spill_limits(execution.connection))
}

/// Lets a map answer for some keys. They are not computed while it is small.
pub async fn load_keys(
    execution: &Execution<'_>,
    map: &mut KeyMap,
    keys: impl FnOnce() -> Result<Vec<Vec<u8>>>,
) -> Result<()> {
    if !map.is_large() {
        return Ok(());
    }
    execution.connection.cancel.race(Box::pin(map.load(keys()?))).await
}
