//! The order of a memtable: a B+ tree of places in its arena.
//!
//! A node keeps, beside each entry's place, the first eight bytes of its key that differ within the node (its *head*): most
//! comparisons are then of two integers that lie side by side, and a lookup costs a few cache misses instead of one per
//! comparison. Nodes only ever split; an entry may be replaced, but is never removed.
//!
//! ```text
//!          inner  [ head | place of the child's first entry | child ] …
//!         /     \
//!     leaf  <->  leaf   [ head | place ] …     shared_bytes: what all keys of the node begin with
//! ```
//!
//! Invariants: entries are ordered by (key, newest first); all leaves are at the same depth; the first child of an inner
//! node stands for everything below the second one's first entry, so its own head decides nothing.

mod builder;
mod leaves;

pub use builder::Builder;

use super::arena::Place;
use super::head::{common_bytes, compare_start, head_of, partition_point};
use super::memory::Recycler;
use super::memtable::Memtable;
use super::retention::{Provisional, Resolution};
use crate::base::{steps, time::Timestamp};
use leaves::Leaves;
use std::{cmp::Ordering, hint::black_box, rc::Rc};

const FAN_OUT: usize = 64;
/// Runs of keys that are told apart; see [`Tree::recent`].
const RUNS: usize = 16;
const NO_PLACE: u32 = u32::MAX;
/// A node has a copy of so much of its keys' common prefix, which saves a cache miss in the arena.
const START_BYTES: usize = 32;
/// Heads or places in a cache line.
const PER_LINE: usize = 8;

/// The keys of a node, in order.
#[derive(Clone)]
struct Keys {
    len: usize,
    /// All keys of the node begin with the same bytes, this many.
    shared_bytes: usize,
    start: [u8; START_BYTES],
    heads: [u64; FAN_OUT],
    places: [Option<Place>; FAN_OUT],
}

pub struct Leaf {
    keys: Keys,
    /// A bit for each slot. If it is set, the next entry is an older version of the same key. If not, it may still be one.
    has_older: u64,
    previous: u32,
    next: u32,
}

impl Leaf {
    #[inline]
    fn insert(&mut self, memtable: &Memtable, slot: usize, key: &[u8], place: Place, has_older: bool) {
        // Adding the upper bits to themselves shifts them by one.
        self.has_older += ((self.has_older >> slot) + u64::from(has_older)) << slot;
        self.keys.insert(memtable, slot, key, place);
    }
}

struct Inner {
    keys: Keys,
    children: [u32; FAN_OUT],
}

/// A place among the entries, valid for the tree's state it was taken from.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub leaf: u32,
    slot: u32,
    generation: u64,
}

impl Position {
    pub fn is_first_in_leaf(self) -> bool {
        self.slot == 0
    }
}

impl Default for Position {
    fn default() -> Position {
        Position { leaf: NO_PLACE, slot: 0, generation: u64::MAX }
    }
}

/// See the module.
#[derive(Default)]
#[expect(clippy::vec_box, reason = "nodes are large: a list that grows moves pointers only")]
pub struct Tree {
    leaves: Leaves,
    inners: Vec<Box<Inner>>,
    /// Number of inner levels; with none the root is the only leaf.
    height: usize,
    root: u32,
    last_leaf: u32,
    /// Where the last key of each run has gone, a run being the keys of an index in a partition. They often come in order, as
    /// serial numbers and times do, and then the next one needs no descent. RocksDB calls it an insert hint.
    recent: [u32; RUNS],
    generation: u64,
}

impl Tree {
    pub(super) fn recycling(recycler: &Rc<Recycler>) -> Tree {
        Tree { leaves: Leaves::recycling(recycler), ..Tree::default() }
    }

    /// Adds a leaf behind the last one, unless it is empty.
    fn add_leaf(&mut self, memtable: &Memtable, mut keys: Keys) -> Option<(Place, u32)> {
        let first = keys.places[0]?;
        keys.narrow(memtable);
        let number = self.leaves.len() as u32;
        let previous = number.checked_sub(1).unwrap_or(NO_PLACE);
        if let Some(last) = self.leaves.last_mut() {
            last.next = number;
        }
        self.leaves.push(Leaf { keys, has_older: 0, previous, next: NO_PLACE });
        Some((first, number))
    }

