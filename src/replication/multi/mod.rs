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

/// Deliberately broken behaviour, for the controls of the simulation.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Controls {
    /// An operation counts for all earlier ones of its origin.
    pub drops_gaps: bool,
    /// Tombstones are purged by age alone.
    pub purges_early: bool,
    /// Now and then a mutation is applied twice.
    pub applies_twice: bool,
    /// A replica that was replaced while it was away is removed with the writes that only it has.
    pub discards_evicted_replicas: bool,
    /// A schema change does not record the storages that it retires, so late writes to them are not listed.
    pub forgets_retired_storages: bool,
    /// An origin stamps a write without reading the clocks of its quorum.
    pub stamps_alone: bool,
}
