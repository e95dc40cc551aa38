//! Reads the rows that a claim may take (`dml/claim.rs`), without a transaction.

use super::{may_read_ranges, view_of};
use crate::{
    base::batch::Batch,
    coordinator::execution::{
        Execution,
        program::{Mode, Reads, Run},
    },
    sql::{expr::Context, program::ReadProgram},
    txn::Snapshot,
};
use std::pin::pin;

/// The first rows of a range.
pub struct Candidates {
    /// Without rows it may have any columns.
    pub rows: Batch,
    /// The range may have more.
    pub is_partial: bool,
    /// While it is open, the tablets keep all later changes of the rows.
    pub snapshot: Snapshot,
}

/// Reads a page at a new snapshot. After `None` the general plan must run, which also reports any error.
pub async fn read_candidates(
    execution: &mut Execution<'_>,
    page: &ReadProgram,
    context: &Context,
) -> Option<Candidates> {
    may_read_ranges(execution).then_some(())?;
    let (view, snapshot) = view_of(execution, page, true);
    let (shard, catalog) = (&execution.connection.core.shard, &*context.session.catalog);
    let (parameters, reads) = (&context.parameters[..], Reads::default());
    let mut run = Run { shard, catalog, parameters, context: Some(context), view, mode: Mode::Leaders, reads };
    let reading = pin!(async { Ok(run.page(page).await) });
    let (rows, is_partial) = execution.connection.cancel.race(reading).await.ok()?.ok()?;
    Some(Candidates { rows, is_partial, snapshot: snapshot? })
}
