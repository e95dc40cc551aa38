//! Constraint checks and AFTER triggers that wait for the end of a transaction.
//!
//! Events are appended to a row store and never changed there. The events of one cause run in order, so one position tells which of them
//! are pending. A rollback does no I/O: it restores these positions from an undo log, drops whole segments of the store, and hides the
//! later statements of the last one.

mod event;

pub use event::{Cause, Event, EventKind};

use crate::{
    base::ids::TableId,
    error::{Error, Result},
    fragment::scratch::{RowStore, Scratch, SpillLimits},
    sql::execute::memory::{Budget, Held},
};
use std::collections::BTreeMap;

/// Stored events are read and run until they reach this number or this size.
pub const EVENTS_AT_ONCE: usize = 4096;
pub const EVENT_BYTES_AT_ONCE: usize = 1 << 20;
const SEGMENT_EVENTS: u64 = 1024;

/// Consecutive events of the store.
struct Segment {
    start: u64,
    first_statement: u32,
    last_statement: u32,
    /// Its events of statements after `last_statement` were rolled back. It takes no more.
    is_cut: bool,
}

/// One SET CONSTRAINTS for one constraint, or for all.
struct Mode {
    statement: u32,
    oid: Option<u32>,
    is_deferred: bool,
}

/// The SET CONSTRAINTS of a transaction, for the one that continues it after an early commit.
pub struct ConstraintModes(Vec<Mode>);

/// Where the pending events of a cause began before a statement changed that.
struct Undo {
    statement: u32,
    cause: Cause,
    pending_from: Option<u64>,
}

/// The deferred events of a transaction, and its SET CONSTRAINTS. Both carry statement numbers, the unit of rollback.
#[derive(Default)]
pub struct DeferredChecks {
    /// In the order of their statements.
    events: Option<Box<RowStore>>,
    segments: Vec<Segment>,
    /// The causes that have pending events, with the position from which on all their events are pending.
    pending: BTreeMap<Cause, u64>,
    undo: Vec<Undo>,
    modes: Vec<Mode>,
    held: Option<Held>,
}

impl DeferredChecks {
    /// Whether no event is pending.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether an event of a table is pending.
    pub fn has_events_of(&self, table: TableId) -> bool {
        self.pending.keys().any(|cause| cause.table == table)
    }

    /// Whether events of this cause wait for the end of the transaction.
    pub fn is_deferred(&self, cause: Cause) -> bool {
        let set = || self.modes.iter().rfind(|mode| mode.oid.is_none_or(|oid| oid == cause.oid));
        cause.is_deferrable && set().map_or(cause.is_initially_deferred, |mode| mode.is_deferred)
    }

    /// Adds an event. After an error, `statement` must be rolled back.
    pub async fn defer(
        &mut self,
        event: Event,
        statement: u32,
        (scratch, limits): (&Scratch, SpillLimits),
    ) -> Result<()> {
        let start = self.end();
        match self.segments.last_mut().filter(|last| !last.is_cut && start - last.start < SEGMENT_EVENTS) {
            Some(last) => last.last_statement = statement,
            None => {
                self.segments.push(Segment {
                    start,
                    first_statement: statement,
                    last_statement: statement,
                    is_cut: false,
                });
            }
        }
        if !self.pending.contains_key(&event.cause()) {
            self.set_pending(event.cause(), Some(start), statement);
        }
        let events = self.events.get_or_insert_with(|| Box::new(RowStore::new(scratch, limits)));
        events.set_limits(limits);
        events.push_value(event.into_value(statement)).await?;
        self.charge(scratch.budget())
    }

    /// Records SET CONSTRAINTS for one constraint, or for all.
    pub fn set_mode(&mut self, oid: Option<u32>, is_deferred: bool, statement: u32, budget: &Budget) -> Result<()> {
        self.modes.push(Mode { statement, oid, is_deferred });
        self.charge(budget)
    }

