//! The parameters of an API request, which may stand in the query string or in a JSON object in the body.

use super::routes::shorten;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

/// Parameters that have not been read yet.
pub(super) struct Parameters(Map<String, Value>);

impl Parameters {
    /// Fails with 08P01 for a body that is no JSON object, and with 22023 for a bad query string or a name given twice.
    pub fn parse(query: &str, body: &[u8]) -> Result<Parameters> {
        let mut all = match body.trim_ascii() {
            [] => Map::new(),
            json => serde_json::from_slice(json).map_err(|cause| {
                let error = Error::new(SqlState::PROTOCOL_VIOLATION, "the body is not a JSON object");
                error.with_detail(shorten(&cause.to_string())).with_hint(r#"Send for example {"table": "orders"}."#)
            })?,
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name)?;
            if all.insert(name.clone(), decode(value)?.into()).is_some() {
                return Err(invalid(format!("parameter \"{}\" is given twice", shorten(&name)), "Give it once."));
            }
        }
        Ok(Parameters(all))
    }

    /// A string, a number or a boolean, as text. Null counts as absent.
    pub fn text(&mut self, name: &str) -> Result<Option<String>> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => Ok(Some(value.to_string())),
            Some(Value::Array(_) | Value::Object(_)) => {
                Err(invalid(format!("parameter \"{name}\" must be a single value"), "Give a string or a number."))
            }
        }
    }

    pub fn required(&mut self, name: &str) -> Result<String> {
        let hint = "Give it in the query string or in the JSON body.";
        self.text(name)?.ok_or_else(|| invalid(format!("parameter \"{name}\" is missing"), hint))
    }

    /// A required whole number that is not negative.
    pub fn number(&mut self, name: &str) -> Result<usize> {
        let text = self.required(name)?;
        text.parse()
            .map_err(|_| invalid(format!("{name} cannot be \"{}\"", shorten(&text)), "Give a whole number from 0 on."))
    }

    /// A boolean that is false if absent.
    pub fn flag(&mut self, name: &str) -> Result<bool> {
        match self.text(name)?.as_deref() {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(invalid(format!("{name} cannot be \"{}\"", shorten(other)), "Give true or false.")),
        }
    }

    /// Fails if a parameter is left that the route does not take.
    pub fn finish(self, known: &str) -> Result<()> {
        match self.0.keys().next() {
            Some(name) => {
                Err(invalid(format!("unknown parameter \"{}\"", shorten(name)), format!("This route takes {known}.")))
            }
            None => Ok(()),
        }
    }
}

fn decode(text: &str) -> Result<String> {
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    let spaced = text.replace('+', " ");
    let decoded = percent_decode_str(&spaced).decode_utf8().ok().filter(|_| text.split('%').skip(1).all(is_escape));
    let hint = "Percent-encode UTF-8 text; a % itself is %25.";
    decoded
        .map(String::from)
        .ok_or_else(|| invalid(format!("\"{}\" is not valid in a query string", shorten(text)), hint))
}

pub(super) fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}
