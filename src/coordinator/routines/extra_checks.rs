//! The checks of `plpgsql.extra_errors` and `plpgsql.extra_warnings` that apply while a body runs.

use super::frame::Frame;
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::settings::ExtraCheck,
};

/// Whether either setting asks for a check.
#[inline]
pub fn is_wanted(frame: &Frame<'_>, check: ExtraCheck) -> bool {
    frame.execution.connection.settings.extra_checks().iter().any(|checks| checks.has(check))
}

/// Reports what a wanted check has found, as an error or else as a warning.
pub fn report(frame: &Frame<'_>, check: ExtraCheck, found: Error) -> Result<()> {
    let [errors, _] = frame.execution.connection.settings.extra_checks();
    if errors.has(check) {
        return Err(found);
    }
    super::errors::tell(frame.execution.connection, "WARNING", found);
    Ok(())
}

/// Checks that a row has as many values as it is assigned to.
#[inline]
pub fn compare_widths<'a>(frame: &mut Frame<'a>, are_equal: impl FnOnce(&mut Frame<'a>) -> bool) -> Result<()> {
    if !is_wanted(frame, ExtraCheck::StrictMultiAssignment) || are_equal(frame) {
        return Ok(());
    }
    let message = "number of source and target fields in assignment does not match";
    let found = Error::new(SqlState::DATATYPE_MISMATCH, message)
        .with_hint("Make sure the query returns the exact list of columns.");
    report(frame, ExtraCheck::StrictMultiAssignment, found)
}