    /// Adds an inner node over children that come in order; there is one at least.
    fn add_inner(&mut self, memtable: &Memtable, children: &[(Place, u32)]) -> (Place, u32) {
        let mut inner = Inner { keys: Keys { len: children.len(), ..Keys::default() }, children: [0; FAN_OUT] };
        for (slot, (first, child)) in children.iter().enumerate() {
            inner.keys.places[slot] = Some(*first);
            inner.children[slot] = *child;
        }
        inner.keys.narrow(memtable);
        self.inners.push(Box::new(inner));
        (children[0].0, self.inners.len() as u32 - 1)
    }

    /// Puts an entry in its order, trying the leaf `near` first. Returns its leaf, and false if it replaced the same version.
    /// It also replaces the next older version of its key, if `provisional` calls that aborted.
    pub fn insert(
        &mut self,
        memtable: &Memtable,
        (key, timestamp): (&[u8], Timestamp),
        place: Place,
        near: Option<u32>,
        provisional: Option<&Provisional>,
    ) -> (u32, bool) {
        self.generation += 1;
        if self.leaves.is_empty() {
            self.leaves.push(Leaf { keys: Keys::default(), has_older: 0, previous: NO_PLACE, next: NO_PLACE });
        }
        let mut path = Path::default();
        let run = run_of(key);
        let replaces = |at: Timestamp, slot: usize| {
            // The first entry of a leaf stays, because an inner node has it as a bound.
            at == timestamp || slot > 0 && provisional.and_then(|all| all.get(at)) == Some(Resolution::Aborted)
        };
        // A split needs the path.
        let needs_no_split = |&(leaf, slot): &(u32, usize)| {
            let keys = &self.leaves[leaf as usize].keys;
            keys.len < FAN_OUT || keys.version_at(memtable, slot, key).is_some_and(|at| replaces(at, slot))
        };
        let hinted = self.slot_in(near.unwrap_or(self.recent[run]), memtable, key, timestamp);
        let (leaf, slot) = hinted.filter(needs_no_split).unwrap_or_else(|| {
            steps::count(1);
            let leaf = self.descend(memtable, key, timestamp, Some(&mut path));
            (leaf, self.leaves[leaf as usize].keys.lower_bound(memtable, key, timestamp))
        });
        self.recent[run] = leaf;
        let node = &mut *self.leaves[leaf as usize];
        let older = node.keys.version_at(memtable, slot, key);
        if let Some(at) = older.filter(|at| replaces(*at, slot)) {
            node.keys.places[slot] = Some(place);
            return (leaf, at != timestamp);
        }
        if node.keys.len < FAN_OUT {
            node.insert(memtable, slot, key, place, older.is_some());
            return (leaf, true);
        }
        let right = self.split_leaf(memtable, leaf, slot);
        let left_len = self.leaves[leaf as usize].keys.len;
        // At the border the new entry goes left, unless it goes behind everything: then it begins the new leaf.
        let (target, at) = match slot > left_len || left_len == FAN_OUT {
            true => (right, slot - left_len),
            false => (leaf, slot),
        };
        self.leaves[target as usize].insert(memtable, at, key, place, older.is_some());
        self.recent[run] = target;
        if let Some(first) = self.leaves[right as usize].keys.places[0] {
            self.add_child(memtable, &path, first, right);
        }
        (target, true)
    }

    /// The leaf and the slot for (key, timestamp), if that lies in this leaf, behind its first entry.
    #[inline]
    fn slot_in(&self, number: u32, memtable: &Memtable, key: &[u8], timestamp: Timestamp) -> Option<(u32, usize)> {
        let leaf = self.leaves.get(number as usize)?;
        let slot = leaf.keys.lower_bound(memtable, key, timestamp);
        let is_before_next = || {
            let next = self.leaves.get(leaf.next as usize);
            next.is_none_or(|next| next.keys.compare(memtable, 0, key, timestamp).is_gt())
        };
        (slot > 0 && (slot < leaf.keys.len || is_before_next())).then_some((number, slot))
    }

