//! `distdb restore`: a backup becomes the folders of a node that can be started.

use super::{
    Description, LOGS,
    files::{Copier, Segment, Tree, check_log},
    logical, select,
    store::Store,
};
use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    env::{self, Env, File},
    error::{Error, Result},
    node::{
        Progress, Watch,
        folder::{self, of_shard},
    },
    storage::{log::LogPosition, lsm::Stored},
};
use std::path::{Path, PathBuf};

/// What was made a node again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The backup.
    pub from: PathBuf,
    pub node_id: String,
    pub shards: u16,
    pub copied_bytes: u64,
}

/// Copies a backup, or the newest in a place, into new folders, and checks every byte of it that has a checksum. The node can
/// be started only when all is there; if something fails, the folders are as they were.
pub fn restore(from: &Path, data: &Path, logs: &Path, watch: Watch) -> Result<Restored> {
    let from = choose(from)?;
    if logical::is_logical(&from) {
        return logical::restore_to_folder(&logical::Saved::in_folder(&from)?, data, logs, watch);
    }
    let (to_data, to_logs) = (data.to_path_buf(), logs.to_path_buf());
    fill_empty(data, logs, || {
        env::glommio::block_on(move |env| async move { copy(&env, from, &to_data, &to_logs, watch).await })
    })
}

/// Fills folders that must be empty, and empties them again after a failure.
pub(super) fn fill_empty(data: &Path, logs: &Path, fill: impl FnOnce() -> Result<Restored>) -> Result<Restored> {
    for (folder, flag) in [(data, "--data-dir"), (logs, "--wal-dir")] {
        refuse_used(folder, flag)?;
    }
    let restored = fill();
    if restored.is_err() {
        // They were empty. Should something stay, the next try names it.
        let _ = (env::folder::clear(logs), env::folder::clear(data));
    }
    restored
}

/// A backup itself, or the newest one in a place. Fails if the place has backups of more than one node or cluster.
pub fn choose(from: &Path) -> Result<PathBuf> {
    let store = Store::directory(from);
    select(&store, None, None)?.first().map(|name| store.path(name)).ok_or_else(|| no_backup(from))
}

pub(super) fn no_backup(from: &Path) -> Error {
    let message = format!("there is no complete backup in {}", from.display());
    let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    error.with_hint("Give the directory that `distdb backup` was given. An interrupted backup cannot be restored.")
}

fn refuse_used(folder: &Path, flag: &str) -> Result<()> {
    let names = env::folder::names(folder);
    let names = names.map_err(|error| Error::io(format!("cannot read the directory {}", folder.display()), error))?;
    match names.unwrap_or_default().into_iter().find(|name| name != "lost+found") {
        None => Ok(()),
        Some(first) => {
            let message = format!("the directory {} is not empty", folder.display());
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            Err(error
                .with_detail(format!("It contains \"{first}\". A restore never overwrites files."))
                .with_hint(format!(
                    "Choose a directory that is empty or does not exist with {flag}, or remove what a restore that was killed has left."
                )))
        }
    }
}

async fn copy(env: &Env, from: PathBuf, data: &Path, logs: &Path, watch: Watch) -> Result<Restored> {
    let description = Description::read(env, &from).await?.ok_or_else(|| no_backup(&from))?;
    let shards = u16::try_from(description.logs.len());
    let shards = shards.map_err(|_| Error::corrupt(format!("{} has too many logs", from.display())))?;
    let mut copier = Copier { env: env.clone(), watch, progress: Progress::default() };
    let mut cores = Vec::new();
    for (shard, range) in (0..).map(ShardId).zip(&description.logs) {
        let (tree, log) = (from.join(of_shard(shard)), from.join(LOGS).join(of_shard(shard)));
        let missing = || Error::corrupt(format!("there is no LSM tree in {}", tree.display()));
        let stored = Stored::read(env, &tree).await?.ok_or_else(missing)?;
        let segments = segments(env, &log, *range).await?;
        let tree = Tree::begin(env, &stored.manifest(), &tree, &data.join(of_shard(shard))).await?;
        let used: u64 = segments.iter().map(|segment| segment.used_bytes).sum();
        copier.progress.all_bytes += tree.missing_bytes() + used;
        cores.push((shard, *range, tree, segments));
    }
    for (shard, range, tree, segments) in cores {
        copier.log(&segments, &logs.join(of_shard(shard)), range, true).await?;
        copier.tree(tree).await?;
    }
    folder::adopt(env, data, &description.node_id, shards, description.format).await?;
    let copied_bytes = copier.progress.done_bytes;
    Ok(Restored { from, node_id: description.node_id, shards, copied_bytes })
}

/// The segments of a log in a backup, which must be whole.
async fn segments(env: &Env, dir: &Path, range: super::LogRange) -> Result<Vec<Segment>> {
    let found = check_log(env, dir, range).await?;
    let mut segments = Vec::new();
    for (path, LogPosition(base)) in found.segments {
        let doing = |error| Error::io(format!("cannot read {}", path.display()), error);
        let file_bytes = env.file_len(&path).await.map_err(doing)?.unwrap_or(0);
        let used = (range.end - base).next_multiple_of(File::ALIGNMENT as u64);
        segments.push(Segment { used_bytes: used.min(file_bytes), file_bytes, path });
    }
    Ok(segments)
}
