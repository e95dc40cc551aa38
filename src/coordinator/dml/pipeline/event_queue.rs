//! The events that wait for the end of a statement: a list for each constraint, and one for all triggers.

use crate::{
    base::ids::TableId,
    catalog::trigger::TriggerEvent,
    coordinator::{
        execution::{Execution, query::kept::row_store},
        state::constraints::{Cause, EVENT_BYTES_AT_ONCE, EVENTS_AT_ONCE, Event, EventKind},
    },
    error::Result,
    fragment::scratch::RowStore,
    sql::execute::memory::{Budget, Held},
};
use std::collections::{BTreeMap, BTreeSet};

/// Recent events are stored once they take this much, or an eighth of the free budget, or `work_mem`.
const RECENT_BYTES_MAX: usize = 8 << 20;
const RECENT_BYTES_MIN: usize = 64 << 10;

/// Events in the order of their rows. A small statement has only recent ones.
#[derive(Default)]
pub struct EventList {
    stored: Option<Box<RowStore>>,
    /// They follow the stored ones.
    pub recent: Vec<Event>,
}

impl EventList {
    pub fn is_empty(&self) -> bool {
        self.stored.is_none() && self.recent.is_empty()
    }

    pub fn has_stored(&self) -> bool {
        self.stored.is_some()
    }

    /// Moves the recent events to the row store.
    pub async fn store(&mut self, execution: &Execution<'_>) -> Result<()> {
        for event in std::mem::take(&mut self.recent) {
            let stored = self.stored.get_or_insert_with(|| Box::new(row_store(execution.connection)));
            stored.push_value(event.into_value(0)).await?;
            execution.connection.core.shard.env().yield_if_needed().await;
        }
        Ok(())
    }

    /// Removes the first events; `None` after the last.
    pub async fn pop(&mut self, execution: &Execution<'_>) -> Result<Option<Vec<Event>>> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        while let Some(stored) = &mut self.stored {
            execution.connection.cancel.check()?;
            execution.connection.core.shard.env().yield_if_needed().await;
            let Some(batch) = stored.pop().await? else { break };
            for value in batch.columns.iter().flat_map(|column| column.values()) {
                events.push(Event::from_value(&value)?.0);
            }
            bytes += batch.bytes();
            if events.len() >= EVENTS_AT_ONCE || bytes >= EVENT_BYTES_AT_ONCE {
                return Ok(Some(events));
            }
        }
        self.stored = None;
        if events.is_empty() {
            events = std::mem::take(&mut self.recent);
        }
        Ok((!events.is_empty()).then_some(events))
    }
}

/// What the events of a constraint ask for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Task {
    CheckUnique,
    CheckParent,
    OnDelete,
    OnUpdate,
}

impl Task {
    /// `None` for a trigger.
    pub fn of(event: &Event) -> Option<Task> {
        match event.kind {
            EventKind::Unique { .. } => Some(Task::CheckUnique),
            EventKind::Referencing(_) => Some(Task::CheckParent),
            EventKind::Referenced { new: None, .. } => Some(Task::OnDelete),
            EventKind::Referenced { .. } => Some(Task::OnUpdate),
            EventKind::Trigger { .. } => None,
        }
    }
}

/// Events of one constraint that run together.
pub struct Group {
    pub cause: Cause,
    pub task: Task,
    pub events: EventList,
    /// False once an early check has settled few of its events.
    pub checks_early: bool,
}

/// The events of one round.
pub struct EventQueue {
    /// In the order in which they first occur.
    pub groups: Vec<Group>,
    pub calls: EventList,
    /// A trigger could see how far the actions of foreign keys have got. So from here on the events of constraints join `calls`.
    pub is_ordered: bool,
    /// The triggers and constraints that occur in `calls`.
    pub triggers: BTreeSet<Cause>,
    /// How often each statement trigger occurs there. Only its last event fires it.
    pub statement_calls: BTreeMap<(u32, TriggerEvent), usize>,
    /// The memory of the recent events.
    pub held: Held,
}

impl EventQueue {
    pub fn new(budget: &Budget) -> EventQueue {
        EventQueue {
            groups: Vec::new(),
            calls: EventList::default(),
            is_ordered: false,
            triggers: BTreeSet::new(),
            statement_calls: BTreeMap::new(),
            held: budget.hold(0),
        }
    }

    /// 53200 when other statements have used up the core's memory.
    pub fn push(&mut self, event: Event) -> Result<()> {
        self.held.grow(event.bytes())?;
        let cause = event.cause();
        if let EventKind::Trigger { event, old: None, new: None, .. } = event.kind {
            *self.statement_calls.entry((cause.oid, event)).or_default() += 1;
        }
        let list = match Task::of(&event).filter(|_| !self.is_ordered) {
            Some(task) => self.list_of(cause, task),
            None => {
                self.triggers.insert(cause);
                &mut self.calls
            }
        };
        list.recent.push(event);
        Ok(())
    }

    fn list_of(&mut self, cause: Cause, task: Task) -> &mut EventList {
        // A check that follows a delete must follow its action too.
        let is_delete =
            |group: &Group| task == Task::CheckParent && (group.cause.oid, group.task) == (cause.oid, Task::OnDelete);
        let first = self.groups.iter().position(is_delete).unwrap_or(0);
        let found = self.groups[first..].iter().position(|group| (group.cause, group.task) == (cause, task));
        let place = found.map_or(self.groups.len(), |found| first + found);
        if found.is_none() {
            self.groups.push(Group { cause, task, events: EventList::default(), checks_early: true });
        }
        &mut self.groups[place].events
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.calls.is_empty()
    }

    pub fn has_events_of(&self, table: TableId) -> bool {
        self.groups.iter().map(|group| &group.cause).chain(&self.triggers).any(|cause| cause.table == table)
    }

    /// Whether the recent events should be stored.
    pub fn is_large(&self, execution: &Execution<'_>) -> bool {
        let (bytes, budget) = (self.held.bytes(), execution.connection.core.shard.scratch().budget());
        let share = budget.limit().saturating_sub(budget.used()) / 8;
        bytes > share.min(execution.connection.settings.memory().work).clamp(RECENT_BYTES_MIN, RECENT_BYTES_MAX)
    }

    /// Puts actions first, since one may create the parent that a check looks for. But a later delete must not cascade to a new child
    /// that should fail.
    pub fn sort_groups(&mut self) {
        let deletes = self.groups.iter().filter(|group| group.task == Task::OnDelete);
        let deleted: Vec<u32> = deletes.map(|group| group.cause.oid).collect();
        self.groups.sort_by_key(|group| {
            matches!(group.task, Task::CheckUnique | Task::CheckParent) && !deleted.contains(&group.cause.oid)
        });
    }
}
