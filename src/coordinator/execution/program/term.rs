//! Runs small iterations of a recursive query as a row program. Setting up operators and fragments for each would take far longer
//! than reading its rows, and so would a return to the query's operators after each. So one call runs several, each on the rows of
//! the one before.

use super::{
    Flow, Mode, Read, Reads, Run, Stop, keys,
    neighbours::Neighbours,
    steps::{self, Rows},
};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        boxed::boxed,
        limits::{BATCH_ROWS, SHORT_BATCH_BYTES},
        value::Value,
    },
    coordinator::execution::query::inner_plan::Parent,
    kv::reads,
    shard::Shard,
    sql::{
        plan::{JoinKind, Node},
        program::read::{self, Access, Arguments, Join, OneRow, Step, Term},
        settings::ROW_PROGRAM_SWITCHES,
    },
};

/// The most rows of a work table that a program takes.
const ROWS_MAX: usize = 32;
/// The same if it asks an index for one key after the other, on a single node and in a cluster.
const INDEX_ROWS_MAX: usize = 8;
const CLUSTER_INDEX_ROWS_MAX: usize = 2;
/// Iterations between two looks at the clock.
const ITERATIONS_BETWEEN_YIELDS: usize = 8;

/// A recursive term as one query runs it.
pub struct Program {
    term: Term,
    /// By step. Only joins use theirs.
    neighbours: Vec<Neighbours>,
}

/// The rows of consecutive iterations.
pub struct Iterations {
    pub rows: Batch,
    /// The term has run on so many of them already. The others are the next work table.
    pub expanded: usize,
}

/// The program of a recursive term, if it has one and the query may use it.
pub fn compile(plan: &Node, slot: usize, parent: &Parent, shard: &Shard) -> Option<Program> {
    let session = &parent.context.session;
    let may_run = || {
        parent.clock.is_none()
            && parent.followers.is_none()
            && ROW_PROGRAM_SWITCHES.iter().all(|name| session.settings.get(*name).is_none_or(|value| value != "off"))
            && reads::is_available(shard.kv())
    };
    let term = read::term(plan, slot, &session.catalog).filter(|_| may_run())?;
    Some(Program { neighbours: term.steps.iter().map(|_| Neighbours::new(shard.scratch().budget())).collect(), term })
}

fn rows_max(term: &Term, shard: &Shard) -> usize {
    match term.reads_index {
        false => ROWS_MAX,
        true if shard.router().leaders_can_change() => CLUSTER_INDEX_ROWS_MAX,
        true => INDEX_ROWS_MAX,
    }
}

/// The rows of a work table, if they are few.
pub fn few_rows(Program { term, .. }: &Program, records: &Value, shard: &Shard) -> Option<Batch> {
    let Value::Array(records) = records else { return None };
    if records.values.len() > rows_max(term, shard) {
        return None;
    }
    let mut batch = Batch::new(term.types.iter().copied());
    for record in &records.values {
        let Value::Record(fields) = record else { return None };
        batch.push_row(fields.iter().cloned());
    }
    (batch.bytes() <= SHORT_BATCH_BYTES).then_some(batch)
}

/// Runs up to `count` iterations from a work table. It stops before one that is large or fails. If that is the first, the operators
/// have to run it, which also report any error.
pub async fn iterate(
    program: &mut Program,
    (rows, count): (Batch, usize),
    parent: &Parent,
    shard: &Shard,
) -> Option<Iterations> {
    let (context, term, neighbours) = (&*parent.context, &program.term, &mut program.neighbours[..]);
    let run = Run {
        shard,
        catalog: &context.session.catalog,
        parameters: &context.parameters,
        context: Some(context),
        view: parent.view,
        mode: Mode::Leaders,
        reads: Reads::default(),
        pages: None,
    };
    let (given, rows_max) = (rows.rows, rows_max(term, shard));
    let mut walk = Walk { run, term, neighbours, rows, expanded: 0, bytes: 0, row: Vec::new(), partner: Vec::new() };
    for number in 1..=count {
        let is_small = (1..=rows_max).contains(&(walk.rows.rows - walk.expanded));
        let has_room = walk.bytes <= SHORT_BATCH_BYTES && walk.rows.rows <= BATCH_ROWS / 2;
        if !is_small || !has_room || walk.advance().await.is_err() {
            break;
        }
        if number.is_multiple_of(ITERATIONS_BETWEEN_YIELDS) {
            shard.env().yield_if_needed().await;
        }
    }
    let expanded = walk.expanded.checked_sub(given)?;
    if let Some(recorder) = parent.recorder.as_ref().filter(|recorder| recorder.is_recording())
        && !walk.run.reads.remember(Some(&parent.fragment_context), |tablet, read| recorder.add(tablet, read))
    {
        recorder.give_up();
    }
    Some(Iterations { rows: walk.rows.slice(given, walk.rows.rows - given), expanded })
}

