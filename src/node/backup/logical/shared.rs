//! The layout of a bucket or an encrypted directory: the backups are manifests over one set of chunks.
//!
//! ```text
//! backup-20261218-045012-01-ID   the manifest of a complete backup; ID is random
//! data/ID-HASH                   a chunk, under the id of the backup that has written it
//! running/ID                     the marker of a backup that has begun, written once
//! running/ID.alive               when that backup last made progress
//! ```
//!
//! Object storage has no locks that all servers implement, so deletion relies on the order of requests:
//!
//! - A backup writes its marker first. It then reuses only chunks of the manifests and markers that it sees. It writes the others
//!   under its own id, so a deleted name never returns.
//! - [`remove_old`] lists the chunks, finds no marker, and deletes the listed chunks that no manifest has. A backup that begins later
//!   cannot learn of these.
//! - The marker of a backup that seems dead is deleted first. A backup that misses its marker fails, so a wrong clock damages none.

use super::{
    Made,
    chunks::Chunk,
    draft::{EARLIER_MAX, Layout, Placed},
    manifest::Manifest,
};
use crate::{
    base::sqlstate::SqlState,
    env,
    error::{Error, Result},
    node::backup::{
        make::timed_name,
        store::{Store, has_shape, is_shared_backup, random_id, unless_damaged},
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
};

pub(super) const DATA: &str = "data";
const RUNNING: &str = "running";
const HEARTBEAT_SECONDS: u64 = 60;
/// A backup without a heartbeat for so long counts as killed.
const SILENCE_SECONDS_MAX: u64 = 30 * 60;
const MARKER_BYTES_MAX: u64 = 64;

pub(super) struct Shared {
    store: Store,
    id: String,
    name: String,
    /// The writer of each chunk that may be reused, by the hash in its name, and whether a complete backup has it.
    earlier: BTreeMap<String, (String, bool)>,
    last_heartbeat: AtomicU64,
    /// In a bucket that locks new objects: the time until which the lock of a chunk must last for it to be reused.
    lock_needed: Option<u64>,
}

/// The complete backups, newest first.
pub(super) fn names(store: &Store) -> Result<Vec<String>> {
    Ok(store.list("")?.into_iter().rev().filter(|name| is_shared_backup(name)).collect())
}

fn marker(id: &str) -> String {
    format!("{RUNNING}/{id}")
}

fn heartbeat(id: &str) -> String {
    format!("{RUNNING}/{id}.alive")
}

/// The ids of the backups that are running or were interrupted.
fn begun(store: &Store) -> Result<Vec<String>> {
    Ok(store.list(RUNNING)?.into_iter().filter(|id| has_shape(id, &[16])).collect())
}

/// Whether a backup that is not complete may still become so. The linked layout has a lock instead.
pub(super) fn has_running_backup(store: &Store) -> Result<bool> {
    Ok(store.is_shared() && !begun(store)?.is_empty())
}

fn stored_chunks(store: &Store) -> Result<impl Iterator<Item = String>> {
    Ok(store.list(DATA)?.into_iter().filter(|name| has_shape(name, &[16, 64])))
}

impl Shared {
    pub fn begin(store: &Store, taken_at: u64) -> Result<Shared> {
        let (id, (name, earlier, last_heartbeat)) = (random_id()?, Default::default());
        let mut shared = Shared { store: store.clone(), id, name, earlier, last_heartbeat, lock_needed: None };
        shared.beat()?;
        store.put(&marker(&shared.id), b"\n")?;
        // A lock counts from the write, so a backup of unchanged rows would otherwise have no protection in the end.
        shared.lock_needed = store.locked_until(&marker(&shared.id))?.map(|end| end.midpoint(env::wall_seconds()));

        let (begun, complete) = (begun(store)?, names(store)?);
        let stem = timed_name(taken_at, &complete)?;
        let number = |name: &String| name.strip_prefix(&stem)?.get(1..3)?.parse::<u8>().ok();
        let number = complete.iter().filter_map(number).max().map_or(1, |last| last.min(98) + 1);
        shared.name = format!("{stem}-{number:02}-{}", shared.id);
        for name in complete.iter().take(EARLIER_MAX) {
            let manifest = unless_damaged(Manifest::read(store, name), &mut Vec::new())?;
            for chunk in manifest.iter().flat_map(Manifest::chunks) {
                let Some(writer) = chunk.writer.clone() else { continue };
                shared.earlier.entry(store.name_of_hash(&chunk.sha256)).or_insert((writer, true));
            }
        }
        if begun.len() > 1 {
            for name in stored_chunks(store)? {
                if let Some((writer, hash)) = name.split_once('-').filter(|it| begun.iter().any(|id| id == it.0)) {
                    shared.earlier.entry(hash.to_owned()).or_insert((writer.to_owned(), false));
                }
            }
        }
        Ok(shared)
    }

    fn beat(&self) -> Result<()> {
        let now = env::wall_seconds();
        let period = now / HEARTBEAT_SECONDS;
        if self.last_heartbeat.swap(period, Ordering::Relaxed) == period {
            return Ok(());
        }
        self.store.put(&heartbeat(&self.id), now.to_string().as_bytes())
    }

    fn is_protected(&self, chunk: &Chunk) -> Result<bool> {
        Ok(self.lock_needed.is_none() || self.store.locked_until(&chunk.name(&self.store, ""))? >= self.lock_needed)
    }

    fn has_marker(&self) -> Result<bool> {
        Ok(self.store.get(&marker(&self.id), MARKER_BYTES_MAX)?.is_some())
    }
}

impl Layout for Shared {
    fn put(&self, chunk: &Chunk, rows: &[u8]) -> Result<Placed> {
        self.beat()?;
        let (store, mut damage) = (&self.store, Vec::new());
        let written_by = |id: &String| Chunk { writer: Some(id.clone()), ..chunk.clone() };
        if let Some((writer, is_complete)) = self.earlier.get(&store.name_of_hash(&chunk.sha256)) {
            match written_by(writer).read(store, "") {
                Ok(_) if !self.is_protected(&written_by(writer))? => {}
                Ok(_) => return Ok(Placed { writer: Some(writer.clone()), ..Placed::default() }),
                Err(error) if *is_complete && error.state() == SqlState::DATA_CORRUPTED => damage.push(error),
                // It may be archived, or on a failed disk. If the whole store is down, the write says so.
                Err(_) => {}
            }
        }
        let (own, compressed) = (written_by(&self.id), lz4_flex::block::compress(rows));
        store.put(&own.name(store, ""), &compressed)?;
        Ok(Placed { writer: own.writer, written_bytes: Some(compressed.len()), damage })
    }

    fn publish(&self, manifest: &Manifest) -> Result<String> {
        if self.has_marker()? {
            manifest.write(&self.store, &self.name)?;
            if self.has_marker()? {
                return self.store.delete(&marker(&self.id)).map(|()| self.name.clone());
            }
            self.store.delete(&self.name)?;
        }
        Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, "another backup has removed the chunks of this one")
            .with_detail("This one seemed to have made no progress for 30 minutes.")
            .with_hint("Check the clocks of the machines that make backups, and run the backup again."))
    }
}

