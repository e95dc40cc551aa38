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
use std::{collections::BTreeMap, fmt};

/// As in PostgreSQL.
const ARRAY_DIMENSIONS_MAX: usize = 6;

/// The keys of all objects of a file, each with the position of its field.
#[derive(Default)]
pub struct Keys(BTreeMap<String, usize>);

impl Keys {
    /// Reads the whole file, because a key may first appear in its last line. With `is_lenient` it passes over what is
    /// not an object.
    pub fn collect(source: &Source, is_array: bool, is_lenient: bool) -> Result<Keys> {
        let (mut lines, mut text, mut keys) = (source.lines("reading the keys"), String::new(), BTreeMap::new());
        let mut objects = Objects::new(is_array);
        while let Some(place) = objects.next(&mut lines, &mut text)? {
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
            let syntax = match value.get() {
                "null" => Syntax::JsonNull,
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

fn members(line: &str) -> Result<Vec<(String, &RawValue)>> {
    let mut input = Deserializer::from_str(line.trim_end());
    let members = input.deserialize_map(Members).and_then(|members| input.end().map(|()| members));
    members.map_err(|cause| malformed(&cause))
}

fn malformed(cause: &serde_json::Error) -> crate::Error {
    let message = format!("invalid JSON: {}", cause.to_string().replace(" at line 1 column ", " at byte "));
    refusal(message, "Each line must be one object; `jq -c .` joins lines. --skip-lines and --rejects leave lines out.")
}

/// Collects an object's members in their order.
struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> std::result::Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = object.next_entry()? {
            members.push(member);
            if members.len() > TABLE_COLUMNS_MAX {
                return Err(de::Error::custom("more keys than a table may have columns"));
            }
        }
        Ok(members)
    }
}

/// A JSON array in PostgreSQL's syntax for arrays. `None` if it is not one, or nested too deeply.
pub fn array_literal(json: &str, depth: usize) -> Option<String> {
    let elements: Vec<&RawValue> = serde_json::from_str(json).ok().filter(|_| depth < ARRAY_DIMENSIONS_MAX)?;
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let elements = elements.iter().map(|element| match element.get() {
        "null" => Some("NULL".into()),
        text if text.starts_with('[') => array_literal(text, depth + 1),
        text if text.starts_with('"') => Some(quoted(&serde_json::from_str::<String>(text).ok()?)),
        text => Some(quoted(text)),
    });
    Some(format!("{{{}}}", elements.collect::<Option<Vec<String>>>()?.join(",")))
}
