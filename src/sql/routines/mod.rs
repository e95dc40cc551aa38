//! Sequences, users' functions and triggers: their statements, and the code of their bodies. The coordinator runs that code.

pub mod body;
pub mod conditions;
pub mod definition;
mod dependent_indexes;
pub mod overloads;
pub mod program;
pub mod sequence;
pub mod trigger;
pub mod variables;
