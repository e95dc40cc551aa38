//! The values of quoted strings and names: doubled quotes, continuation lines and escapes.
//!
//! The scanner has found where each ends. Errors have no position; the caller adds that of the lexeme.

use super::scan::{self, Quoting};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::{Error, Result},
};

/// The value of a string as it is written, prefix and quotes included. Unicode escapes are left to [`unescape_unicode`].
pub fn string(written: &str, quoting: Quoting) -> Result<String> {
    let escape = if quoting == Quoting::Escapes { b'\\' } else { b'\'' };
    let mut rest = written.split_once('\'').map_or("", |(_, rest)| rest).as_bytes();
    let mut value = Vec::with_capacity(rest.len());
    while let Some((plain, special)) = memchr::memchr2(b'\'', escape, rest).and_then(|at| rest.split_at_checked(at)) {
        fiber::charge(10 + plain.len() / 8);
        value.extend_from_slice(plain);
        rest = match special {
            [b'\\', after @ ..] => backslash(after, &mut value)?,
            [b'\'', b'\'', after @ ..] => {
                value.push(b'\'');
                after
            }
            [_, after @ ..] => scan::continuation(after).and_then(|bytes| after.get(bytes..)).unwrap_or_default(),
            [] => special,
        };
    }
    utf8(value)
}

/// The name between double quotes.
pub fn name(written: &str) -> Result<String> {
    let inside = written.split_once('"').and_then(|(_, rest)| rest.strip_suffix('"')).unwrap_or_default();
    utf8(inside.replace("\"\"", "\"").into_bytes())
}

/// No text has a NUL. Names with one are thereby free to mark what `sqlparser`'s trees have no place for.
pub fn utf8(bytes: Vec<u8>) -> Result<String> {
    let invalid = |byte: u8| {
        let message = format!("invalid byte sequence for encoding \"UTF8\": {byte:#04x}");
        Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
            .with_hint("Text is UTF8 without NUL; use bytea for other bytes.")
    };
    if memchr::memchr(0, &bytes).is_some() {
        return Err(invalid(0));
    }
    String::from_utf8(bytes)
        .map_err(|error| invalid(error.as_bytes().get(error.utf8_error().valid_up_to()).copied().unwrap_or_default()))
}

/// Reads what follows a backslash in `E'…'`, and gives the rest.
fn backslash<'t>(text: &'t [u8], value: &mut Vec<u8>) -> Result<&'t [u8]> {
    let (byte, rest) = match text {
        [b'u' | b'U', ..] => {
            let (first, rest) = backslash_code(text)?;
            let (second, rest) = match rest {
                [b'\\', next @ ..] if is_high_surrogate(first) && matches!(next, [b'u' | b'U', ..]) => {
                    backslash_code(next).map(|(second, rest)| (Some(second), rest))?
                }
                _ => (None, rest),
            };
            push_character(first, second, value)?;
            return Ok(rest);
        }
        [b'0'..=b'7', ..] => number(text, 8, 3),
        [b'x', digits @ ..] if digits.first().is_some_and(u8::is_ascii_hexdigit) => number(digits, 16, 2),
        [b'b', rest @ ..] => (0x08, rest),
        [b'f', rest @ ..] => (0x0c, rest),
        [b'n', rest @ ..] => (0x0a, rest),
        [b'r', rest @ ..] => (0x0d, rest),
        [b't', rest @ ..] => (0x09, rest),
        [other, rest @ ..] => (u32::from(*other), rest),
        [] => return Ok(text),
    };
    // PostgreSQL keeps the low bits of an octal escape above \377.
    value.push(byte as u8);
    Ok(rest)
}

/// `uXXXX` or `UXXXXXXXX`.
fn backslash_code(text: &[u8]) -> Result<(u32, &[u8])> {
    let code = match text {
        [b'u', digits @ ..] => hex(digits, 4),
        [b'U', digits @ ..] => hex(digits, 8),
        _ => None,
    };
    code.ok_or_else(|| {
        Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape")
            .with_hint("Write \\u and four hexadecimal digits, or \\U and eight.")
    })
}

/// Replaces the escapes of `U&'…'` and `U&"…"`.
pub fn unescape_unicode(text: &str, escape: u8) -> Result<String> {
    let mut rest = text.as_bytes();
    let mut value = Vec::with_capacity(rest.len());
    while let Some((&byte, after)) = rest.split_first() {
        fiber::charge(2);
        rest = after;
        if byte != escape {
            value.push(byte);
        } else if let Some(after) = rest.strip_prefix(&[escape]) {
            value.push(escape);
            rest = after;
        } else {
            let (first, after) = unicode_code(rest)?;
            let second;
            (second, rest) = match after.strip_prefix(&[escape]) {
                Some(next) if is_high_surrogate(first) => unicode_code(next).map(|(code, rest)| (Some(code), rest))?,
                _ => (None, after),
            };
            push_character(first, second, &mut value)?;
        }
    }
    utf8(value)
}

/// `XXXX` or `+XXXXXX`.
fn unicode_code(text: &[u8]) -> Result<(u32, &[u8])> {
    text.strip_prefix(b"+").map_or_else(|| hex(text, 4), |digits| hex(digits, 6)).ok_or_else(|| {
        Error::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape")
            .with_hint("Write \\ and four hexadecimal digits, or \\+ and six.")
    })
}

fn is_high_surrogate(code: u32) -> bool {
    (0xd800..0xdc00).contains(&code)
}

/// Appends a code point, or the one that a surrogate pair stands for.
fn push_character(first: u32, second: Option<u32>, value: &mut Vec<u8>) -> Result<()> {
    let code = match (first, second) {
        (0xd800..0xdc00, Some(low @ 0xdc00..0xe000)) => 0x1_0000 + ((first & 0x3ff) << 10) + (low & 0x3ff),
        (0xd800..0xe000, _) => return Err(Error::new(SqlState::SYNTAX_ERROR, "invalid Unicode surrogate pair")),
        _ => first,
    };
    let Some(character) = char::from_u32(code).filter(|&character| character != '\0') else {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape value"));
    };
    value.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    Ok(())
}

/// Exactly so many hexadecimal digits, and the rest.
fn hex(text: &[u8], digits: usize) -> Option<(u32, &[u8])> {
    Some(number(text, 16, digits)).filter(|(_, rest)| text.len() - rest.len() == digits)
}

/// A number of up to `digits_max` digits, and the rest.
fn number(text: &[u8], radix: u32, digits_max: usize) -> (u32, &[u8]) {
    let digits = text.iter().take(digits_max).map_while(|&byte| char::from(byte).to_digit(radix));
    let (value, count) = digits.fold((0, 0), |(value, count), digit| (value * radix + digit, count + 1));
    (value, text.get(count..).unwrap_or_default())
}
