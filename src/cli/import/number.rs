//! Numbers as people and spreadsheets write them.

use bigdecimal::{BigDecimal, ToPrimitive};
use clap::ValueEnum;

/// Longer text is no number that a person formatted, and is passed on as it is.
const TEXT_BYTES_MAX: usize = 1000;
/// Spreadsheets show whole numbers from this size on with an exponent, and save them that way, without their last digits.
const ROUNDED_FROM: u64 = 100_000_000_000;

/// The decimal mark. The other character may then separate thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mark {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

/// The number in SQL's syntax, or `None` if the text is no number with this decimal mark.
pub fn read(text: &str, mark: Mark) -> Option<String> {
    let text: String = text.chars().map(ascii).collect();
    let bracketed = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    let (sign, unsigned) = match bracketed.or_else(|| text.strip_prefix('-')).or_else(|| text.strip_suffix('-')) {
        Some(unsigned) => ("-", unsigned),
        None => ("", text.strip_prefix('+').unwrap_or(&text)),
    };
    let (mantissa, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let (decimal, thousands) = if mark == Mark::Point { ('.', ',') } else { (',', '.') };
    let (whole, fraction) = mantissa.split_once(decimal).unwrap_or((mantissa, ""));
    let whole = match whole.chars().find(|character| [thousands, ' ', '\''].contains(character)) {
        Some(separator) if exponent.is_empty() => ungrouped(whole, separator)?,
        _ => whole.into(),
    };
    let has_exponent = exponent.get(1..).is_some_and(|digits| digits.parse::<i32>().is_ok());
    let is_valid = is_digits(&whole) && is_digits(fraction) && whole.len() + fraction.len() > 0;
    let point = if fraction.is_empty() { "" } else { "." };
    (is_valid && (has_exponent || exponent.is_empty())).then(|| format!("{sign}{whole}{point}{fraction}{exponent}"))
}

pub fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether it is NaN or an infinity, which the node reads itself.
pub fn is_special(text: &str) -> bool {
    ["nan", "inf", "infinity"].iter().any(|word| text.trim_start_matches(['+', '-']).eq_ignore_ascii_case(word))
}

/// Rewrites a result of [`read`], such as `12.0` or `1.2e1`, for an integer column. The error says why it is not one.
pub fn integer(number: &str) -> Result<String, &'static str> {
    let value = number.parse::<BigDecimal>().ok().filter(|_| number.len() <= TEXT_BYTES_MAX);
    let value = value.filter(|value| value.fractional_digit_count().unsigned_abs() <= TEXT_BYTES_MAX as u64);
    let value = value.ok_or("is out of range")?;
    if !value.is_integer() {
        return Err("is not a whole number");
    }
    let whole = value.to_i64().ok_or("is out of range")?;
    if value.fractional_digit_count() < 0 && whole.unsigned_abs() >= ROUNDED_FROM {
        return Err("has lost its last digits, as long numbers do in a spreadsheet");
    }
    Ok(whole.to_string())
}

/// Groups have three digits; in the Indian style all but the last have two.
fn ungrouped(whole: &str, separator: char) -> Option<String> {
    let groups: Vec<&str> = whole.split(separator).collect();
    let [first, middle @ .., last] = &groups[..] else { return None };
    let are = |length: usize| (1..=length).contains(&first.len()) && middle.iter().all(|group| group.len() == length);
    (last.len() == 3 && !first.starts_with('0') && (are(3) || separator == ',' && are(2))).then(|| groups.concat())
}

/// Replaces typographic and full-width characters.
fn ascii(character: char) -> char {
    match character {
        '\u{2212}' | '\u{2013}' => '-',
        '\u{a0}' | '\u{202f}' | '\u{2009}' => ' ',
        '\u{2019}' => '\'',
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(character) - 0xFEE0).unwrap_or(character),
        _ => character,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mark_has_its_reading() {
        for (text, point, comma) in [
            ("1,234", Some("1234"), Some("1.234")),
            ("0,234", None, Some("0.234")),
            ("(1,234.50)", Some("-1234.50"), None),
            ("1.234,5-", None, Some("-1234.5")),
            ("−1\u{a0}234,5", None, Some("-1234.5")),
            ("12,34,567", Some("1234567"), None),
            ("１２．５", Some("12.5"), None),
            ("1.234e+03", Some("1.234e+03"), None),
            ("+.5", Some(".5"), None),
        ] {
            assert_eq!((read(text, Mark::Point).as_deref(), read(text, Mark::Comma).as_deref()), (point, comma));
        }
        for text in ["", "-", ".", "1,2,3", "--1", "(-1)", "1e", "e1", "1 2", "$5", "5%", "1.2.3", "é,123"] {
            assert_eq!((read(text, Mark::Point), read(text, Mark::Comma)), (None, None), "{text}");
        }
    }

    #[test]
    fn integers_are_exact() {
        for (text, whole) in [("12.0", "12"), ("-1.2e3", "-1200"), ("9007199254740993.0", "9007199254740993")] {
            assert_eq!(integer(text).as_deref(), Ok(whole));
        }
        for text in ["1.5", "1e19", "1e2000000000", "1e-2000000000", "1.23457E+15"] {
            assert!(integer(text).is_err(), "{text}");
        }
    }
}
