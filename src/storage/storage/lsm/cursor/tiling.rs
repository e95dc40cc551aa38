//! Covers the keys between the rows of a short scan with gaps and margins, and records the piles on those rows. Each row then lies alone
//! between two gaps, so the next scan looks it up (`lookups`) and takes no step for its other versions.
//!
//! It never waits and reads the tree's current state, so it misses no write. It stops where it would have to read from the disk.

use super::{
    descent::{Descent, Outcome},
    gaps::{Gaps, index_at},
    index_gaps::{Gap, Moment, Reader},
    margin::{start_of_index, widened},
    progress::Progress,
    sources::{Range, merge_of},
    watches::ROWS_MAX,
};
use crate::base::{
    key::{prefix_end, successor},
    time::Timestamp,
};
use crate::storage::lsm::{
    lookup::Held,
    merge::Merge,
    retention::{Provisional, View},
    run::{Reading, Walk},
    spare::Spare,
    version::Snapshot,
};
use std::ops::Bound;

/// The range may have more keys than the scan had rows: dead ones, and those that were too new for it.
const KEYS_MAX: u64 = 3 * ROWS_MAX;

/// See the module.
pub struct Tiling<'a> {
    pub gaps: &'a Gaps,
    pub snapshot: &'a Snapshot,
    pub spare: &'a Spare,
    pub provisional: &'a Provisional,
    /// It sees all commits, so what it records holds until the next write.
    pub reader: Reader,
}

impl Tiling<'_> {
    /// Tiles the keys in `start..end`, and on to the nearest entries outside. Returns its steps, which end at about `steps_max`.
    pub fn cover(&self, (start, end): (&[u8], &[u8]), steps_max: u64) -> u64 {
        let [start, end] = [(start, true), (end, false)].map(|(bound, forward)| {
            widened(self.snapshot, bound, forward, self.spare).unwrap_or_else(|| bound.to_vec())
        });
        let range = (Bound::Included(start.clone()), Bound::Excluded(end.clone()));
        let descent = Descent {
            snapshot: self.snapshot,
            held: &Held::default(),
            scratch: &self.spare.scratch,
            view: &View { snapshot: Timestamp::MAX, own: self.reader.own.versions.clone() },
            provisional: self.provisional,
            deleted: &self.snapshot.deleted.seen_in(&range, Timestamp::MAX),
            gaps: self.gaps,
            reader: &self.reader,
        };
        let (mut from, mut merge, mut progress) = (start, None, Progress::default());
        let mut keys: Option<(Vec<u8>, Vec<u8>)> = None;
        for _ in 0..KEYS_MAX {
            let Some(key) = self.next_key(&mut from, &end, &mut merge) else { break };
            // The next scan reads what is missing, and reports any damage.
            if let Ok(Outcome::Done(_, passed)) = descent.search_and_record(&key, progress, true) {
                progress = passed.progress;
            }
            if progress.skipped > steps_max {
                break;
            }
            from = successor(&key);
            keys = Some((keys.map_or_else(|| key.clone(), |(first, _)| first), key));
        }
        // The outer margins stay apart. Serial inserts would leave a piece of a gap between any two keys.
        keys.inspect(|(first, last)| self.gaps.absorb_margins((first, last)));
        merge.into_iter().for_each(|merge| self.spare.give_back(merge));
        progress.skipped
    }

    /// The first key from a bound on that is in no gap. The keys before it get margins.
    fn next_key(&self, from: &mut Vec<u8>, end: &[u8], merge: &mut Option<Merge>) -> Option<Vec<u8>> {
        while from.as_slice() < end {
            self.gaps.unpack(from);
            let chain = self.gaps.follow_from(from, &self.reader, true, |it| (it.far.to_vec(), it.is_at_single_key));
            if let Some((far, is_at_single_key)) = chain {
                if is_at_single_key {
                    return (far.as_slice() < end).then_some(far);
                }
                *from = far;
                continue;
            }
            let entry = self.first_entry(from, end, merge)?;
            let next = entry.as_deref().unwrap_or(end);
            let is_in_index = index_at(from, true) == index_at(next, entry.is_some());
            let edge = if is_in_index { None } else { Some(prefix_end(&index_at(from, true).to_be_bytes())?) };
            // A gap may begin before its first entry.
            let last = edge.as_deref().unwrap_or(next);
            let gap = self.gaps.next_after(from, &self.reader, |start, _| start.to_vec()).filter(|it| **it <= *last);
            self.add_margin(from, gap.as_deref().unwrap_or(last));
            match (gap, entry) {
                (Some(gap), _) => *from = gap,
                (None, Some(key)) if !is_in_index => *from = start_of_index(&key),
                (None, key) => return key,
            }
        }
        None
    }

    /// The key of the first entry in `from..end`, if there is one. `None` if that would read from the disk.
    fn first_entry(&self, from: &[u8], end: &[u8], merge: &mut Option<Merge>) -> Option<Option<Vec<u8>>> {
        let walk = match merge {
            None => {
                let range: Range = (Bound::Included(from.to_vec()), Bound::Excluded(end.to_vec()));
                merge.insert(merge_of(self.snapshot, &range, true, Reading::default(), self.spare)).step()
            }
            Some(merge) if merge.current().is_none() => Ok(Walk::End),
            Some(merge) if merge.key() < from => merge.skip_to(from, Timestamp::MAX).and_then(|()| merge.step()),
            Some(_) => Ok(Walk::Entry),
        };
        match walk.ok()? {
            Walk::Entry => Some(merge.as_ref().map(Merge::key).filter(|key| *key < end).map(<[u8]>::to_vec)),
            Walk::End => Some(None),
            Walk::Load => None,
        }
    }

    fn add_margin(&self, start: &[u8], end: &[u8]) {
        if start < end {
            let since = Moment { snapshot: Timestamp::MIN, ..self.reader.moment };
            // Until a scan uses it, it is evicted before the margins of the queues that are polled.
            self.gaps.add(Gap { age: 1, ..Gap::new(start, end, since, 0) }, None);
        }
    }
}
