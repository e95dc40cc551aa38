//! Keeps the gaps that serve one transaction from taking the place of those that serve other readers, and bounds their memory.
//!
//! A key is in one gap of a layer at most. All readers use the shared layer, until one finds a gap whose condition depends on its own
//! versions. It then gets a layer with a copy of that index's gaps.
//!
//! Invariant: every layer gets every write. So any layer is right for any reader, and the choice only saves steps.

use super::gaps::without_partition;
use super::index_gaps::{Gap, IndexGaps, Reader};
use super::spilled_keys::{Decisions, kept_by_rollback};
use super::undecided::{Own, Undecided};
use crate::base::{hash::HashMap, time::Timestamp};
use crate::storage::lsm::head::head_of;
use crate::storage::lsm::retention::{Provisional, Resolution};
use std::collections::BTreeMap;

/// The memory that the indexes of one layer share.
pub const BYTES_MAX: usize = 256 << 10;
/// Each index has so much besides, so that short queues do not evict each other's gaps.
const INDEX_BYTES: usize = 32 << 10;
/// With those and with its keys counted in full, a layer takes up to so many times `BYTES_MAX`.
const TOTAL_FACTOR: usize = 16;
/// See [`key_cost`].
const SHORT_KEY_BYTES: usize = 64;
/// So many gaps stay beyond that, so that a short queue keeps its own however long its keys are.
pub const KEPT_GAPS: usize = 128;
/// While there is memory, so many gaps of each index are not joined; see [`IndexGaps::join_undecided`].
pub const SPARED_GAPS: usize = 96;
/// So many are not joined when memory is short either. Such a join would cost a transaction its gaps before each poll.
const SPARED_GAPS_MIN: usize = 32;

/// What a key of this length counts towards the memory of a cache. A short queue needs as many entries however long its keys are, so most
/// bytes of a long key count as a sixteenth. A cache may therefore take `TOTAL_FACTOR` times its bound.
#[inline]
pub fn key_cost(length: usize) -> usize {
    length.min(SHORT_KEY_BYTES + length.saturating_sub(SHORT_KEY_BYTES) / TOTAL_FACTOR)
}

/// Gaps by the name of their index.
#[derive(Default)]
pub struct Layer {
    pub indexes: HashMap<u64, IndexGaps>,
    /// At least [`Layer::count_bytes`], which is only called when this passes the bound.
    pub bytes: usize,
    /// The provisional versions of its transaction. The shared layer has none.
    pub own: Own,
}

impl Layer {
    pub fn gaps(&self) -> impl Iterator<Item = &Gap> {
        self.indexes.values().flat_map(|index| &index.gaps)
    }

    /// What counts towards `BYTES_MAX`, by the bound that is nearer.
    pub fn count_bytes(&self) -> usize {
        let shared = self.indexes.values().map(|index| index.bytes().saturating_sub(INDEX_BYTES));
        shared.sum::<usize>().max(self.total_bytes() / TOTAL_FACTOR)
    }

    pub fn total_bytes(&self) -> usize {
        self.gaps().map(|gap| gap.bytes_with(|length| length)).sum()
    }

    /// Whether an index can gain the gaps of a short scan without an eviction. It is a quick estimate, from one gap of each index.
    pub fn has_room_in(&self, name: u64) -> bool {
        let (mut own, mut shared, mut total) = (0, 0, 0);
        for (other, IndexGaps { gaps, .. }) in &self.indexes {
            let Some(sample) = gaps.get(gaps.len() / 2) else { continue };
            let bytes = gaps.len() * sample.bytes();
            own += if *other == name { bytes } else { 0 };
            shared += bytes.saturating_sub(INDEX_BYTES);
            total += gaps.len() * sample.bytes_with(|length| length);
        }
        (own < INDEX_BYTES / 2 || shared < BYTES_MAX / 8 * 5) && total / TOTAL_FACTOR < BYTES_MAX / 8 * 5
    }

