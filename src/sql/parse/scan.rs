//! Cuts text into lexemes by PostgreSQL's rules, one at a time and without allocating.
//!
//! `sqlparser`'s tokenizer takes a whole script at once and differs on numbers, escapes and the end of an operator.

use super::errors;
use crate::{
    base::{fiber, limits::IDENTIFIER_BYTES_MAX, text::digits},
    error::Result,
};
use std::ops::Range;

/// The work of making and parsing a token, in the units of [`fiber::charge`].
const TOKEN_UNITS: usize = 100;

/// What the letter before a quote makes of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quoting {
    Plain,
    Escapes,
    Unicode,
    National,
    Bits,
    Hex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Word,
    QuotedName,
    /// `U&"…"`
    UnicodeName,
    Number,
    /// With the strings that continue it on later lines.
    String(Quoting),
    /// With the length of its delimiter.
    DollarString(usize),
    Parameter,
    Operator,
    /// Punctuation, or a character that means nothing.
    Symbol,
}

#[derive(Clone, Copy, Debug)]
pub struct Lexeme<'t> {
    pub kind: Kind,
    pub text: &'t str,
    pub start: usize,
}

impl Lexeme<'_> {
    pub fn end(&self) -> usize {
        self.start + self.text.len()
    }
}

#[derive(Clone)]
pub struct Scanner<'t> {
    /// From the start of the script, so that offsets and positions are the script's.
    text: &'t str,
    at: usize,
}

impl<'t> Scanner<'t> {
    pub fn new(text: &'t str, bytes: Range<usize>) -> Scanner<'t> {
        Scanner { text: text.get(..bytes.end).unwrap_or(text), at: bytes.start }
    }

    /// The offset of the first byte that has not been read.
    pub fn offset(&self) -> usize {
        self.at
    }

    pub fn is_at_end(&self) -> bool {
        self.at >= self.text.len()
    }

    pub fn next(&mut self) -> Result<Option<Lexeme<'t>>> {
        let before = self.at;
        self.skip_space()?;
        let start = self.at;
        let kind = match self.rest() {
            [] => return Ok(None),
            [b'\'', ..] => self.string(0, Quoting::Plain)?,
            [b'e' | b'E', b'\'', ..] => self.string(1, Quoting::Escapes)?,
            [b'n' | b'N', b'\'', ..] => self.string(1, Quoting::National)?,
            [b'b' | b'B', b'\'', ..] => self.string(1, Quoting::Bits)?,
            [b'x' | b'X', b'\'', ..] => self.string(1, Quoting::Hex)?,
            [b'u' | b'U', b'&', b'\'', ..] => self.string(2, Quoting::Unicode)?,
            [b'u' | b'U', b'&', b'"', ..] => self.quoted_name(2, Kind::UnicodeName)?,
            [b'"', ..] => self.quoted_name(0, Kind::QuotedName)?,
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => self.number()?,
            [b'$', ..] => self.dollar()?,
            [b':', b':' | b'=', ..] | [b'.', b'.', ..] => self.take(2, Kind::Symbol),
            [first, ..] if starts_word(*first) => {
                self.skip_while(|byte| continues_tag(byte) || byte == b'$');
                Kind::Word
            }
            [first, ..] if is_operator(*first) => self.operator()?,
            _ => self.take(1, Kind::Symbol),
        };
        fiber::charge(TOKEN_UNITS + self.at - before);
        Ok(Some(Lexeme { kind, text: self.text.get(start..self.at).unwrap_or_default(), start }))
    }

