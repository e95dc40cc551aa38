//! Runs the programs of UPDATE, DELETE and INSERT … ON CONFLICT by primary key, in one call to the row's tablet.
//!
//! A statement that is a transaction of its own commits in that call and takes no lock. If another transaction is in its way, or the
//! tablet has no leader, it opens a transaction and waits there, where it can be cancelled.

use super::{journaling, one_row::commits_alone};
use crate::{
    base::{boxed::boxed, ids::TabletId, write::Write},
    catalog::{Table, index_keyspace::only_tablet},
    coordinator::execution::{
        Execution,
        admission::clock::reads_latest,
        write::{batch_for, route_writes, send_writes},
    },
    error::{Effect, Error, Result},
    fragment::row_change::change_directly,
    kv::{outcome_unknown, vouched},
    rpc::{
        Reread,
        calls::{ChangeByProgram, CommitByProgram},
        direct::DirectCall,
        own_rows::OwnRow,
        row_change::{ChangeRef, RowStep, RowWriter, StepOutcome, is_unknown_program},
    },
    sql::{
        expr::Context,
        plan::{Delete, Update},
        program::{ChangeProgram, change::Applied},
        statement::{Body, Statement},
    },
};
use std::sync::Arc;

/// A statement with its program and its row.
struct Run<'a> {
    statement: &'a Statement,
    program: &'a ChangeProgram,
    context: &'a Arc<Context>,
    tablet: TabletId,
    step: RowStep,
}

/// Runs a statement's program.
pub async fn run_by_key(
    execution: &mut Execution<'_>,
    (statement, program): (&Statement, &ChangeProgram),
    context: &Arc<Context>,
) -> Result<Applied> {
    let (catalog, table) = (&*context.session.catalog, &*program.change.table);
    // Tablets know only committed tables and keyspaces.
    let is_committed = !table.id.is_temporary() && execution.connection.catalog_change().is_none();
    let Some(keyspace) = catalog.keyspace(table.keyspace).filter(|_| is_committed) else { return Ok(Applied::GaveUp) };
    let Some((tablet, key, arguments)) = program.bind(context, keyspace) else { return Ok(Applied::GaveUp) };
    if journaling::needs_pipeline(execution.connection, program, &key) {
        return Ok(Applied::GaveUp);
    }
    let step = RowStep { change: ChangeRef::Shared(program.change.clone()), key, arguments };
    let mut run = Run { statement, program, context, tablet, step };
    let mut may_commit = commits_alone(execution)
        && !program.frees_published_value
        && (!program.change.may_spread || only_tablet(catalog, keyspace, table).is_some());
    let applied = loop {
        let attempt = match may_commit {
            true => run.commit(execution).await,
            false => run.change(execution).await.map(Some),
        };
        match attempt {
            Ok(Some(applied)) => break Ok(applied),
            Ok(None) => may_commit = false,
            Err(error) if is_unknown_program(&error) && matches!(run.step.change, ChangeRef::Shared(_)) => {
                run.step.change = ChangeRef::Whole(program.change.clone());
            }
            Err(error) => break Err(run.explained(execution.connection.named(error))),
        }
    };
    if !matches!(applied, Ok(Applied::GaveUp)) {
        execution.count_op(catalog, table, &run.step.key);
    }
    applied
}

