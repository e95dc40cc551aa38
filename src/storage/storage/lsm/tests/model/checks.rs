//! What the tree must say about a history: each answer is compared with the model's.

use super::World;
use crate::{
    base::time::Timestamp,
    error::Error,
    storage::lsm::{Bulk, BulkRow, Cached, Direction, Look, Newest, Range, Resolution, View},
};
use std::{collections::BTreeMap, ops::Bound, rc::Rc};

impl World {
    /// What a bulk is compared with must be what lookups of its keys say.
    pub(super) async fn check_look(&self, bulk: &Bulk, began: Timestamp) -> Look {
        let mut shown = BTreeMap::new();
        let mut show = |row: BulkRow<'_>, newest| {
            assert!(row.insert && row.number > 0);
            shown.insert(row.key.to_vec(), newest);
            Ok::<(), Error>(())
        };
        let look = self.lsm.look(bulk, &View::at(began), None, &mut show).await.unwrap();
        for key in bulk.keys() {
            let newest = shown.get(key).copied().unwrap_or(Newest::Absent);
            let later = self.newest(key).await;
            assert!(agree(self.settled(newest), later), "{newest:?}, and then {later:?}");
        }
        look
    }

    /// What has been written since a look must be shown by the next one, waiting or not; gives whether that is any of the
    /// bulk's keys.
    pub(super) async fn check_newer(&self, bulk: &Bulk, look: Look, began: Timestamp) -> bool {
        let (mut at_once, mut later) = (BTreeMap::new(), BTreeMap::new());
        let mut show = |row: BulkRow<'_>, newest| {
            at_once.insert(row.key.to_vec(), newest);
            Ok::<(), Error>(())
        };
        let done = self.lsm.look_again(bulk, &look, &mut show).unwrap();
        let mut show = |row: BulkRow<'_>, newest| {
            later.insert(row.key.to_vec(), newest);
            Ok::<(), Error>(())
        };
        self.lsm.look(bulk, &View::at(began), Some(look), &mut show).await.unwrap();
        let mut newer = false;
        for key in bulk.keys() {
            let newest = self.newest(key).await;
            let is_newer = matches!(newest, Newest::Version { at, .. } if at > began);
            newer |= is_newer;
            for shown in [Some(&later), done.then_some(&at_once)].into_iter().flatten() {
                assert!(shown.get(key).map_or(!is_newer, |shown| agree(self.settled(*shown), newest)), "{newest:?}");
            }
        }
        newer
    }

    async fn newest(&self, key: &[u8]) -> Newest {
        let newest = self.lsm.newest(key).await.unwrap();
        self.settled(newest.map_or(Newest::Absent, |(at, live)| Newest::Version { at, live }))
    }

    /// A version with the time that it counts as written at: compaction may put that in its place between two looks.
    fn settled(&self, newest: Newest) -> Newest {
        match newest {
            Newest::Version { at, live } => match self.retention.provisional.borrow().get(at) {
                Some(Resolution::Committed(at)) => Newest::Version { at, live },
                _ => newest,
            },
            _ => newest,
        }
    }

    /// When a version counts as written, if the view sees it.
    fn sees(&self, view: &View, at: u64) -> Option<u64> {
        match self.resolutions.get(&at) {
            None => (at <= view.snapshot.0).then_some(at),
            Some(Resolution::Open) => view.own.contains(&Timestamp(at)).then_some(at),
            Some(Resolution::Committed(c)) => {
                (c.0 <= view.snapshot.0 || view.own.contains(&Timestamp(at))).then_some(c.0)
            }
            Some(Resolution::Aborted) => None,
        }
    }

    fn expected(&self, view: &View, key: &[u8]) -> Option<(u64, Vec<u8>)> {
        if self.is_dropped(key) {
            return None;
        }
        let versions = self.model.get(key)?;
        let (at, version) = versions.iter().rev().find_map(|version| Some((self.sees(view, version.at)?, version)))?;
        // A bulk may have come after a range that was forgotten by then.
        let is_open = self.resolutions.get(&version.at) == Some(&Resolution::Open);
        if !is_open && self.deleted_at(key, view.snapshot.0) > Some(at) {
            return None;
        }
        Some((at, version.value.clone()?))
    }

    fn view(&mut self) -> View {
        let newest = self.clock;
        let pick = self.random.below(self.snapshots.len() as u64 + 1) as usize;
        let own = match self.open_keys.keys().next() {
            Some(&at) if self.random.one_in(3) => Rc::from([Timestamp(at)]),
            _ => Rc::from([]),
        };
        View { snapshot: Timestamp(self.snapshots.get(pick).copied().unwrap_or(newest)), own }
    }

    /// Whether nobody who reads can have seen a key from a time until another.
    fn was_dead(&self, key: &[u8], from: u64, until: u64) -> bool {
        let seen = from.max(self.retention.horizon.get().0)..until;
        seen.into_iter().all(|at| self.expected(&View::at(Timestamp(at)), key).is_none())
    }

    /// Tombstones are left to `tests/conflicts.rs`, because compaction may have dropped one.
    fn check_ruled_out_conflict(&self, view: &View, key: &[u8]) {
        let mut versions = self.model.get(key).into_iter().flatten().rev();
        let newest = versions.find(|version| self.resolutions.get(&version.at) != Some(&Resolution::Aborted));
        let conflicts = newest.is_some_and(|version| version.value.is_some() && self.sees(view, version.at).is_none());
        assert!(!(self.lsm.rules_out_conflict(view, key) && conflicts), "{key:?} {view:?}");
    }

    pub(super) async fn check_get(&mut self) {
        let (view, key) = (self.view(), self.key());
        if self.is_dropped(&key) {
            return;
        }
        self.check_ruled_out_conflict(&view, &key);
        let expected = self.expected(&view, &key);
        match self.lsm.get_cached(&view, &key).unwrap() {
            Cached::Found(value) => {
                assert_eq!(Some((value.timestamp().0, value.to_vec())), expected, "{key:?} {view:?}")
            }
            Cached::Absent => assert_eq!(None, expected, "{key:?} {view:?}"),
            Cached::Unknown => {}
        }
        let found = self.lsm.get(&view, &key).await.unwrap();
        assert_eq!(found.map(|value| (value.timestamp().0, value.to_vec())), expected, "{key:?} {view:?}");
        let versions = self.model.get(&key).into_iter().flatten().rev();
        let newest = versions.clone().find(|version| self.resolutions.get(&version.at) != Some(&Resolution::Aborted));
        let counts = newest.map(|version| match self.resolutions.get(&version.at) {
            Some(Resolution::Committed(at)) => (version.at, at.0, version.value.is_some()),
            _ => (version.at, version.at, version.value.is_some()),
        });
        // Ranges are not deleted over what is open; see also `expected`.
        let is_open = newest.is_some_and(|version| self.resolutions.get(&version.at) == Some(&Resolution::Open));
        let deleted = self.deleted_at(&key, u64::MAX).filter(|_| !is_open);
        let deleted = deleted.filter(|at| counts.is_none_or(|(_, counts, _)| counts < *at));
        let counts = deleted.map(|at| (at, at, false)).or(counts);
        let is_exact = |at: Timestamp, live| counts.is_some_and(|(at_, c, l)| (at.0 == at_ || at.0 == c) && l == live);
        // Of several ranges over the key the last may be forgotten first, if that hides no conflict.
        let is_earlier_range = |at: Timestamp| {
            let is_range = self.deleted.iter().any(|range| range.at == at && range.has(&key));
            let until = counts.filter(|(_, counts, live)| !live && at.0 < *counts);
            !is_open && is_range && until.is_some_and(|(_, until, _)| self.was_dead(&key, at.0, until))
        };
        let is_right = |at: Timestamp, live: bool| is_exact(at, live) || !live && is_earlier_range(at);
        match self.lsm.newest(&key).await.unwrap() {
            Some((at, live)) => assert!(is_right(at, live), "{key:?}: {at:?} {live}, expected {counts:?}"),
            // A tombstone may be gone altogether.
            None => assert!(counts.is_none_or(|(.., live)| !live), "{key:?}: nothing, expected {counts:?}"),
        }
        if let Newest::Version { at, live } = self.lsm.newest_cached(&key).unwrap() {
            assert!(is_right(at, live));
        }
    }

    pub(super) async fn check_scan(&mut self, walk: Option<Direction>) {
        let view = self.view();
        let direction = walk.unwrap_or(if self.random.one_in(2) { Direction::Forward } else { Direction::Backward });
        let (mut one, mut other) = (self.key(), self.key());
        if one > other {
            std::mem::swap(&mut one, &mut other);
        }
        let mut edge = |key| match self.random.below(3) {
            0 => Bound::Unbounded,
            1 => Bound::Included(key),
            _ => Bound::Excluded(key),
        };
        let range = if walk.is_some() { (Bound::Unbounded, Bound::Unbounded) } else { (edge(one), edge(other)) };
        let inside = |key: &[u8]| {
            (match &range.0 {
                Bound::Unbounded => true,
                Bound::Included(start) => key >= &start[..],
                Bound::Excluded(start) => key > &start[..],
            }) && (match &range.1 {
                Bound::Unbounded => true,
                Bound::Included(end) => key <= &end[..],
                Bound::Excluded(end) => key < &end[..],
            })
        };
        let keys = self.model.keys().filter(|key| inside(key));
        let mut expected: Vec<_> = keys.filter_map(|key| Some((key.clone(), self.expected(&view, key)?))).collect();
        if direction == Direction::Backward {
            expected.reverse();
        }
        self.check_values(&view, &range, direction, expected.iter().map(|(_, (_, value))| value)).await;
        let mut cursor = self.lsm.cursor(view.clone(), range.clone(), direction);
        let mut found = Vec::new();
        let early = self.random.one_in(4).then(|| self.random.below(expected.len() as u64 + 1) as usize);
        while Some(found.len()) != early && cursor.next().await.unwrap() {
            if self.is_dropped(cursor.key()) {
                continue;
            }
            found.push((cursor.key().to_vec(), (cursor.timestamp().0, cursor.value().to_vec())));
            if self.random.one_in(100) {
                // The cursor must not mind.
                self.write();
                if self.deletions > 0 {
                    self.delete_range();
                }
                self.lsm.seal();
                self.env.yield_if_needed().await;
            }
        }
        if let Some(early) = early {
            expected.truncate(early);
        }
        assert_eq!(found.len(), expected.len(), "{direction:?} {range:?} {view:?}");
        assert!(found == expected, "{direction:?} {range:?} {view:?}");
    }

    /// A scan that asks for the values only, in pieces of any size, gives the same ones.
    async fn check_values(
        &mut self,
        view: &View,
        range: &Range,
        direction: Direction,
        expected: impl Iterator<Item = &Vec<u8>>,
    ) {
        // Values of a dropped storage may be there or not, and have no key here to be told by.
        if !self.dropped.is_empty() {
            return;
        }
        let mut cursor = self.lsm.cursor(view.clone(), range.clone(), direction);
        let mut found = Vec::new();
        while cursor.next().await.unwrap() {
            if cursor.is_at_segment() && !self.random.one_in(4) {
                let mut segment = match cursor.take_known_segment().unwrap() {
                    Some(segment) => segment,
                    None => cursor.take_new_segment().await.unwrap(),
                };
                segment.load(self.random.one_in(2)).await.unwrap();
                self.drained += segment.rows();
                found.extend(segment.values().unwrap().iter().map(|value| value.to_vec()));
                continue;
            }
            found.push(cursor.value().to_vec());
            let mut values = Vec::new();
            cursor.drain(self.random.below(40) as usize, &mut values).unwrap();
            assert!(values.is_empty() || direction == Direction::Forward);
            self.drained += values.len();
            found.extend(values.iter().map(|value| value.to_vec()));
            if self.random.one_in(50) {
                self.lsm.seal();
                self.env.yield_if_needed().await;
            }
        }
        assert!(found.iter().eq(expected), "{direction:?} {range:?} {view:?}");
    }

    pub async fn check_all(&mut self) {
        self.check_scan(Some(Direction::Forward)).await;
        self.check_scan(Some(Direction::Backward)).await;
    }

    /// When nobody reads from before them, ranges are forgotten with what they delete.
    pub(super) async fn check_forgotten(&mut self) {
        self.snapshots.clear();
        while !self.open_keys.is_empty() {
            self.decide();
        }
        self.horizon();
        self.lsm.flush().await.unwrap();
        self.lsm.settle().await.unwrap();
        assert_eq!(self.lsm.deleted_ranges(), 0);
        self.check_all().await;
    }
}

/// Whether two looks at a key say the same: between them, a range that deletes nothing more may have been forgotten.
fn agree(one: Newest, other: Newest) -> bool {
    let is_dead = |newest| matches!(newest, Newest::Absent | Newest::Version { live: false, .. });
    one == other || is_dead(one) && is_dead(other)
}
