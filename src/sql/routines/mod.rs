//! Sequences, users' functions and triggers: what their statements do, and the code of their bodies. The coordinator runs that code.

pub mod body;
pub mod definition;
mod dependent_indexes;
pub mod overloads;
pub mod sequence;
pub mod trigger;
