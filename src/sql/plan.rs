//! The physical plan, which `distdb-exec` defines.

pub use distdb_exec::sql::plan::*;

// The former paths of items that have moved to a higher layer.
#[doc(hidden)]
pub use super::statement::{Body, Explain, ExplainFormat, ExplainShape, MultiUse, Statement};
