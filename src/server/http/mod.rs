//! The HTTP/1.1 listener: the JSON API, the console's files, and health, readiness and metrics.
//!
//! [`serve`] accepts connections and [`connection`] drives hyper on each. [`table`] finds the route of a request, [`access`]
//! checks where it comes from and [`guard`] who makes it.
//! A handler in [`routes`] then turns a [`request::Request`] into a [`response::Response`]. What only
//! the node knows comes from the closures in [`Answers`].
//!
//! HTTP and HTTPS share the port. Without credentials it listens on loopback only.
//!
//! Invariants: a request is bounded in bytes, headers and time; a handler runs to its end even if its client disconnects; every
//! error has a JSON body with a SQLSTATE.

mod access;
mod bounded;
mod budget;
mod command;
mod connection;
mod context;
mod guard;
mod parameters;
mod request;
mod response;
mod routes;
mod serve;
mod stream;
mod table;

pub use command::{Command, FollowStep, RebuildOptions};
pub use context::{Answers, LocalFuture};
pub use serve::{Options, Server};

#[cfg(test)]
mod tests;
