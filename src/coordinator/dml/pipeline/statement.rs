//! Runs a [`WritePlan`]: its data-modifying WITH queries, then its own change or query, then the events of all.

use super::{
    Pipeline,
    conflict::Upsert,
    finish,
    lookup::row_key,
    output::Origin,
    program::{StatementScope, evaluate_in, input_of, is_true, push_returned, record},
    row_locks::lock_first_rows,
    rows::{Row, Stage, at_positions, by_position, with_failing_row},
    triggers::begin_change,
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData},
        ids::TableId,
        sqlstate::SqlState,
        value::Value,
    },
    catalog::trigger::TriggerEvent,
    coordinator::{
        dml::insert::InsertInput,
        execution::{Execution, kept::Kept, subplans::run_early, with_rows::WithRows},
    },
    error::{Error, Result},
    sql::{
        execute::memory::Held,
        expr::{Context, is_too_much, project_at_once},
        plan::{
            JoinKind, Node,
            expressions::RoutineCalls,
            write::{Change, ChangeSource, MergeAction, PreludeStep, RowProgram, WritePlan},
        },
    },
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

/// What it takes to remember a row, besides its key.
const REMEMBERED_BYTES: usize = 64;

/// What the parts of a statement share.
struct Run {
    pipeline: Pipeline,
    scope: StatementScope,
    origin: Origin,
    /// The tables that its WITH queries have changed so far.
    changed: BTreeSet<TableId>,
    /// For the rows that they have returned.
    held: Held,
}

/// Gives the number of changed rows, or of those of the query, and the rows to return.
pub async fn run_write(execution: &mut Execution<'_>, plan: &WritePlan, context: &Arc<Context>) -> Result<(u64, Kept)> {
    // All parts read at this view, so none sees what another writes.
    let scope = StatementScope { context: context.clone(), view: execution.statement_view() };
    let _hold = execution.transaction().hold_snapshot();
    let mut pipeline = Pipeline::new(execution, context.clone());
    let (origin, held) =
        (pipeline.output.statement_origin(scope.view), execution.connection.core.shard.scratch().budget().hold(0));
    let mut run = Run { pipeline, scope, origin, changed: BTreeSet::new(), held };
    match run_parts(execution, &mut run, plan).await {
        Err(error) => Err(Box::pin(run.pipeline.output.fail_unless_stale(execution, error)).await),
        done => done,
    }
}

async fn run_parts(execution: &mut Execution<'_>, run: &mut Run, plan: &WritePlan) -> Result<(u64, Kept)> {
    for step in &plan.prelude {
        Box::pin(run_step(execution, run, step)).await?;
    }
    let mut input = open(execution, run, &plan.input, true).await?;
    let result = match &plan.change {
        Some(change) => run_change(execution, run, change, (&plan.input, &mut input), None).await?,
        None => {
            let (mut rows, mut kept) = (0, Kept::counted(execution.connection.core.shard.scratch().budget()));
            while let Some(batch) = input.next(execution).await? {
                rows += batch.rows as u64;
                kept.push(batch)?;
            }
            (rows, kept)
        }
    };
    finish(execution, &mut run.pipeline, true).await?;
    Ok(result)
}

/// Gives a subplan its value.
async fn run_step(execution: &mut Execution<'_>, run: &mut Run, step: &PreludeStep) -> Result<()> {
    let PreludeStep { number, subplan, change } = step;
    let value = if let Some(change) = change {
        let mut input = open(execution, run, &subplan.plan, false).await?;
        let mut rows = WithRows::new(execution.connection.core.shard.scratch(), &run.scope.context);
        run_change(execution, run, change, (&subplan.plan, &mut input), Some(&mut rows)).await?;
        run.pipeline.output.flush(execution).await?;
        run.pipeline.output.renumber(execution);
        run.pipeline.output.retries_duplicates = false;
        run.changed.insert(change.rules.table.id);
        let (records, held) = rows.finish(*number, &mut run.scope.context);
        run.held.change(run.held.bytes() + held.bytes());
        records
    } else {
        run_early(execution, *number, subplan, &mut run.scope.context, run.scope.view).await?
    };
    let place = Arc::make_mut(&mut run.scope.context).subplans.get_mut(*number);
    *place.ok_or_else(|| Error::internal("a subplan has no place for its value"))? = value;
    Ok(())
}

/// Sets up the rows of a change. Those of the main one are measured for EXPLAIN ANALYZE.
async fn open<'p>(execution: &mut Execution<'_>, run: &Run, plan: &'p Node, is_main: bool) -> Result<InsertInput<'p>> {
    let context = run.scope.context.clone();
    if let Node::Values { rows, types } = plan {
        return Ok(InsertInput::Values { rows, types, context });
    }
    let clock = execution.state.watch.as_ref().filter(|_| is_main).map(|watch| watch.clock.clone());
    let preemptible = execution.connection.preemptible();
    let query = preemptible.run(|| execution.query_at(plan, context, run.scope.view, clock)).await?;
    Ok(InsertInput::Query(Some(Box::new(query))))
}

