//! Row 3: SQL, as pure functions: text → syntax tree → bound plan → optimized physical plan → operators over batches.
//!
//! No time, disk, network or randomness: what an expression needs of these (now(), a seed) comes in
//! [`expr::Context`]; rows come in through [`execute`]'s sources.

pub mod access;
mod actor;
pub mod bind;
pub(crate) mod builtin;
pub mod copy;
pub mod define;
pub(crate) mod deparse;
pub mod edit;
pub mod explain;
pub mod keys;
pub mod own_rows;
pub mod parse;
pub mod policy_reads;
mod prelude;
mod prepare;
pub mod program;
pub mod resolve;
pub mod routines;
pub mod statement;
pub mod syntax;
pub mod system;
pub(crate) mod types;
pub mod utility;

pub use bind::BindContext;
pub use distdb_exec::sql::{
    bounds, execute, expr, inverted, keywords, modify, mutation, names, plan, point, record, routing, settings, spans,
    statistics,
};
pub use distdb_optimizer::optimize;
pub use prepare::{prepare, prepare_with_own_rows};

#[cfg(test)]
mod tests;
