//! Syntax nodes: the plain data that [`parse`](super::parse) returns. Queries, DML and expressions use the nodes of `sqlparser`.
//!
//! Nothing here parses, looks up a name or runs. Higher layers bind these nodes, or implement their own traits for them.

pub mod access;
pub mod conditions;
pub mod copy;
mod edit;
pub mod locale;
pub mod name;
pub mod objects;
pub mod policy;
pub mod program;
pub mod publication;
pub mod routine;
pub mod sequence;
pub mod settings;
pub mod table;
pub mod table_change;
pub mod target;
pub mod text_search;
pub mod types;
pub mod utility;
pub mod variables;
pub mod view;

pub use edit::Edit;