/// The iterations of one call.
struct Walk<'a> {
    run: Run<'a>,
    term: &'a Term,
    neighbours: &'a mut [Neighbours],
    /// The first work table and all rows since. Those from `expanded` on are the next work table.
    rows: Batch,
    expanded: usize,
    /// Of the rows that were added.
    bytes: usize,
    /// The only row of an iteration on its way through the steps, and the one that a join has read for it.
    row: Vec<Value>,
    partner: Vec<Value>,
}

impl<'a> Walk<'a> {
    /// Runs one iteration. If it fails, no row is added.
    async fn advance(&mut self) -> Flow<()> {
        let (term, end) = (self.term, self.rows.rows);
        let is_done = match term.one_row.filter(|_| end - self.expanded == 1) {
            Some(one_row) => match self.advance_row(one_row).await {
                Err(Stop::Declined) => false,
                done => done.map(|()| true)?,
            },
            None => false,
        };
        if !is_done {
            let work_table = Rows::of(self.rows.slice(self.expanded, end - self.expanded));
            let made = boxed(steps::apply(&mut self.run, &term.steps, work_table)).await?.batch;
            // A batch without rows may have any columns.
            if made.rows > 0 {
                self.bytes += made.bytes();
                self.rows.append(&made);
            }
        }
        self.expanded = end;
        Ok(())
    }

    async fn advance_row(&mut self, one_row: OneRow) -> Flow<()> {
        let (term, place, context) = (self.term, self.expanded, self.run.context.ok_or(Stop::Declined)?);
        self.row.clear();
        self.row.extend(self.rows.columns.iter().map(|column| column.value(place)));
        for (number, step) in term.steps.iter().enumerate() {
            let is_kept = match step {
                Step::Join(join) => self.join_row((number, join), one_row).await?,
                step => one_row.apply(step, &mut self.row, context).ok_or(Stop::Declined)?,
            };
            if !is_kept {
                return Ok(());
            }
        }
        self.bytes += self.row.iter().map(value_bytes).sum::<usize>();
        self.rows.push_row(self.row.drain(..));
        Ok(())
    }

    /// Joins the row by primary key, and tells whether it is kept.
    async fn join_row(&mut self, (step, join): (usize, &'a Join), one_row: OneRow) -> Flow<bool> {
        let Walk { run, neighbours, row, partner, .. } = self;
        let (Access::Key(read), Some(lookup), Some(context)) = (&join.right.access, &join.lookup, run.context) else {
            return Err(Stop::Declined);
        };
        let (source, mut is_found) = (&join.right.source, false);
        let joined = one_row.value(lookup, (row, &[]), context).ok_or(Stop::Declined)?;
        let arguments = Arguments { joined: &joined, ..Arguments::of(run.parameters) };
        if let Some((tablet, key)) = read.locate(arguments, run.keyspace(source)?) {
            let mut decode = |stored: &[u8]| source.decode(stored, partner).map(|()| is_found = true);
            let is_own = match neighbours[step].row(run, source, (tablet, &key)).await {
                Some(stored) => decode(stored).map(|()| false)?,
                None => keys::get(run, &source.table, (tablet, &key), decode).await?,
            };
            run.reads.0.push((source, tablet, Read::Row { key, is_own }));
        }
        let is_matched = is_found && one_row.is_partner(join, row, partner, context).ok_or(Stop::Declined)?;
        match join.kind {
            JoinKind::Anti => return Ok(!is_matched),
            JoinKind::Left if !is_matched => row.resize(row.len() + join.right_types.len(), Value::Null),
            _ if !is_matched => return Ok(false),
            JoinKind::Semi => {}
            _ => row.append(partner),
        }
        Ok(true)
    }
}
