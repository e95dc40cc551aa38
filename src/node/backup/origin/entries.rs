//! What the complete backups of a store say about their source, whatever their kind and layout.

use super::Origin;
use crate::{
    base::time::Timestamp,
    catalog::{Catalog, Table},
    coordinator::decode_catalog,
    error::Result,
    node::{
        backup::{
            Description, FILE_NAME, LOGS, PARTIAL,
            logical::{self, Saved, Source},
            store::{Store, is_backup_folder, missing, unless_damaged},
        },
        inspect::{self, Folders},
        label,
    },
};

/// A backup whose label or manifest can be read.
pub(super) struct Entry {
    pub name: String,
    /// `None` if it is unrecorded.
    pub origin: Option<Origin>,
    /// The slots of `backup --follow` that its source had.
    pub slots: Vec<String>,
    /// None of its data is later.
    pub taken: Timestamp,
    /// It is known to have no rows.
    pub is_empty: bool,
}

/// The complete backups, newest first.
pub(super) fn names(store: &Store) -> Result<Vec<String>> {
    if store.is_shared() {
        return Saved::names(store);
    }
    Ok(store.list("")?.into_iter().rev().filter(|name| is_backup_folder(name) && !name.ends_with(PARTIAL)).collect())
}

fn is_logical(store: &Store, name: &str) -> bool {
    store.is_shared() || logical::is_logical(&store.path(name))
}

impl Entry {
    /// `None` if it is damaged.
    pub fn read(store: &Store, name: &str) -> Result<Option<Entry>> {
        let read = if is_logical(store, name) { Entry::logical(store, name) } else { Entry::of_files(store, name) };
        unless_damaged(read, &mut Vec::new())
    }

    fn logical(store: &Store, name: &str) -> Result<Entry> {
        let saved = Saved::open(store, name)?;
        let (origin, slots, taken, is_empty) = (saved.origin(), saved.slots(), saved.timestamp(), saved.is_empty());
        Ok(Entry { name: saved.name, origin, slots, taken, is_empty })
    }

    fn of_files(store: &Store, name: &str) -> Result<Entry> {
        let file = format!("{name}/{FILE_NAME}");
        let bytes = store.get(&file, label::BYTES_MAX as u64)?.ok_or_else(|| missing(&store.path(&file)))?;
        let Description { source, taken_at, .. } = label::decode(&store.path(&file), &bytes)?;
        let taken = Timestamp::from_millis(taken_at.saturating_add(1).saturating_mul(1000));
        Ok(Entry { name: name.to_owned(), origin: source, slots: Vec::new(), taken, is_empty: false })
    }

    /// `None` if it cannot be read, which must hinder neither `--start-over` nor the restore of another backup.
    pub fn catalog(&self, store: &Store) -> Option<Catalog> {
        let read = if is_logical(store, &self.name) {
            Saved::open(store, &self.name).and_then(|saved| decode_catalog(&saved.catalog()?))
        } else {
            let data = store.path(&self.name);
            inspect::catalog(Folders { logs: data.join(LOGS), data })
        };
        read.ok()
    }
}

/// Whether a catalog looks like a later state of another: its version is not lower, and one of the tables is left, if there were any.
pub(super) fn continues(earlier: &Catalog, later: &Catalog) -> bool {
    let is_left = |table: &Table| later.table(table.id).is_some_and(|now| now.name == table.name);
    later.version() >= earlier.version()
        && (earlier.user_tables().next().is_none() || earlier.user_tables().any(|table| is_left(table)))
}
