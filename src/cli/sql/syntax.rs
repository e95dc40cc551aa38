//! `\h`: the usual forms of SQL statements.

use super::command::invalid;
use crate::{Result, cli::table};

/// Paragraphs that each start with `NAME, NAME: purpose`.
const TOPICS: &str = include_str!("syntax.txt");

fn names(topic: &str) -> impl Iterator<Item = &str> {
    topic.split(':').next().unwrap_or_default().split(", ")
}

/// The topics that start with these words, or with the first few of them. Without words, the list of topics.
pub fn help(words: &str) -> Result<String> {
    let (topics, words) = (TOPICS.trim_end().split("\n\n"), words.to_uppercase());
    let words: Vec<&str> = words.split_whitespace().collect();
    if words.is_empty() {
        let mut all: Vec<String> = topics.flat_map(names).map(String::from).collect();
        all.sort();
        let rows: Vec<Vec<String>> = all.chunks(3).map(<[String]>::to_vec).collect();
        return Ok(table::render(&rows, false) + "\n\\h STATEMENT shows its syntax, and \\? the backslash commands.");
    }
    for count in (1..=words.len()).rev() {
        let start = words[..count].join(" ");
        let is_match = |name: &str| name == start || count == words.len() && name.starts_with(start.as_str());
        let found: Vec<&str> = topics.clone().filter(|topic| names(topic).any(is_match)).collect();
        if !found.is_empty() {
            return Ok(found.join("\n\n") + "\n");
        }
    }
    Err(invalid(&format!("there is no help for {}", words.join(" "))).with_hint("\\h lists the statements."))
}
