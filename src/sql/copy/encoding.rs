//! The text formats are UTF-8 without zero bytes.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};

const UTF_16_HINT: &str = "The data looks like UTF-16. Convert it first, for example with iconv -f UTF-16 -t UTF-8.";
const OTHER_HINT: &str = "Convert the data to UTF-8 first, for example with iconv -f WINDOWS-1252 -t UTF-8.";

/// The bytes as text, or 22021 with the first ones that are wrong.
pub(crate) fn checked_text(bytes: &[u8]) -> Result<&str> {
    let text = std::str::from_utf8(bytes);
    let valid = text.map_or_else(|error| error.valid_up_to(), str::len);
    match (text, memchr::memchr(0, &bytes[..valid])) {
        (Ok(text), None) => Ok(text),
        (_, zero) => Err(invalid(&bytes[zero.unwrap_or(valid)..])),
    }
}

/// Refuses a stream that begins with a byte order mark of UTF-16, before its line ends are misread.
pub(super) fn check_start(bytes: &[u8]) -> Result<()> {
    if is_utf_16_mark(bytes) { Err(invalid(bytes)) } else { Ok(()) }
}

fn is_utf_16_mark(bytes: &[u8]) -> bool {
    matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..])
}

/// The error for bytes that do not begin with a valid character. It shows as many as the first one promises.
fn invalid(bytes: &[u8]) -> Error {
    let length = match bytes.first().map_or(0, |first| first.leading_ones()) {
        length @ 2..=4 => length as usize,
        _ => 1,
    };
    let shown: Vec<String> = bytes.iter().take(length).map(|byte| format!("0x{byte:02x}")).collect();
    let message = format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
    let is_utf_16 = is_utf_16_mark(bytes) || bytes.first() == Some(&0);
    Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message).with_hint(if is_utf_16 {
        UTF_16_HINT
    } else {
        OTHER_HINT
    })
}
