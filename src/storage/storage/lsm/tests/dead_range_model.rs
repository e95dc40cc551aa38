//! Scans that publish and use dead ranges give the rows of a model, and no range ever has a key that the model may show.
//!
//! Versions arrive as on a leader (commits, spills, bulk loads) and as on a follower (replayed records, ingested SSTables), and
//! transactions roll back to savepoints. Scans stay open meanwhile, at a row or while they wait for a block.

use super::{DIRECTIONS, Random, bulk_of, open, row_key, simulated, tiny};
use crate::base::{key::prefix_end, time::Timestamp};
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Cursor, DeletedRange, Direction, Lsm, Options, Resolution, Step, View};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range, RangeBounds};
use std::{cell::Cell, path::Path, rc::Rc};

const SEEDS: usize = 40;
const STEPS: usize = 1000;
const TRANSACTIONS: u64 = 3;

type Rows = BTreeMap<u64, Option<Vec<u8>>>;

/// A tree, and what each snapshot must find in it.
struct Model {
    lsm: Lsm,
    random: Random,
    keys: u64,
    /// Long keys fill blocks and memtables soon.
    padding: usize,
    now: u64,
    /// The committed rows at the last few times.
    states: VecDeque<(u64, Rows)>,
    /// The versions and the writes of the open transactions.
    open: [Vec<(Timestamp, Rows)>; TRANSACTIONS as usize],
    /// A scan of one of them, which is dropped later.
    abandoned: Option<Cursor>,
    /// Suspended scans, with the values that they still owe.
    scans: Vec<(Cursor, VecDeque<Vec<u8>>)>,
    /// When each row was last written.
    last_commits: BTreeMap<u64, u64>,
    /// A snapshot at which scans repeat for a while, with its rows.
    repeated: Option<(u64, Rows)>,
    /// The control: writes go to the memtable without cutting their keys out of the ranges.
    keeps_ranges: bool,
}

impl Model {
    /// Every other key is the first possible one after its neighbour, and the keys belong to several indexes.
    fn key(&self, row: u64) -> Vec<u8> {
        [row_key(100 + row as u32 / 70, row / 2), vec![0; self.padding + row as usize % 2]].concat()
    }

    fn tick(&mut self) -> Timestamp {
        self.now += 1;
        Timestamp(self.now)
    }

    fn rows(&mut self, most: u64) -> Range<u64> {
        let first = self.random.below(self.keys);
        first..first + 1 + self.random.below(most)
    }

    /// The rows that the open transactions have written, except one.
    fn locked(&self, except: Option<usize>) -> impl Iterator<Item = u64> {
        let others = self.open.iter().enumerate().filter(move |(number, _)| Some(*number) != except);
        others.flat_map(|(_, versions)| versions).flat_map(|(_, writes)| writes.keys().copied())
    }

    fn writes(&mut self, writer: Option<usize>) -> Rows {
        let is_live = self.random.one_in(3);
        let rows = self.rows(if is_live { 6 } else { 25 });
        let free = rows.filter(|row| self.locked(writer).all(|locked| locked != *row));
        free.map(|row| (row, is_live.then(|| format!("{row} {}", self.now).into_bytes()))).collect()
    }

    fn apply(&self, writes: &Rows, at: Timestamp) {
        let keys = Vec::from_iter(writes.keys().map(|row| self.key(*row)));
        let writes = keys.iter().map(Vec::as_slice).zip(writes.values().map(Option::as_deref));
        match self.keeps_ranges {
            true => writes.for_each(|(key, value)| self.lsm.engine().current().active.insert(key, at, value)),
            false if at.0.is_multiple_of(3) => self.lsm.replay(writes, at, LogPosition(at.0)),
            false => self.lsm.apply(writes, at, LogPosition(at.0)),
        }
    }

    fn commit(&mut self, writes: Rows) {
        let mut rows = self.states[0].1.clone();
        self.last_commits.extend(writes.keys().map(|row| (*row, self.now)));
        rows.extend(writes);
        self.states.push_front((self.now, rows));
        self.states.truncate(12);
        let oldest = self.states.back().into_iter().chain(&self.repeated).map(|(at, _)| *at).min().unwrap();
        self.lsm.engine().options.retention.horizon.set(Timestamp(oldest));
    }