impl Run<'_> {
    /// Changes the row and commits. `None` if nothing was done, because that takes a transaction.
    async fn commit(&self, execution: &Execution<'_>) -> Result<Option<Applied>> {
        let connection = &*execution.connection;
        connection.cancel.check()?;
        let router = connection.core.shard.router();
        let (clock, catalog) = (router.tablets().clock().now(), execution.state.admission.catalog());
        let call = CommitByProgram { step: self.step.clone(), clock, catalog, lock_timeout: connection.lock_timeout() };
        match connection.cancel.race_commit(router, router.call(self.tablet, call)).await {
            Ok(reply) => Ok(reply.inspect(|(_, at)| router.note_commit(*at)).map(|(applied, _)| applied)),
            Err(error) if error.has_lost_leader() && error.effect() == Effect::NotDone => Ok(None),
            Err(error) => Err(outcome_unknown(error)),
        }
    }

    /// Changes the row in the session's transaction.
    async fn change(&self, execution: &mut Execution<'_>) -> Result<Applied> {
        let mut writer = self.begin(execution);
        let (router, cancel) = (execution.connection.core.shard.router(), &execution.connection.cancel);
        let (id, statement) = (writer.transaction, writer.view.statement);
        let StepOutcome { applied, remote, moved, row } = match DirectCall::to(router, self.tablet) {
            Some(call) => cancel.race(change_directly(call, (&self.program.change, &self.step), &mut writer)).await?,
            None => {
                // The caller of a nested statement may write the row again under the same statement number.
                let wants_row = execution.state.depth == 0;
                let call = ChangeByProgram { step: self.step.clone(), writer: Box::new(writer), wants_row };
                cancel.race(std::pin::pin!(router.call(self.tablet, call))).await?
            }
        };
        if let Some(value) = row {
            let row = OwnRow { statement, key: self.step.key.clone(), value };
            execution.connection.core.shard.router().registry().keep_row(id, row);
        }
        let transaction = execution.transaction();
        if let Some(moved) = moved {
            transaction.move_snapshot_to(moved);
        }
        match applied {
            Applied::Changed(_) => transaction.add_participants([self.tablet]),
            // The pipeline has its own rules for locking a row that stays as it is.
            Applied::Unchanged if self.program.change.code.looks_first => return Ok(Applied::GaveUp),
            // The tablet has released the row's lock.
            Applied::Unchanged => transaction.reads_mut().add(self.tablet, self.read()),
            Applied::GaveUp => {}
        }
        if self.program.is_published && matches!(applied, Applied::Changed(_)) {
            boxed(journaling::record_by_key(execution.connection, self.program, &self.step.key)).await?;
        }
        if !remote.is_empty() {
            boxed(write_entries(execution, &self.program.change.table, remote)).await?;
        }
        Ok(applied)
    }

    /// Numbers the statement, and notes what must be known of it even if the call fails.
    fn begin(&self, execution: &mut Execution<'_>) -> RowWriter {
        let view = execution.read_view();
        let (lock_timeout, is_latest) = (execution.connection.lock_timeout(), reads_latest(execution));
        let follower = vouched::follower(execution.connection.core.shard.kv(), self.tablet);
        let open = execution.transaction();
        open.begin_statement();
        open.add_contacted([self.tablet]);
        open.note_undoable_read(self.tablet, || self.read());
        let tables = open.reading_tables(open.table_use(&self.program.change.table).into_iter().collect());
        let (transaction, may_move) = (open.id(), open.has_read_nothing());
        RowWriter { transaction, view, tables, lock_timeout, may_move, follower, is_latest }
    }

    /// What it has read. A scan is narrower than the key: it ignores changes of a row that fails the filter.
    fn read(&self) -> Reread {
        match &self.statement.body {
            Body::Update(Update { input, .. }) | Body::Delete(Delete { input, .. }) => {
                Reread::Scans { plan: input.input.clone(), context: self.context.clone() }
            }
            _ => Reread::Key(self.step.key.clone()),
        }
    }

    /// For ON CONFLICT, a key that was inserted since the snapshot only means that the snapshot is too old.
    fn explained(&self, error: Error) -> Error {
        let is_late = error.state().is_duplicate_key() && error.is_stale_snapshot();
        if is_late && self.program.change.code.inserts { crate::txn::stale_snapshot() } else { error }
    }
}

async fn write_entries(execution: &mut Execution<'_>, table: &Table, entries: Vec<Write>) -> Result<()> {
    let mut pending = batch_for(execution.connection, table);
    route_writes(execution, &mut pending, entries).await?;
    send_writes(execution, &mut pending, None).await
}
