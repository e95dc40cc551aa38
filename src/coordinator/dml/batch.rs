//! Runs consecutive statements of a transaction, each of which reads, locks or changes rows by key, with one call per core.
//!
//! A batch keeps the longest prefix of statements that have succeeded, and undoes the others by their numbers. Those run singly
//! later, and only then report errors or tell that they change no row. No batch commits.
//!
//! Why the prefix is what the statements would have done in turn:
//! - All keys of a statement are on one tablet, which runs its statements in order. So each sees exactly the earlier writes.
//! - A change reads only the row that it locks. The locks last until the transaction ends, so the order in which different tablets
//!   took them cannot be seen afterwards.
//! - No statement waits for a lock while a later one holds any, so a batch adds no deadlock. Only the first statement of a batch
//!   on one tablet waits at all.
//! - Under READ COMMITTED a read must see all that earlier statements have seen, and all that the previous holders of their locks
//!   have committed. `Members::add_read` ends the batch before a read for which that could fail.
//! - A change by a prefix of the key also reads rows that it does not lock. So it joins only under READ COMMITTED, and only if all
//!   earlier statements are on its tablet, where it reads the latest rows after them.

use super::{by_prefix, journaling, one_row::writes_of};
use crate::{
    base::{boxed::boxed, ids::TabletId, join::join_all, value::Value},
    catalog::Table,
    coordinator::{
        execution::{
            Execution,
            admission::{
                Admitted,
                ahead::{may_read_ahead, may_run_ahead, within_time},
                clock::{catch_up_late, reads_latest},
            },
        },
        state::connection::Connection,
    },
    error::Result,
    kv::{Level, followers::has_followers, reads, vouched},
    rpc::{
        Reread,
        batch::{BatchAction, BatchPart, BatchResult, BatchStep, PartOutcome, add_step, run_parts},
        calls::Rollback,
        row_change::{ChangeRef, RowStep, RowWriter},
    },
    sql::{
        expr::Context,
        program::{ChangeProgram, InsertProgram, Program, change::is_short, read::Arguments},
        statement::Statement,
    },
    tablet::reads::{BatchView, REPLY_BYTES},
    txn::{Broken, TableUse},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The most statements in a batch that takes locks.
pub const LOCKING_MEMBERS_MAX: usize = 64;
/// How many further ids a row without a key tries, to lie on a tablet that the batch writes anyway.
const NEARBY_TRIES_MAX: usize = 4;

/// What a batch has done.
#[derive(Default)]
pub struct BatchOutcome {
    /// Of the first statements.
    pub results: Vec<BatchResult>,
    /// How many statements were fit to run together. Reads that a tablet has left out do not count: they have undone nothing.
    pub planned: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    /// It reads a row that an earlier member has locked.
    LockedRead,
    Insert,
    Change,
    ChangePrefix,
}

/// A statement of a batch.
struct Member<'a> {
    kind: Kind,
    table: &'a Table,
    tablet: TabletId,
    key: Vec<u8>,
    /// Of a write, until it is sent.
    action: Option<BatchAction>,
    /// The values of RETURNING of an INSERT, which the coordinator computes.
    returned: Vec<Value>,
    result: Option<BatchResult>,
    /// Present if it changes a published table.
    published: Option<&'a Program>,
}

/// The statements of a batch, in their order.
struct Members<'a> {
    list: Vec<Member<'a>>,
    is_read_committed: bool,
    /// One of them locks or changes its row.
    has_locks: bool,
    /// The reads use the snapshot. Otherwise they get the latest rows.
    reads_snapshot: bool,
}

/// The program that changes or locks a row by key, if all its work is on that row's tablet.
fn change_of(program: &Program) -> Option<&ChangeProgram> {
    let change: &ChangeProgram = match program {
        Program::Change(change) => change,
        Program::Read(read) => read.lock.as_ref()?,
        Program::Insert(_) | Program::ChangePrefix(_) | Program::Claim(_) | Program::Total(_) => return None,
    };
    (change.is_plain && !change.change.may_spread).then_some(change)
}

/// The table of a statement that can be part of a batch.
fn table_of(statement: &Statement) -> Option<&Table> {
    let table: &Table = match statement.program.as_ref()? {
        Program::Insert(insert) if insert.is_plain => &insert.table,
        Program::Read(read) if read.plain_key().is_some() => &read.chain.source.table,
        Program::ChangePrefix(program) => &program.change.table,
        other => &change_of(other)?.change.table,
    };
    (!table.id.is_temporary()).then_some(table)
}

/// Whether a statement is of a kind that can be part of a batch.
pub fn is_batchable(statement: &Statement) -> bool {
    table_of(statement).is_some()
}

/// Whether the session's transaction, or the one that it would open, can take a batch that locks or changes rows.
pub fn takes_locks(connection: &Connection) -> bool {
    may_run_ahead(connection) && !connection.settings.is_read_only()
}