    fn add(&mut self, name: u64, gap: Gap) {
        // It may also divide another in two.
        let most = 2 * gap.bytes();
        self.indexes.entry(name).or_default().add(gap);
        self.grow(most);
    }

    /// Its gaps have gained at most so many bytes.
    pub fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            self.retain(|_| true);
            for spared in [SPARED_GAPS, SPARED_GAPS_MIN] {
                if self.bytes > BYTES_MAX / 4 * 3 && self.gaps().any(|gap| gap.condition.is_some()) {
                    self.join_undecided(spared);
                    self.retain(|_| true);
                }
            }
            while self.bytes > BYTES_MAX / 4 * 3 && self.evict() {}
        }
    }

    /// Cuts a key out of its gap, if a decision has changed it for that gap's readers. `lost` sees the gap before.
    fn cut_if(&mut self, key: &[u8], is_changed: impl Fn(&Gap) -> bool, lost: impl Fn(&Gap)) {
        if let Some(index) = self.indexes.get_mut(&head_of(key, 0))
            && let Some(at) = index.find(key).filter(|at| is_changed(&index.gaps[*at]))
        {
            lost(&index.gaps[at]);
            let part = index.gaps[at].bytes() + 2 * key_cost(key.len());
            index.cut(at, key);
            self.grow(part);
        }
    }

    /// The tree gains versions in bulk, between any two keys that they `touch`. Such a gap ends unless it can take their open `version`.
    pub fn note_load(&mut self, version: Option<Undecided>, touches: impl Fn(&[u8], &[u8]) -> bool) {
        let own = self.own.clone();
        self.retain(|gap| {
            if !touches(&gap.start, &gap.end) {
                return true;
            }
            gap.condition = version.and_then(|version| gap.condition_with(version, &own));
            gap.condition.is_some()
        });
    }

    /// Cuts the committed keys out, and shows `lost` each gap that had one.
    pub fn cut_committed(&mut self, decisions: &Decisions, lost: impl Fn(&Gap)) {
        decisions.committed().for_each(|key| self.cut_if(key, |gap| gap.condition.is_some(), &lost));
    }

    /// If its transaction has rolled back to a savepoint, its gaps lose the keys of the undone versions, and serve it again.
    pub fn note_rollback(&mut self, decisions: &Decisions, provisional: &Provisional) {
        let Some(kept) = kept_by_rollback(&self.own.versions, provisional) else { return };
        let (first_undone, kept) = (self.own.versions[kept], self.own.first(kept));
        decisions.undone().for_each(|key| self.cut_if(key, Gap::is_private, |_| ()));
        for (name, index) in &mut self.indexes {
            for condition in index.gaps.iter_mut().filter_map(|gap| gap.condition.as_mut()) {
                if decisions.lists_undone(first_undone, without_partition(*name), condition.versions.checked) {
                    condition.roll_back(&self.own, &kept);
                }
            }
        }
        self.own = kept;
    }

    pub fn join_undecided(&mut self, spared: usize) {
        self.indexes.values_mut().for_each(|index| index.join_undecided(&self.own, spared));
    }

    /// Forgets the quarter that is worth least, in the indexes that exceed a bound. False if they have too few gaps.
    fn evict(&mut self) -> bool {
        let is_full = self.total_bytes() / TOTAL_FACTOR > BYTES_MAX / 4 * 3;
        let indexes = Vec::from_iter(self.indexes.values_mut().filter(|index| is_full || index.bytes() > INDEX_BYTES));
        let mut all = Vec::from_iter(indexes.iter().flat_map(|index| &index.gaps));
        if all.len() <= KEPT_GAPS {
            return false;
        }
        let quarter = all.len() / 4;
        let least = (*all.select_nth_unstable_by(quarter, |left, right| left.rank().cmp(&right.rank())).1).clone();
        for index in indexes {
            index.gaps.retain(|gap| gap.rank() > least.rank());
            // Its margin may go, and the scan that meets it again finds that anew.
            index.gaps.iter_mut().for_each(|gap| (gap.age, gap.is_met) = (gap.age.saturating_add(1), false));
        }
        self.retain(|_| true);
        true
    }

    pub fn retain(&mut self, mut stays: impl FnMut(&mut Gap) -> bool) {
        self.indexes.retain(|_, index| {
            index.gaps.retain_mut(&mut stays);
            index.gaps.shrink_to(2 * index.gaps.len());
            !index.gaps.is_empty()
        });
        self.bytes = self.count_bytes();
    }
}

