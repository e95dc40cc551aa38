//! Decides which triggers fire, and when.

use super::{
    Pipeline,
    foreign_keys::Link,
    program::{evaluate, input_of, is_true},
    row_locks,
    rows::{Row, at_positions, by_position},
    transitions::Side,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{RoleId, TableId},
        lock_mode::RowLockMode,
        value::Value,
    },
    catalog::trigger::{Trigger, TriggerEvent, TriggerTiming},
    coordinator::{
        execution::{
            Execution,
            nested::{TriggerCall, call_trigger},
        },
        state::constraints::{Event, EventKind},
    },
    error::Result,
    sql::{
        expr::functions::full_text,
        plan::{
            expressions::is_volatile,
            write::{Change, TableRules},
        },
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// The row triggers of one kind of change, as places in [`TableRules::triggers`].
pub struct RowTriggers {
    event: TriggerEvent,
    /// BEFORE, or INSTEAD OF for a view.
    before: Vec<usize>,
    after: Vec<usize>,
    /// The mode in which an old row is locked before its BEFORE triggers see it.
    lock: Option<RowLockMode>,
    /// The transition tables that a row or statement trigger reads.
    sides: Vec<Side>,
}

/// What the BEFORE triggers have made of a row, if they have run ahead of its turn.
#[derive(Default)]
pub enum Fired {
    #[default]
    NotYet,
    Skipped,
    /// With its new values.
    Passed(Vec<Value>),
}

/// Keeps triggers that always have effects from being started twice for each row.
#[derive(Default)]
pub struct Backoff {
    /// Rows that take their turns before the next try, and how many did so before the last one.
    left: usize,
    last: usize,
}

/// The statement triggers of a statement. Each fires once, however many actions change its table.
#[derive(Default)]
pub struct StatementTriggers {
    /// BEFORE triggers that have fired, by their oids.
    fired: BTreeSet<(u32, TriggerEvent)>,
    /// AFTER triggers that are still to fire, the last one first, with the roles that queued them.
    pending: Vec<(Arc<TableRules>, usize, TriggerEvent, RoleId)>,
    /// Those of them that have fired among the row triggers, by their oids.
    fired_early: BTreeSet<(u32, TriggerEvent)>,
}

fn current_role(execution: &Execution<'_>) -> RoleId {
    execution.connection.actor(&execution.connection.catalog()).role
}

/// The role to return to after an AFTER trigger, which runs as the role that queued it.
#[must_use]
pub enum Caller {
    SameRole,
    Definer(Option<RoleId>),
}

impl Caller {
    pub fn switch_to(execution: &mut Execution<'_>, role: RoleId) -> Caller {
        if current_role(execution) == role {
            return Caller::SameRole;
        }
        Caller::Definer(execution.connection.set_definer(Some(role)))
    }

    pub fn restore(self, execution: &mut Execution<'_>) {
        if let Caller::Definer(definer) = self {
            execution.connection.set_definer(definer);
        }
    }
}

/// The enabled triggers for an event. `assigned` are the stored positions that an UPDATE sets.
fn matching<'r>(
    rules: &'r TableRules,
    event: TriggerEvent,
    assigned: &'r [usize],
    as_replica: bool,
) -> impl Iterator<Item = (usize, &'r Trigger)> {
    let is_set = |position: usize| assigned.contains(&position);
    // A generated column counts as assigned if one that it reads is.
    let is_assigned = move |position: usize| {
        let generated = rules.table.columns.get(position).and_then(|column| column.generated.as_ref());
        is_set(position) || generated.is_some_and(|sql| sql.row_columns().any(|id| is_set(usize::from(id.0))))
    };
    rules.triggers.iter().map(|(trigger, _)| trigger).enumerate().filter(move |(_, trigger)| {
        let is_any_update = event != TriggerEvent::Update || trigger.columns.is_empty();
        let is_changed =
            |name: &String| rules.table.column_by_name(name).is_none_or(|(position, _)| is_assigned(position));
        let has_work = |sources: &[String]| event != TriggerEvent::Update || sources.iter().any(is_changed);
        trigger.events.contains(&event)
            && full_text::trigger::sources(trigger).is_none_or(has_work)
            && trigger.is_enabled(as_replica)
            && (is_any_update || trigger.columns.iter().any(|id| is_assigned(usize::from(id.0))))
    })
}

