//! State that the statements of a connection share, and that the connections of a core share. The other folders of
//! `coordinator` build on it; it imports none of them.

pub mod access;
pub mod activity;
pub mod cancel;
pub mod cold_sort;
pub mod connection;
pub(crate) mod constraints;
pub(crate) mod drawn;
mod facts;
pub mod holds;
pub mod locks;
pub(crate) mod notices;
pub mod pauses;
mod pg_dump;
pub mod policy_watch;
pub(crate) mod preemptible;
pub mod replicas;
pub mod settings;
pub mod shared;
pub mod status;
pub(crate) mod temporary;
pub mod transaction;
