//! Qualified names.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use std::fmt;

/// The name of an object in a schema, as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QualifiedName {
    pub database: Option<String>,
    pub schema: Option<String>,
    pub name: String,
}

impl QualifiedName {
    /// A name without a schema.
    pub fn plain(name: impl Into<String>) -> QualifiedName {
        QualifiedName { database: None, schema: None, name: name.into() }
    }

    /// A name of one to three parts.
    pub fn from_parts(mut parts: Vec<String>) -> Result<QualifiedName> {
        if parts.len() > 3 {
            let message = format!("improper qualified name (too many dotted names): {}", parts.join("."));
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        let name = parts.pop().unwrap_or_default();
        Ok(QualifiedName { name, schema: parts.pop(), database: parts.pop() })
    }
}

impl fmt::Display for QualifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.schema.iter().try_for_each(|schema| write!(f, "{schema}."))?;
        f.write_str(&self.name)
    }
}
