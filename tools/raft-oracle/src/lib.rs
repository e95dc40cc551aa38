//! The Raft core of distdb and the `raft` crate, side by side in tests: what one does, the other must do.
//!
//! The core is compiled from its sources, with the few modules that it uses: the whole of distdb takes minutes to build,
//! and nothing of it is needed here. The comparison is in `differential.rs`.

#[path = "../../../src/base/error.rs"]
pub mod error;
#[path = "../../../src/catalog/replication"]
pub mod replication {
    //! Only Raft: the other modes need more of distdb.

    pub mod raft;
}

pub mod base;

pub use error::{Error, Result};