    /// Commits a transaction, or rolls it back, perhaps only to a savepoint.
    fn decide(&mut self, number: usize) {
        let (at, commits) = (self.tick(), self.random.one_in(2));
        let kept = if commits { 0 } else { self.random.below(self.open[number].len() as u64) };
        let (versions, writes): (Vec<_>, Vec<_>) = self.open[number].drain(kept as usize..).unzip();
        let resolution = if commits { Resolution::Committed(at) } else { Resolution::Aborted };
        self.lsm.engine().options.retention.provisional.borrow_mut().set_all(&versions, resolution);
        // A follower's tree gets no notice.
        if self.random.one_in(2) {
            self.lsm.note_decisions();
        }
        if commits {
            self.commit(writes.into_iter().flatten().collect());
        }
    }

    /// Registers the next version of a transaction.
    fn begin_version(&mut self) -> Timestamp {
        let at = self.tick();
        self.lsm.retention().provisional.borrow_mut().set(at, Resolution::Open);
        at
    }

    /// A transaction ends, spills, loads in bulk or arrives as SSTables.
    async fn transact(&mut self, env: &Env) {
        let number = self.random.below(TRANSACTIONS) as usize;
        if !self.open[number].is_empty() && self.random.one_in(2) {
            return self.decide(number);
        }
        let at = self.begin_version();
        let writes = self.writes(Some(number));
        let mut bulk = bulk_of(env, writes.iter().map(|(row, value)| (self.key(*row), value.as_deref())), at.0).await;
        match self.random.below(6) {
            0 => drop(self.lsm.install(bulk)),
            1 => {
                for sstable in self.lsm.build_sstables(&mut bulk).await {
                    self.lsm.ingest(sstable.clone(), at, LogPosition(at.0));
                }
                // Until the flush, scans do not meet its rows.
                self.begin_scan();
                if self.random.one_in(2) {
                    let (mut cursor, _) = self.scans.pop().unwrap();
                    while cursor.try_next().unwrap() == Step::Entry {}
                }
                self.lsm.flush().await.unwrap();
            }
            _ => self.apply(&writes, at),
        }
        self.open[number].push((at, writes));
    }

    /// A transaction writes some rows in several statements.
    fn spill_often(&mut self) {
        let number = self.random.below(TRANSACTIONS) as usize;
        // Mostly the same ones, so that they lie on what an earlier transaction has left.
        let is_free = |row: &u64| self.locked(Some(number)).all(|locked| locked != *row);
        let mut rows = Rows::from_iter((8..11).filter(is_free).map(|row| (row, None)));
        rows.extend(self.writes(Some(number)));
        for _ in 0..6 {
            let (at, is_live) = (self.begin_version(), !self.random.one_in(4));
            let writes =
                rows.keys().map(|row| (*row, is_live.then(|| format!("{row} {}", at.0).into_bytes()))).collect();
            self.apply(&writes, at);
            self.open[number].push((at, writes));
        }
    }

    /// The newest snapshot and its rows, or the one at which scans repeat.
    fn snapshot(&mut self, repeats: bool) -> (u64, Rows) {
        if self.random.one_in(40) || self.repeated.is_none() {
            self.repeated = Some((self.now, self.states[0].1.clone()));
        }
        self.repeated.clone().filter(|_| repeats).unwrap_or_else(|| (self.now, self.states[0].1.clone()))
    }

    /// A scan of an open transaction, whose statement may have begun before its last writes. It must notice those of the others.
    async fn scan_in_transaction(&mut self) -> bool {
        let (number, repeats) = (self.random.below(TRANSACTIONS) as usize, self.random.one_in(2));
        let (at, rows) = self.snapshot(repeats);
        // A write to a row that has changed since the snapshot would have failed.
        let has_conflict = |row: &u64| self.last_commits.get(row) > Some(&at);
        if self.open[number].iter().flat_map(|(_, writes)| writes.keys()).any(has_conflict) {
            return true;
        }
        let (versions, older) = (&self.open[number], self.random.below(12).saturating_sub(6) as usize);
        let (own, writes): (Vec<_>, Vec<_>) = versions[..versions.len().saturating_sub(older)].iter().cloned().unzip();
        let rows = rows.into_iter().chain(writes.into_iter().flatten()).collect();
        let range = self.begin_scan_of(View { snapshot: Timestamp(at), own: own.into() }, &rows);
        let (mut cursor, owed) = self.scans.pop().unwrap();
        let mut found = Vec::new();
        while cursor.next().await.unwrap() {
            found.push(cursor.value().to_vec());
        }
        let newer = self.last_commits.iter().filter(|(_, last)| **last > at).map(|(row, _)| *row);
        let is_within = |row| range.contains(&self.key(row));
        let has_noticed = cursor.has_passed_newer() || !self.locked(Some(number)).chain(newer).any(is_within);
        self.abandoned = self.random.one_in(4).then_some(cursor);
        has_noticed && owed == found
    }