    /// A copy of the modes. They precede every statement of the transaction that inherits them, so no rollback there undoes them.
    pub fn modes(&self) -> ConstraintModes {
        ConstraintModes(self.modes.iter().map(|mode| Mode { statement: 0, ..*mode }).collect())
    }

    /// Takes over the modes of the transaction that this one continues.
    pub fn inherit(&mut self, ConstraintModes(mut modes): ConstraintModes) {
        modes.append(&mut self.modes);
        self.modes = modes;
    }

    /// Marks the next pending events that are no longer deferred, or at the commit any, as run by `statement`, and returns them. The
    /// list is empty where only other events were read. `None` if none is left.
    pub async fn take(&mut self, is_commit: bool, statement: u32) -> Result<Option<Vec<Event>>> {
        let mut due = self.pending.clone();
        due.retain(|cause, _| is_commit || !self.is_deferred(*cause));
        let Some(first) = due.values().copied().min() else { return Ok(None) };
        let events = self.events.as_mut().ok_or_else(|| Error::internal("deferred events are lost"))?;
        let (mut taken, mut position, mut bytes) = (Vec::new(), first, 0);
        while position - first < EVENTS_AT_ONCE as u64
            && bytes < EVENT_BYTES_AT_ONCE
            && let Some(batch) = events.read(position, EVENTS_AT_ONCE).await?
        {
            bytes += batch.bytes();
            for value in batch.columns.iter().flat_map(|column| column.values()) {
                let (event, deferred_by) = Event::from_value(&value)?;
                let segment = &self.segments[self.segments.partition_point(|segment| segment.start <= position) - 1];
                let is_rolled_back = segment.is_cut && deferred_by > segment.last_statement;
                if !is_rolled_back && due.get(&event.cause()).is_some_and(|from| *from <= position) {
                    taken.push(event);
                }
                position += 1;
            }
        }
        let next = (position < self.end()).then_some(position);
        for (cause, _) in due.into_iter().filter(|(_, from)| *from <= position) {
            self.set_pending(cause, next, statement);
        }
        Ok(Some(taken))
    }

    /// Undoes what the statements from this number on have done.
    pub fn discard_from(&mut self, statement: u32) {
        self.modes.truncate(self.modes.partition_point(|mode| mode.statement < statement));
        while let Some(undo) = self.undo.pop_if(|undo| undo.statement >= statement) {
            self.replace_pending(undo.cause, undo.pending_from);
        }
        while let Some(segment) = self.segments.pop_if(|segment| segment.first_statement >= statement) {
            if let Some(events) = &mut self.events {
                events.truncate(segment.start);
            }
        }
        if let Some(last) = self.segments.last_mut().filter(|last| last.last_statement >= statement) {
            (last.last_statement, last.is_cut) = (statement - 1, true);
        }
        let bytes = self.bytes();
        if let Some(held) = &mut self.held {
            held.change(bytes);
        }
    }

    fn end(&self) -> u64 {
        self.events.as_deref().map_or(0, RowStore::len)
    }

    fn set_pending(&mut self, cause: Cause, from: Option<u64>, statement: u32) {
        let pending_from = self.replace_pending(cause, from);
        self.undo.push(Undo { statement, cause, pending_from });
    }

    fn replace_pending(&mut self, cause: Cause, from: Option<u64>) -> Option<u64> {
        match from {
            Some(from) => self.pending.insert(cause, from),
            None => self.pending.remove(&cause),
        }
    }

    /// The memory that it holds outside the store.
    fn bytes(&self) -> usize {
        size_of_val(&self.segments[..]) + size_of_val(&self.undo[..]) + size_of_val(&self.modes[..])
    }

    fn charge(&mut self, budget: &Budget) -> Result<()> {
        let bytes = self.bytes();
        let held = self.held.get_or_insert_with(|| budget.hold(0));
        held.grow(bytes.saturating_sub(held.bytes()))
    }
}
