//! Digests and encodings.

use super::{Call, append, bytea, charged, check_length, hash::hash, integer, text};
use crate::{
    base::{fiber, json_field, sqlstate::SqlState, text::shorten, value::Value},
    error::{Error, Result},
    sql::expr::{
        kinds::{BYTEA, INT4, INT8, NAME, TEXT},
        registry::{Entry, overload, overloaded, scalar},
    },
};
use base64::{Engine, alphabet::STANDARD, engine::GeneralPurpose, engine::general_purpose::PAD};
use sha2::Digest;

pub(crate) static JSON_FIELD: Entry = overloaded(
    "JsonField",
    &[overload(118, "distdb_field", &[TEXT, TEXT], TEXT), overload(119, "distdb_field", &[BYTEA, TEXT], TEXT)],
    |_, arguments| Ok(json_field::field(raw(arguments)?, text(arguments, 1)?).map_or(Value::Null, Value::text)),
);

pub(crate) const ENTRIES: &[Entry] = &[
    overloaded("HashText", &[overload(114, "hashtext", &[TEXT], INT4)], |_, arguments| {
        Ok(Value::Int4(hash(text(arguments, 0)?.as_bytes(), 0) as i32))
    }),
    overloaded("HashTextExtended", &[overload(115, "hashtextextended", &[TEXT, INT8], INT8)], |_, arguments| {
        Ok(Value::Int8(hash(text(arguments, 0)?.as_bytes(), integer(arguments, 1)? as u64) as i64))
    }),
    scalar("hashint4", &[INT4], INT4, hash_integer).overridable(),
    scalar("hashint8", &[INT8], INT4, hash_integer).overridable(),
    overloaded("Md5", &[overload(116, "md5", &[TEXT], TEXT), overload(117, "md5", &[BYTEA], TEXT)], |_, arguments| {
        Ok(Value::text(hexadecimal(&digest::<md5::Md5>(raw(arguments)?))))
    }),
    overloaded("Sha224", &[overload(120, "sha224", &[BYTEA], BYTEA)], |_, arguments| {
        Ok(Value::bytea(digest::<sha2::Sha224>(bytea(arguments, 0)?)))
    }),
    overloaded("Sha256", &[overload(121, "sha256", &[BYTEA], BYTEA)], |_, arguments| {
        Ok(Value::bytea(digest::<sha2::Sha256>(bytea(arguments, 0)?)))
    }),
    overloaded("Sha384", &[overload(122, "sha384", &[BYTEA], BYTEA)], |_, arguments| {
        Ok(Value::bytea(digest::<sha2::Sha384>(bytea(arguments, 0)?)))
    }),
    overloaded("Sha512", &[overload(123, "sha512", &[BYTEA], BYTEA)], |_, arguments| {
        Ok(Value::bytea(digest::<sha2::Sha512>(bytea(arguments, 0)?)))
    }),
    overloaded(
        "ToHex",
        &[overload(124, "to_hex", &[INT4], TEXT), overload(125, "to_hex", &[INT8], TEXT)],
        |_, arguments| {
            Ok(Value::text(match &arguments[0] {
                Value::Int4(number) => format!("{:x}", *number as u32),
                _ => format!("{:x}", integer(arguments, 0)? as u64),
            }))
        },
    ),
    overloaded("Encode", &[overload(126, "encode", &[BYTEA, TEXT], TEXT)], |_, arguments| {
        encode(bytea(arguments, 0)?, text(arguments, 1)?)
    }),
    overloaded("Decode", &[overload(127, "decode", &[TEXT, TEXT], BYTEA)], |_, arguments| {
        decode(text(arguments, 0)?, text(arguments, 1)?)
    }),
    overloaded("ConvertFrom", &[overload(128, "convert_from", &[BYTEA, NAME], TEXT).stable()], |_, arguments| {
        utf8_only(text(arguments, 1)?)?;
        Ok(match std::str::from_utf8(bytea(arguments, 0)?) {
            Ok(text) if !text.contains('\0') => Value::text(text),
            _ => {
                let message = "invalid byte sequence for encoding \"UTF8\"";
                return Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message));
            }
        })
    }),
    overloaded("ConvertTo", &[overload(129, "convert_to", &[TEXT, NAME], BYTEA).stable()], |_, arguments| {
        utf8_only(text(arguments, 1)?)?;
        Ok(Value::bytea(text(arguments, 0)?))
    }),
    overloaded("GetByte", &[overload(130, "get_byte", &[BYTEA, INT4], INT4)], |_, arguments| {
        let (bytes, at) = (bytea(arguments, 0)?, integer(arguments, 1)?);
        Ok(Value::Int4(i32::from(bytes[index(bytes, at)?])))
    }),
    overloaded("SetByte", &[overload(131, "set_byte", &[BYTEA, INT4, INT4], BYTEA)], |_, arguments| {
        let mut bytes = bytea(arguments, 0)?.to_vec();
        let at = index(&bytes, integer(arguments, 1)?)?;
        bytes[at] = integer(arguments, 2)? as u8;
        Ok(Value::bytea(bytes))
    }),
];

