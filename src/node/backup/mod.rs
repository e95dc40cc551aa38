//! Copies of a node's folders: made while it runs, and made a node again.
//!
//! A backup is what a power cut at one moment would leave: the tables and logs of all cores as they were when nothing was
//! being made durable on any of them ([`hold`]). So everything that was acknowledged before is in it, and recovery, which
//! makes sense of any power cut, makes sense of it: no transaction is there in part.
//!
//! ```text
//! DIR/                              the place that `distdb backup DIR` is given
//!   backup-20261218-045012/         a whole one, named by the time (UTC)
//!     BACKUP                        of which node, and where each log ends; written last
//!     shard_0/ …                    the tree of a core, as in a data folder
//!     wal/shard_0/ …                its log
//!   backup-20261218-060000.partial/ one that is being made, or was cut off
//! ```
//!
//! Tables never change, so those that an earlier backup in the same place has are linked and not copied; any backup may be
//! removed without harm to the others. What is copied is checked as it arrives, in both directions, and what is linked is read
//! in full before: else one bad block of the backups' disk would be in all that follow.
//!
//! The files of a cluster's node are no consistent copy, so a cluster gets a [`logical`] backup, in the same kind of place.
//!
//! A place takes the backups of one node or cluster, and refuses those of another (`origin`).
//!
//! Start at [`make()`] and [`restore()`].

#[doc(hidden)]
pub mod files;
#[doc(hidden)]
pub mod hold;
pub mod logical;
mod make;
mod origin;
mod restore;
#[doc(hidden)]
pub mod store;

pub use hold::Holds;
pub use make::{Made, make};
pub use restore::{Restored, choose, restore};
#[doc(hidden)]
pub use {
    make::make_with,
    origin::{Rules, select},
};

use crate::{
    base::sqlstate::SqlState,
    env::{self, Env},
    error::{Error, Result},
    node::{folder::FORMAT, inspect::Folders, label},
    storage::log::LogPosition,
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// What makes a folder a backup.
const FILE_NAME: &str = "BACKUP";
/// How the folders of backups begin.
const PREFIX: &str = "backup-";
/// How those end that are not whole.
const PARTIAL: &str = ".partial";
/// The folder of the logs in a backup.
const LOGS: &str = "wal";

/// What the file `BACKUP` says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Description {
    /// That of the data folder it is a copy of.
    format: u32,
    node_id: String,
    /// When the copy was of one moment, in seconds since 1970.
    taken_at: u64,
    /// Of each shard.
    logs: Vec<LogRange>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<origin::Origin>,
}

/// Which part of a log is in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct LogRange {
    from: u64,
    end: u64,
}

impl Description {
    async fn write(&self, env: &Env, folder: &Path) -> Result<()> {
        label::write(env, folder, FILE_NAME, self).await
    }

    /// `None` if the folder is no backup.
    async fn read(env: &Env, folder: &Path) -> Result<Option<Description>> {
        let path = folder.join(FILE_NAME);
        let found: Option<Description> = label::read(env, &path).await?;
        match &found {
            Some(Description { format, .. }) if *format > FORMAT => {
                let message = format!("{} has format {format}; this distdb reads up to {FORMAT}", path.display());
                let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
                Err(error.with_hint("Use the newer distdb that made it."))
            }
            _ => Ok(found),
        }
    }
}

/// Where the log of each shard ends in a backup; `None` if the folder is none.
pub(super) async fn log_ends(env: &Env, folder: &Path) -> Result<Option<Vec<LogPosition>>> {
    let description = Description::read(env, folder).await?;
    Ok(description.map(|found| found.logs.iter().map(|range| LogPosition(range.end)).collect()))
}

/// An entry for the `troubles` of `/health`, while the cluster has the hidden tables of a restore.
pub(super) fn unfinished_restore(shard: &crate::shard::Shard) -> Option<serde_json::Value> {
    let problem = "a restore is running or was interrupted: its tables are not visible yet";
    let remedy = "Wait for it, run `distdb restore` again, or drop its rows with `distdb restore --discard`.";
    shard.catalog().is_restoring().then(|| serde_json::json!({ "core": null, "problem": problem, "remedy": remedy }))
}

/// The complete backups in a directory that `distdb backup` was given, newest first.
pub(super) fn complete(place: &Path) -> Result<Vec<Folders>> {
    Ok(backups(place, true)?.into_iter().map(|data| Folders { logs: data.join(LOGS), data }).collect())
}

/// The backups in a place, newest first; whole ones only if `whole`.
fn backups(place: &Path, whole: bool) -> Result<Vec<PathBuf>> {
    let names = env::folder::names(place);
    let names = names.map_err(|error| Error::io(format!("cannot read the directory {}", place.display()), error))?;
    let mut found: Vec<PathBuf> = Vec::new();
    for name in names.unwrap_or_default().into_iter().rev().filter(|name| store::is_backup_folder(name)) {
        if !whole || !name.ends_with(PARTIAL) {
            found.push(place.join(name));
        }
    }
    Ok(found)
}
