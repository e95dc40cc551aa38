//! Tests of the whole: a simulated network with faults and checks that stand apart, golden scripts, arbitrary bytes.
//!
//! Start at `simulation.rs` for how replicas are driven, and at `safety.rs` for what is run.

mod bytes;
mod checks;
mod cost;
mod golden;
mod memory;
mod node;
mod safety;
mod simulation;
