//! One top-level field of a JSON object, as text: the SQL function `distdb_field`.
//!
//! Index entries are made of its results, so what it returns for a document never changes.

use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// A string field without its quotes and escapes; a number, boolean, array or object as it is written. Of several fields with the
/// name the last counts. `None` for JSON's null, for a string that SQL cannot hold, and if the document is no JSON object with such
/// a field.
pub fn field(document: &[u8], name: &str) -> Option<String> {
    let mut reader = serde_json::Deserializer::from_str(std::str::from_utf8(document).ok()?);
    let written = reader.deserialize_map(FieldVisitor(name)).ok()??.get();
    reader.end().ok()?;
    match written {
        "null" => None,
        _ if written.starts_with('"') => serde_json::from_str::<String>(written).ok().filter(|it| !it.contains('\0')),
        _ => Some(written.to_owned()),
    }
}

/// Skips the other fields without recursion, however deep they are nested.
struct FieldVisitor<'a>(&'a str);

impl<'de> Visitor<'de> for FieldVisitor<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(name) = fields.next_key::<String>()? {
            if name == self.0 {
                found = Some(fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::field;

    #[test]
    fn results_stay_as_index_entries_have_them() {
        let deep = format!(r#"{{"g": {}{}, "f": 1}}"#, "[".repeat(100_000), "]".repeat(100_000));
        for (document, expected) in [
            (r#" {"\u0066": "r\u0065d"} "#, Some("red")),
            (r#"{"f": 1, "f": 1.50e999}"#, Some("1.50e999")),
            (r#"{"f": [1,  {"f": true}]}"#, Some(r#"[1,  {"f": true}]"#)),
            (r#"{"f": "null"}"#, Some("null")),
            (&deep, Some("1")),
            (r#"{"f": null}"#, None),
            (r#"{"f": "\u0000"}"#, None),
            (r#"{"f": "\ud800"}"#, None),
            (r#"{"g": {"f": 1}}"#, None),
            (r#"{"f": 1} x"#, None),
            (r#"{"f": 1"#, None),
            (r#"["f", 1]"#, None),
        ] {
            assert_eq!(field(document.as_bytes(), "f").as_deref(), expected, "{document:.40}");
        }
        assert_eq!(field(b"{\"f\": 1, \"g\": \"\xFF\"}", "f"), None);
    }
}
