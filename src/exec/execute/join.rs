//! What both joins share: takes in the right side, then probes it with the left one.
//!
//! A right side that does not fit in memory is put aside in parts by the hash of its keys, and then so is the left side: rows
//! that may meet are in parts of the same number. Each pair of parts is joined like the inputs, and split again if need be.
//! Only a join by equal keys can do so, and a part whose rows all have the same key stays whole. What cannot be split and does
//! not fit is joined in several [passes](super::passes).

use super::{
    Step,
    demand::ALL_ROWS,
    joined::{Joiner, Pass, Stretch},
    operator::{Environment, Operator},
    parts::{Part, Parts},
    passes::Passes,
    spill::{Run, RunWriter, Usage},
};
use crate::{
    base::{
        batch::{Batch, Column, rows_within},
        limits::{BATCH_BYTES, BATCH_ROWS},
        types::DataType,
    },
    error::{Error, Result},
    sql::{
        expr::{Context, Expr, evaluate_borrowed},
        plan::JoinKind,
    },
};

/// How the candidates of a left row are found: what makes a kind of join.
pub(crate) trait Candidates {
    /// Takes rows of the right side, which go behind those that `joiner` has already.
    fn add(&mut self, joiner: &mut Joiner, batch: &Batch, context: &Context) -> Result<()>;

    /// The right side is complete.
    fn finish(&mut self, joiner: &mut Joiner);

    /// The first candidate of each row of a left batch.
    fn starts(&mut self, joiner: &Joiner, batch: &Batch, context: &Context) -> Result<Vec<u32>>;

    /// All candidates of that batch, if it has sorted the right rows.
    fn take_stretches(&mut self) -> Vec<Stretch> {
        Vec::new()
    }

    /// About how many bytes it holds beside the rows.
    fn bytes(&self) -> usize;

    /// Memory is short: does any work that was put off, if its result may be smaller than what was counted for it.
    fn settle(&mut self) {}
    /// The same without rows.
    fn renewed(&self) -> Self;

    /// Keys that rows of both sides must have in common to meet, and the types they are compared as, if there are any.
    fn keys(&self, side: Side) -> Option<(&[Expr], &[DataType])>;
}

/// Where rows of a join come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Left,
    Right,
}

/// A join that builds on its right side.
pub(crate) struct Join<C> {
    left: Box<Operator>,
    right: Box<Operator>,
    joiner: Joiner,
    candidates: C,
    phase: Phase,
    /// Parts that are read instead of the inputs.
    reading: Option<Pair>,
    /// Parts still to be joined.
    waiting: Vec<Pair>,
    /// Set while the inputs or the parts at hand take several passes.
    passes: Option<Passes>,
    held: usize,
    usage: Usage,
}

/// Parts of both sides whose rows may meet.
struct Pair {
    left: Part,
    right: Part,
    /// Whether the right part is smaller than what it was split from.
    separable: bool,
}

enum Phase {
    /// The right side is taken in.
    Building,
    /// What was taken in is put aside; so many rows are.
    Moving {
        parts: Parts,
        moved: usize,
    },
    /// So is the rest of the right side.
    SplittingRight(Parts),
    /// And the left side.
    SplittingLeft {
        parts: Parts,
        right: Vec<Part>,
    },
    /// The right rows that do not fit are spilled as they come. That input ends before the left one is read: a producer that
    /// serves several cores must not wait for this one.
    Overflowing(RunWriter),
    Probing,
    /// The left rows have ended; right rows without a match are put out.
    Sweeping,
}

