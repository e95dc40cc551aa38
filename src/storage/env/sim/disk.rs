//! A disk, what its faults are, and what a crash leaves of it.
//!
//! Every 512-byte sector has the content that is safe and the versions written since. A sync (or the completion of an
//! O_DSYNC write) makes the newest version it covers the safe one. At a crash each sector keeps its safe content or
//! any one of the later versions, by chance and independently of all others: so writes tear at sectors, are lost,
//! and overtake each other. A write counts from the moment it was started. Names work the same way: creations, renames
//! and removals since the last sync of their folder are each kept or lost (a rename is never half done).

use super::random::Random;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    rc::Rc,
};

const SECTOR: usize = 512;

/// What may go wrong on a disk. All off by default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// Reads that fail with EIO, in a million.
    pub read_errors: u32,
    /// Writes that fail with EIO, in a million; what they wrote may or may not survive a crash.
    pub write_errors: u32,
    /// Syncs that fail with EIO, in a million; what they should cover stays unsynced.
    pub sync_errors: u32,
    /// Reads that return one flipped bit, in a million.
    pub flipped_reads: u32,
    /// How many times longer operations take than usual; 0 is as usual.
    pub slower: u32,
    /// Bytes beyond which files cannot grow (ENOSPC).
    pub capacity_bytes: Option<u64>,
    /// The node halts when its disk operation of this number (from 1) starts; that one may be done in part.
    pub stop_at_operation: Option<u64>,
    /// Syncs and O_DSYNC writes report success without making anything safe: the control for every durability test.
    pub syncs_lie: bool,
}

/// A write of which not everything is safe: each of its sectors has a later version than the safe one.
#[derive(Clone)]
struct Unsafe {
    number: u64,
    /// The first sector.
    first: u64,
    bytes: Rc<[u8]>,
    /// Sectors of which it, or a later write, was made safe.
    gone: BTreeSet<u64>,
}

impl Unsafe {
    fn sectors(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let sectors = (self.first..).zip(self.bytes.as_chunks::<SECTOR>().0.iter().map(|sector| &sector[..]));
        sectors.filter(|(sector, _)| !self.gone.contains(sector))
    }

    fn overlaps(&self, other: &Unsafe) -> bool {
        let end = |write: &Unsafe| write.first + (write.bytes.len() / SECTOR) as u64;
        self.first < end(other) && other.first < end(self)
    }
}

/// A file's content, with or without a name. Copies share what neither has changed.
#[derive(Clone, Default)]
pub(super) struct Inode {
    /// What reads see.
    pub(super) live: Rc<Vec<u8>>,
    /// What a crash cannot take away.
    safe: Rc<Vec<u8>>,
    /// Oldest first.
    writes: Vec<Unsafe>,
    /// Completed writes not covered by a sync yet.
    pub(super) completed: BTreeSet<u64>,
}

#[derive(Clone)]
pub(super) enum NameChange {
    Create(PathBuf, u64),
    Rename(PathBuf, PathBuf, u64),
    Remove(PathBuf),
}

impl NameChange {
    pub(super) fn folder(&self) -> &Path {
        let path = match self {
            NameChange::Create(path, _) | NameChange::Rename(_, path, _) | NameChange::Remove(path) => path,
        };
        path.parent().unwrap_or(Path::new(""))
    }

    pub(super) fn apply(&self, names: &mut BTreeMap<PathBuf, u64>) {
        match self {
            NameChange::Create(path, inode) => {
                names.insert(path.clone(), *inode);
            }
            NameChange::Rename(from, to, inode) => {
                if names.get(from) == Some(inode) {
                    names.remove(from);
                }
                names.insert(to.clone(), *inode);
            }
            NameChange::Remove(path) => {
                names.remove(path);
            }
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) inodes: BTreeMap<u64, Inode>,
    pub(super) names: BTreeMap<PathBuf, u64>,
    pub(super) safe_names: BTreeMap<PathBuf, u64>,
    pub(super) changes: Vec<NameChange>,
    pub(super) folders: BTreeSet<PathBuf>,
    pub(super) next_inode: u64,
    pub(super) next_write: u64,
    pub(super) size_bytes: Option<u64>,
}

impl State {
    /// Removed files do not count, although their contents are kept for a crash that undoes the removal.
    pub(super) fn used_bytes(&self) -> u64 {
        self.names.values().filter_map(|inode| self.inodes.get(inode)).map(|inode| inode.live.len() as u64).sum()
    }
}

/// A node's disk, shared by its cores. Clones share it; see [`Disk::copy`].
#[derive(Clone, Default)]
pub struct Disk(pub(super) Rc<Shared>);

#[derive(Default)]
pub(super) struct Shared {
    pub(super) state: RefCell<State>,
    pub(super) faults: Cell<Faults>,
    pub(super) operations: Cell<u64>,
    pub(super) failed: Cell<u64>,
}

impl Disk {
    /// An empty disk.
    pub fn new() -> Disk {
        Disk::default()
    }

