//! The functions of replication slots. The coordinator runs them (`coordinator/execution/host/slots.rs`).

use super::Call;
use crate::{
    base::{
        text::positions::number_of,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        host::{self, HostCall},
        kinds::{BOOL, LSN, NAME},
        registry::{Entry, ScalarKernel, scalar},
        resolve::Slot,
    },
};

const RECORD: Slot = Slot::Exact(DataType::of(TypeKind::Record));
const VOID: Slot = Slot::Exact(DataType::of(TypeKind::Void));

/// What these functions ask for.
#[derive(Clone, Debug)]
pub enum SlotCall {
    Create {
        name: String,
        plugin: String,
        is_temporary: bool,
    },
    Drop(String),
    Advance(String, Timestamp),
    Position,
    /// `pg_current_wal_lsn()`.
    EndOfStream,
}

const fn hosted(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    scalar(name, arguments, result, run).volatile().on_coordinator().overridable()
}

pub(crate) const ENTRIES: &[Entry] = &[
    hosted("pg_create_logical_replication_slot", &[NAME, NAME, BOOL, BOOL, BOOL], RECORD, create)
        .optional(3)
        .with_columns(&[("slot_name", NAME), ("lsn", LSN)]),
    hosted("pg_drop_replication_slot", &[NAME], VOID, |_, all| ask(SlotCall::Drop(name(all, 0)))),
    hosted("pg_replication_slot_advance", &[NAME, LSN], RECORD, |_, all| {
        ask(SlotCall::Advance(name(all, 0), Timestamp(all.get(1).map_or(0, number_of))))
    })
    .with_columns(&[("slot_name", NAME), ("end_lsn", LSN)]),
    hosted("distdb_stream_position", &[], LSN, |_, _| ask(SlotCall::Position)),
];

fn ask(call: SlotCall) -> Result<Value> {
    host::call(HostCall::Slot(Box::new(call)))
}

fn name(arguments: &[Value], place: usize) -> String {
    arguments.get(place).and_then(Value::as_text).unwrap_or_default().to_owned()
}

fn create(_: &Call<'_>, all: &[Value]) -> Result<Value> {
    let is_set = |place: usize| all.get(place).and_then(Value::as_bool) == Some(true);
    // The last argument changes nothing, since every slot survives a failover.
    if is_set(3) {
        return Err(Error::unsupported("a replication slot with twophase")
            .with_hint("Leave it out: there are no prepared transactions."));
    }
    ask(SlotCall::Create { name: name(all, 0), plugin: name(all, 1), is_temporary: is_set(2) })
}
