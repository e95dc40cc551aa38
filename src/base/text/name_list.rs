//! Lists of identifiers in the values of settings and options.

use super::cut_to_bytes;
use crate::base::limits::IDENTIFIER_BYTES_MAX;

/// The names in a value of `search_path`, folded unless they are quoted; `None` if it is not a list.
pub fn schema_names(list: &str) -> Option<Vec<String>> {
    let (mut found, mut rest) = (Vec::new(), list.trim_ascii());
    while !rest.is_empty() {
        let mut name = String::new();
        if rest.starts_with('"') {
            while let Some(inside) = rest.strip_prefix('"') {
                let (part, after) = inside.split_once('"')?;
                name.push_str(part);
                name.extend(after.starts_with('"').then_some('"'));
                rest = after;
            }
        } else {
            let end = rest.find(|c: char| c == ',' || c.is_ascii_whitespace()).unwrap_or(rest.len());
            let (bare, after) = rest.split_at_checked(end).filter(|(bare, _)| !bare.is_empty())?;
            (name, rest) = (bare.to_ascii_lowercase(), after);
        }
        found.push(cut_to_bytes(&name, IDENTIFIER_BYTES_MAX).to_owned());
        if !rest.is_empty() {
            rest = rest.trim_ascii_start().strip_prefix(',').filter(|more| !more.is_empty())?.trim_ascii_start();
        }
    }
    Some(found)
}