    /// The leaf whose range holds (key, timestamp), noting the way there.
    #[inline]
    fn descend(&self, memtable: &Memtable, key: &[u8], timestamp: Timestamp, mut path: Option<&mut Path>) -> u32 {
        let mut node = self.root;
        for _ in 0..self.height {
            let inner = &self.inners[node as usize];
            let slot = inner.keys.child_for(memtable, key, timestamp);
            if let Some(path) = path.as_deref_mut() {
                path.push(node, slot);
            }
            node = inner.children[slot];
        }
        node
    }

    /// Moves the upper half to a new leaf; nothing when the new entry goes to the very end, so that sorted writes fill
    /// leaves up.
    fn split_leaf(&mut self, memtable: &Memtable, leaf: u32, slot: usize) -> u32 {
        let right = self.leaves.len() as u32;
        let left = &mut self.leaves[leaf as usize];
        let at = if slot == FAN_OUT { FAN_OUT } else { FAN_OUT / 2 };
        let keys = left.keys.split_off(memtable, at);
        let next = std::mem::replace(&mut left.next, right);
        let has_older = left.has_older.checked_shr(at as u32).unwrap_or(0);
        left.has_older &= u64::MAX >> (FAN_OUT - at);
        self.leaves.push(Leaf { keys, has_older, previous: leaf, next });
        match self.leaves.get_mut(next as usize) {
            Some(next) => next.previous = right,
            None => self.last_leaf = right,
        }
        right
    }

    /// Tells the parents about a new node to the right of the one the path led to.
    fn add_child(&mut self, memtable: &Memtable, path: &Path, mut first: Place, mut child: u32) {
        for &(node, slot) in path.steps.iter().take(path.len).rev() {
            let inner = &mut self.inners[node as usize];
            let key = memtable.entry(first).key;
            let at = slot + 1;
            if inner.keys.len < FAN_OUT {
                inner.insert(memtable, at, key, first, child);
                return;
            }
            let half = if at == FAN_OUT { FAN_OUT - 1 } else { FAN_OUT / 2 };
            let mut right = Inner { keys: inner.keys.split_off(memtable, half), children: [0; FAN_OUT] };
            right.children[..FAN_OUT - half].copy_from_slice(&inner.children[half..]);
            match at > half {
                true => right.insert(memtable, at - half, key, first, child),
                false => inner.insert(memtable, at, key, first, child),
            }
            let Some(up) = right.keys.places[0] else { return };
            (first, child) = (up, self.inners.len() as u32);
            self.inners.push(Box::new(right));
        }
        self.grow_root(memtable, first, child);
    }

    fn grow_root(&mut self, memtable: &Memtable, first: Place, child: u32) {
        let mut root = Inner { keys: Keys::default(), children: [0; FAN_OUT] };
        // The first child's key is never compared; any key will do.
        root.insert(memtable, 0, memtable.entry(first).key, first, self.root);
        root.insert(memtable, 1, memtable.entry(first).key, first, child);
        self.root = self.inners.len() as u32;
        self.inners.push(Box::new(root));
        self.height += 1;
    }

    /// The first entry at or after (key, timestamp); maybe behind the last.
    #[inline]
    pub fn seek(&self, memtable: &Memtable, key: &[u8], timestamp: Timestamp) -> Position {
        if self.leaves.is_empty() {
            return Position { generation: self.generation, ..Position::default() };
        }
        let leaf = self.descend(memtable, key, timestamp, None);
        let slot = self.leaves[leaf as usize].keys.lower_bound(memtable, key, timestamp);
        self.normal(Position { leaf, slot: slot as u32, generation: self.generation })
    }

    /// The last entry.
    pub fn last(&self) -> Option<Position> {
        let leaf = self.leaves.get(self.last_leaf as usize)?;
        let slot = leaf.keys.len.checked_sub(1)? as u32;
        Some(Position { leaf: self.last_leaf, slot, generation: self.generation })
    }

    /// The entry after.
    #[inline]
    pub fn next(&self, position: Position) -> Position {
        self.normal(Position { slot: position.slot + 1, ..position })
    }

