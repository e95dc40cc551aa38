//! Turns the tree of a local tablet into the first replica of a Raft group, without copying a row.
//!
//! A local tablet numbers its writes by byte position in the core's log, a replica by Raft index. The group therefore starts with a
//! base whose index is the position that the tree is flushed to. No entry before it exists, so every later replica gets a snapshot.
//!
//! These functions work on a closed core whose tree needs nothing of its log. Each can be repeated after a crash.

use super::{arrive::Slot, record};
use crate::{
    base::ids::TabletId,
    env::Env,
    error::{Error, Result},
    replication::raft::{EntryId, HardState, Index, Membership, ReplicaId, Snapshot, Term, Write},
    storage::{
        log::{self, Log, LogPosition},
        lsm::{self, Lsm, Reached, Stored},
    },
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The directory of a core's replicas, within that of its own tree.
pub const REPLICAS_DIR: &str = "tablets";

/// Where a tablet's first replica has its tree, on the core whose own tree is in `own`.
pub fn tree_dir(own: &Path, tablet: TabletId) -> PathBuf {
    own.join(REPLICAS_DIR).join(Slot(0).directory_name(tablet))
}

/// Renames the files of a core's own tree into the directory of a replica.
pub async fn move_tree(env: &Env, own: &Path, tablet: TabletId) -> Result<()> {
    let to = tree_dir(own, tablet);
    let doing = |error| Error::io(format!("cannot move the tree in {} to {}", own.display(), to.display()), error);
    env.create_dir_all(&to).await.map_err(doing)?;
    for name in files(env, own).await.map_err(doing)? {
        env.rename(&own.join(&name), &to.join(&name)).await.map_err(doing)?;
    }
    env.sync_dir(&to).await.map_err(doing)?;
    env.sync_dir(own).await.map_err(doing)
}

/// Gives a core whose tree was moved an empty own tree and a new log, in which each of `replicas` is the only voter of its group.
pub async fn replace_log(
    env: &Env,
    own: lsm::Options,
    log: log::Options,
    replicas: &[(TabletId, ReplicaId)],
) -> Result<()> {
    let mut records = Vec::new();
    for &(tablet, id) in replicas {
        let dir = tree_dir(&own.dir, tablet);
        let tree = Stored::read(env, &dir).await?.ok_or_else(|| crate::tablet::tree_missing(&dir, &log.dir))?;
        records.push(record::base(tablet, &first_base(id, tree.state.flushed)));
    }
    for dir in [&own.dir, &log.dir] {
        let doing = |error| Error::io(format!("cannot clear {}", dir.display()), error);
        for name in files(env, dir).await.map_err(doing)? {
            env.remove(&dir.join(name)).await.map_err(doing)?;
        }
        env.sync_dir(dir).await.map_err(doing)?;
    }
    let own = Lsm::open(env, own).await?;
    let log = Log::open(env, log, LogPosition::default(), |_, _| Ok(())).await?;
    for record in &records {
        let end = log.append(&[record])?;
        log.durable(end).await?;
    }
    own.close().await?;
    log.close().await?;
    // Without this proof, a lost log would pass for that of a core without replicas.
    own.note_reached(Reached { extent: own.extent(), log: log.end() }).await
}

fn first_base(id: ReplicaId, flushed: LogPosition) -> record::Base {
    // Index 0 stands for an empty group, which a new replica would match without a snapshot.
    let (index, term) = (Index(flushed.0.max(1)), Term(1));
    let state = Write {
        number: Default::default(),
        hard_state: HardState { term, vote: None, commit: index },
        snapshot: None,
        truncate_from: None,
        entries: Vec::new(),
    };
    let membership = Arc::new(Membership::new(&[id], &[]));
    let snapshot = Snapshot { id: EntryId { index, term }, membership, handle: Slot(0).0 };
    record::Base { incarnation: id.incarnation, applied: index.0, snapshot, state }
}

/// The files of the tree or log in a directory, which may be the root of a file system.
async fn files(env: &Env, dir: &Path) -> std::io::Result<Vec<String>> {
    let mut names = env.list(dir).await?;
    names.retain(|name| name != REPLICAS_DIR && name != "lost+found");
    Ok(names)
}
