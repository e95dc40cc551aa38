//! A recursive WITH query. Rows are put out as they are made, so a LIMIT above ends the recursion.
//!
//! The recursive term reads the rows of the previous iteration from memory. If those do not fit, they are spilled and the term runs
//! once for each memoryful, which gives the same rows as long as it treats each row by itself. A term that does not, because it has
//! a window, a LIMIT, DISTINCT or a set operation over them, needs two iterations in memory.

use super::{
    Step,
    inner::Inner,
    operator::{Environment, Operator},
    seen_rows::SeenRows,
    spill::{Run, RunWriter, Usage},
};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        fiber,
        value::Value,
    },
    error::Result,
    sql::{
        expr::Expr,
        plan::{
            Generator, JoinKind, Node,
            coordinated::{Nesting, Operation},
        },
    },
};

/// The rows that one run reads, those that it makes and the operators of the term share what an operator may hold.
const WORK_TABLE_SHARE: usize = 4;

pub(crate) struct RecursiveUnion {
    /// `None` once it has ended.
    initial: Option<Box<Operator>>,
    inner: Inner,
    /// Whether the term may run on a part of an iteration's rows.
    is_row_wise: bool,
    /// The rows so far, if duplicates are dropped.
    seen: Option<SeenRows>,
    /// The first rows of this iteration, which the next one reads, and the others.
    produced: Records,
    overflow: Option<RunWriter>,
    /// Rows of the previous iteration that the term has not run on.
    unread: Run,
    /// Those of them that the next run will get.
    loaded: Records,
    /// Of the records that the current run reads.
    working_bytes: usize,
    /// The initial plan or the latest run has not ended.
    is_running: bool,
    held: usize,
    usage: Usage,
}

#[derive(Default)]
struct Records {
    values: Vec<Value>,
    bytes: usize,
}

impl Records {
    fn add(&mut self, batch: &Batch) {
        for row in 0..batch.rows {
            let record = Value::Record(batch.row(row).into());
            let bytes = value_bytes(&record);
            fiber::charge(bytes);
            self.bytes += bytes;
            self.values.push(record);
        }
    }

    fn is_full(&self, environment: &Environment) -> bool {
        environment.memory.is_tight(WORK_TABLE_SHARE * self.bytes)
    }
}

impl RecursiveUnion {
    /// `term` is the plan of `inner`, with the slot of its work table.
    pub fn new(
        initial: Box<Operator>,
        inner: Inner,
        (term, slot): (&Node, usize),
        is_distinct: bool,
    ) -> RecursiveUnion {
        RecursiveUnion {
            initial: Some(initial),
            is_row_wise: is_row_wise(term, slot) == Some(true),
            seen: is_distinct.then(|| SeenRows::new(inner.types.clone())),
            inner,
            produced: Records::default(),
            overflow: None,
            unread: Run::default(),
            loaded: Records::default(),
            working_bytes: 0,
            is_running: true,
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
            if let Some(seen) = &mut self.seen {
                let is_iteration_over = !self.is_running && self.unread.is_read() && self.loaded.values.is_empty();
                let is_full = seen.is_full(environment);
                if seen.has_candidates() && (is_full || is_iteration_over || seen.is_checking()) {
                    return match seen.check(environment)? {
                        Step::Batch(batch) => self.keep(batch, environment),
                        step => Ok(step),
                    };
                }
                if is_full {
                    self.usage.disk_bytes += seen.spill(environment);
                    self.count_memory(environment)?;
                    continue;
                }
            }
            if !self.is_running {
                match self.start_run(environment)? {
                    Some(step) => return Ok(step),
                    None => continue,
                }
            }
            let step = match &mut self.initial {
                Some(initial) => initial.next(environment)?,
                None => self.inner.next(environment)?,
            };
            match step {
                Step::Batch(batch) if batch.rows > 0 => {
                    let new = self.seen.as_mut().map(|seen| seen.add(&batch));
                    return self.keep(new.unwrap_or(batch), environment);
                }
                Step::Done => (self.initial, self.is_running, self.working_bytes) = (None, false, 0),
                other => return Ok(other),
            }
        }
    }

