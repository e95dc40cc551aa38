//! Random histories against a model that keeps every version of every key in memory.

use super::{Random, open, tiny};
use crate::base::ids::{IndexId, PartitionId, StorageId};
use crate::base::{key, pack::Pack, time::Timestamp};
use crate::env::sim::{Disk, Simulation};
use crate::env::{Env, glommio};
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Bulk, DeletedRange, Gone, Lsm, Options, Resolution, Retention};
use std::collections::{BTreeMap, BTreeSet};
use std::{path::Path, path::PathBuf, rc::Rc};

mod changes;
mod checks;

type Write = (Vec<u8>, Option<Vec<u8>>);

/// A record of the log that is not there.
struct Record {
    end: LogPosition,
    at: Timestamp,
    /// It deletes this range first.
    deleted: Option<Rc<DeletedRange>>,
    writes: Vec<Write>,
}

#[derive(Clone)]
struct Version {
    at: u64,
    value: Option<Vec<u8>>,
}

pub struct World {
    pub env: Env,
    pub options: Options,
    pub lsm: Lsm,
    retention: Rc<Retention>,
    random: Random,
    clock: u64,
    log: Vec<Record>,
    /// Versions of each key, oldest first; provisional ones by the time they stand at.
    model: BTreeMap<Vec<u8>, Vec<Version>>,
    /// Ranges of keys that were deleted, oldest first.
    deleted: Vec<Rc<DeletedRange>>,
    /// One step in so many deletes one; never if it is 0.
    deletions: u64,
    snapshots: Vec<u64>,
    /// Provisional versions, as the transaction layer would remember them.
    resolutions: BTreeMap<u64, Resolution>,
    open_keys: BTreeMap<u64, BTreeSet<Vec<u8>>>,
    /// A bulk that was installed and is not known to be saved: a crash may take it.
    unsaved: Option<u64>,
    dropped: BTreeSet<StorageId>,
    /// One write in so many removes its key.
    tombstones: u64,
    /// Values that cursors gave without looking at each.
    drained: usize,
}

impl World {
    pub async fn new(env: &Env, dir: &Path, seed: u64) -> World {
        let retention = Rc::new(Retention::default());
        let options = tiny(dir, retention.clone(), seed);
        let lsm = open(env, &options).await;
        World {
            env: env.clone(),
            options,
            lsm,
            retention,
            random: Random(seed),
            clock: 100,
            log: Vec::new(),
            model: BTreeMap::new(),
            deleted: Vec::new(),
            deletions: [25, 0, 0, 60][(seed % 4) as usize],
            snapshots: Vec::new(),
            resolutions: BTreeMap::new(),
            open_keys: BTreeMap::new(),
            unsaved: None,
            dropped: BTreeSet::new(),
            tombstones: [4, 200][(seed % 2) as usize],
            drained: 0,
        }
    }

    fn key(&mut self) -> Vec<u8> {
        let storage = StorageId(10 + self.random.below(3) as u32);
        let prefix = key::prefix(storage, IndexId(0), PartitionId(self.random.below(2) as u16));
        let rest = match self.random.below(3) {
            0 => self.random.below(400).to_be_bytes().to_vec(),
            1 => vec![b'k'; self.random.below(6) as usize],
            _ => format!("name-{}", self.random.below(60)).into_bytes(),
        };
        [&prefix[..], &rest].concat()
    }

    fn value(&mut self) -> Option<Vec<u8>> {
        let len = if self.random.one_in(50) { 3000 } else { self.random.below(60) };
        (!self.random.one_in(self.tombstones)).then(|| (0..len).map(|_| self.random.next() as u8 & 15).collect())
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1 + self.random.below(3);
        self.clock
    }

    fn batch(&mut self) -> Vec<Write> {
        let locked: BTreeSet<_> = self.open_keys.values().flatten().cloned().collect();
        let count = 1 + self.random.below(20);
        let mut writes = BTreeMap::new();
        for _ in 0..count {
            let key = self.key();
            if !locked.contains(&key) && !self.is_dropped(&key) {
                writes.insert(key, self.value());
            }
        }
        writes.into_iter().collect()
    }

    fn apply(&mut self, at: u64, deleted: Option<Rc<DeletedRange>>, writes: Vec<Write>) {
        let end = LogPosition(self.log.last().map_or(0, |record| record.end.0) + 1 + writes.len() as u64);
        for (key, value) in &writes {
            self.model.entry(key.clone()).or_default().push(Version { at, value: value.clone() });
        }
        self.deleted.extend(deleted.clone());
        let record = Record { end, at: Timestamp(at), deleted, writes };
        self.apply_record(&record);
        self.log.push(record);
    }

