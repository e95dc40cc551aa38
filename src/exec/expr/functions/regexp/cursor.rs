//! The lexical level of a pattern: the read position, expanded syntax and backslash escapes.

use super::{bracket::Set, invalid, options::Options};
use crate::error::{Error, Result};
use regex_syntax::hir::Look;

pub(super) struct Cursor<'a> {
    pub rest: &'a str,
    pub options: Options,
    /// Capturing groups opened so far.
    pub groups: usize,
}

/// What a backslash sequence of the advanced syntax stands for.
pub(super) enum Escape {
    /// A code point, which need not be a character.
    Code(u32),
    Class(Set),
    Assertion(Look),
    BackReference(usize),
}

pub(super) fn bad_escape() -> Error {
    invalid("invalid escape \\ sequence")
}

impl Cursor<'_> {
    pub fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let next = characters.next();
        self.rest = characters.as_str();
        next
    }

    /// Skips `prefix` if it comes next.
    pub fn take(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    pub fn at_digit(&self) -> bool {
        self.rest.starts_with(|next: char| next.is_ascii_digit())
    }

    /// Skips white space and comments if the syntax is expanded.
    pub fn skip_space(&mut self) {
        while self.options.expanded {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
            if !self.take("#") {
                return;
            }
            self.skip_past('\n');
        }
    }

    pub fn skip_past(&mut self, end: char) {
        self.rest = self.rest.split_once(end).map_or("", |(_, rest)| rest);
    }

    /// Reads what follows a backslash.
    pub fn escape(&mut self) -> Result<Escape> {
        if self.at_digit() {
            return self.numbered_escape();
        }
        let letter = self.next().ok_or_else(bad_escape)?;
        if let Some(class) = Set::shorthand(letter, self.options) {
            return Ok(Escape::Class(class));
        }
        Ok(match letter {
            'A' => Escape::Assertion(Look::Start),
            'Z' => Escape::Assertion(Look::End),
            'm' => Escape::Assertion(Look::WordStartAscii),
            'M' => Escape::Assertion(Look::WordEndAscii),
            'y' => Escape::Assertion(Look::WordAscii),
            'Y' => Escape::Assertion(Look::WordAsciiNegate),
            'a' => Escape::Code(0x07),
            'b' => Escape::Code(0x08),
            't' => Escape::Code(0x09),
            'n' => Escape::Code(0x0a),
            'v' => Escape::Code(0x0b),
            'f' => Escape::Code(0x0c),
            'r' => Escape::Code(0x0d),
            'e' => Escape::Code(0x1b),
            'B' => Escape::Code(u32::from('\\')),
            'c' => Escape::Code(u32::from(self.next().ok_or_else(bad_escape)?) & 0x1f),
            'u' => Escape::Code(self.number(16, 4, 4)?),
            'U' => Escape::Code(self.number(16, 8, 8)?),
            'x' => Escape::Code(self.number(16, 1, 255)?),
            _ if letter.is_ascii_alphabetic() => return Err(bad_escape()),
            _ => Escape::Code(u32::from(letter)),
        })
    }

    /// One digit, or the number of an earlier group, is a back reference; other digits are a code in octal.
    fn numbered_escape(&mut self) -> Result<Escape> {
        let digits = self.rest;
        if !digits.starts_with('0')
            && let Ok(group) = self.number(10, 1, 255)
            && (group < 10 || group as usize <= self.groups)
        {
            return Ok(Escape::BackReference(group as usize));
        }
        self.rest = digits;
        let fits_a_byte = digits.starts_with(['0', '1', '2', '3']);
        self.number(8, 1, if fits_a_byte { 3 } else { 2 }).map(Escape::Code)
    }

    fn number(&mut self, radix: u32, digits_min: usize, digits_max: usize) -> Result<u32> {
        const CODE_MAX: u32 = 0x7fff_fffe;
        let count = self.rest.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        u32::from_str_radix(digits, radix)
            .ok()
            .filter(|&code| count >= digits_min && code <= CODE_MAX)
            .ok_or_else(bad_escape)
    }
}
