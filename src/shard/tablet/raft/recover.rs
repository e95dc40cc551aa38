//! Replicas as the log tells of them at a start, and the file that says from where the log is needed.

use super::{Replicas, arrive::Slot, record::Record};
use crate::{
    base::{ids::TabletId, sqlstate::SqlState},
    env::{Env, File, OpenOptions},
    error::{Error, Result},
    replication::raft::{Entry, HardState, Index, Stored, Write},
    storage::{log::LogPosition, lsm},
    txn::Follower,
};
use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
};

/// What reading the log adds up to.
#[derive(Default)]
pub struct Recovered {
    by_tablet: BTreeMap<TabletId, Kept>,
    /// Position behind the last record.
    end: LogPosition,
}

/// One replica.
#[derive(Default)]
pub(super) struct Kept {
    pub incarnation: u32,
    pub stored: Stored,
    /// Where its tree is.
    pub slot: Slot,
    /// Where writes begin, by the index of their first entry.
    pub placed: VecDeque<(u64, LogPosition)>,
    hard_state: HardState,
    /// By index; those up to the base are not needed.
    entries: BTreeMap<u64, Entry>,
    /// Its base was found.
    is_based: bool,
}

impl Recovered {
    /// Nothing yet; the first record begins at `position`.
    pub fn reading_from(position: LogPosition) -> Recovered {
        Recovered { end: position, ..Recovered::default() }
    }

    /// Takes the next record of the log in, whoever it belongs to.
    pub fn pass(&mut self, end: LogPosition) {
        self.end = end;
    }

    /// Takes the next record in, which is a replica's.
    pub fn visit(&mut self, end: LogPosition, bytes: &[u8]) -> Result<()> {
        let start = std::mem::replace(&mut self.end, end);
        let (tablet, record) = Record::decode(bytes)?;
        match record {
            Record::Removed => {
                self.by_tablet.remove(&tablet);
            }
            Record::Wrote(write) => self.by_tablet.entry(tablet).or_default().write(start, write),
            Record::Base(base) => {
                let kept = self.by_tablet.entry(tablet).or_default();
                kept.is_based = true;
                kept.incarnation = base.incarnation;
                kept.hard_state = base.state.hard_state;
                kept.slot = Slot(base.snapshot.handle);
                kept.stored.base = base.snapshot.id;
                kept.stored.membership = base.snapshot.membership;
                kept.stored.applied.0 = base.applied;
            }
        }
        Ok(())
    }

    /// The Raft log of each replica and the name of its directory, for offline inspection.
    pub fn into_logs(self) -> impl Iterator<Item = Result<(TabletId, String, Stored)>> {
        self.into_kept()
            .map(|(tablet, _, kept)| kept.map(|kept| (tablet, kept.slot.directory_name(tablet), kept.stored)))
    }

    /// The replicas there are, with their incarnations, as far as these are known; or what is wrong with them.
    pub(super) fn into_kept(self) -> impl Iterator<Item = (TabletId, Option<u32>, Result<Kept>)> {
        self.by_tablet
            .into_iter()
            .map(|(tablet, kept)| (tablet, kept.is_based.then_some(kept.incarnation), kept.settle(tablet)))
    }
}

impl Kept {
    fn write(&mut self, start: LogPosition, write: Write) {
        self.hard_state = write.hard_state;
        if let Some(snapshot) = write.snapshot {
            self.entries.clear();
            self.placed.clear();
            self.slot = Slot(snapshot.handle);
            self.stored.base = snapshot.id;
            self.stored.membership = snapshot.membership;
            self.stored.applied = snapshot.id.index;
        }
        if let Some(cut) = write.truncate_from {
            self.entries.split_off(&cut.0);
        }
        if let Some(first) = write.entries.first() {
            self.entries.split_off(&first.id.index.0);
            self.placed.push_back((first.id.index.0, start));
        }
        self.entries.extend(write.entries.into_iter().map(|entry| (entry.id.index.0, entry)));
    }

