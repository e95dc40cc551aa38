//! Exchanges the files of each survivor for those of its workspace, by renames that can be resumed after a crash.
//!
//! 1. Every directory gets the marker, a copy of the report. The first marker commits the recovery, and no node starts beside one.
//! 2. In each directory the original files move aside: `NODE` first, so that older releases refuse it too. A flag records the end.
//! 3. The new files move in, `NODE` last.
//! 4. The workspaces go, and then the markers.

use super::{
    refused,
    report::{self, Report},
};
use crate::{
    control::{catalog_file, topology_file},
    env::Env,
    error::{Error, Result},
    node::{
        cores::{list, remove_dir},
        folder::{self, SHARD_PREFIX},
        inspect::Folders,
    },
    tablet::raft::adopt::REPLICAS_DIR,
};
use std::{
    io,
    path::{Path, PathBuf},
};

/// The subdirectory of a data or log directory in which the new files are made.
pub(super) const WORKSPACE: &str = "recovery.tmp";
pub(super) const MARKER: &str = "RECOVERING";
/// A file among the originals, once all of them have moved.
const MOVED: &str = "COMPLETE";
/// Levels of directories in a workspace: its own, a shard's, that of the replicas, and that of one replica.
const DEPTH_MAX: usize = 4;
const RUN_AGAIN: &str = "Run `distdb recover` again with the same directories.";

/// Refuses to start a node in a directory with these names if it is in the middle of the exchange.
pub fn refuse_unfinished(directory: &Path, names: &[String]) -> Result<()> {
    if names.iter().any(|name| name == MARKER) {
        return Err(refused(format!("the recovery of {} was interrupted", directory.display()), RUN_AGAIN));
    }
    Ok(())
}

/// Finishes a committed recovery, or recognizes one whose cluster has not changed since. `None` if a new one is to begin.
pub(super) async fn resume(env: &Env, directories: &[Folders]) -> Result<Option<Report>> {
    for Folders { data, .. } in directories {
        let Some(report) = Report::read(env, data, MARKER).await? else { continue };
        if !are_all_of(env, directories, &report).await? {
            let message =
                format!("{} is part of an interrupted recovery of {}", data.display(), report.nodes.join(", "));
            return Err(refused(message, RUN_AGAIN));
        }
        return run(env, directories, &report).await.map(|()| Some(report));
    }
    let Some(first) = directories.first() else { return Ok(None) };
    let Ok(Some(report)) = Report::read(env, &first.data, report::FILE).await else { return Ok(None) };
    let topology = topology_file::read(env, &first.data).await?.unwrap_or_default();
    let is_unchanged = (topology.id, topology.version) == (report.cluster, report.version);
    Ok((is_unchanged && are_all_of(env, directories, &report).await?).then_some(report))
}

/// Whether these are exactly the data and log directories of a recovery.
async fn are_all_of(env: &Env, directories: &[Folders], report: &Report) -> Result<bool> {
    for Folders { data, logs } in directories {
        let new = match topology_file::read(env, &data.join(WORKSPACE)).await? {
            None => topology_file::read(env, data).await?,
            staged => staged,
        };
        let has_logs =
            env.list(&logs.join(WORKSPACE)).await.is_ok() || env.list(&logs.join(&report.originals)).await.is_ok();
        if !has_logs || new.is_none_or(|topology| topology.id != report.cluster) {
            return Ok(false);
        }
    }
    Ok(directories.len() == report.nodes.len())
}

/// Takes all steps, or those that are left.
pub(super) async fn run(env: &Env, directories: &[Folders], report: &Report) -> Result<()> {
    let failed = |data: &Path, error: io::Error| {
        Error::io(format!("cannot exchange the files in {}", data.display()), error).with_hint(RUN_AGAIN)
    };
    for Folders { data, .. } in directories {
        report.write(env, data, MARKER).await?;
    }
    for folders in directories {
        exchange(env, folders, &report.originals).await.map_err(|error| failed(&folders.data, error))?;
    }
    remove_workspaces(env, directories).await?;
    for Folders { data, .. } in directories {
        env.remove(&data.join(MARKER)).await.map_err(|error| failed(data, error))?;
        env.sync_dir(data).await.map_err(|error| failed(data, error))?;
    }
    Ok(())
}

