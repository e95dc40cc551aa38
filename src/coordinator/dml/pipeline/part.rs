//! One change of a statement: the main one, or a data-modifying WITH query. It goes a step at a time, so that the rows of other
//! changes can come between its own.

use super::{
    Pipeline,
    changed::{key_map, load_keys},
    conflict::Upsert,
    lookup::row_key,
    output::Origin,
    policies::Policies,
    program::{StatementScope, evaluate_in, input_of, is_true, push_returned, record},
    repeats::may_repeat_rows,
    row_locks::{lock_first_rows, old_keys},
    rows::{Row, Stage, at_positions, by_position, with_failing_row},
    run::Run,
    triggers::{begin_change, queue_statement_triggers},
};
use crate::{
    base::{batch::Batch, boxed::boxed, sqlstate::SqlState, value::Value},
    catalog::trigger::TriggerEvent,
    coordinator::{
        dml::insert::InsertInput,
        execution::{
            Execution,
            query::kept::{Kept, Projection},
            write::hold_table,
        },
    },
    error::{Error, Result},
    fragment::scratch::{KeyMap, RowStore},
    sql::plan::{
        Node,
        expressions::RoutineCalls,
        write::{ACTION, Change, ChangeSource, HAS_ROW, MergeAction, NEW_ROW, Needs, OLD_ROW, RowProgram},
    },
};
use std::collections::VecDeque;

/// What is planned for a part.
#[derive(Clone, Copy)]
pub struct PartPlan<'p> {
    /// Its place in the prelude; `None` for the main statement.
    pub place: Option<usize>,
    pub change: &'p Change,
    pub input: &'p Node,
    pub needs: &'p Needs,
}