/// Runs the session's next statement together with those that follow it. It leaves a single one alone.
pub async fn run_batch<'a>(
    execution: &mut Execution<'_>,
    (first, values): (&'a Admitted, &[Value]),
    following: impl Iterator<Item = (&'a Admitted, Vec<Value>)>,
) -> Result<BatchOutcome> {
    let version = execution.state.admission.catalog();
    let mut members = Members::of(execution, std::iter::once((first, values.to_vec())).chain(following));
    let declined = BatchOutcome { results: Vec::new(), planned: members.list.len() };
    if declined.planned < 2 {
        return Ok(declined);
    }
    let only_reads = !members.has_locks;
    // Reads of one tablet need no oracle: it gives their latest rows, all at one time or in their order.
    members.reads_snapshot |= only_reads && !reads_latest(execution);
    if members.reads_snapshot && reads_latest(execution) {
        match boxed(catch_up_late(execution, first, values)).await {
            Err(error) if error.is_stale_catalog() => return Ok(declined),
            caught_up => caught_up?,
        }
    }
    let view = execution.read_view();
    let is_current = |connection: &Connection| connection.committed_catalog_version() == version;
    // Otherwise each statement has to check that the snapshot shows its table and its row.
    if execution.connection.lags || !is_current(execution.connection) {
        return Ok(declined);
    }
    let (core, mut settled) = (execution.connection.core.clone(), Vec::new());
    if only_reads && (view.transaction.is_none() || core.shard.transactions().is_broken(Broken::IgnoresPipelineOrder)) {
        let view = BatchView { snapshot: view.snapshot, is_latest: !members.reads_snapshot, catalog: version };
        execution.connection.cancel.race(boxed(members.read_snapshot(execution.connection, view))).await?;
    } else {
        execution.begin_plan_checks(version);
        let parts = members.parts(execution);
        execution.end_plan_checks();
        settled = members.take_results(execution.connection.cancel.race(run_parts(core.shard.router(), parts)).await?);
    }
    // The holder of a lock may have changed the tables of the later statements.
    let done_max = if is_current(execution.connection) { usize::MAX } else { 1 };
    let done = members.list.iter().take(done_max).take_while(|member| member.result.is_some()).count();
    let has_effect = |it: &Member<'_>| it.locks() && (it.result.is_some() || !settled.contains(&it.tablet));
    let tablets = BTreeSet::from_iter(members.list.drain(done..).filter(has_effect).map(|member| member.tablet));
    if !tablets.is_empty() && !core.shard.transactions().is_broken(Broken::KeepsBatchAfterConflict) {
        boxed(undo(execution, view.statement + done as u32, tablets)).await?;
    }
    if members.list.iter().any(|member| member.published.is_some()) {
        boxed(members.record(execution.connection)).await?;
    }
    Ok(BatchOutcome { results: members.keep(execution), planned: if only_reads { done } else { declined.planned } })
}

impl Member<'_> {
    fn locks(&self) -> bool {
        matches!(self.kind, Kind::Insert | Kind::Change | Kind::ChangePrefix)
    }
}