impl<C: Candidates> Join<C> {
    /// Of two inputs with the types of their columns, and a condition on the pairs that the candidates make.
    pub(super) fn of(
        left: (Box<Operator>, Vec<DataType>),
        right: (Box<Operator>, Vec<DataType>),
        kind: JoinKind,
        condition: Option<Expr>,
        candidates: C,
    ) -> Join<C> {
        Join {
            joiner: Joiner::new(kind, condition, left.1, right.1),
            left: left.0,
            right: right.0,
            candidates,
            phase: Phase::Building,
            reading: None,
            waiting: Vec::new(),
            passes: None,
            held: 0,
            usage: Usage { parts: 1, ..Usage::default() },
        }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if environment.spill.has_work() {
                return Ok(Step::Spill);
            }
            let step = match &self.phase {
                Phase::Building => self.build(environment)?,
                Phase::Moving { .. } => self.move_rows(environment)?,
                Phase::SplittingRight(_) => self.split(Side::Right, environment)?,
                Phase::SplittingLeft { .. } => self.split(Side::Left, environment)?,
                Phase::Overflowing(_) => self.overflow(environment)?,
                Phase::Probing if self.joiner.is_fruitless() => Some(Step::Done),
                Phase::Probing => self.probe(environment)?,
                Phase::Sweeping => {
                    Some(self.joiner.sweep(environment.memory.batch_bytes()).map_or(Step::Done, Step::Batch))
                }
            };
            match step {
                None => {}
                Some(Step::Done) if self.begin_next_pass() || self.begin_next_pair(environment)? => {}
                Some(step) => return Ok(step),
            }
        }
    }

    /// More rows of a side: of the input, or of the part at hand.
    fn next_rows(&mut self, side: Side, environment: &mut Environment) -> Result<Step> {
        if let Some(passes) = &mut self.passes {
            return match side {
                Side::Left => passes.next_left(&mut self.left, &mut self.usage.disk_bytes, environment),
                Side::Right => passes.next_right(environment),
            };
        }
        match (&mut self.reading, side) {
            (None, Side::Left) => self.left.next(environment),
            (None, Side::Right) => self.right.next_of_wanted(ALL_ROWS, environment),
            (Some(pair), Side::Left) => pair.left.next(environment),
            (Some(pair), Side::Right) => pair.right.next(environment),
        }
    }

    fn build(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        match self.next_rows(Side::Right, environment)? {
            Step::Batch(batch) => {
                if batch.rows > 0 {
                    self.candidates.add(&mut self.joiner, &batch, &environment.context)?;
                    self.count_memory(environment)?;
                }
                Ok(environment.is_spent().then(|| Step::Batch(Batch::default())))
            }
            Step::Done => {
                self.begin_probing(environment);
                Ok(None)
            }
            step => Ok(Some(step)),
        }
    }

    fn bytes(&self) -> usize {
        let matched = self.joiner.pass.as_ref().map_or(0, |pass| pass.matched.len() / 8);
        self.joiner.bytes() + self.candidates.bytes() + matched
    }

    /// No more right rows are taken in before the left ones are read.
    fn begin_probing(&mut self, environment: &mut Environment) {
        self.candidates.finish(&mut self.joiner);
        self.joiner.finish_right();
        if let Some(passes) = &self.passes {
            self.joiner.pass.get_or_insert_default().is_last = passes.is_last();
        }
        let held = self.bytes();
        self.usage.note_memory(held);
        environment.memory.note(&mut self.held, held);
        self.phase = Phase::Probing;
    }

    /// Counts what is held of the right side; begins to put it aside if that is too much.
    fn count_memory(&mut self, environment: &mut Environment) -> Result<()> {
        if environment.memory.is_tight(self.bytes()) {
            self.candidates.settle();
        }
        let held = self.bytes();
        self.usage.note_memory(held);
        if !environment.memory.is_tight(held) {
            return environment.memory.change(&mut self.held, held);
        }
        environment.memory.note(&mut self.held, held);
        let level = match &self.reading {
            _ if self.passes.is_some() || self.candidates.keys(Side::Right).is_none() => None,
            None => Some(0),
            Some(pair) => pair.separable.then_some(pair.right.level),
        };
        if let Some(parts) = level.and_then(Parts::of) {
            // NULLs meet nothing, so they may be anywhere.
            self.phase = Phase::Moving { parts: parts.spreading_nulls(), moved: 0 };
            self.candidates = self.candidates.renewed();
        } else if self.passes.is_some() {
            self.begin_probing(environment);
        } else if let Some(Pair { left, right, .. }) = &mut self.reading {
            let (left, right) = (std::mem::take(&mut left.run), std::mem::take(&mut right.run));
            self.passes = Some(Passes::new(right, Some(left)));
            self.begin_probing(environment);
        } else {
            self.phase = Phase::Overflowing(RunWriter::default());
        }
        Ok(())
    }

    fn overflow(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let Phase::Overflowing(writer) = &mut self.phase else { return Ok(None) };
        match self.right.next_of_wanted(ALL_ROWS, environment)? {
            Step::Batch(batch) => {
                writer.push(&batch, &mut environment.spill, &mut environment.memory);
                Ok(environment.is_spent().then(|| Step::Batch(Batch::default())))
            }
            Step::Done => {
                let rest: Run = std::mem::take(writer).finish(&mut environment.spill, &mut environment.memory);
                self.usage.disk_bytes += rest.bytes;
                self.passes = (rest.rows > 0).then(|| Passes::new(rest, None));
                self.begin_probing(environment);
                Ok(None)
            }
            step => Ok(Some(step)),
        }
    }

    /// Takes up the next right rows for the same left ones; false if there are none.
    fn begin_next_pass(&mut self) -> bool {
        let Some(pass) = self.joiner.pass.take().filter(|pass| !pass.is_last) else { return false };
        (self.joiner, self.candidates) = (self.joiner.renewed(), self.candidates.renewed());
        self.joiner.pass = Some(Pass { rows: 0, ..pass });
        self.usage.parts += 1;
        self.phase = Phase::Building;
        true
    }

    /// Puts some of the rows aside that were taken in.
    fn move_rows(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let Phase::Moving { parts, moved } = &mut self.phase else { return Ok(None) };
        let right = &self.joiner.right;
        let next = *moved..right.rows.min(*moved + BATCH_ROWS);
        let batch = right.slice(*moved, rows_within(&right.columns, next, BATCH_BYTES));
        *moved += batch.rows;
        if batch.rows > 0 {
            put_aside(parts, &self.candidates, Side::Right, &batch, environment)?;
        } else if let Phase::Moving { parts, .. } = std::mem::replace(&mut self.phase, Phase::Probing) {
            self.joiner = self.joiner.renewed();
            environment.memory.change(&mut self.held, parts.bytes())?;
            self.phase = Phase::SplittingRight(parts);
        }
        Ok(environment.is_spent().then(|| Step::Batch(Batch::default())))
    }

    /// Puts more rows of a side aside.
    fn split(&mut self, side: Side, environment: &mut Environment) -> Result<Option<Step>> {
        match self.next_rows(side, environment)? {
            Step::Batch(batch) => {
                if let Phase::SplittingRight(parts) | Phase::SplittingLeft { parts, .. } = &mut self.phase {
                    put_aside(parts, &self.candidates, side, &batch, environment)?;
                    environment.memory.change(&mut self.held, parts.bytes())?;
                }
                let breathes = environment.is_spent() && !environment.spill.has_work();
                Ok(breathes.then(|| Step::Batch(Batch::default())))
            }
            Step::Done => {
                self.finish_split(environment)?;
                // After the left side, the parts just made take the place of what they were made from.
                Ok((side == Side::Left).then_some(Step::Done))
            }
            step => Ok(Some(step)),
        }
    }

    /// A side is put aside.
    fn finish_split(&mut self, environment: &mut Environment) -> Result<()> {
        let (spill, memory) = (&mut environment.spill, &mut environment.memory);
        match std::mem::replace(&mut self.phase, Phase::Probing) {
            Phase::SplittingRight(parts) => {
                let level = parts.level() - 1;
                let right = parts.finish(spill, memory);
                self.usage.disk_bytes += right.iter().map(|part| part.run.bytes).sum::<u64>();
                // Left rows that meet nothing are wanted by some kinds of joins only.
                let all = self.joiner.keeps_left();
                let wanted = right.iter().map(|part| all || part.run.rows > 0).collect();
                let parts =
                    Parts::of(level).ok_or_else(|| Error::internal("the sides of a join are split unequally"))?;
                let parts = parts.spreading_nulls().only(wanted);
                self.phase = Phase::SplittingLeft { parts, right };
            }
            Phase::SplittingLeft { parts, right } => {
                let left = parts.finish(spill, memory);
                self.usage.disk_bytes += left.iter().map(|part| part.run.bytes).sum::<u64>();
                let rows: u64 = right.iter().map(|part| part.run.rows).sum();
                let pairs = left.into_iter().zip(right).filter(|(left, right)| left.run.rows + right.run.rows > 0);
                self.waiting.extend(pairs.map(|(left, right)| {
                    let separable = right.run.rows < rows;
                    Pair { left, right, separable }
                }));
            }
            _ => {}
        }
        environment.memory.change(&mut self.held, 0)
    }

    /// Takes up the next parts; false if there are none.
    fn begin_next_pair(&mut self, environment: &mut Environment) -> Result<bool> {
        (self.joiner, self.candidates) = (self.joiner.renewed(), self.candidates.renewed());
        environment.memory.change(&mut self.held, 0)?;
        (self.reading, self.passes) = (self.waiting.pop(), None);
        if self.reading.is_some() {
            self.usage.parts += 1;
            self.phase = Phase::Building;
        }
        Ok(self.reading.is_some())
    }

    fn probe(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let context = environment.context.clone();
        if self.joiner.is_probing() {
            let batch = self.joiner.advance(&context, environment.memory.batch_bytes())?;
            // Pairs that fail the condition are work too: the driver may breathe between chunks of them.
            let has_rows = batch.rows > 0;
            return Ok((has_rows || environment.is_spent()).then_some(Step::Batch(batch)));
        }
        Ok(match self.next_rows(Side::Left, environment)? {
            Step::Batch(batch) if batch.rows == 0 => Some(Step::Batch(Batch::default())),
            Step::Batch(batch) => {
                let starts = self.candidates.starts(&self.joiner, &batch, &context)?;
                self.joiner.probe(batch, starts);
                self.joiner.follow(self.candidates.take_stretches());
                None
            }
            Step::Done => {
                self.phase = Phase::Sweeping;
                None
            }
            step => Some(step),
        })
    }
}

/// Puts rows of a side aside by their keys.
fn put_aside<C: Candidates>(
    parts: &mut Parts,
    candidates: &C,
    side: Side,
    batch: &Batch,
    environment: &mut Environment,
) -> Result<()> {
    let Some((expressions, types)) = candidates.keys(side).filter(|_| batch.rows > 0) else { return Ok(()) };
    let context = environment.context.clone();
    let keys = expressions.iter().map(|expression| evaluate_borrowed(expression, batch, &context));
    let keys = keys.collect::<Result<Vec<_>>>()?;
    let keys: Vec<&Column> = keys.iter().map(AsRef::as_ref).collect();
    let rows = (batch, 0..batch.rows as u32);
    parts.push(rows, (&keys, types), &mut environment.spill, &mut environment.memory);
    Ok(())
}
