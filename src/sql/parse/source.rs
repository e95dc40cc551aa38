//! The text of a script, and where things stand in it.
//!
//! Tokens count bytes, not lines and characters: each [`Location`] is on line 1, and its column is the byte offset plus 1. Line 0
//! is `sqlparser`'s mark for an unknown place.

use crate::{base::sqlstate::SqlState, error::Error, sql::syntax::variables::Variables};
use sqlparser::tokenizer::{Location, Span};
use std::{
    collections::BTreeSet,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
};

/// A script's text.
#[derive(Debug)]
pub struct Source {
    text: String,
    /// Unquoted names that are folded by Unicode's rules: see [`Parsed::with_unicode_folding`](super::Parsed).
    pub(super) unicode_folded: BTreeSet<String>,
    /// What its names may mean beside columns, if it is part of a function's body.
    pub(in crate::sql) variables: Variables,
    /// Set by the parser, which shares the source with the statements before.
    names_row_identity: AtomicBool,
}

impl Source {
    /// The hidden column that identifies a row. Scans have it only where the text names it.
    pub(in crate::sql) const ROW_IDENTITY: &'static str = "ctid";

    pub fn new(text: &str) -> Source {
        Source {
            text: text.to_owned(),
            unicode_folded: BTreeSet::new(),
            variables: Variables::default(),
            names_row_identity: AtomicBool::new(false),
        }
    }

    /// The parser shows it every word.
    pub(super) fn note_word(&self, word: &str) {
        if word == Source::ROW_IDENTITY {
            self.names_row_identity.store(true, Ordering::Relaxed);
        }
    }

    pub(in crate::sql) fn names_row_identity(&self) -> bool {
        self.names_row_identity.load(Ordering::Relaxed)
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The span of a range of bytes.
    pub fn span(bytes: Range<usize>) -> Span {
        Span::new(Location::new(1, bytes.start as u64 + 1), Location::new(1, bytes.end as u64 + 1))
    }

    /// The byte offset of a location; the end of the text for one that lies behind it.
    pub fn offset(&self, location: Location) -> usize {
        usize::try_from(location.column.saturating_sub(1)).unwrap_or(usize::MAX).min(self.text.len())
    }

    /// The position of a location as errors give it: characters of the text, from 1.
    pub fn position(&self, location: Location) -> u32 {
        self.position_of_offset(self.offset(location))
    }

    /// The position of a byte offset, in characters from 1.
    pub fn position_of_offset(&self, offset: usize) -> u32 {
        position(&self.text, offset)
    }

    /// Puts the position of a piece of the tree on an error that has none.
    pub fn at(&self, error: Error, span: Span) -> Error {
        if error.position().is_some() || span.start.line == 0 {
            return error;
        }
        error.with_position(self.position(span.start))
    }

    /// An error at a piece of the tree.
    pub fn error(&self, state: SqlState, message: impl Into<String>, span: Span) -> Error {
        self.at(Error::new(state, message), span)
    }

    /// The position right behind the last character.
    pub fn end_position(&self) -> u32 {
        self.position_of_offset(self.text.len())
    }
}

/// The position of a byte offset in a text, in characters from 1.
pub(super) fn position(text: &str, offset: usize) -> u32 {
    crate::base::fiber::charge(offset.min(text.len()) / 4);
    let before = text.get(..text.floor_char_boundary(offset)).unwrap_or(text);
    u32::try_from(before.chars().count() + 1).unwrap_or(u32::MAX)
}