    fn apply_record(&self, record: &Record) {
        let writes = record.writes.iter().map(|(key, value)| (&key[..], value.as_deref()));
        match &record.deleted {
            None => self.lsm.apply(writes, record.at, record.end),
            Some(range) => self.lsm.delete_range(range.clone(), writes, record.end),
        }
    }

    /// Deletes a range of keys and writes a few, in it and elsewhere, unless an open transaction has some there.
    fn delete_range(&mut self) {
        let (one, other) = (self.key(), self.key());
        let (start, end) = (one.clone().min(other.clone()).into(), one.max(other).into());
        let range = DeletedRange { start, end, at: Timestamp(self.tick()) };
        if !self.open_keys.values().flatten().any(|key| range.has(key)) {
            let writes = if self.random.one_in(2) { self.batch() } else { Vec::new() };
            self.apply(range.at.0, Some(Rc::new(range)), writes);
        }
    }

    /// When a key was deleted with a range last, up to a time.
    fn deleted_at(&self, key: &[u8], until: u64) -> Option<u64> {
        self.deleted.iter().rev().find(|range| range.at.0 <= until && range.has(key)).map(|range| range.at.0)
    }

    fn write(&mut self) {
        let (at, writes) = (self.tick(), self.batch());
        self.apply(at, None, writes);
    }

    fn set(&mut self, at: u64, resolution: Resolution) {
        self.resolutions.insert(at, resolution);
        self.retention.provisional.borrow_mut().set(Timestamp(at), resolution);
    }

    fn write_provisional(&mut self) {
        let (at, writes) = (self.tick(), self.batch());
        self.set(at, Resolution::Open);
        self.open_keys.insert(at, writes.iter().map(|(key, _)| key.clone()).collect());
        self.apply(at, None, writes);
    }

    /// Provisional versions past the log.
    async fn load(&mut self) {
        let (began, writes) = (Timestamp(self.tick()), self.batch());
        if writes.is_empty() {
            return;
        }
        let mut bulk = Bulk::default();
        // In any order and in several packs.
        for (row, (key, value)) in (1..).zip(writes.iter().rev()) {
            let mut pack = Pack::default();
            pack.push(key, value.as_deref(), true, row);
            bulk.take(pack).unwrap();
        }
        assert!(bulk.sort(&self.env).await.is_none());
        assert!(bulk.keys().eq(writes.iter().map(|(key, _)| &key[..])));
        bulk.arrange(&self.env).await;
        let look = self.check_look(&bulk, began).await;
        while self.random.one_in(2) {
            self.write();
            if self.deletions > 0 && self.random.one_in(8) {
                self.delete_range();
            }
            if self.random.one_in(3) {
                self.lsm.seal();
            }
        }
        if self.check_newer(&bulk, look, began).await {
            // It has come too late for one of its keys.
            return;
        }
        let at = self.tick();
        bulk.set_version(Timestamp(at));
        // Nobody else writes these keys from here on.
        self.open_keys.insert(at, writes.iter().map(|(key, _)| key.clone()).collect());
        self.set(at, Resolution::Open);
        self.unsaved = Some(at);
        let installed = self.lsm.install(bulk);
        for (key, value) in writes {
            self.model.entry(key).or_default().push(Version { at, value });
        }
        self.check_get().await;
        self.lsm.saved(&installed).await.unwrap();
        self.unsaved = None;
    }

    fn decide(&mut self) {
        let Some((&at, _)) = self.open_keys.iter().next() else { return };
        let committed = Resolution::Committed(Timestamp(self.tick()));
        let resolution = if self.random.one_in(3) { Resolution::Aborted } else { committed };
        self.open_keys.remove(&at);
        self.set(at, resolution);
        self.lsm.note_decisions();
    }

    /// What a transaction layer would do: forget provisional versions that are gone.
    fn forget(&mut self) {
        let listed = self.lsm.provisionals();
        let decided =
            self.retention.provisional.borrow().iter().filter(|(_, r)| *r != Resolution::Open).collect::<Vec<_>>();
        for (at, _) in decided {
            if !listed.contains(&at) {
                self.retention.provisional.borrow_mut().remove(at);
            }
        }
    }

    fn horizon(&mut self) {
        let oldest = self.snapshots.iter().min().copied().unwrap_or(self.clock);
        self.retention.horizon.set(Timestamp(oldest.max(self.retention.horizon.get().0)));
    }