    fn from_state(state: State) -> Disk {
        Disk(Rc::new(Shared { state: RefCell::new(state), ..Shared::default() }))
    }

    /// A disk of its own with the same content.
    pub fn copy(&self) -> Disk {
        Disk::from_state(self.0.state.borrow().clone())
    }

    /// Gives the file system a size. Unlike [`Faults::capacity_bytes`], the node can ask for it, and it outlasts a crash.
    pub fn set_size(&self, bytes: u64) {
        self.0.state.borrow_mut().size_bytes = Some(bytes);
    }

    /// The free bytes and the size, if it has one.
    pub fn space(&self) -> Option<(u64, u64)> {
        let state = self.0.state.borrow();
        state.size_bytes.map(|size| (size.saturating_sub(state.used_bytes()), size))
    }

    /// Copies a directory of another disk to this one, durably.
    pub fn copy_directory(&self, to: &Path, other: &Disk, from: &Path) {
        let (mut state, other) = (self.0.state.borrow_mut(), other.0.state.borrow());
        let moved =
            |path: &PathBuf| path.strip_prefix(from).ok().map(|rest| to.iter().chain(rest).collect::<PathBuf>());
        state.folders.extend(other.folders.iter().filter_map(moved).chain(to.ancestors().map(Path::to_path_buf)));
        for (path, inode) in &other.names {
            let (Some(path), live) = (moved(path), other.inodes[inode].live.clone()) else { continue };
            let number = state.next_inode + 1;
            state.next_inode = number + 1;
            state.inodes.insert(number, Inode { safe: live.clone(), live, ..Inode::default() });
            state.names.insert(path.clone(), number);
            state.safe_names.insert(path, number);
        }
    }

    /// How many operations have failed.
    pub fn failed_operations(&self) -> u64 {
        self.0.failed.get()
    }

    /// Switches faults on and off.
    pub fn set_faults(&self, faults: Faults) {
        self.0.faults.set(faults);
    }

    /// Operations started so far.
    pub fn operations(&self) -> u64 {
        self.0.operations.get()
    }

    /// Names and lengths of all files, for tests.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let state = self.0.state.borrow();
        state.names.iter().map(|(path, inode)| (path.clone(), state.inodes[inode].live.len() as u64)).collect()
    }

    /// Whether power loss could take something from it now.
    pub fn has_unsynced(&self) -> bool {
        self.0.state.borrow().inodes.values().any(|inode| !inode.writes.is_empty())
    }

    /// What a file holds.
    pub fn read(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.0.state.borrow();
        state.inodes.get(state.names.get(path)?).map(|inode| inode.live.to_vec())
    }

    /// Flips a bit on the medium; false when there is no such byte.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u8) -> bool {
        let mut state = self.0.state.borrow_mut();
        let Some(inode) = state.names.get(path).copied() else { return false };
        let Some(inode) = state.inodes.get_mut(&inode) else { return false };
        let at = offset as usize;
        let (Some(live), safe) = (Rc::make_mut(&mut inode.live).get_mut(at), Rc::make_mut(&mut inode.safe).get_mut(at))
        else {
            return false;
        };
        *live ^= 1 << (bit % 8);
        if let Some(safe) = safe {
            *safe ^= 1 << (bit % 8);
        }
        true
    }

    /// Changes what the medium holds of a file, behind everybody's back; false when there is no such file. For disks that
    /// nobody uses.
    pub fn tamper(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut state = self.0.state.borrow_mut();
        let Some(inode) = state.names.get(path).copied() else { return false };
        let Some(inode) = state.inodes.get_mut(&inode) else { return false };
        change(Rc::make_mut(&mut inode.live));
        inode.safe = inode.live.clone();
        true
    }

    /// Loses a file, as [`Disk::tamper`] changes one.
    pub fn lose(&self, path: &Path) -> bool {
        let mut state = self.0.state.borrow_mut();
        state.safe_names.remove(path);
        state.names.remove(path).is_some()
    }

    /// What power loss leaves. This one is empty then.
    pub(super) fn after_crash(&self, random: &mut Random) -> Disk {
        let mut state = self.0.state.take();
        for change in std::mem::take(&mut state.changes) {
            if random.below(2) == 0 {
                change.apply(&mut state.safe_names);
            }
        }
        state.names = state.safe_names.clone();
        let named: BTreeSet<u64> = state.names.values().copied().collect();
        state.inodes.retain(|number, _| named.contains(number));
        for inode in state.inodes.values_mut() {
            inode.crash(random);
        }
        Disk::from_state(state)
    }

    /// What the end of the process leaves: everything that was completed, and what was under way. This one is empty then.
    pub(super) fn after_kill(&self) -> Disk {
        let mut state = self.0.state.take();
        for inode in state.inodes.values_mut() {
            for write in std::mem::take(&mut inode.writes) {
                write.sectors().for_each(|(sector, bytes)| put(&mut inode.live, sector, bytes));
            }
            inode.safe = inode.live.clone();
            inode.completed.clear();
        }
        state.safe_names = state.names.clone();
        state.changes.clear();
        Disk::from_state(state)
    }
}