/// The layers of one tree.
#[derive(Default)]
pub struct Layers {
    pub shared: Layer,
    /// Each with its `Reader::owner`: at most one for each open transaction. Each costs every write into its indexes a search.
    own: Vec<(Timestamp, Layer)>,
    /// The provisional versions of each open transaction, by the first. A reader may see only some, so a new layer takes them from here.
    transactions: BTreeMap<Timestamp, Own>,
}

impl Layers {
    #[inline]
    pub fn all(&mut self) -> impl Iterator<Item = &mut Layer> {
        std::iter::once(&mut self.shared).chain(self.own.iter_mut().map(|(_, layer)| layer))
    }

    /// The gaps of an index for a reader with this owner.
    #[inline]
    pub fn of_reader(&mut self, name: u64, owner: Option<Timestamp>) -> Option<&mut IndexGaps> {
        let own = self.own.iter_mut().find(|(other, _)| Some(*other) == owner);
        own.and_then(|(_, layer)| layer.indexes.get_mut(&name)).or_else(|| self.shared.indexes.get_mut(&name))
    }

    /// Adds a gap that this reader has found, or a margin.
    pub fn add(&mut self, gap: Gap, reader: Option<&Reader>, provisional: &Provisional) {
        let (name, owner, mut is_kept) = (head_of(&gap.start, 0), reader.and_then(Reader::owner), false);
        if let Some(owner) = owner.filter(|_| gap.condition.as_ref().is_some_and(|condition| condition.has_own())) {
            self.forget_decided(provisional);
            self.copy(name, owner);
        }
        for (other, layer) in &mut self.own {
            if (gap.condition.is_none() || Some(*other) == owner) && layer.indexes.contains_key(&name) {
                layer.add(name, gap.clone());
                is_kept = true;
            }
        }
        if !is_kept || !gap.is_private() {
            self.shared.add(name, gap);
        }
    }

    /// These are all provisional versions of one transaction now.
    pub fn note_own_versions(&mut self, own: Own) {
        let Some(&owner) = own.versions.first() else { return };
        if let Some((_, layer)) = self.own.iter_mut().find(|(other, _)| *other == owner) {
            layer.own = own.clone();
        }
        self.transactions.insert(owner, own);
    }

    /// The provisional versions of an open transaction, by the first.
    pub fn versions_of(&self, owner: Timestamp) -> Option<Own> {
        self.transactions.get(&owner).cloned()
    }

    /// Gives a transaction its copy of an index's gaps, if it has none.
    fn copy(&mut self, name: u64, owner: Timestamp) {
        if self.own.iter().all(|(other, _)| *other != owner) {
            let own = self.versions_of(owner).unwrap_or_default();
            self.own.push((owner, Layer { own, ..Layer::default() }));
        }
        let lacking = self.own.iter_mut().find(|(other, layer)| *other == owner && !layer.indexes.contains_key(&name));
        if let Some((_, layer)) = lacking {
            let copy = self.shared.indexes.get(&name).cloned().unwrap_or_default();
            let bytes = copy.bytes();
            layer.indexes.insert(name, copy);
            layer.grow(bytes);
        }
    }

    /// Forgets the layers of the transactions that have ended.
    pub fn forget_decided(&mut self, provisional: &Provisional) {
        let is_open = |owner: &Timestamp| provisional.get(*owner) == Some(Resolution::Open);
        self.own.retain(|(owner, layer)| is_open(owner) && !layer.indexes.is_empty());
        self.transactions.retain(|owner, _| is_open(owner));
    }
}
