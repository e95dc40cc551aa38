//! The session token of the API: what a client passes from one response to its next request to read its own writes.
//!
//! Reads of Raft tables are linearizable on every node, so the token has no progress to record. It is only its format version.

use super::parameters::invalid;
use crate::error::Result;

/// The token of every response.
pub(super) const TOKEN: &str = "s1";

/// Fails with 22023 for a token that no node has issued.
pub(super) fn check(token: Option<&str>) -> Result<()> {
    match token {
        None | Some(TOKEN) => Ok(()),
        Some(_) => Err(invalid("the session token is not valid", "Pass \"session\" of an earlier response unchanged.")),
    }
}
