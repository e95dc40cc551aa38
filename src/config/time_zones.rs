//! Loads the system's time zone rules when they are newer than the bundled ones.

use crate::{
    base::datetime::tzdb::{self, Database},
    error::{Error, Result},
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The source of the whole database, which tzdata installs beside the compiled files. Its first line names the release.
const INDEX_FILE: &str = "tzdata.zi";

/// Installs the rules of `TZDIR`, or else of `/usr/share/zoneinfo`, if they are newer. Returns the release in use.
pub(crate) fn load() -> &'static str {
    let folder = std::env::var_os("TZDIR").filter(|folder| !folder.is_empty());
    let folder = folder.map_or_else(|| PathBuf::from("/usr/share/zoneinfo"), PathBuf::from);
    match read_if_newer(&folder) {
        Ok(Some(database)) => database.install(),
        Ok(None) => {}
        Err(error) => tracing::warn!("ignoring the time zone rules in {}: {error}", folder.display()),
    }
    tzdb::version()
}

fn read_if_newer(folder: &Path) -> Result<Option<Database>> {
    let index = match fs::read_to_string(folder.join(INDEX_FILE)) {
        Ok(index) => index,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io(format!("cannot read {INDEX_FILE}"), error)),
    };
    let version = index.lines().next().and_then(|line| line.strip_prefix("# version ")).unwrap_or("").trim();
    if !tzdb::is_newer_than_bundled(version) {
        return Ok(None);
    }
    let mut files = Vec::new();
    for line in index.lines() {
        // A link is read from its target, as some distributions leave out the files of old names.
        let (name, file) = match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Z", name, ..] => (name, name),
            ["L", target, name] => (name, target),
            _ => continue,
        };
        let tzif = fs::read(folder.join(file)).or_else(|_| fs::read(folder.join(name)));
        match tzif {
            Ok(tzif) => files.push((name.to_owned(), tzif)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::debug!("no file for the time zone {name}")
            }
            Err(error) => return Err(Error::io(format!("cannot read {file}"), error)),
        }
    }
    if files.is_empty() { Ok(None) } else { Database::from_files(version, files).map(Some) }
}