/// Puts a sector into a file, growing it.
fn put(content: &mut Rc<Vec<u8>>, sector: u64, bytes: &[u8]) {
    put_at(Rc::make_mut(content), sector as usize * SECTOR, bytes);
}

fn put_at(content: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    let end = at + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[at..end].copy_from_slice(bytes);
}

impl Inode {
    fn crash(&mut self, random: &mut Random) {
        let (live_len, writes) = (self.live.len(), std::mem::take(&mut self.writes));
        let mut versions: BTreeMap<u64, Vec<&[u8]>> = BTreeMap::new();
        for (sector, bytes) in writes.iter().flat_map(Unsafe::sectors) {
            versions.entry(sector).or_default().push(bytes);
        }
        for (sector, versions) in versions {
            let kept = random.below(versions.len() as u64 + 1);
            if let Some(bytes) = kept.checked_sub(1).and_then(|index| versions.get(index as usize)) {
                put(&mut self.safe, sector, bytes);
            }
        }
        if self.safe.len() > live_len && random.below(2) == 0 {
            // A cut that was not synced may have happened.
            Rc::make_mut(&mut self.safe).truncate(live_len);
        }
        self.live = self.safe.clone();
        self.completed.clear();
    }

    pub(super) fn start_write(&mut self, number: u64, offset: u64, bytes: &[u8]) {
        let first = offset / SECTOR as u64;
        self.writes.push(Unsafe { number, first, bytes: bytes.into(), gone: BTreeSet::new() });
    }

    pub(super) fn complete_write(&mut self, number: u64, offset: u64, bytes: &[u8]) {
        put_at(Rc::make_mut(&mut self.live), offset as usize, bytes);
        self.completed.insert(number);
    }

    /// Makes the sectors of one write safe.
    pub(super) fn make_write_safe(&mut self, number: u64) {
        if let Some(at) = self.writes.iter().position(|write| write.number == number) {
            self.make_safe_at(at);
        }
        self.completed.remove(&number);
    }

    /// Makes what was completed before a sync began safe.
    pub(super) fn make_safe(&mut self, completed: &BTreeSet<u64>) {
        let is_covered = |write: &Unsafe| completed.contains(&write.number);
        while let Some(at) = self.writes.iter().position(is_covered) {
            self.make_safe_at(at);
        }
        self.completed.retain(|number| !completed.contains(number));
        if self.safe.len() != self.live.len() {
            Rc::make_mut(&mut self.safe).resize(self.live.len(), 0);
        }
    }

    /// Makes a write safe: versions of its sectors from before it are over.
    fn make_safe_at(&mut self, at: usize) {
        let write = self.writes.remove(at);
        if write.gone.is_empty() {
            put_at(Rc::make_mut(&mut self.safe), write.first as usize * SECTOR, &write.bytes);
        } else {
            write.sectors().for_each(|(sector, bytes)| put(&mut self.safe, sector, bytes));
        }
        for before in self.writes[..at].iter_mut().filter(|before| before.overlaps(&write)) {
            before.gone.extend(write.sectors().map(|(sector, _)| sector));
        }
        self.writes.retain(|write| write.gone.is_empty() || write.sectors().next().is_some());
    }

    pub(super) fn truncate(&mut self, len: usize) {
        if self.live.len() != len {
            Rc::make_mut(&mut self.live).resize(len, 0);
        }
        let first_cut = (len.div_ceil(SECTOR)) as u64;
        for write in &mut self.writes {
            let left = first_cut.saturating_sub(write.first) as usize * SECTOR;
            if left < write.bytes.len() {
                write.bytes = write.bytes[..left].into();
            }
        }
        self.writes.retain(|write| write.sectors().next().is_some());
    }
}
