//! Runs one iteration of a recursive query as a row program. Along a chain of keys an iteration has one row, and setting up
//! operators and fragments for it would take far longer than reading it.

use super::{
    Mode, Reads, Run,
    steps::{self, Rows},
};
use crate::{
    base::{batch::Batch, limits::SHORT_BATCH_BYTES, value::Value},
    coordinator::execution::inner_plan::Parent,
    kv::reads,
    shard::Shard,
    sql::{
        plan::Node,
        program::read::{self, Term},
    },
};

/// The most rows of a work table that a program takes.
const ROWS_MAX: usize = 32;

/// The program of a recursive term, if it has one and the query may use it.
pub fn compile(plan: &Node, slot: usize, parent: &Parent, shard: &Shard) -> Option<Term> {
    let session = &parent.context.session;
    let may_run = || {
        parent.clock.is_none()
            && parent.followers.is_none()
            && session.settings.get("distdb.row_programs").is_none_or(|value| value != "off")
            && reads::is_available(shard.kv())
    };
    read::term(plan, slot, &session.catalog).filter(|_| may_run())
}

/// The rows of a work table, if they are few.
pub fn few_rows(term: &Term, records: &Value) -> Option<Batch> {
    let Value::Array(records) = records else { return None };
    if records.values.len() > ROWS_MAX {
        return None;
    }
    let mut batch = Batch::new(term.types.iter().copied());
    for record in &records.values {
        let Value::Record(fields) = record else { return None };
        batch.push_row(fields.iter().cloned());
    }
    (batch.bytes() <= SHORT_BATCH_BYTES).then_some(batch)
}

/// The rows that an iteration makes of these. After `None` the operators have to run it, which also report any error.
pub async fn iterate(term: &Term, rows: Batch, parent: &Parent, shard: &Shard) -> Option<Batch> {
    let context = &*parent.context;
    let mut run = Run {
        shard,
        catalog: &context.session.catalog,
        parameters: &context.parameters,
        context: Some(context),
        view: parent.view,
        mode: Mode::Leaders,
        reads: Reads::default(),
    };
    let rows = steps::apply(&mut run, &term.steps, Rows::of(rows)).await.ok()?;
    if let Some(recorder) = parent.recorder.as_ref().filter(|recorder| recorder.is_recording())
        && !run.reads.remember(Some(&parent.fragment_context), |tablet, read| recorder.add(tablet, read))
    {
        recorder.give_up();
    }
    Some(rows.batch)
}
