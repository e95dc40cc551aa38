//! The lower half of `sql`: expressions, physical plans and the operators that run them. A shard needs no more of SQL.
//!
//! The crate `distdb-sql` re-exports these modules beside the parser, the binder and the optimizer.

pub mod bounds;
pub mod execute;
pub mod expr;
pub mod inverted;
pub mod keywords;
pub mod modify;
pub mod mutation;
pub mod names;
pub mod plan;
pub mod point;
pub mod program;
pub mod record;
pub mod routing;
pub mod settings;
pub mod spans;
pub mod statistics;
