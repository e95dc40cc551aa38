//! Tests of the encodings that need the SQL planner or the catalog functions, which `distdb-shard` does not depend on.

mod contexts;
mod functions;
mod plans;
pub mod seeds;
#[path = "../../../src/sql/tests/world.rs"]
mod world;
