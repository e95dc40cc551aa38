//! Sequences, users' functions and triggers: their statements, and the code of their bodies. The coordinator runs that code.

pub mod sequence;
