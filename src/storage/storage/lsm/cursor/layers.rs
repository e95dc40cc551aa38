//! Keeps the gaps that serve one transaction from taking the place of those that serve other readers.
//!
//! A key is in one gap of a layer at most. All readers use the shared layer, until one finds a gap whose condition depends on its own
//! versions. It then gets a layer with a copy of the region around that gap.
//!
//! Invariant: every layer gets every write. So any layer is right for any reader, and the choice only saves steps.

use super::budget::GapBudget;
use super::gaps::without_partition;
use super::index_gaps::{Gap, Reader};
use super::spilled_keys::{Decisions, kept_by_rollback};
use super::undecided::{Own, Undecided, refresh};
use super::{region::Region, regions::Regions};
use crate::base::{hash::HashMap, time::Timestamp};
use crate::storage::lsm::head::head_of;
use crate::storage::lsm::retention::{Provisional, Resolution, WriterSet};
use std::{collections::BTreeMap, rc::Rc};

/// Gaps by the name of their index.
#[derive(Default)]
pub struct Layer {
    pub indexes: HashMap<u64, Regions>,
    /// The provisional versions of its transaction. The shared layer has none.
    pub own: Own,
}

impl Layer {
    /// Shows `change` each region with the name of its index; see [`Regions::change_all`].
    pub fn change_all(&mut self, mut change: impl FnMut(u64, &mut Region, &Own)) {
        self.indexes.retain(|name, regions| {
            regions.change_all(|region| change(*name, region, &self.own));
            !regions.is_empty()
        });
    }

    /// Cuts a key out of its gap, if a decision has changed it for that gap's readers. `lost` sees the gap before.
    fn cut_if(&mut self, key: &[u8], is_changed: impl Fn(&Gap) -> bool, lost: impl Fn(&Gap)) {
        let Some(regions) = self.indexes.get_mut(&head_of(key, 0)) else { return };
        regions.change_at(key, |region| {
            if let Some(at) = region.known.find(key).filter(|at| is_changed(&region.known.gaps[*at])) {
                lost(&region.known.gaps[at]);
                region.cut(at, key);
            }
        });
    }

    /// The tree gains versions in bulk, between any two keys that they `touch`. Such a gap ends unless it can take their open `version`.
    pub fn note_load(
        &mut self,
        version: Option<Undecided>,
        touches: impl Fn(&[u8], &[u8]) -> bool,
        provisional: &Provisional,
    ) {
        self.change_all(|_, region, own| {
            if !region.span().is_some_and(|(first, last)| touches(first, last)) {
                return;
            }
            region.note_conditions(region.len(), WriterSet::default());
            region.retain(|gap| {
                if !touches(&gap.start, &gap.end) {
                    return true;
                }
                refresh(&mut gap.condition, provisional);
                gap.condition = version.and_then(|version| gap.condition_with(version, own));
                gap.condition.is_some()
            });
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
        self.change_all(|name, region, own| {
            for condition in region.known.gaps.iter_mut().filter_map(|gap| gap.condition.as_mut()) {
                condition.catch_up(decisions, provisional);
                if decisions.lists_undone(first_undone, without_partition(name), condition.versions.checked) {
                    condition.roll_back(own, &kept);
                }
            }
        });
        self.own = kept;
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

    /// All but the shared one.
    pub fn of_transactions(&mut self) -> impl Iterator<Item = &mut Layer> {
        self.own.iter_mut().map(|(_, layer)| layer)
    }

    /// The region of an index in which a scan from this bound begins, for a reader with this owner.
    #[inline]
    pub fn of_reader(
        &mut self,
        name: u64,
        (bound, forward): (&[u8], bool),
        owner: Option<Timestamp>,
    ) -> Option<&mut Region> {
        let own = self.own.iter_mut().find(|(other, _)| Some(*other) == owner);
        let own = own.and_then(|(_, layer)| layer.indexes.get_mut(&name)?.at_mut(bound, forward));
        own.or_else(|| self.shared.indexes.get_mut(&name)?.at_mut(bound, forward))
    }

    /// Adds a gap that this reader has found, or a margin.
    pub fn add(&mut self, gap: Gap, reader: Option<&Reader>, provisional: &Provisional, budget: &Rc<GapBudget>) {
        let (name, owner, mut is_kept) = (head_of(&gap.start, 0), reader.and_then(Reader::owner), false);
        if let Some(owner) = owner.filter(|_| gap.condition.as_ref().is_some_and(|condition| condition.has_own())) {
            self.forget_decided(provisional);
            self.copy(&gap, owner, budget);
        }
        for (_, layer) in self.own.iter_mut().filter(|(other, _)| gap.condition.is_none() || Some(*other) == owner) {
            is_kept |= layer.indexes.get_mut(&name).is_some_and(|regions| regions.add(gap.clone()));
        }
        if !is_kept || !gap.is_private() {
            self.shared.indexes.entry(name).or_insert_with(|| Region::new(budget).into()).add(gap);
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

    /// Gives a transaction its copies of the regions in which a gap begins and ends, if it has none.
    fn copy(&mut self, gap: &Gap, owner: Timestamp, budget: &Rc<GapBudget>) {
        let place = self.own.iter().position(|(other, _)| *other == owner).unwrap_or_else(|| {
            let own = self.versions_of(owner).unwrap_or_default();
            self.own.push((owner, Layer { own, ..Layer::default() }));
            self.own.len() - 1
        });
        let name = head_of(&gap.start, 0);
        let regions = self.own[place].1.indexes.entry(name).or_default();
        for (bound, forward) in [(&gap.start, true), (&gap.end, false)] {
            match self.shared.indexes.get(&name).and_then(|shared| shared.at(bound, forward)) {
                Some(shared) => regions.copy(shared, bound, forward),
                None => regions.copy(&Region::new(budget), bound, forward),
            }
        }
    }

    /// Forgets the layers of the transactions that have ended.
    pub fn forget_decided(&mut self, provisional: &Provisional) {
        let is_open = |owner: &Timestamp| provisional.get(*owner) == Some(Resolution::Open);
        self.own.retain(|(owner, layer)| is_open(owner) && !layer.indexes.is_empty());
        self.transactions.retain(|owner, _| is_open(owner));
    }
}
