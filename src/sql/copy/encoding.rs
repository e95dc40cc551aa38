//! The text formats are parsed as UTF-8 without zero bytes. Data in another encoding is converted at the edge of the stream.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use encoding_rs::{WINDOWS_1252, mem};
use std::borrow::Cow;

const UTF_16_HINT: &str = "The data looks like UTF-16. Convert it first, for example with iconv -f UTF-16 -t UTF-8.";
const OTHER_HINT: &str =
    "If the data is not UTF-8, name its encoding, as in (ENCODING 'WIN1252'), or use distdb import.";
/// Bytes without a character in WIN1252. `encoding_rs` follows the web standard and maps them to control characters.
const UNDEFINED_IN_WIN1252: [u8; 5] = [0x81, 0x8D, 0x8F, 0x90, 0x9D];

/// COPY's ENCODING option. All but UTF-8 have one byte per character, so a stream can be converted in any pieces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    #[default]
    Utf8,
    Latin1,
    Win1252,
}

impl Encoding {
    /// As in PostgreSQL, case and punctuation in the name do not count.
    pub fn named(name: &str) -> Result<Encoding> {
        let plain: String = name.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect();
        match plain.as_str() {
            "utf8" | "unicode" | "sqlascii" => Ok(Encoding::Utf8),
            "latin1" | "iso88591" => Ok(Encoding::Latin1),
            "win1252" | "windows1252" => Ok(Encoding::Win1252),
            _ => Err(Error::unsupported(format_args!("the encoding \"{name}\""))
                .with_hint("COPY takes UTF8, LATIN1 and WIN1252. distdb import and iconv convert from others.")),
        }
    }

    /// Converts to UTF-8 up to the first byte that has no character, and returns the error for that byte.
    pub(super) fn decode(self, bytes: &[u8]) -> (Cow<'_, [u8]>, Option<Error>) {
        let (text, undefined) = match self {
            Encoding::Utf8 => return (bytes.into(), None),
            Encoding::Latin1 => (mem::decode_latin1(bytes), None),
            Encoding::Win1252 => {
                let length = bytes.iter().take_while(|byte| !UNDEFINED_IN_WIN1252.contains(byte)).count();
                (WINDOWS_1252.decode_without_bom_handling(&bytes[..length]).0, bytes.get(length))
            }
        };
        (text.into_owned().into_bytes().into(), undefined.map(|byte| untranslatable(&[*byte], self, Encoding::Utf8)))
    }

    /// Converts the UTF-8 in `out` from `start` on. Fails with 22P05 for a character that this encoding lacks.
    pub fn encode(self, out: &mut Vec<u8>, start: usize) -> Result<()> {
        if self == Encoding::Utf8 || out[start..].is_ascii() {
            return Ok(());
        }
        for character in String::from_utf8_lossy(&out.split_off(start)).chars() {
            let mut buffer = [0; 4];
            let text = &*character.encode_utf8(&mut buffer);
            let byte = match (self, u8::try_from(character)) {
                (Encoding::Latin1, byte) | (_, byte @ Ok(..0x80 | 0xA0..)) => byte.ok(),
                _ => match *WINDOWS_1252.encode(text).0 {
                    [byte] if !UNDEFINED_IN_WIN1252.contains(&byte) => Some(byte),
                    _ => None,
                },
            };
            out.push(byte.ok_or_else(|| untranslatable(text.as_bytes(), Encoding::Utf8, self))?);
        }
        Ok(())
    }

    fn name(self) -> &'static str {
        match self {
            Encoding::Utf8 => "UTF8",
            Encoding::Latin1 => "LATIN1",
            Encoding::Win1252 => "WIN1252",
        }
    }
}

fn untranslatable(bytes: &[u8], from: Encoding, to: Encoding) -> Error {
    let (bytes, from, to) = (hexadecimal(bytes), from.name(), to.name());
    let message =
        format!("character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\"");
    Error::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
        .with_hint("Check the ENCODING option; UTF8 has every character.")
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("0x{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// The bytes as text, or 22021 with the first ones that are wrong.
pub fn checked_text(bytes: &[u8]) -> Result<&str> {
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
    let shown = hexadecimal(&bytes[..length.min(bytes.len())]);
    let message = format!("invalid byte sequence for encoding \"UTF8\": {shown}");
    let is_utf_16 = is_utf_16_mark(bytes) || bytes.first() == Some(&0);
    Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message).with_hint(if is_utf_16 {
        UTF_16_HINT
    } else {
        OTHER_HINT
    })
}
