//! The reads of a transaction, and the snapshot that they see.

use super::{Level, Mark, ReadSet, Recorder, Transaction, read_set, refresh, route, scan, serializable};
use crate::{
    base::{
        ids::{IndexId, TableId, TabletId},
        time::Timestamp,
    },
    catalog::{Catalog, Table},
    error::Result,
    rpc::{Reread, calls},
    txn::{ReadView, Snapshot},
};
use std::{rc::Rc, sync::Arc};

impl Transaction {
    /// Its snapshot, if it has taken one. The versions that a snapshot sees are kept as long as a clone of it exists.
    pub fn snapshot(&self) -> Option<&Rc<Snapshot>> {
        self.snapshot.as_ref()
    }

    /// What a read sees: the snapshot, which is taken now if there is none, and the writes of the statements so far.
    pub fn view(&mut self) -> ReadView {
        let own = self.kv.router().tablets().own();
        if self.snapshot.is_none() && self.level != Level::ReadCommitted {
            self.reads.catalog = Some(self.kv.router().catalog());
        }
        let snapshot =
            self.snapshot.get_or_insert_with(|| Rc::new(own.snapshots().begin_in(self.database))).timestamp();
        let transaction = (!self.participants.is_empty()).then_some(self.id);
        ReadView { transaction, statement: self.statement + 1, ..ReadView::at(snapshot) }
    }

    /// Between two statements under READ COMMITTED: the next read takes a new snapshot, and earlier reads no longer count.
    pub fn drop_snapshot(&mut self) {
        (self.snapshot, self.reads) = (None, ReadSet::default());
    }

    /// Keeps the snapshot from moving while the result lives. For a statement that starts reads after nested statements have run.
    pub fn hold_snapshot(&mut self) -> Rc<()> {
        let hold = self.reads.hold.upgrade().unwrap_or_default();
        self.reads.hold = Rc::downgrade(&hold);
        hold
    }

    /// Takes another transaction's snapshot as its first, and never moves it. `catalog` is the committed one at that time.
    pub fn adopt_snapshot(&mut self, snapshot: Snapshot, catalog: Arc<Catalog>) {
        (self.snapshot, self.reads.catalog) = (Some(Rc::new(snapshot)), Some(catalog));
        self.reads.pin();
    }

    /// Exchanges the snapshot, and what was read at it, for a nested statement that has its own.
    pub fn replace_snapshot(&mut self, with: (Option<Rc<Snapshot>>, ReadSet)) -> (Option<Rc<Snapshot>>, ReadSet) {
        (std::mem::replace(&mut self.snapshot, with.0), std::mem::replace(&mut self.reads, with.1))
    }

    /// A view of everything that was committed before this call, on any node, and of the writes so far. The transaction's own
    /// snapshot stays.
    pub async fn latest_view(&mut self) -> Result<(ReadView, Rc<Snapshot>)> {
        if !self.kv.control().is_clock_current() {
            self.kv.control().catch_up().await?;
        }
        let (view, latest) =
            (self.view(), Rc::new(self.kv.router().tablets().own().snapshots().begin_in(self.database)));
        Ok((ReadView { snapshot: latest.timestamp(), ..view }, latest))
    }

    /// Where the reads of a serializable transaction are recorded.
    pub fn recorder(&self) -> &Recorder {
        &self.reads.recorder
    }

    /// Precedes a call that reads rows and changes them. The read counts after a rollback to a savepoint, which releases the row
    /// locks. That holds for a call that fails too, since its error depends on the rows.
    pub fn note_undoable_read(&mut self, tablet: TabletId, read: impl FnOnce() -> Reread) {
        if self.level != Level::ReadCommitted && !self.savepoints.is_empty() {
            self.reads.add_undoable(self.statement, tablet, read());
        }
    }

    /// The value of a user key.
    pub async fn get(&mut self, key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        let (tablet, view) = (route(&self.catalog(), &key)?, self.view());
        self.get_at(view, tablet, key).await
    }

    /// The same for a caller that has routed the key. `view` comes from [`Transaction::view`], perhaps with a schema version added.
    pub async fn get_at(&mut self, view: ReadView, tablet: TabletId, key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        Ok(match crate::kv::vouched::get(&self.kv, tablet, view, key.clone()).await? {
            calls::Lookup::Own(value) => value,
            calls::Lookup::Committed(value) => {
                self.reads.key(tablet, key);
                value
            }
        })
    }

    /// Records the read of a key whose value at the snapshot was fetched beforehand.
    pub fn note_read(&mut self, tablet: TabletId, key: Vec<u8>) {
        self.reads.key(tablet, key);
    }

    /// Those of the user keys that have a value in `view`, with their values, in the order given. Long values arrive in several
    /// rounds; `charge` gets the bytes of each and may refuse them.
    pub async fn get_many(
        &mut self,
        view: ReadView,
        keys: Vec<Vec<u8>>,
        charge: impl FnMut(usize) -> Result<()>,
    ) -> Result<Vec<calls::KeyValue>> {
        let (catalog, mut routed) = (self.catalog(), Vec::with_capacity(keys.len()));
        for key in keys {
            let tablet = route(&catalog, &key)?;
            self.reads.key(tablet, key.clone());
            routed.push((tablet, key));
        }
        let values = self.kv.get_many(view, &routed, charge).await?;
        Ok(routed.into_iter().zip(values).filter_map(|((_, key), value)| Some((key, value?))).collect())
    }

