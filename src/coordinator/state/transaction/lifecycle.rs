//! How the transaction of a connection begins and ends, and what it does at the start of each statement and attempt.

use super::{
    SessionTransaction, journal::ChangeJournal, notifications::Action, pending_work::PendingWork,
    replica_constraints::Tightened,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{TableId, TransactionId},
    },
    catalog::{Object, Privileges, revocation::may_revoke},
    coordinator::state::{connection::Connection, constraints::ConstraintModes},
    error::{Effect, Error, Result},
    kv::{Level, outcomes::OutcomeRow},
    sql::{access::Need, statement::Statement},
};

/// What [`Connection::hold_settings`] has saved of the open transaction, if there was one.
#[must_use = "pass it to `resume_transaction`"]
pub struct HeldSettings(Option<(TransactionId, ConstraintModes)>);

impl Connection {
    /// The open transaction; an implicit one is begun if there is none.
    pub fn open_transaction(&mut self) -> &mut SessionTransaction {
        self.transaction.get_or_insert_with(|| {
            let mut open = SessionTransaction::begin(self.core.shard.kv());
            self.cancel.limit_transaction(self.core.shard.env(), self.settings.limits().transaction);
            open.kv.set_session(self.process_id);
            open.kv.database = Some(self.database);
            open.kv.set_level(self.settings.level());
            open.kv.recorder().set_statement_storages(&self.statement_storages);
            self.advisory.attach(self.core.shard.kv(), &mut open);
            self.activity.begin_transaction(open.kv.id(), open.started_micros);
            open
        })
    }

    /// Whether BEGIN has opened a transaction.
    #[inline]
    pub fn is_in_block(&self) -> bool {
        self.transaction.as_ref().is_some_and(|open| open.explicit)
    }

    /// The setting `distdb.shortcuts`.
    #[inline]
    pub fn has_shortcuts(&self) -> bool {
        self.settings.planner().has_shortcuts()
    }

    /// Precedes work that may commit in the middle of the client's implicit transaction. The settings belong to that transaction: a
    /// local role and SET CONSTRAINTS must last for its later statements, and a later error must undo a SET.
    pub fn hold_settings(&mut self) -> HeldSettings {
        self.holds_settings = true;
        HeldSettings(self.transaction.as_ref().map(|open| (open.kv.id(), open.pending.constraints.modes())))
    }

    /// Follows such work, also after an error.
    pub fn resume_transaction(&mut self, held: HeldSettings) {
        self.holds_settings = false;
        let open = self.open_transaction();
        if let Some((_, modes)) = held.0.filter(|(before, _)| *before != open.kv.id()) {
            open.pending.constraints.inherit(modes);
        }
    }

    /// Before a statement of the client is planned. Under READ COMMITTED it gets a snapshot of its own.
    pub fn start_statement(&mut self) {
        if !self.statement_storages.is_empty() {
            self.statement_storages.clear();
        }
        self.contended = None;
        self.granted.start_statement(self.transaction.as_ref().map(|open| open.kv.mark()));
        let Some(open) = &mut self.transaction else { return };
        open.kv.set_level(self.settings.level());
        open.kv.forget_statement_locks();
        open.earlier_statements = open.kv.statement();
        open.end_statement_snapshot();
    }

    /// Before a statement runs, also within another: notes the tables that it may read and write, where that matters.
    #[inline]
    pub fn note_plan(&mut self, statement: &Statement) {
        if let Some(tables) = &mut self.contended {
            tables.extend(tables_needing(statement, &[Privileges::UPDATE, Privileges::DELETE]));
        }
        if self.settings.is_read_only() {
            let catalog = self.catalog();
            let is_temporary = |table: TableId| catalog.table(table).is_some_and(|it| catalog.is_temporary(it.schema));
            let mut written =
                tables_needing(statement, &[Privileges::INSERT, Privileges::UPDATE, Privileges::DELETE]).peekable();
            self.writes_only_temporary = written.peek().is_some() && written.all(is_temporary);
        }
        if self.settings.level() == Level::Serializable || self.kv().is_some_and(|kv| kv.recorder().is_recording()) {
            let catalog = self.catalog();
            let tables = statement.dependencies.iter().filter_map(|(table, _)| catalog.table(*table));
            self.statement_storages.extend(tables.map(|table| table.storage));
            self.kv().iter().for_each(|kv| kv.recorder().set_statement_storages(&self.statement_storages));
        }
    }