impl<'a> Members<'a> {
    /// As many of the first statements as may run together.
    fn of(execution: &mut Execution<'_>, statements: impl Iterator<Item = (&'a Admitted, Vec<Value>)>) -> Members<'a> {
        let is_read_committed = execution.connection.open_transaction().kv.level() == Level::ReadCommitted;
        let list = Vec::with_capacity(statements.size_hint().0);
        let mut members = Members { list, is_read_committed, has_locks: false, reads_snapshot: !is_read_committed };
        let mut context = execution.context(Vec::new());
        execution.state.context = None;
        for (statement, values) in statements {
            Arc::make_mut(&mut context).parameters = values;
            if members.add(execution, statement, &context).is_none() {
                break;
            }
        }
        execution.state.context = Some(context);
        members
    }

    fn push(&mut self, kind: Kind, table: &'a Table, (tablet, key): (TabletId, Vec<u8>), action: Option<BatchAction>) {
        self.has_locks |= action.is_some();
        self.list.push(Member {
            kind,
            table,
            tablet,
            key,
            action,
            returned: Vec::new(),
            result: None,
            published: None,
        });
    }

    /// `None` if the batch has to end before the statement.
    fn add(&mut self, execution: &Execution<'_>, statement: &'a Statement, context: &Context) -> Option<()> {
        let (table, kv) = (table_of(statement)?, execution.connection.core.shard.kv());
        let keyspace = context.session.catalog.keyspace(table.keyspace).filter(|it| !has_followers(kv, it))?;
        let program = statement.program.as_ref()?;
        let is_read = matches!(program, Program::Read(read) if read.lock.is_none());
        let is_full = self.list.len() >= LOCKING_MEMBERS_MAX && (self.has_locks || !is_read);
        if is_full || !is_read && !takes_locks(execution.connection) {
            return None;
        }
        match program {
            Program::Insert(insert) => {
                self.add_insert(execution, insert, context)?;
                self.list.last_mut().map(|member| member.published = insert.is_published.then_some(program))
            }
            Program::Read(program) if is_read => {
                let row = program.plain_key()?.locate(Arguments::of(&context.parameters), keyspace)?;
                self.add_read(execution.connection, table, row)
            }
            Program::ChangePrefix(program) => {
                // Its values might call for another plan.
                (self.is_read_committed && !statement.wants_values()).then_some(())?;
                let (tablet, step) = by_prefix::bind(execution.connection, program, context)?;
                self.list.iter().all(|member| member.tablet == tablet).then_some(())?;
                self.push(Kind::ChangePrefix, table, (tablet, Vec::new()), Some(BatchAction::ChangePrefix(step)));
                Some(())
            }
            // The snapshot of the later statements follows the lock.
            Program::Read(_) if !self.is_read_committed => None,
            other => {
                let program = change_of(other)?;
                let (tablet, key, arguments) = program.bind(context, keyspace)?;
                let is_written = || self.list.iter().any(|member| member.published.is_some() && member.key == key);
                if journaling::needs_pipeline(execution.connection, program, &key)
                    || program.is_published && is_written()
                {
                    return None;
                }
                // A lock that runs by itself uses another program, so no other node would ever learn this one.
                let name = if matches!(other, Program::Read(_)) { ChangeRef::Whole } else { ChangeRef::Shared };
                let step = RowStep { change: name(program.change.clone()), key: key.clone(), arguments };
                self.push(Kind::Change, table, (tablet, key), Some(BatchAction::Change(step)));
                self.list.last_mut().map(|member| member.published = program.is_published.then_some(other))
            }
        }
    }

    fn add_insert(&mut self, execution: &Execution<'_>, program: &'a InsertProgram, context: &Context) -> Option<()> {
        let (table, row) = (&*program.table, program.plain_row(context).filter(|row| is_short(row))?);
        let encode = || writes_of(execution, &context.session.catalog, table, &row).ok();
        let (returned, (mut tablet, mut writes)) = (program.results(&row, context)?, encode()?);
        let written = || self.list.iter().filter(|member| member.locks()).map(|member| Some(member.tablet));
        // `writes_of` knows only the tablets of earlier batches and statements.
        if table.primary_key.is_none() && execution.connection.kv()?.participants().is_empty() && written().count() > 0
        {
            for _ in 0..NEARBY_TRIES_MAX {
                if written().all(|other| other != tablet) {
                    (tablet, writes) = encode()?;
                }
            }
        }
        self.push(Kind::Insert, table, (tablet?, writes.first()?.key.clone()), Some(BatchAction::Insert(writes)));
        self.list.last_mut().map(|member| member.returned = returned)
    }

    /// Under READ COMMITTED a read joins in three cases:
    /// - An earlier member has locked its row, which therefore stays as it is.
    /// - All earlier members are on its tablet. It reads the latest row after them.
    /// - All earlier members only read. Together they read a snapshot that is taken after all have arrived.
    fn add_read(
        &mut self,
        connection: &Connection,
        table: &'a Table,
        (tablet, key): (TabletId, Vec<u8>),
    ) -> Option<()> {
        may_read_ahead(connection).then_some(())?;
        let is_locked = self.has_locks && self.list.iter().any(|member| member.locks() && member.key == key);
        if self.is_read_committed && !is_locked && self.list.iter().any(|member| member.tablet != tablet) {
            let ignores_locks = connection.core.shard.transactions().is_broken(Broken::ReadsBeforeLocks);
            if self.has_locks && !ignores_locks {
                return None;
            }
            self.reads_snapshot = true;
        }
        self.push(if is_locked { Kind::LockedRead } else { Kind::Read }, table, (tablet, key), None);
        Some(())
    }

    /// Reads the rows for a transaction without writes. The tablets of a core then confirm their leadership in one round.
    async fn read_snapshot(&mut self, connection: &Connection, view: BatchView) -> Result<()> {
        let keys = Vec::from_iter(self.list.iter_mut().map(|member| (member.tablet, std::mem::take(&mut member.key))));
        let fetched = within_time(connection, reads::fetch(connection.core.shard.kv(), view, &keys)).await;
        let mut bytes = 0;
        for ((member, (_, key)), fetched) in self.list.iter_mut().zip(keys).zip(fetched) {
            let Some(fetched) = fetched.filter(|_| bytes < REPLY_BYTES) else { break };
            bytes += fetched.value.as_ref().map_or(0, Vec::len);
            (member.key, member.result) = (key, Some(BatchResult::Row(fetched.value)));
        }
        Ok(())
    }

    /// Numbers the statements, and sorts them by tablet.
    fn parts(&mut self, execution: &mut Execution<'_>) -> Vec<BatchPart> {
        let (view, is_latest, core) =
            (execution.read_view(), reads_latest(execution), execution.connection.core.clone());
        // A snapshot that later statements share cannot move, and a wait for a lock would leave it outdated.
        let may_move = self.is_read_committed;
        let may_wait = may_move && self.list.windows(2).all(|pair| pair[0].tablet == pair[1].tablet);
        let lock_timeout = if may_wait { execution.connection.lock_timeout() } else { Some(Duration::ZERO) };
        let reads_snapshot = self.reads_snapshot || core.shard.transactions().is_broken(Broken::ReadsBeforeLocks);
        let (open, mut parts) = (execution.transaction(), Vec::new());
        for member in &mut self.list {
            open.begin_statement();
            let (tables, action) = if let Some(action) = member.action.take() {
                open.add_contacted([member.tablet]);
                (open.reading_tables(open.table_use(member.table).into_iter().collect()), action)
            } else {
                let is_latest = !reads_snapshot || may_move && member.kind == Kind::LockedRead;
                let key = member.key.clone();
                let action = if is_latest { BatchAction::ReadLatest(key) } else { BatchAction::Read(key) };
                (vec![TableUse::of(member.table)].into(), action)
            };
            add_step(&mut parts, member.tablet, BatchStep { statement: open.statement(), tables, action }, || {
                let (transaction, follower) = (open.id(), vouched::follower(core.shard.kv(), member.tablet));
                RowWriter { transaction, view, tables: Default::default(), lock_timeout, may_move, follower, is_latest }
            });
        }
        for part in &mut parts {
            part.writer.is_latest &= part.steps.iter().any(|step| !matches!(step.action, BatchAction::Insert(_)));
        }
        parts
    }

    /// Gives the members their results. Returns the tablets on which those without a result have left nothing.
    fn take_results(&mut self, outcomes: Vec<(TabletId, PartOutcome)>) -> Vec<TabletId> {
        let settled = outcomes.iter().filter(|(_, outcome)| outcome.is_settled).map(|(tablet, _)| *tablet).collect();
        for (tablet, outcome) in outcomes {
            let own = self.list.iter_mut().filter(|member| member.tablet == tablet);
            own.zip(outcome.results).for_each(|(member, result)| member.result = Some(result));
        }
        settled
    }

    /// Lists the changes of published tables in the change journal.
    async fn record(&self, connection: &mut Connection) -> Result<()> {
        for Member { key, published, .. } in &self.list {
            match published {
                Some(Program::Change(program)) => journaling::record_by_key(connection, program, key).await?,
                Some(_) => journaling::record_new_key(connection, key).await?,
                None => {}
            }
        }
        Ok(())
    }

    /// Records in the transaction what the members have done, and gives their results.
    fn keep(self, execution: &mut Execution<'_>) -> Vec<BatchResult> {
        let (catalog, mut results) = (execution.connection.catalog(), Vec::with_capacity(self.list.len()));
        let mut last_written = None;
        for member in self.list {
            let has_locked = if let Some(BatchResult::ChangedRows(changed)) = &member.result {
                changed.count > 0
            } else {
                execution.count_op(&catalog, member.table, &member.key);
                member.locks()
            };
            let (open, tablet) = (execution.transaction(), member.tablet);
            if has_locked && last_written.replace(tablet) != Some(tablet) {
                open.add_participants([tablet]);
            }
            match member.kind {
                Kind::Read if !self.is_read_committed => open.note_read(tablet, member.key),
                Kind::Change => open.note_undoable_read(tablet, || Reread::Key(member.key)),
                Kind::Read | Kind::LockedRead | Kind::Insert | Kind::ChangePrefix => {}
            }
            let inserted = (member.kind == Kind::Insert).then_some(BatchResult::Changed(member.returned));
            results.extend(inserted.or(member.result));
        }
        results
    }
}

/// Discards the writes and locks of the statements from `first` on, also of a call that is still on its way.
pub(super) async fn undo(execution: &mut Execution<'_>, first: u32, tablets: BTreeSet<TabletId>) -> Result<()> {
    let open = execution.transaction();
    let (transaction, last) = (open.id(), open.statement());
    let connection = &*execution.connection;
    let call = || Rollback { transaction, statements: first..=last, keep_locks: false };
    let calls = tablets.into_iter().map(|tablet| Box::pin(connection.core.shard.router().call(tablet, call())));
    let calling = join_all(calls.collect());
    connection.cancel.race(async { calling.await.into_iter().collect::<Result<()>>() }).await
}
