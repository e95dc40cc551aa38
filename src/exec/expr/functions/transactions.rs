//! The functions of transaction ids and outcomes. All are host calls.

use super::{Call, integer};
use crate::{
    base::value::Value,
    error::Result,
    sql::expr::{
        host::{self, HostCall},
        kinds::{INT8, TEXT},
        registry::{Entry, scalar},
    },
};

/// What these functions ask of the session.
#[derive(Clone, Copy, Debug)]
pub enum OutcomeCall {
    /// The transaction's id. Its outcome is recorded from here on.
    Id,
    /// The same if it has written, or has asked for its id before; otherwise NULL.
    IdIfAssigned,
    Status(i64),
}

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("txid_current", &[], INT8, id).stable().on_coordinator(),
    scalar("pg_current_xact_id", &[], INT8, id).stable().on_coordinator(),
    scalar("txid_current_if_assigned", &[], INT8, id_if_assigned).stable().on_coordinator(),
    scalar("pg_current_xact_id_if_assigned", &[], INT8, id_if_assigned).stable().on_coordinator(),
    scalar("txid_status", &[INT8], TEXT, status).volatile().on_coordinator(),
    scalar("pg_xact_status", &[INT8], TEXT, status).volatile().on_coordinator(),
];

fn id(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    // Without a host, the outcome is not recorded.
    Ok(host::call(HostCall::Outcome(OutcomeCall::Id)).unwrap_or(Value::Int8(call.context.transaction_id as i64)))
}

fn id_if_assigned(_: &Call<'_>, _: &[Value]) -> Result<Value> {
    host::call(HostCall::Outcome(OutcomeCall::IdIfAssigned))
}

fn status(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    host::call(HostCall::Outcome(OutcomeCall::Status(integer(arguments, 0)?)))
}
