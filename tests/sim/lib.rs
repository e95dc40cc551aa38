//! Harnesses that drive whole nodes: workloads, models of what they must leave behind, and checkers. They may use
//! everything; nothing of the system uses them.
//!
//! A checker stands apart from what it checks: it knows what was acknowledged and reads the data back, nothing else.
//! Start with [`crash`] and [`bank`] for one node, [`damage`] for what happens to its files, [`cluster`] for several;
//! [`any_bytes`] has the entries of the fuzz targets.

// The futures of simulated scenarios nest deeper than the compiler allows by default.
#![recursion_limit = "256"]

#[cfg(all(test, not(debug_assertions)))]
compile_error!("the controls of these tests need debug assertions: use `--profile checked` instead of `--release`");

pub mod any_bytes;
pub mod bank;
pub mod cluster;
pub mod crash;
pub mod damage;

#[cfg(test)]
mod allocator;
#[cfg(test)]
mod codec;
#[cfg(test)]
mod hot_rows;
#[cfg(test)]
mod migration_tests;
#[cfg(test)]
mod node_backup_tests;
#[cfg(test)]
mod point_in_time_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod thread_tests;
#[cfg(test)]
mod units;

// The files that are included from other crates import these as they do there.
#[cfg(test)]
use distdb::{base, catalog, env, error, rpc, shard, sql, storage, txn};
