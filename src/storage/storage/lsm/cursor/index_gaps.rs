//! A gap, and the gaps of one region of an index, which are ordered and disjoint.
//!
//! Invariant: in a gap, no key is live at `since` or has a later version, and its condition covers all undecided versions. So every write
//! cuts its key out, or adds its version to the condition.

use super::undecided::{Condition, Own, Undecided, serves};
use crate::base::{key::successor, time::Timestamp};
use crate::storage::lsm::{
    head::common_bytes,
    retention::{Provisional, WriterSet},
};
use std::{cmp::Ordering, ops::Range};

/// Up to so many adjacent gaps stay apart. One joined gap would be too new for a reader that is a single delete behind.
const CHAIN_MAX: usize = 12;
/// So many gaps with the newest undecided versions stay apart. Their transaction would find that a joined gap does not serve it.
const NEW_CONDITIONS_MAX: usize = 32;
/// After so many splits without a scan, a write keeps only one side of a gap, so that refilling a table stays cheap.
const SPLITS_MAX: u32 = 256;
/// The assumed entries of the narrow side of a split.
const NARROW_ENTRIES: u64 = 4;

/// A reader's snapshot and the number of the tree's state that it holds, or the least of each that a gap is valid for.
#[derive(Clone, Copy)]
pub struct Moment {
    pub snapshot: Timestamp,
    /// An earlier state may have rows that compaction had removed when the gap was found.
    pub state: u64,
}

/// What decides whether a gap serves a cursor.
pub struct Reader {
    pub moment: Moment,
    pub own: Own,
}

impl Reader {
    /// Names its transaction, if that has spilled.
    #[inline]
    pub fn owner(&self) -> Option<Timestamp> {
        self.own.versions.first().copied()
    }
}

/// The keys in `start..end`.
#[derive(Clone)]
pub struct Gap {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
    pub since: Moment,
    pub condition: Option<Box<Condition>>,
    /// An estimate of the steps that it saves. Only a margin has none.
    pub entries: u64,
    /// Evictions since its last use.
    pub age: u32,
    /// A short scan has stepped over the entries that it saves, and no cut or compaction can have removed them since.
    pub is_met: bool,
}

/// Adjacent gaps that serve a reader, in the direction of its scan.
pub struct Chain<'a> {
    pub near: &'a [u8],
    pub far: &'a [u8],
    pub entries: u64,
    /// The first snapshot that all of them serve.
    pub since: Timestamp,
    /// One of its gaps is known to save steps, so a seek past it is no waste.
    pub is_met: bool,
    pub undecided: Option<Undecided>,
    /// Only one key lies between it and a later gap.
    pub is_at_single_key: bool,
    /// The place of its last gap.
    last: usize,
}

impl Gap {
    pub fn new(start: &[u8], end: &[u8], since: Moment, entries: u64) -> Gap {
        Gap { start: start.to_vec(), end: end.to_vec(), since, condition: None, entries, age: 0, is_met: false }
    }

    fn part(&self, start: &[u8], end: &[u8], entries: u64) -> Gap {
        Gap { condition: self.condition.clone(), ..Gap::new(start, end, self.since, entries) }
    }

    /// Its part within these bounds, if it has one.
    pub fn within(&self, start: &[u8], end: Option<&[u8]>) -> Option<Gap> {
        let (start, end) = (start.max(&self.start), end.map_or(&self.end[..], |end| end.min(&self.end)));
        (start < end).then(|| Gap { age: self.age, is_met: self.is_met, ..self.part(start, end, self.entries) })
    }

    fn is_margin(&self) -> bool {
        self.entries == 0
    }

    pub fn bytes(&self) -> usize {
        let condition = self.condition.as_deref().map_or(0, size_of_val);
        size_of::<Gap>() + self.start.capacity() + self.end.capacity() + condition
    }

    /// The most that a cut at this key adds.
    pub fn part_bytes(&self, key: &[u8]) -> usize {
        self.bytes() + 2 * key.len()
    }

