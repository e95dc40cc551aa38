//! Runs the events of a statement, or defers them.

use super::{
    Pipeline,
    event_queue::{EventQueue, Task},
    foreign_keys, triggers, unique,
};
use crate::{
    base::boxed::boxed,
    coordinator::{
        execution::{Execution, nested::held_rows::RUNS_BEFORE_HOLDING, query::kept::spill_limits},
        state::constraints::{Event, EventKind},
    },
    error::Result,
};

/// Runs or defers all events, and sends the last writes. With `may_commit` an implicit transaction may end with them.
pub async fn finish(execution: &mut Execution<'_>, pipeline: &mut Pipeline, may_commit: bool) -> Result<()> {
    let is_done = |pipeline: &Pipeline| pipeline.events.is_empty() && pipeline.statement_triggers.pending() == 0;
    if may_commit && is_done(pipeline) {
        return pipeline.output.deliver(execution).await;
    }
    loop {
        pipeline.output.flush(execution).await?;
        pipeline.output.retries_duplicates = false;
        if is_done(pipeline) {
            return Ok(());
        }
        let next = EventQueue::new(execution.connection.core.shard.scratch().budget());
        let mut events = std::mem::replace(&mut pipeline.events, next);
        let statement = pipeline.output.claim(execution);
        if events.groups.iter().map(|group| &group.cause).chain(&events.triggers).any(|cause| cause.is_deferrable) {
            boxed(take_out_deferred(execution, &mut events, statement)).await?;
        }
        // Those that the actions add belong to the next round.
        let statement_triggers = pipeline.statement_triggers.pending();
        boxed(run(execution, pipeline, events)).await?;
        boxed(triggers::end_changes(execution, pipeline, statement_triggers)).await?;
    }
}

/// Moves the deferred events to the transaction. That precedes all triggers, which may run SET CONSTRAINTS.
async fn take_out_deferred(execution: &mut Execution<'_>, queue: &mut EventQueue, statement: u32) -> Result<()> {
    let checks = &execution.connection.open_transaction().pending.constraints;
    let groups: Vec<_> = queue.groups.extract_if(.., |group| checks.is_deferred(group.cause)).collect();
    let triggers: Vec<_> = queue.triggers.iter().copied().filter(|cause| checks.is_deferred(*cause)).collect();
    for mut group in groups {
        while let Some(events) = group.events.pop(execution).await? {
            defer(execution, events, statement).await?;
        }
    }
    if triggers.is_empty() {
        return Ok(());
    }
    let mut calls = std::mem::take(&mut queue.calls);
    while let Some(events) = calls.pop(execution).await? {
        let (deferred, immediate): (Vec<_>, Vec<_>) = events.into_iter().partition(|it| triggers.contains(&it.cause()));
        if deferred.iter().any(|event| Task::of(event).is_none()) {
            execution.connection.check_unrestricted("fire deferred trigger")?;
        }
        defer(execution, deferred, statement).await?;
        queue.calls.recent.extend(immediate);
        if calls.has_stored() {
            queue.calls.store(execution).await?;
        }
    }
    Ok(())
}

async fn defer(execution: &mut Execution<'_>, events: Vec<Event>, statement: u32) -> Result<()> {
    let (core, limits) = (execution.connection.core.clone(), spill_limits(execution.connection));
    for event in events {
        let checks = &mut execution.connection.open_transaction().pending.constraints;
        checks.defer(event, statement, (core.shard.scratch(), limits)).await?;
        core.shard.env().yield_if_needed().await;
    }
    Ok(())
}

/// Runs events: first those of constraints, each constraint's together, and then the triggers in the order of their rows. See also
/// [`EventQueue::is_ordered`].
pub async fn run(execution: &mut Execution<'_>, pipeline: &mut Pipeline, mut queue: EventQueue) -> Result<()> {
    queue.sort_groups();
    for group in &mut queue.groups {
        while let Some(events) = group.events.pop(execution).await? {
            run_task(execution, pipeline, group.task, events).await?;
        }
    }
    let called = call_triggers(execution, pipeline, &mut queue).await;
    send_held_rows(execution, pipeline, called).await
}