    /// The entry after, if the leaf alone shows that it has another key. With `skips_older` it is the one after all versions of the
    /// key. Also tells whether older versions are known to follow `position`.
    #[inline]
    pub fn next_key(&self, position: Position, skips_older: bool) -> (Option<(Position, Place)>, bool) {
        let Some(leaf) = self.leaves.get(position.leaf as usize) else { return (None, false) };
        let older = if skips_older { (leaf.has_older >> position.slot).trailing_ones() } else { 0 };
        let (keys, slot) = (&leaf.keys, position.slot + older + 1);
        let place = keys.places.get(slot as usize).copied().flatten();
        let place = place.filter(|_| keys.heads[slot as usize] != keys.heads[position.slot as usize]);
        (place.map(|place| (Position { slot, ..position }, place)), older > 0)
    }

    /// Those of [`Tree::neighbours`] that are not known to be old versions.
    #[inline]
    pub fn newest_neighbours(&self, position: Position) -> impl Iterator<Item = Place> {
        let leaf = self.leaves.get(position.leaf as usize);
        let mut slots = leaf.map_or(0, |leaf| (!leaf.has_older >> position.slot << position.slot) << 1);
        std::iter::from_fn(move || {
            let slot = slots.trailing_zeros() as usize;
            slots &= slots.wrapping_sub(1);
            *leaf?.keys.places.get(slot)?
        })
    }

    /// The last version of the key at a position that is known to lie in the same leaf. `None` if they go on in the next leaf.
    pub fn oldest_in_leaf(&self, position: Position) -> Option<Position> {
        let leaf = self.leaves.get(position.leaf as usize)?;
        let slot = position.slot + (leaf.has_older >> position.slot).trailing_ones();
        ((slot as usize) < leaf.keys.len).then_some(Position { slot, ..position })
    }

    /// The first version in the leaf of the key at a position, if that is known to be another.
    #[inline]
    pub fn newest_in_leaf(&self, position: Position) -> Option<Position> {
        let leaf = self.leaves.get(position.leaf as usize).filter(|_| self.is_current(position))?;
        let newer = leaf.has_older.checked_shl(u64::BITS - position.slot)?.leading_ones();
        (newer > 0).then_some(Position { slot: position.slot - newer, ..position })
    }

    /// The entry before; `position` may stand behind the last.
    pub fn previous(&self, position: Position) -> Option<Position> {
        let Some(leaf) = self.leaves.get(position.leaf as usize) else { return self.last() };
        if let Some(slot) = position.slot.checked_sub(1) {
            return Some(Position { slot, ..position });
        }
        let before = self.leaves.get(leaf.previous as usize)?;
        Some(Position { leaf: leaf.previous, slot: before.keys.len.checked_sub(1)? as u32, ..position })
    }

    /// Moves a position behind a leaf's last entry to the next leaf.
    #[inline]
    fn normal(&self, position: Position) -> Position {
        match self.leaves.get(position.leaf as usize) {
            Some(leaf) if position.slot as usize >= leaf.keys.len => Position { leaf: leaf.next, slot: 0, ..position },
            _ => position,
        }
    }

    /// The entry at a position of this generation.
    #[inline]
    pub fn place(&self, position: Position) -> Option<Place> {
        let leaf = self.leaves.get(position.leaf as usize)?;
        *leaf.keys.places.get(position.slot as usize)?
    }

    /// The entries behind a position of this generation that lie in the same node.
    #[inline]
    pub fn neighbours(&self, position: Position) -> impl Iterator<Item = (Position, Place)> {
        let places = self.leaves.get(position.leaf as usize).map_or(&[][..], |leaf| &leaf.keys.places[..leaf.keys.len]);
        let places = places.iter().enumerate().skip(position.slot as usize + 1);
        places.map_while(move |(slot, place)| Some((Position { slot: slot as u32, ..position }, (*place)?)))
    }

    /// The last entry in the node of a position of this generation.
    #[inline]
    pub fn last_neighbour(&self, position: Position) -> Option<Place> {
        let keys = &self.leaves.get(position.leaf as usize)?.keys;
        *keys.places.get(keys.len.checked_sub(1)?)?
    }