impl Drop for Shared {
    /// After a failure the marker stays, so that the next backup reuses the chunks.
    fn drop(&mut self) {
        // Otherwise it expires.
        let _ = self.store.delete(&heartbeat(&self.id));
    }
}

fn is_alive(store: &Store, id: &str) -> Result<bool> {
    let text = unless_damaged(store.get(&heartbeat(id), MARKER_BYTES_MAX), &mut Vec::new())?.flatten();
    let seconds = text.and_then(|text| String::from_utf8(text).ok()?.parse::<u64>().ok());
    Ok(seconds.is_some_and(|seconds| seconds.abs_diff(env::wall_seconds()) < SILENCE_SECONDS_MAX))
}

/// Deletes the backups of these names, except the one just made. Unless another backup is running, it also deletes the unused chunks.
pub(super) fn remove_old(store: &Store, old: &[String], has_keep: bool, made: &mut Made) -> Result<()> {
    for name in old {
        if store.path(name) != made.folder {
            store.delete(name)?;
            made.removed.push(store.path(name));
        }
    }
    let others = begun(store)?;
    for id in &others {
        if is_alive(store, id)? {
            return Ok(());
        }
    }
    others.iter().flat_map(|id| [marker(id), heartbeat(id)]).try_for_each(|name| store.delete(&name))?;
    if has_keep || !others.is_empty() { remove_unused_chunks(store, &mut made.damage) } else { Ok(()) }
}

fn remove_unused_chunks(store: &Store, damage: &mut Vec<Error>) -> Result<()> {
    let mut unused = BTreeSet::from_iter(stored_chunks(store)?.map(|name| format!("{DATA}/{name}")));
    let (kept, mut unreadable) = (names(store)?, Vec::new());
    for name in &kept {
        for chunk in unless_damaged(Manifest::read(store, name), &mut unreadable)?.iter().flat_map(Manifest::chunks) {
            unused.remove(&chunk.name(store, name));
        }
    }
    // These must have been all manifests at a moment without markers. A backup deletes its marker after it writes its manifest.
    if !begun(store)?.is_empty() || names(store)? != kept || !begun(store)?.is_empty() {
        return Ok(());
    }
    if !unreadable.is_empty() {
        let detail = "No chunks are deleted while it is unknown which ones that backup needs.";
        damage.extend(unreadable.into_iter().map(|error| error.with_detail(detail)));
        return Ok(());
    }
    store.delete_all(&Vec::from_iter(unused))
}
