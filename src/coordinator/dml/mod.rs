//! INSERT, UPDATE, DELETE and COPY, as functions of an [`Execution`].

pub mod copy;
mod insert;
mod modify;
mod multi;
mod query_driven;
mod upsert;

use crate::{
    coordinator::execution::{Execution, kept::Kept},
    error::{Error, Result},
    sql::{
        expr::Context,
        plan::{Body, Insert},
    },
};
use insert::run_insert;
use modify::{run_delete, run_update};
use query_driven::change_found;
use std::sync::Arc;
use upsert::run_upsert;

/// How many rows were changed, and what RETURNING asks for.
pub async fn run_change(execution: &mut Execution<'_>, body: &Body, context: &Arc<Context>) -> Result<(u64, Kept)> {
    match body {
        Body::Insert(insert) if insert.table.is_multi() => {
            Box::pin(multi::run_insert(execution, insert, context)).await
        }
        Body::ChangeFound(change) if change.table.is_multi() => {
            Box::pin(multi::run_modify(execution, change, context)).await
        }
        // Boxed: it is much larger than the rest, and rarer.
        Body::Insert(insert @ Insert { on_conflict: Some(on_conflict), .. }) => {
            Box::pin(run_upsert(execution, insert, on_conflict, context)).await
        }
        Body::Insert(insert) => run_insert(execution, insert, context).await,
        Body::Update(update) => run_update(execution, update, context).await,
        Body::Delete(delete) => run_delete(execution, delete, context).await,
        Body::ChangeFound(change) => Box::pin(change_found(execution, change, context)).await,
        _ => Err(Error::internal("not a change")),
    }
}
