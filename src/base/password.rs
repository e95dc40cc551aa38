//! A password in settings, which no `Debug` output shows.

use std::{fmt, sync::Arc};

/// A password in clear text. Make one with `"text".into()`.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Arc<str>);

impl Password {
    /// The text. It must not reach a log or an error.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Password {
    fn from(text: &str) -> Password {
        Password(text.into())
    }
}

impl From<String> for Password {
    fn from(text: String) -> Password {
        Password(text.into())
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(hidden)")
    }
}