    /// The first rows of a table, from all its tablets, whose encoded primary key is at least `start` and less than `end`. The bounds
    /// have no key prefix; the result has whole user keys, ordered by primary key. Long values end it before `limit` rows, but it is
    /// empty only at the end of the range. After a scan the snapshot cannot be refreshed.
    pub async fn scan(
        &mut self,
        table: &Table,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<calls::KeyValue>> {
        self.reads.give_up();
        let (view, catalog) = (self.view(), self.catalog());
        let keyspace = catalog.keyspace(table.keyspace).ok_or_else(scan::no_keyspace)?;
        let (router, index) = (self.kv.router(), IndexId::PRIMARY);
        let scan = scan::Scan {
            router,
            view,
            keyspace,
            table,
            index,
            partition_key: None,
            limit,
            quorums: None,
            followers: None,
        };
        Ok(scan.run(start, end).await?.0.into_iter().map(|(row, _)| row).collect())
    }

    /// For a caller that reads by other means, such as fragments: it must record what it reads.
    pub fn reads_mut(&mut self) -> &mut ReadSet {
        &mut self.reads
    }

    /// Whether it has read nothing yet, so that its snapshot may move without validation.
    pub fn has_read_nothing(&self) -> bool {
        self.reads.is_empty()
    }

    /// Whether a key has the same value now as at the snapshot.
    pub async fn is_unchanged(&mut self, tablet: TabletId, key: Vec<u8>) -> Result<bool> {
        let (from, to) = (self.view().snapshot, self.kv.router().tablets().clock().now());
        self.kv.router().call(tablet, calls::ValidateReads { reads: vec![Reread::Key(key)], from, to }).await
    }

    /// Where the transaction stands, for [`Transaction::refresh`]. The default mark is its beginning.
    #[inline]
    pub fn mark(&self) -> Mark {
        read_set::mark(self)
    }

    /// After a write failed because the snapshot is too old: discards the writes since `mark`, keeps their locks, and moves the
    /// snapshot to now. Returns false if something that was read before `mark` has changed; the transaction must then fail.
    ///
    /// With `without_epoch` the new snapshot may come from the transaction's own tablets while the system tablet does not answer.
    /// It then need not show recent commits of other tablets.
    pub async fn refresh(&mut self, mark: Mark, without_epoch: bool) -> Result<bool> {
        refresh::refresh(self, mark, without_epoch).await
    }

    /// After a statement has lost a leader: discards the writes since `mark` and keeps their locks, so that it can run again at the
    /// same snapshot. A leader that has not inherited the transaction refuses it then. Returns false after a schema change.
    pub async fn restart_statement(&mut self, mark: Mark) -> Result<bool> {
        refresh::restart(self, mark).await
    }

    /// Between two statements: moves the snapshot to this core's time, unless something that was read has changed.
    pub async fn move_snapshot_to_now(&mut self) -> Result<bool> {
        refresh::move_to_now(self).await
    }

    /// Whether a statement after `mark` has changed the catalog, which [`Transaction::refresh`] cannot undo.
    pub fn has_defined_since(&self, mark: Mark) -> bool {
        refresh::has_defined_since(self, mark)
    }

    /// Whether a table that it has locked has the same committed rows now as at the snapshot. This reads all of them twice.
    pub async fn is_table_unchanged(&self, table: TableId) -> Result<bool> {
        serializable::is_table_unchanged(self, table).await
    }

    /// For a caller that keeps its own read set: moves the snapshot past everything acknowledged so far, unless one of these user
    /// keys has another value there.
    pub async fn advance_snapshot(&mut self, keys: impl Iterator<Item = &[u8]>) -> Result<bool> {
        let Some(current) = refresh::validate(self, keys).await? else { return Ok(false) };
        self.snapshot = Some(current);
        Ok(true)
    }

    /// Whether these user keys still have the values that the snapshot shows. The snapshot stays where it is.
    pub async fn are_keys_unchanged(&mut self, keys: impl Iterator<Item = &[u8]>) -> Result<bool> {
        Ok(refresh::validate(self, keys).await?.is_some())
    }

    /// Follows a tablet that has read at a later snapshot, which it may do if [`Transaction::has_read_nothing`].
    pub fn move_snapshot_to(&mut self, moved: Timestamp) {
        if let Some(snapshot) = self.snapshot.as_ref().filter(|snapshot| snapshot.timestamp() < moved) {
            self.snapshot = Some(Rc::new(self.kv.router().tablets().own().move_snapshot(snapshot, moved)));
        }
    }

    /// Whether earlier attempts at the running statement may have left locks.
    #[inline]
    pub fn has_unused_locks(&self) -> bool {
        self.earlier_attempts.is_some()
    }

    /// After a refreshed statement has succeeded: releases the locks that only its earlier attempts took.
    pub async fn release_unused_locks(&mut self) {
        let Some(statements) = self.earlier_attempts.take() else { return };
        if let Err(error) = self.undo_statements(statements, false).await {
            tracing::warn!(%error, "locks that are not needed stay until their transaction ends");
        }
    }
}
