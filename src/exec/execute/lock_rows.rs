//! The filter of a locking clause. It collects as many rows as its reader is certain to take (`demand.rs`), and has the session lock
//! them together. So it locks the rows that locking them one by one would, and none beyond a limit.
//!
//! A batch never waits for a row. It ends before such a row, which then goes through the filter's own condition.

use super::{
    Step,
    filter::{Filter, keep},
    operator::{Environment, Operator, needs_single_rows},
    portions::Portions,
    row_by_row::RowByRow,
};
use crate::{
    base::{batch::Batch, lock_mode::LockWait},
    error::Result,
    sql::{
        expr::{
            Context, Expr,
            functions::{
                lock_batch::{Clause, LockBatch, Verdicts, return_row},
                locks::locked_table,
            },
        },
        plan::{
            Node,
            coordinated::{Nesting, Operation},
            expressions::{conjunction, effects},
        },
    },
};
use std::collections::VecDeque;

/// Each batch takes a call of every tablet, so it is much longer than those between operators.
const ROWS_MAX: usize = 16 << 10;
/// The batch after a wait is short, because the next wait would undo most of a long one.
const ROWS_AFTER_WAIT: usize = 4;
const GROWTH: usize = 16;
/// After so many skipped rows, asking the tablets which rows are free costs less than trying the next.
const SKIPPED_BEFORE_SEARCH: usize = 2;
/// The memory of a batch besides its values, and that of the copies of a short key, roughly.
const BATCH_BYTES: usize = 256;
const KEY_BYTES: usize = 64;

pub(crate) struct LockRows {
    input: Box<Operator>,
    /// Locks one row for all clauses.
    predicate: Expr,
    clauses: Vec<Clause>,
    queue: Queue,
    has_ended: bool,
    /// Of the first rows of the queue.
    verdicts: Verdicts,
    rows_max: usize,
    /// Rows skipped since the reader last got all that it wanted.
    skipped: usize,
    held: usize,
}

/// Rows that were read and not put out yet.
#[derive(Default)]
struct Queue {
    batches: VecDeque<Batch>,
    /// Rows of the first batch that have left.
    taken: usize,
    rows: usize,
    bytes: usize,
}

impl Queue {
    fn bytes_of(batch: &Batch) -> usize {
        batch.bytes() + BATCH_BYTES + batch.rows * KEY_BYTES
    }

    fn push(&mut self, batch: Batch) {
        if batch.rows > 0 {
            self.rows += batch.rows;
            self.bytes += Queue::bytes_of(&batch);
            self.batches.push_back(batch);
        }
    }

    /// At most so many rows of the first batch.
    fn pop(&mut self, count: usize) -> Batch {
        let Some(first) = self.batches.front() else { return Batch::default() };
        let rows = first.slice(self.taken, count);
        self.taken += rows.rows;
        self.rows -= rows.rows;
        if self.taken == first.rows {
            (self.taken, self.bytes) = (0, self.bytes.saturating_sub(Queue::bytes_of(first)));
            self.batches.pop_front();
        }
        rows
    }

    fn first_keys(&self, clause: Clause, count: usize) -> Result<Vec<Option<Vec<u8>>>> {
        let rows = self.batches.iter().flat_map(|batch| (0..batch.rows).map(move |row| (batch, row)));
        rows.skip(self.taken).take(count).map(|(batch, row)| clause.key_of(batch, row)).collect()
    }
}

fn parts_of(predicate: &Expr) -> &[Expr] {
    if let Expr::And(parts) = predicate { parts } else { std::slice::from_ref(predicate) }
}

/// The operators for a filter with effects. Only row locks can have theirs for several rows at once.
pub(super) fn filter_with_effects(
    (input, below): (Box<Operator>, &Node),
    predicate: &Expr,
    context: &Context,
) -> Operator {
    let filter = |input, predicate| Operator::Filter(Filter { input, predicate, portions: Portions::default() });
    let runs = parts_of(predicate).chunk_by(|left, right| Clause::of(left).is_some() == Clause::of(right).is_some());
    if runs.clone().filter(|run| Clause::of(&run[0]).is_some()).count() != 1
        || has_other_effects(predicate)
        || ends_in_locks(below)
        || has_effects_between_rows(below, context)
    {
        return filter(RowByRow::over(input), predicate.clone());
    }
    runs.fold(*input, |input, run| {
        let Some(predicate) = conjunction(run.to_vec()) else { return input };
        match run.iter().map(Clause::of).collect() {
            Some(clauses) => Operator::LockRows(Box::new(LockRows::new(Box::new(input), predicate, clauses))),
            None => filter(Box::new(input), predicate),
        }
    })
}

fn has_other_effects(predicate: &Expr) -> bool {
    parts_of(predicate).iter().any(|part| Clause::of(part).is_none() && effects(part) > 0)
}

/// Whether the rows come straight from another locking clause. A cursor needs the keys of both for each row.
fn ends_in_locks(mut plan: &Node) -> bool {
    loop {
        plan = match plan {
            Node::Filter { predicate, .. } if parts_of(predicate).iter().any(|it| locked_table(it).is_some()) => {
                return true;
            }
            Node::Project { input, .. } | Node::Limit { input, .. } | Node::Filter { input, .. } => input,
            Node::Nested { inner, nesting, .. } if matches!(&**nesting, Nesting::Lateral(it) if it.is_gate) => inner,
            _ => return false,
        };
    }
}

