//! The functions of sequences as a session sees them: privileges, `currval` and `lastval`.

use crate::{
    base::{boxed::boxed, sqlstate::SqlState, value::Value},
    catalog::{
        Object, Privileges, TEMPORARY_SCHEMA,
        sequence::{Sequence, SequenceRun, SequenceValue},
    },
    coordinator::{
        execution::sequences::{current_state, exhausted, next_values, sequence_changes::set_value, take_values},
        state::{connection::Connection, drawn::SessionSequences},
    },
    error::{Error, Result},
    sql::expr::host::SequenceCall,
};
use std::sync::Arc;

impl SessionSequences {
    /// Answers a call. `is_for_multi` says that its statement uses only multi-leader tables.
    pub async fn serve(&self, connection: &Connection, call: SequenceCall, is_for_multi: bool) -> Result<Value> {
        let (core, cancel) = (&*connection.core, &*connection.cancel);
        let to_read = [Privileges::USAGE, Privileges::SELECT];
        Ok(match call {
            SequenceCall::Next { oid, checks_privileges, wanted } => {
                let any_of = if checks_privileges { &[Privileges::USAGE, Privileges::UPDATE][..] } else { &[] };
                let sequence = find_writable(connection, oid, any_of, "nextval()")?;
                let run = match take_values(core, &sequence, is_for_multi, wanted) {
                    Some(run) => run,
                    None if sequence.schema == TEMPORARY_SCHEMA => {
                        SequenceRun::of(next_temporary(connection, &sequence)?)
                    }
                    // Boxed: every value would have to have room for a transaction.
                    None => boxed(next_values(connection, sequence, is_for_multi, wanted)).await?,
                };
                self.remember((oid, run.last()), true, || connection.catalog());
                match run.count {
                    1 => Value::Int8(run.first),
                    count => Value::Record([run.first, count, run.increment].map(Value::Int8).into()),
                }
            }
            SequenceCall::Current(oid) => {
                let sequence = find(connection, oid, &to_read)?;
                self.drawn(oid).ok_or_else(|| undefined(&format!("currval of sequence \"{}\"", sequence.name)))?
            }
            SequenceCall::Last => {
                let last = self.values().last.filter(|oid| connection.catalog().sequence(*oid).is_some());
                let oid = find(connection, last.ok_or_else(|| undefined("lastval"))?, &to_read)?.oid;
                self.drawn(oid).ok_or_else(|| undefined("lastval"))?
            }
            SequenceCall::Set { oid, value, is_called } => {
                let sequence = find_writable(connection, oid, &[Privileges::UPDATE], "setval()")?;
                check_bounds(&sequence, value)?;
                let new = SequenceValue { last_value: value, is_called };
                match sequence.schema {
                    TEMPORARY_SCHEMA => connection.temporary.counters.set_value(&sequence, new),
                    _ => boxed(set_value(connection, sequence, new)).await?,
                }
                if is_called {
                    self.remember((oid, value), false, || connection.catalog());
                }
                Value::Int8(value)
            }
            SequenceCall::Read { oid, as_relation } => {
                // The binder has recorded SELECT on the relation, for the owner of the view if one reads it.
                let sequence = find(connection, oid, if as_relation { &[] } else { &to_read[..] })?;
                let catalog = connection.catalog();
                let (value, left) = cancel.race(Box::pin(current_state(&core.shard, &catalog, &sequence))).await?;
                Value::Record([Value::Int8(value.last_value), Value::Int8(left), Value::Bool(value.is_called)].into())
            }
        })
    }

    fn drawn(&self, oid: u32) -> Option<Value> {
        self.values().current.get(&oid).copied().map(Value::Int8)
    }
}

fn next_temporary(connection: &Connection, sequence: &Sequence) -> Result<i64> {
    let counters = &connection.temporary.counters;
    let next = sequence.options.after(counters.value(sequence)).ok_or_else(|| exhausted(sequence))?;
    counters.set_value(sequence, SequenceValue { last_value: next, is_called: true });
    Ok(next)
}

/// A sequence on which the session has one of these privileges, if any are given.
fn find(connection: &Connection, oid: u32, any_of: &[Privileges]) -> Result<Arc<Sequence>> {
    let catalog = connection.catalog();
    let is_here = |schema| catalog.schema(schema).is_some_and(|schema| schema.database == connection.database);
    let Some(sequence) = catalog.sequence(oid).filter(|sequence| is_here(sequence.schema)) else {
        let other = catalog.relation_by_oid(oid).and_then(|relation| catalog.relation_name(relation));
        return Err(match other.filter(|(schema, _)| is_here(*schema)) {
            Some((_, name)) => Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence")),
            None => Error::new(SqlState::UNDEFINED_TABLE, format!("relation with OID {oid} does not exist")),
        });
    };
    let role = connection.actor(&catalog).role;
    if !any_of.is_empty() && !any_of.iter().any(|privilege| catalog.allows(role, Object::Sequence(oid), *privilege)) {
        let message = format!("permission denied for sequence {}", sequence.name);
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .with_hint(format!("Its owner can GRANT {} on it.", any_of[0].names())));
    }
    Ok(sequence.clone())
}

fn find_writable(connection: &Connection, oid: u32, any_of: &[Privileges], function: &str) -> Result<Arc<Sequence>> {
    let sequence = find(connection, oid, any_of)?;
    match connection.check_writable(function) {
        Err(error) if !connection.catalog().is_temporary(sequence.schema) => Err(error),
        _ => Ok(sequence),
    }
}

fn check_bounds(sequence: &Sequence, value: i64) -> Result<()> {
    let (name, min, max) = (&sequence.name, sequence.options.min, sequence.options.max);
    if (min..=max).contains(&value) {
        return Ok(());
    }
    let message = format!("setval: value {value} is out of bounds for sequence \"{name}\" ({min}..{max})");
    Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
}

fn undefined(what: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{what} is not yet defined in this session"))
        .with_hint("Call nextval first.")
}
