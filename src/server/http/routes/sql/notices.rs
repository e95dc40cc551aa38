//! The notices and warnings of a request's statements, for its response.

use crate::{
    base::sqlstate::SqlState,
    coordinator::{Notice, Session},
    error::Error,
};
use serde_json::{Value, json};

const JSON_BYTES_MAX: usize = 64 << 10;

/// The first notices of a request, and a warning if there were more.
#[derive(Default)]
pub(super) struct Notices {
    kept: Vec<Value>,
    json_bytes: usize,
    is_dropping: bool,
}

impl Notices {
    /// Empties the session's queue.
    pub fn take_from(&mut self, session: &mut Session) {
        for Notice { severity, error } in session.take_notices() {
            if self.json_bytes < JSON_BYTES_MAX {
                let notice = object(severity, &error);
                self.json_bytes += notice.to_string().len();
                self.kept.push(notice);
            } else if !std::mem::replace(&mut self.is_dropping, true) {
                let warning = Error::new(SqlState::WARNING, "further messages of this request are dropped");
                self.kept.push(object("WARNING", &warning.with_hint("The PostgreSQL port sends all of them.")));
            }
        }
    }

    /// The array for the response; `None` if there were no notices.
    pub fn into_json(self) -> Option<Value> {
        (!self.kept.is_empty()).then_some(Value::Array(self.kept))
    }
}

fn object(severity: &str, notice: &Error) -> Value {
    json!({
        "severity": severity,
        "code": notice.state().as_str(),
        "message": notice.message(),
        "detail": notice.detail(),
        "hint": notice.hint(),
    })
}
