//! The data folder: who it belongs to, and what is in it.
//!
//! `NODE` is a label: the node's name, the number of shards that the rows were spread over, and the format of
//! everything else in the folder. It also has the state of a change of the folder's shape (`layout.rs`).
//!
//! A folder of another node or of a newer format is refused by name, and so is one where the folder of a shard is missing: all of them
//! are there before `NODE` counts them. So is, before anything is changed, a new folder that is not empty, and one whose logs are
//! elsewhere than this start looks for them.
//!
//! A folder of an older format is labelled with the current one before anything else in it changes, so that the version that wrote
//! it refuses it from then on. A member may go back during a rolling upgrade, so the features in its topology guard it instead.
//! Only a member from before release 0.4 gets the current format, when it adopts the baseline (`cluster/baseline.rs`).

use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    config::NodeConfig,
    env::{self, Env, lock},
    error::{Error, Result},
    node::{grow, label},
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Grows with every release that adds a feature or changes an encoding: a single node has all features, and a backup may have any.
pub const FORMAT: u32 = 3;
/// The first format with the present encodings, which a member needs. Later ones only stand for features.
pub const MEMBER_FORMAT: u32 = 2;
/// Name of the identity file.
pub const FILE_NAME: &str = "NODE";

/// What the identity file says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub node_id: String,
    pub format: u32,
    pub shards: u16,
    /// One of several nodes; which ones is kept beside it.
    #[serde(default)]
    pub is_member: bool,
    /// A random number: whether a node that wants to join is the one that asked before.
    #[serde(default)]
    pub folder: u64,
    /// A single node of format 1 whose key-value data may not be in `kv.records` yet. [`finish_migration`] is due once it serves.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub is_migrating: bool,
    /// What is left of the conversion into a member of a cluster.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub growth: Option<grow::Step>,
    /// The number of cores that a change in progress leads to.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub target_cores: Option<u16>,
    /// The shards from `target_cores` on are empty.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub is_drained: bool,
    /// So many directories of shards beyond `shards` are to be removed.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub obsolete_shards: u16,
    /// It was restored from a backup, whose replication slots are yet to be invalidated, and its row expiry paused.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub is_restored: bool,
    /// It is new, and has neither served nor joined a running cluster. So its databases may still lack their first defaults.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub is_founding: bool,
}

impl Identity {
    /// The label of a folder that has one.
    pub async fn read(env: &Env, folder: &Path) -> Result<Identity> {
        let missing = || Error::corrupt(format!("the file {} is missing", folder.join(FILE_NAME).display()));
        read_identity(env, folder).await?.ok_or_else(missing)
    }

    /// Replaces a folder's label, durably.
    pub async fn write(&self, env: &Env, folder: &Path) -> Result<()> {
        label::write(env, folder, FILE_NAME, self).await
    }

    /// The number of cores that the node was last started with.
    pub fn cores(&self) -> u16 {
        self.target_cores.unwrap_or(self.shards)
    }
}

/// The one field that the labels of all formats have.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// What a start that did not come far may have left in a folder, and what file systems put there.
const NOBODYS: [&str; 3] = [lock::FILE_NAME, "NODE.new", "lost+found"];
/// The folders of shards, in both folders.
pub const SHARD_PREFIX: &str = "shard_";

/// The name of a shard's folder.
pub fn of_shard(shard: ShardId) -> String {
    format!("{SHARD_PREFIX}{shard}")
}

/// Where a shard has its temporary files.
pub fn temporary(config: &NodeConfig, shard: ShardId) -> PathBuf {
    config.data_dir.join("temporary").join(of_shard(shard))
}

/// Refuses folders that cannot be this node's. Changes nothing.
pub fn check(config: &NodeConfig) -> Result<()> {
    let (data, log) = (resolved(&config.data_dir)?, resolved(&config.wal_dir())?);
    check_places(&data, &log)?;
    let inside = log.strip_prefix(&data).ok().and_then(first_name);
    let data_names = names(&data)?;
    super::recover::refuse_unfinished(&data, &data_names)?;
    let log_names = names(&log)?;
    if data_names.iter().any(|name| name == FILE_NAME) {
        let has_logs = log_names.iter().any(|name| name.starts_with(SHARD_PREFIX));
        return if has_logs { Ok(()) } else { Err(logs_missing(&data, &log)) };
    }
    refuse_strangers("data", &data, data_names.iter().filter(|name| Some(*name) != inside.as_ref()))?;
    refuse_strangers("log", &log, log_names.iter())
}

/// Whether nothing was ever stored in a data folder.
pub fn is_new(config: &NodeConfig) -> Result<bool> {
    Ok(!names(&config.data_dir)?.iter().any(|name| name == FILE_NAME))
}

