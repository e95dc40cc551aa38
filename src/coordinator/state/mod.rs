//! State that the statements of a connection share, and that the connections of a core share. The other folders of
//! `coordinator` build on it; it imports none of them.

pub(crate) mod activity;
pub(crate) mod advisory;
pub mod audit;
pub mod cancel;
pub(crate) mod checkpoint;
pub(crate) mod cluster_activity;
pub mod connection;
pub(crate) mod constraints;
pub(crate) mod cursor_rows;
pub mod deferred;
pub(crate) mod drawn;
pub(crate) mod granted;
pub mod identity;
mod lease;
pub(crate) mod lifecycle;
pub mod live;
pub(crate) mod locks;
pub mod node_access;
pub(crate) mod notices;
pub(crate) mod notifications;
pub(crate) mod open_cursors;
mod pg_dump;
pub(crate) mod plan_cache;
pub mod replica_constraints;
pub mod replicas;
pub mod report;
pub(crate) mod session_memory;
pub mod settings;
pub mod shared;
pub(crate) mod statement_locks;
pub(crate) mod statements;
pub(crate) mod subtransaction;
pub(crate) mod temporary;
pub mod transaction;
pub mod visibility;