impl RowTriggers {
    pub fn new(rules: &TableRules, event: TriggerEvent, assigned: &[usize], as_replica: bool) -> RowTriggers {
        let is_read = |side: &Side| {
            let mut all = matching(rules, event, assigned, as_replica);
            all.any(|(_, it)| if *side == Side::Old { it.old_table.is_some() } else { it.new_table.is_some() })
        };
        let sides = [Side::Old, Side::New].into_iter().filter(is_read).collect();
        let has_old_rows = event != TriggerEvent::Insert && !rules.is_view;
        let lock = has_old_rows.then(|| row_locks::mode_of(&rules.table, event, assigned));
        let mut triggers = RowTriggers { event, before: Vec::new(), after: Vec::new(), lock, sides };
        for (place, trigger) in matching(rules, event, assigned, as_replica).filter(|(_, it)| it.for_each_row) {
            match trigger.timing {
                TriggerTiming::Before | TriggerTiming::InsteadOf => triggers.before.push(place),
                TriggerTiming::After => triggers.after.push(place),
            }
        }
        triggers
    }

    /// The mode in which the first old rows are locked ahead of their changes, if these are sent piece by piece.
    pub fn lock_ahead(&self, calls_routines: bool) -> Option<RowLockMode> {
        let mode = self.lock?;
        if self.has_before() { Some(mode) } else { calls_routines.then_some(RowLockMode::NoKeyUpdate) }
    }

    pub fn has_before(&self) -> bool {
        !self.before.is_empty()
    }

    /// Fires the BEFORE triggers for the first rows, for as long as they only compute. These rows then need not be locked and written
    /// one at a time. Returns their number.
    pub async fn fire_ahead(
        &self,
        execution: &mut Execution<'_>,
        (pipeline, rules): (&mut Pipeline, &TableRules),
        rows: &mut [Row],
        backoff: &mut Backoff,
    ) -> usize {
        let mut conditions = self.before.iter().filter_map(|place| rules.triggers[*place].1.as_ref());
        if backoff.left > 0 || conditions.any(|it| !it.routines.is_empty() || it.expressions.iter().any(is_volatile)) {
            backoff.left = backoff.left.saturating_sub(1);
            return 0;
        }
        let mut count = 0;
        for row in rows {
            let given = row.new.clone();
            let passes = self.fire_for(execution, pipeline, rules, row, true).await;
            let new = std::mem::replace(&mut row.new, given);
            // In its turn the call has its effects, or fails again.
            let Some(passes) = passes.ok().filter(|_| execution.connection.cancel.check().is_ok()) else { break };
            row.fired = if passes { Fired::Passed(new) } else { Fired::Skipped };
            count += 1;
            execution.connection.core.shard.env().yield_if_needed().await;
        }
        backoff.last = if count == 0 { 2 * backoff.last + 1 } else { 0 };
        backoff.left = backoff.last;
        count
    }

    /// Whether the write of a row takes as strong a lock as its BEFORE triggers need.
    fn is_locked_by_write(&self) -> bool {
        self.event == TriggerEvent::Delete || self.lock == Some(RowLockMode::NoKeyUpdate)
    }

    /// Locks old rows as for their BEFORE triggers.
    async fn lock_rows(
        &self,
        execution: &mut Execution<'_>,
        (pipeline, rules): (&mut Pipeline, &TableRules),
        keys: &[Vec<u8>],
    ) -> Result<()> {
        let Some(mode) = self.lock else { return Ok(()) };
        row_locks::lock(execution, pipeline, &rules.table, keys, mode).await
    }

    /// The rows that no trigger has skipped, with the new values that the triggers returned.
    pub async fn fire_before(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        rules: &TableRules,
        rows: Vec<Row>,
    ) -> Result<Vec<Row>> {
        let (mut remaining, mut unlocked, mut skipped) = (Vec::with_capacity(rows.len()), Vec::new(), Vec::new());
        for mut row in rows {
            let passes = match std::mem::take(&mut row.fired) {
                Fired::NotYet => {
                    self.lock_rows(execution, (pipeline, rules), std::slice::from_ref(&row.key)).await?;
                    self.fire_for(execution, pipeline, rules, &mut row, false).await?
                }
                Fired::Skipped => {
                    unlocked.push(row.key.clone());
                    false
                }
                Fired::Passed(new) => {
                    unlocked.extend((!self.is_locked_by_write()).then(|| row.key.clone()));
                    row.new = new;
                    true
                }
            };
            if passes { remaining.push(row) } else { skipped.push(row.key) }
        }
        self.lock_rows(execution, (pipeline, rules), &unlocked).await?;
        if let Some(mode) = self.lock {
            row_locks::keep_skipped(execution, pipeline, &rules.table, skipped, mode).await?;
        }
        Ok(remaining)
    }

