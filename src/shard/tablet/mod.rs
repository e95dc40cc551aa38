//! Row 4: the tablets of one core, with their log, trees and replication.
//!
//! A [`TabletSet`] holds everything that a core stores. It hands out a [`Tablet`] for each tablet that the core serves, which
//! executes the calls of [`calls`]. [`Replication`] has one variant per mode: `local.rs` writes to the core's log, and [`raft`]
//! proposes to a Raft group. A replica of a [`multi`] tablet stores its data in either of them.
//!
//! This folder does not route requests (`rpc`), does not decide where tablets are (`control`), and does not know SQL.
//!
//! Invariants:
//! - Everything here stays on the core's thread.
//! - No write is acknowledged before the log is durable.
//! - A tablet's id says nothing about its mode or its core.
//!
//! Start with [`TabletSet::open`] and `execute.rs`.

pub mod backup;
pub(crate) mod call;
pub mod calls;
mod clock;
pub(crate) mod confirm;
mod execute;
mod gc;
mod handle;
pub mod inspect;
pub mod leader;
mod local;
pub mod multi;
pub mod raft;
pub mod reads;
mod recovery;
mod replication;
mod report;
mod scrub;
mod set;
pub(crate) mod together;
pub mod transfers;
mod upkeep;
pub mod versions;

pub use call::{Call, Family};
pub use clock::Clock;
pub use confirm::LockedRow;
pub use execute::Started;
pub use handle::{LocalRead, Tablet};
pub use recovery::tree_missing;
pub use replication::Replication;
pub use set::{Options, TabletSet};
pub use upkeep::Upkeep;