    #[inline]
    fn serves(&mut self, reader: &Reader, provisional: &Provisional) -> bool {
        self.since.snapshot <= reader.moment.snapshot
            && self.since.state <= reader.moment.state
            && serves(&mut self.condition, &reader.own, provisional)
    }

    /// Whether it serves only the transaction that has deleted its rows.
    pub fn is_private(&self) -> bool {
        self.condition.as_ref().is_some_and(|condition| !condition.is_shared())
    }

    /// Its condition once it has this version too, if it then serves any reader. It keeps serving the layer's transaction, unless the
    /// version is among that transaction's `own`.
    pub fn condition_with(&self, version: Undecided, own: &Own) -> Option<Box<Condition>> {
        let known = self.condition.as_deref();
        let shared = || Condition::shared(version.with(known.map(|known| known.versions)));
        known.and_then(|known| known.with_unseen(version, own)).or_else(|| (!self.is_private()).then(shared))
    }

    /// Extends it over the adjacent gap behind it. Its condition must stand for both.
    fn join(&mut self, next: Gap) {
        self.since.snapshot = self.since.snapshot.max(next.since.snapshot);
        self.since.state = self.since.state.max(next.since.state);
        self.is_met |= next.is_met;
        (self.end, self.entries, self.age) = (next.end, self.entries.saturating_add(next.entries), 0);
    }

    /// Those that are worth least are evicted first.
    pub fn worth(&self) -> u64 {
        // A margin in use saves a step too, and the factor keeps its first ages apart.
        self.entries.max(1).saturating_mul(8).checked_shr(self.age).unwrap_or(0)
    }

    /// Its bounds in the order in which a scan meets them.
    pub fn bounds(&self, forward: bool) -> (&[u8], &[u8]) {
        if forward { (&self.start, &self.end) } else { (&self.end, &self.start) }
    }

    /// Guesses its entries before and after a key. Serial keys split a gap near one bound again and again.
    fn entries_around(&self, key: &[u8]) -> (u64, u64) {
        match common_bytes(&self.start, key).cmp(&common_bytes(key, &self.end)) {
            Ordering::Greater => (self.entries.min(NARROW_ENTRIES), self.entries),
            Ordering::Less => (self.entries, self.entries.min(NARROW_ENTRIES)),
            Ordering::Equal => (self.entries.div_ceil(2), self.entries.div_ceil(2)),
        }
    }
}

/// Makes `bound` the key, or the first possible key after it.
pub fn set_bound(bound: &mut Vec<u8>, key: &[u8], is_after: bool) {
    bound.clear();
    bound.reserve_exact(key.len() + 1);
    bound.extend_from_slice(key);
    bound.extend(is_after.then_some(0_u8));
}

/// The first key that a scan meets from this bound on. Backward, the bound must be the first possible key after another.
pub fn key_at(bound: &[u8], forward: bool) -> &[u8] {
    &bound[..bound.len() - usize::from(!forward)]
}

/// The gaps of one region.
#[derive(Default)]
pub struct IndexGaps {
    pub gaps: Vec<Gap>,
    /// Since the last scan that used a gap.
    pub writes: u64,
    /// Since the last scan that met a dead entry. One that opens behind a gap does not show that the gap still has any.
    pub splits: u32,
}

