//! What the core uses of the lowest row.

#[path = "../../../src/base/ids.rs"]
pub mod ids;
#[path = "../../../src/base/limits.rs"]
pub mod limits;
#[path = "../../../src/base/protobuf/mod.rs"]
pub mod protobuf;
#[path = "../../../src/base/random.rs"]
pub mod random;
#[path = "../../../src/base/sqlstate.rs"]
pub mod sqlstate;
#[path = "../../../src/base/time.rs"]
pub mod time;
#[path = "../../../src/base/varint.rs"]
pub mod varint;