    /// Gives a row the values that its BEFORE triggers return. False if one skips it.
    async fn fire_for(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        rules: &TableRules,
        row: &mut Row,
        is_tentative: bool,
    ) -> Result<bool> {
        for &place in &self.before {
            let (trigger, condition) = &rules.triggers[place];
            if condition.is_some()
                && !conditions(execution, pipeline, rules, place, std::slice::from_ref(row)).await?[0]
            {
                continue;
            }
            let rows = self.live_rows(rules, row);
            let returned = if is_tentative {
                let call = TriggerCall { is_tentative, ..TriggerCall::new(trigger, &rules.table, self.event, rows) };
                call_trigger(execution, call).await?
            } else {
                call(execution, pipeline, (rules, place), self.event, rows).await?
            };
            let Some(new) = returned else { return Ok(false) };
            if self.event != TriggerEvent::Delete {
                row.new = by_position(&rules.table, &rules.live, new);
            }
        }
        Ok(true)
    }

    pub fn has_after(&self) -> bool {
        !self.after.is_empty()
    }

    /// Queues the AFTER triggers whose conditions hold, and adds the rows to the transition tables. The events of `links` take their
    /// turns among the triggers of each row.
    pub async fn queue_after(
        &self,
        execution: &mut Execution<'_>,
        pipeline: &mut Pipeline,
        rules: &TableRules,
        rows: &[Row],
        links: &[Link],
    ) -> Result<()> {
        for &side in &self.sides {
            for row in rows {
                let values = at_positions(if side == Side::Old { &row.old } else { &row.new }, &rules.live);
                pipeline
                    .transitions
                    .add(execution, (rules.table.id, self.event, side), values, &pipeline.context)
                    .await?;
            }
        }
        if self.after.is_empty() {
            return Ok(());
        }
        let role = current_role(execution);
        let mut holds = Vec::with_capacity(self.after.len());
        for &place in &self.after {
            holds.push(boxed(conditions(execution, pipeline, rules, place, rows)).await?);
        }
        let earlier = self.after.partition_point(|place| *rules.triggers[*place].0.name < *FOREIGN_KEY_TRIGGER);
        for (number, row) in rows.iter().enumerate() {
            let queue = |pipeline: &mut Pipeline, turn: usize| {
                if !holds[turn][number] {
                    return Ok(());
                }
                let (Trigger { oid, deferral, .. }, (old, new)) =
                    (&rules.triggers[self.after[turn]].0, self.live_rows(rules, row));
                let kind = EventKind::Trigger { event: self.event, role, old, new };
                pipeline.events.push(Event { table: rules.table.id, oid: *oid, deferral: *deferral, kind })
            };
            (0..earlier).try_for_each(|turn| queue(pipeline, turn))?;
            links.iter().try_for_each(|link| link.queue(pipeline, &rules.table, row))?;
            (earlier..self.after.len()).try_for_each(|turn| queue(pipeline, turn))?;
        }
        Ok(())
    }

    fn live_rows(&self, rules: &TableRules, row: &Row) -> OldAndNew {
        let old = (self.event != TriggerEvent::Insert).then(|| at_positions(&row.old, &rules.live));
        (old, (self.event != TriggerEvent::Delete).then(|| at_positions(&row.new, &rules.live)))
    }
}

/// Triggers fire by their names, and in PostgreSQL those behind foreign keys begin with this one.
const FOREIGN_KEY_TRIGGER: &str = "RI_ConstraintTrigger";

/// The live columns of the old and the new row, as far as the event has them.
pub type OldAndNew = (Option<Vec<Value>>, Option<Vec<Value>>);

/// For each row, whether the WHEN of a trigger holds.
async fn conditions(
    execution: &mut Execution<'_>,
    pipeline: &Pipeline,
    rules: &TableRules,
    place: usize,
    rows: &[Row],
) -> Result<Vec<bool>> {
    let Some(condition) = &rules.triggers[place].1 else { return Ok(vec![true; rows.len()]) };
    let width = rules.table.columns.len();
    let input = input_of(condition, rows, |row, position| {
        let value = if position < width { row.old.get(position) } else { row.new.get(position - width) };
        value.cloned().unwrap_or(Value::Null)
    });
    let results = evaluate(execution, condition, input, &pipeline.context).await?;
    Ok((0..rows.len()).map(|row| is_true(&results, 0, row)).collect())
}

/// Calls the function of a trigger, which sees all writes so far.
pub async fn call(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    (rules, place): (&TableRules, usize),
    event: TriggerEvent,
    rows: OldAndNew,
) -> Result<Option<Vec<Value>>> {
    pipeline.output.flush(execution).await?;
    let trigger = &rules.triggers[place].0;
    let tables = pipeline.transitions.of(trigger, rules.table.id, event).await?;
    let call = TriggerCall {
        tables,
        held_rows: pipeline.held_rows.clone(),
        ..TriggerCall::new(trigger, &rules.table, event, rows)
    };
    boxed(call_trigger(execution, call)).await
}