/// The rows that a WITH query returns go to `with_rows`, and not into the result.
async fn run_change(
    execution: &mut Execution<'_>,
    run: &mut Run,
    change: &Change,
    (plan, input): (&Node, &mut InsertInput<'_>),
    mut with_rows: Option<&mut WithRows>,
) -> Result<(u64, Kept)> {
    let Run { pipeline, scope, .. } = run;
    let mut origin = run.origin;
    origin.follows_with_query = run.changed.contains(&change.rules.table.id);
    if !change.rules.triggers.is_empty() {
        for (event, assigned) in change.events() {
            Box::pin(begin_change(execution, pipeline, &change.rules, event, &assigned)).await?;
        }
    }
    pipeline.calls = change.row_calls;
    let stages = stages(execution, pipeline, change);
    let conflict = change.conflict.as_ref().filter(|_| !change.rules.is_view);
    let mut upsert = conflict.map(|conflict| Upsert::new(execution, pipeline, conflict, &stages[0], origin));
    pipeline.calls = RoutineCalls::None;
    let budget = execution.connection.core.shard.scratch().budget().clone();
    let mut reader = RowReader { change, seen: may_repeat_rows(plan).then(BTreeSet::new), held: budget.hold(0) };
    let (mut count, mut returned) = (0, Kept::counted(&budget));
    let mut ahead = lock_first_rows(execution, pipeline, (change, &stages[..]), input).await?;
    while let Some(batch) = next_input(execution, pipeline, change, (&mut ahead, input)).await? {
        for (action, rows) in reader.rows(&batch)? {
            let stage = &stages[action];
            let rows = match &mut upsert {
                Some(upsert) => upsert.apply(execution, pipeline, (stage, scope), rows).await?,
                None => {
                    let origin = (stage.event != TriggerEvent::Insert).then_some(origin);
                    stage.apply(execution, pipeline, rows, origin).await?
                }
            };
            count += rows.len() as u64;
            let live = &change.rules.live;
            let shown = |row: &Row, place: usize| match live.get(place) {
                Some(position) => row.values()[*position].clone(),
                // `xmax`, which is 0 for an inserted row.
                None if change.conflict.is_some() => Value::Oid(u32::from(!row.old.is_empty())),
                None => batch.columns[place].value(row.place),
            };
            if let Some((views, program)) = change.view_checks.as_ref().filter(|_| stage.event != TriggerEvent::Delete)
            {
                let results = Box::pin(evaluate_in(execution, program, input_of(program, &rows, shown), scope)).await?;
                check_views(execution, change, views, &results, &rows)?;
            }
            if let Some(program) = &change.returning {
                let input = input_of(program, &rows, shown);
                match &mut with_rows {
                    Some(with_rows) => Box::pin(push_with_rows(execution, program, input, scope, with_rows)).await?,
                    None => push_returned(execution, program, input, scope, &mut returned).await?,
                }
            }
        }
    }
    Ok((count, returned))
}

/// The next rows of a change. A routine that computes them finds the earlier rows written.
async fn next_input(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    change: &Change,
    (ahead, input): (&mut VecDeque<Batch>, &mut InsertInput<'_>),
) -> Result<Option<Batch>> {
    if !ahead.is_empty() {
        return Ok(ahead.pop_front());
    }
    if change.input_calls != RoutineCalls::None && !input.has_ended() {
        pipeline.output.flush(execution).await?;
    }
    input.next_rows(execution, change.input_calls == RoutineCalls::Volatile).await
}

/// Adds the values of a program to the rows of a WITH query. Long values are computed, and spilled, for few rows at a time.
async fn push_with_rows(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    input: Batch,
    scope: &StatementScope,
    with_rows: &mut WithRows,
) -> Result<()> {
    let (expressions, mut pending) = (&program.expressions, vec![input]);
    while let Some(input) = pending.pop().filter(|input| input.rows > 0) {
        let values = if program.query.is_some() {
            evaluate_in(execution, program, input, scope).await?
        } else {
            let values =
                execution.evaluate_for(expressions, || project_at_once(expressions, &input, &scope.context)).await;
            if input.rows > 1 && values.as_ref().is_err_and(is_too_much) {
                let half = input.rows / 2;
                pending.extend([input.slice(half, input.rows), input.slice(0, half)]);
                continue;
            }
            values?
        };
        let records = ColumnData::Values((0..values.rows).map(|row| record(&values, row)).collect());
        with_rows.push(&Batch::from_columns(vec![Column { data: records, nulls: None }])).await?;
    }
    Ok(())
}

/// One stage for each action.
fn stages(execution: &Execution<'_>, pipeline: &Pipeline, change: &Change) -> Vec<Stage> {
    let stage = |event, assigned: &[usize]| Stage::new(execution, pipeline, &change.rules, event, assigned);
    match &change.source {
        ChangeSource::Insert => vec![stage(TriggerEvent::Insert, &[]).loading(change.may_load)],
        ChangeSource::Update(assigned) => vec![stage(TriggerEvent::Update, assigned)],
        ChangeSource::Delete => vec![stage(TriggerEvent::Delete, &[])],
        ChangeSource::Merge(actions) => {
            let of_action = |action: &MergeAction| match action {
                MergeAction::Insert => stage(TriggerEvent::Insert, &[]),
                MergeAction::Update(assigned) => stage(TriggerEvent::Update, assigned),
                MergeAction::Delete => stage(TriggerEvent::Delete, &[]),
            };
            actions.iter().map(of_action).collect()
        }
    }
}

fn check_views(
    execution: &Execution<'_>,
    change: &Change,
    views: &[String],
    results: &Batch,
    rows: &[Row],
) -> Result<()> {
    for (number, row) in rows.iter().enumerate() {
        if let Some(place) = (0..views.len()).find(|place| !is_true(results, *place, number)) {
            let message = format!("new row violates check option for view \"{}\"", views[place]);
            let error = Error::new(SqlState::WITH_CHECK_OPTION_VIOLATION, message);
            return Err(with_failing_row(execution, error, &change.rules.table, row));
        }
    }
    Ok(())
}

/// Whether a plan may put out a row of its table more than once.
fn may_repeat_rows(mut plan: &Node) -> bool {
    loop {
        plan = match plan {
            Node::Scan(_) | Node::Values { .. } => return false,
            Node::Gather(gather) => &gather.input,
            Node::Filter { input, .. } | Node::Project { input, .. } | Node::Sort { input, .. } => input,
            Node::HashJoin { left, kind: JoinKind::Semi | JoinKind::Anti, .. }
            | Node::MergeJoin { left, kind: JoinKind::Semi | JoinKind::Anti, .. }
            | Node::LoopJoin { left, kind: JoinKind::Semi | JoinKind::Anti, .. } => left,
            _ => return true,
        };
    }
}

/// Turns the input of a change into rows.
struct RowReader<'p> {
    change: &'p Change,
    /// The keys of the old rows so far, where the input may repeat them.
    seen: Option<BTreeSet<Vec<u8>>>,
    held: Held,
}

impl RowReader<'_> {
    /// The rows of a batch, in runs of the same action. A volatile routine in RETURNING gets each row before the next is written.
    fn rows(&mut self, batch: &Batch) -> Result<Vec<(usize, Vec<Row>)>> {
        let mut runs: Vec<(usize, Vec<Row>)> = Vec::new();
        for place in 0..batch.rows {
            let Some((action, row)) = self.row(batch, place)? else { continue };
            match runs
                .last_mut()
                .filter(|(other, _)| *other == action && self.change.row_calls != RoutineCalls::Volatile)
            {
                Some((_, rows)) => rows.push(row),
                None => runs.push((action, vec![row])),
            }
        }
        Ok(runs)
    }

    /// A row with the number of its action; `None` if it came before.
    fn row(&mut self, batch: &Batch, place: usize) -> Result<Option<(usize, Row)>> {
        let rules = &self.change.rules;
        let (width, from) = (rules.live.len(), |start: usize| batch.columns[start..].iter().map(|it| it.value(place)));
        let whole = |start| by_position(&rules.table, &rules.live, from(start));
        let (action, assigned, new) = match &self.change.source {
            ChangeSource::Insert => return Ok(Some((0, Row { new: whole(0), place, ..Row::default() }))),
            ChangeSource::Delete => (0, None, Vec::new()),
            ChangeSource::Update(assigned) => (0, Some(assigned), from(batch.columns.len() - assigned.len()).collect()),
            ChangeSource::Merge(actions) => {
                let number = batch.columns[width + 1].value(place).as_integer().and_then(|it| usize::try_from(it).ok());
                let action = number.and_then(|number| Some((number, actions.get(number)?)));
                match action.ok_or_else(|| Error::internal("a row of MERGE without an action"))? {
                    (number, MergeAction::Insert) => {
                        return Ok(Some((number, Row { new: whole(width + 2), place, ..Row::default() })));
                    }
                    (number, MergeAction::Delete) => (number, None, Vec::new()),
                    (number, MergeAction::Update(assigned)) => {
                        (number, Some(assigned), at_positions(&whole(width + 2), assigned))
                    }
                }
            }
        };
        let key = if rules.is_view { Vec::new() } else { row_key(from(width).next())? };
        if let Some(seen) = self.seen.as_mut().filter(|_| !rules.is_view) {
            if !seen.insert(key.clone()) {
                return if matches!(self.change.source, ChangeSource::Merge(_)) {
                    Err(merged_twice())
                } else {
                    Ok(None)
                };
            }
            self.held.grow(key.len() + REMEMBERED_BYTES)?;
        }
        let mut row = Row { key, old: whole(0), place, ..Row::default() };
        if let Some(assigned) = assigned {
            row.new.clone_from(&row.old);
            assigned.iter().zip(new).for_each(|(position, value)| row.new[*position] = value);
        }
        Ok(Some((action, row)))
    }
}

fn merged_twice() -> Error {
    Error::new(SqlState::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}
