//! The calls on rows within a key-value transaction.
//!
//! The first one hands the distributed transaction to a SQL session, so records and rows share a snapshot, locks and the commit.
//! A row's key is locked or validated as a record's is. Its write is not buffered: constraints and triggers run at once, under a
//! savepoint. The buffered records are sent before it, so that its triggers and the record calls see each other's writes.
//!
//! Invariant: once there is a session, every unlocked key is in the distributed transaction's read set. SQL moves the snapshot by
//! that set alone, and the commit would not notice a change that such a move has passed.

use super::{Access, Accesses, RecordTransaction, SNAPSHOT_MOVES_MAX, TableAccesses, lock_wait, read_lock};
use crate::{
    base::{
        boxed::boxed,
        locking::{KeyLock, LockStrategy, TransactionOptions},
        sqlstate::SqlState,
        time::Timestamp,
    },
    coordinator::{
        Coordinator,
        key_value::{
            namespace::{Namespace, Record},
            rows::{RowCall, RowOperation, RowSet, bound::BoundCall, resolve, session::RowSession},
        },
        state::transaction::{subtransaction::Subtransaction, visibility::Made},
    },
    error::{Effect, Error, Result},
    kv::{self, WriteBatch},
    txn::stale_snapshot,
};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// The distributed transaction, wherever it is kept.
pub(super) struct Inner {
    /// Empty and unused once there is a session.
    own: kv::Transaction,
    session: Option<Box<RowSession>>,
}

impl Inner {
    pub fn new(own: kv::Transaction) -> Inner {
        Inner { own, session: None }
    }

    pub fn has_session(&self) -> bool {
        self.session.is_some()
    }

    pub fn kv(&mut self) -> &mut kv::Transaction {
        match &mut self.session {
            Some(session) => &mut session.connection().open_transaction().kv,
            None => &mut self.own,
        }
    }

    fn session(&mut self) -> Result<&mut RowSession> {
        self.session.as_deref_mut().ok_or_else(|| Error::internal("a call on rows has no session"))
    }

    /// Keeps SQL from moving the snapshot past a change of these user keys.
    pub fn note_reads(&mut self, keys: impl Iterator<Item = Vec<u8>>) {
        if !self.has_session() {
            return;
        }
        let transaction = self.kv();
        let catalog = transaction.catalog();
        for key in keys {
            match catalog.tablet_of_key(&key) {
                Some(tablet) => transaction.note_read(tablet, key),
                None => transaction.reads_mut().give_up(),
            }
        }
    }

    /// Moves the snapshot to now, unless an unlocked key or something that a statement has read has changed.
    pub async fn advance_snapshot(&mut self, unlocked: &[Vec<u8>], made: &Made) -> Result<bool> {
        let Some(session) = &mut self.session else {
            return self.own.advance_snapshot(unlocked.iter().map(Vec::as_slice)).await;
        };
        let connection = session.connection();
        connection.core.shard.kv().catch_up().await?;
        let open = connection.open_transaction();
        open.kv.reads_mut().allow_further_reads();
        let has_moved = boxed(open.kv.move_snapshot_to_now()).await?;
        if has_moved {
            open.made = made.clone();
        }
        Ok(has_moved)
    }

    /// See [`kv::Transaction::commit_with`]. A session does not tell its commit timestamp.
    pub async fn commit_with(self, batch: WriteBatch, lock_wait: Option<Duration>) -> Result<Timestamp> {
        match self.session {
            Some(mut session) => boxed(session.commit_with(batch, lock_wait)).await.map(|()| Timestamp::MIN),
            None => self.own.commit_with(batch, lock_wait).await,
        }
    }

    pub async fn rollback(self) {
        match self.session {
            Some(mut session) => boxed(session.connection().roll_back()).await,
            None => self.own.rollback().await,
        }
    }
}

