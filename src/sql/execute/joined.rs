//! Pairing left rows with candidates on the right, checking conditions, and outer rows.
//!
//! The right side lies in memory. Each left row has a chain of candidates: for a hash join the right rows of its key,
//! for a loop join all of them. Pairs are made in chunks, checked against the rest of the condition, and put out; rows
//! that are wanted for having (or not having) a match follow when their left batch is done, right ones at the end.

use crate::{
    base::{
        batch::{Batch, Column, rows_within, selected},
        fiber,
        limits::BATCH_ROWS,
        types::DataType,
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Context, Expr, predicate},
        plan::JoinKind,
    },
};

/// The end of a chain.
pub(super) const NONE: u32 = u32::MAX;

/// Pairs up to this length count as if all were as long as the longest.
const SHORT_PAIR_BYTES: usize = 1024;

/// The join, without the way candidates are found.
pub(crate) struct Joiner {
    kind: JoinKind,
    condition: Option<Expr>,
    left_types: Vec<DataType>,
    right_types: Vec<DataType>,
    pub right: Batch,
    right_matched: Vec<bool>,
    /// The candidate after each right row; without it, simply the next row.
    pub successors: Option<Vec<u32>>,
    probe: Option<Probe>,
    /// How many right rows were looked at for want of a match.
    swept: usize,
    /// What single values of `right` hold.
    outside_bytes: usize,
    /// The longest row of `right`, about.
    right_row_bytes: usize,
}

/// A left batch at work.
struct Probe {
    left: Batch,
    /// The first candidate of each row.
    starts: Vec<u32>,
    /// The row and its next candidate.
    row: usize,
    candidate: u32,
    matched: Vec<bool>,
    /// The longest pair, about: each has a copy of both rows.
    pair_bytes_max: usize,
}

impl Joiner {
    pub fn new(
        kind: JoinKind,
        condition: Option<Expr>,
        left_types: Vec<DataType>,
        right_types: Vec<DataType>,
    ) -> Joiner {
        Joiner {
            kind,
            condition,
            left_types,
            right_types,
            right: Batch::default(),
            right_matched: Vec::new(),
            successors: None,
            probe: None,
            swept: 0,
            outside_bytes: 0,
            right_row_bytes: 0,
        }
    }

    /// Without rows yet.
    pub fn renewed(&self) -> Joiner {
        Joiner::new(self.kind, self.condition.clone(), self.left_types.clone(), self.right_types.clone())
    }

    pub fn kind(&self) -> JoinKind {
        self.kind
    }

    /// Adds rows of the right side.
    pub fn add_right(&mut self, batch: &Batch) {
        self.outside_bytes += batch.outside_bytes();
        self.right_row_bytes = self.right_row_bytes.max(batch.row_bytes_max());
        self.right.append(batch);
    }

    /// About how many bytes it holds.
    pub fn bytes(&self) -> usize {
        // A row may have a match.
        let rows = self.right.held_bytes() + self.outside_bytes + self.right.rows;
        rows + self.successors.as_ref().map_or(0, |successors| successors.capacity() * size_of::<u32>())
    }

    /// The right side is complete.
    pub fn finish_right(&mut self) {
        self.right_matched = vec![false; self.right.rows];
        if self.right.columns.is_empty() {
            self.right.columns = self.right_types.iter().map(|&data_type| Column::new(data_type)).collect();
        }
    }

    /// Whether no left row can bring out anything.
    pub fn is_fruitless(&self) -> bool {
        self.right.rows == 0 && matches!(self.kind, JoinKind::Inner | JoinKind::Semi | JoinKind::Right)
    }

    /// Whether only the existence of candidates matters, not which they are.
    pub fn only_existence(&self) -> bool {
        self.condition.is_none() && matches!(self.kind, JoinKind::Semi | JoinKind::Anti)
    }

    pub fn is_probing(&self) -> bool {
        self.probe.is_some()
    }

    /// Starts on a left batch, with the first candidate of each row.
    pub fn probe(&mut self, left: Batch, starts: Vec<u32>) {
        if self.only_existence() {
            let matched = starts.iter().map(|&start| start != NONE).collect();
            let row = left.rows;
            self.probe = Some(Probe { left, starts, row, candidate: NONE, matched, pair_bytes_max: 0 });
            return;
        }
        let pair_bytes_max = left.row_bytes_max() + self.right_row_bytes;
        let candidate = starts.first().copied().unwrap_or(NONE);
        let matched = vec![false; left.rows];
        self.probe = Some(Probe { left, starts, row: 0, candidate, matched, pair_bytes_max });
    }

