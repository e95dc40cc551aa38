//! Whether what a transaction has read would be the same at a later snapshot.
//!
//! Both snapshots are read and compared, row by row and only in the columns that were read. That is dearer than a look at
//! versions and right in more cases: a row that was changed in other columns, or changed and changed back, is the same.
//! The transaction's own writes are left aside: they lie over both snapshots alike. Of a scan under a limit, only the first rows
//! may count (`sql/plan/first_rows.rs`).

use super::{owner::TabletContext, source::Source};
use crate::{
    base::{
        batch::Batch,
        ids::{IndexId, KeyspaceId},
        limits::REREAD_ROWS_MAX,
        position::Intervals,
        row,
        time::Timestamp,
    },
    catalog::{Catalog, Index},
    error::Result,
    rpc::Reread,
    sql::{
        execute::{self, Executor},
        expr::{Context, select_at_once},
        plan::{Scan, first_rows::rows_used},
    },
    txn::ReadView,
};

impl TabletContext {
    /// Whether the reads give the same at both snapshots; `false` also when there is too much to compare.
    pub(super) async fn reread(&self, reads: &[Reread], from: Timestamp, to: Timestamp) -> Result<bool> {
        let (before, after) = (ReadView::at(from), ReadView::at(to));
        let (mut rows_left, catalog) = (REREAD_ROWS_MAX, self.fragments.catalog());
        for read in reads {
            let same = match read {
                Reread::Key(key) => {
                    rows_left = rows_left.saturating_sub(1);
                    // Of a table that was emptied, dropped or written anew nothing is left to compare.
                    let Some((keyspace, position)) = catalog.position_of_key(key) else { return Ok(false) };
                    // It does not matter whether other keys have come or gone.
                    let owned = self.owned_at(keyspace.id, [before, after]).await?;
                    if !owned.is_some_and(|both| both.iter().all(|owned| owned.contains(&position))) {
                        return Ok(false);
                    }
                    let (before, after) = (self.value_at(&before, key).await?, self.value_at(&after, key).await?);
                    before == after
                }
                Reread::Scans { plan, context } => {
                    let executor = Executor::new(plan, context.clone())?;
                    let mut same = true;
                    for source in executor.sources() {
                        // Rows that were brought from other cores are not compared.
                        let execute::Source::Scan(scan) = source else { return Ok(false) };
                        // No other transaction writes to it.
                        if scan.table.storage.is_temporary() || has_uncommitted_keyspace(&catalog, scan) {
                            continue;
                        }
                        if is_outdated(&catalog, scan) {
                            return Ok(false);
                        }
                        let Some(positions) = self.owned_throughout(scan.keyspace(), [before, after]).await? else {
                            return Ok(false);
                        };
                        let open = |view| Source::new(self.clone(), scan.clone(), &positions, context, view);
                        let used = (scan, &**context, rows_used(plan, context));
                        same = same && self.same_rows([open(before)?, open(after)?], used, &mut rows_left).await?;
                    }
                    same
                }
            };
            if !same || rows_left == 0 {
                return Ok(false);
            }
            self.fragments.env().yield_if_needed().await;
        }
        self.recheck_lease().await?;
        Ok(true)
    }

    /// The tablet's positions in a keyspace, if they are the same at both times.
    pub(super) async fn owned_throughout(
        &self,
        keyspace: KeyspaceId,
        views: [ReadView; 2],
    ) -> Result<Option<Intervals>> {
        Ok(self.owned_at(keyspace, views).await?.and_then(|[before, after]| (before == after).then_some(after)))
    }

    /// The tablet's positions in a keyspace at each of two times.
    async fn owned_at(&self, keyspace: KeyspaceId, [before, after]: [ReadView; 2]) -> Result<Option<[Intervals; 2]>> {
        let (from, to) = (before.snapshot, after.snapshot);
        let ownership = self.transactions.ownership(&ReadView { snapshot: Timestamp::MAX, ..after }).await;
        let ownership = ownership.map_err(|failure| self.error(failure))?;
        let periods = |at| ownership.as_ref()?.since(keyspace, at);
        Ok(match periods(from).zip(periods(to)) {
            Some(([before, ..], [after, ..])) => Some([before.owned.clone(), after.owned.clone()]),
            Some(_) => None,
            // They have never changed, so any catalog knows them.
            None => self.fragments.catalog().keyspace(keyspace).map(|it| [it.owned_by(self.id), it.owned_by(self.id)]),
        })
    }

    pub(super) async fn value_at(&self, view: &ReadView, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.transactions.get(view, key).await.map_err(|failure| self.error(failure))
    }

    /// Compares until `used` rows have passed the filter of the scan.
    async fn same_rows(
        &self,
        [mut before, mut after]: [Source; 2],
        (scan, context, mut used): (&Scan, &Context, usize),
        rows_left: &mut usize,
    ) -> Result<bool> {
        while used > 0 {
            match (before.next().await?, after.next().await?) {
                (None, None) => return Ok(true),
                (Some(before), Some(after)) if before.rows == after.rows && before.rows < *rows_left => {
                    *rows_left -= before.rows;
                    if encoded(&before) != encoded(&after) {
                        return Ok(false);
                    }
                    let passed = match scan.filter.as_ref().filter(|_| used < usize::MAX) {
                        // The filter may fail on rows that the query has not come to.
                        Some(filter) => {
                            let passed = self.env().run_preemptible(|| select_at_once(filter, &before, context)).await;
                            passed.map_or(0, |rows| rows.len())
                        }
                        None => before.rows,
                    };
                    used = if used < usize::MAX { used.saturating_sub(passed) } else { used };
                }
                _ => return Ok(false),
            }
            self.fragments.env().yield_if_needed().await;
        }
        Ok(true)
    }
}

/// Whether a scan reads an index that its transaction has built in a new keyspace. That transaction has locked the table.
pub(super) fn has_uncommitted_keyspace(catalog: &Catalog, scan: &Scan) -> bool {
    scan.table.own_keyspace_of(scan.index).is_some_and(|id| catalog.keyspace(id).is_none())
        && !is_outdated(catalog, scan)
}

/// Whether a scan no longer shows what has become of its rows: writers have stopped maintaining its index or its storage, or the
/// table was redefined. A storage or index that the committed catalog does not have yet is the transaction's own.
pub(super) fn is_outdated(catalog: &Catalog, scan: &Scan) -> bool {
    let Some(table) = catalog.table_of_storage(scan.table.storage) else {
        return catalog.header().has_issued_storage(scan.table.storage);
    };
    let is_maintained = scan.index == IndexId::PRIMARY
        || scan.index >= table.next_index
        || table.index(scan.index).is_some_and(Index::is_maintained);
    !is_maintained || table.version > scan.table.version && !table.keeps_meaning_of(&scan.table)
}

/// The rows of a batch as bytes; the same for the same values only.
fn encoded(batch: &Batch) -> Vec<u8> {
    let mut bytes = Vec::new();
    for number in 0..batch.rows {
        row::encode_batch_row(0, &batch.columns, number, &mut bytes);
    }
    bytes
}
