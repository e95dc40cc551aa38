//! The pure parts of multi-leader replication. `tablet::multi` drives them, and `base::merge` has the records.
//!
//! | File | Mechanism |
//! |---|---|
//! | `applied.rs` | sets of operation ids with gaps, which make delivery idempotent in any order |
//! | [`relay`] | the replicas that a replica pushes to in a topology |
//! | `stability.rs` | causal stability, which tells when a tombstone may be purged |
//! | [`merkle`] | hashes of key ranges, which find the records that differ |

mod applied;
pub mod merkle;
pub mod proto;
pub mod relay;
mod stability;
#[cfg(test)]
mod tests;

pub use applied::{AppliedSet, ReplicaName};
pub use stability::Stability;