    /// Gives some rows so many versions that a scan of an SSTable seeks past them.
    fn update_often(&mut self) {
        let rows = self.rows(4);
        for _ in 0..10 {
            let at = self.tick();
            let writes = rows.clone().map(|row| (row, Some(format!("{row} {}", at.0).into_bytes()))).collect();
            self.apply(&writes, at);
            self.commit(writes);
        }
    }

    /// As a tablet does, it then forgets the outcome of the versions that the tree no longer has.
    async fn flush(&self) {
        self.lsm.flush().await.unwrap();
        let (held, mut provisional) = (self.lsm.provisionals(), self.lsm.retention().provisional.borrow_mut());
        let gone = provisional.iter().filter(|(at, state)| *state != Resolution::Open && !held.contains(at));
        Vec::from_iter(gone).into_iter().for_each(|(at, _)| provisional.remove(at));
    }

    fn delete_range(&mut self) {
        let (at, rows) = (self.tick(), self.rows(30));
        let range = DeletedRange { start: self.key(rows.start).into(), end: self.key(rows.end).into(), at };
        self.lsm.delete_range(Rc::new(range), [], LogPosition(at.0));
        self.commit(rows.map(|row| (row, None)).collect());
    }

    /// A scan of an old or the newest snapshot.
    fn begin_scan(&mut self) {
        let age = if self.random.one_in(3) { self.random.below(self.states.len() as u64) } else { 0 };
        let (at, rows) = if self.random.one_in(3) { self.snapshot(true) } else { self.states[age as usize].clone() };
        self.begin_scan_of(View::at(Timestamp(at)), &rows);
    }

    fn begin_scan_of(&mut self, view: View, rows: &Rows) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        let some = if self.random.one_in(3) { 0..2 * self.keys } else { self.rows(self.keys) };
        let keys = if self.random.one_in(3) {
            let index = &self.key(some.start)[..8];
            index.to_vec()..prefix_end(index).unwrap()
        } else {
            self.key(some.start)..self.key(some.end)
        };
        let range = match self.random.one_in(4) {
            true => (Bound::Excluded(keys.start), Bound::Included(keys.end)),
            false => (Bound::Included(keys.start), Bound::Excluded(keys.end)),
        };
        let direction = DIRECTIONS[self.random.below(2) as usize];
        let within = rows.iter().filter(|(row, _)| range.contains(&self.key(**row)));
        let mut owed = Vec::from_iter(within.filter_map(|(_, value)| value.clone()));
        if direction == Direction::Backward {
            owed.reverse();
        }
        self.scans.push((self.lsm.cursor(view, range.clone(), direction), owed.into()));
        range
    }

    /// Lets a scan go on, and suspends it again if it `stays`. False if it gives a wrong row.
    async fn resume(&mut self, number: usize, stays: bool) -> bool {
        let (mut cursor, mut owed) = self.scans.swap_remove(number);
        for _ in 0..self.random.below(self.keys / 3) {
            match cursor.try_next().unwrap() {
                Step::Entry => {}
                Step::End => return owed.is_empty(),
                Step::Load => {
                    cursor.load().await.unwrap();
                    if self.random.one_in(6) { break } else { continue }
                }
            }
            let (first, mut more) = (cursor.value().to_vec(), Vec::new());
            if self.random.one_in(2) {
                cursor.drain(10, &mut more).unwrap();
            }
            if !std::iter::once(&first[..]).chain(more).all(|value| owed.pop_front().as_deref() == Some(value)) {
                return false;
            }
        }
        self.scans.extend(stays.then_some((cursor, owed)));
        true
    }

    /// Whether no range has a live row, or a key of an open transaction.
    fn keeps_invariant(&self) -> bool {
        let (ranges, _) = self.lsm.engine().cleanup.dead_ranges.contents();
        let live = self.states[0].1.iter().filter(|(_, value)| value.is_some()).map(|(row, _)| *row);
        live.chain(self.locked(None)).map(|row| self.key(row)).all(|key| !ranges.iter().any(|it| it.contains(&key)))
    }

    async fn step(&mut self, env: &Env) -> bool {
        match self.random.below(100) {
            0 => self.flush().await,
            1 if self.locked(None).next().is_none() => self.delete_range(),
            40 => self.lsm.vacuum(None).await.unwrap(),
            44 if self.locked(None).next().is_none() => self.update_often(),
            2..10 if !self.keeps_ranges => self.transact(env).await,
            55..57 if !self.keeps_ranges => self.spill_often(),
            10..14 | 45..55 => return self.scan_in_transaction().await,
            14..40 => {
                let (at, writes) = (self.tick(), self.writes(None));
                self.apply(&writes, at);
                self.commit(writes);
            }
            _ => {
                if self.scans.len() < 3 {
                    self.begin_scan();
                }
                let (number, stays) = (self.random.below(self.scans.len() as u64), !self.random.one_in(4));
                return self.resume(number as usize, stays).await;
            }
        }
        true
    }
}

