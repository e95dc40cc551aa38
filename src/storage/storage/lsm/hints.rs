//! Where keys were found: for those that are read again a short way to their block, past tables, filters and indexes.
//!
//! A hint says that a certain entry of a certain block was the newest version of its key. It is found by a few bits of that key's
//! hash, so whoever follows it must see that the entry is of the key he looks for: that another entry of the block is proves
//! nothing, for a table above may have a newer version of that one. It says nothing about keys that are not there.
//!
//! ```text
//! line*    eight hints, 64 bytes; the upper half of a key's hash chooses the line
//! hint     17 bits of the hash | 10 bits generation | 21 bits place of the block | 13 bits offset of a restart | 3 bits entries behind it
//! ```
//!
//! Invariant: a generation begins before a tree's SSTables change, and before a slot of the cache gets another block. So a lookup
//! can tell whether a hint is older than its slot's block, which voids it, or than its tree's SSTables, which calls for a check.

use super::table::block::Route;

/// Hints in a line.
const WAYS: usize = 8;
const GENERATION_BITS: u32 = 10;
const PLACE_BITS: u32 = 21;
const START_BITS: u32 = 13;
const PASSED_BITS: u32 = 3;
const GENERATION_SHIFT: u32 = PLACE_BITS + START_BITS + PASSED_BITS;
const GENERATION_MASK: u64 = (1 << GENERATION_BITS) - 1;
const TAG_SHIFT: u32 = GENERATION_SHIFT + GENERATION_BITS;
/// Clearing more would take a core's time for too long.
const BYTES_MAX: usize = 64 << 20;

/// See the module.
pub struct Hints {
    /// None until there is one to note: most trees of a core that has thousands are never read.
    hints: Vec<u64>,
    lines: usize,
    /// A hint has its low bits. These are never 0, which marks an empty way.
    generation: u64,
}

impl Hints {
    /// As many as fit into so many bytes.
    pub fn new(bytes: usize) -> Hints {
        let lines = bytes.min(BYTES_MAX) / size_of::<[u64; WAYS]>();
        Hints { hints: Vec::new(), lines, generation: 1 }
    }

    /// Memory that they hold as soon as there are some.
    pub fn bytes(&self) -> usize {
        self.lines * size_of::<[u64; WAYS]>()
    }

    /// The generation of the hints that are noted now.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Begins a generation. All hints are dropped when their bits for it run out.
    pub fn begin_generation(&mut self) {
        self.generation += 1;
        if self.generation & GENERATION_MASK == 0 {
            self.generation += 1;
            self.hints.fill(0);
        }
    }

    /// The place of the block, the entry and the generation that were noted for a hash, or for another one like it.
    #[inline]
    pub fn get(&self, hash: u64) -> Option<(u32, Route, u64)> {
        let line = self.hints.get(self.line(hash)..)?.first_chunk::<WAYS>()?;
        let hint = way_for(line, hash).map(|way| line[way]).filter(|hint| *hint != 0)?;
        let generation = (self.generation & !GENERATION_MASK) | ((hint >> GENERATION_SHIFT) & GENERATION_MASK);
        let bits = |shift: u32, count: u32| hint >> shift & ((1 << count) - 1);
        let start = bits(PASSED_BITS, START_BITS) as usize;
        let route = Route { start, passed: bits(0, PASSED_BITS) as usize };
        Some((bits(PASSED_BITS + START_BITS, PLACE_BITS) as u32, route, generation))
    }

    /// Brings the line of a hash into the processor's cache.
    #[inline]
    pub fn preload(&self, hash: u64) {
        std::hint::black_box(self.hints.get(self.line(hash)).copied());
    }

    /// Notes where a key was found, unless a number is too large.
    pub fn note(&mut self, hash: u64, place: u32, route: Route) {
        let Route { start, passed } = route;
        if place >> PLACE_BITS > 0 || start >> START_BITS > 0 || passed >> PASSED_BITS > 0 {
            return;
        }
        if self.hints.is_empty() {
            self.hints = vec![0; self.lines * WAYS];
        }
        let (line, generation) = (self.line(hash), self.generation & GENERATION_MASK);
        let Some(line) = self.hints.get_mut(line..).and_then(<[u64]>::first_chunk_mut::<WAYS>) else { return };
        // A full line loses one of its oldest hints. The hash chooses among them.
        let ways = (0..WAYS).map(|way| way ^ (hash as usize % WAYS));
        let oldest = || ways.min_by_key(|way| (line[*way] >> GENERATION_SHIFT) & GENERATION_MASK);
        let way = way_for(line, hash).or_else(oldest).unwrap_or(0);
        let block = u64::from(place) << START_BITS | start as u64;
        line[way] = hash << TAG_SHIFT | generation << GENERATION_SHIFT | block << PASSED_BITS | passed as u64;
    }

    #[inline]
    fn line(&self, hash: u64) -> usize {
        ((hash >> 32).wrapping_mul(self.lines as u64) >> 32) as usize * WAYS
    }
}

/// The way that has the hint for a hash, or else the first empty one. Ways fill in order.
#[inline]
fn way_for(line: &[u64; WAYS], hash: u64) -> Option<usize> {
    line.iter().position(|&hint| hint == 0 || (hint ^ (hash << TAG_SHIFT)) >> TAG_SHIFT == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_keeps_its_generation() {
        let mut hints = Hints::new(1 << 10);
        // Generations are numbered anew before long; what is older than that must not come back.
        for round in 0..3000u32 {
            let hash = u64::from(round % 7).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            assert!(hints.get(hash).is_none_or(|(.., generation)| generation + 7 == hints.generation()));
            let route = Route { start: 5, passed: round as usize % 8 };
            hints.note(hash, round, route);
            assert_eq!(hints.get(hash), Some((round, route, hints.generation())));
            hints.begin_generation();
        }
    }

    #[test]
    fn a_full_line_takes_new_hints_and_no_numbers_that_do_not_fit() {
        let mut hints = Hints::new(64);
        let last = Route { start: 8191, passed: 7 };
        (0..100u32).for_each(|hash| {
            hints.note(hash.into(), (1 << PLACE_BITS) - 1 - hash, last);
            assert_eq!(hints.get(hash.into()), Some(((1 << PLACE_BITS) - 1 - hash, last, 1)));
        });
        hints.note(200, 1 << PLACE_BITS, last);
        hints.note(201, 0, Route { start: 8192, passed: 0 });
        hints.note(202, 0, Route { start: 0, passed: 8 });
        assert_eq!((hints.get(200), hints.get(201), hints.get(202)), (None, None, None));
        assert_eq!(Hints::new(0).get(1), None);
    }
}