async fn exchange(env: &Env, Folders { data, logs }: &Folders, originals: &str) -> io::Result<()> {
    let (old, new) = (data.join(originals), data.join(WORKSPACE));
    if !env.exists(&new.join(folder::FILE_NAME)).await? {
        return Ok(());
    }
    if !env.exists(&old.join(MOVED)).await? {
        move_files(env, data, &old, &[folder::FILE_NAME, topology_file::FILE, catalog_file::FILE, report::FILE])
            .await?;
        for root in [data, logs] {
            move_shards(env, root, &root.join(originals)).await?;
        }
        env.replace_file(&old, MOVED, b"\n").await?;
    }
    // A process that was killed may have left the flag unsynced.
    env.sync_dir(&old).await?;
    for root in [data, logs] {
        move_shards(env, &root.join(WORKSPACE), root).await?;
    }
    move_files(env, &new, data, &[topology_file::FILE, report::FILE]).await?;
    move_files(env, &new, data, &[folder::FILE_NAME]).await
}

/// Moves file by file, since the directory of a shard may be a link.
async fn move_shards(env: &Env, from: &Path, to: &Path) -> io::Result<()> {
    for shard in shards(env, from).await? {
        let (from, to) = (from.join(&shard), to.join(&shard));
        let replicas = from.join(REPLICAS_DIR);
        if env.exists(&replicas).await? {
            for tree in list(env, &replicas).await?.iter().filter(|name| name.starts_with("tablet_")) {
                move_all(env, &replicas.join(tree), &to.join(REPLICAS_DIR).join(tree)).await?;
                env.remove_dir(&replicas.join(tree)).await?;
            }
            move_all(env, &replicas, &to.join(REPLICAS_DIR)).await?;
            env.remove_dir(&replicas).await?;
        }
        move_all(env, &from, &to).await?;
    }
    Ok(())
}

async fn shards(env: &Env, root: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(list(env, root).await?.into_iter().filter(|name| name.starts_with(SHARD_PREFIX)).map(PathBuf::from).collect())
}

async fn move_all(env: &Env, from: &Path, to: &Path) -> io::Result<()> {
    let names = list(env, from).await?;
    move_files(env, from, to, &names.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Durably moves those of the files that exist.
async fn move_files(env: &Env, from: &Path, to: &Path, names: &[&str]) -> io::Result<()> {
    env.create_dir_all(to).await?;
    for name in names {
        if env.exists(&from.join(name)).await? {
            env.rename(&from.join(name), &to.join(name)).await?;
        }
    }
    env.sync_dir(to).await?;
    env.sync_dir(from).await
}

/// Fails if the exchange would, because a shard's directory is read-only or on a file system of its own.
pub(super) async fn check_renames(env: &Env, Folders { data, logs }: &Folders) -> Result<()> {
    const PROBE: &str = "recovery-probe";
    for root in [data, logs] {
        let probing = async {
            for shard in shards(env, root).await? {
                let moved = root.join(shard).join(PROBE);
                env.replace_file(&root.join(WORKSPACE), PROBE, b"\n").await?;
                env.rename(&root.join(WORKSPACE).join(PROBE), &moved).await?;
                env.remove(&moved).await?;
            }
            io::Result::Ok(())
        };
        probing.await.map_err(|error| {
            Error::io(format!("cannot move files within {}", root.display()), error)
                .with_hint("Copy the directory to one writable file system, and recover the copy.")
        })?;
    }
    Ok(())
}

/// Removes the workspaces, as far as they exist.
pub(super) async fn remove_workspaces(env: &Env, directories: &[Folders]) -> Result<()> {
    for workspace in directories.iter().flat_map(|it| [&it.data, &it.logs]).map(|root| root.join(WORKSPACE)) {
        let removed = remove_dir(env, &workspace, DEPTH_MAX).await;
        removed.map_err(|error| Error::io(format!("cannot remove {}", workspace.display()), error))?;
    }
    Ok(())
}
