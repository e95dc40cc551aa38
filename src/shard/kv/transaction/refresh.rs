//! Moving a transaction's snapshot forward, so that a statement that came too late for it runs again instead of failing.
//!
//! A statement that is to write a key of which there is a version after the transaction's snapshot cannot: it would undo
//! what it has not seen (40001). But nobody outside can tell *when* a transaction took its snapshot. If all that the
//! transaction has read so far is the same at a later one, the transaction is as it would be had it begun there, and the
//! statement, of which the client has seen nothing, runs again at the later snapshot.
//!
//! Why that is snapshot isolation. Let the snapshot move from S to T.
//! - What was read outside of own writes reads the same at T: it is remembered (`read_set.rs`) and read again at both (`Reread`). When
//!   more was read than is remembered, the snapshot stays.
//! - What was read under a lock (an UPDATE by key) has had no newer version when it was read, and none has come since:
//!   whoever writes it takes the lock first, and who takes none dooms the holder. A rollback to a savepoint gives locks
//!   back, and from then on these reads count like any other.
//! - Own writes lie over both snapshots alike. Each key written had no version after S when it was written, and none has
//!   come since, for the same reason. So none of them was written by anybody between S and the commit, and so not between T
//!   and the commit: the first committer wins as ever.
//! - Every snapshot is one of `Sequencer::last`; what is visible at T is decided when T is drawn, on every core.
//! - A table that was read has the same name and columns at T (`catalog/redefinition.rs`), so the same query reads the same rows.
//! - A schema change reads only tables that it has locked, and at snapshots of its own. Those reads need no record.
//! - The old snapshot is let go only after the new one is registered, so that what either sees is kept meanwhile.
//!
//! The locks of the statement that failed are kept while it runs again, and given back after that where it has not written. So
//! it meets nobody on those keys the second time; and it does not come with a commit in one go, which would take no lock: of
//! many who change one row, each would be overtaken by the others.
//! The short cut for an UPDATE of one row, which moves the snapshot on the row's core, is `Transactions::lock`.

use super::{
    Mark, Transaction, all,
    serializable::{Extent, Recorded, are_unchanged},
};
use crate::{
    base::{
        boxed::boxed,
        ids::TabletId,
        limits::{READS_REMEMBERED_MAX, REREAD_ROWS_MAX},
        time::Timestamp,
    },
    catalog::Catalog,
    control::OVERDUE,
    error::Result,
    rpc::{Reread, Router, calls},
    txn::{ReadView, Snapshot},
};
use futures_lite::future;
use std::{collections::BTreeMap, rc::Rc};

/// See [`Transaction::refresh`].
pub(super) async fn refresh(transaction: &mut Transaction, mark: Mark, without_epoch: bool) -> Result<bool> {
    // Undoing a statement does not undo its change of the catalog.
    if has_defined_since(transaction, mark) || !transaction.reads.go_back(mark) {
        return Ok(false);
    }
    // Under READ COMMITTED a statement may have written, and then dropped its snapshot.
    if transaction.snapshot.is_none() && transaction.statement == mark.statement {
        return Ok(true);
    }
    let statements = mark.statement + 1..=transaction.statement;
    transaction.table_locks.forget_uses(&statements);
    transaction.earlier_attempts = Some(statements.clone()).filter(|attempts| !attempts.is_empty());
    boxed(catch_up_with_writes(transaction, without_epoch)).await?;
    transaction.undo_statements(statements, true).await?;
    move_to_now(transaction).await
}

/// See [`Transaction::has_defined_since`].
pub(super) fn has_defined_since(transaction: &Transaction, mark: Mark) -> bool {
    transaction.catalog_change.is_some() && transaction.catalog_statement > mark.statement
}

/// See [`Transaction::restart_statement`].
pub(super) async fn restart(transaction: &mut Transaction, mark: Mark) -> Result<bool> {
    // Table locks do not outlast a change of leaders.
    if transaction.catalog_change.is_some() || !transaction.table_locks.is_empty() {
        return Ok(false);
    }
    transaction.reads.go_back(mark);
    let statements = mark.statement + 1..=transaction.statement;
    transaction.table_locks.forget_uses(&statements);
    transaction.earlier_attempts = Some(statements.clone()).filter(|attempts| !attempts.is_empty());
    transaction.undo_statements(statements, true).await.map(|()| true)
}

/// Advances the clock past the versions that the transaction's writes have met.
pub(super) async fn catch_up_with_writes(transaction: &Transaction, without_epoch: bool) -> Result<()> {
    let kv = &transaction.kv;
    let by_tablets = async {
        kv.control().without_epoch_for(OVERDUE).await;
        let tablets = transaction.known_at().into_iter().map(|tablet| (tablet, None));
        if without_epoch && kv.catch_up_with(tablets).await.is_ok() {
            return Ok(());
        }
        future::pending().await
    };
    future::or(kv.control().catch_up(), by_tablets).await
}

