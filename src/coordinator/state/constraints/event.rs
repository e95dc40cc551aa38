//! The work that a changed row causes, and its encoding for a row store.

use crate::{
    base::{
        ids::{RoleId, TableId},
        value::Value,
    },
    catalog::{constraint::Deferral, trigger::TriggerEvent},
    error::{Error, Result},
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
    /// An AFTER trigger, with the live columns of the rows. A statement trigger has none. It runs as `role`, which queued it.
    Trigger { event: TriggerEvent, role: RoleId, old: Option<Vec<Value>>, new: Option<Vec<Value>> },
}

/// The constraint or trigger of an event, on its table. Events of one cause are all deferred, or none is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    pub table: TableId,
    pub oid: u32,
    pub is_deferrable: bool,
    pub is_initially_deferred: bool,
}

/// The kinds of events in a row store.
const REFERENCING: u8 = 0;
const REFERENCED: u8 = 1;
const UNIQUE: u8 = 2;
const TRIGGER: u8 = 3;

impl Event {
    pub fn cause(&self) -> Cause {
        let is_initially_deferred = self.deferral == Deferral::InitiallyDeferred;
        Cause { table: self.table, oid: self.oid, is_deferrable: self.deferral.is_deferrable(), is_initially_deferred }
    }

    /// The event and a statement number as one record. Its numbers are packed, since they would outweigh a short key otherwise.
    pub fn into_value(self, statement: u32) -> Value {
        let (kind, event, role, first, second) = match self.kind {
            EventKind::Referencing(values) => (REFERENCING, 0, 0, Some(values), Value::Null),
            EventKind::Referenced { old, new } => (REFERENCED, 0, 0, Some(old), record(new)),
            EventKind::Unique { values, key } => (UNIQUE, 0, 0, Some(values), Value::Bytea(key.into())),
            EventKind::Trigger { event, role, old, new } => (TRIGGER, event as u8, role.0, old, record(new)),
        };
        let numbers = [self.table.0, self.oid, role, statement];
        let numbers = numbers.into_iter().rfold(0_u128, |all, number| (all << 32) | u128::from(number));
        let tags = u32::from_le_bytes([kind, event, self.deferral as u8, 0]);
        Value::Record([Value::Uuid(numbers.to_le_bytes()), Value::Oid(tags), record(first), second].into())
    }

    /// The reverse of [`Event::into_value`].
    pub fn from_value(value: &Value) -> Result<(Event, u32)> {
        decode(value).ok_or_else(|| Error::internal("a stored event cannot be read"))
    }

    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        let of =
            |values: &Vec<Value>| values.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum::<usize>();
        size_of::<Event>()
            + match &self.kind {
                EventKind::Referencing(values) => of(values),
                EventKind::Referenced { old, new } => of(old) + new.as_ref().map_or(0, of),
                EventKind::Unique { values, key } => of(values) + key.len(),
                EventKind::Trigger { old, new, .. } => old.iter().chain(new).map(of).sum(),
            }
    }
}

fn record(values: Option<Vec<Value>>) -> Value {
    values.map_or(Value::Null, |values| Value::Record(values.into()))
}

fn fields(record: &Value) -> Option<Vec<Value>> {
    if let Value::Record(values) = record { Some(values.to_vec()) } else { None }
}

fn decode(value: &Value) -> Option<(Event, u32)> {
    use TriggerEvent::{Delete, Insert, Truncate, Update};
    let Value::Record(parts) = value else { return None };
    let [Value::Uuid(numbers), Value::Oid(tags), first, second] = &parts[..] else { return None };
    let [table, oid, role, statement] =
        [0_u32, 32, 64, 96].map(|shift| (u128::from_le_bytes(*numbers) >> shift) as u32);
    let [kind, event, deferral, _] = tags.to_le_bytes();
    let kind = match (kind, second) {
        (REFERENCING, _) => EventKind::Referencing(fields(first)?),
        (REFERENCED, _) => EventKind::Referenced { old: fields(first)?, new: fields(second) },
        (UNIQUE, Value::Bytea(key)) => EventKind::Unique { values: fields(first)?, key: key.to_vec() },
        (TRIGGER, _) => {
            let event = [Insert, Delete, Update, Truncate].into_iter().find(|known| *known as u8 == event)?;
            EventKind::Trigger { event, role: RoleId(role), old: fields(first), new: fields(second) }
        }
        _ => return None,
    };
    let deferrals = [Deferral::NotDeferrable, Deferral::InitiallyImmediate, Deferral::InitiallyDeferred];
    let deferral = deferrals.into_iter().find(|known| *known as u8 == deferral)?;
    Some((Event { table: TableId(table), oid, deferral, kind }, statement))
}