    /// Divides the entries in `from..to` into at most `count` equal runs, and gives a position in each with the run's length.
    pub fn spread(&self, from: Position, to: Position, count: usize) -> Vec<(Position, u64)> {
        let starts = std::iter::successors(Some(from), |at| {
            let leaf = self.leaves.get(at.leaf as usize).filter(|_| at.leaf != to.leaf)?;
            Some(Position { leaf: leaf.next, slot: 0, ..from })
        });
        let pieces = starts.map_while(|at| {
            let end = if at.leaf == to.leaf { to.slot as usize } else { self.leaves.get(at.leaf as usize)?.keys.len };
            Some((at, end.saturating_sub(at.slot as usize)))
        });
        // Each leaf is a cache miss, so they are visited once.
        let pieces = Vec::from_iter(pieces);
        let entries: usize = pieces.iter().map(|(_, len)| len).sum();
        let count = count.min(entries);
        let mut runs = (0..count).map(|run| {
            let (first, len) = (entries * run / count, entries * (run + 1) / count - entries * run / count);
            // A fixed place in each run could fall in step with a pattern in the entries.
            (first + crate::base::random::splitmix64(&mut (run as u64)) as usize % len, len as u64)
        });
        let (mut positions, mut next, mut passed) = (Vec::with_capacity(count), runs.next(), 0);
        for (at, len) in pieces {
            while let Some((rank, weight)) = next.filter(|(rank, _)| *rank < passed + len) {
                positions.push((Position { slot: at.slot + (rank - passed) as u32, ..at }, weight));
                next = runs.next();
            }
            passed += len;
        }
        positions
    }

    /// Whether nothing was inserted since the position was taken.
    #[inline]
    pub fn is_current(&self, position: Position) -> bool {
        position.generation == self.generation
    }

    /// Memory of the nodes.
    pub fn bytes(&self) -> usize {
        self.leaves.len() * size_of::<Leaf>() + self.inners.len() * size_of::<Inner>()
    }
}

fn run_of(key: &[u8]) -> usize {
    /// 2^64 divided by the golden ratio: numbers that lie side by side, as those of partitions do, end up far apart.
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    (head_of(key, 0).wrapping_mul(SPREAD) >> (u64::BITS - RUNS.ilog2())) as usize
}

/// The inner nodes from the root down, with the slot taken in each. Deep enough for any memtable that fits 32-bit places.
#[derive(Default)]
struct Path {
    steps: [(u32, usize); 12],
    len: usize,
}

impl Path {
    fn push(&mut self, node: u32, slot: usize) {
        self.steps[self.len] = (node, slot);
        self.len += 1;
    }
}

impl Inner {
    fn insert(&mut self, memtable: &Memtable, at: usize, key: &[u8], first: Place, child: u32) {
        self.children.copy_within(at..self.keys.len, at + 1);
        self.children[at] = child;
        self.keys.insert(memtable, at, key, first);
        // The first child's key may be larger than what has since gone into it; keep the keys in order all the same.
        let first_key = self.keys.places[0].map(|place| memtable.entry(place).key);
        if at == 1 && first_key.is_some_and(|first_key| first_key > key) {
            self.keys.places[0] = self.keys.places[1];
            self.keys.heads[0] = self.keys.heads[1];
        }
    }
}

impl Default for Keys {
    fn default() -> Keys {
        Keys { len: 0, shared_bytes: 0, start: [0; START_BYTES], heads: [0; FAN_OUT], places: [None; FAN_OUT] }
    }
}

impl Keys {
    /// The first slot whose entry is at or after (key, timestamp).
    #[inline]
    fn lower_bound(&self, memtable: &Memtable, key: &[u8], timestamp: Timestamp) -> usize {
        // Leaves are seldom in the processor's cache, and a binary search would wait for one line after the other.
        let line = |line: usize| self.heads[line * PER_LINE] ^ u64::from(self.places[line * PER_LINE].is_some());
        black_box((0..FAN_OUT / PER_LINE).map(line).fold(0, u64::wrapping_add));
        self.partition(memtable, key, timestamp, false)
    }

    /// The child whose range holds (key, timestamp): the last one that begins at or before it.
    #[inline]
    fn child_for(&self, memtable: &Memtable, key: &[u8], timestamp: Timestamp) -> usize {
        self.partition(memtable, key, timestamp, true).saturating_sub(1)
    }