    fn rest(&self) -> &'t [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    fn take(&mut self, bytes: usize, kind: Kind) -> Kind {
        self.at += bytes;
        kind
    }

    fn skip_while(&mut self, wanted: impl Fn(u8) -> bool) {
        self.at += self.rest().iter().take_while(|&&byte| wanted(byte)).count();
    }

    fn unterminated<T>(&self, what: &str, start: usize) -> Result<T> {
        Err(errors::near(self.text, start..self.text.len(), &format!("unterminated {what}")))
    }

    fn skip_space(&mut self) -> Result<()> {
        loop {
            self.skip_while(|byte| byte.is_ascii_whitespace());
            match self.rest() {
                [b'-', b'-', ..] => self.skip_while(|byte| !matches!(byte, b'\n' | b'\r')),
                [b'/', b'*', ..] => self.skip_comment()?,
                _ => return Ok(()),
            }
        }
    }

    fn skip_comment(&mut self) -> Result<()> {
        let (start, mut depth) = (self.at, 0_usize);
        loop {
            match self.rest() {
                [] => return self.unterminated("/* comment", start),
                [b'/', b'*', ..] => (depth, self.at) = (depth + 1, self.at + 2),
                [b'*', b'/', ..] => (depth, self.at) = (depth - 1, self.at + 2),
                _ => self.at += 1,
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }

    fn string(&mut self, prefix_bytes: usize, quoting: Quoting) -> Result<Kind> {
        let start = self.at;
        let escape = if quoting == Quoting::Escapes { b'\\' } else { b'\'' };
        self.at += prefix_bytes + 1;
        loop {
            let Some(found) = memchr::memchr2(b'\'', escape, self.rest()) else {
                return self.unterminated("quoted string", start);
            };
            self.at += found;
            match self.rest() {
                [b'\\', ..] | [b'\'', b'\'', ..] => self.at += 2,
                _ => {
                    self.at += 1;
                    match continuation(self.rest()) {
                        Some(bytes) => self.at += bytes,
                        None => return Ok(Kind::String(quoting)),
                    }
                }
            }
        }
    }

    fn quoted_name(&mut self, prefix_bytes: usize, kind: Kind) -> Result<Kind> {
        let start = self.at;
        self.at += prefix_bytes;
        while self.rest().first() == Some(&b'"') {
            self.at += 1;
            let Some(found) = memchr::memchr(b'"', self.rest()) else {
                return self.unterminated("quoted identifier", start);
            };
            self.at += found + 1;
        }
        if self.at == start + prefix_bytes + 2 {
            return Err(errors::near(self.text, start..self.at, "zero-length delimited identifier"));
        }
        Ok(kind)
    }

    fn number(&mut self) -> Result<Kind> {
        const JUNK: &str = "trailing junk after numeric literal";
        let (start, is_digit) = (self.at, |byte: u8| byte.is_ascii_digit() || byte == b'_');
        let has_radix = digits::radix_of(self.rest()).is_some();
        self.skip_while(|byte| is_digit(byte) || has_radix && byte.is_ascii_alphabetic());
        if !has_radix && self.rest().starts_with(b".") && !self.rest().starts_with(b"..") {
            self.at += 1;
            self.skip_while(is_digit);
        }
        if let [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] | [b'e' | b'E', b'0'..=b'9', ..] = self.rest() {
            self.at += 2;
            self.skip_while(is_digit);
        }
        self.refuse_junk(start, JUNK)?;
        let written = self.text.get(start..self.at).unwrap_or_default();
        if (has_radix || written.contains('_')) && digits::to_decimal(written).is_none() {
            return Err(errors::near(self.text, start..self.at, JUNK));
        }
        Ok(Kind::Number)
    }

    fn refuse_junk(&mut self, start: usize, message: &str) -> Result<()> {
        if !self.rest().first().is_some_and(|&byte| starts_word(byte)) {
            return Ok(());
        }
        self.skip_while(continues_tag);
        Err(errors::near(self.text, start..self.at, message))
    }

    /// A parameter or a dollar-quoted string.
    fn dollar(&mut self) -> Result<Kind> {
        let start = self.at;
        self.at += 1;
        if self.rest().first().is_some_and(u8::is_ascii_digit) {
            self.skip_while(|byte| byte.is_ascii_digit());
            self.refuse_junk(start, "trailing junk after parameter")?;
            return Ok(Kind::Parameter);
        }
        self.skip_while(continues_tag);
        if !self.rest().starts_with(b"$") {
            return Err(errors::near(self.text, start..start + 1, "syntax error"));
        }
        self.at += 1;
        let delimiter = self.text.as_bytes().get(start..self.at).unwrap_or_default();
        match memchr::memmem::find(self.rest(), delimiter) {
            Some(found) => Ok(self.take(found + delimiter.len(), Kind::DollarString(delimiter.len()))),
            None => self.unterminated("dollar-quoted string", start),
        }
    }

    /// An operator ends where a comment begins. It ends in a sign only if it has a character that the SQL standard's operators
    /// lack, so that `a>-5` is a comparison.
    fn operator(&mut self) -> Result<Kind> {
        let rest = self.rest();
        let is_part = |at: &usize| match rest.get(*at..) {
            Some([b'-', b'-', ..] | [b'/', b'*', ..]) => false,
            Some([byte, ..]) => is_operator(*byte),
            _ => false,
        };
        let mut operator = rest.get(..(0..=IDENTIFIER_BYTES_MAX).take_while(is_part).count()).unwrap_or_default();
        if operator.iter().all(|byte| b"+-*/<>=".contains(byte)) {
            while let [before @ .., b'+' | b'-'] = operator
                && !before.is_empty()
            {
                operator = before;
            }
        }
        if operator.len() > IDENTIFIER_BYTES_MAX {
            return Err(errors::near(self.text, self.at..self.at + operator.len(), "operator too long"));
        }
        Ok(self.take(operator.len().max(1), Kind::Operator))
    }
}

/// After a closing quote: if a string on a later line continues this one, the bytes up to and including its opening quote.
pub fn continuation(rest: &[u8]) -> Option<usize> {
    let (mut has_newline, mut in_comment) = (false, false);
    for (at, byte) in rest.iter().enumerate() {
        match byte {
            b'\n' | b'\r' => (has_newline, in_comment) = (true, false),
            _ if in_comment || byte.is_ascii_whitespace() => {}
            b'-' if rest.get(at + 1) == Some(&b'-') => in_comment = true,
            b'\'' if has_newline => return Some(at + 1),
            _ => return None,
        }
    }
    None
}

fn starts_word(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || !byte.is_ascii()
}

fn continues_tag(byte: u8) -> bool {
    starts_word(byte) || byte.is_ascii_digit()
}

fn is_operator(byte: u8) -> bool {
    b"+-*/<>=~!@#%^&|`?".contains(&byte)
}
