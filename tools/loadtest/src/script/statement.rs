//! The SQL of a script: where a statement ends, and where its variables are.

use super::value::{Names, Variable, Variables, is_name_character, leading_name};
use std::fmt::Write;

pub struct Statement {
    text: String,
    pub references: Vec<Reference>,
    /// The text with `$1`, `$2` and so on for the variables outside quotes.
    pub parameterized: String,
    /// The words outside quotes and comments, in lower case.
    words: Vec<String>,
    pub capture: Option<Capture>,
}

/// A `:name` in the text.
pub struct Reference {
    pub variable: Variable,
    offset: usize,
    /// Inside quotes, a name that is no variable is ordinary text.
    pub is_quoted: bool,
    /// Inside quotes or at the end of a word, where no parameter can stand.
    pub is_embedded: bool,
}

/// `\gset` or `\aset`.
pub struct Capture {
    pub prefix: String,
    pub needs_one_row: bool,
}

impl Statement {
    /// Reads up to a semicolon, a backslash or the end. Also returns the rest.
    pub fn parse<'a>(source: &'a str, names: &mut Names) -> Result<(Statement, &'a str), String> {
        let (mut references, mut words, mut parameterized) = (Vec::new(), Vec::new(), String::new());
        let (mut offset, mut depth, mut parameters) = (0, 0usize, 0);
        while let Some(first) = source[offset..].chars().next() {
            let rest = &source[offset..];
            let mut length = first.len_utf8();
            if first == '\\' || (first == ';' && depth == 0) {
                break;
            } else if let Some(comment) = comment_length(rest)? {
                length = comment;
            } else if let Some(quoted) = quoted_length(rest)? {
                length = quoted;
                let colons = rest[..length].match_indices(':');
                references.extend(colons.filter_map(|(at, _)| reference(source, offset + at, true, names)));
            } else if let Some(found) = reference(source, offset, false, names) {
                parameters += 1;
                let _ = write!(parameterized, "${parameters}");
                offset += 1 + found.variable.name.len();
                references.push(found);
                continue;
            } else if is_name_character(first) {
                length = rest.find(|it| !is_name_character(it) && it != '$').unwrap_or(rest.len());
                words.push(rest[..length].to_ascii_lowercase());
            } else if (first.is_whitespace() && !first.is_ascii()) || "‘’“”\u{200b}\u{feff}".contains(first) {
                return Err(format!("the statement contains U+{:04X}: use plain spaces and quotes", u32::from(first)));
            }
            depth = (depth + usize::from(first == '(')).saturating_sub(usize::from(first == ')'));
            parameterized.push_str(&rest[..length]);
            offset += length;
        }
        if parameters > i16::MAX as usize {
            return Err(format!("a statement has at most {} variables", i16::MAX));
        }
        let statement = Statement { text: source[..offset].into(), references, parameterized, words, capture: None };
        if statement.begins_with(&["copy"]) && statement.has_word(&["stdin", "stdout"]) {
            return Err("COPY from or to the client is not supported: use INSERT or SELECT".into());
        }
        Ok((statement, &source[offset..]))
    }

    pub fn begins_with(&self, words: &[&str]) -> bool {
        self.words.first().is_some_and(|first| words.contains(&first.as_str()))
    }

    pub fn has_word(&self, words: &[&str]) -> bool {
        self.words.iter().any(|word| words.contains(&word.as_str()))
    }

    pub fn parameters(&self) -> impl Iterator<Item = &Variable> {
        self.references.iter().filter(|it| !it.is_quoted).map(|it| &it.variable)
    }

    /// The text with the values pasted in, for the simple protocol.
    pub fn substituted(&self, variables: &Variables) -> Result<String, String> {
        let (mut text, mut done) = (String::new(), 0);
        for Reference { variable, offset, is_quoted, .. } in &self.references {
            if *is_quoted && variables.get(variable.slot).is_none() {
                continue;
            }
            let (before, value) = (&self.text[done..*offset], variables.require(variable)?.to_string());
            // Otherwise `a-:n` with a negative value would begin a comment.
            let gap = if !is_quoted && before.ends_with('-') && value.starts_with('-') { " " } else { "" };
            text.extend([before, gap, &value]);
            done = offset + 1 + variable.name.len();
        }
        Ok(text + &self.text[done..])
    }
}

fn reference(source: &str, offset: usize, is_quoted: bool, names: &mut Names) -> Option<Reference> {
    let (before, name) = (&source[..offset], leading_name(source[offset..].strip_prefix(':')?));
    let is_embedded = is_quoted || before.ends_with(is_name_character);
    (!name.is_empty() && !before.ends_with(':')).then(|| Reference {
        variable: names.variable(name),
        offset,
        is_quoted,
        is_embedded,
    })
}

/// The length of the comment with which `text` begins.
pub fn comment_length(text: &str) -> Result<Option<usize>, String> {
    if !text.starts_with("/*") {
        return Ok(text.starts_with("--").then(|| text.find('\n').unwrap_or(text.len())));
    }
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        (at, depth) = match text.as_bytes().get(at..at + 2).ok_or("a /* comment is not closed")? {
            b"/*" => (at + 2, depth + 1),
            b"*/" => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    Ok(Some(at))
}

/// The length of the string or quoted identifier with which `text` begins.
fn quoted_length(text: &str) -> Result<Option<usize>, String> {
    let bytes = text.as_bytes();
    let (quote, mut at, has_escapes) = match bytes {
        [b'e' | b'E', b'\'', ..] => (b'\'', 2, true),
        [quote @ (b'\'' | b'"'), ..] => (*quote, 1, false),
        [b'$', ..] => {
            let tag = text.get(..leading_name(&text[1..]).len() + 2).filter(|tag| tag.ends_with('$'));
            let Some(tag) = tag else { return Ok(None) };
            let body = text[tag.len()..].find(tag).ok_or_else(|| format!("the quote {tag} is not closed"))?;
            return Ok(Some(body + 2 * tag.len()));
        }
        _ => return Ok(None),
    };
    while let Some(&byte) = bytes.get(at) {
        if byte == quote && bytes.get(at + 1) != Some(&quote) {
            return Ok(Some(at + 1));
        }
        at += if byte == quote || (has_escapes && byte == b'\\') { 2 } else { 1 };
    }
    Err(format!("the quote {} is not closed", char::from(quote)))
}