    /// Starts the term on more rows of the previous iteration, or on the first of this one. Gives a step that comes before that.
    fn start_run(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        while !self.unread.is_read() && !self.loaded.is_full(environment) {
            match Step::from(environment.spill.read(&mut self.unread)?) {
                Step::Batch(batch) => self.loaded.add(&batch),
                step => return Ok(Some(step)),
            }
        }
        let mut records = std::mem::take(&mut self.loaded);
        if records.values.is_empty() {
            records = std::mem::take(&mut self.produced);
            if let Some(overflow) = self.overflow.take() {
                self.unread = overflow.finish(&mut environment.spill, &mut environment.memory);
                self.usage.disk_bytes += self.unread.bytes;
            }
        } else {
            self.usage.parts += 1;
        }
        if records.values.is_empty() {
            self.seen.take().into_iter().for_each(|seen| seen.discard(environment));
            environment.memory.change(&mut self.held, 0)?;
            return Ok((!environment.spill.has_work()).then_some(Step::Done));
        }
        (self.working_bytes, self.is_running) = (records.bytes, true);
        self.inner.start(vec![Value::array(records.values)], environment);
        Ok(None)
    }

    /// Keeps new rows for the next iteration, and gives them.
    fn keep(&mut self, batch: Batch, environment: &mut Environment) -> Result<Step> {
        if self.overflow.is_some() || self.is_row_wise && self.produced.is_full(environment) {
            self.overflow.get_or_insert_default().push_blocks(&batch, &mut environment.spill, &mut environment.memory);
        } else {
            self.produced.add(&batch);
        }
        self.count_memory(environment).map(|()| Step::Batch(batch))
    }

    fn count_memory(&mut self, environment: &mut Environment) -> Result<()> {
        let (seen, overflow) = (self.seen.as_ref().map(SeenRows::bytes), self.overflow.as_ref().map(RunWriter::bytes));
        let held = self.produced.bytes + self.working_bytes + seen.unwrap_or(0) + overflow.unwrap_or(0);
        self.usage.note_memory(held);
        environment.memory.change(&mut self.held, held)
    }
}

/// Whether the rows of a plan over a work table are those of the same plan over each part of it; `None` if it does not read it.
fn is_row_wise(node: &Node, slot: usize) -> Option<bool> {
    if let Node::Generate { generator: Generator::WorkTable(Expr::Subplan { number, .. }), .. } = node {
        return (*number == slot).then_some(true);
    }
    fiber::charge(50);
    let below = |(place, input): (usize, &Node)| Some((place, fiber::recurse(|| is_row_wise(input, slot))?));
    let reading: Vec<(usize, bool)> = node.inputs().into_iter().enumerate().filter_map(below).collect();
    let [(place, true)] = reading[..] else { return reading.first().map(|_| false) };
    let of_join = |kind: JoinKind, is_left: bool| match kind {
        JoinKind::Inner => true,
        JoinKind::Left | JoinKind::Semi | JoinKind::Anti => is_left,
        JoinKind::Right => !is_left,
        JoinKind::Full => false,
    };
    Some(match node {
        Node::Filter { .. } | Node::Project { .. } | Node::Gather(_) | Node::Exchange(_) => true,
        Node::HashJoin { kind, .. } | Node::LoopJoin { kind, .. } => of_join(*kind, place == 0),
        Node::Sequential { operation, .. } => matches!(**operation, Operation::SetFunctions(_)),
        Node::Nested { nesting, .. } => match &**nesting {
            Nesting::Lateral(_) | Nesting::Lookup(_) => place == 0,
            Nesting::RuntimeFilter(filter) => of_join(filter.kind, filter.is_outer_left == (place == 0)),
            Nesting::Recursive { .. } => false,
        },
        _ => false,
    })
}
