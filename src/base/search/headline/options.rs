//! The options of `ts_headline`.

use crate::{
    base::{fiber, sqlstate::SqlState, text::shorten},
    error::{Error, Result},
};

#[derive(Clone, Debug)]
pub struct Options {
    pub(super) max_words: i64,
    pub(super) min_words: i64,
    /// A word of so many bytes or fewer does not start or end an excerpt.
    pub(super) short_word: i64,
    pub(super) max_fragments: i64,
    pub(super) highlights_all: bool,
    pub(super) start: String,
    pub(super) stop: String,
    pub(super) delimiter: String,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl Options {
    /// Reads `name=value` pairs, separated by commas or spaces.
    pub fn parse(text: &str) -> Result<Options> {
        let (start, stop, delimiter) = ("<b>".into(), "</b>".into(), " ... ".into());
        let mut options = Options {
            max_words: 35,
            min_words: 15,
            short_word: 3,
            max_fragments: 0,
            highlights_all: false,
            start,
            stop,
            delimiter,
        };
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(is_separator);
            if rest.is_empty() {
                return options.check().map(|()| options);
            }
            let (name, value) = pair(&mut rest).ok_or_else(|| {
                Error::new(SqlState::SYNTAX_ERROR, format!("invalid parameter list format: \"{}\"", shorten(text)))
                    .with_hint("Write name=value pairs with commas between them, and quote values that have spaces.")
            })?;
            fiber::charge(100 + name.len() + value.len());
            options.set(&name, value)?;
        }
    }

    fn set(&mut self, name: &str, value: String) -> Result<()> {
        let number = || {
            value.trim().parse::<i32>().map(i64::from).map_err(|_| {
                let message = format!("invalid input syntax for type integer: \"{}\"", shorten(&value));
                Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            })
        };
        match name.to_ascii_lowercase().as_str() {
            "maxwords" => self.max_words = number()?,
            "minwords" => self.min_words = number()?,
            "shortword" => self.short_word = number()?,
            "maxfragments" => self.max_fragments = number()?,
            "highlightall" => {
                self.highlights_all = "1 on t true y yes".split(' ').any(|it| it.eq_ignore_ascii_case(&value))
            }
            "startsel" => self.start = value,
            "stopsel" => self.stop = value,
            "fragmentdelimiter" => self.delimiter = value,
            _ => {
                return Err(invalid(format!("unrecognized headline parameter: \"{}\"", shorten(name))).with_hint(
                    "Use MaxWords, MinWords, ShortWord, HighlightAll, MaxFragments, StartSel, StopSel or FragmentDelimiter.",
                ));
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<()> {
        Err(invalid(match self {
            Options { highlights_all: true, .. } => return Ok(()),
            _ if self.min_words >= self.max_words => "MinWords must be less than MaxWords",
            Options { min_words: ..=0, .. } => "MinWords must be positive",
            Options { short_word: ..0, .. } => "ShortWord must be >= 0",
            Options { max_fragments: ..0, .. } => "MaxFragments must be >= 0",
            _ => return Ok(()),
        }))
    }
}

fn is_separator(character: char) -> bool {
    character == ',' || character.is_ascii_whitespace()
}

fn pair(rest: &mut &str) -> Option<(String, String)> {
    let name = match rest.starts_with('"') {
        true => quoted(rest, '"')?,
        false => bare(rest, |next| next == '=' || next.is_ascii_whitespace())?,
    };
    *rest = rest.trim_ascii_start().strip_prefix('=')?.trim_ascii_start();
    *rest = rest.strip_prefix('E').filter(|after| after.starts_with('\'')).unwrap_or(rest);
    let value = match rest.chars().next()? {
        '\'' => quoted(rest, '\'')?.replace("\\\\", "\\"),
        '"' => quoted(rest, '"')?,
        _ => bare(rest, is_separator)?,
    };
    Some((name, value))
}

/// At least one character, up to one that `ends` it.
fn bare(rest: &mut &str, ends: impl Fn(char) -> bool) -> Option<String> {
    let first = rest.chars().next()?.len_utf8();
    let (word, after) = rest.split_at(rest[first..].find(ends).map_or(rest.len(), |end| first + end));
    *rest = after;
    Some(word.to_owned())
}

/// A doubled quote stands for itself.
fn quoted(rest: &mut &str, quote: char) -> Option<String> {
    let mut text = String::new();
    while let Some(inside) = rest.strip_prefix(quote) {
        let (part, after) = inside.split_once(quote)?;
        text.push_str(part);
        text.extend(after.starts_with(quote).then_some(quote));
        *rest = after;
    }
    Some(text)
}
