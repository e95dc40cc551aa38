//! Named parameters from the query string and from a JSON object in the body.
//!
//! A handler takes those that it knows, and then calls [`Parameters::finish`] before it changes anything.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};
use std::{collections::BTreeMap, str::FromStr};

/// The parameters that have not been taken yet.
pub(super) struct Parameters {
    query: BTreeMap<String, Vec<u8>>,
    body: Map<String, Value>,
    /// The names that the handler has asked for, for the hint about an unknown one.
    known: Vec<&'static str>,
}

impl Parameters {
    /// Fails with 22023 for a bad query string or a name given twice.
    pub fn new(query_string: &str, body: Map<String, Value>) -> Result<Parameters> {
        let decode = |text: &str| percent_decode(&text.replace('+', " "));
        let mut query = BTreeMap::new();
        for pair in query_string.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = String::from_utf8_lossy(&decode(name)?).into_owned();
            if body.contains_key(&name) || query.contains_key(&name) {
                return Err(invalid(format!("parameter \"{}\" is given twice", shorten(&name)), "Give it once."));
            }
            query.insert(name, decode(value)?);
        }
        Ok(Parameters { query, body, known: Vec::new() })
    }

    /// A string, a number or a boolean, as the bytes of its text. Null counts as absent.
    pub fn bytes(&mut self, name: &'static str) -> Result<Option<Vec<u8>>> {
        // Most requests have no parameters, and then need no list.
        if self.query.is_empty() && self.body.is_empty() {
            return Ok(None);
        }
        self.known.push(name);
        match self.body.remove(name) {
            None => Ok(self.query.remove(name)),
            Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.into_bytes())),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => Ok(Some(value.to_string().into_bytes())),
            Some(Value::Array(_) | Value::Object(_)) => {
                Err(invalid(format!("parameter \"{name}\" must be a single value"), "Give a string or a number."))
            }
        }
    }

    /// The same as text.
    pub fn text(&mut self, name: &'static str) -> Result<Option<String>> {
        let not_text = |_| invalid(format!("parameter \"{name}\" is not UTF-8"), "Percent-encode UTF-8 text.");
        self.bytes(name)?.map(|bytes| String::from_utf8(bytes).map_err(not_text)).transpose()
    }

    pub fn required(&mut self, name: &'static str) -> Result<String> {
        self.text(name)?.ok_or_else(|| missing(name))
    }

    /// A value that `FromStr` reads. `expected` completes the hint "Give …".
    pub fn parsed<T: FromStr>(&mut self, name: &'static str, expected: &str) -> Result<Option<T>> {
        let refuse =
            |text: &str| invalid(format!("{name} cannot be \"{}\"", shorten(text)), format!("Give {expected}."));
        self.text(name)?.map(|text| text.parse().map_err(|_| refuse(&text))).transpose()
    }

    /// A number in a range.
    pub fn within<T>(&mut self, name: &'static str, range: std::ops::RangeInclusive<T>) -> Result<Option<T>>
    where
        T: FromStr + PartialOrd + std::fmt::Display,
    {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        match self.parsed::<T>(name, &expected)? {
            Some(number) if !range.contains(&number) => {
                Err(invalid(format!("{name} cannot be {}", shorten(&number.to_string())), format!("Give {expected}.")))
            }
            number => Ok(number),
        }
    }

    /// A required whole number that is not negative.
    pub fn number(&mut self, name: &'static str) -> Result<usize> {
        self.parsed(name, "a whole number from 0 on")?.ok_or_else(|| missing(name))
    }

    /// A boolean that is false if absent.
    pub fn flag(&mut self, name: &'static str) -> Result<bool> {
        Ok(self.parsed(name, "true or false")?.unwrap_or(false))
    }

    /// Fails if a parameter is left that the route does not take.
    pub fn finish(self) -> Result<()> {
        let Some(name) = self.query.keys().chain(self.body.keys()).next() else { return Ok(()) };
        let hint = match &self.known[..] {
            [] => "/openapi.json lists the parameters of each route.".into(),
            known => format!("This route takes {}.", known.join(", ")),
        };
        Err(invalid(format!("unknown parameter \"{}\"", shorten(name)), hint))
    }
}

/// Fails with 22023 if a `%` is not followed by two hexadecimal digits.
pub(super) fn percent_decode(text: &str) -> Result<Vec<u8>> {
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return Err(invalid(format!("\"{}\" is not valid in a URL", shorten(text)), "Write a % itself as %25."));
    }
    Ok(percent_decode_str(text).collect())
}

/// The text of parameter `name`, or 22021.
pub(super) fn utf8(name: &str, bytes: Vec<u8>) -> Result<String> {
    String::from_utf8(bytes).map_err(|_| {
        Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, format!("{name} is not UTF-8"))
            .with_hint("Percent-encode UTF-8 text.")
    })
}

pub(super) fn missing(name: &str) -> Error {
    invalid(format!("parameter \"{name}\" is missing"), "Give it in the query string or in the JSON body.")
}

/// The error for a bad parameter: 22023.
pub(super) fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}

/// A client's text, cut to a length that fits into a message.
pub(super) fn shorten(text: &str) -> String {
    const CHARACTERS_MAX: usize = 200;
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_string(),
    }
}
