//! Reads JSON objects as records. Values keep their source text, so no digit of a number is lost.

use super::{
    at_line,
    objects::Objects,
    record::{Place, Record, Syntax},
    refusal, shown,
    source::Source,
};
use crate::{Result, base::limits::TABLE_COLUMNS_MAX};
use serde::de::{self, Deserializer as _, MapAccess, Visitor};
use serde_json::{Deserializer, value::RawValue};
use std::{borrow::Cow, collections::BTreeMap, fmt};

/// As in PostgreSQL.
const ARRAY_DIMENSIONS_MAX: usize = 6;

/// What Python writes for numbers that JSON lacks.
const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// The keys of all objects of a file, each with the position of its field.
#[derive(Default)]
pub struct Keys(BTreeMap<String, usize>);

impl Keys {
    /// Reads the whole file, because a key may first appear in its last line. With `is_lenient` it passes over what is
    /// not an object.
    pub fn collect(source: &Source, is_array: bool, is_lenient: bool) -> Result<Keys> {
        let (mut lines, mut text, mut keys) = (source.lines("reading the keys"), String::new(), BTreeMap::new());
        let mut objects = Objects::default();
        while let Some(place) = objects.next(is_array, &mut lines, &mut text)? {
            let members = match members(&text) {
                Err(_) if is_lenient => continue,
                members => members.map_err(|error| place.locate(&error, None))?,
            };
            for (key, _) in members {
                let position = keys.len();
                keys.entry(key).or_insert(position);
            }
            if keys.len() > TABLE_COLUMNS_MAX {
                let message = format!("the file has more than {TABLE_COLUMNS_MAX} different keys");
                return Err(at_line(lines.number, message, "Move the keys that vary into a nested object."));
            }
        }
        Ok(Keys(keys))
    }

    /// The keys in the order of their first appearance.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = self.0.iter().collect();
        names.sort_by_key(|(_, position)| **position);
        names.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Reads the text of one object.
    pub fn read(&self, text: &str, place: Place, record: &mut Record) {
        record.start(place.line);
        record.element = place.element;
        record.fault = self.read_fields(text, record).err();
    }

    fn read_fields(&self, text: &str, record: &mut Record) -> Result<()> {
        record.fields.resize(self.0.len(), (0..0, Syntax::Missing));
        let mut is_seen = vec![false; self.0.len()];
        for (key, value) in members(text)? {
            let position = self.0.get(&key).filter(|position| !std::mem::replace(&mut is_seen[**position], true));
            let twice = || refusal(format!("the key {} appears twice", shown(&key)), "Remove one of them.");
            let (position, start) = (*position.ok_or_else(twice)?, record.text.len());
            let syntax = match value {
                "null" => Syntax::Null,
                text if text.starts_with('"') => {
                    let string: String = serde_json::from_str(text).map_err(|cause| malformed(&cause))?;
                    record.text.push_str(&string);
                    Syntax::JsonString
                }
                text => {
                    record.text.push_str(text);
                    Syntax::JsonValue
                }
            };
            record.fields[position] = (start..record.text.len(), syntax);
        }
        Ok(())
    }
}

/// The keys of an object, each with the source text of its value.
fn members(line: &str) -> Result<Vec<(String, &str)>> {
    let masked = mask_non_finite(line.trim_end());
    let mut input = Deserializer::from_str(&masked);
    let members = input.deserialize_map(Members).and_then(|members| input.end().map(|()| members));
    let members = members.map_err(|cause| malformed(&cause))?;
    Ok(members.into_iter().map(|(key, value)| (key, unmasked(value, &masked, line))).collect())
}

/// Replaces each of [`NON_FINITE`] outside strings with an empty array of the same length, which is valid just where a value is.
fn mask_non_finite(json: &str) -> Cow<'_, str> {
    let mut masked = Cow::Borrowed(json);
    if !NON_FINITE.iter().any(|word| json.contains(word)) {
        return masked;
    }
    let (bytes, mut at, mut is_string) = (json.as_bytes(), 0, false);
    while let Some(byte) = bytes.get(at) {
        if let Some(word) = NON_FINITE.iter().find(|word| !is_string && bytes[at..].starts_with(word.as_bytes())) {
            masked.to_mut().replace_range(at..at + word.len(), &format!("[{}]", " ".repeat(word.len() - 2)));
            at += word.len();
        } else {
            is_string ^= *byte == b'"';
            at += 1 + usize::from(*byte == b'\\');
        }
    }
    masked
}

/// The text of `json` in the place of a slice of its masked copy.
fn unmasked<'j>(slice: &str, masked: &str, json: &'j str) -> &'j str {
    &json[slice.as_ptr().addr() - masked.as_ptr().addr()..][..slice.len()]
}

fn malformed(cause: &serde_json::Error) -> crate::Error {
    let message = format!("invalid JSON: {}", cause.to_string().replace(" at line 1 column ", " at byte "));
    let advice = match cause.is_eof() {
        true => "Each line must be one object; `jq -c .` joins lines.",
        false => "Each line must be one object, without comments, code fences or trailing commas.",
    };
    refusal(message, format!("{advice} --skip-lines and --rejects leave lines out. See also --format."))
}

/// Collects an object's members in their order.
struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(String, &'a str)>;

    fn expecting(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> std::result::Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = object.next_entry::<String, &'a RawValue>()? {
            members.push((key, value.get()));
            if members.len() > TABLE_COLUMNS_MAX {
                return Err(de::Error::custom("more keys than a table may have columns"));
            }
        }
        Ok(members)
    }
}

/// A JSON array in PostgreSQL's syntax for arrays. `None` if it is not one, or nested too deeply.
pub fn array_literal(json: &str, depth: usize) -> Option<String> {
    let masked = mask_non_finite(json);
    let elements: Vec<&RawValue> = serde_json::from_str(&masked).ok().filter(|_| depth < ARRAY_DIMENSIONS_MAX)?;
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let elements = elements.iter().map(|element| match unmasked(element.get(), &masked, json) {
        "null" => Some("NULL".into()),
        text if text.starts_with('[') => array_literal(text, depth + 1),
        text if text.starts_with('"') => Some(quoted(&serde_json::from_str::<String>(text).ok()?)),
        text => Some(quoted(text)),
    });
    Some(format!("{{{}}}", elements.collect::<Option<Vec<String>>>()?.join(",")))
}
