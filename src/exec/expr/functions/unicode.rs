//! Unicode normalisation, case folding and escapes, and `string_to_table`.

use super::{Call, append, arrays, rows_of, strings::case_rules, text};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::expr::{
        kinds::{BOOL, TEXT},
        registry::{Entry, Rows, internal, scalar, set_of},
    },
};
use unicode_normalization::UnicodeNormalization;

/// `casefold` where it is not `lower`. Needs the feature `corrected_results`.
pub const CASE_FOLD: &str = "case_fold";

pub(crate) const ENTRIES: &[Entry] = &[
    internal(CASE_FOLD, |call, it| Ok(Value::text(case_rules(call.types, call.result).folded(text(it, 0)?)))),
    scalar("normalize", &[TEXT, TEXT], TEXT, |_, arguments| normalized(arguments).map(Value::text)).optional(1),
    scalar("is_normalized", &[TEXT, TEXT], BOOL, |_, it| Ok(Value::Bool(normalized(it)? == text(it, 0)?))).optional(1),
    scalar("unistr", &[TEXT], TEXT, unescape),
    set_of("string_to_table", &[TEXT, TEXT, TEXT], TEXT, string_to_table).optional(1).nullable(),
];

fn normalized(arguments: &[Value]) -> Result<String> {
    let (source, form) = (text(arguments, 0)?, arguments.get(1).and_then(Value::as_text).unwrap_or("NFC"));
    let characters: Box<dyn Iterator<Item = char>> = match form.to_ascii_uppercase().as_str() {
        "NFC" => Box::new(source.nfc()),
        "NFD" => Box::new(source.nfd()),
        "NFKC" => Box::new(source.nfkc()),
        "NFKD" => Box::new(source.nfkd()),
        _ => return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid normalization form: {form}"))),
    };
    let mut out = String::new();
    for character in characters {
        append(&mut out, character.encode_utf8(&mut [0; 4]))?;
    }
    Ok(out)
}

fn unescape(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let malformed = || {
        Error::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape")
            .with_hint("Unicode escapes must be \\XXXX, \\+XXXXXX, \\uXXXX, or \\UXXXXXXXX.")
    };
    // UTF-16, so that two escapes may form a surrogate pair.
    let (mut units, mut rest) = (Vec::new(), text(arguments, 0)?);
    while let Some((plain, escape)) = rest.split_once('\\') {
        units.extend(plain.encode_utf16());
        let (skipped, length) = match escape.as_bytes().first() {
            Some(b'\\') => (1, 0),
            Some(b'+') => (1, 6),
            Some(b'u') => (1, 4),
            Some(b'U') => (1, 8),
            _ => (0, 4),
        };
        let digits = escape.get(skipped..skipped + length).filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let code = u32::from_str_radix(digits.ok_or_else(malformed)?, 16).unwrap_or('\\' as u32);
        match (code, char::from_u32(code)) {
            (1.., Some(character)) => units.extend_from_slice(character.encode_utf16(&mut [0; 2])),
            (0xd800..0xe000, _) => units.push(code as u16),
            _ => {
                return Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("invalid Unicode code point: {code:04X}"),
                ));
            }
        }
        rest = &escape[skipped + length..];
    }
    units.extend(rest.encode_utf16());
    String::from_utf16(&units)
        .map(Value::text)
        .map_err(|_| Error::new(SqlState::SYNTAX_ERROR, "invalid Unicode surrogate pair"))
}

fn string_to_table(_: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    arrays::string_to_array(arguments).map(|array| rows_of(arrays::elements(array)))
}
