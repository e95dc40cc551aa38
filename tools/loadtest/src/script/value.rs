//! The values and variables of scripts.

use std::{collections::HashMap, fmt, sync::Arc};

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Boolean(bool),
    Integer(i64),
    Double(f64),
    /// From `-D` or `\gset`. It gets a type when an expression uses it.
    Text(Arc<str>),
}

impl Value {
    /// The value as an operand.
    pub fn typed(&self) -> Result<Value, String> {
        let Value::Text(text) = self else { return Ok(self.clone()) };
        let text = text.trim();
        if let Ok(integer) = text.parse() {
            return Ok(Value::Integer(integer));
        }
        match text.to_ascii_lowercase().as_str() {
            "null" => Ok(Value::Null),
            "t" | "true" | "y" | "yes" | "on" => Ok(Value::Boolean(true)),
            "f" | "false" | "n" | "no" | "off" => Ok(Value::Boolean(false)),
            other => other.parse().map(Value::Double).map_err(|_| "text that is not a number or a boolean".into()),
        }
    }

    pub fn integer(&self) -> Result<i64, String> {
        if let Value::Integer(integer) = self {
            return Ok(*integer);
        }
        let rounded = self.double()?.round_ties_even();
        let fits = (i64::MIN as f64..i64::MAX as f64).contains(&rounded);
        if fits { Ok(rounded as i64) } else { Err(format!("{rounded:e} is out of range for an integer")) }
    }

    pub fn double(&self) -> Result<f64, String> {
        match self {
            Value::Integer(integer) => Ok(*integer as f64),
            Value::Double(double) => Ok(*double),
            other => Err(format!("expected a number, found {other}")),
        }
    }

    pub fn boolean(&self) -> Result<bool, String> {
        match self {
            Value::Boolean(boolean) => Ok(*boolean),
            other => Err(format!("expected a boolean, found {other}")),
        }
    }

    /// As a condition: NULL and zero are false.
    pub fn is_true(&self) -> bool {
        !matches!(self, Value::Null | Value::Boolean(false) | Value::Integer(0) | Value::Double(0.0))
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("NULL"),
            Value::Boolean(boolean) => boolean.fmt(f),
            Value::Integer(integer) => integer.fmt(f),
            Value::Double(double) => double.fmt(f),
            Value::Text(text) => text.fmt(f),
        }
    }
}

/// Numbers the variables, so that a running script looks up no names.
pub struct Names(HashMap<String, usize>);

impl Names {
    pub const CLIENT_ID: usize = 0;

    pub fn new() -> Names {
        Names(HashMap::from([("client_id".into(), Names::CLIENT_ID)]))
    }

    pub fn slot(&mut self, name: &str) -> usize {
        let next = self.0.len();
        *self.0.entry(name.into()).or_insert(next)
    }

    pub fn find(&self, name: &str) -> Option<usize> {
        self.0.get(name).copied()
    }

    pub fn variable(&mut self, name: &str) -> Variable {
        Variable { name: name.into(), slot: self.slot(name) }
    }
}

/// A use of a variable.
#[derive(Debug)]
pub struct Variable {
    pub name: String,
    pub slot: usize,
}

/// The values of one client.
#[derive(Clone, Default)]
pub struct Variables(Vec<Option<Value>>);

impl Variables {
    pub fn get(&self, slot: usize) -> Option<&Value> {
        self.0.get(slot)?.as_ref()
    }

    pub fn require(&self, Variable { name, slot }: &Variable) -> Result<&Value, String> {
        self.get(*slot)
            .ok_or_else(|| format!("variable :{name} is not defined: \\set it first, or give -D {name}=VALUE"))
    }

    pub fn set(&mut self, slot: usize, value: Value) {
        self.0.resize(self.0.len().max(slot + 1), None);
        self.0[slot] = Some(value);
    }
}

pub fn is_name_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The name with which `text` begins; empty if there is none.
pub fn leading_name(text: &str) -> &str {
    if text.starts_with(|it: char| it.is_ascii_digit()) {
        return "";
    }
    &text[..text.find(|it| !is_name_character(it)).unwrap_or(text.len())]
}

pub fn is_name(text: &str) -> bool {
    !text.is_empty() && leading_name(text) == text
}
