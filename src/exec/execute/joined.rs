//! Pairing left rows with candidates on the right, checking conditions, and outer rows.
//!
//! The right side lies in memory. Each left row has a chain of candidates: for a hash or merge join the right rows of its key,
//! for a loop join all of them. Pairs are made in chunks, checked against the rest of the condition, and put out; rows
//! that are wanted for having (or not having) a match follow when their left batch is done, right ones at the end.

use crate::{
    base::{
        batch::{Batch, Bitmap, Column, rows_within},
        fiber,
        limits::BATCH_ROWS,
        types::DataType,
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Context, Expr, select},
        plan::{
            JoinKind,
            expressions::{columns_of, move_columns},
        },
    },
};
use std::rc::Rc;

/// The end of a chain.
pub(super) const NONE: u32 = u32::MAX;
/// Pairs up to this length count as if all were as long as the longest.
const SHORT_PAIR_BYTES: usize = 1024;

/// The candidate after each right row.
pub(crate) enum Successors {
    /// The next row.
    Consecutive,
    /// None: the keys are unique.
    Single,
    Chains(Vec<u32>),
    /// The right rows in some order. The candidates of a left row are [`Stretch`]es of it.
    Sorted(Vec<u32>),
}

/// A left row with some of its candidates, as places in [`Successors::Sorted`].
pub(crate) type Stretch = (u32, std::ops::Range<u32>);

/// What a join computes.
struct Definition {
    kind: JoinKind,
    /// Over `condition_columns` only, so that the other columns of pairs that fail it are never copied.
    condition: Option<Expr>,
    condition_columns: Vec<usize>,
    left_types: Vec<DataType>,
    right_types: Vec<DataType>,
}

/// The join, without the way candidates are found.
pub(crate) struct Joiner {
    definition: Rc<Definition>,
    pub right: Batch,
    /// Empty unless right rows without a match are put out.
    right_matched: Vec<bool>,
    pub successors: Successors,
    /// Set if `right` is only a part of the right side.
    pub pass: Option<Pass>,
    /// A row of NULLs at the end of `right`, if the rows of a left join keep their order.
    null_row: Option<u32>,
    probe: Option<Probe>,
    /// How many right rows were looked at for want of a match.
    swept: usize,
    /// What single values of `right` hold.
    outside_bytes: usize,
    /// The longest row of `right`, about.
    right_row_bytes: usize,
}

/// One of several passes over the same left rows, each with another part of the right side.
#[derive(Default)]
pub(crate) struct Pass {
    /// The left rows that have had a match so far.
    pub matched: Bitmap,
    /// Left rows that this pass has finished.
    pub rows: usize,
    pub is_last: bool,
}

/// A left batch at work.
struct Probe {
    left: Batch,
    /// The first candidate of each row.
    starts: Vec<u32>,
    /// The row and its next candidate.
    row: usize,
    candidate: u32,
    /// In place of those two, if the right rows are sorted. The next one is last.
    stretches: Vec<Stretch>,
    matched: Vec<bool>,
    /// The longest pair, about: each has a copy of both rows.
    pair_bytes_max: usize,
}

/// The left and the right row of some pairs, in the order of the left rows.
#[derive(Default)]
struct Pairs {
    lefts: Vec<u32>,
    rights: Vec<u32>,
}

impl Joiner {
    pub fn new(
        kind: JoinKind,
        mut condition: Option<Expr>,
        left_types: Vec<DataType>,
        right_types: Vec<DataType>,
    ) -> Joiner {
        let mut condition_columns: Vec<usize> = condition.iter().flat_map(columns_of).collect();
        condition_columns.sort_unstable();
        condition_columns.dedup();
        if let Some(condition) = &mut condition {
            move_columns(condition, &|position| condition_columns.partition_point(|&other| other < position));
        }
        Joiner::of(Rc::new(Definition { kind, condition, condition_columns, left_types, right_types }))
    }

    fn of(definition: Rc<Definition>) -> Joiner {
        Joiner {
            definition,
            right: Batch::default(),
            right_matched: Vec::new(),
            successors: Successors::Consecutive,
            pass: None,
            null_row: None,
            probe: None,
            swept: 0,
            outside_bytes: 0,
            right_row_bytes: 0,
        }
    }

