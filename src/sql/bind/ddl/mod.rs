//! Binds DDL into [`Define`](crate::sql::define::Define).
//!
//! These functions keep no state. They take the statement's context and text, or its binder where they look up a table or a type,
//! because the binder records what the plan depends on. Start at [`table`].

mod alter;
mod constraint;
mod create_table;
pub(super) mod database;
pub(super) mod edit;
mod index;
mod like;
pub(super) mod modes;
pub mod operator_class;
pub(super) mod placement;
mod storage;
pub(super) mod table;

pub use index::exclusion_index;
