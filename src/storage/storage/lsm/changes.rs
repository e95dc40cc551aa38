//! Reads the versions that were committed between two timestamps, a page at a time.
//!
//! It first finds keys that may have changed: in the list of recent writes (`recent.rs`) or else by a scan of the newer SSTables and
//! the memtables, and under each deleted range. Then it looks each key up at the later timestamp, and again just before each version that
//! it finds. So a change is exactly what snapshots see, whichever way its key was found and however many versions the key has.

use super::{
    Lsm,
    cleanup::KEY_MAX,
    cursor::merge_of,
    engine::Engine,
    file::Table,
    lookup::{self, Held, Lookup},
    recent::RecentWrites,
    retention::View,
    run::{Reading, Walk},
    spare::Spare,
    version::{Snapshot, Version},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        key,
        row::long::{self, Unread},
        time::Timestamp,
    },
    error::Result,
};
use std::{
    cell::{Cell, OnceCell},
    collections::BTreeSet,
    ops::Bound,
    rc::Rc,
};

/// The keys that are collected before they are looked up.
const CANDIDATES_MAX: usize = 1024;
/// A page ends after about so many steps, even if it is empty.
const STEPS_MAX: u64 = 64 << 10;
/// A scan leaves a key with more versions to the lookups.
const STEPS_PER_KEY_MAX: usize = 8;

/// Keys whose versions are wanted.
#[derive(Clone, Debug)]
pub struct VersionSource {
    /// It names at least a storage. The keys of long values are left out, and rows come whole.
    pub prefix: Vec<u8>,
    pub with_previous: bool,
}

/// Asks for the versions that were committed after `since`, up to and including `until`.
#[derive(Clone, Debug)]
pub struct VersionQuery {
    pub since: Timestamp,
    pub until: Timestamp,
    /// No prefix begins with another.
    pub sources: Vec<VersionSource>,
}

/// What one commit has made of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedVersion {
    pub key: Vec<u8>,
    /// The commit timestamp.
    pub at: Timestamp,
    /// `None` if the key was deleted.
    pub value: Option<Vec<u8>>,
    /// The value before, if the source asks for it. The deletion of a key without one is then left out.
    pub previous: Option<Vec<u8>>,
}

/// Where a page begins, on any replica: at the versions of `key` up to `at`.
#[derive(Clone, Debug)]
pub struct VersionCursor {
    pub key: Vec<u8>,
    pub at: Timestamp,
}

/// Versions by ascending key, and the newest of a key first.
#[derive(Clone, Debug, Default)]
pub struct VersionPage {
    pub versions: Vec<CommittedVersion>,
    /// `None` after the last page. An earlier one may be empty.
    pub next: Option<VersionCursor>,
    /// The lookups and the steps of scans that it took.
    pub steps: u64,
}

/// The time of a tree's latest commit that has written more than [bookkeeping](key::is_bookkeeping). If that is in the SSTables which
/// the tree was opened with, this is only an upper bound.
pub fn last_commit(lsm: &Lsm) -> Timestamp {
    let engine = lsm.engine();
    engine.last_commit.get().max(engine.options.retention.provisional.borrow().last_commit())
}

/// The first keys from `start` on that may have changed. None is missing before `end`.
struct Candidates {
    start: Vec<u8>,
    end: Vec<u8>,
    keys: BTreeSet<Vec<u8>>,
}

impl Candidates {
    fn add(&mut self, key: &[u8]) {
        if *key < *self.end && !self.keys.contains(key) {
            self.keys.insert(key.to_vec());
        }
        if self.keys.len() > CANDIDATES_MAX {
            self.end = self.keys.pop_last().unwrap_or_default();
        }
    }

    fn add_unordered(&mut self, mut keys: Vec<&[u8]>) {
        keys.retain(|key| *self.start <= **key && **key < *self.end);
        if keys.len() > CANDIDATES_MAX {
            self.end_at(key::successor(keys.select_nth_unstable(CANDIDATES_MAX - 1).1));
        }
        keys.into_iter().take(CANDIDATES_MAX).for_each(|key| self.add(key));
    }

    fn end_at(&mut self, end: Vec<u8>) {
        self.keys.retain(|key| *key < end);
        self.end = end;
    }
}

/// When a key last changed, and its value since.
#[derive(Default)]
struct KeyState {
    at: Timestamp,
    value: Option<Vec<u8>>,
}

/// Reads one page of a tree as it was when the reader was made.
pub struct VersionReader<'a> {
    engine: &'a Engine,
    query: &'a VersionQuery,
    snapshot: Rc<Snapshot>,
    /// The same without the SSTables that are too old.
    newer: OnceCell<Snapshot>,
    view: View,
    steps: Cell<u64>,
    versions: Vec<CommittedVersion>,
    /// The bytes that the page still takes.
    room: usize,
}

