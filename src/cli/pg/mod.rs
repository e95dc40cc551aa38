//! A blocking client of the PostgreSQL protocol, for the commands that run SQL.
//!
//! It uses the text format only. The `postgres` crate would bring a second runtime into the binary.

mod authentication;
mod connection;
pub mod copy_text;
mod hosts;
mod open;
mod passfile;
mod relation;
mod scram;
mod target;
mod tls;
mod url;

pub use connection::{Column, Connection, Event, Row, Transaction};
pub use relation::Relation;
pub use scram::libpq_key;
pub use target::{Target, TargetArgs};

/// A name as a quoted SQL identifier.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A text as a SQL string literal. The node always has `standard_conforming_strings` on.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
