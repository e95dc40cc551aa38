//! The gaps of one index in one layer, in regions of bounded size. Most indexes have one region.
//!
//! Invariant: the regions are ordered and disjoint. Those of the shared layer cover the whole index, and those of a transaction's layer
//! only the places where it has gaps of its own.

use super::budget::Holder;
use super::eviction::RandomEviction;
use super::index_gaps::Gap;
use super::{packs::Packs, region::Region};

/// So many gaps tell which are worth least.
const SAMPLED_GAPS: usize = 256;

/// The regions of one index in one layer, in key order.
#[derive(Default)]
pub struct Regions {
    regions: Vec<Region>,
    /// See [`Holder::age`].
    age: usize,
}

impl From<Region> for Regions {
    fn from(region: Region) -> Regions {
        Regions { regions: vec![region], age: 0 }
    }
}

impl Regions {
    fn iter(&self) -> impl Iterator<Item = &Region> {
        self.regions.iter()
    }

    /// For changes that add no gap.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Region> {
        self.regions.iter_mut()
    }

    pub fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }

    /// Its gaps, but no more than `most`.
    pub fn count_up_to(&self, most: usize) -> usize {
        self.iter().try_fold(0, |gaps, region| Some(gaps + region.len()).filter(|gaps| *gaps < most)).unwrap_or(most)
    }

    fn bytes(&self) -> usize {
        self.iter().map(Region::bytes).sum()
    }

    pub fn holder(&self) -> Holder {
        Holder { bytes: self.bytes(), age: self.age }
    }

    /// The place of the region in which a scan from this bound begins, or else where that belongs.
    #[inline]
    fn place_of(&self, bound: &[u8], forward: bool) -> Result<usize, usize> {
        if matches!(&self.regions[..], [only] if only.start.is_empty() && only.end.is_none()) {
            return Ok(0);
        }
        self.search(bound, forward)
    }

    #[inline(never)]
    fn search(&self, bound: &[u8], forward: bool) -> Result<usize, usize> {
        let place = self.regions.partition_point(|region| region.precedes(bound, forward));
        self.regions.get(place).filter(|region| !region.follows(bound, forward)).map(|_| place).ok_or(place)
    }

    /// The region in which a scan from this bound begins.
    #[inline]
    pub fn at(&self, bound: &[u8], forward: bool) -> Option<&Region> {
        self.regions.get(self.place_of(bound, forward).ok()?)
    }

    /// The same for a scan that uses it, and adds no gap.
    #[inline]
    pub fn at_mut(&mut self, bound: &[u8], forward: bool) -> Option<&mut Region> {
        let place = self.place_of(bound, forward).ok()?;
        self.age = 0;
        self.regions.get_mut(place)
    }

    /// The places of the regions that have keys in `start..end`.
    #[inline]
    fn places_of(&self, start: &[u8], end: &[u8]) -> std::ops::Range<usize> {
        let (Ok(first) | Err(first)) = self.place_of(start, true);
        first..self.place_of(end, false).map_or_else(|place| place, |last| last + 1).max(first)
    }

    pub fn within(&mut self, start: &[u8], end: &[u8]) -> &mut [Region] {
        let places = self.places_of(start, end);
        &mut self.regions[places]
    }

    /// Changes the region that has this key, if there is one.
    #[inline]
    pub fn change_at(&mut self, key: &[u8], change: impl FnOnce(&mut Region)) {
        if let Ok(place) = self.place_of(key, true) {
            change(&mut self.regions[place]);
            self.balance(place);
        }
    }

    /// Adds a gap, unless it lies in no region. The regions that it overlaps become one. Tells whether it has.
    pub fn add(&mut self, gap: Gap) -> bool {
        let places = self.places_of(&gap.start, &gap.end);
        let Some((first, later)) = self.regions[places.clone()].split_first_mut() else { return false };
        later.iter_mut().for_each(|later| first.take(later));
        first.add(gap);
        self.age = 0;
        if places.len() > 1 {
            self.regions.drain(places.start + 1..places.end);
        }
        self.balance(places.start);
        true
    }

    /// Keeps the region at this place from growing too large, or so small that scans pass many bounds.
    #[inline]
    fn balance(&mut self, mut place: usize) {
        if self.regions[place].is_too_large() {
            let later = self.regions[place].split();
            self.regions.insert(place + 1, later);
        } else if self.regions.len() > 1 {
            place -= usize::from(place > 0 && self.regions[place - 1].should_take(&self.regions[place]));
            if let [region, next, ..] = &mut self.regions[place..]
                && region.should_take(next)
            {
                region.take(next);
                self.regions.remove(place + 1);
            }
        }
    }

    /// If a scan from this bound begins in none of its regions, copies the one of `shared`, as far as its own leave room.
    pub fn copy(&mut self, shared: &Region, bound: &[u8], forward: bool) {
        if let Err(place) = self.place_of(bound, forward) {
            let start = self.regions[..place].last().and_then(|before| before.end.as_deref()).unwrap_or_default();
            let copy = shared.copy_within(start, self.regions.get(place).map(|next| &next.start[..]));
            self.regions.insert(place, copy);
        }
    }

    /// Shows `change` each region. It may remove gaps, but adds none.
    pub fn change_all(&mut self, change: impl FnMut(&mut Region)) {
        self.regions.iter_mut().for_each(change);
        self.regions.dedup_by(|next, region| {
            let takes = region.should_take(next);
            if takes {
                region.take(next);
            }
            takes
        });
        // An empty region that is left has no neighbour, so the others cover what they did.
        self.regions.retain(|region| !region.is_empty());
    }

    /// Evicts gaps from the quarter that is worth least, until it has no more than so many bytes.
    pub fn shrink_to(&mut self, bytes_max: usize, eviction: &RandomEviction, mut packs: Option<&mut Packs>) {
        let mut bytes = self.bytes();
        self.age += 1;
        while bytes > bytes_max {
            let (worth_max, first) = (self.lower_quartile(), eviction.next_of(self.regions.len()));
            let (earlier, later) = self.regions.split_at_mut(first);
            for region in later.iter_mut().chain(earlier) {
                let others = bytes - region.bytes();
                region.evict(worth_max, bytes - bytes_max, packs.as_deref_mut());
                bytes = others + region.bytes();
                if bytes <= bytes_max {
                    break;
                }
            }
            self.change_all(|_| ());
            bytes = self.bytes();
        }
    }

    /// About a quarter of the gaps are worth no more than this, and at least one is.
    fn lower_quartile(&self) -> u64 {
        let step = self.count_up_to(usize::MAX).div_ceil(SAMPLED_GAPS).max(1);
        let sample = self.iter().flat_map(|region| region.known.gaps.iter().step_by(step));
        let mut worths = Vec::from_iter(sample.map(Gap::worth));
        let quarter = worths.len() / 4;
        if worths.is_empty() { u64::MAX } else { *worths.select_nth_unstable(quarter).1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Timestamp;
    use crate::storage::lsm::cursor::{GapBudget, index_gaps::Moment};
    use std::rc::Rc;

    /// A write is passed only to the region of its key, so a gap that reached beyond its own would miss it.
    #[test]
    fn a_copy_has_only_the_parts_of_gaps_that_lie_between_its_neighbours() {
        let budget = Rc::new(GapBudget::new(Default::default(), 0));
        let (mut shared, now) = (Region::new(&budget), Moment { snapshot: Timestamp(1), state: 0 });
        [(10, 30), (40, 50), (60, 80)]
            .into_iter()
            .for_each(|(start, end)| shared.add(Gap::new(&[start], &[end], now, 9)));
        let mut own = Regions::from(Region::new(&budget).copy_within(&[], Some(&[20])));
        own.copy(&Region::new(&budget).copy_within(&[70], None), &[70], true);
        assert!(own.at(&[20], true).is_none() && own.at(&[70], false).is_none());
        own.copy(&shared, &[20], true);
        let gaps = &own.at(&[70], false).unwrap().known.gaps;
        assert_eq!(Vec::from_iter(gaps.iter().map(|gap| (gap.start[0], gap.end[0]))), [(20, 30), (40, 50), (60, 70)]);
    }
}
