//! The name of a zone: a set of nodes that may fail together.

use serde::{Deserialize, Serialize};
use std::fmt;

const BYTES_MAX: usize = 31;

/// A valid zone name. It is held inline and padded with zeros, so that the replication options that contain one stay `Copy`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Zone([u8; BYTES_MAX]);

impl Zone {
    /// The hint for a name that [`Zone::parse`] refuses.
    pub const HINT: &'static str = "A zone name has 1 to 31 letters, digits, '-', '_' or '.', such as eu-west-1a.";

    /// Reads a name. Case is folded: two spellings of one zone would seem to fail independently.
    pub fn parse(name: &str) -> Option<Zone> {
        let mut bytes = [0; BYTES_MAX];
        bytes.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        bytes.make_ascii_lowercase();
        let is_valid = !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
        is_valid.then_some(Zone(bytes))
    }

    /// The name, in lower case.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }
}

impl TryFrom<String> for Zone {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Zone, &'static str> {
        Zone::parse(&name).ok_or("a zone name is not valid")
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> String {
        zone.as_str().to_owned()
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}

impl fmt::Debug for Zone {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_folded_and_stored_as_text() {
        for name in ["", "a b", "a\0", "a'", "é", &"x".repeat(BYTES_MAX + 1)] {
            assert_eq!(Zone::parse(name), None, "{name:?}");
        }
        assert_eq!(Zone::parse(&"x".repeat(BYTES_MAX)).unwrap().as_str().len(), BYTES_MAX);
        assert_eq!(serde_json::to_string(&Zone::parse("EU-1.a")).unwrap(), "\"eu-1.a\"");
        serde_json::from_str::<Zone>("\"a b\"").unwrap_err();
    }
}