/// The two folders have folders of the same names in them, so neither may be where the other's are.
fn check_places(data: &Path, log: &Path) -> Result<()> {
    let collides = |name: &str| name.starts_with(SHARD_PREFIX) || name == FILE_NAME || NOBODYS.contains(&name);
    let below = |inner: &Path, outer: &Path| inner.strip_prefix(outer).ok().and_then(first_name);
    let place = match (below(log, data), below(data, log)) {
        _ if log == data => "is the data directory",
        (Some(name), _) if collides(&name) => "is in a part of the data directory that is already in use",
        (_, Some(name)) if collides(&name) => "has the data directory in place of a shard's log",
        _ => return Ok(()),
    };
    let message = format!("the log directory {} {place}", log.display());
    let hint = format!("Leave --wal-dir out (it is {}), or choose a directory of its own.", data.join("wal").display());
    Err(Error::new(SqlState::CONFIG_FILE_ERROR, message).with_hint(hint))
}

fn first_name(path: &Path) -> Option<String> {
    path.iter().next().map(|name| name.to_string_lossy().into_owned())
}

fn refuse_strangers<'n>(kind: &str, folder: &Path, found: impl Iterator<Item = &'n String>) -> Result<()> {
    let mut strangers = Vec::new();
    for name in found.filter(|name| !NOBODYS.contains(&name.as_str())) {
        // Made by a start that did not come far.
        if !name.starts_with(SHARD_PREFIX) || !names(&folder.join(name))?.is_empty() {
            strangers.push(name);
        }
    }
    let Some(first) = strangers.first() else { return Ok(()) };
    let message = format!("the {kind} directory {} is not empty, and does not belong to a node", folder.display());
    let count = strangers.len();
    let found = if count > 1 { format!("\"{first}\" and {} more", count - 1) } else { format!("\"{first}\"") };
    let hint = match (kind, strangers.iter().any(|name| name.starts_with(SHARD_PREFIX))) {
        ("data", true) => {
            format!("The file {FILE_NAME} is missing: restore it from a backup, or choose another --data-dir.")
        }
        ("data", false) => "Choose a directory that is empty or does not exist with --data-dir.".into(),
        (_, true) => {
            "These are the logs of another node, or its data directory is gone: choose another --wal-dir.".into()
        }
        (_, false) => "Choose a directory that is empty or does not exist with --wal-dir.".into(),
    };
    let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    Err(error.with_detail(format!("It contains {found}.")).with_hint(hint))
}

fn logs_missing(data: &Path, log: &Path) -> Error {
    let message = format!("the logs of the data directory {} are not in {}", data.display(), log.display());
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("Without them, what was committed last would be lost.")
        .with_hint("Start with the --wal-dir that the node had before.")
}

fn names(folder: &Path) -> Result<Vec<String>> {
    let failed = |error| Error::io(format!("cannot read the directory {}", folder.display()), error);
    match env::folder::names(folder) {
        // Whoever makes it is told that there is a file in its place.
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => Ok(Vec::new()),
        names => Ok(names.map_err(failed)?.unwrap_or_default()),
    }
}

fn resolved(folder: &Path) -> Result<PathBuf> {
    let failed = |error| Error::io(format!("cannot resolve the path {}", folder.display()), error);
    env::folder::resolved(folder).map_err(failed)
}

/// Makes or opens the data folder, and locks it. Changes nothing in one that exists.
pub fn open(config: &NodeConfig) -> Result<(lock::FolderLock, Identity)> {
    let (making, identifying) = (config.clone(), config.clone());
    env::glommio::block_on(move |env| async move { make_folders(&env, &making).await })?;
    let lock = lock::acquire(&config.data_dir)?;
    let found = env::glommio::block_on(move |env| async move { identify(&env, &identifying).await })?;
    for folder in [&config.data_dir, &config.wal_dir()] {
        check_shards(folder, found.shards)?;
    }
    Ok((lock, found))
}

fn format_for(is_member: bool) -> u32 {
    if is_member { MEMBER_FORMAT } else { FORMAT }
}

/// Labels a folder of an older format with the one that this build writes there.
pub fn upgrade(folder: &Path, found: Identity) -> Result<Identity> {
    let format = format_for(found.is_member);
    if found.format >= format {
        return Ok(found);
    }
    tracing::info!("upgrading the data directory from format {} to {format}", found.format);
    let is_migrating = found.is_migrating || (found.format == 1 && !found.is_member);
    relabel(folder, move |found| Identity { format, is_migrating, ..found })
}

/// Records that nothing of format 1 is left to migrate.
pub fn finish_migration(folder: &Path) -> Result<Identity> {
    relabel(folder, |found| Identity { is_migrating: false, ..found })
}

