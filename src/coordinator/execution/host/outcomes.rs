//! Serves the host calls for the id of the running transaction and the status of any (`kv/outcomes.rs`).

use crate::{
    base::{boxed::boxed, ids::TransactionId, value::Value},
    coordinator::execution::Execution,
    error::Result,
    kv::outcomes::{self, OutcomeRow, Status},
    sql::{expr::functions::transactions::OutcomeCall, statement::MultiUse},
};

/// Answers one call.
pub async fn serve(execution: &mut Execution<'_>, call: OutcomeCall) -> Result<Value> {
    let (kv, cancel) = (execution.connection.core.shard.kv().clone(), execution.connection.cancel.clone());
    match call {
        OutcomeCall::Id => {
            // A statement on multi-leader tables alone has no commit, and must work without the system tablet.
            let is_recorded = execution.state.admission.multi_use() != MultiUse::Only;
            let open = execution.connection.open_transaction();
            let id = open.kv.id();
            if is_recorded && open.pending.outcome.is_none() {
                open.pending.outcome = Some(cancel.race(OutcomeRow::create(&kv, id)).await?);
            }
            Ok(Value::Int8(id.0 as i64))
        }
        OutcomeCall::IdIfAssigned => {
            let open = execution.connection.transaction.as_ref().filter(|open| open.pending.outcome.is_some());
            match open.is_some() || execution.connection.kv().is_some_and(|kv| !kv.participants().is_empty()) {
                true => boxed(serve(execution, OutcomeCall::Id)).await,
                false => Ok(Value::Null),
            }
        }
        OutcomeCall::Status(id) => Ok(match cancel.race(outcomes::status(&kv, TransactionId(id as u64))).await? {
            None => Value::Null,
            Some(Status::InProgress) => Value::text("in progress"),
            Some(Status::Committed) => Value::text("committed"),
            Some(Status::Aborted) => Value::text("aborted"),
        }),
    }
}