/// Whether making a row has effects that must follow the lock of the row before it.
fn has_effects_between_rows(plan: &Node, context: &Context) -> bool {
    let mut pending = vec![plan];
    while let Some(node) = pending.pop() {
        match node {
            Node::Sort { .. } | Node::TopN { .. } | Node::Aggregate { .. } | Node::Gather(_) => {}
            Node::Filter { predicate, .. } if has_other_effects(predicate) => return true,
            Node::Project { expressions, .. } if needs_single_rows(expressions, context) => return true,
            Node::Sequential { operation, .. } if matches!(&**operation, Operation::SetFunctions(it) if it.has_routine()) =>
            {
                return true;
            }
            _ => pending.extend(node.inputs()),
        }
    }
    false
}

impl LockRows {
    fn new(input: Box<Operator>, predicate: Expr, clauses: Vec<Clause>) -> LockRows {
        // Two equal queries could each get a part of one batch, and both fail. This way the first row decides between them.
        let is_next_alone = clauses.iter().any(|clause| clause.wait == LockWait::NoWait);
        let (queue, verdicts) = (Queue::default(), Verdicts { is_next_alone, ..Verdicts::default() });
        LockRows {
            input,
            predicate,
            clauses,
            queue,
            has_ended: false,
            verdicts,
            rows_max: ROWS_MAX,
            skipped: 0,
            held: 0,
        }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.verdicts.is_granted.is_empty() {
            let wanted = environment.wanted.clamp(1, self.rows_max as u64) as usize;
            if let Some(step) = self.fill(wanted, environment)? {
                return Ok(step);
            }
            let further = if self.skipped < SKIPPED_BEFORE_SEARCH { 0 } else { self.skipped.saturating_mul(GROWTH) };
            let count = wanted.saturating_add(further).min(self.queue.rows).min(self.rows_max);
            if std::mem::take(&mut self.verdicts.is_next_alone) || count == 1 {
                let row = self.queue.pop(1);
                let row = keep(&row, &self.predicate, &environment.context)?.unwrap_or(row);
                self.count_skipped(1, row.rows, wanted);
                return Ok(Step::Batch(row));
            }
            self.lock(count, wanted)?;
        }
        self.put_out().map(Step::Batch)
    }

    /// Reads until the queue has `wanted` rows or can get no more. Gives the step for the reader if there are none to lock yet.
    fn fill(&mut self, wanted: usize, environment: &mut Environment) -> Result<Option<Step>> {
        environment.memory.note(&mut self.held, self.queue.bytes);
        while !self.has_ended && self.queue.rows < wanted && !environment.memory.is_tight(self.held) {
            if environment.is_spent() && self.queue.rows > 0 {
                return Ok(Some(Step::Batch(Batch::default())));
            }
            let missing = environment.wanted.saturating_sub(self.queue.rows as u64);
            match self.input.next_of_wanted(missing, environment)? {
                Step::Batch(batch) if batch.rows > 0 => self.queue.push(batch),
                Step::Done => self.has_ended = true,
                other => return Ok(Some(other)),
            }
            environment.memory.note(&mut self.held, self.queue.bytes);
        }
        Ok((self.queue.rows == 0).then_some(Step::Done))
    }

    /// Locks at most `wanted` of the first `count` rows.
    fn lock(&mut self, count: usize, wanted: usize) -> Result<()> {
        let keys = self.clauses.iter().map(|clause| Ok((*clause, self.queue.first_keys(*clause, count)?)));
        self.verdicts = LockBatch { keys: keys.collect::<Result<_>>()?, rows: count, wanted }.ask()?;
        let decided = self.verdicts.is_granted.len();
        let next = if self.verdicts.is_next_alone { 2 * decided } else { self.rows_max * GROWTH };
        self.rows_max = next.clamp(ROWS_AFTER_WAIT, ROWS_MAX);
        self.count_skipped(decided, self.verdicts.is_granted.iter().filter(|it| **it).count(), wanted);
        Ok(())
    }

    fn count_skipped(&mut self, decided: usize, granted: usize, wanted: usize) {
        self.skipped = if granted == wanted { 0 } else { self.skipped + decided - granted };
    }

    /// The next of the rows that have a verdict, without the skipped ones.
    fn put_out(&mut self) -> Result<Batch> {
        let Verdicts { is_granted, is_for_cursor, .. } = &mut self.verdicts;
        let count = match is_granted.iter().position(|it| *it) {
            Some(first) if *is_for_cursor => first + 1,
            _ => is_granted.len(),
        };
        let rows = self.queue.pop(count);
        let mask = Vec::from_iter(is_granted.drain(..rows.rows));
        let rows = if mask.contains(&false) { rows.filter(&mask) } else { rows };
        if *is_for_cursor && rows.rows > 0 && !return_row(&self.clauses, &rows)? {
            return Ok(Batch::default());
        }
        Ok(rows)
    }
}
