//! Constraint checks and AFTER triggers that wait for the end of a statement or of a transaction.

use crate::{
    base::{ids::TableId, value::Value},
    catalog::{constraint::Deferral, trigger::TriggerEvent},
    error::Result,
    sql::execute::memory::{Budget, Held},
};

/// Work that a changed row causes. Checks name values instead of rows, so later changes of the row need not update them.
#[derive(Clone, Debug)]
pub struct Event {
    /// The table whose row was changed.
    pub table: TableId,
    /// Of the foreign key, the index or the trigger.
    pub oid: u32,
    pub deferral: Deferral,
    pub kind: EventKind,
}

/// What an event asks for.
#[derive(Clone, Debug)]
pub enum EventKind {
    /// A row has got these values in the columns of a foreign key.
    Referencing(Vec<Value>),
    /// A row with this referenced key was deleted, or has got the key `new`.
    Referenced { old: Vec<Value>, new: Option<Vec<Value>> },
    /// A row has got these values in the columns of a deferrable unique index. `key` is the user key to lock for them.
    Unique { values: Vec<Value>, key: Vec<u8> },
    /// An AFTER trigger, with the live columns of the rows. A statement trigger has none.
    Trigger { event: TriggerEvent, old: Option<Vec<Value>>, new: Option<Vec<Value>> },
}

impl Event {
    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        let of =
            |values: &Vec<Value>| values.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum::<usize>();
        size_of::<Entry>()
            + match &self.kind {
                EventKind::Referencing(values) => of(values),
                EventKind::Referenced { old, new } => of(old) + new.as_ref().map_or(0, of),
                EventKind::Unique { values, key } => of(values) + key.len(),
                EventKind::Trigger { old, new, .. } => old.iter().chain(new).map(of).sum(),
            }
    }
}

struct Entry {
    event: Event,
    /// The statement that deferred it.
    statement: u32,
    /// The statement that has run it. If that is rolled back, the event is pending again.
    run_by: Option<u32>,
}

/// One SET CONSTRAINTS for one constraint, or for all.
struct Mode {
    statement: u32,
    oid: Option<u32>,
    is_deferred: bool,
}

/// The deferred events of a transaction, and its SET CONSTRAINTS. Both carry statement numbers, the unit of rollback.
#[derive(Default)]
pub struct DeferredChecks {
    /// In the order of their statements.
    entries: Vec<Entry>,
    pending: usize,
    modes: Vec<Mode>,
    held: Option<Held>,
}

impl DeferredChecks {
    /// Whether no event is pending.
    pub fn is_empty(&self) -> bool {
        self.pending == 0
    }

    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        self.held.as_ref().map_or(0, Held::bytes)
    }

    /// Whether an event of a table is pending.
    pub fn has_events_of(&self, table: TableId) -> bool {
        self.entries.iter().any(|entry| entry.run_by.is_none() && entry.event.table == table)
    }

    /// Whether an event waits for the end of the transaction.
    pub fn is_deferred(&self, event: &Event) -> bool {
        is_deferred(&self.modes, event)
    }

    /// Adds an event; 53200 when the core has no memory for it.
    pub fn defer(&mut self, event: Event, statement: u32, budget: &Budget) -> Result<()> {
        let bytes = event.bytes();
        self.entries.push(Entry { event, statement, run_by: None });
        self.pending += 1;
        self.held.get_or_insert_with(|| budget.hold(0)).grow(bytes)
    }

    /// Records SET CONSTRAINTS for one constraint, or for all.
    pub fn set_mode(&mut self, oid: Option<u32>, is_deferred: bool, statement: u32, budget: &Budget) -> Result<()> {
        self.modes.push(Mode { statement, oid, is_deferred });
        self.held.get_or_insert_with(|| budget.hold(0)).grow(size_of::<Mode>())
    }

    /// Up to `limit` pending events that are no longer deferred, or at the commit any, marked as run by `statement`. The
    /// search begins at `next`, which it advances.
    pub fn take(&mut self, next: &mut usize, limit: usize, is_commit: bool, statement: u32) -> Vec<Event> {
        let mut taken = Vec::new();
        while let Some(entry) = self.entries.get_mut(*next).filter(|_| taken.len() < limit) {
            *next += 1;
            if entry.run_by.is_none() && (is_commit || !is_deferred(&self.modes, &entry.event)) {
                entry.run_by = Some(statement);
                taken.push(entry.event.clone());
            }
        }
        self.pending -= taken.len();
        taken
    }

    /// Undoes what the statements from this number on have done.
    pub fn discard_from(&mut self, statement: u32) {
        let (entries, modes) = (&mut self.entries, &mut self.modes);
        let discarded = entries.drain(entries.partition_point(|entry| entry.statement < statement)..);
        let mut freed: usize = discarded.map(|entry| entry.event.bytes()).sum();
        freed += modes.drain(modes.partition_point(|mode| mode.statement < statement)..).count() * size_of::<Mode>();
        for entry in entries.iter_mut() {
            entry.run_by = entry.run_by.filter(|by| *by < statement);
        }
        self.pending = entries.iter().filter(|entry| entry.run_by.is_none()).count();
        if let Some(held) = &mut self.held {
            held.change(held.bytes().saturating_sub(freed));
        }
    }
}

fn is_deferred(modes: &[Mode], event: &Event) -> bool {
    let set = || modes.iter().rfind(|mode| mode.oid.is_none_or(|oid| oid == event.oid));
    event.deferral.is_deferrable()
        && set().map_or(event.deferral == Deferral::InitiallyDeferred, |mode| mode.is_deferred)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(oid: u32) -> Event {
        let kind = EventKind::Referencing(vec![Value::Int4(1)]);
        Event { table: TableId(1), oid, deferral: Deferral::InitiallyDeferred, kind }
    }

    #[test]
    fn a_rollback_restores_events_and_modes() {
        let (mut checks, budget) = (DeferredChecks::default(), Budget::unlimited());
        checks.defer(event(7), 1, &budget).unwrap();
        checks.defer(event(8), 2, &budget).unwrap();
        checks.set_mode(Some(7), false, 3, &budget).unwrap();
        assert_eq!(checks.take(&mut 0, 10, false, 3).iter().map(|event| event.oid).collect::<Vec<_>>(), [7]);
        checks.discard_from(2);
        assert!(checks.is_deferred(&event(7)));
        assert_eq!(checks.take(&mut 0, 10, true, 4).iter().map(|event| event.oid).collect::<Vec<_>>(), [7]);
        assert!(checks.is_empty());
        checks.discard_from(1);
        assert_eq!(budget.used(), 0);
    }
}