    /// Without rows yet.
    pub fn renewed(&self) -> Joiner {
        Joiner::of(self.definition.clone())
    }

    pub fn kind(&self) -> JoinKind {
        self.definition.kind
    }

    /// Whether left rows without a match are put out.
    pub fn keeps_left(&self) -> bool {
        matches!(self.kind(), JoinKind::Left | JoinKind::Full | JoinKind::Anti)
    }

    /// The same for right rows.
    pub fn keeps_right(&self) -> bool {
        matches!(self.kind(), JoinKind::Right | JoinKind::Full)
    }

    fn has_right_columns(&self) -> bool {
        !matches!(self.kind(), JoinKind::Semi | JoinKind::Anti)
    }

    /// Adds rows of the right side.
    pub fn add_right(&mut self, batch: &Batch) {
        if batch.rows > 0 {
            self.outside_bytes += batch.outside_bytes();
            self.right_row_bytes = self.right_row_bytes.max(batch.row_bytes_max());
            self.right.append(batch);
        }
    }

    /// About how many bytes it holds.
    pub fn bytes(&self) -> usize {
        let links = match &self.successors {
            Successors::Chains(rows) | Successors::Sorted(rows) => rows.capacity() * size_of::<u32>(),
            Successors::Consecutive | Successors::Single => 0,
        };
        // A row may have a match.
        self.right.held_bytes() + self.outside_bytes + self.right.rows + links
    }

    /// The right side is complete.
    pub fn finish_right(&mut self) {
        if self.keeps_right() {
            self.right_matched = vec![false; self.right.rows];
        }
        if self.right.columns.is_empty() {
            self.right.columns = self.definition.right_types.iter().map(|&data_type| Column::new(data_type)).collect();
        }
    }

    /// Has a left join put out each row without a match at its place among the others. The successors must be chains.
    pub fn keep_left_order(&mut self) {
        if self.kind() == JoinKind::Left {
            self.null_row = Some(self.right.rows as u32);
            self.right.push_row(std::iter::repeat(Value::Null));
        }
    }

    /// Whether no left row can bring out anything.
    pub fn is_fruitless(&self) -> bool {
        self.right.rows == 0 && !self.keeps_left()
    }

    /// Whether only the existence of candidates matters, not which they are.
    pub fn only_existence(&self) -> bool {
        self.definition.condition.is_none() && !self.has_right_columns()
    }

    pub fn is_probing(&self) -> bool {
        self.probe.is_some()
    }

    /// Starts on a left batch, with the first candidate of each row.
    pub fn probe(&mut self, left: Batch, starts: Vec<u32>) {
        let mut matched = vec![false; left.rows];
        if let Some(pass) = &self.pass {
            let earlier = pass.rows..pass.matched.len();
            matched.iter_mut().zip(earlier).for_each(|(matched, row)| *matched = pass.matched.get(row));
        }
        let (row, pair_bytes_max) = if self.only_existence() {
            matched.iter_mut().zip(&starts).for_each(|(matched, &start)| *matched |= start != NONE);
            (left.rows, 0)
        } else {
            (0, left.row_bytes_max() + self.right_row_bytes)
        };
        let candidate = starts.get(row).copied().unwrap_or(NONE);
        self.probe = Some(Probe { left, starts, row, candidate, stretches: Vec::new(), matched, pair_bytes_max });
    }

    /// Gives the left batch at work its candidates among sorted right rows, in the order of its rows.
    pub fn follow(&mut self, mut stretches: Vec<Stretch>) {
        if let Some(probe) = &mut self.probe {
            stretches.reverse();
            probe.stretches = stretches;
        }
    }

