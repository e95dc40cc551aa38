//! Finds the parts of long IN lists, arrays and VALUES that [`deferred`](super::deferred) leaves in the text.
//!
//! It looks only at lexemes, so [`weight`](super::weight) can tell what the parser will keep.

use super::{
    depth,
    scan::{Kind, Lexeme},
};
use crate::{base::limits::PARENTHESES_DEPTH_MAX, error::Result};

/// Nothing is deferred before a statement has this many tokens, since deferred items are parsed twice.
const KEPT_TOKENS: usize = 16_384;
/// Fewer tokens are not worth a marker.
const CHUNK_TOKENS_MIN: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum List {
    /// Expressions.
    Items,
    /// The rows of VALUES.
    Rows,
}

/// Whole members of a list: the tokens from an index on.
#[derive(Clone, Copy)]
pub struct Chunk {
    pub list: List,
    pub first: usize,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Before {
    In,
    Array,
    #[default]
    Other,
}

#[derive(Default)]
pub struct Lists {
    /// What could be deferred inside the innermost brackets, and in those around them.
    open: Option<Chunk>,
    around: Vec<Option<Chunk>>,
    /// Tokens so far, with markers in place of what was deferred.
    kept: usize,
    /// The index behind the last marker. Markers are not deferred again, so no item is parsed more than twice.
    markers_end: usize,
    before: Before,
}

impl Lists {
    /// Tokens so far, with markers in place of what was deferred.
    pub fn kept(&self) -> usize {
        self.kept
    }

    /// Takes note of the next token. At a comma it may give a chunk, which a marker must replace before the comma is added.
    pub fn step(&mut self, lexeme: &Lexeme<'_>) -> Result<Option<Chunk>> {
        let is = |word: &str| lexeme.kind == Kind::Word && lexeme.text.eq_ignore_ascii_case(word);
        let behind = |list| Some(Chunk { list, first: self.kept + 1 });
        let is_first = self.open.is_some_and(|open| open.first == self.kept);
        let mut chunk = None;
        match lexeme.text {
            "(" | "[" => {
                if self.around.len() >= PARENTHESES_DEPTH_MAX {
                    return Err(depth::too_deep());
                }
                // The inner arrays of `ARRAY[[1], [2]]` are no expressions.
                self.around.push(self.open.filter(|_| !(is_first && lexeme.text == "[")));
                let begins = matches!((self.before, lexeme.text), (Before::In, "(") | (Before::Array, "["));
                self.open = behind(List::Items).filter(|_| begins);
            }
            ")" | "]" => self.open = self.around.pop().flatten(),
            "," => chunk = self.comma(),
            _ if is("values") => self.open = behind(List::Rows),
            _ if self.open.is_some_and(|open| open.list == List::Rows) => self.open = None,
            _ if is_first && ["select", "with", "table"].into_iter().any(is) => self.open = None,
            _ if ["union", "intersect", "except", "order"].into_iter().any(is) => self.open = None,
            _ => {}
        }
        self.before = match lexeme.text {
            _ if is("in") => Before::In,
            _ if is("array") => Before::Array,
            _ => Before::Other,
        };
        self.kept += 1;
        Ok(chunk)
    }

    fn comma(&mut self) -> Option<Chunk> {
        let open = self.open.as_mut()?;
        if open.first < self.markers_end {
            open.first = self.kept + 1;
        }
        if self.kept < KEPT_TOKENS || self.kept < open.first + CHUNK_TOKENS_MIN {
            return None;
        }
        let chunk = *open;
        self.kept = chunk.first + if chunk.list == List::Rows { 3 } else { 1 };
        self.markers_end = self.kept;
        open.first = self.kept + 1;
        Some(chunk)
    }
}
