//! Full-text search, as pure functions.
//!
//! [`tokens`] splits a text, and a [`Configuration`] turns the tokens into lexemes. A document becomes a [`Vector`], and a search
//! a [`Query`]; values of both types are bytes that sort as the values do. [`matching`], [`rank`] and [`headline`] apply one to the other.

pub mod configuration;
pub mod formats;
pub mod headline;
pub mod language;
pub mod matching;
pub mod query;
pub mod rank;
pub mod rewrite;
pub mod syntax;
pub mod tokens;
pub mod vector;

pub use configuration::Configuration;
pub use query::{Node, Query, Term};
pub use vector::{Position, Vector, VectorBuilder};

use crate::{base::sqlstate::SqlState, error::Error};

/// The longest lexeme.
pub const LEXEME_BYTES_MAX: usize = 2046;

fn too_large(message: impl Into<String>, hint: &str) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint(hint)
}

fn check_lexeme(text: &str) -> Result<(), Error> {
    if text.len() <= LEXEME_BYTES_MAX {
        return Ok(());
    }
    Err(too_large(format!("word is too long ({} bytes, max {LEXEME_BYTES_MAX} bytes)", text.len()), "Leave it out."))
}

#[cfg(test)]
mod tests;
