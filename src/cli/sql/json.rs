//! Result rows as JSON objects. Numbers keep all their digits.

use super::output::NUMBER_OIDS;
use crate::cli::{
    pg::{Column, Row},
    table::is_unprintable,
};
use serde_json::Value;
use std::collections::BTreeSet;

const BOOLEAN_OID: u32 = 16;
/// `json` and `jsonb`.
const JSON_OIDS: [u32; 2] = [114, 3802];

/// Numbers the repetitions of a name, because a reader would keep only one of the values.
pub fn rename_duplicates(columns: &mut [Column]) {
    let mut taken: BTreeSet<String> = columns.iter().map(|column| column.name.clone()).collect();
    let mut seen = BTreeSet::new();
    for column in columns.iter_mut().filter(|column| !seen.insert(column.name.clone())) {
        let free = (2_u32..).map(|number| format!("{}_{number}", column.name)).find(|name| taken.insert(name.clone()));
        column.name = free.unwrap_or_default();
    }
}

/// One line, which is safe to print.
pub fn object(columns: &[Column], row: &Row) -> String {
    let members = columns.iter().zip(row).map(|(column, text)| {
        let is_number = |text: &str| NUMBER_OIDS.contains(&column.type_oid) && text.ends_with(char::is_numeric);
        let value: String = match text.as_deref() {
            None => "null".into(),
            Some(text) if column.type_oid == BOOLEAN_OID => (text == "t").to_string(),
            Some(text) if JSON_OIDS.contains(&column.type_oid) => text.replace(['\n', '\r', '\t'], " "),
            Some(text) if is_number(text) => text.into(),
            Some(text) => Value::from(text).to_string(),
        };
        format!("{}:{value}", Value::from(column.name.as_str()))
    });
    let mut line = String::from("{");
    for character in members.collect::<Vec<_>>().join(",").chars() {
        match is_unprintable(character) {
            true => line.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => line.push(character),
        }
    }
    line + "}"
}
