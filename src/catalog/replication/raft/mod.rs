//! Raft, as a machine without input or output: one [`Group`] is one replica of one group.
//!
//! It follows Ongaro and Ousterhout's paper and Ongaro's thesis: leader election with a vote before the vote, log
//! replication, membership changes by joint consensus (in force as soon as they are in the log, as in the thesis),
//! learners, transfer of leadership, reads by read index. Beyond them: appends that are acknowledged later than they are
//! taken (asynchronous append), and groups that sleep while nothing happens.
//!
//! A driver feeds [`Group::tick`], [`Group::step`], [`Group::propose`] and the like, then calls [`Group::take`] and
//! carries out the [`Duties`] in the order of their fields:
//!
//! 1. send the messages, which promise nothing that is not durable yet;
//! 2. begin the write; when it, and all before it, are durable, call [`Group::persisted`] and take again;
//! 3. apply the committed entries, and call [`Group::applied`];
//! 4. answer reads, stream snapshots, look at what changed.
//!
//! Messages that promise something (votes, acknowledgements) stay inside until the write they rest upon is durable, so a
//! driver cannot send them too early. Messages may be lost, repeated, delayed and reordered, and never forged.
//!
//! What it does not do: keep entries on disk, move the bytes of snapshots, retry proposals, send them on to the leader,
//! watch nodes. Time is the number of ticks; randomness comes from a seed.
//!
//! Invariants, checked by a simulated network in `tests`: at most one leader a term; logs that agree in one entry agree
//! in all before; what is committed is in the log of every later leader; no two replicas apply different entries at one
//! index; a read sees what was acknowledged before it began.
//!
//! Start at `group.rs`, then `leader.rs` and `follower.rs`.

mod appointed;
mod codec;
mod core;
mod duties;
mod election;
mod entry;
mod follower;
mod group;
mod leader;
mod log;
mod membership;
mod message;
mod options;
mod progress;
pub mod proto;
mod random;
mod read;
mod refusal;
#[doc(hidden)]
pub mod round_trip;
mod show;
mod spare;
mod standing;
mod wire;
mod write;

#[cfg(test)]
mod tests;

pub use appointed::FollowerProgress;
pub use duties::{Duties, Event, HardState, ReadReady, Snapshot, Write, WriteNumber};
pub use entry::{Entry, EntryId, GroupId, Index, Payload, ReplicaId, Term};
pub use group::{Group, RoleName, Status, Stored};
pub use membership::{Change, Membership};
pub use message::{Body, Message};
pub use options::{Broken, Options};
pub use refusal::Refusal;
pub use wire::decode;
