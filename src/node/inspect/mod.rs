//! What lies in a node's folders, for people who want to know: read as files, and never changed.
//!
//! The node may run meanwhile. Then files come and go, and what looks damaged is looked at again before anybody is told.
//!
//! `folders` finds the logs and trees, `looker` reads them, `names` knows what the tables are called; one file for each thing
//! that can be looked at.

mod folders;
mod key;
mod log;
mod looker;
mod manifest;
mod memtable;
mod names;
mod replay;
mod scrub;
mod table;
mod tablet;
#[cfg(test)]
mod tests;

pub use folders::{Core, Folders};
pub use scrub::{Scrubbed, scrub, scrub_cores};

use crate::{
    base::time::Timestamp,
    catalog::Catalog,
    env,
    error::{Error, Result},
    node::Watch,
};
use looker::Looker;
use scrub::{LOOKS_MAX, PAUSE};
use serde_json::Value;
use std::path::PathBuf;

/// Bytes of a key or value that are shown; of longer ones the beginning.
const SHOWN_BYTES_MAX: usize = 40;

/// What shall be looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The records of the logs that a start would read.
    Log,
    /// What these records leave in memory.
    Memtable,
    /// All tables, or one file with what is in it.
    Table(Option<PathBuf>),
    /// What trees are made of.
    Manifest,
    /// The bytes of a stored key, and every version of it.
    Key(Vec<u8>),
}

/// Columns with names, and rows of them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Listing {
    pub title: String,
    pub columns: &'static [&'static str],
    pub rows: Vec<Vec<Value>>,
}

/// What was found, as far as it could be read.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub listings: Vec<Listing>,
    /// What could not be, by file and offset.
    pub damage: Vec<Error>,
}

impl Report {
    /// Takes what was found, or notes why not.
    fn note<T>(&mut self, found: Result<T>) -> Option<T> {
        found
            .map_err(|error| {
                // The tablets of a core share a log, so each may meet the same damage.
                if !is_among(&error, &self.damage) {
                    self.damage.push(error);
                }
            })
            .ok()
    }
}

/// Looks at something in the folders of a node, or of only one of its cores; shows so many rows of each list at most.
pub fn inspect(folders: Folders, core: Option<u16>, subject: Subject, rows_max: usize, watch: Watch) -> Result<Report> {
    env::glommio::block_on(move |env| async move {
        let mut looker = Looker::new(env.clone(), rows_max, watch);
        if let Subject::Table(Some(path)) = &subject {
            return table::one(&looker, path).await;
        }
        let (all, damage) = folders.cores(&env).await?;
        let cores: Vec<&Core> = all.iter().filter(|one| core.is_none_or(|core| one.shard.0 == core)).collect();
        if cores.is_empty() {
            return Err(folders.no_core(core.unwrap_or_default(), all.len()));
        }
        looker.names = names::read(&looker, &all).await;
        let mut report = look(&looker, &cores, &subject).await;
        report.damage.extend(damage);
        Ok(report)
    })
}

/// The catalog in files that do not change, such as those of a backup.
pub(crate) fn catalog(folders: Folders) -> Result<Catalog> {
    env::glommio::block_on(move |env| async move {
        let (cores, _) = folders.cores(&env).await?;
        names::find_catalog(&Looker::new(env, 0, Box::new(|_| Ok(()))), &cores).await
    })
}

async fn look(looker: &Looker, cores: &[&Core], subject: &Subject) -> Report {
    let mut report = Report::default();
    if let Subject::Key(bytes) = subject {
        report.listings.push(key::decode(&looker.names, bytes));
    }
    for core in cores {
        let found = look_again(looker, core, subject).await;
        report.listings.extend(found.listings);
        report.damage.extend(found.damage);
    }
    report
}

/// Looks at a core until nothing seems damaged but what did so a moment before: a node that runs changes its files meanwhile.
async fn look_again(looker: &Looker, core: &Core, subject: &Subject) -> Report {
    let mut before: Vec<Error> = Vec::new();
    let mut report = look_once(looker, core, subject).await;
    for _ in 1..LOOKS_MAX {
        if report.damage.iter().all(|error| is_among(error, &before)) {
            break;
        }
        looker.env.sleep(PAUSE).await;
        before = report.damage;
        report = look_once(looker, core, subject).await;
    }
    report.damage.retain(|error| is_among(error, &before));
    report
}

fn is_among(error: &Error, others: &[Error]) -> bool {
    others.iter().any(|other| other.message() == error.message())
}

async fn look_once(looker: &Looker, core: &Core, subject: &Subject) -> Report {
    let mut report = Report::default();
    match subject {
        Subject::Log => log::look(looker, core, &mut report).await,
        Subject::Memtable => memtable::look(looker, core, &mut report).await,
        Subject::Table(_) => table::all(looker, core, &mut report).await,
        Subject::Manifest => manifest::look(looker, core, &mut report).await,
        Subject::Key(bytes) => key::find(looker, core, bytes, &mut report).await,
    }
    report
}

/// A timestamp as people read it, with what tells it from others of the same millisecond.
fn when(at: Timestamp) -> Value {
    let time = i64::try_from(at.millis()).ok().and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    match time {
        _ if at == Timestamp::MIN || at == Timestamp::MAX => Value::Null,
        Some(time) => Value::from(format!("{}+{}", time.strftime("%Y-%m-%d %H:%M:%S%.3f"), at.counter())),
        None => Value::from(at.to_string()),
    }
}

/// A key as `distdb inspect key` takes it.
fn stored_key(key: &[u8]) -> Value {
    hexadecimal(key).into()
}

/// Bytes in hexadecimal, shortened if they are long.
fn hex(bytes: &[u8]) -> String {
    match bytes.get(..SHOWN_BYTES_MAX) {
        Some(shown) if bytes.len() > SHOWN_BYTES_MAX => format!("{}…", hexadecimal(shown)),
        _ => hexadecimal(bytes),
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
