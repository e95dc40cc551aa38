//! `to_number`.

use super::{Key, Node, SHIFT_MAX, Shape, SignPlace, split};
use crate::base::numeric::{Numeric, overflow, parse};
use crate::base::sqlstate::SqlState;
use crate::error::{Error, Result};

/// Reads a number by a pattern. Each digit place of the pattern uses up one character, whatever it is.
pub fn to_number(text: &str, pattern: &str) -> Result<Numeric> {
    let nodes = split(pattern);
    let shape = Shape::of(&nodes)?;
    if shape.exponent || shape.roman.is_some() {
        let name = if shape.exponent { "EEEE" } else { "RN" };
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("\"{name}\" not supported for input")));
    }
    let mut reader = Reader { shape: &shape, rest: text, sign: None, whole: String::new(), fraction: None };
    for node in nodes {
        reader.node(node);
    }
    let shift = shape.shift.unwrap_or(0);
    if shift > SHIFT_MAX {
        return Err(overflow());
    }
    let point = if reader.fraction_digits() > 0 { "." } else { "" };
    let fraction = reader.fraction.unwrap_or_default();
    let number = parse(&format!("{}{}{point}{fraction}", reader.sign.unwrap_or(' '), reader.whole))?;
    if reader.whole.trim_start_matches('0').len() > shape.whole + shift {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow"));
    }
    match shape.shift {
        Some(_) => number.multiply(&Numeric::from(10).power(&Numeric::from(-(shift as i64)))?),
        None => Ok(number),
    }
}

struct Reader<'a> {
    shape: &'a Shape,
    rest: &'a str,
    sign: Option<char>,
    whole: String,
    /// `None` before the point.
    fraction: Option<String>,
}

impl Reader<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn skip(&mut self) {
        self.rest = &self.rest[self.peek().map_or(0, char::len_utf8)..];
    }

    fn skip_if(&mut self, wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.peek().filter(|&next| wanted(next))?;
        self.skip();
        Some(next)
    }

    /// Skips a character that cannot be part of a number.
    fn skip_decoration(&mut self) {
        self.skip_if(|next| !next.is_ascii_digit() && !".,+-".contains(next));
    }

    fn fraction_digits(&self) -> usize {
        self.fraction.as_ref().map_or(0, String::len)
    }

    fn node(&mut self, node: Node) {
        let Node::Field(key, _) = node else { return self.skip() };
        match key {
            Key::Nine | Key::Zero | Key::Point => {
                self.place(key);
                self.skip();
            }
            Key::Group if !self.shape.fill_mode => self.rest = self.rest.strip_prefix(',').unwrap_or(self.rest),
            Key::Currency => self.skip_decoration(),
            Key::Ordinal if !self.shape.point => (0..2).for_each(|_| self.skip_decoration()),
            Key::Minus | Key::Plus | Key::SignAnywhere => {
                match self.skip_if(|next| (next == '-' && key != Key::Plus) || (next == '+' && key != Key::Minus)) {
                    Some(sign) => self.sign = Some(sign),
                    None => self.skip_decoration(),
                }
            }
            _ => {}
        }
    }

    /// Reads a digit or the point, with a sign next to it, and stops at the last character that it used.
    fn place(&mut self, key: Key) {
        let shape = self.shape;
        let is_sign = |character: char| matches!(character, '-' | '+');
        self.skip_if(|next| next == ' ');
        if self.sign.is_none() && key != Key::Point && self.whole.len() + self.fraction_digits() == 0 {
            let takes_bracket = shape.bracket && shape.sign_place != SignPlace::Before;
            let sign = self.skip_if(|next| is_sign(next) || (next == '<' && takes_bracket));
            self.sign = sign.map(|sign| if sign == '+' { '+' } else { '-' });
        }
        let Some(next) = self.peek() else { return };
        let is_used = next.is_ascii_digit() || (next == '.' && shape.point && self.fraction.is_none());
        match &mut self.fraction {
            _ if !is_used => {}
            Some(fraction) if fraction.len() == shape.fraction => return,
            Some(fraction) => fraction.push(next),
            None if next == '.' => self.fraction = Some(String::new()),
            None => self.whole.push(next),
        }
        if self.sign.is_some() || self.whole.len() + self.fraction_digits() == 0 {
            return;
        }
        if shape.sign && is_used && self.rest[1..].starts_with(is_sign) {
            self.skip();
            self.sign = self.peek();
        } else if !shape.sign && !is_used && (shape.plus || shape.minus) && is_sign(next) {
            self.sign = Some(next);
        }
    }
}
