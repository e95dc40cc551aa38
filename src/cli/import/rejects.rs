//! The file of `--rejects`. It has the header and the rows as the input has them, so that it can be corrected and imported.

use super::refusal;
use crate::{Error, Result};
use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

pub struct Rejects {
    file: File,
    has_rows: bool,
}

impl Rejects {
    /// Overwrites nothing: the file could be the input, or the only copy of rows that an earlier import rejected.
    pub fn create(path: &Path) -> Result<Rejects> {
        let file = crate::env::private::options().append(true).create(true).open(path).map_err(unwritable)?;
        if file.metadata().map_err(unwritable)?.len() > 0 {
            let message = format!("--rejects: {} exists already", path.display());
            return Err(refusal(message, "Remove it, or give another name."));
        }
        Ok(Rejects { file, has_rows: false })
    }

    /// Writes without a buffer, so that a full disk stops the import before it commits.
    pub fn add(&mut self, header: &str, row: &str) -> Result<()> {
        let header = if std::mem::replace(&mut self.has_rows, true) { "" } else { header };
        let end = if row.ends_with(['\n', '\r']) { "" } else { "\n" };
        self.file.write_all([header, row, end].concat().as_bytes()).map_err(unwritable)
    }

    /// Empties the file after a rollback, so that the same command can run again.
    pub fn clear(&self) {
        // A pipe or a device cannot be emptied, and need not be.
        let _ = self.file.set_len(0);
    }
}

fn unwritable(cause: io::Error) -> Error {
    Error::io("cannot write the file of --rejects", cause)
}
