//! The trigger function `suppress_redundant_updates_trigger`, which skips an UPDATE of a row that would stay as it is.

use crate::{
    base::{fiber, sqlstate::SqlState, value::Value},
    catalog::trigger::{Trigger, TriggerEvent, TriggerTiming},
    error::{Error, Result},
};

/// Triggers store it.
pub const OID: u32 = 1291;
pub const NAME: &str = "suppress_redundant_updates_trigger";

/// Fails for a trigger with this function that could never run.
pub fn check(trigger: &Trigger) -> Result<()> {
    let is_before_rows = trigger.timing == TriggerTiming::Before && trigger.for_each_row;
    if is_before_rows && trigger.events.iter().all(|event| *event == TriggerEvent::Update) {
        return Ok(());
    }
    Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, "this trigger cannot suppress updates")
        .with_hint("Make it BEFORE UPDATE and FOR EACH ROW."))
}

/// Whether two rows would be stored alike. Equality is not enough: 1.0 equals 1.00, and a day equals 24 hours.
pub fn is_unchanged(old: &[Value], new: &[Value]) -> bool {
    let is_same = |(old, new): (&Value, &Value)| {
        fiber::charge(50 + old.heap_bytes());
        match (old, new) {
            (Value::Text(old), Value::Text(new)) => old == new,
            (Value::Bytea(old), Value::Bytea(new)) => old == new,
            _ => crate::sql::expr::identity::same_value(old, new),
        }
    };
    old.len() == new.len() && old.iter().zip(new).all(is_same)
}
