//! The field of an error that names the function of PostgreSQL's source which raised it.
//!
//! After a schema change, drivers prepare a statement again by themselves. They recognise the few errors that call for it by this
//! field, since the SQLSTATE is shared with others and the message may be translated.

use crate::{base::sqlstate::SqlState, error::Error};

/// `None` for the errors that no driver tells apart in this way.
pub(super) fn source_routine(error: &Error) -> Option<&'static str> {
    match error.state() {
        SqlState::FEATURE_NOT_SUPPORTED if error.message().starts_with("cached plan must not change") => {
            Some("RevalidateCachedQuery")
        }
        SqlState::DATATYPE_MISMATCH if error.message().contains("but expression is of type") => {
            Some("transformAssignedExpr")
        }
        SqlState::INVALID_SQL_STATEMENT_NAME => Some("FetchPreparedStatement"),
        _ => None,
    }
}