/// The halves are folded so that an integer has one hash in every width.
fn hash_integer(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let number = integer(arguments, 0)?;
    let high = (number >> 32) as u32;
    let folded = number as u32 ^ if number < 0 { !high } else { high };
    Ok(Value::Int4(hash(&folded.to_le_bytes(), 0) as i32))
}

fn digest<D: Digest>(bytes: &[u8]) -> sha2::digest::Output<D> {
    let mut state = D::new();
    for chunk in bytes.chunks(16 << 10) {
        fiber::charge(3 * chunk.len());
        state.update(chunk);
    }
    state.finalize()
}

fn raw(arguments: &[Value]) -> Result<&[u8]> {
    match &arguments[0] {
        Value::Bytea(bytes) => Ok(bytes),
        _ => Ok(text(arguments, 0)?.as_bytes()),
    }
}

fn index(bytes: &[u8], at: i64) -> Result<usize> {
    usize::try_from(at).ok().filter(|&at| at < bytes.len()).ok_or_else(|| {
        let message = format!("index {at} out of valid range, 0..{}", bytes.len() as i64 - 1);
        Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
    })
}

fn utf8_only(encoding: &str) -> Result<()> {
    let name: String = encoding.chars().filter(char::is_ascii_alphanumeric).collect();
    match name.to_ascii_lowercase().as_str() {
        "utf8" | "unicode" => Ok(()),
        _ => Err(Error::unsupported(format!("conversion to or from encoding \"{encoding}\""))
            .with_hint("The database's encoding is UTF8.")),
    }
}

/// Lower-case hexadecimal digits.
pub fn hexadecimal(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() * 2);
    for byte in charged(bytes.iter(), 4) {
        for digit in [byte >> 4, byte & 15] {
            out.push(char::from_digit(u32::from(digit), 16).unwrap_or('0'));
        }
    }
    out
}

/// Reads padded base64, as PostgreSQL demands it.
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));
/// PostgreSQL breaks base64 lines after 76 characters, as MIME does.
const LINE_BYTES: usize = 57;

fn encode(bytes: &[u8], format: &str) -> Result<Value> {
    match format.to_ascii_lowercase().as_str() {
        "hex" => check_length(2 * bytes.len()).map(|()| Value::text(hexadecimal(bytes))),
        "base64" => {
            let mut out = String::new();
            for line in charged(bytes.chunks(LINE_BYTES), 100) {
                append(&mut out, &BASE64.encode(line))?;
                // Every full line ends with a newline, also the last one.
                append(&mut out, if line.len() == LINE_BYTES { "\n" } else { "" })?;
            }
            Ok(Value::text(out))
        }
        "escape" => {
            let mut out = String::new();
            for &byte in charged(bytes.iter(), 10) {
                match byte {
                    b'\\' => out.push_str("\\\\"),
                    0 | 0x80.. => {
                        out.push('\\');
                        out.extend([byte >> 6, (byte >> 3) & 7, byte & 7].map(|digit| char::from(b'0' + digit)));
                    }
                    _ => out.push(char::from(byte)),
                }
                check_length(out.len())?;
            }
            Ok(Value::text(out))
        }
        _ => Err(unknown_format(format)),
    }
}

fn decode(text: &str, format: &str) -> Result<Value> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    match format.to_ascii_lowercase().as_str() {
        "hex" => crate::base::text::parse_hexadecimal(text).map(Value::bytea),
        "base64" => {
            let plain: String = charged(text.chars(), 5).filter(|character| !character.is_ascii_whitespace()).collect();
            let foreign = |symbol: &char| !symbol.is_ascii_alphanumeric() && !matches!(symbol, '+' | '/' | '=');
            if let Some(symbol) = plain.chars().find(foreign) {
                return Err(invalid(format!("invalid symbol \"{symbol}\" found while decoding base64 sequence")));
            }
            BASE64.decode(&plain).map(Value::bytea).map_err(|cause| {
                invalid("invalid base64 end sequence".to_owned())
                    .with_hint("Input data is missing padding, is truncated, or is otherwise corrupted.")
                    .with_cause(cause)
            })
        }
        "escape" => unescape(text.as_bytes())
            .map(Value::bytea)
            .ok_or_else(|| Error::new(SqlState::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bytea")),
        _ => Err(unknown_format(format)),
    }
}

fn unescape(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    while let Some((&first, rest)) = text.split_first() {
        if first != b'\\' {
            bytes.push(first);
            text = rest;
        } else if let Some(after) = rest.strip_prefix(b"\\") {
            bytes.push(b'\\');
            text = after;
        } else {
            let digits = rest.get(..3)?;
            let [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7'] = *digits else { return None };
            bytes.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
            text = &rest[3..];
        }
    }
    Some(bytes)
}

fn unknown_format(format: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized encoding: \"{}\"", shorten(format)))
        .with_hint("Encodings are base64, escape and hex.")
}