    /// Adds LISTEN, UNLISTEN or NOTIFY to the transaction.
    pub async fn on_commit(&mut self, action: Action) -> Result<()> {
        self.open_transaction();
        let memory = self.settings.memory();
        let limits = crate::fragment::scratch::SpillLimits { memory_bytes: memory.work, file_bytes: memory.temporary };
        let Some(open) = &mut self.transaction else { return Ok(()) };
        open.pending.actions.push(action, &self.listening, limits).await
    }

    /// Releases the advisory locks and undoes the changes of temporary objects since the newest savepoint,
    /// after a statement has failed or the savepoint was rolled back to.
    pub async fn release_advisory_since_savepoint(&mut self) {
        let since = self.transaction.as_ref().map_or(0, SessionTransaction::undoable_from);
        if self.advisory.is_in_use() {
            boxed(self.advisory.release_since(since)).await;
        }
        self.granted.note_release(since);
        self.temporary.undo_since(since);
    }

    /// Whether a commit now would have nothing to do but commit rows. Every shortcut past the full commit asks this at its last
    /// moment, because a function or trigger of the running statement may have added work.
    #[inline]
    pub fn has_only_rows_pending(&self) -> bool {
        // No `..`: a new field must not compile until it is decided whether it gives the commit work.
        let Connection {
            advisory,
            temporary,
            transaction,
            // Every way out of a transaction ends these, in `note_end`.
            settings: _,
            holds_settings: _,
            cancel: _,
            activity: _,
            granted: _,
            // A commit changes these only for the transaction's pending work.
            listening: _,
            notices: _,
            cursor_rows: _,
            // A commit has nothing to do for these.
            core: _,
            process_id: _,
            secret: _,
            seed: _,
            login: _,
            database: _,
            database_name: _,
            lags: _,
            is_one_call: _,
            has_written_replicas: _,
            facts: _,
            sequences: _,
            definer: _,
            is_restricted: _,
            contended: _,
            writes_only_temporary: _,
            statement_storages: _,
            temporary_slots: _,
        } = self;
        !advisory.is_in_use()
            && !temporary.acts_on_commit()
            && transaction.as_ref().is_none_or(|open| open.has_only_rows_pending() && !temporary.is_changed())
    }

    /// Forgets a transaction that has committed in one hop.
    pub fn end_committed_transaction(&mut self) {
        self.transaction = None;
        self.note_end(true);
    }

    fn note_end(&mut self, has_committed: bool) {
        self.granted = Default::default();
        self.cancel.end_transaction(has_committed);
        if !self.holds_settings {
            self.settings.end_transaction(has_committed);
        }
        self.activity.end_transaction(has_committed);
        self.temporary.end_transaction(has_committed, self.core.shard.temporary_storages());
    }

    fn note_commit(&mut self, outcome: &Result<()>) {
        if outcome.as_ref().is_err_and(|error| error.effect() != Effect::NotDone) {
            self.temporary.doubt_changes();
        }
        self.note_end(outcome.is_ok());
    }

    /// Commits the open transaction. After an error nothing of it is left, unless the error says that is not known.
    pub async fn commit(&mut self) -> Result<()> {
        // The shared catalog does not take the temporary objects in the transaction's copy.
        if let Some(current) = self.catalog_change().map(|change| change.current.clone())
            && (self.temporary.has_catalog() || current.has_temporary_schema())
        {
            self.temporary.begin_change(u32::MAX, current);
        }
        if self.transaction.is_some() && !self.has_only_rows_pending() {
            // Boxed: every commit would have to have room for it.
            return boxed(self.commit_mixed()).await;
        }
        let Some(committing) = self.transaction.take().map(|open| open.kv.commit()) else { return Ok(()) };
        let committed = committing.await;
        self.note_commit(&committed);
        committed
    }

