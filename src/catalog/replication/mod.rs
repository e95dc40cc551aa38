//! How copies of a partition agree: machines that are fed and answer.
//!
//! What stands here touches no time, disk or network: a driver feeds ticks, messages and requests, takes duties out and
//! carries them out. It knows nothing of what it replicates, and it decides nothing about placement.
//!
//! Start at [`raft`] or [`multi`].

pub mod multi;
pub mod raft;