impl RecordTransaction {
    /// A step of a client's transaction.
    pub async fn call_rows(&mut self, call: &RowCall) -> Result<RowSet> {
        // It would not see the buffered records.
        if resolve(&self.coordinator, &call.table).await?.has_records() {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a transaction cannot use a namespace as a table")
                .with_hint("Name it as the namespace of the call."));
        }
        self.step(call).await
    }

    /// Resolves when an operator has ended its session with `pg_terminate_backend`.
    pub async fn terminated(&self) {
        match &self.inner.session {
            Some(session) => drop(session.watcher().terminated().await),
            None => std::future::pending().await,
        }
    }

    /// Runs a call as a transaction of its own. The future must be run to its end.
    pub async fn call_rows_alone(coordinator: &Coordinator, call: &RowCall) -> Result<RowSet> {
        // Mixed, because a trigger may read multi-leader tables in autocommit.
        let options = TransactionOptions::default().with_lock_strategy(LockStrategy::TwoPhase).with_mixed(true);
        let mut transaction = RecordTransaction::begin(coordinator, options).await?;
        match transaction.step(call).await {
            Ok(rows) => transaction.commit().await.map(|_| rows),
            Err(error) => {
                transaction.rollback().await;
                Err(error.with_effect(Effect::NotDone))
            }
        }
    }

    async fn step(&mut self, call: &RowCall) -> Result<RowSet> {
        for _ in 0..SNAPSHOT_MOVES_MAX {
            let table = resolve(&self.coordinator, &call.table).await?;
            self.check_tables(&self.kv().router().catalog())?;
            self.open_session(call).await?;
            match boxed(self.attempt_step(&table, call)).await {
                Err(error) if !self.is_broken && (error.is_stale_snapshot() || error.is_stale_catalog()) => {
                    self.recover(error).await?;
                }
                outcome => return outcome,
            }
        }
        Err(stale_snapshot())
    }

    async fn open_session(&mut self, call: &RowCall) -> Result<()> {
        if !self.inner.has_session() {
            let mut session = Box::new(RowSession::open(&self.coordinator, call, self.options)?);
            session.take_over(&mut self.inner.own, &self.made).await?;
            self.inner.session = Some(session);
            let unlocked = self.unlocked_keys();
            self.inner.note_reads(unlocked.into_iter());
        }
        Ok(())
    }

    async fn attempt_step(&mut self, table: &Rc<Namespace>, call: &RowCall) -> Result<RowSet> {
        let bound = self.inner.session()?.bind(table, call).await?;
        if table.table.is_multi() {
            self.check_mixed(call.operation.lock() != KeyLock::None)?;
            return self.run_statements(&bound).await;
        }
        if self.newer().has_rows_of(&table.table) {
            return Err(stale_snapshot());
        }
        let key = bound.encoded_key();
        if call.operation.is_write() {
            self.send_records().await?;
            self.touch(table, Vec::from_iter(key), KeyLock::Exclusive).await?;
            // Also for a row whose key comes from defaults, so that the commit knows the table.
            self.accesses_mut(table);
            return self.run_statements(&bound).await;
        }
        if let Some(key) = &key {
            self.lock_for_read(table, key, call.operation.lock()).await?;
        }
        // Only the keys count as read, as with records: not the range of a list.
        let mark = self.inner.kv().mark();
        let rows = self.run_statements(&bound).await;
        self.inner.kv().reads_mut().go_back(mark);
        let rows = rows?;
        let (keys, lock) = match call.operation {
            RowOperation::List(_) => (bound.encoded_keys_of(&rows), read_lock(&self.options, KeyLock::None)),
            _ => (Vec::from_iter(key), KeyLock::None),
        };
        self.touch(table, keys, lock).await.map(|()| rows)
    }

    /// Locks the records that it has written, and moves their writes from its buffer to the tablets.
    async fn send_records(&mut self) -> Result<()> {
        let namespaces = self.tables.values().map(|table| table.namespace.clone()).filter(|it| it.has_records());
        for namespace in Vec::from_iter(namespaces) {
            let written = self.accesses_mut(&namespace).iter().filter(|(_, access)| access.write.is_some());
            let written = Vec::from_iter(written.map(|(columns, _)| columns.clone()));
            if written.is_empty() {
                continue;
            }
            // First, so that the transaction can go on after a lock timeout.
            self.touch(&namespace, written, KeyLock::Exclusive).await?;
            let (mut keys, mut kept) = (Accesses::new(), self.memory.bytes());
            for (columns, access) in self.accesses_mut(&namespace) {
                let Some(write) = access.write.take() else { continue };
                kept -= write.as_ref().map_or(0, Record::bytes);
                keys.insert(columns.clone(), Access { lock: access.lock, write: Some(write) });
            }
            // The writes have left the buffer, so a commit after a failure would lack them.
            self.is_broken = true;
            let tables = BTreeMap::from([(namespace.table.id, TableAccesses { namespace, keys })]);
            let (catalog, wait) = (self.kv().router().catalog(), lock_wait(&self.options));
            let mut batch = self.batch(catalog, tables).await?;
            self.inner.kv().send_last(&mut batch, wait).await?;
            self.is_broken = false;
            self.memory.change(kept);
        }
        Ok(())
    }

    /// Undoes them if one fails, so that the transaction can go on.
    async fn run_statements(&mut self, bound: &BoundCall<'_>) -> Result<RowSet> {
        let session = self.inner.session()?;
        let savepoint = Subtransaction::begin(session.connection())?;
        let outcome = bound.run(session).await;
        match &outcome {
            Ok(_) => savepoint.release(session.connection()),
            Err(_) => self.is_broken |= savepoint.roll_back(session.connection()).await.is_err(),
        }
        outcome
    }
}
