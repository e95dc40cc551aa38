//! Runs a [`WritePlan`]: its own change or query, which reads from its data-modifying WITH queries, then the rest of those, then the
//! events of all.

use super::{
    chunks::change_in_chunks,
    finish,
    part::{Part, PartPlan, Returned},
    run::Run,
};
use crate::{
    base::boxed::boxed,
    coordinator::dml::recheck::is_wanted,
    coordinator::execution::{
        Execution,
        query::{kept::Kept, with_rows::WithQueries},
    },
    error::Result,
    sql::{expr::Context, plan::write::WritePlan},
};
use std::{rc::Rc, sync::Arc};

/// Gives the number of changed rows, or of those of the query, and the rows to return.
pub async fn run_write(execution: &mut Execution<'_>, plan: &WritePlan, context: &Arc<Context>) -> Result<(u64, Kept)> {
    // All parts read at this view, so none sees what another writes.
    let view = execution.statement_view();
    let _hold = execution.transaction().hold_snapshot();
    let run = Rc::new(Run::new(execution, plan, context, view));
    if run.has_prelude() {
        let queries: Rc<dyn WithQueries> = run.clone();
        execution.state.with_queries = Some(Rc::downgrade(&queries));
    }
    let done = run_parts(execution, &run, plan).await;
    execution.state.with_queries = None;
    let Err(error) = done else { return done };
    let mut pipeline = run.pipeline()?;
    let error = boxed(pipeline.output.fail_unless_stale(execution, error)).await;
    Err(error)
}

async fn run_parts(execution: &mut Execution<'_>, run: &Run, plan: &WritePlan) -> Result<(u64, Kept)> {
    let returns_rows = plan.change.as_ref().is_none_or(|change| change.returning.is_some());
    let (mut count, mut kept) = (0, Kept::for_change(execution.connection, returns_rows));
    if let Some(change) = &plan.change {
        let recheck = plan.recheck.as_deref().filter(|_| is_wanted(execution, &change.rules.table));
        let plan = PartPlan { place: None, change, input: &plan.input, needs: &plan.needs };
        let mut part = Part::open(execution, run, plan).await?;
        match recheck {
            Some(recheck) => boxed(change_in_chunks(execution, (run, plan, recheck), &mut part, &mut kept)).await?,
            None => part.lock_ahead(execution, run, change).await?,
        }
        while part.step(execution, (run, plan), false, &mut Returned::Result(&mut kept)).await? {}
        count = part.count;
    } else {
        run.provide(execution, &plan.needs.input).await?;
        let mut input = run.open(execution, &plan.input, true).await?;
        while let Some(batch) = input.next(execution).await? {
            count += batch.rows as u64;
            kept.push(batch).await?;
        }
    }
    // As in PostgreSQL, the last WITH query ends first.
    for place in (0..plan.prelude.len()).rev().filter(|place| plan.prelude[*place].change.is_some()) {
        boxed(run.complete(execution, place)).await?;
    }
    let mut pipeline = run.pipeline()?;
    finish(execution, &mut pipeline, true).await?;
    Ok((count, kept))
}