    /// Commits, and then records its DDL, sends its notifications and its writes to multi-leader tables, and releases its advisory
    /// locks. It rolls back instead if these writes are sure to fail, or if the locks were lost.
    async fn commit_mixed(&mut self) -> Result<()> {
        let core = self.core.clone();
        // The caller has run the checks and read the cursors, because that takes statements.
        let PendingWork { deferred, audited, actions, mut outcome, journal, constraints: _, cursors: _ } =
            std::mem::take(&mut self.open_transaction().pending);
        let checked = match deferred.check(core.shard.kv()) {
            Ok(()) => self.complete_writes(journal, outcome.as_mut()).await,
            failed => failed,
        };
        if let Err(error) = checked {
            self.roll_back().await;
            return Err(error);
        }
        let revokes = self.catalog_change().is_some_and(|change| may_revoke(&change.base, &change.current));
        let tightened = self.catalog_change().map(|change| Tightened::between(&change.base, &change.current));
        let Some(SessionTransaction { kv, .. }) = self.transaction.take() else {
            return Ok(());
        };
        let (recorded, promise) = (outcome.map(|_| kv.id().0), self.listening.promise(&actions));
        let committed = kv.commit().await.map_err(|error| match recorded {
            // In autocommit the client has not received the id.
            Some(id) if error.effect() == Effect::Unknown => {
                error.with_hint(format!("Ask for its outcome with SELECT txid_status({id}) before running it again."))
            }
            _ => error,
        });
        self.note_commit(&committed);
        if committed.is_ok()
            && let Some(warning) = self.listening.commit(actions).await
        {
            self.warning(warning);
        }
        let is_known = committed.as_ref().err().is_none_or(|error| error.effect() != Effect::Unknown);
        if let Some(promise) = promise.filter(|_| is_known) {
            promise.keep();
        }
        self.granted.note_release(0);
        self.advisory.release_since(0).await;
        if committed.as_ref().err().is_none_or(|error| error.effect() == Effect::Unknown) {
            for mut event in audited {
                event.unconfirmed = committed.is_err();
                core.audit(&event);
            }
        }
        committed?;
        if revokes && let Some(warning) = core.shard.kv().control().revocation_warning() {
            self.warning(warning);
        }
        let mut outcome = deferred.send(core.shard.kv()).await;
        for table in tightened.unwrap_or_default() {
            outcome = outcome.and(boxed(table.confirm(core.shard.kv())).await);
        }
        outcome
    }

    /// Adds the transaction's own records to its writes, and takes or checks the locks that its commit relies on.
    async fn complete_writes(&mut self, journal: ChangeJournal, outcome: Option<&mut OutcomeRow>) -> Result<()> {
        let (cancel, database) = (self.cancel.clone(), self.database);
        if journal.end() > 0 {
            let storing = boxed(journal.store(&mut self.open_transaction().kv, database));
            cancel.race(storing).await.map_err(|error| error.with_effect(Effect::NotDone))?;
        }
        let has_written = self.kv().is_some_and(|kv| !kv.participants().is_empty() || kv.catalog_change().is_some());
        if let Some(row) = outcome {
            cancel.race(row.mark_committed(&mut self.open_transaction().kv)).await?;
        }
        if self.catalog_change().is_some() {
            let timeout = self.settings.limits().lock;
            let mut locks = crate::kv::CatalogLocks(&mut self.open_transaction().kv);
            boxed(locks.before_commit(timeout, cancel.requested())).await?;
        }
        if has_written && self.core.shard.router().leaders_can_change() {
            self.advisory.check(&cancel).await?;
        }
        Ok(())
    }

    /// Undoes the writes, settings and locks since a savepoint, and ends the failed state. If the statement is cancelled while a tablet
    /// does not answer, it fails, and the next rollback does the rest.
    pub async fn roll_back_to_savepoint(&mut self, position: usize) -> Result<()> {
        self.settings.roll_back_to(position + 1);
        let Some(open) = &mut self.transaction else { return Err(Error::internal("there is no such savepoint")) };
        let undone = open.rollback_to_savepoint(position, self.cancel.rollback_overdue(self.core.shard.router())).await;
        self.release_advisory_since_savepoint().await;
        if !undone? || self.advisory.has_unreleased() {
            return Err(self.cancel.requested().await);
        }
        self.open_transaction().failed = false;
        Ok(())
    }

    /// Rolls the open transaction back.
    pub async fn roll_back(&mut self) {
        let Some(transaction) = self.transaction.take() else { return };
        self.note_end(false);
        transaction.kv.rollback_until(self.cancel.rollback_overdue(self.core.shard.router())).await;
        self.release_advisory_since_savepoint().await;
    }
}

/// The tables on which a statement needs one of these privileges.
pub fn tables_needing<'a>(statement: &'a Statement, any_of: &'a [Privileges]) -> impl Iterator<Item = TableId> + 'a {
    statement.needs.iter().filter_map(move |need| match *need {
        Need::Table(table, needed) | Need::ThroughView(_, Object::Table(table), needed) => {
            any_of.iter().any(|privilege| needed.contains(*privilege)).then_some(table)
        }
        _ => None,
    })
}
