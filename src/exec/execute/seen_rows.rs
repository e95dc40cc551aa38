//! The rows that a recursive query with UNION has put out so far.
//!
//! The latest ones are in a hash table. When that is full they are spilled, sorted by their hash, so that each block covers a narrow
//! range of hashes. From then on a row that the table does not know is only a candidate: candidates are checked together, against
//! the blocks whose ranges have one of their hashes. An iteration with few rows thus reads few blocks.

use super::{
    Step,
    aggregate::groups::{Groups, key_hashes},
    keys::SortColumns,
    operator::Environment,
    spill::{Run, block_bytes},
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData, rows_within},
        fiber,
        limits::{BATCH_ROWS, SPILL_BLOCK_ROWS_MAX},
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::plan::{SortKey, expressions::column},
};
use std::ops::RangeInclusive;

pub(super) struct SeenRows {
    types: Vec<DataType>,
    latest: Groups,
    /// The groups of `latest` from this one on are candidates.
    checked: usize,
    spilled: Run,
    /// The hashes in each block of `spilled`.
    blocks: Vec<RangeInclusive<i64>>,
    check: Option<Check>,
}

/// A check of the candidates in flight.
struct Check {
    /// Blocks that are still to be read.
    blocks: Vec<u32>,
    /// By group from `first` on: whether it was spilled before.
    is_known: Vec<bool>,
    first: usize,
}

impl SeenRows {
    pub fn new(types: Vec<DataType>) -> SeenRows {
        let latest = Groups::new(types.clone());
        SeenRows { checked: latest.len(), types, latest, spilled: Run::default(), blocks: Vec::new(), check: None }
    }

    pub fn bytes(&self) -> usize {
        self.latest.bytes() + self.blocks.capacity() * size_of::<RangeInclusive<i64>>()
    }

    /// Whether the table has to be spilled. Its rows are there twice while that is done.
    pub fn is_full(&self, environment: &Environment) -> bool {
        environment.memory.is_tight(2 * self.latest.bytes())
    }

    pub fn has_candidates(&self) -> bool {
        self.checked < self.latest.len()
    }

    /// Whether a check has begun and not ended.
    pub fn is_checking(&self) -> bool {
        self.check.is_some()
    }

    /// Takes rows, and gives those that are certain to be new.
    pub fn add(&mut self, batch: &Batch) -> Batch {
        self.latest.assign(&batch.columns, batch.rows, &mut Vec::new());
        if !self.blocks.is_empty() {
            return Batch::default();
        }
        self.checked = self.latest.len();
        batch.take(self.latest.fresh())
    }

    /// Goes on checking the candidates, and gives some that are new. No rows may be added until the check has ended.
    pub fn check(&mut self, environment: &mut Environment) -> Result<Step> {
        let mut check = self.check.take().unwrap_or_else(|| self.begin_check());
        let step = match check.blocks.last() {
            Some(&block) => match Step::from(environment.spill.peek(&self.spilled, block)?) {
                Step::Batch(rows) => {
                    let mut numbers = Vec::new();
                    self.latest.find(&rows.columns, rows.rows, &mut numbers);
                    for place in numbers.into_iter().filter_map(|number| (number as usize).checked_sub(check.first)) {
                        check.is_known.get_mut(place).into_iter().for_each(|is_known| *is_known = true);
                    }
                    check.blocks.pop();
                    Step::Batch(Batch::default())
                }
                step => step,
            },
            None => {
                let (keys, next) =
                    (self.latest.all_keys(), self.checked..self.latest.len().min(self.checked + BATCH_ROWS));
                let end = self.checked + rows_within(keys, next, environment.memory.batch_bytes());
                let new = (self.checked..end).filter(|group| !check.is_known[group - check.first]);
                let batch = rows_of(keys, &new.map(|group| group as u32).collect::<Vec<_>>());
                self.checked = end;
                Step::Batch(batch)
            }
        };
        self.check = self.has_candidates().then_some(check);
        Ok(step)
    }

    fn begin_check(&self) -> Check {
        let (hashes, _) = self.sorted_by_hash(self.checked);
        fiber::charge(20 * self.blocks.len());
        let has_candidate = |range: &RangeInclusive<i64>| {
            hashes.get(hashes.partition_point(|hash| hash < range.start())).is_some_and(|hash| hash <= range.end())
        };
        let blocks =
            (0..).zip(&self.blocks).filter(|(_, range)| has_candidate(range)).map(|(block, _)| block).collect();
        Check { blocks, is_known: vec![false; hashes.len()], first: self.checked }
    }

    /// The hashes of the groups from `first` on in ascending order, and their distances from `first`.
    fn sorted_by_hash(&self, first: usize) -> (Vec<i64>, Vec<u32>) {
        let mut hashes: Vec<i64> = Vec::new();
        for start in (first..self.latest.len()).step_by(BATCH_ROWS) {
            let keys = Batch::from_columns(self.latest.keys(start, BATCH_ROWS));
            let of_keys = key_hashes(&keys.columns.iter().collect::<Vec<_>>(), &self.types, keys.rows, 0);
            hashes.extend(of_keys.into_iter().map(|hash| hash as i64));
        }
        let key =
            SortKey { expression: column(0, DataType::of(TypeKind::Int8)), descending: false, nulls_first: false };
        let order =
            SortColumns::new(vec![Column { data: ColumnData::Int8(hashes.clone()), nulls: None }], &[&key]).sorted();
        (order.iter().map(|&place| hashes[place as usize]).collect(), order)
    }

    /// Spills the table, which must have no candidates. Gives the bytes that are written.
    pub fn spill(&mut self, environment: &mut Environment) -> u64 {
        let ((hashes, order), keys) = (self.sorted_by_hash(0), self.latest.all_keys());
        let (mut start, before) = (0, self.spilled.bytes);
        while start < order.len() {
            let next = order[start..].iter().take(SPILL_BLOCK_ROWS_MAX).map(|&group| group as usize);
            let end = start + rows_within(keys, next, block_bytes(environment.memory.operator_bytes()));
            environment.spill.write(&mut self.spilled, &rows_of(keys, &order[start..end]), &mut environment.memory);
            self.blocks.push(hashes[start]..=hashes[end - 1]);
            start = end;
        }
        (self.latest, self.checked) = (Groups::new(self.types.clone()), 0);
        self.spilled.bytes - before
    }

    /// Frees the spilled rows.
    pub fn discard(self, environment: &mut Environment) {
        environment.spill.discard(self.spilled);
    }
}

fn rows_of(columns: &[Column], rows: &[u32]) -> Batch {
    Batch { rows: rows.len(), columns: columns.iter().map(|column| column.take(rows)).collect() }
}
