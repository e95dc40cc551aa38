//! The parts of row programs that run at a tablet. The crate `distdb-sql` compiles the programs.

pub mod change;
pub mod covered;
pub mod integers;
pub mod scalar;
