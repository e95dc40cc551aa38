//! Keeps the gaps that serve one transaction from taking the place of those that serve other readers.
//!
//! A key is in one gap of a layer at most. All readers use the shared layer, until one finds a gap whose condition depends on its own
//! versions. Its transaction then gets a layer with a copy of that index's gaps.
//!
//! Invariant: every layer gets every write. So any layer is right for any reader, and the choice only saves steps.

use super::index_gaps::{Gap, IndexGaps};
use crate::base::{hash::HashMap, time::Timestamp};
use crate::storage::lsm::head::head_of;
use crate::storage::lsm::retention::{Provisional, Resolution};

/// Each layer costs every write into its indexes a search. Further transactions use the shared layer.
const OWN_LAYERS_MAX: usize = 16;

/// Gaps by the name of their index.
pub type Layer = HashMap<u64, IndexGaps>;

/// The layers of one tree.
#[derive(Default)]
pub struct Layers {
    pub shared: Layer,
    /// Each with the first version of its transaction.
    own: Vec<(Timestamp, Layer)>,
}

impl Layers {
    pub fn all(&mut self) -> impl Iterator<Item = &mut Layer> {
        std::iter::once(&mut self.shared).chain(self.own.iter_mut().map(|(_, layer)| layer))
    }

    pub fn gaps(&self) -> impl Iterator<Item = &Gap> {
        let indexes = self.own.iter().flat_map(|(_, layer)| layer.values()).chain(self.shared.values());
        indexes.flat_map(|index| &index.gaps)
    }

    /// Calls `visit` with the gaps of an index in each layer that has any.
    #[inline]
    pub fn visit(&mut self, index: u64, visit: impl FnMut(&mut IndexGaps)) {
        self.all().filter_map(|layer| layer.get_mut(&index)).for_each(visit);
    }

    /// The gaps of an index for a reader with these provisional versions.
    #[inline]
    pub fn of_reader(&mut self, index: u64, own: &[Timestamp]) -> Option<&mut IndexGaps> {
        let layer = self.own.iter_mut().find(|(owner, _)| own.first() == Some(owner));
        layer.and_then(|(_, layer)| layer.get_mut(&index)).or_else(|| self.shared.get_mut(&index))
    }

    /// Adds a gap that a reader with these provisional versions has found. Returns the most bytes that this may have taken.
    pub fn add(&mut self, gap: Gap, own: &[Timestamp], provisional: &Provisional) -> usize {
        let (name, owner) = (head_of(&gap.start, 0), own.first().copied());
        let needs_copy = gap.condition.as_ref().is_some_and(|condition| condition.has_own());
        let mut bytes = owner.filter(|_| needs_copy).map_or(0, |owner| self.copy(name, owner, provisional));
        // It may also divide another in two.
        let (most, mut is_kept) = (2 * gap.bytes(), false);
        let wanted = self.own.iter_mut().filter(|(other, _)| gap.condition.is_none() || Some(*other) == owner);
        for index in wanted.filter_map(|(_, layer)| layer.get_mut(&name)) {
            index.add(gap.clone());
            (bytes, is_kept) = (bytes + most, true);
        }
        if !is_kept || !gap.is_private() {
            self.shared.entry(name).or_default().add(gap);
        }
        bytes + most
    }

    /// Gives a transaction its copy of an index's gaps, if there is room. Returns the bytes of a new one.
    fn copy(&mut self, name: u64, owner: Timestamp, provisional: &Provisional) -> usize {
        self.forget_decided(provisional);
        if self.own.len() < OWN_LAYERS_MAX && self.own.iter().all(|(other, _)| *other != owner) {
            self.own.push((owner, Layer::default()));
        }
        let layer = self.own.iter_mut().find(|(other, layer)| *other == owner && !layer.contains_key(&name));
        let Some((_, layer)) = layer else { return 0 };
        let copy = self.shared.get(&name).cloned().unwrap_or_default();
        layer.entry(name).or_insert(copy).gaps.iter().map(Gap::bytes).sum()
    }

    /// Forgets the layers of the transactions that have ended.
    pub fn forget_decided(&mut self, provisional: &Provisional) {
        self.own.retain(|(owner, layer)| provisional.get(*owner) == Some(Resolution::Open) && !layer.is_empty());
    }
}