    /// The number of entries before (key, timestamp), or at or before it if `through`.
    #[inline]
    fn partition(&self, memtable: &Memtable, key: &[u8], timestamp: Timestamp, through: bool) -> usize {
        match compare_start(key, self.shared(memtable)) {
            Ordering::Less => return 0,
            Ordering::Greater => return self.len,
            Ordering::Equal => {}
        }
        let head = head_of(key, self.shared_bytes);
        let is_before = |slot| match self.compare(memtable, slot, key, timestamp) {
            Ordering::Equal => through,
            order => order.is_lt(),
        };
        let heads = &self.heads[..self.len];
        if through {
            return partition_point(heads, |other| other.cmp(&head), is_before);
        }
        // In a leaf, equal heads are mostly the versions of one key, and the search is for the newest.
        let first = heads.partition_point(|other| *other < head);
        if heads.get(first) != Some(&head) || !is_before(first) {
            return first;
        }
        first + 1 + partition_point(&heads[first + 1..], |other| other.cmp(&head), |slot| is_before(first + 1 + slot))
    }

    /// What all keys begin with.
    #[inline]
    fn shared<'a>(&'a self, memtable: &'a Memtable) -> &'a [u8] {
        let in_arena = || self.places[0].map_or(&[][..], |first| &memtable.entry(first).key[..self.shared_bytes]);
        self.start.get(..self.shared_bytes).unwrap_or_else(in_arena)
    }

    fn set_shared(&mut self, shared: &[u8]) {
        let kept = shared.len().min(START_BYTES);
        self.start[..kept].copy_from_slice(&shared[..kept]);
        self.shared_bytes = shared.len();
    }

    fn compare(&self, memtable: &Memtable, slot: usize, key: &[u8], timestamp: Timestamp) -> Ordering {
        let Some(place) = self.places[slot] else { return Ordering::Greater };
        let entry = memtable.entry(place);
        entry.key.cmp(key).then(timestamp.cmp(&entry.timestamp))
    }

    /// The timestamp of the entry in a slot, if it is a version of this key.
    #[inline]
    fn version_at(&self, memtable: &Memtable, slot: usize, key: &[u8]) -> Option<Timestamp> {
        if slot >= self.len || self.heads[slot] != head_of(key, self.shared_bytes) {
            return None;
        }
        let entry = memtable.entry(self.places[slot]?);
        (entry.key == key).then_some(entry.timestamp)
    }

    fn insert(&mut self, memtable: &Memtable, at: usize, key: &[u8], place: Place) {
        if self.len == 0 {
            self.set_shared(key);
        } else {
            let shared = common_bytes(self.shared(memtable), key);
            if shared < self.shared_bytes {
                self.shared_bytes = shared;
                self.refresh_heads(memtable);
            }
        }
        self.heads.copy_within(at..self.len, at + 1);
        self.places.copy_within(at..self.len, at + 1);
        self.heads[at] = head_of(key, self.shared_bytes);
        self.places[at] = Some(place);
        self.len += 1;
    }

    /// Keeps the first `at` entries and gives the rest.
    fn split_off(&mut self, memtable: &Memtable, at: usize) -> Keys {
        let mut right = Keys { len: self.len - at, shared_bytes: self.shared_bytes, ..Keys::default() };
        right.places[..right.len].copy_from_slice(&self.places[at..self.len]);
        right.heads[..right.len].copy_from_slice(&self.heads[at..self.len]);
        self.places[at..].fill(None);
        self.len = at;
        for half in [self, &mut right] {
            if half.find_shared(memtable) {
                half.refresh_heads(memtable);
            }
        }
        right
    }

    /// Computes the heads of a node that has only places.
    fn narrow(&mut self, memtable: &Memtable) {
        self.find_shared(memtable);
        self.refresh_heads(memtable);
    }

    /// Finds anew what all keys have in common. Returns whether its length has changed.
    fn find_shared(&mut self, memtable: &Memtable) -> bool {
        let (Some(first), Some(last)) = (self.places[0], self.places[self.len.saturating_sub(1)]) else { return false };
        let (first, before) = (memtable.entry(first).key, self.shared_bytes);
        self.set_shared(&first[..common_bytes(first, memtable.entry(last).key)]);
        self.shared_bytes != before
    }

    fn refresh_heads(&mut self, memtable: &Memtable) {
        for (head, place) in self.heads.iter_mut().zip(self.places.iter().flatten()) {
            *head = head_of(memtable.entry(*place).key, self.shared_bytes);
        }
    }
}