impl IndexGaps {
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        // A queue is mostly written behind all its gaps.
        let (_, earlier) = self.gaps.split_last().filter(|(last, _)| key < last.end.as_slice())?;
        let at = earlier.partition_point(|gap| gap.end.as_slice() <= key);
        (self.gaps[at].start.as_slice() <= key).then_some(at)
    }

    /// The gap in which a scan from this bound begins.
    pub fn find_from(&self, bound: &[u8], forward: bool) -> Option<usize> {
        if forward {
            return self.find(bound);
        }
        let at = self.gaps.partition_point(|gap| gap.end.as_slice() < bound);
        (self.gaps.get(at)?.start.as_slice() < bound).then_some(at)
    }

    /// Whether a gap begins where the one before it ends.
    pub fn is_adjacent(&self, next: usize) -> bool {
        (1..self.gaps.len()).contains(&next) && self.gaps[next - 1].end == self.gaps[next].start
    }

    /// Whether at most one key lies between a gap and the one before it.
    pub fn is_close(&self, next: usize) -> bool {
        self.is_adjacent(next) || self.is_one_apart(next.wrapping_sub(1), next)
    }

    /// Whether exactly one key lies between two gaps.
    fn is_one_apart(&self, first: usize, second: usize) -> bool {
        let both = self.gaps.get(first).zip(self.gaps.get(second));
        both.is_some_and(|(first, second)| second.start.split_last() == Some((&0, &first.end)))
    }

    /// The place of the gap behind this key, if the key lies alone between two gaps.
    pub fn gap_behind_enclosed(&self, key: &[u8]) -> Option<usize> {
        let next = self.gaps.partition_point(|gap| gap.start.as_slice() <= key);
        (self.is_one_apart(next.wrapping_sub(1), next) && self.gaps[next - 1].end == key).then_some(next)
    }

    /// The adjacent gaps around one.
    pub fn chain(&self, at: usize) -> Range<usize> {
        let is_break = |next: &usize| !self.is_adjacent(*next);
        (1..=at).rev().find(is_break).unwrap_or(0)..(at + 1..self.gaps.len()).find(is_break).unwrap_or(self.gaps.len())
    }

    /// An open transaction has written a key of this gap. If it `may_split`, the key gets a gap of its own, so that the rest still
    /// serves that transaction. Tells whether it has. The gap loses the key if [`Gap::condition_with`] finds no condition.
    pub fn note_undecided(
        &mut self,
        (at, key): (usize, &[u8]),
        version: Undecided,
        own: &Own,
        may_split: bool,
    ) -> bool {
        let gap = &mut self.gaps[at];
        let condition = gap.condition_with(version, own);
        if condition.is_none() {
            self.cut(at, key);
            return false;
        }
        if !may_split
            || gap.condition.as_ref().is_some_and(|known| known.is_shared() && known.versions.covers(&version))
        {
            gap.condition = condition;
            return false;
        }
        let part = Gap { condition, ..Gap::new(key, &successor(key), gap.since, 1) };
        self.take_out(at, key, true);
        self.gaps.insert(self.gaps.partition_point(|gap| gap.start < part.start), part);
        true
    }

    /// The transactions with the fewest gaps, as far as they have no more than `most` in all.
    fn smallest_writers(&self, mut most: usize) -> Vec<WriterSet> {
        let sets = || self.gaps.iter().filter_map(|gap| Some(gap.condition.as_ref()?.versions.writers));
        let writers = sets().fold(WriterSet::default(), |all, set| all | set).members();
        let mut counts = Vec::from_iter(writers.map(|it| (it, sets().filter(|set| set.has_all(it)).count())));
        counts.sort_by_key(|(_, gaps)| *gaps);
        let fits = |(writer, gaps)| most.checked_sub(gaps).inspect(|rest| most = *rest).map(|_| writer);
        counts.into_iter().map_while(fits).collect()
    }

    /// In each chain, joins the gaps with conditions and all between them; see [`Condition::joined`]. The newest stay apart. So do up to
    /// `spared` of the transactions with the fewest, because those poll a short queue, and no joined gap would serve them.
    pub fn join_undecided(&mut self, own: &Own, spared: usize) {
        let smallest = self.smallest_writers(spared);
        let is_spared = |condition: &Condition| smallest.iter().any(|it| condition.versions.writers.has_all(*it));
        let written = |gap: &Gap| gap.condition.as_ref().map(|condition| condition.versions.newest);
        let last_since = newest_but(CHAIN_MAX, self.gaps.iter().map(|gap| gap.since.snapshot));
        let last_written = newest_but(NEW_CONDITIONS_MAX, self.gaps.iter().filter_map(written));
        let mut first: Option<usize> = None;
        for gap in std::mem::take(&mut self.gaps) {
            let is_new = Some(gap.since.snapshot) > last_since || written(&gap) > last_written;
            let stays_apart = is_new || gap.condition.as_deref().is_some_and(is_spared);
            self.gaps.push(gap);
            let last = self.gaps.len() - 1;
            first = first.filter(|_| !stays_apart && self.is_adjacent(last));
            let Some(condition) = self.gaps[last].condition.as_ref().filter(|_| !stays_apart) else { continue };
            match first.and_then(|first| Some((first, self.gaps[first].condition.as_ref()?.joined(condition, own)?))) {
                Some((first, condition)) => {
                    self.gaps[first].condition = Some(condition);
                    self.gaps.split_off(first + 1).into_iter().for_each(|next| self.gaps[first].join(next));
                }
                None => first = Some(last),
            }
        }
    }

    /// Takes a key out of the gap that has it.
    pub fn cut(&mut self, at: usize, key: &[u8]) {
        self.splits += u32::from(self.take_out(at, key, self.splits < SPLITS_MAX));
    }

    /// Tells whether it has split the gap. Unless it `may_split`, it keeps the side with more entries.
    #[inline]
    fn take_out(&mut self, at: usize, key: &[u8], may_split: bool) -> bool {
        // A margin is useful only beside a gap, or one key from it. Otherwise serial inserts would leave a piece between any two keys.
        let [wants_before, wants_after] = [at, at + 1].map(|next| !self.gaps[at].is_margin() || self.is_close(next));
        let gap = &mut self.gaps[at];
        let (before, after) = gap.entries_around(key);
        gap.is_met = false;
        let has_before = wants_before && gap.start != key;
        let has_after = wants_after && gap.end.split_last() != Some((&0, key));
        let splits = has_before && has_after && may_split;
        if splits {
            let first = gap.part(&gap.start, key, before);
            set_bound(&mut gap.start, key, true);
            gap.entries = after;
            self.gaps.insert(at, first);
        } else if has_after && (!has_before || after >= before) {
            set_bound(&mut gap.start, key, true);
        } else if has_before {
            set_bound(&mut gap.end, key, false);
        } else {
            self.gaps.remove(at);
        }
        splits
    }

    /// The chain from `first` on.
    pub fn follow(
        &mut self,
        first: usize,
        reader: &Reader,
        provisional: &Provisional,
        forward: bool,
    ) -> Option<Chain<'_>> {
        if !self.gaps[first].serves(reader, provisional) {
            return None;
        }
        self.writes = 0;
        let (mut last, mut entries, mut since, mut is_met) = (first, 0_u64, Timestamp::MIN, false);
        let mut undecided = None;
        loop {
            let gap = &mut self.gaps[last];
            gap.age = 0;
            entries = entries.saturating_add(gap.entries);
            since = since.max(gap.since.snapshot);
            is_met |= gap.is_met;
            if let Some(condition) = &gap.condition {
                undecided = Some(condition.versions.with(undecided));
            }
            let next = if forward { last + 1 } else { last.wrapping_sub(1) };
            if !self.is_adjacent(last.max(next)) || !self.gaps[next].serves(reader, provisional) {
                let (near, far) = (self.gaps[first].bounds(forward).0, self.gaps[last].bounds(forward).1);
                // The key may have a gap of its own that serves other readers.
                let is_at_single_key = (1..=2).any(|apart| match forward {
                    true => self.is_one_apart(last, last + apart),
                    false => self.is_one_apart(last.wrapping_sub(apart), last),
                });
                return Some(Chain { near, far, entries, since, is_met, undecided, is_at_single_key, last });
            }
            last = next;
        }
    }

    /// Shows `each` up to so many chains behind a key that lies alone between two gaps, as far as each ends at the next such key. It stops
    /// at undecided versions, because a scan may end before it has to tell of them.
    pub fn follow_single_keys(
        &mut self,
        (key, count): (&[u8], usize),
        reader: &Reader,
        provisional: &Provisional,
        forward: bool,
        mut each: impl FnMut(&Chain<'_>),
    ) {
        let Some(behind) = self.gap_behind_enclosed(key) else { return };
        let mut first = behind - usize::from(!forward);
        for _ in 0..count {
            let chain = self.follow(first, reader, provisional, forward);
            let Some(chain) = chain.filter(|chain| chain.is_at_single_key && chain.undecided.is_none()) else { return };
            each(&chain);
            let last = chain.last;
            // If that is the key's own gap, it does not serve the reader either.
            first = if forward { last + 1 } else { last - 1 };
        }
    }

    /// Joins each margin within a range to the gap beside it, unless that has a condition. A tiled range then has one gap for each row.
    pub fn absorb_margins(&mut self, (start, end): (&[u8], &[u8])) {
        let from = self.gaps.partition_point(|gap| gap.start.as_slice() < start);
        let to = self.gaps.partition_point(|gap| gap.end.as_slice() <= end).max(from);
        let mut joined = Vec::<Gap>::with_capacity(to - from);
        for gap in self.gaps.drain(from..to) {
            let absorbs = |last: &&mut Gap| {
                let is_plain = last.condition.is_none() && gap.condition.is_none();
                is_plain && (last.is_margin() || gap.is_margin()) && last.end == gap.start
            };
            match joined.last_mut().filter(absorbs) {
                Some(last) => last.join(gap),
                None => joined.push(gap),
            }
        }
        self.gaps.splice(from..from, joined);
    }

    /// Adds a gap in place of what it overlaps.
    pub fn add(&mut self, new: Gap) {
        let from = self.gaps.partition_point(|gap| gap.end <= new.start);
        let to = self.gaps.partition_point(|gap| gap.start < new.end);
        let rest = |gap: &Gap, start: &[u8], end: &[u8]| {
            let entries = gap.entries.saturating_sub(new.entries).max(u64::from(!gap.is_margin()));
            (start < end).then(|| gap.part(start, end, entries))
        };
        let before = self.gaps[from..to].first().and_then(|gap| rest(gap, &gap.start, &new.start));
        let after = self.gaps[from..to].last().and_then(|gap| rest(gap, &new.end, &gap.end));
        self.gaps.splice(from..to, before.into_iter().chain([new]).chain(after));
        self.shorten_chain(from);
        (self.writes, self.splits) = (0, 0);
    }

    /// Joins adjacent gaps around one until fewer than `CHAIN_MAX` pairs could still be joined, besides the margins at their ends.
    fn shorten_chain(&mut self, at: usize) {
        let chain = self.chain(at);
        let from = chain.start + usize::from(self.gaps[chain.start].is_margin());
        let mut to = chain.end - usize::from(self.gaps[chain.end - 1].is_margin());
        while to > from + CHAIN_MAX
            && let Some(first) = cheapest_join(&self.gaps[from..to])
        {
            let second = self.gaps.remove(from + first + 1);
            self.gaps[from + first].join(second);
            to -= 1;
        }
    }
}

