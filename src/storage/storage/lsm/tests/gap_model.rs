//! Scans that use gaps, piles and row lists give the rows of a model, beside writes, open transactions, loads and compactions.

use super::gaps::{DIRECTIONS, index_of};
use super::{Random, bulk_of, open, row_key, simulated, tiny};
use crate::base::{ids::TransactionId, time::Timestamp};
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Cursor, DeletedRange, Direction, Lsm, Options, Resolution, View};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range, RangeBounds};
use std::{path::Path, rc::Rc, time::Duration};

const TRANSACTIONS: u64 = 3;

type Rows = BTreeMap<u64, Option<Vec<u8>>>;

/// A tree, and what each snapshot must find in it.
struct Model {
    lsm: Lsm,
    random: Random,
    keys: u64,
    /// Long keys make a scan run out of room for its runs.
    padding: usize,
    now: u64,
    /// The committed rows at the last few times.
    states: VecDeque<(u64, Rows)>,
    /// The versions and the writes of the open transactions.
    open: [Vec<(Timestamp, Rows)>; TRANSACTIONS as usize],
    /// A scan of one of them, which records its runs later.
    abandoned: Option<Cursor>,
    /// Suspended scans, with the values that they still owe.
    scans: Vec<(Cursor, VecDeque<Vec<u8>>)>,
    /// When each row was last written.
    last_commits: BTreeMap<u64, u64>,
    /// A snapshot at which scans repeat for a while, with its rows.
    repeated: Option<(u64, Rows)>,
    /// The control: writes go to the memtable without cutting gaps.
    keeps_gaps: bool,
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
        let is_live = self.random.one_in(2);
        let rows = self.rows(if is_live { 6 } else { 25 });
        let free = rows.filter(|row| self.locked(writer).all(|locked| locked != *row));
        free.map(|row| (row, is_live.then(|| format!("{row} {}", self.now).into_bytes()))).collect()
    }

    fn apply(&self, writes: &Rows, at: Timestamp) {
        let keys = Vec::from_iter(writes.keys().map(|row| self.key(*row)));
        let writes = keys.iter().map(Vec::as_slice).zip(writes.values().map(Option::as_deref));
        match self.keeps_gaps {
            true => writes.for_each(|(key, value)| self.lsm.engine().current().active.insert(key, at, value)),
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

    /// Registers the next version of a transaction. The tree may lack its transaction, and a follower's gets no list of its versions.
    fn begin_version(&mut self, number: usize) -> Timestamp {
        let at = self.tick();
        let transaction = TransactionId(self.open[number].first().map_or(at, |(first, _)| *first).0);
        match self.random.one_in(10) {
            true => self.lsm.retention().provisional.borrow_mut().set(at, Resolution::Open),
            false => self.lsm.retention().provisional.borrow_mut().open(at, transaction),
        }
        if !self.random.one_in(4) {
            self.lsm.note_own_versions(&self.open[number].iter().map(|(at, _)| *at).chain([at]).collect());
        }
        at
    }

    /// A transaction ends, spills, loads in bulk or arrives as SSTables.
    async fn transact(&mut self, env: &Env) {
        let number = self.random.below(TRANSACTIONS) as usize;
        if !self.open[number].is_empty() && self.random.one_in(2) {
            return self.decide(number);
        }
        let at = self.begin_version(number);
        let writes = self.writes(Some(number));
        let mut bulk = bulk_of(env, writes.iter().map(|(row, value)| (self.key(*row), value.as_deref())), at.0).await;
        match self.random.below(6) {
            0 => drop(self.lsm.install(bulk)),
            1 => {
                for sstable in self.lsm.build_sstables(&mut bulk).await {
                    self.lsm.ingest(sstable.clone(), at, LogPosition(at.0));
                }
                self.begin_scan();
                self.lsm.flush().await.unwrap();
            }
            _ => self.apply(&writes, at),
        }
        self.open[number].push((at, writes));
    }

    /// A transaction writes some rows in so many statements that they get piles.
    fn spill_often(&mut self) {
        let number = self.random.below(TRANSACTIONS) as usize;
        // Mostly the same ones, so that a pile lies on what an earlier transaction has left.
        let is_free = |row: &u64| self.locked(Some(number)).all(|locked| locked != *row);
        let mut rows = Rows::from_iter((8..11).filter(is_free).map(|row| (row, None)));
        rows.extend(self.writes(Some(number)));
        for _ in 0..6 {
            let (at, is_live) = (self.begin_version(number), !self.random.one_in(4));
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
            index_of(&self.key(some.start))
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
        let repeats = self.repeated.as_ref().is_some_and(|(at, _)| Timestamp(*at) == view.snapshot);
        self.scans.push((self.lsm.cursor_for((view, repeats), range.clone(), direction), owed.into()));
        range
    }

    /// Lets a scan go on, and suspends it again if it `stays`. False if it gives a wrong row.
    async fn resume(&mut self, number: usize, stays: bool) -> bool {
        let (mut cursor, mut owed) = self.scans.swap_remove(number);
        for _ in 0..self.random.below(self.keys / 3) {
            if !cursor.next().await.unwrap() {
                return owed.is_empty();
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

    async fn step(&mut self, env: &Env) -> bool {
        match self.random.below(100) {
            0 => self.flush().await,
            1 if self.locked(None).next().is_none() => self.delete_range(),
            // Lookaheads start, and the next steps may meet one while it waits for a block.
            40..44 if !self.keeps_gaps => env.sleep(Duration::from_micros(self.random.below(300))).await,
            44 if self.locked(None).next().is_none() => self.update_often(),
            2..10 if !self.keeps_gaps => self.transact(env).await,
            55..57 if !self.keeps_gaps => self.spill_often(),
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

async fn agrees_with_model(env: &Env, seed: u64, keeps_gaps: bool) -> bool {
    let lsm = open(env, &Options { memtable_bytes: 256 << 10, ..tiny(Path::new("/lsm"), Rc::default(), seed) }).await;
    // Some trees have small regions, and some of those must evict all the time.
    match seed % 3 {
        0 => {}
        1 => lsm.engine().cleanup.gaps.budget.set_limits(1 << 20, 2 + seed as usize % 7),
        _ => lsm.engine().cleanup.gaps.budget.set_limits((2 + seed as usize % 16) << 10, 2 + seed as usize % 7),
    }
    // With many keys, scans become long ones.
    let (keys, states) = (if seed.is_multiple_of(8) { 600 } else { 100 }, VecDeque::from([(1, Rows::new())]));
    let (padding, is_long) = (if seed > 100 { 4000 } else { 0 }, !(9..=100).contains(&seed));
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
        keeps_gaps,
    };
    // Margins need keys that have no entry at all.
    let rows =
        (0..keys).filter(|row| is_long || row % 20 == 9).map(|row| (row, Some(row.to_string().into_bytes()))).collect();
    model.apply(&rows, Timestamp(2));
    model.commit(rows);
    let mut agrees = true;
    for _ in 0..if is_long { 1000 } else { 100 } {
        agrees = agrees && model.step(env).await;
    }
    assert!(!is_long || keeps_gaps || !agrees || model.lsm.statistics().lookahead_entries > 0);
    model.lsm.close().await.unwrap();
    agrees
}

#[test]
fn scans_beside_writes_loads_and_compactions_give_the_rows_of_their_snapshots() {
    for seed in 1..=103 {
        simulated(|env| async move { assert!(agrees_with_model(&env, seed, false).await, "seed {seed}") });
    }
}

#[test]
fn a_write_that_leaves_its_gap_whole_is_caught() {
    simulated(|env| async move { assert!(!agrees_with_model(&env, 1, true).await) });
}
