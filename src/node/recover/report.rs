//! What a recovery reports, and the file in which each directory keeps that.

use crate::{
    base::{ids::ClusterId, sqlstate::SqlState, time::Timestamp},
    config::certificates,
    env::Env,
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt::Display, path::Path};

/// The report's name in a data directory.
pub(super) const FILE: &str = "RECOVERED";
/// The most lines of one kind, characters of a line, and items in a list.
const LINES_MAX: usize = 1000;
const LINE_CHARS_MAX: usize = 1000;
const ITEMS_MAX: usize = 8;

/// The result of a recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub cluster: ClusterId,
    /// The version of the new cluster's first topology.
    pub version: u64,
    /// The names of its members.
    pub nodes: Vec<String>,
    /// The subdirectory of each data and log directory that has the original files.
    pub originals: String,
    /// The lines that were shown before the start, and those of the work itself.
    pub plan: Vec<String>,
    pub results: Vec<String>,
    /// The faults that the checks have found.
    pub faults: u64,
    /// The parts that they could not check.
    pub unchecked: u64,
    /// An earlier run has made it.
    #[serde(skip)]
    pub is_resumed: bool,
}

impl Report {
    pub(super) async fn read(env: &Env, folder: &Path, name: &str) -> Result<Option<Report>> {
        let path = folder.join(name);
        let bytes =
            env.read_file(&path).await.map_err(|it| Error::io(format!("cannot read {}", path.display()), it))?;
        let Some(bytes) = bytes else { return Ok(None) };
        let report: Report = serde_json::from_slice(&bytes).map_err(|cause| {
            Error::corrupt(format!("{} is damaged: {cause}", path.display()))
                .with_hint("Copy the file RECOVERED from another survivor, or from the directory recovery.tmp.")
        })?;
        Ok(Some(Report { is_resumed: true, ..report }))
    }

    pub(super) async fn write(&self, env: &Env, folder: &Path, name: &str) -> Result<()> {
        let failed = |error| Error::io(format!("cannot write {}", folder.join(name).display()), error);
        let mut json = serde_json::to_vec_pretty(self).map_err(|error| failed(std::io::Error::other(error)))?;
        // Padding with zeros would not be JSON.
        json.resize(json.len().next_multiple_of(crate::env::File::ALIGNMENT), b' ');
        env.replace_file(folder, name, &json).await.map_err(failed)
    }
}

/// Lines of the form `kind: text`, of which each kind has a bounded number.
#[derive(Default)]
pub(super) struct Notes {
    lines: Vec<String>,
    counts: BTreeMap<&'static str, usize>,
}

impl Notes {
    pub fn add(&mut self, kind: &'static str, text: String) {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        if *count <= LINES_MAX {
            self.lines.push(format!("{kind}: {text:.LINE_CHARS_MAX$}"));
        }
    }

    /// Notes damage with what follows from it. Any other error may pass, and must not cost data.
    pub fn add_damage(&mut self, consequence: &str, error: Error) -> Result<()> {
        if !is_damage(&error) {
            return Err(error);
        }
        self.add("damaged", format!("{consequence}: {}", error.message()));
        Ok(())
    }

    pub fn has(&self, kind: &str) -> bool {
        self.counts.contains_key(kind)
    }

    pub fn lines(&self) -> Vec<String> {
        let cut = self.counts.iter().filter(|(_, count)| **count > LINES_MAX);
        self.lines
            .iter()
            .cloned()
            .chain(cut.map(|(kind, count)| format!("{kind}: and {} more", count - LINES_MAX)))
            .collect()
    }
}

pub(super) fn is_damage(error: &Error) -> bool {
    error.state() == SqlState::DATA_CORRUPTED
}

/// The first items, with commas between them.
pub(super) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut items = items.into_iter().fuse();
    let first = items.by_ref().take(ITEMS_MAX).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// A timestamp as a date and time. That of a busy cluster may be ahead of the wall clock.
pub(super) fn time(at: Timestamp) -> String {
    certificates::time(at.millis() / 1000)
}
