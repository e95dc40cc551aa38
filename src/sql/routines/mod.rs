//! Sequences, users' functions and triggers: the statements that define them. The coordinator runs their bodies.

pub mod definition;
pub mod sequence;
pub mod trigger;
