//! Row 3: SQL, as pure functions: text → syntax tree → bound plan → optimized physical plan → operators over batches.
//!
//! No time, disk, network or randomness: what an expression needs of these (now(), a seed) comes in
//! [`expr::Context`]; rows come in through [`execute`]'s sources.

pub mod access;
mod actor;
pub mod bind;
pub mod bounds;
pub(crate) mod builtin;
pub mod copy;
pub mod define;
pub(crate) mod deparse;
pub(crate) mod edit;
pub mod execute;
pub mod explain;
pub mod expr;
pub(crate) mod inverted;
pub(crate) mod keys;
mod keywords;
pub mod modify;
pub mod mutation;
pub mod names;
pub mod optimize;
pub mod own_rows;
pub mod parse;
pub mod plan;
pub mod point;
mod prelude;
mod prepare;
pub mod program;
pub mod record;
pub(crate) mod resolve;
pub(crate) mod routines;
pub(crate) mod routing;
pub(crate) mod settings;
pub(crate) mod spans;
pub mod statement;
pub mod statistics;
pub mod syntax;
pub mod system;
pub(crate) mod types;
pub mod utility;

pub use bind::BindContext;
pub use prepare::{prepare, prepare_with_own_rows};

#[cfg(test)]
mod tests;