/// `None` if a scan or a range was wrong. Otherwise the steps after which the tree had ranges, and those after which it had claims.
async fn run_model(env: &Env, seed: u64, keeps_ranges: bool) -> Option<(usize, usize)> {
    let lsm = open(env, &Options { memtable_bytes: 256 << 10, ..tiny(Path::new("/lsm"), Rc::default(), seed) }).await;
    // With many keys, scans become long ones.
    let (keys, states) = (if seed.is_multiple_of(8) { 600 } else { 100 }, VecDeque::from([(1, Rows::new())]));
    let padding = if seed.is_multiple_of(13) { 1000 } else { 0 };
    let (open, abandoned, scans, last_commits, repeated) = Default::default();
    let mut model = Model {
        lsm,
        random: Random(seed),
        keys,
        padding,
        now: 2,
        states,
        open,
        abandoned,
        scans,
        last_commits,
        repeated,
        keeps_ranges,
    };
    // Every other tree begins with keys that have no entry at all.
    let rows = (0..keys).filter(|row| seed.is_multiple_of(2) || row % 20 == 9);
    let rows = rows.map(|row| (row, Some(row.to_string().into_bytes()))).collect();
    model.apply(&rows, Timestamp(2));
    model.commit(rows);
    let (ranges, mut counts) = (model.lsm.engine().cleanup.dead_ranges.clone(), (0, 0));
    for _ in 0..STEPS {
        // The control must fail by the rows of a scan.
        (model.step(env).await && (keeps_ranges || model.keeps_invariant())).then_some(())?;
        counts.0 += usize::from(!ranges.contents().0.is_empty());
        counts.1 += usize::from(ranges.claims() > 0);
    }
    model.lsm.close().await.unwrap();
    drop(model);
    assert_eq!(ranges.claims(), 0, "a claim has outlived its cursor");
    Some(counts)
}

#[test]
fn scans_beside_writes_loads_and_compactions_give_the_rows_of_their_snapshots() {
    let all = Rc::new(Cell::new((0, 0)));
    for seed in 1..=SEEDS {
        let all = all.clone();
        simulated(|env| async move {
            let (ranges, claims) = run_model(&env, seed as u64, false).await.unwrap_or_else(|| panic!("seed {seed}"));
            all.update(|all| (all.0 + ranges, all.1 + claims));
        });
    }
    let (ranges, claims) = all.get();
    assert!(ranges > SEEDS * STEPS / 2 && claims > SEEDS * STEPS / 20, "{ranges} with ranges, {claims} with claims");
}

#[test]
fn a_write_that_leaves_its_range_whole_is_caught() {
    simulated(|env| async move { assert_eq!(run_model(&env, 2, true).await, None) });
}