/// Records that the databases have their defaults.
pub async fn end_founding(env: &Env, folder: &Path) -> Result<()> {
    match read_identity(env, folder).await? {
        Some(found) if found.is_founding => Identity { is_founding: false, ..found }.write(env, folder).await,
        _ => Ok(()),
    }
}

fn relabel(folder: &Path, change: impl FnOnce(Identity) -> Identity + Send + 'static) -> Result<Identity> {
    let folder = folder.to_path_buf();
    env::glommio::block_on(move |env| async move {
        let changed = change(Identity::read(&env, &folder).await?);
        changed.write(&env, &folder).await.map(|()| changed)
    })
}

/// `None` if the folder has no label. A newer format is refused before its other fields are read, as these may have changed.
async fn read_identity(env: &Env, folder: &Path) -> Result<Option<Identity>> {
    let path = folder.join(FILE_NAME);
    match label::read(env, &path).await? {
        Some(Format { format }) if format > FORMAT => {
            let folder = folder.display();
            let message = format!("the data directory {folder} has format {format}; this distdb reads up to {FORMAT}");
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            Err(error.with_hint("Start it with the newer distdb that wrote it."))
        }
        _ => label::read(env, &path).await,
    }
}

/// The folders of all shards are there before the data folder is somebody's: where they are missing later, they were lost or are
/// elsewhere.
pub async fn make_folders(env: &Env, config: &NodeConfig) -> Result<()> {
    let (data, log, shards) = (&config.data_dir, &config.wal_dir(), config.cores as u16);
    let mut folders = vec![data.to_path_buf()];
    if env.file_len(&data.join(FILE_NAME)).await.ok().flatten().is_none() {
        folders
            .extend((0..shards).map(ShardId).flat_map(|shard| [data, log].map(|folder| folder.join(of_shard(shard)))));
    }
    for folder in &folders {
        let made = env.create_dir_all(folder).await;
        made.map_err(|error| Error::io(format!("cannot create the directory {}", folder.display()), error))?;
    }
    Ok(())
}

/// Fails if a shard's folder is not there: what it had must not be taken for nothing.
fn check_shards(folder: &Path, shards: u16) -> Result<()> {
    let found = names(folder)?;
    let missing = (0..shards).map(|shard| of_shard(ShardId(shard))).find(|name| !found.contains(name));
    missing.map_or(Ok(()), |name| {
        Err(Error::corrupt(format!("the directory {} is missing", folder.join(name).display()))
            .with_detail(format!("The node's rows are spread over {shards} shards, and each has its own part of them."))
            .with_hint("Put the directory back, or restore the node from a backup."))
    })
}

/// How many shards the node of a data folder has; `None` if no label says that it is one's.
pub async fn shards(env: &Env, folder: &Path) -> Result<Option<u16>> {
    Ok(read_identity(env, folder).await?.map(|found| found.shards))
}

/// The label of the data folder, which gets one if it is new.
pub async fn identify(env: &Env, config: &NodeConfig) -> Result<Identity> {
    let folder = &config.data_dir;
    match read_identity(env, folder).await? {
        Some(found) if found.node_id == config.node_id => Ok(found),
        Some(Identity { node_id, .. }) => {
            let folder = folder.display();
            let message =
                format!("the data directory {folder} belongs to node \"{node_id}\", not \"{}\"", config.node_id);
            let hint =
                format!("Start with --node-id {node_id}, or give this node a directory of its own (--data-dir).");
            Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
        }
        None => {
            let is_member = config.names_a_cluster();
            let new = new_identity(env, &config.node_id, config.cores as u16, format_for(is_member));
            let new = Identity { is_member, is_founding: true, ..new };
            new.write(env, folder).await.map(|()| new)
        }
    }
}

fn new_identity(env: &Env, node_id: &str, shards: u16, format: u32) -> Identity {
    // TOML has no numbers beyond 63 bits.
    Identity { node_id: node_id.to_owned(), format, shards, folder: env.random_u64() >> 1, ..Identity::default() }
}

/// Makes a folder a node's that has all of its data already, in this format.
pub async fn adopt(env: &Env, folder: &Path, node_id: &str, shards: u16, format: u32) -> Result<()> {
    Identity { is_restored: true, ..new_identity(env, node_id, shards, format) }.write(env, folder).await
}

#[cfg(test)]
mod tests {
    use crate::base::features::{Feature, Features};

    #[test]
    fn the_format_stands_for_all_features() {
        let newest = Features::supported().0.ilog2();
        let advice = "once this format is released, a new feature must raise FORMAT, which /restore/begin checks too";
        assert_eq!((super::FORMAT, newest), (3, Feature::ExactChanges as u32), "{advice}");
    }
}
