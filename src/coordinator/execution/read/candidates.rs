//! Reads the rows that a claim may take (`dml/claim.rs`), without a transaction.

use super::{may_read_ranges, view_of};
use crate::{
    base::batch::Batch,
    coordinator::execution::{
        Execution,
        program::{Mode, Pages, Reads, Run},
    },
    sql::{expr::Context, program::ReadProgram},
    txn::{ReadView, Snapshot},
};
use std::pin::pin;

/// The pages of one range, all at one snapshot.
pub struct Candidates {
    view: ReadView,
    /// While it is open, the tablets keep all later changes of the rows.
    pub snapshot: Snapshot,
    pages: Pages,
}

impl Candidates {
    /// Takes a new snapshot. After `None` the general plan must run.
    pub fn open(execution: &mut Execution<'_>, page: &ReadProgram) -> Option<Candidates> {
        may_read_ranges(execution).then_some(())?;
        let (view, snapshot) = view_of(execution, page, true);
        Some(Candidates { view, snapshot: snapshot?, pages: Pages::default() })
    }

    /// The rows of a page, and whether the range may have more. Without rows the batch may have any columns. After `None` the general
    /// plan must run, which also reports any error.
    pub async fn read(
        &self,
        execution: &Execution<'_>,
        page: &ReadProgram,
        context: &Context,
    ) -> Option<(Batch, bool)> {
        let (shard, catalog, view) = (&execution.connection.core.shard, &*context.session.catalog, self.view);
        let (parameters, reads, pages) = (&context.parameters[..], Reads::default(), Some(&self.pages));
        let mut run =
            Run { shard, catalog, parameters, context: Some(context), view, mode: Mode::Leaders, reads, pages };
        let reading = pin!(async { Ok(run.page(page).await) });
        execution.connection.cancel.race(reading).await.ok()?.ok()
    }
}
