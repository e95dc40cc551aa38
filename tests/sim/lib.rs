//! Harnesses that drive whole nodes: workloads, models of what they must leave behind, and checkers. They may use
//! everything; nothing of the system uses them.
//!
//! A checker stands apart from what it checks: it knows what was acknowledged and reads the data back, nothing else.
//! Start with [`crash`] and [`bank`] for one node, [`damage`] for what happens to its files, [`cluster`] for several;
//! [`any_bytes`] has the entries of the fuzz targets.

pub mod any_bytes;
pub mod bank;
pub mod cluster;
pub mod crash;
pub mod damage;
pub mod random;

#[cfg(test)]
mod tests;

/// Simulations spend much of their time allocating, so the unit tests use the node's allocator.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