async fn call_for_statement(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    (rules, place): (&TableRules, usize),
    event: TriggerEvent,
) -> Result<()> {
    if conditions(execution, pipeline, rules, place, &[Row::default()]).await?[0] {
        call(execution, pipeline, (rules, place), event, (None, None)).await?;
    }
    Ok(())
}

/// Fires the BEFORE STATEMENT triggers of a change, and notes its AFTER STATEMENT triggers.
pub async fn begin_change(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    rules: &Arc<TableRules>,
    event: TriggerEvent,
    assigned: &[usize],
) -> Result<()> {
    let mut after = Vec::new();
    for (place, trigger) in matching(rules, event, assigned, pipeline.as_replica).filter(|(_, it)| !it.for_each_row) {
        if trigger.timing == TriggerTiming::After {
            after.push((rules.clone(), place, event, current_role(execution)));
        } else if pipeline.statement_triggers.fired.insert((trigger.oid, event)) {
            boxed(call_for_statement(execution, pipeline, (rules, place), event)).await?;
        }
    }
    let pending = &mut pipeline.statement_triggers.pending;
    for added in after.into_iter().rev() {
        if !pending.iter().any(|other| (other.0.table.id, other.1, other.2) == (rules.table.id, added.1, event)) {
            pending.push(added);
        }
    }
    Ok(())
}

/// At the end of one of several changes, queues its AFTER STATEMENT triggers, so that they fire before the row triggers of later rows.
/// They stay pending, because a foreign key action may change the table again.
pub fn queue_statement_triggers(pipeline: &mut Pipeline, change: &Change) -> Result<()> {
    let (table, events) = (change.rules.table.id, change.events());
    for (rules, place, event, role) in pipeline.statement_triggers.pending.iter().rev() {
        if rules.table.id == table && events.iter().any(|(own, _)| own == event) {
            let trigger = &rules.triggers[*place].0;
            let kind = EventKind::Trigger { event: *event, role: *role, old: None, new: None };
            pipeline.events.push(Event { table, oid: trigger.oid, deferral: trigger.deferral, kind })?;
        }
    }
    Ok(())
}

/// Fires such a trigger, unless foreign key actions have queued further events for its table.
pub async fn call_queued(
    execution: &mut Execution<'_>,
    pipeline: &mut Pipeline,
    (rules, place): (&TableRules, usize),
    event: TriggerEvent,
) -> Result<()> {
    if pipeline.events.has_events_of(rules.table.id) {
        return Ok(());
    }
    // Its condition may call a routine.
    if let Some(held) = &pipeline.held_rows {
        held.send(execution.connection).await?;
    }
    pipeline.statement_triggers.fired_early.insert((rules.triggers[place].0.oid, event));
    call_for_statement(execution, pipeline, (rules, place), event).await
}

impl StatementTriggers {
    /// How many AFTER STATEMENT triggers are still to fire.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }
}

/// Fires those of the first `count` pending AFTER STATEMENT triggers for whose tables no row event is queued.
pub async fn end_changes(execution: &mut Execution<'_>, pipeline: &mut Pipeline, count: usize) -> Result<()> {
    let (pending, events) = (&mut pipeline.statement_triggers.pending, &pipeline.events);
    let now: Vec<_> = pending.extract_if(..count, |(rules, ..)| !events.has_events_of(rules.table.id)).collect();
    for (rules, place, event, role) in now.iter().rev() {
        if !pipeline.statement_triggers.fired_early.remove(&(rules.triggers[*place].0.oid, *event)) {
            let caller = Caller::switch_to(execution, *role);
            let called = call_for_statement(execution, pipeline, (rules, *place), *event).await;
            caller.restore(execution);
            called?;
        }
    }
    for (rules, _, event, _) in now {
        pipeline.transitions.forget(rules.table.id, event);
    }
    Ok(())
}

/// Fires the BEFORE or the AFTER triggers of TRUNCATE.
pub async fn fire_truncate_triggers(execution: &mut Execution<'_>, table: TableId, before: bool) -> Result<()> {
    if execution.connection.catalog().table(table).is_none_or(|table| table.triggers.is_empty()) {
        return Ok(());
    }
    let mut pipeline = Pipeline::without_statement(execution);
    let rules = pipeline.rules_of(execution, table).await?;
    for (place, trigger) in matching(&rules, TriggerEvent::Truncate, &[], pipeline.as_replica) {
        if (trigger.timing == TriggerTiming::Before) == before {
            call_for_statement(execution, &mut pipeline, (&rules, place), TriggerEvent::Truncate).await?;
        }
    }
    Ok(())
}
