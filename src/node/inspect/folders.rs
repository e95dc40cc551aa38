//! Where a node's logs and trees lie.

use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    env::{self, Env},
    error::{Error, Result},
    node::{
        backup,
        folder::{self, SHARD_PREFIX, of_shard},
    },
    storage::{log::LogPosition, lsm::Stored},
    tablet::raft as replicas,
    txn,
};
use std::path::{Path, PathBuf};

/// Where the trees and the logs of a node are; a backup has both in one folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    pub data: PathBuf,
    pub logs: PathBuf,
}

/// The files of one core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Core {
    pub shard: ShardId,
    pub log: PathBuf,
    /// Where that ends at least, if something beside the core's files says so.
    pub log_end: LogPosition,
    /// The folder of its own tree.
    pub home: PathBuf,
    /// Those of the replicas that it keeps, on a node of a cluster.
    pub replicas: Vec<PathBuf>,
}

impl Folders {
    /// All cores; and what is wrong with the label that says how many there are, if something is.
    pub async fn cores(&self, env: &Env) -> Result<(Vec<Core>, Option<Error>)> {
        if backup::logical::is_logical(&self.data) {
            let message = format!("{} is a logical backup, which has no logs and SSTables", self.data.display());
            let hint = "`distdb scrub` verifies it, and its file MANIFEST lists its tables.";
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
        }
        let present = vec![LogPosition::default(); self.shards_present()?];
        let (log_ends, damage) = match self.labelled(env).await {
            Ok(Some(log_ends)) => (log_ends, None),
            Ok(None) if present.is_empty() => return Err(self.nothing()),
            Ok(None) => {
                let label = self.data.join(folder::FILE_NAME);
                let error = Error::corrupt(format!("the file {} is missing", label.display()));
                (present, Some(error.with_hint("Restore the file from a backup.")))
            }
            Err(error) if present.is_empty() || is_newer_format(&error) => return Err(error),
            Err(error) => (present, Some(error)),
        };
        let mut cores = Vec::new();
        for (shard, log_end) in (0..).map(ShardId).zip(log_ends) {
            let home = self.data.join(of_shard(shard));
            let tablets = home.join("tablets");
            let replicas = names(&tablets)?.into_iter().filter(|name| name.starts_with("tablet_"));
            let replicas = replicas.map(|name| tablets.join(name)).collect();
            let mut core = Core { shard, log: self.logs.join(of_shard(shard)), log_end, home, replicas };
            core.omit_leftovers(env).await;
            cores.push(core);
        }
        Ok((cores, damage))
    }

    /// The backups here, newest first, if this is a directory of backups and not of a node.
    pub(crate) fn backups(&self) -> Result<Vec<Folders>> {
        if self.shards_present()? > 0 { Ok(Vec::new()) } else { backup::complete(&self.data) }
    }

    /// Where the log of each core ends at least, by the label of a backup or of a node.
    async fn labelled(&self, env: &Env) -> Result<Option<Vec<LogPosition>>> {
        match backup::log_ends(env, &self.data).await? {
            Some(ends) => Ok(Some(ends)),
            None => {
                let shards = folder::shards(env, &self.data).await?;
                Ok(shards.map(|shards| vec![LogPosition::default(); shards.into()]))
            }
        }
    }

    /// How many there are by the names of their folders.
    fn shards_present(&self) -> Result<usize> {
        let names = names(&self.data)?;
        let numbers = names.iter().filter_map(|name| name.strip_prefix(SHARD_PREFIX)?.parse::<u16>().ok());
        Ok(numbers.max().map_or(0, |last| usize::from(last) + 1))
    }

    fn nothing(&self) -> Error {
        let message = format!("there is no node data in {}", self.data.display());
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("A data directory contains {SHARD_PREFIX}0, {SHARD_PREFIX}1 and so on."))
            .with_hint("Give the node's data directory, or a backup, with --data-dir.")
    }

    /// Somebody asked for a core that is not there.
    pub(super) fn no_core(&self, core: u16, cores: usize) -> Error {
        let message = format!("there is no core {core} in {}", self.data.display());
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(format!("The cores are 0 to {}.", cores - 1))
    }
}

impl Core {
    /// All its trees.
    pub fn trees(&self) -> impl Iterator<Item = &PathBuf> {
        std::iter::once(&self.home).chain(&self.replicas)
    }

    /// Leaves out the incomplete trees that no replica uses. A node that stops while it removes a tree or receives a snapshot
    /// leaves one, and its start does not read it. A log that cannot be read whole proves nothing, so then all trees stay.
    async fn omit_leftovers(&mut self, env: &Env) {
        let mut unreadable = Vec::new();
        for tree in &self.replicas {
            if Stored::read(env, tree).await.is_err() {
                unreadable.push(tree.clone());
            }
        }
        if !unreadable.is_empty()
            && let Some(in_use) = self.trees_in_use(env).await
        {
            self.replicas.retain(|tree| in_use.contains(tree) || !unreadable.contains(tree));
        }
    }

    /// The folders of the replicas by the log. `None` if it is damaged or has no record of any replica.
    async fn trees_in_use(&self, env: &Env) -> Option<Vec<PathBuf>> {
        let (from, reached) = self.log_range(env).await.ok()?;
        let mut recovered: Option<replicas::Recovered> = None;
        let visit = |end, bytes: &[u8]| match bytes.first() == Some(&replicas::MARK) {
            true => recovered.get_or_insert_default().visit(end, bytes),
            false => Ok(()),
        };
        crate::storage::log::read(env, &self.log, from, reached, visit).await.ok()?;
        let tablets = self.home.join("tablets");
        recovered?.into_logs().map(|log| log.ok().map(|(_, directory, _)| tablets.join(directory))).collect()
    }

    /// From where on a start would read the log, and where that ends at least.
    pub async fn log_range(&self, env: &Env) -> Result<(LogPosition, LogPosition)> {
        let needed = replicas::read_needed(env, &self.home.join("tablets")).await?;
        let Some(tree) = Stored::read(env, &self.home).await? else {
            return Ok((needed.unwrap_or_default(), self.log_end));
        };
        let from = match needed {
            Some(needed) => needed,
            None => txn::needed_from(&tree.state.attachment, tree.state.flushed)?,
        };
        Ok((from, tree.log.max(self.log_end)))
    }
}

fn names(folder: &Path) -> Result<Vec<String>> {
    let names = env::folder::names(folder);
    let names = names.map_err(|error| Error::io(format!("cannot read the directory {}", folder.display()), error))?;
    Ok(names.unwrap_or_default())
}

/// Files of a newer format would look damaged.
fn is_newer_format(error: &Error) -> bool {
    [SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, SqlState::FEATURE_NOT_SUPPORTED].contains(&error.state())
}