/// The newest time without so many, or the oldest if there are no more.
fn newest_but(count: usize, times: impl Iterator<Item = Timestamp>) -> Option<Timestamp> {
    let mut times = Vec::from_iter(times);
    let place = times.len().checked_sub(1)?.saturating_sub(count);
    Some(*times.select_nth_unstable(place).1)
}

/// The first of the two neighbours to join, if there are too many. A reader between their times loses the older one, which matters the
/// less, the more entries are too new for that reader anyway.
fn cheapest_join(chain: &[Gap]) -> Option<usize> {
    let loss = |at: &usize| {
        let (first, second) = (&chain[*at], &chain[at + 1]);
        let (older, newer) = match first.since.snapshot.cmp(&second.since.snapshot) {
            Ordering::Less => (first, second),
            Ordering::Greater => (second, first),
            Ordering::Equal => return 0,
        };
        let later = chain.iter().filter(|gap| gap.since.snapshot > newer.since.snapshot);
        older.entries.saturating_mul(256) / later.map(|gap| gap.entries).fold(1, u64::saturating_add)
    };
    // A gap without a condition outlasts every commit, so it joins none that has one.
    let pairs = || (0..chain.len() - 1).filter(|at| chain[*at..=at + 1].iter().all(|gap| gap.condition.is_none()));
    pairs().nth(CHAIN_MAX - 1).and_then(|_| pairs().min_by_key(loss))
}
