//! The data folder: who it belongs to, and what is in it.
//!
//! `NODE` is a label: the node's name, the number of shards that the rows were spread over, and the format of
//! everything else in the folder. A folder of another node, of another number of shards, or of a newer format is refused by
//! name, and so is one where the folder of a shard is missing: all of them are there before `NODE` is. So is, before anything
//! is changed, a new folder that is not empty, and one whose logs are elsewhere than this start looks for them.
//!
//! A folder of an older format is labelled with the current one before anything else in it changes, so that the version that wrote
//! it refuses it from then on.

use crate::{
    base::{ids::ShardId, sqlstate::SqlState},
    config::NodeConfig,
    env::{self, Env, lock},
    error::{Error, Result},
    node::label,
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Grows with every change that older versions of distdb could not read.
pub const FORMAT: u32 = 2;
/// Name of the identity file.
pub const FILE_NAME: &str = "NODE";

/// What the identity file says.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    node_id: String,
    format: u32,
    shards: u16,
    /// One of several nodes; which ones is kept beside it.
    #[serde(default)]
    is_member: bool,
    /// A random number: whether a node that wants to join is the one that asked before.
    #[serde(default)]
    folder: u64,
    /// A single node of format 1 whose key-value data may not be in `kv.records` yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_migrating: bool,
}

impl Identity {
    fn needs_migration(&self) -> bool {
        self.is_migrating || (self.format == 1 && !self.is_member)
    }
}

/// The one field that the labels of all formats have.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// What the identity file says that others need to know.
pub struct Opened {
    pub lock: lock::FolderLock,
    pub shards: u16,
    pub is_member: bool,
    pub folder: u64,
    /// [`finish_migration`] is due once the node serves.
    pub is_migrating: bool,
}

/// What a start that did not come far may have left in a folder, and what file systems put there.
const NOBODYS: [&str; 3] = [lock::FILE_NAME, "NODE.new", "lost+found"];
/// The folders of shards, in both folders.
pub const SHARD_PREFIX: &str = "shard_";

/// The name of a shard's folder.
pub fn of_shard(shard: ShardId) -> String {
    format!("{SHARD_PREFIX}{shard}")
}

/// Refuses folders that cannot be this node's. Changes nothing.
pub fn check(config: &NodeConfig) -> Result<()> {
    let (data, log) = (resolved(&config.data_dir)?, resolved(&config.wal_dir())?);
    check_places(&data, &log)?;
    let inside = log.strip_prefix(&data).ok().and_then(first_name);
    let data_names = names(&data)?;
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
    let hint = match (kind, first.starts_with(SHARD_PREFIX)) {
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

/// Makes or opens the data folder, and locks it.
pub fn open(config: &NodeConfig) -> Result<Opened> {
    let wanted = Identity {
        node_id: config.node_id.clone(),
        format: FORMAT,
        shards: config.cores as u16,
        is_member: config.cluster_nodes.len() > 1 || !config.join.is_empty(),
        folder: 0,
        is_migrating: false,
    };
    let (data, log) = (config.data_dir.clone(), config.wal_dir());
    let folder = data.clone();
    let shards = wanted.shards;
    env::glommio::block_on(move |env| async move { make_folders(&env, &data, &log, shards).await })?;
    let lock = lock::acquire(&folder)?;
    let found = env::glommio::block_on(move |env| async move { identify(&env, &folder, wanted).await })?;
    for folder in [&config.data_dir, &config.wal_dir()] {
        check_shards(folder, found.shards)?;
    }
    let is_migrating = found.needs_migration();
    let opened = Opened { lock, shards: found.shards, is_member: found.is_member, folder: found.folder, is_migrating };
    if found.format < FORMAT {
        tracing::info!("upgrading the data directory from format {} to {FORMAT}", found.format);
        relabel(&config.data_dir, move |found| Identity { format: FORMAT, is_migrating, ..found })?;
    }
    Ok(opened)
}

/// Records that nothing of format 1 is left to migrate.
pub fn finish_migration(folder: &Path) -> Result<()> {
    relabel(folder, |found| Identity { is_migrating: false, ..found })
}

fn relabel(folder: &Path, change: impl FnOnce(Identity) -> Identity + Send + 'static) -> Result<()> {
    let folder = folder.to_path_buf();
    env::glommio::block_on(move |env| async move {
        let missing = || Error::corrupt(format!("the file {} is missing", folder.join(FILE_NAME).display()));
        let found = read_identity(&env, &folder).await?.ok_or_else(missing)?;
        label::write(&env, &folder, FILE_NAME, &change(found)).await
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
async fn make_folders(env: &Env, data: &Path, log: &Path, shards: u16) -> Result<()> {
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

async fn identify(env: &Env, folder: &Path, wanted: Identity) -> Result<Identity> {
    if let Some(found) = read_identity(env, folder).await? {
        check_identity(&found, &wanted, folder)?;
        return Ok(found);
    }
    // TOML has no numbers beyond 63 bits.
    let wanted = Identity { folder: env.random_u64() >> 1, ..wanted };
    label::write(env, folder, FILE_NAME, &wanted).await?;
    Ok(wanted)
}

fn check_identity(found: &Identity, wanted: &Identity, folder: &Path) -> Result<()> {
    let folder = folder.display();
    let refuse = |message: String, hint: String| {
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
    };
    if found.node_id != wanted.node_id {
        return refuse(
            format!("the data directory {folder} belongs to node \"{}\", not \"{}\"", found.node_id, wanted.node_id),
            format!("Start with --node-id {}, or give this node a directory of its own (--data-dir).", found.node_id),
        );
    }
    // The migration reads the trees of a single node, as format 1 has laid them out.
    if found.needs_migration() && (found.shards != wanted.shards || wanted.is_member) {
        return refuse(
            format!("the data directory {folder} must be upgraded before its cores change or it joins a cluster"),
            format!("Start it once with --cores {} and without --cluster-nodes and --join.", found.shards),
        );
    }
    if found.shards != wanted.shards {
        return refuse(
            format!("the data directory {folder} is spread over {} shards, not {}", found.shards, wanted.shards),
            format!("Start with --cores {}; shards share cores where there are fewer.", found.shards),
        );
    }
    if wanted.is_member && !found.is_member {
        return refuse(
            format!("the data directory {folder} belongs to a single node"),
            "It cannot join a cluster: start without --cluster-nodes and --join, or with another --data-dir.".into(),
        );
    }
    Ok(())
}

/// Makes a folder a node's that has all of its data already, in this format.
pub async fn adopt(env: &Env, folder: &Path, node_id: &str, shards: u16, format: u32) -> Result<()> {
    let identity = Identity {
        node_id: node_id.to_owned(),
        format,
        shards,
        is_member: false,
        folder: env.random_u64() >> 1,
        is_migrating: false,
    };
    label::write(env, folder, FILE_NAME, &identity).await
}
