//! `pg_logical_emit_message`. The coordinator runs it (`coordinator/execution/host/messages.rs`).

use super::Call;
use crate::{
    base::{features::Feature, value::Value},
    error::Result,
    sql::expr::{
        host::{self, HostCall},
        kinds::{BOOL, BYTEA, LSN, TEXT},
        registry::{Entry, scalar},
        resolve::Slot,
    },
};

pub(super) const EMIT_MESSAGE: &str = "pg_logical_emit_message";

/// The arguments of a call. The content is text or `bytea`.
#[derive(Clone, Debug)]
pub struct MessageCall {
    pub is_transactional: bool,
    pub prefix: Value,
    pub content: Value,
}

const fn hosted(arguments: &'static [Slot]) -> Entry {
    scalar(EMIT_MESSAGE, arguments, LSN, emit)
        .optional(1)
        .volatile()
        .on_coordinator()
        .needs_feature(Feature::ExactChanges)
}

pub(crate) const ENTRIES: &[Entry] = &[hosted(&[BOOL, TEXT, TEXT, BOOL]), hosted(&[BOOL, TEXT, BYTEA, BOOL])];

/// `flush` changes nothing, since every commit is synced.
fn emit(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [is_transactional, prefix, content, ..] = arguments else { return Ok(Value::Null) };
    let is_transactional = is_transactional.as_bool() == Some(true);
    let call = MessageCall { is_transactional, prefix: prefix.clone(), content: content.clone() };
    host::call(HostCall::Message(Box::new(call)))
}
