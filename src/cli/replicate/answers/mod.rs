//! Finds what would give the application other answers in the target, although its definitions and rows arrive.

pub mod generated;
pub mod locale;
pub mod settings;
pub mod stemming;

/// The names of the functions that a piece of SQL calls, in lower case and without their schemas.
fn calls(sql: &str) -> impl Iterator<Item = String> {
    let name = |before: &str| {
        let mut words = before.trim_end_matches([' ', '"']).rsplit(|it: char| !it.is_alphanumeric() && it != '_');
        words.next().unwrap_or_default().to_lowercase()
    };
    sql.split_inclusive('(').filter_map(|part| part.strip_suffix('(')).map(name).filter(|name| !name.is_empty())
}
