//! Scans beside the writes, spills and rollbacks of their own and other transactions, against a model of what each must find.

use super::{
    ReadView, Scan, Sequencer, Transactions,
    follower_tests::{lead, replica_of, simulate, user_key},
};
use crate::{
    base::{
        ids::TransactionId,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    env::{Env, sim::Random},
    storage::lsm::Direction,
};
use std::{collections::BTreeMap, ops::Bound};

const ROWS: u64 = 48;
const BUFFER_BYTES: usize = 16 << 10;

/// Whether each written row is live.
type Rows = BTreeMap<u64, bool>;

fn key(row: u64) -> Vec<u8> {
    user_key(&format!("{row:04}"))
}

fn write_of(row: u64, bytes: Option<usize>) -> Write {
    Write { key: key(row), kind: bytes.map_or(WriteKind::Delete, |bytes| WriteKind::Put(vec![1; bytes])) }
}

/// An open scan and its expected result.
struct Reading {
    scan: Scan,
    /// The rows that it has yet to find, the next one last.
    owed: Vec<u64>,
    must_notice: bool,
}

/// One transaction that deletes and scans, another that spills, and commits beside both.
struct Model {
    transactions: Transactions,
    random: Random,
    /// The rows after each commit, and the rows that it wrote.
    states: Vec<(Timestamp, Rows, Vec<u64>)>,
    own: TransactionId,
    statement: u32,
    /// The own writes with their statements.
    written: Vec<(u32, u64, bool)>,
    other: (TransactionId, Rows),
    readings: Vec<Reading>,
}

impl Model {
    async fn new(env: &Env, seed: u64, rows: u64) -> Model {
        let (common, follower) = replica_of(env, "/node", Sequencer::new(1), BUFFER_BYTES).await;
        let (_, transactions) = lead(env, &common, follower);
        let [own, other] = [(); 2].map(|()| TransactionId(transactions.draw().0));
        let mut model = Model {
            transactions,
            random: Random::new(seed, 0),
            states: Vec::new(),
            own,
            statement: 1,
            written: Vec::new(),
            other: (other, Rows::new()),
            readings: Vec::new(),
        };
        for row in (0..rows).step_by(2) {
            model.commit_one(row, true).await;
        }
        model
    }

    fn note_commit(&mut self, writes: Rows) {
        let mut rows = self.states.last().map(|(_, rows, _)| rows.clone()).unwrap_or_default();
        rows.extend(&writes);
        self.states.push((self.transactions.sequencer().last(), rows, writes.into_keys().collect()));
    }

    async fn commit_one(&mut self, row: u64, is_live: bool) {
        self.transactions.commit_one(Timestamp::MAX, vec![write_of(row, is_live.then_some(1))], &[]).await.unwrap();
        self.note_commit([(row, is_live)].into());
    }

    async fn write(&self, (id, statement): (TransactionId, u32), write: Write) {
        let writer = self.transactions.begin(id, statement, self.transactions.sequencer().last(), None).unwrap();
        self.transactions.write(&writer, vec![write], &[]).await.unwrap();
    }

    async fn write_own(&mut self, row: u64, bytes: Option<usize>) {
        if !self.other.1.contains_key(&row) {
            self.write((self.own, self.statement), write_of(row, bytes)).await;
            self.written.push((self.statement, row, bytes.is_some()));
        }
    }

    async fn spill_other(&mut self, row: u64) {
        self.write((self.other.0, 1), write_of(row, Some(BUFFER_BYTES))).await;
        self.other.1.insert(row, true);
    }

    async fn end_other(&mut self, commits: bool) {
        let next = (TransactionId(self.transactions.draw().0), Rows::new());
        let (id, writes) = std::mem::replace(&mut self.other, next);
        if commits && !writes.is_empty() {
            self.transactions.commit(id).await.unwrap();
            self.note_commit(writes);
        } else {
            self.transactions.abort(id);
            self.readings.iter_mut().for_each(|reading| reading.must_notice = false);
        }
    }

    /// Begins a scan that is `age` commits old.
    async fn open(&self, (age, statement): (usize, u32), rows: (u64, u64), direction: Direction) -> Reading {
        let (seen, newer) = self.states.split_at(self.states.len() - age);
        let (snapshot, mut expected, _) = seen.last().unwrap().clone();
        expected.extend(self.written.iter().filter(|(by, ..)| *by < statement).map(|(_, row, is_live)| (row, is_live)));
        let mut owed = Vec::from_iter(expected.range(rows.0..rows.1).filter(|(_, live)| **live).map(|(row, _)| *row));
        if direction == Direction::Forward {
            owed.reverse();
        }
        let mut unseen = newer.iter().flat_map(|(.., written)| written).chain(self.other.1.keys());
        let is_own = |row: &u64| self.written.iter().any(|(_, own, _)| own == row);
        let must_notice = unseen.any(|row| (rows.0..rows.1).contains(row) && !is_own(row));
        let view = ReadView { transaction: Some(self.own), statement, ..ReadView::at(snapshot) };
        let range = (Bound::Included(key(rows.0)), Bound::Excluded(key(rows.1)));
        Reading { scan: self.transactions.scan(view, range, direction).await, owed, must_notice }
    }

    /// Reads some rows of one scan. False if they are wrong.
    async fn read(&mut self, place: usize, rows: u64) -> bool {
        for _ in 0..rows {
            let Reading { scan, owed, must_notice } = &mut self.readings[place];
            let found = scan.next().await.unwrap().then(|| scan.key().to_vec());
            if found != owed.pop().map(key) {
                return false;
            } else if found.is_none() {
                let has_noticed = scan.has_passed_newer() || !*must_notice;
                self.readings.remove(place);
                return has_noticed;
            }
        }
        true
    }

    async fn open_any(&mut self) {
        let age = (self.random.below(9).saturating_sub(5) as usize).min(self.states.len() - 1);
        let statement = self.statement.saturating_sub(self.random.below(12).saturating_sub(8) as u32);
        let start = self.random.below(ROWS);
        let rows = if self.random.below(3) == 0 { (start, start + self.random.below(ROWS)) } else { (0, ROWS) };
        let direction = if self.random.below(2) == 0 { Direction::Forward } else { Direction::Backward };
        let reading = self.open((age, statement), rows, direction).await;
        self.readings.insert(0, reading);
        self.readings.truncate(4);
    }

    /// Scans that see the statements end with them.
    fn roll_back(&mut self, first: u32) {
        self.readings.clear();
        self.transactions.rollback(self.own, first..=self.statement, false);
        self.written.retain(|(by, ..)| *by < first);
        self.statement += 1;
    }

    /// False if a scan has gone wrong.
    async fn step(&mut self) -> bool {
        let (row, is_live) = (self.random.below(ROWS), self.random.below(4) > 0);
        let is_free = !self.other.1.contains_key(&row) && self.written.iter().all(|(_, own, _)| *own != row);
        match self.random.below(100) {
            0..8 => {
                for row in (row / 2 * 2..ROWS).step_by(2).take(6) {
                    self.write_own(row, None).await;
                }
            }
            8..11 => self.write_own(row, Some(1)).await,
            11 if self.random.below(4) == 0 => self.write_own(row, Some(BUFFER_BYTES)).await,
            12 => self.roll_back(self.statement.saturating_sub(row as u32 / 4).max(1)),
            13 if self.random.below(3) == 0 => self.roll_back(1),
            14 => self.transactions.lsm().flush().await.unwrap(),
            15..24 if is_free => self.commit_one(row, is_live && self.states.len().is_multiple_of(3)).await,
            24..27 if is_free => self.spill_other(row).await,
            27..29 => self.end_other(is_live).await,
            29..45 => self.statement += 1,
            45..75 => {
                self.open_any().await;
                return self.read(0, if is_live { ROWS + 1 } else { row / 8 }).await;
            }
            75.. if !self.readings.is_empty() => return self.read(row as usize % self.readings.len(), 4).await,
            _ => {}
        }
        true
    }
}

#[test]
fn scans_find_the_rows_of_the_model() {
    for seed in 0..300 {
        simulate(|env| async move {
            let mut model = Model::new(&env, seed, ROWS).await;
            for step in 0..600 {
                assert!(model.step().await, "seed {seed}, step {step}");
            }
        });
    }
}

#[test]
fn the_model_notices_a_row_that_a_scan_lacks() {
    simulate(|env| async move {
        let mut model = Model::new(&env, 1, ROWS).await;
        model.note_commit([(7, true)].into());
        model.readings = vec![model.open((0, 1), (0, ROWS), Direction::Forward).await];
        assert!(!model.read(0, ROWS).await);
    });
}

/// As after a bulk load, a row in the tree belongs to a later statement than the deletes in the buffer.
#[test]
fn a_scan_finds_an_own_row_among_its_deletes_that_an_earlier_one_did_not_see() {
    simulate(|env| async move {
        let mut model = Model::new(&env, 1, ROWS).await;
        model.statement = 2;
        model.write_own(5, Some(BUFFER_BYTES)).await;
        model.statement = 1;
        for row in (0..10).step_by(2) {
            model.write_own(row, None).await;
        }
        for statement in [2, 3] {
            model.readings = vec![model.open((0, statement), (0, ROWS), Direction::Forward).await];
            assert!(model.read(0, ROWS).await);
        }
    });
}

#[test]
fn a_scan_keeps_the_rows_that_a_compaction_removes_while_it_is_open() {
    simulate(|env| async move {
        let mut model = Model::new(&env, 1, ROWS).await;
        for row in (0..10).step_by(2) {
            model.write_own(row, None).await;
        }
        model.commit_one(20, false).await;
        for _ in 0..2 {
            let reading = model.open((1, 2), (0, ROWS), Direction::Forward).await;
            model.readings.push(reading);
        }
        assert!(model.read(0, ROWS).await);
        let lsm = model.transactions.lsm();
        lsm.retention().horizon.set(model.transactions.sequencer().last());
        lsm.vacuum(None).await.unwrap();
        assert!(model.read(0, ROWS).await);
    });
}
