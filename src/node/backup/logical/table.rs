//! `distdb restore --table`: sends one table of a backup to a cluster or node that is in use.

use super::{
    NodeCopy, Post, Saved, Source, invalid_response, is_logical,
    restore::{discard_after, path_of, post_step, send_rows},
    retry,
};
use crate::{
    base::{ids::StorageId, sqlstate::SqlState},
    coordinator::{RestoreStep, TableChoice, TableRestore},
    error::{Error, Result},
    node::Watch,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::{collections::BTreeSet, path::Path};

/// Restores one table of either kind of backup, and counts its rows. It appears whole or not at all.
pub fn restore_table(folder: &Path, choice: &TableChoice, post: Post<'_>, watch: Watch) -> Result<(TableRestore, u64)> {
    match is_logical(folder) {
        true => restore_table_from(&Saved::in_folder(folder)?, choice, post, watch),
        false => restore_table_from(&NodeCopy::start(folder, watch)?, choice, post, Box::new(|_| Ok(()))),
    }
}

/// The same from any source.
pub fn restore_table_from(
    source: &dyn Source,
    choice: &TableChoice,
    post: Post<'_>,
    watch: Watch,
) -> Result<(TableRestore, u64)> {
    let (steps, catalog) = (Steps::new(post, source, "only", choice), source.catalog()?);
    let target = |step: RestoreStep, rows: &[u8]| steps.send(step, rows);
    let TableRestore { restore, table, notes, .. } =
        steps.take(RestoreStep::Begin { timestamp: source.timestamp() }, &catalog)?;
    let fill_and_publish = || -> Result<(TableRestore, u64)> {
        if source.parts().iter().all(|(part, _)| part.table != table) {
            return Err(not_saved(&choice.name));
        }
        let tables = BTreeSet::from([table]);
        let rows = send_rows(source, &tables, None, restore, &target, watch)?.rows;
        let catalog = source.corrected_catalog(&tables)?.unwrap_or(catalog);
        Ok((steps.take(RestoreStep::Finish { restore }, &catalog)?, rows))
    };
    let (mut done, rows) = fill_and_publish().map_err(|error| discard_after(error, restore, &target))?;
    done.notes = done.notes.or(notes);
    Ok((done, rows))
}

/// The requests of a restore of one table or database.
pub(super) struct Steps<'p> {
    post: Post<'p>,
    format: u32,
    names: String,
}

impl<'p> Steps<'p> {
    /// `kind` is the parameter that names the choice.
    pub fn new(post: Post<'p>, source: &dyn Source, kind: &str, choice: &TableChoice) -> Steps<'p> {
        let parameter = |name: &str, value: &str| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        let mut names = parameter(kind, &choice.name);
        names.extend(choice.new_name.as_deref().map(|name| parameter("as", name)));
        Steps { post, format: source.format(), names }
    }

    /// The same with one more parameter.
    pub fn with(&self, name: &str, number: u32) -> Steps<'p> {
        Steps { names: format!("{}&{name}={number}", self.names), ..*self }
    }

    /// The first or the last step.
    pub fn take<T: DeserializeOwned>(&self, step: RestoreStep, catalog: &[u8]) -> Result<T> {
        let path = format!("{}{}", path_of(step), self.names);
        serde_json::from_value(retry(|| post_step(self.post, self.format, &path, catalog))?).map_err(invalid_response)
    }

    /// Any other step.
    pub fn send(&self, step: RestoreStep, rows: &[u8]) -> Result<Option<StorageId>> {
        (self.post)(&path_of(step), rows).map(|_| None)
    }
}

fn not_saved(table: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("the backup has skipped the rows of \"{table}\""))
        .with_detail("The table was unavailable when the backup was made.")
        .with_hint("Name the directory of an earlier backup.")
}
