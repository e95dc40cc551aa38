//! Rewrites the patterns of `SIMILAR TO` and `substring(… FROM … FOR …)` as regular expressions.

use super::super::{append, strings::escape_character};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};

/// The position within a bracket expression, which may hold others such as `[:alpha:]`.
#[derive(Default)]
struct Brackets {
    depth: usize,
    /// 1 after the opening bracket, 2 after `[^`. Up to there `]` stands for itself.
    position: usize,
}

impl Brackets {
    const INSIDE: usize = 3;

    fn pass(&mut self, character: char) {
        match character {
            ']' if self.position >= Brackets::INSIDE => self.depth -= 1,
            '^' => self.position += 1,
            _ => {
                self.depth += usize::from(character == '[');
                self.position = Brackets::INSIDE;
            }
        }
    }
}

/// A regular expression for the whole text. Its one group is the part between two escaped double quotes.
pub(super) fn to_regex(pattern: &str, escape: &str) -> Result<String> {
    let escape = escape_character(escape)?;
    // The part before the first quote takes as little as it can, the part between the quotes as much.
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    let mut out = String::from("^(?:");
    let mut brackets = Brackets::default();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let mut buffer = [0; 4];
        let piece: &str = match character {
            _ if Some(character) == escape => match characters.next() {
                None => break,
                Some('"') if brackets.depth == 0 => separators.next().ok_or_else(too_many_separators)?,
                Some(escaped) => {
                    brackets.position = Brackets::INSIDE;
                    out.push('\\');
                    escaped.encode_utf8(&mut buffer)
                }
            },
            _ if brackets.depth > 0 => {
                brackets.pass(character);
                if character == '\\' { "\\\\" } else { &*character.encode_utf8(&mut buffer) }
            }
            '[' => {
                brackets = Brackets { depth: 1, position: 1 };
                "["
            }
            '%' => ".*",
            '_' => ".",
            '(' => "(?:",
            '.' | '^' | '$' | '\\' => {
                out.push('\\');
                character.encode_utf8(&mut buffer)
            }
            _ => character.encode_utf8(&mut buffer),
        };
        append(&mut out, piece)?;
    }
    append(&mut out, ")$")?;
    Ok(out)
}

fn too_many_separators() -> Error {
    let message = "SQL regular expression may not contain more than two escape-double-quote separators";
    Error::new(SqlState::INVALID_USE_OF_ESCAPE_CHARACTER, message)
}
