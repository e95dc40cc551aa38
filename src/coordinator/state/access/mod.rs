//! Access control at run time: the identity of a session, and the audit log.

pub mod audit;
pub mod identity;
pub mod node_access;