/// Where the rows of RETURNING go.
pub enum Returned<'r> {
    Result(&'r mut Kept),
    With(&'r mut RowStore),
}

/// A change that has begun.
pub struct Part {
    /// `None` if the input is VALUES.
    query: Option<InsertInput<'static>>,
    /// How many rows of VALUES are computed.
    computed: usize,
    /// Rows of the input that were read ahead, and how many of the first batch are done.
    pub ahead: VecDeque<Batch>,
    done: usize,
    pub stages: Vec<Stage>,
    upsert: Option<Upsert>,
    pub reader: RowReader,
    pub has_had_input: bool,
    /// The rows that it has changed.
    pub count: u64,
}

impl Part {
    /// Opens it, and locks its first rows.
    pub async fn begin(execution: &mut Execution<'_>, run: &Run, plan: PartPlan<'_>) -> Result<Part> {
        let mut part = Part::open(execution, run, plan).await?;
        part.lock_ahead(execution, run, plan.change).await.map(|()| part)
    }

    /// See [`lock_first_rows`].
    pub async fn lock_ahead(&mut self, execution: &mut Execution<'_>, run: &Run, change: &Change) -> Result<()> {
        if let Some(input) = &mut self.query {
            let ahead = std::mem::take(&mut self.ahead);
            self.ahead = lock_first_rows(execution, run, (change, &self.stages[..]), input, ahead).await?;
        }
        Ok(())
    }

    /// Fires the BEFORE STATEMENT triggers, and sets up the input.
    pub async fn open(execution: &mut Execution<'_>, run: &Run, plan: PartPlan<'_>) -> Result<Part> {
        let change = plan.change;
        let (mut stages, mut upsert) = {
            let pipeline = &mut *run.pipeline()?;
            if !change.rules.triggers.is_empty() {
                for (event, assigned) in change.events() {
                    boxed(begin_change(execution, pipeline, &change.rules, event, &assigned)).await?;
                }
            }
            pipeline.calls = change.row_calls;
            let stages = stages(execution, pipeline, change);
            let conflict = change.conflict.as_ref().filter(|_| !change.rules.is_view);
            let upsert = conflict.map(|conflict| Upsert::new(execution, pipeline, conflict, &stages[0]));
            pipeline.calls = RoutineCalls::None;
            (stages, upsert)
        };
        run.provide(execution, &plan.needs.input).await?;
        if let Some(checks) = &change.policies {
            for stage in stages.iter_mut().chain(upsert.iter_mut().filter_map(Upsert::update_stage)) {
                stage.policies = Some(Policies { checks: checks.clone(), scope: run.scope() });
            }
        }
        let (mut query, ahead) = (None, VecDeque::new());
        if !matches!(plan.input, Node::Values { .. }) {
            query = Some(run.open(execution, plan.input, plan.place.is_none()).await?);
        }
        if let (Some(InsertInput::Query(Some(query))), ChangeSource::Insert) = (&mut query, &change.source)
            && execution.state.only_locks_until.is_some()
            && stages[0].takes_single_rows()
        {
            // A trigger may change the rows that its input would lock next.
            query.executor.want(1);
        }
        let may_repeat = !matches!(change.source, ChangeSource::Insert)
            && !change.rules.is_view
            && may_repeat_rows(plan.input, change.rules.live.len());
        let reader = RowReader { seen: may_repeat.then(|| key_map(execution)) };
        Ok(Part { query, computed: 0, ahead, done: 0, stages, upsert, reader, has_had_input: false, count: 0 })
    }

    /// Changes the next rows, with `singly` at most one. Returns false after the last.
    pub async fn step(
        &mut self,
        execution: &mut Execution<'_>,
        (run, plan): (&Run, PartPlan<'_>),
        singly: bool,
        returned: &mut Returned<'_>,
    ) -> Result<bool> {
        let change = plan.change;
        let Some(batch) = self.next_input(execution, (run, plan), singly).await? else {
            return self.end(execution, run, change).await.map(|()| false);
        };
        self.change(execution, (run, plan), (&batch, None), returned).await.map(|()| true)
    }

    /// Changes some rows of the input. They have an origin of their own if they were rechecked.
    pub async fn change(
        &mut self,
        execution: &mut Execution<'_>,
        (run, plan): (&Run, PartPlan<'_>),
        (batch, origin): (&Batch, Option<Origin>),
        returned: &mut Returned<'_>,
    ) -> Result<()> {
        let change = plan.change;
        self.has_had_input |= batch.rows > 0;
        // DO UPDATE is evaluated while this part has the pipeline, so what it reads must be complete.
        run.provide(execution, &plan.needs.conflict).await?;
        if let Some(seen) = &mut self.reader.seen {
            load_keys(execution, seen, || Ok(old_keys(change, batch))).await?;
        }
        for (action, rows) in self.reader.rows(change, batch)? {
            let (stage, origin) = (&self.stages[action], origin.unwrap_or_else(|| run.origin_of(plan)));
            let mut lent = run.pipeline()?;
            let pipeline = &mut *lent;
            let rows = match &mut self.upsert {
                Some(upsert) => upsert.apply(execution, pipeline, (stage, &run.scope()), rows, origin).await?,
                None if stage.event == TriggerEvent::Insert => stage.apply(execution, pipeline, rows, None).await?,
                None => {
                    let rows = still_unchanged(execution, pipeline, change, rows).await?;
                    if let Some(policies) = &stage.policies {
                        boxed(policies.check_old(execution, stage.event, &rows)).await?;
                    }
                    stage.apply(execution, pipeline, rows, Some(origin.ignoring_with_queries())).await?
                }
            };
            if rows.is_empty() {
                continue;
            }
            self.count += rows.len() as u64;
            if run.note_change(plan) && !change.rules.is_view {
                for row in rows.iter().filter(|row| !row.key.is_empty()) {
                    pipeline.changed.insert(row.key.clone(), true)?;
                }
            }
            drop(lent);
            show(execution, (run, plan), stage, (batch, &rows), returned).await?;
        }
        Ok(())
    }

    async fn end(&self, execution: &mut Execution<'_>, run: &Run, change: &Change) -> Result<()> {
        if !self.has_had_input && !change.rules.is_view && !change.rules.table.is_multi() {
            let mut pipeline = run.pipeline()?;
            boxed(pipeline.output.flush(execution)).await?;
            boxed(hold_table(execution, &change.rules.table)).await?;
            pipeline.output.renumber(execution);
        }
        if run.has_prelude() {
            queue_statement_triggers(&mut *run.pipeline()?, change)?;
        }
        Ok(())
    }

    async fn next_input(
        &mut self,
        execution: &mut Execution<'_>,
        (run, plan): (&Run, PartPlan<'_>),
        singly: bool,
    ) -> Result<Option<Batch>> {
        let next = match self.ahead.pop_front() {
            None => self.read(execution, (run, plan), singly).await?,
            ahead => ahead,
        };
        let Some(batch) = next else { return Ok(None) };
        let (start, count) = (std::mem::take(&mut self.done), if singly { 1 } else { batch.rows });
        if start == 0 && count >= batch.rows {
            return Ok(Some(batch));
        }
        let rows = batch.slice(start, count);
        if start + count < batch.rows {
            self.done = start + count;
            self.ahead.push_front(batch);
        }
        Ok(Some(rows))
    }

    /// The next rows of the input. A routine that computes them finds the earlier rows written.
    pub async fn read(
        &mut self,
        execution: &mut Execution<'_>,
        (run, plan): (&Run, PartPlan<'_>),
        singly: bool,
    ) -> Result<Option<Batch>> {
        let has_ended = match (&self.query, plan.input) {
            (None, Node::Values { rows, .. }) => self.computed == rows.len(),
            (query, _) => query.as_ref().is_none_or(InsertInput::has_ended),
        };
        if has_ended {
            return Ok(None);
        }
        if plan.change.input_calls != RoutineCalls::None {
            run.pipeline()?.output.flush(execution).await?;
        }
        let batch = match (&mut self.query, plan.input) {
            (Some(query), _) => query.next(execution).await?,
            (None, Node::Values { rows, types }) => {
                let mut rest =
                    InsertInput::Values { rows: &rows[self.computed..], types, context: run.scope().context };
                rest.next_rows(execution, singly || plan.change.input_calls == RoutineCalls::Volatile).await?
            }
            (None, _) => None,
        };
        self.computed += batch.as_ref().map_or(0, |batch| batch.rows);
        Ok(batch)
    }
}

/// Evaluates check options and RETURNING for the rows that a stage has made of a batch.
pub async fn show(
    execution: &mut Execution<'_>,
    (run, plan): (&Run, PartPlan<'_>),
    stage: &Stage,
    (batch, rows): (&Batch, &[Row]),
    returned: &mut Returned<'_>,
) -> Result<()> {
    let change = plan.change;
    run.provide(execution, &plan.needs.rows).await?;
    let scope = &run.scope();
    let live = &change.rules.live;
    let shown = |row: &Row, place: usize| match live.get(place) {
        Some(position) => row.values()[*position].clone(),
        None if place == ACTION => Value::text(stage.event.name()),
        None if place >= OLD_ROW => named_row_value(row, live, place),
        // `xmax`, which is 0 for an inserted row.
        None if change.conflict.is_some() => Value::Oid(u32::from(!row.old.is_empty())),
        None => batch.columns[place].value(row.place),
    };
    if let Some((views, program)) = change.view_checks.as_ref().filter(|_| stage.event != TriggerEvent::Delete) {
        let results = boxed(evaluate_in(execution, program, input_of(program, rows, shown), scope)).await?;
        check_views(execution, change, views, &results, rows)?;
    }
    if let Some(program) = &change.returning {
        let input = input_of(program, rows, shown);
        match returned {
            Returned::With(rows) => boxed(push_with_rows(execution, program, input, scope, rows)).await?,
            Returned::Result(rows) => push_returned(execution, program, input, scope, rows).await?,
        }
    }
    Ok(())
}

/// Drops the rows that another part of the statement has changed, before any trigger fires for them. MERGE fails instead.
async fn still_unchanged(
    execution: &Execution<'_>,
    pipeline: &mut Pipeline,
    change: &Change,
    mut rows: Vec<Row>,
) -> Result<Vec<Row>> {
    let count = rows.len();
    load_keys(execution, &mut pipeline.changed, || Ok(rows.iter().map(|row| row.key.clone()).collect())).await?;
    rows.retain(|row| pipeline.changed.get(&row.key).is_none());
    if rows.len() < count && matches!(change.source, ChangeSource::Merge(_)) { Err(merged_twice()) } else { Ok(rows) }
}

/// Adds the values of a program to the rows of a WITH query.
async fn push_with_rows(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    input: Batch,
    scope: &StatementScope,
    with_rows: &mut RowStore,
) -> Result<()> {
    if program.query.is_some() {
        return push_records(&evaluate_in(execution, program, input, scope).await?, with_rows).await;
    }
    let mut projection = Projection::of(&input);
    while let Some(values) = projection.next(execution, &program.expressions, &scope.context).await? {
        push_records(&values, with_rows).await?;
    }
    Ok(())
}

async fn push_records(values: &Batch, with_rows: &mut RowStore) -> Result<()> {
    for row in 0..values.rows {
        with_rows.push_value(record(values, row)).await?;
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

/// Turns the input of a change into rows.
pub struct RowReader {
    /// The keys of the old rows so far, where the input may repeat them.
    pub seen: Option<KeyMap>,
}

impl RowReader {
    /// The rows of a batch, in runs of the same action. A volatile routine in RETURNING gets each row before the next is written.
    pub fn rows(&mut self, change: &Change, batch: &Batch) -> Result<Vec<(usize, Vec<Row>)>> {
        let mut runs: Vec<(usize, Vec<Row>)> = Vec::new();
        for place in 0..batch.rows {
            let Some((action, row)) = self.row(change, batch, place)? else { continue };
            match runs.last_mut().filter(|(other, _)| *other == action && change.row_calls != RoutineCalls::Volatile) {
                Some((_, rows)) => rows.push(row),
                None => runs.push((action, vec![row])),
            }
        }
        Ok(runs)
    }

    /// A row with the number of its action; `None` if it came before.
    fn row(&mut self, change: &Change, batch: &Batch, place: usize) -> Result<Option<(usize, Row)>> {
        let rules = &change.rules;
        let (width, from) = (rules.live.len(), |start: usize| batch.columns[start..].iter().map(|it| it.value(place)));
        let whole = |start| by_position(&rules.table, &rules.live, from(start));
        let (action, assigned, new) = match &change.source {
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
        if let Some(seen) = &mut self.seen {
            if seen.get(&key).is_some() {
                return if matches!(change.source, ChangeSource::Merge(_)) { Err(merged_twice()) } else { Ok(None) };
            }
            seen.insert(key.clone(), true)?;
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

/// A value of the row `old` or `new` of RETURNING. An insert has no old row, and a delete no new one.
fn named_row_value(row: &Row, live: &[usize], place: usize) -> Value {
    let values = if place >= NEW_ROW { &row.new } else { &row.old };
    match place % OLD_ROW {
        HAS_ROW => Value::Bool(!values.is_empty()),
        place => values.get(live[place]).cloned().unwrap_or(Value::Null),
    }
}
