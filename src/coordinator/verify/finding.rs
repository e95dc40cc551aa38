//! What a check reports, and how it names tables and keys.

use super::source::Page;
use crate::{
    base::{ids::IndexId, key},
    catalog::{Catalog, Table, key_text, show_value},
};
use serde::Serialize;
use std::collections::BTreeSet;

/// What is wrong, or why something was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    MissingEntry,
    StrayEntry,
    /// The entry has other INCLUDE values than its row, or its whole index was built with other time zone rules.
    WrongEntry,
    Unique,
    NotNull,
    Check,
    ForeignKey,
    /// The row cannot be decoded, is stored under another key than its own, has a wrong generated column, or cannot have an index entry.
    BadRow,
    Replica,
    /// It should have been checked, but could not be.
    Unchecked,
    /// It promises nothing, as a NOT VALID constraint does.
    Skipped,
}

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// `database.schema.table`, or what else it is about.
    pub table: String,
    /// The row or index entry. `None` for what was not checked.
    pub key: Option<String>,
    pub message: String,
}

impl Finding {
    pub(super) fn note(kind: FindingKind, table: String, message: String) -> Finding {
        Finding { kind, table, key: None, message }
    }
}

/// A finding within a page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    /// The stored key of the page at which it was found.
    pub at: Vec<u8>,
    pub kind: FindingKind,
    pub key: Option<String>,
    pub message: String,
}

impl Fault {
    pub fn finding(self, catalog: &Catalog, table: &str) -> Finding {
        let types = catalog.types();
        let (key, message) = (self.key.map(|key| types.resolve(&key)), types.resolve(&self.message));
        Finding { kind: self.kind, table: table.to_owned(), key, message }
    }
}

/// The result of checking a page.
#[derive(Default)]
pub(super) struct Checked {
    pub keys: u64,
    /// The key at which the next page begins; `None` at the end of the range.
    pub next: Option<Vec<u8>>,
    pub faults: BTreeSet<Fault>,
}

impl Checked {
    pub fn of(page: &Page) -> Checked {
        Checked { keys: page.entries.len() as u64, next: page.next.clone(), faults: BTreeSet::new() }
    }

    pub fn add(&mut self, at: &[u8], kind: FindingKind, key: String, message: String) {
        self.faults.insert(Fault { at: at.to_vec(), kind, key: Some(key), message });
    }

    /// Leaves the keys from `next` on to the next page.
    pub fn end_at(&mut self, next: Option<Vec<u8>>) {
        self.next = self.next.take().into_iter().chain(next).min();
        self.drop_later_faults();
    }

    /// The next page finds them again.
    pub fn drop_later_faults(&mut self) {
        if let Some(next) = &self.next {
            self.faults.retain(|fault| fault.at < *next);
        }
    }
}

pub(super) fn qualified_name(catalog: &Catalog, table: &Table) -> String {
    let is_owner = |owner: &Table| owner.salting().is_some_and(|salting| salting.companion == table.id);
    let Some(schema) = catalog.schema(table.schema) else {
        let owner = catalog.tables_to_back_up().find(|owner| is_owner(owner));
        return owner.map_or_else(|| table.name.clone(), |it| format!("{} (salted keys)", qualified_name(catalog, it)));
    };
    let database = catalog.databases().find(|database| database.id == schema.database);
    format!("{}.{}.{}", database.map_or("", |database| database.name.as_str()), schema.name, table.name)
}

/// `row (17)`, or `entry (a@b.c, 17) of index "users_email"`.
pub(super) fn show_key(catalog: &Catalog, stored: &[u8]) -> String {
    let shown = key::split(stored).and_then(|(storage, index, _, columns)| {
        let table = catalog.table_of_storage(storage)?;
        let values = key_text::key_values(table, index, columns)?;
        let values = Vec::from_iter(values.iter().map(|(value, data_type)| show_value(value, *data_type))).join(", ");
        Some(match index {
            IndexId::PRIMARY if table.primary_key.is_none() => format!("row with the hidden id {values}"),
            IndexId::PRIMARY => format!("row ({values})"),
            _ => format!("entry ({values}) of index \"{}\"", table.index(index)?.name),
        })
    });
    shown.unwrap_or_else(|| format!("key {}", key_text::stored_key(catalog, stored)))
}