    /// The next rows from the left batch at work; after its last rows it is dropped.
    pub fn advance(&mut self, context: &Context, batch_bytes: usize) -> Result<Batch> {
        let Some(probe) = &mut self.probe else { return Ok(Batch::default()) };
        let (lefts, rights) = pairs(probe, self.successors.as_deref(), &self.right, batch_bytes);
        if lefts.is_empty() {
            let done = self.probe.take();
            return Ok(done.map(|probe| self.trailing(probe)).unwrap_or_default());
        }
        let mut joined = beside(probe.left.take(&lefts), self.right.take(&rights));
        fiber::charge(joined.rows + joined.held_bytes());
        let kept: Vec<u32> = match &self.condition {
            None => (0..lefts.len() as u32).collect(),
            Some(condition) => selected(&predicate(condition, &joined, context)?),
        };
        for &pair in &kept {
            probe.matched[lefts[pair as usize] as usize] = true;
            self.right_matched[rights[pair as usize] as usize] = true;
        }
        if matches!(self.kind, JoinKind::Semi | JoinKind::Anti) {
            return Ok(Batch::default());
        }
        if kept.len() < lefts.len() {
            joined = joined.take(&kept);
        }
        Ok(joined)
    }

    /// Rows of a left batch that go out because they had, or had no match.
    fn trailing(&self, probe: Probe) -> Batch {
        let wanted = match self.kind {
            JoinKind::Semi => true,
            JoinKind::Left | JoinKind::Full | JoinKind::Anti => false,
            JoinKind::Inner | JoinKind::Right => return Batch::default(),
        };
        let mask: Vec<bool> = probe.matched.iter().map(|&matched| matched == wanted).collect();
        let rows = if mask.contains(&false) { probe.left.filter(&mask) } else { probe.left };
        if rows.rows == 0 {
            return Batch::default();
        }
        match self.kind {
            JoinKind::Semi | JoinKind::Anti => rows,
            _ => {
                let nulls = nulls(&self.right_types, rows.rows);
                beside(rows, nulls)
            }
        }
    }

    /// After all left rows: right rows without a match. `None` when there are no more.
    pub fn sweep(&mut self, batch_bytes: usize) -> Option<Batch> {
        if !matches!(self.kind, JoinKind::Right | JoinKind::Full) {
            return None;
        }
        let mut rows = Vec::new();
        while self.swept < self.right.rows && rows.len() < BATCH_ROWS {
            if !self.right_matched[self.swept] {
                rows.push(self.swept as u32);
            }
            self.swept += 1;
        }
        let count = rows_within(&self.right.columns, rows.iter().map(|&row| row as usize), batch_bytes);
        if let Some(&next) = rows.get(count) {
            self.swept = next as usize;
            rows.truncate(count);
        }
        (!rows.is_empty()).then(|| beside(nulls(&self.left_types, rows.len()), self.right.take(&rows)))
    }
}

/// The next pairs of a left row and a candidate, at most a batch of them in rows and in bytes.
fn pairs(probe: &mut Probe, successors: Option<&[u32]>, right: &Batch, batch_bytes: usize) -> (Vec<u32>, Vec<u32>) {
    // Where even the longest rows are short, they need not be measured one by one.
    let are_short = probe.pair_bytes_max <= SHORT_PAIR_BYTES;
    let mut bytes = 0;
    let (mut lefts, mut rights) = (Vec::new(), Vec::new());
    while probe.row < probe.left.rows && lefts.len() < BATCH_ROWS && bytes < batch_bytes {
        if probe.candidate == NONE {
            probe.row += 1;
            probe.candidate = probe.starts.get(probe.row).copied().unwrap_or(NONE);
            continue;
        }
        lefts.push(probe.row as u32);
        rights.push(probe.candidate);
        bytes += match are_short {
            true => probe.pair_bytes_max,
            false => probe.left.row_bytes(probe.row) + right.row_bytes(probe.candidate as usize),
        };
        probe.candidate = match successors {
            Some(successors) => successors[probe.candidate as usize],
            None if (probe.candidate as usize) + 1 < right.rows => probe.candidate + 1,
            None => NONE,
        };
    }
    (lefts, rights)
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