    /// The next rows from the left batch at work; after its last rows it is dropped.
    pub fn advance(&mut self, context: &Context, batch_bytes: usize) -> Result<Batch> {
        let Some(mut probe) = self.probe.take() else { return Ok(Batch::default()) };
        if probe.row >= probe.left.rows {
            return Ok(self.trailing(probe));
        }
        let first_row = probe.row;
        let mut pairs = self.pairs(&mut probe, batch_bytes);
        fiber::charge(100 + pairs.lefts.len() * (4 + probe.pair_bytes_max.min(SHORT_PAIR_BYTES)));
        self.check(&mut pairs, &probe.left, context)?;
        pairs.lefts.iter().for_each(|&row| probe.matched[row as usize] = true);
        if self.keeps_right() {
            pairs.rights.iter().for_each(|&row| self.right_matched[row as usize] = true);
        }
        if let Some(null_row) = self.null_row {
            pairs = padded(&pairs, &mut probe, first_row, null_row);
        }
        let joined = if pairs.lefts.is_empty() || !self.has_right_columns() {
            Batch::default()
        } else if matches!(self.successors, Successors::Single)
            && pairs.lefts.len() == probe.left.rows
            && self.pass.is_none()
        {
            // Each left row has exactly one partner, so its columns go out as they are.
            return Ok(beside(probe.left, self.right.take(&pairs.rights)));
        } else {
            beside(probe.left.take(&pairs.lefts), self.right.take(&pairs.rights))
        };
        self.probe = Some(probe);
        Ok(joined)
    }

    /// The next pairs of a left row and a candidate, at most a batch of them in rows and in bytes.
    fn pairs(&self, probe: &mut Probe, batch_bytes: usize) -> Pairs {
        // Where even the longest rows are short, they need not be measured one by one.
        let are_short = probe.pair_bytes_max <= SHORT_PAIR_BYTES;
        let most =
            if are_short { batch_bytes.div_ceil(probe.pair_bytes_max.max(1)).clamp(1, BATCH_ROWS) } else { BATCH_ROWS };
        if are_short && matches!(self.successors, Successors::Single) && self.null_row.is_none() {
            return single_pairs(probe, most);
        }
        if let Successors::Sorted(order) = &self.successors {
            let most = batch_bytes.div_ceil(probe.pair_bytes_max.max(1)).clamp(1, BATCH_ROWS);
            return sorted_pairs(probe, order, most, !self.has_right_columns());
        }
        let (needs_one, pads) = (!self.has_right_columns(), self.null_row.is_some());
        let (mut pairs, mut rows, mut bytes) = (Pairs::default(), 0, 0);
        while probe.row < probe.left.rows && rows < most && bytes < batch_bytes {
            if probe.candidate == NONE || needs_one && probe.matched[probe.row] {
                rows += usize::from(pads);
                probe.row += 1;
                probe.candidate = probe.starts.get(probe.row).copied().unwrap_or(NONE);
                continue;
            }
            pairs.lefts.push(probe.row as u32);
            pairs.rights.push(probe.candidate);
            rows += 1;
            if !are_short {
                bytes += probe.left.row_bytes(probe.row) + self.right.row_bytes(probe.candidate as usize);
            }
            probe.candidate = match &self.successors {
                Successors::Chains(successors) => successors[probe.candidate as usize],
                Successors::Consecutive if (probe.candidate as usize) + 1 < self.right.rows => probe.candidate + 1,
                Successors::Consecutive | Successors::Single | Successors::Sorted(_) => NONE,
            };
        }
        fiber::charge(bytes);
        pairs
    }

    /// Drops the pairs that fail the condition.
    fn check(&self, pairs: &mut Pairs, left: &Batch, context: &Context) -> Result<()> {
        let Definition { condition, condition_columns, .. } = &*self.definition;
        let Some(condition) = condition.as_ref().filter(|_| !pairs.lefts.is_empty()) else { return Ok(()) };
        let column = |&position: &usize| match position.checked_sub(left.columns.len()) {
            None => left.columns[position].take(&pairs.lefts),
            Some(position) => self.right.columns[position].take(&pairs.rights),
        };
        let read = Batch { rows: pairs.lefts.len(), columns: condition_columns.iter().map(column).collect() };
        let kept = select(condition, &read, context)?;
        if kept.len() < read.rows {
            let pick = |rows: &[u32]| kept.iter().map(|&pair| rows[pair as usize]).collect::<Vec<u32>>();
            *pairs = Pairs { lefts: pick(&pairs.lefts), rights: pick(&pairs.rights) };
        }
        Ok(())
    }