    /// Puts the entries behind the base in order.
    fn settle(mut self, tablet: TabletId) -> Result<Kept> {
        let base = self.stored.base.index.0;
        let entries = self.entries.split_off(&(base + 1));
        let follows = entries.keys().zip(base + 1..).all(|(index, expected)| *index == expected);
        if !self.is_based || !follows {
            let message = format!("the log lacks entries of tablet {tablet} behind {base}");
            let hint = "Remove the replica and add it anew; the others have its data.";
            return Err(Error::corrupt(message).with_hint(hint));
        }
        self.stored.entries = entries.into_values().collect();
        self.stored.hard_state = self.hard_state;
        Ok(self)
    }
}

/// The file beside the log: magic, position, checksum.
const FILE: &str = "needed-from";
const MAGIC: u64 = u64::from_le_bytes(*b"distdbNF");

/// From where on the log is needed, if that was ever said.
pub async fn read_needed(env: &Env, folder: &Path) -> Result<Option<LogPosition>> {
    let path = folder.join(FILE);
    let doing = |error| Error::io(format!("cannot read {}", path.display()), error);
    if !env.exists(&path).await.map_err(doing)? {
        return Ok(None);
    }
    let file = env.open(&path, OpenOptions::reading()).await.map_err(doing)?;
    let bytes = file.read_at(0, BLOCK_BYTES).await.map_err(doing)?;
    let word = |place: usize| bytes.get(place..place + 8).and_then(|word| word.try_into().ok()).map(u64::from_le_bytes);
    match (word(0), word(8), word(16)) {
        (Some(MAGIC), Some(position), Some(checksum)) if checksum == check(position) => Ok(Some(LogPosition(position))),
        _ => Err(Error::corrupt(format!("{} is damaged", path.display()))
            .with_hint("Restore it from a backup, or remove the node and add it anew.")),
    }
}

/// Says, durably, from where on the log is needed.
pub async fn write_needed(env: &Env, folder: &Path, position: LogPosition) -> Result<()> {
    let words = [MAGIC, position.0, check(position.0)];
    let bytes: Vec<u8> = words.into_iter().flat_map(u64::to_le_bytes).collect();
    let written = env.replace_file(folder, FILE, &bytes).await;
    written.map_err(|error| Error::io(format!("cannot write {}", folder.join(FILE).display()), error))
}

/// Bytes of the file: the least that is read and written.
const BLOCK_BYTES: usize = File::ALIGNMENT;

fn check(position: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&position.to_le_bytes(), MAGIC)
}

impl Replicas {
    /// Starts a replica as the log tells of it. One whose tree is damaged starts without a tree, and is rebuilt.
    pub(super) async fn start_kept(&self, tablet: TabletId, kept: Kept) -> Result<()> {
        let Kept { incarnation, placed, slot, mut stored, .. } = kept;
        let (follower, damage) = match self.open_kept_tree(tablet, slot, incarnation).await {
            Err(error) if error.state() == SqlState::DATA_CORRUPTED => (None, Some(error)),
            opened => (Some(opened?), None),
        };
        stored.applied = stored.applied.max(Index(follower.as_ref().map_or(0, |follower| follower.end().0)));
        let replica = self.start_replica(tablet, incarnation, stored, follower, slot)?;
        *replica.placed.borrow_mut() = placed;
        if let Some(error) = damage {
            tracing::error!(%tablet, %error, "a replica is damaged, and serves nothing until it has a sound copy");
            self.note_damage(&replica, error);
        }
        Ok(())
    }

    async fn open_kept_tree(&self, tablet: TabletId, slot: Slot, incarnation: u32) -> Result<Follower> {
        // Every replica has a tree before its first record. An empty one in its place would claim entries that it lacks.
        let (env, dir) = (self.env(), self.dir_of(tablet, slot));
        if !lsm::is_tree(env, &dir).await? {
            return Err(Error::corrupt(format!("the tree in {} is missing", dir.display())));
        }
        let follower = self.open_tree(tablet, slot, incarnation).await?;
        let beside = self.dir_of(tablet, slot.other());
        if lsm::is_tree(env, &beside).await? {
            // A snapshot that came too late to be installed, or the state before one.
            lsm::clear(env, &beside).await?;
        }
        Ok(follower)
    }
}
