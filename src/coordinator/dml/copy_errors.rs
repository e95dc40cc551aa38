//! The bad rows of a COPY FROM: how errors name them, and how `ON_ERROR ignore` leaves them out.

use crate::{
    base::sqlstate::SqlState,
    catalog::Table,
    error::{Error, Result},
    sql::utility::CopySkips,
};

/// Values and rows longer than this are cut in the CONTEXT line of an error.
const CONTEXT_BYTES_MAX: usize = 100;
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

pub fn line_of(table: &Table, line: u64) -> String {
    format!("COPY {}, line {line}", table.name)
}

/// Adds the line to an error that a shard has met with one of the rows.
pub fn at_row(table: &Table, error: Error) -> Error {
    match error.row() {
        Some(row) => error.with_context(line_of(table, row)),
        None => error,
    }
}

/// Bytes of the stream as an error shows them.
pub fn shortened(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(2 * CONTEXT_BYTES_MAX)]);
    if text.len() <= CONTEXT_BYTES_MAX {
        return text.into_owned();
    }
    format!("{}...", &text[..text.floor_char_boundary(CONTEXT_BYTES_MAX)])
}