    async fn reopen(&mut self) {
        self.lsm.close().await.unwrap();
        self.lsm = open(&self.env, &self.options).await;
        self.lsm.leave_out(self.gone());
        self.replay();
    }

    /// What the owner of the log does after opening.
    pub fn replay(&mut self) {
        let flushed = self.lsm.flushed();
        if let Some(at) = self.unsaved.take() {
            self.resolutions.insert(at, Resolution::Aborted);
            self.open_keys.remove(&at);
        }
        // A process that restarts knows of provisional versions by its log and attachment.
        for (&at, &resolution) in &self.resolutions {
            self.retention.provisional.borrow_mut().set(Timestamp(at), resolution);
        }
        self.log.iter().filter(|record| record.end > flushed).for_each(|record| self.apply_record(record));
    }

    fn drop_storage(&mut self) {
        // The middle one, so that tables that span it remain.
        if self.open_keys.is_empty() && self.dropped.insert(StorageId(11)) {
            self.lsm.leave_out(self.gone());
        }
    }

    fn is_dropped(&self, key: &[u8]) -> bool {
        key::split(key).is_some_and(|(storage, ..)| self.dropped.contains(&storage))
    }

    pub fn gone(&self) -> Rc<Gone> {
        Rc::new(Gone { storages: self.dropped.clone(), ..Gone::default() })
    }

    pub async fn step(&mut self) {
        if self.deletions > 0 && self.random.one_in(self.deletions) {
            self.delete_range();
        }
        match self.random.below(100) {
            0..40 => self.write(),
            40..42 => self.write_provisional(),
            42 => self.load().await,
            43..47 => self.decide(),
            47..50 => self.snapshots.push(self.clock),
            50..54 if !self.snapshots.is_empty() => {
                let at = self.random.below(self.snapshots.len() as u64) as usize;
                self.snapshots.swap_remove(at);
            }
            54..56 => self.lsm.flush().await.unwrap(),
            56 => self.lsm.seal(),
            57 => self.lsm.settle().await.unwrap(),
            58 if self.random.one_in(4) => {
                let (a, b) = (self.key(), self.key());
                self.lsm.compact_range(a.as_slice().min(&b), a.as_slice().max(&b)).await.unwrap();
            }
            59 if self.random.one_in(2) => self.reopen().await,
            60..64 => self.check_scan(None).await,
            64 if self.random.one_in(10) => self.drop_storage(),
            _ => self.check_get().await,
        }
        if self.random.one_in(100) {
            self.lsm.throttle().await;
        }
        self.horizon();
        self.forget();
    }
}

/// How many values were drained.
async fn history(env: Env, dir: PathBuf, seed: u64, steps: usize) -> usize {
    let mut world = World::new(&env, &dir, seed).await;
    for _ in 0..steps {
        world.step().await;
    }
    world.check_all().await;
    world.lsm.flush().await.unwrap();
    world.lsm.compact_range(&[], &[0xFF; 20]).await.unwrap();
    world.check_all().await;
    world.check_forgotten().await;
    world.lsm.close().await.unwrap();
    world.drained
}

#[test]
fn any_history_reads_like_the_model() {
    let mut drained = 0;
    for seed in seeds(12) {
        let simulation = Simulation::new(seed);
        let env = simulation.node(Disk::new()).env();
        let ended = simulation.block_on(&env, STEPS_MAX, history(env.clone(), PathBuf::from("/lsm"), seed, 1500));
        drained += ended.unwrap_or_else(|| panic!("seed {seed} did not end"));
    }
    assert!(drained > 1000 || seeds(12).count() == 1, "only {drained} values came many at a time");
}

#[test]
fn a_history_on_a_real_disk_reads_like_the_model() {
    for seed in seeds(2) {
        let dir = crate::env::tests::scratch();
        let path = dir.path().to_path_buf();
        glommio::block_on(move |env| async move {
            history(env, path, seed, 600).await;
        });
    }
}

pub const STEPS_MAX: u64 = 50_000_000;

/// Whether to take the time that a change of formats or of the commit protocol deserves.
pub fn thorough() -> bool {
    std::env::var_os("DISTDB_THOROUGH").is_some()
}

/// A few, or the one that `DISTDB_SEED` names.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    match std::env::var("DISTDB_SEED").ok().and_then(|seed| seed.parse().ok()) {
        Some(seed) => seed..seed + 1,
        None if thorough() => 0..count * 10,
        None => 0..count,
    }
}
