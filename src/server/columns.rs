//! The columns of a row as a JSON object, from HTTP clients and drivers.

use crate::{
    base::{limits::TABLE_COLUMNS_MAX, sqlstate::SqlState, text::shorten},
    error::{Error, Result},
};
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use std::{fmt, marker::PhantomData};

/// The members of an object. Unlike a map, it keeps a name that is given twice, and stops at more columns than a table has.
pub(super) fn parse<'a, V: Deserialize<'a>>(json: &'a str) -> Result<Vec<(String, V)>> {
    let mut reader = serde_json::Deserializer::from_str(json);
    let members = reader.deserialize_map(Members(PhantomData));
    members.and_then(|members| reader.end().map(|()| members)).map_err(|cause| {
        let message = format!("the value is not a row: {}", shorten(&cause.to_string()));
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint(r#"Give its columns as a JSON object, such as {"name": "Ann"}."#)
    })
}

struct Members<V>(PhantomData<V>);

impl<'a, V: Deserialize<'a>> Visitor<'a> for Members<V> {
    type Value = Vec<(String, V)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> std::result::Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = map.next_entry()? {
            if members.len() > TABLE_COLUMNS_MAX {
                return Err(de::Error::custom("too many columns"));
            }
            members.push(member);
        }
        Ok(members)
    }
}