async fn run_task(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    task: Task,
    events: Vec<Event>,
) -> Result<()> {
    match task {
        Task::CheckParent => foreign_keys::check_referencing(execution, pipeline, events).await,
        Task::OnDelete | Task::OnUpdate => foreign_keys::run_actions(execution, pipeline, events).await,
        Task::CheckUnique => unique::check(execution, pipeline, events).await,
    }
}

async fn send_held_rows(execution: &mut Execution<'_>, pipeline: &mut Pipeline, called: Result<()>) -> Result<()> {
    match pipeline.held_rows.take() {
        Some(held) => boxed(held.finish(execution.connection, called)).await,
        None => called,
    }
}

async fn call_triggers(execution: &mut Execution<'_>, pipeline: &mut Pipeline, queue: &mut EventQueue) -> Result<()> {
    while let Some(calls) = queue.calls.pop(execution).await? {
        // An INSERT that is not held can run again after a schema change, which such a COPY cannot.
        if calls.len() > RUNS_BEFORE_HOLDING as usize && !pipeline.output.ignores_snapshot {
            pipeline.held_rows.get_or_insert_default();
        }
        // Triggers nest, and each level keeps the events that it has read.
        let read_bytes = if queue.calls.has_stored() { calls.iter().map(Event::bytes).sum() } else { 0 };
        let _held = execution.connection.core.shard.scratch().budget().hold(read_bytes);
        for call in calls {
            if let Some(task) = Task::of(&call) {
                send_held_rows(execution, pipeline, Ok(())).await?;
                boxed(run_task(execution, pipeline, task, vec![call])).await?;
                execution.connection.core.shard.env().yield_if_needed().await;
                continue;
            }
            let Event { table, oid, kind: EventKind::Trigger { event, role, old, new }, .. } = call else { continue };
            if let Some(left) = queue.statement_calls.get_mut(&(oid, event)).filter(|left| **left > 1) {
                *left -= 1;
                continue;
            }
            // The table or the trigger of a deferred event may have been dropped.
            if execution.connection.catalog().table(table).is_none() {
                continue;
            }
            let rules = pipeline.rules_of(execution, table).await?;
            let Some(place) = rules.triggers.iter().position(|(trigger, _)| trigger.oid == oid) else { continue };
            let caller = triggers::Caller::switch_to(execution, role);
            let called = if rules.triggers[place].0.for_each_row {
                triggers::call(execution, pipeline, (&rules, place), event, (old, new)).await.map(drop)
            } else {
                boxed(triggers::call_queued(execution, pipeline, (&rules, place), event)).await
            };
            caller.restore(execution);
            called?;
            // A trigger may never have to wait.
            execution.connection.core.shard.env().yield_if_needed().await;
            execution.connection.cancel.check()?;
        }
    }
    Ok(())
}

/// Moves the recent events to row stores. It first drops those of constraints that are settled already, so that a load of valid rows
/// needs no temporary file. Whatever could unsettle one later is a change of another row, which has its own event.
pub async fn shrink(execution: &mut Execution<'_>, pipeline: &mut Pipeline) -> Result<()> {
    for place in 0..pipeline.events.groups.len() {
        let group = &mut pipeline.events.groups[place];
        if group.checks_early && !group.events.recent.is_empty() {
            let (task, events) = (group.task, std::mem::take(&mut group.events.recent));
            let count = events.len();
            let remaining = match task {
                Task::CheckParent => foreign_keys::without_parent(execution, pipeline, events).await?,
                Task::OnDelete | Task::OnUpdate => foreign_keys::with_children(execution, pipeline, events).await?,
                Task::CheckUnique => unique::duplicated(execution, pipeline, events).await?,
            };
            let group = &mut pipeline.events.groups[place];
            group.checks_early = remaining.len() <= count / 2;
            group.events.recent = remaining;
        }
        pipeline.events.groups[place].events.store(execution).await?;
    }
    pipeline.events.calls.store(execution).await?;
    pipeline.events.held.change(0);
    Ok(())
}
