//! The backups among which a restore takes the newest: those of one source.

use super::entries::{self, Entry, continues};
use crate::{
    base::sqlstate::SqlState,
    env::private,
    error::{Error, Result},
    node::backup::{FILE_NAME, logical, restore::no_backup, store::Store},
};

/// What `--source` calls the unrecorded backups.
const UNRECORDED: &str = "unrecorded";
/// The sources that an error names.
const SHOWN_MAX: usize = 10;

/// The names of the backups that a restore may use, newest first, and at least one. `""` stands for a store that is itself a backup.
///
/// Without `named` and `source`, all backups of the store must be of one source. Damaged ones stay in the list, so that a restore
/// fails on them instead of taking an older one.
pub fn select(store: &Store, named: Option<&str>, source: Option<&str>) -> Result<Vec<String>> {
    let is_backup = || private::exists(&store.path(FILE_NAME)) || logical::is_logical(&store.path(""));
    if let Some(name) = named.or_else(|| (!store.is_shared() && is_backup()).then_some("")) {
        if source.is_some() {
            let message = format!("{} is one backup, so there is no source to choose", store.path(name).display());
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Leave out --source."));
        }
        return Ok(vec![name.to_owned()]);
    }
    let (mut names, mut readable) = (entries::names(store)?, Vec::<Entry>::new());
    if names.is_empty() {
        return Err(no_backup(&store.path("")));
    }
    for name in &names {
        readable.extend(Entry::read(store, name)?);
    }
    let newest = match (readable.iter().find(|entry| source.is_none_or(|id| id == label(entry))), source) {
        (Some(newest), _) => newest,
        (None, None) => return Ok(names),
        (None, Some(id)) => {
            return Err(refusal(store, &format!("no backup of the source {}", id.escape_default()), &readable));
        }
    };
    let foreign = Vec::from_iter(readable.iter().filter(|entry| !follows(newest, entry)).map(|entry| &entry.name));
    if source.is_none() && !foreign.is_empty() {
        return Err(refusal(store, "backups of more than one node or cluster", &readable));
    }
    if source.is_none() {
        check_unrecorded(store, &readable)?;
    }
    names.retain(|name| !foreign.contains(&name));
    Ok(names)
}

fn label(entry: &Entry) -> &str {
    entry.origin.as_ref().map_or(UNRECORDED, |origin| origin.id.as_str())
}

fn follows(newest: &Entry, other: &Entry) -> bool {
    match (&newest.origin, &other.origin) {
        (Some(own), Some(other)) => own.includes(other),
        (Some(own), None) => own.continues_unrecorded,
        (None, other) => other.is_none(),
    }
}

fn refusal(store: &Store, what: &str, entries: &[Entry]) -> Error {
    let mut newest: Vec<&Entry> = Vec::new();
    for entry in entries {
        if newest.len() < SHOWN_MAX && newest.iter().all(|other| label(other) != label(entry)) {
            newest.push(entry);
        }
    }
    let shown =
        Vec::from_iter(newest.iter().map(|entry| format!("{} ({})", label(entry).escape_default(), entry.name)));
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{} has {what}", store.path("").display()))
        .with_detail(format!("The sources, each with its newest backup: {}.", shown.join(", ")))
        .with_hint("Choose a source with --source, or name one backup.")
}

/// Releases up to 0.4 have let an empty node add its backups to those of another.
fn check_unrecorded(store: &Store, entries: &[Entry]) -> Result<()> {
    let [newest, older @ ..] = entries else { return Ok(()) };
    let mut unrecorded = older.iter().filter(|entry| entry.origin.is_none()).peekable();
    let Some(catalog) = unrecorded.peek().and_then(|_| newest.catalog(store)) else { return Ok(()) };
    let is_foreign = |entry: &&Entry| entry.catalog(store).is_some_and(|earlier| !continues(&earlier, &catalog));
    let Some(other) = unrecorded.find(is_foreign) else { return Ok(()) };
    let message = format!("{} seems to have backups of more than one node or cluster", store.path("").display());
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(format!("The catalog of {} is not a later state of that of {}.", newest.name, other.name))
        .with_hint(format!("Name one backup, or take the newest with --source {}.", label(newest).escape_default())))
}