    /// Rows of a left batch that go out because they had, or had no match.
    fn trailing(&mut self, probe: Probe) -> Batch {
        let wanted = match self.kind() {
            JoinKind::Semi => true,
            JoinKind::Left | JoinKind::Full | JoinKind::Anti => false,
            JoinKind::Inner | JoinKind::Right => return Batch::default(),
        };
        if let Some(pass) = &mut self.pass {
            let first = pass.rows;
            pass.rows += probe.left.rows;
            if !pass.is_last {
                pass.matched.resize(pass.matched.len().max(pass.rows), false);
                (first..).zip(&probe.matched).for_each(|(row, &matched)| pass.matched.set(row, matched));
                return Batch::default();
            }
        }
        let mask: Vec<bool> = probe.matched.iter().map(|&matched| matched == wanted).collect();
        if !mask.contains(&true) {
            return Batch::default();
        }
        let rows = if mask.contains(&false) { probe.left.filter(&mask) } else { probe.left };
        if !self.has_right_columns() {
            return rows;
        }
        let nulls = nulls(&self.definition.right_types, rows.rows);
        beside(rows, nulls)
    }

    /// After all left rows: right rows without a match. `None` when there are no more.
    pub fn sweep(&mut self, batch_bytes: usize) -> Option<Batch> {
        let mut rows = Vec::new();
        while self.swept < self.right_matched.len() && rows.len() < BATCH_ROWS {
            fiber::charge(1);
            if !self.right_matched[self.swept] {
                rows.push(self.swept as u32);
            }
            self.swept += 1;
        }
        if rows.is_empty() {
            return None;
        }
        let count = rows_within(&self.right.columns, rows.iter().map(|&row| row as usize), batch_bytes);
        if let Some(&next) = rows.get(count) {
            self.swept = next as usize;
            rows.truncate(count);
        }
        Some(beside(nulls(&self.definition.left_types, rows.len()), self.right.take(&rows)))
    }
}

/// The pairs of up to `most` left rows that have at most one candidate each, without a branch on whether they have it.
fn single_pairs(probe: &mut Probe, most: usize) -> Pairs {
    let rows = probe.row..probe.left.rows.min(probe.row + most);
    let (mut lefts, mut rights, mut count) = (vec![0; rows.len()], vec![0; rows.len()], 0);
    probe.row = rows.end;
    for row in rows {
        (lefts[count], rights[count]) = (row as u32, probe.starts[row]);
        count += usize::from(probe.starts[row] != NONE);
    }
    lefts.truncate(count);
    rights.truncate(count);
    Pairs { lefts, rights }
}

/// Up to `most` pairs from the next stretches. With `needs_one`, a left row that has a match gets no more.
fn sorted_pairs(probe: &mut Probe, order: &[u32], most: usize, needs_one: bool) -> Pairs {
    let mut pairs = Pairs::default();
    while pairs.lefts.len() < most {
        let Some((row, places)) = probe.stretches.last_mut() else {
            probe.row = probe.left.rows;
            break;
        };
        match places.next().filter(|_| !(needs_one && probe.matched[*row as usize])) {
            Some(place) => {
                pairs.lefts.push(*row);
                pairs.rights.push(order[place as usize]);
            }
            None => {
                probe.stretches.pop();
            }
        }
    }
    pairs
}

/// The pairs, with one of `null_row` for each left row from `first_row` on that is finished without a match.
fn padded(pairs: &Pairs, probe: &mut Probe, first_row: usize, null_row: u32) -> Pairs {
    let mut all: Vec<(u32, u32)> = pairs.lefts.iter().copied().zip(pairs.rights.iter().copied()).collect();
    for row in first_row..probe.row {
        if !std::mem::replace(&mut probe.matched[row], true) {
            all.push((row as u32, null_row));
        }
    }
    all.sort_by_key(|pair| pair.0);
    let (lefts, rights) = all.into_iter().unzip();
    Pairs { lefts, rights }
}

/// Columns of both, row by row.
pub(super) fn beside(left: Batch, right: Batch) -> Batch {
    let rows = left.rows;
    Batch { rows, columns: left.columns.into_iter().chain(right.columns).collect() }
}

/// Rows of NULLs.
pub(super) fn nulls(types: &[DataType], rows: usize) -> Batch {
    Batch { rows, columns: types.iter().map(|&data_type| Column::constant(data_type, &Value::Null, rows)).collect() }
}
