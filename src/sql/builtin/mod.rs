//! Declares the built-in types, relations and functions, which no catalog stores: their names, oids, columns and signatures.
//!
//! Name resolution needs only these declarations. [`system`](super::system) makes the rows of the relations.

pub mod functions;
pub mod placement;
pub mod relations;
pub mod type_io;
pub mod type_names;
