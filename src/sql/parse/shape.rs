//! The shape of a statement: its text without the values of its numbers and strings. It is a key of the plan cache.
//!
//! Texts with the same key must have the same lexemes apart from those values, or a value could change what a statement does. So this
//! pass only skips words, quoted names and punctuation itself, and leaves all that may be or hide a literal to the [`Scanner`].

use super::{
    scan::{Kind, Lexeme, Quoting, Scanner},
    strings,
};
use std::{borrow::Cow, ops::Range};

/// A statement with more literals has no shape.
const LITERALS_MAX: usize = 256;
/// Stands for a literal in a key. No UTF-8 text has this byte.
const HOLE: u8 = 0xff;

/// The type that a literal has by its spelling, without any sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteralKind {
    Int4,
    Int8,
    Numeric,
    String,
}

/// A decimal number, or a string of the form `'…'` or `E'…'`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Literal {
    pub bytes: Range<usize>,
    pub kind: LiteralKind,
}

impl Literal {
    fn of(lexeme: &Lexeme<'_>) -> Option<Literal> {
        let kind = match lexeme.kind {
            Kind::String(Quoting::Plain | Quoting::Escapes) => LiteralKind::String,
            Kind::Number => match lexeme.text.parse::<i64>() {
                Ok(number) if i32::try_from(number).is_ok() => LiteralKind::Int4,
                Ok(_) => LiteralKind::Int8,
                Err(_) if lexeme.text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.')) => LiteralKind::Numeric,
                Err(_) => return None,
            },
            _ => return None,
        };
        Some(Literal { bytes: lexeme.start..lexeme.end(), kind })
    }
}

/// A text, and those of its literals that its key leaves out.
pub struct Shape<'t> {
    pub text: &'t str,
    pub literals: Vec<Literal>,
}

impl<'t> Shape<'t> {
    /// `None` unless the text begins as a query or a change of rows, and has literals but no parameters.
    pub fn of(text: &'t str) -> Option<Shape<'t>> {
        let (bytes, mut at, mut literals) = (text.as_bytes(), behind_command(text)?, Vec::new());
        while let Some(&byte) = bytes.get(at) {
            let rest = &bytes[at + 1..];
            let skipped = match (byte, rest.first()) {
                (b' ', _) => Some(0),
                (b'0'..=b'9' | b'\'' | b'$', _)
                | (b'.', Some(b'0'..=b'9' | b'.'))
                | (b'-', Some(b'-'))
                | (b'/', Some(b'*')) => None,
                (b'"', _) => Some(rest.iter().position(|byte| *byte == b'"')? + 1),
                _ if !IN_WORD[usize::from(byte)] => Some(0),
                // The prefix of a string, perhaps.
                (_, Some(b'\'' | b'&')) => None,
                _ => Some(rest.iter().position(|byte| !IN_WORD[usize::from(*byte)]).unwrap_or(rest.len())),
            };
            if let Some(skipped) = skipped {
                at += 1 + skipped;
                continue;
            }
            let Some(lexeme) = Scanner::new(text, at..text.len()).next().ok()? else { break };
            literals.extend(Literal::of(&lexeme));
            if lexeme.kind == Kind::Parameter || literals.len() > LITERALS_MAX {
                return None;
            }
            at = lexeme.end();
        }
        (!literals.is_empty()).then_some(Shape { text, literals })
    }

    /// Whether the parser's own pass over the whole text finds exactly these literals.
    pub fn agrees_with_parser(&self) -> bool {
        let (mut scanner, mut found) = (Scanner::new(self.text, 0..self.text.len()), Vec::new());
        while let Ok(next) = scanner.next() {
            let Some(lexeme) = next else { return found == self.literals };
            found.extend(Literal::of(&lexeme));
        }
        false
    }

    /// The text with only the kinds of its literals.
    pub fn key(&self) -> Vec<u8> {
        let (text, mut end) = (self.text.as_bytes(), 0);
        let mut key = Vec::with_capacity(text.len() + self.literals.len());
        for literal in &self.literals {
            key.extend_from_slice(&text[end..literal.bytes.start]);
            key.extend_from_slice(&[HOLE, literal.kind as u8]);
            end = literal.bytes.end;
        }
        key.extend_from_slice(&text[end..]);
        key
    }

    /// Puts the literals that may not vary back into the key.
    pub fn narrow(&mut self, may_vary: &[bool]) {
        let mut may_vary = may_vary.iter();
        self.literals.retain(|_| may_vary.next() == Some(&true));
    }

    /// The digits of a number, or the characters of a string. `None` if the parser refuses it.
    pub fn content(&self, literal: &Literal) -> Option<Cow<'t, str>> {
        let written = self.text.get(literal.bytes.clone())?;
        if literal.kind != LiteralKind::String {
            return Some(written.into());
        }
        let quoting = match written.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
            Some(inside) if memchr::memchr2(b'\'', 0, inside.as_bytes()).is_none() => return Some(inside.into()),
            Some(_) => Quoting::Plain,
            None => Quoting::Escapes,
        };
        strings::string(written, quoting).ok().map(Cow::Owned)
    }
}

/// Whether a byte continues a word.
static IN_WORD: [bool; 256] = {
    let (mut table, mut byte) = ([true; 256], 0_u8);
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$');
        byte += 1;
    }
    table
};

/// The end of the first word, if that is a command that can have a shape.
fn behind_command(text: &str) -> Option<usize> {
    let first = Scanner::new(text, 0..text.len()).next().ok()??;
    ["select", "insert", "update", "delete"].iter().any(|it| first.text.eq_ignore_ascii_case(it)).then(|| first.end())
}