/// See [`Transaction::move_snapshot_to_now`].
pub(super) async fn move_to_now(transaction: &mut Transaction) -> Result<bool> {
    let Some(old) = &transaction.snapshot else { return Ok(true) };
    if !transaction.reads.is_complete() {
        return Ok(false);
    }
    let router = transaction.kv.router();
    let (catalog, new) = (router.catalog(), router.tablets().own().snapshots().begin_in(transaction.database));
    let reads = transaction.reads.before(None);
    let Some(moved) = compare(transaction, &reads, old.timestamp(), new.timestamp()).await? else {
        return Ok(false);
    };
    transaction.snapshot = Some(Rc::new(new));
    (transaction.reads.catalog, transaction.reads.following.has_stayed) = (Some(catalog), false);
    transaction.forget_statement_locks();
    moved.into_iter().for_each(|(number, owner)| transaction.reads.note_move(number, owner));
    Ok(true)
}

/// Repeats reads at two times. If all give the same, returns the numbers of those whose keys have moved, with their new tablets.
pub(super) async fn compare(
    transaction: &Transaction,
    reads: &[(TabletId, Reread)],
    from: Timestamp,
    to: Timestamp,
) -> Result<Option<Vec<(usize, TabletId)>>> {
    let router = transaction.kv.router();
    let (catalog, mut moved, mut in_full) = (router.catalog(), Vec::new(), Vec::new());
    if transaction.reads.is_redefined(&catalog, || reads.iter().flat_map(|(_, read)| read.storages()).collect()) {
        return Ok(None);
    }
    let mut by_tablet: BTreeMap<TabletId, Vec<Reread>> = BTreeMap::new();
    for (number, (tablet, read)) in reads.iter().enumerate() {
        if transaction.catalog_change().is_some_and(|change| is_of_own_objects(read, &change.base)) {
            continue;
        }
        if let Reread::Key(key) = read
            && let Some(owner) = catalog.tablet_of_key(key).filter(|owner| owner != tablet)
        {
            if !has_moved_unchanged(router, key, (*tablet, from), (owner, to)).await? {
                return Ok(None);
            }
            moved.push((number, owner));
        } else if transaction.reads.following.full_scans.include(read) {
            in_full.push((*tablet, read.clone()));
        } else {
            by_tablet.entry(*tablet).or_default().push(read.clone());
        }
    }
    let validate = |(tablet, reads)| router.call(tablet, calls::ValidateReads { reads, from, to });
    let chunks = by_tablet
        .iter()
        .flat_map(|(tablet, reads)| reads.chunks(READS_REMEMBERED_MAX).map(|it| (*tablet, it.to_vec())));
    let is_same = all(chunks.map(validate).collect()).await?.into_iter().all(|unchanged| unchanged);
    let is_same = is_same
        && (in_full.is_empty()
            || boxed(are_unchanged(transaction, Recorded::of(in_full), Extent::AllRows, from, to)).await?);
    Ok(is_same.then_some(moved))
}

/// Whether a read concerns only tables and indexes that the transaction has added to the committed catalog.
fn is_of_own_objects(read: &Reread, committed: &Catalog) -> bool {
    match read {
        Reread::Key(key) => committed.is_older_than_key(key),
        Reread::Scans { .. } => read.storages().iter().all(|storage| !committed.header().has_issued_storage(*storage)),
    }
}

/// Whether a key has the same value on its new tablet as it had on the old one. Each tablet checks that it owned the key then.
async fn has_moved_unchanged(
    router: &Router,
    key: &[u8],
    before: (TabletId, Timestamp),
    after: (TabletId, Timestamp),
) -> Result<bool> {
    let get = |(tablet, at)| router.call(tablet, calls::Get { view: ReadView::at(at), key: key.to_vec() });
    match all(vec![get(before), get(after)]).await {
        Ok(values) => {
            let mut values = values.into_iter().map(calls::Lookup::into_value);
            Ok(values.next() == values.next())
        }
        Err(error) if error.is_stale_snapshot() => Ok(false),
        Err(error) => Err(error),
    }
}

/// A current snapshot, unless one of these keys has another value there than in the transaction's snapshot.
pub(super) async fn validate(
    transaction: &mut Transaction,
    keys: impl Iterator<Item = &[u8]>,
) -> Result<Option<Rc<Snapshot>>> {
    transaction.kv.catch_up().await?;
    let (from, catalog, router) = (transaction.view().snapshot, transaction.catalog(), transaction.kv.router());
    let new = router.tablets().own().snapshots().begin_in(transaction.database);
    let mut by_tablet: BTreeMap<TabletId, Vec<Reread>> = BTreeMap::new();
    for key in keys {
        // Its table was dropped or emptied.
        let Some(tablet) = catalog.tablet_of_key(key) else { return Ok(None) };
        by_tablet.entry(tablet).or_default().push(Reread::Key(key.to_vec()));
    }
    let to = new.timestamp();
    let chunks = by_tablet.iter().flat_map(|(tablet, reads)| reads.chunks(REREAD_ROWS_MAX / 2).map(|it| (*tablet, it)));
    let calls =
        chunks.map(|(tablet, reads)| router.call(tablet, calls::ValidateReads { reads: reads.to_vec(), from, to }));
    let is_same = all(calls.collect()).await?.into_iter().all(|unchanged| unchanged);
    Ok(is_same.then(|| Rc::new(new)))
}
