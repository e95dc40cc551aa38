//! The events of a statement, and their order.

use super::{Pipeline, foreign_keys, triggers, unique};
use crate::{
    base::ids::TableId,
    catalog::trigger::TriggerEvent,
    coordinator::{
        execution::Execution,
        state::constraints::{Event, EventKind},
    },
    error::Result,
    sql::execute::memory::{Budget, Held},
};

/// From this size on, checks that already pass are dropped instead of waiting for the end of the statement or transaction.
fn early_check_bytes(budget: &Budget) -> usize {
    (budget.limit() / 8).min(8 << 20)
}

/// Events in the order of their rows. They count as memory of the statement.
pub struct EventQueue {
    events: Vec<Event>,
    held: Held,
    early_check_bytes: usize,
}

impl EventQueue {
    pub fn new(budget: &Budget) -> EventQueue {
        EventQueue { events: Vec::new(), held: budget.hold(0), early_check_bytes: early_check_bytes(budget) }
    }

    /// 53200 when the core has no memory for it.
    pub fn push(&mut self, event: Event) -> Result<()> {
        self.held.grow(event.bytes())?;
        self.events.push(event);
        Ok(())
    }

    pub fn has_events_of(&self, table: TableId) -> bool {
        self.events.iter().any(|event| event.table == table)
    }

    /// Drops the queued firing of a statement trigger.
    pub fn cancel_statement_trigger(&mut self, oid: u32, of: TriggerEvent) {
        self.events.retain(|queued| {
            queued.oid != oid || !matches!(&queued.kind, EventKind::Trigger { event, .. } if *event == of)
        });
    }

    /// Whether [`shrink`] is due.
    pub fn is_large(&self) -> bool {
        self.held.bytes() > self.early_check_bytes
    }

    /// Empties it. The events count as memory for as long as the second result lives.
    fn take(&mut self, budget: &Budget) -> (Vec<Event>, Held) {
        (std::mem::take(&mut self.events), std::mem::replace(&mut self.held, budget.hold(0)))
    }
}

/// Runs or defers all events, and sends the last writes. With `may_commit` an implicit transaction may end with them.
pub async fn finish(execution: &mut Execution<'_>, pipeline: &mut Pipeline, may_commit: bool) -> Result<()> {
    let is_done = |pipeline: &Pipeline| pipeline.events.events.is_empty() && pipeline.statement_triggers.pending() == 0;
    if may_commit && is_done(pipeline) {
        return pipeline.output.deliver(execution).await;
    }
    loop {
        pipeline.output.flush(execution).await?;
        pipeline.output.retries_duplicates = false;
        if is_done(pipeline) {
            return Ok(());
        }
        let budget = execution.connection.core.shard.scratch().budget().clone();
        if execution.connection.open_transaction().constraints.bytes() > early_check_bytes(&budget) {
            Box::pin(shrink(execution, pipeline)).await?;
        }
        let (events, held) = pipeline.events.take(&budget);
        let statement = pipeline.output.claim(execution);
        let deferred = &mut execution.connection.open_transaction().constraints;
        let mut immediate = Vec::with_capacity(events.len());
        for event in events {
            match deferred.is_deferred(&event) {
                true => deferred.defer(event, statement, &budget)?,
                false => immediate.push(event),
            }
        }
        // Those that the actions add belong to the next round.
        let statement_triggers = pipeline.statement_triggers.pending();
        Box::pin(run(execution, pipeline, immediate)).await?;
        drop(held);
        Box::pin(triggers::end_changes(execution, pipeline, statement_triggers)).await?;
    }
}

/// Runs events: first those of constraints, each constraint's together, and then the triggers in the order of their rows.
pub async fn run(execution: &mut Execution<'_>, pipeline: &mut Pipeline, events: Vec<Event>) -> Result<()> {
    let (groups, calls) = by_constraint(events);
    for group in groups {
        match group.first().map(|event| &event.kind) {
            Some(EventKind::Referencing(_)) => foreign_keys::check_referencing(execution, pipeline, group).await?,
            Some(EventKind::Referenced { .. }) => foreign_keys::run_actions(execution, pipeline, group).await?,
            _ => unique::check(execution, pipeline, group).await?,
        }
    }
    for Event { table, oid, kind, .. } in calls {
        let EventKind::Trigger { event, old, new } = kind else { continue };
        // The table or the trigger of a deferred event may have been dropped.
        if execution.connection.catalog().table(table).is_none() {
            continue;
        }
        let rules = pipeline.rules_of(execution, table).await?;
        let Some(place) = rules.triggers.iter().position(|(trigger, _)| trigger.oid == oid) else { continue };
        if rules.triggers[place].0.for_each_row {
            triggers::call(execution, pipeline, (&rules, place), event, (old, new)).await?;
        } else {
            Box::pin(triggers::call_queued(execution, pipeline, (&rules, place), event)).await?;
        }
    }
    Ok(())
}

/// The events of each constraint and side, actions first, otherwise in the order in which they first occur; and those of triggers.
fn by_constraint(events: Vec<Event>) -> (Vec<Vec<Event>>, Vec<Event>) {
    let class = |event: &Event| match &event.kind {
        EventKind::Referenced { new, .. } => (event.oid, 1 + u8::from(new.is_some())),
        _ => (event.oid, 0),
    };
    let (mut groups, mut calls): (Vec<Vec<Event>>, _) = (Vec::new(), Vec::new());
    for event in events {
        if matches!(event.kind, EventKind::Trigger { .. }) {
            calls.push(event);
            continue;
        }
        // A check that follows a delete must follow its action too.
        let is_delete = |group: &Vec<Event>| class(&event).1 == 0 && class(&group[0]) == (event.oid, 1);
        let first = groups.iter().position(is_delete).unwrap_or(0);
        match groups[first..].iter_mut().find(|group| class(&group[0]) == class(&event)) {
            Some(group) => group.push(event),
            None => groups.push(vec![event]),
        }
    }
    // An action may create the parent that a check looks for. But a later delete must not cascade to a new child that should fail.
    let deleted: Vec<u32> = groups.iter().map(|group| class(&group[0])).filter(|it| it.1 == 1).map(|it| it.0).collect();
    groups.sort_by_key(|group| class(&group[0]).1 == 0 && !deleted.contains(&group[0].oid));
    (groups, calls)
}

/// Drops the events of constraints that are settled already, so that a statement of any size needs little memory for them.
/// Whatever could unsettle one later is a change of another row, which has its own event.
pub async fn shrink(execution: &mut Execution<'_>, pipeline: &mut Pipeline) -> Result<()> {
    let (events, held) = pipeline.events.take(&execution.connection.core.shard.scratch().budget().clone());
    let (groups, mut remaining) = by_constraint(events);
    for group in groups {
        remaining.extend(match group.first().map(|event| &event.kind) {
            Some(EventKind::Referencing(_)) => foreign_keys::without_parent(execution, pipeline, group).await?,
            Some(EventKind::Referenced { .. }) => foreign_keys::with_children(execution, pipeline, group).await?,
            _ => unique::duplicated(execution, pipeline, group).await?,
        });
    }
    drop(held);
    remaining.into_iter().try_for_each(|event| pipeline.events.push(event))?;
    let queue = &mut pipeline.events;
    queue.early_check_bytes = queue.early_check_bytes.max(2 * queue.held.bytes());
    Ok(())
}
