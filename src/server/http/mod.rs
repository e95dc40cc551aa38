//! HTTP/1.1: health, readiness and metrics, and the JSON API ([`api`]).
//!
//! hyper speaks the protocol on the streams of `env` ([`stream`]); [`routes`] answers; [`serve`] owns the connections.
//! What the answers say comes from closures in [`Answers`], so that this folder knows nothing of the node.
//!
//! There are neither TLS nor credentials yet, so it listens on loopback only, and keeps web pages from changing anything
//! ([`command`], [`api`]).
//!
//! Invariants: a request is bounded in bytes, in headers and in time; a connection that sends nothing is let
//! go; every answer, also to nonsense, has a status that fits and, where a person reads it, a JSON body that says why.

mod api;
mod command;
mod parameters;
mod partitions;
mod routes;
mod serve;
mod stream;

pub use command::Command;
pub use routes::{Answers, LocalFuture};
pub use serve::{Options, Server};

#[cfg(test)]
mod tests;
