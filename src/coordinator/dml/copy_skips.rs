//! The rows that COPY FROM leaves out under `ON_ERROR ignore`.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::utility::CopySkips,
};

/// The rows that `LOG_VERBOSITY verbose` names.
const ROWS_TOLD_MAX: usize = 1000;

pub struct SkippedRows {
    options: Option<CopySkips>,
    count: u64,
    notices: Vec<Error>,
}

fn notice(message: String) -> Error {
    Error::new(SqlState::SUCCESSFUL_COMPLETION, message)
}

impl SkippedRows {
    pub fn new(options: Option<CopySkips>) -> SkippedRows {
        SkippedRows { options, count: 0, notices: Vec::new() }
    }

    /// Counts a row that could not be read, or fails with its error.
    pub fn skip(&mut self, error: Error) -> Result<()> {
        let is_of_value = error.state().as_str().starts_with("22")
            && ![SqlState::BAD_COPY_FILE_FORMAT, SqlState::CHARACTER_NOT_IN_REPERTOIRE].contains(&error.state());
        let Some(options) = self.options.filter(|_| is_of_value) else { return Err(error) };
        let place = error.context().unwrap_or_default();
        if self.count == options.rows_max {
            let message =
                format!("skipped more than REJECT_LIMIT ({}) rows due to data type incompatibility", self.count);
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_context(place.to_owned()));
        }
        self.count += 1;
        if options.tells_rows && self.notices.len() < ROWS_TOLD_MAX {
            self.notices.push(notice(format!("skipping row due to data type incompatibility at {place}")));
        }
        Ok(())
    }

    /// What there is to tell at the end.
    pub fn take_notices(&mut self) -> Vec<Error> {
        if self.count > 0 && self.options.is_some_and(|options| options.tells_count) {
            let rows = if self.count == 1 { "row was" } else { "rows were" };
            self.notices.push(notice(format!("{} {rows} skipped due to data type incompatibility", self.count)));
        }
        std::mem::take(&mut self.notices)
    }
}