impl<'a> VersionReader<'a> {
    /// A reader of about `page_bytes`. The sources must ascend, and all commits up to `until` must be in the tree. `None` if the horizon
    /// has passed `since`.
    pub fn new(lsm: &'a Lsm, query: &'a VersionQuery, page_bytes: usize) -> Option<VersionReader<'a>> {
        let engine = lsm.engine();
        let horizon_of = |source: &VersionSource| {
            let key: [u8; key::PREFIX_BYTES] = std::array::from_fn(|at| source.prefix.get(at).copied().unwrap_or(0));
            engine.options.retention.horizon_of(&key)
        };
        RecentWrites::watch(lsm);
        query.sources.iter().all(|source| horizon_of(source) <= query.since).then(|| VersionReader {
            engine,
            query,
            snapshot: engine.current(),
            newer: OnceCell::new(),
            view: View::at(query.until),
            steps: Cell::new(0),
            versions: Vec::new(),
            room: page_bytes.max(1),
        })
    }

    /// The page that begins at a cursor, or the first one.
    pub fn page(mut self, from: Option<VersionCursor>) -> Boxed<'a, Result<VersionPage>> {
        boxed(async move {
            let from = from.unwrap_or(VersionCursor { key: Vec::new(), at: self.query.until });
            let next = self.fill(from).await?;
            Ok(VersionPage { versions: self.versions, next, steps: self.steps.get() })
        })
    }

    async fn fill(&mut self, from: VersionCursor) -> Result<Option<VersionCursor>> {
        let VersionQuery { until, ref sources, .. } = *self.query;
        for source in sources {
            let end = key::prefix_end(&source.prefix).unwrap_or_else(|| KEY_MAX.to_vec());
            let mut start = std::cmp::max(&source.prefix, &from.key).clone();
            while start < end {
                if self.room == 0 || self.steps.get() >= STEPS_MAX {
                    return Ok(Some(VersionCursor { key: start, at: until }));
                }
                let mut candidates = Candidates { start, end: end.clone(), keys: BTreeSet::new() };
                self.find_candidates(source, &mut candidates).await?;
                for key in candidates.keys {
                    let at = if key == from.key { from.at.min(until) } else { until };
                    if let Some(at) = self.read_key(&key, at, source.with_previous).await? {
                        return Ok(Some(VersionCursor { key, at }));
                    }
                }
                start = candidates.end;
            }
        }
        Ok(None)
    }

    async fn find_candidates(&self, source: &VersionSource, found: &mut Candidates) -> Result<()> {
        let VersionQuery { since, until, .. } = *self.query;
        // The list forgets what the horizon passes, which it may do while this page waits for a block.
        let is_listed = self.engine.options.retention.horizon.get() <= since
            && self.engine.recent.lend_keys(&source.prefix, since, |keys| found.add_unordered(keys));
        if !is_listed {
            self.scan(self.newer(), (found.start.clone(), found.end.clone()), since, found).await?;
        }
        for range in self.snapshot.deleted.iter().filter(|range| since < range.at && range.at <= until) {
            let keys =
                (found.start.as_slice().max(&range.start).to_vec(), found.end.as_slice().min(&range.end).to_vec());
            self.scan(&self.snapshot, keys, Timestamp::MIN, found).await?;
        }
        Ok(())
    }

    fn newer(&self) -> &Snapshot {
        self.newer.get_or_init(|| {
            // The commit of a provisional version is later than the file says.
            let is_newer = |table: &&Rc<Table>| {
                let meta = &table.meta;
                (meta.stamp.unwrap_or(meta.properties.newest) > self.query.since || !meta.provisionals().is_empty())
                    && long::column_of(meta.smallest()).is_none()
            };
            let Snapshot { active, sealed, version, .. } = &*self.snapshot;
            let levels = version.levels.iter().map(|tables| tables.iter().filter(is_newer).cloned().collect());
            Snapshot::new(active.clone(), sealed.clone(), Rc::new(Version::new(levels.collect(), Vec::new())))
        })
    }

    /// Adds the keys of a range that have a commit after `since`.
    async fn scan(
        &self,
        tree: &Snapshot,
        (start, end): (Vec<u8>, Vec<u8>),
        since: Timestamp,
        found: &mut Candidates,
    ) -> Result<()> {
        let options = &self.engine.options;
        let reading = Reading { read_ahead_bytes: options.read_ahead_bytes, keep: true, eager: false };
        let range = (Bound::Included(start), Bound::Excluded(end.clone()));
        let mut merge = merge_of(tree, &range, true, reading, &Spare::default());
        let (mut last, mut repeats, step_limit) = (Vec::new(), 0, self.steps.get() + STEPS_MAX);
        loop {
            match merge.step()? {
                Walk::Entry => {}
                Walk::Load => {
                    merge.load().await?;
                    continue;
                }
                Walk::End => return Ok(()),
            }
            let Some((key, at, _)) = merge.current().map(|source| source.version()) else { return Ok(()) };
            if *key >= *end || *key >= *found.end {
                return Ok(());
            }
            if self.steps.get() >= step_limit {
                found.end_at(key.to_vec());
                return Ok(());
            }
            repeats = if key == last { repeats + 1 } else { 0 };
            key.clone_into(&mut last);
            let is_hot = repeats == STEPS_PER_KEY_MAX;
            let committed = self.view.sees(at, &options.retention.provisional.borrow());
            if (is_hot || committed > Some(since)) && long::column_of(key).is_none() {
                found.add(key);
            }
            if is_hot {
                merge.skip_to(&key::successor(&last), Timestamp::MAX)?;
            }
            self.count_step().await;
        }
    }

    async fn count_step(&self) {
        self.steps.update(|steps| steps + 1);
        if self.steps.get().is_multiple_of(16) {
            self.engine.env.yield_if_needed().await;
        }
    }

    /// Adds the versions of a key up to a time. Returns the time to go on with if the page has no room for all.
    async fn read_key(&mut self, key: &[u8], until: Timestamp, with_previous: bool) -> Result<Option<Timestamp>> {
        if self.room == 0 {
            return Ok(Some(until));
        }
        let mut state = self.state_at(key, until, with_previous).await?;
        while state.at > self.query.since {
            if self.room == 0 {
                return Ok(Some(state.at));
            }
            let before = self.state_at(key, Timestamp(state.at.0 - 1), with_previous).await?;
            let KeyState { at, value } = std::mem::replace(&mut state, before);
            let previous = state.value.as_ref().filter(|_| with_previous).cloned();
            let bytes =
                size_of::<CommittedVersion>() + key.len() + value.iter().chain(&previous).map(Vec::len).sum::<usize>();
            self.room = self.room.saturating_sub(bytes);
            if value.is_some() || previous.is_some() || !with_previous {
                self.versions.push(CommittedVersion { key: key.to_vec(), at, value, previous });
            }
        }
        Ok(None)
    }

    /// What a snapshot sees of a key. Without `with_old` that holds only if it is later than `since`.
    async fn state_at(&self, key: &[u8], snapshot: Timestamp, with_old: bool) -> Result<KeyState> {
        self.count_step().await;
        let (view, mut held) = (View { snapshot, own: self.view.own.clone() }, Held::default());
        let needs_all = with_old || self.snapshot.deleted.last() > Some(self.query.since);
        let tree = if needs_all { &*self.snapshot } else { self.newer() };
        loop {
            match self.try_state_at(tree, &held, (key, &view), with_old)? {
                Ok(state) => return Ok(state),
                Err(need) => held.load(need).await?,
            }
        }
    }

    fn try_state_at(
        &self,
        tree: &Snapshot,
        held: &Held<'_>,
        (key, view): (&[u8], &View),
        with_old: bool,
    ) -> Result<Result<KeyState, lookup::Need>> {
        let provisional = self.engine.options.retention.provisional.borrow();
        let sees = |at| view.sees(at, &provisional);
        // No version is stored under a later time than its commit, so the search can pass over all later ones.
        let find =
            |tree: &Snapshot, key: &[u8]| lookup::find(tree, held, &self.engine.scratch, key, view.snapshot, &sees);
        let version = match find(tree, key)? {
            Lookup::Found(version) => version,
            Lookup::Absent => return Ok(Ok(KeyState::default())),
            Lookup::Need(need) => return Ok(Err(need)),
        };
        let at = sees(version.at).unwrap_or(version.at);
        let ranges =
            self.snapshot.deleted.iter().filter(|range| at < range.at && range.at <= view.snapshot && range.has(key));
        let deleted_at = ranges.map(|range| range.at).min().filter(|_| version.value.is_some());
        if deleted_at.is_some() || at <= self.query.since && !with_old {
            return Ok(Ok(KeyState { at: deleted_at.unwrap_or(at), value: None }));
        }
        let find_long = |key: &[u8]| find(&self.snapshot, key);
        Ok(match self.engine.long.join(key, Lookup::Found(version), Unread::default(), &find_long)? {
            Lookup::Found(whole) => Ok(KeyState { at, value: whole.value.map(|value| value.to_vec()) }),
            Lookup::Absent => Ok(KeyState::default()),
            Lookup::Need(need) => Err(need),
        })
    }
}
