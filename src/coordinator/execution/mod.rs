//! One statement while it runs: its plan, the snapshot that it reads, its queries and subplans, and the way of its writes.
//!
//! An [`Execution`] is what INSERT, UPDATE, DELETE, COPY, DDL and ANALYZE are given. It knows no prepared statements and no
//! portals, and it neither retries a statement nor ends an explicit transaction: the session does that.

pub mod admission;
pub mod host;
pub mod multi;
pub mod nested;
pub mod plan;
pub(crate) mod program;
pub mod query;
pub mod read;
pub mod sample;
pub mod sequences;
pub mod settings;
pub(crate) mod stages;
pub mod views;
pub mod write;

use crate::{
    base::{batch::Batch, boxed::boxed, ids::TableId, time::Timestamp, value::Value},
    catalog::{Catalog, Table},
    coordinator::state::{connection::Connection, policy_watch::PolicyWatch, settings::SettingValues},
    error::Result,
    kv,
    sql::{
        execute::Clock,
        expr::{Context, Expr},
        plan::{Node, Targets, table_of},
        point,
        policy_reads::PolicyReads,
        statement::MultiUse,
    },
    txn::{ReadView, SchemaVersion},
};
use admission::{Admission, followers};
use query::{
    explain::Watch,
    gather::{Place, Query},
    policy_scans::PolicyScans,
};
use std::{cell::Cell, rc::Rc, sync::Arc};

/// Between the seeds of two statements: odd, so that none comes twice.
const SEED_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// How often a read is tried when partitions move or get other leaders meanwhile. Each try waits for the leaders by itself.
pub const READ_TRIES_MAX: u32 = 5;

/// The state of the running statement. It lasts from one message of the client to the next: rows are fetched, and COPY data
/// arrives, after the statement has started.
#[derive(Default)]
pub struct StatementState {
    pub admission: Admission,
    /// The version of its catalog while leaders are to check that for its writes, and otherwise 0: see
    /// [`Execution::begin_plan_checks`].
    pub checked_catalog: u32,
    /// Holds the side effects of its expressions until they are applied.
    pub context: Option<Arc<Context>>,
    /// That of an earlier statement, for the next one to fill again.
    pub spare_context: Option<Arc<Context>>,
    /// While EXPLAIN ANALYZE runs it.
    pub watch: Option<Box<Watch>>,
    /// Its fragments run in the background class.
    pub in_background: bool,
    pub ops: OpTally,
    /// Serves host calls and nested statements.
    pub runtime: Option<Rc<dyn host::Runtime>>,
    /// How many statements and functions it is inside of.
    pub depth: u32,
    /// When the outermost of them came, in microseconds since the Unix epoch.
    pub outer_micros: Option<i64>,
    pub visibility: nested::visibility::Visibility,
    /// The tables that it and the statements around it read or write. No nested statement may redefine them.
    pub tables_in_use: Vec<TableId>,
    /// Serves the reads of its data-modifying WITH queries.
    pub with_queries: Option<std::rc::Weak<dyn query::with_rows::WithQueries>>,
    /// How many statement numbers those queries have taken for reads that succeeded.
    pub with_statements: u32,
    /// Present in CALL or DO if that may end its transaction. Once it has, it cannot be run again.
    pub has_ended_transaction: Option<Rc<Cell<bool>>>,
    /// In the body of a routine: the rows that it has inserted and not sent yet.
    pub held_rows: Option<Rc<nested::held_rows::HeldRows>>,
    /// It is the body of a trigger that runs ahead of its turn: see [`nested::TriggerCall::is_tentative`].
    pub is_tentative: bool,
    /// Set if its row policies may read settings.
    pub policy_watch: Option<Rc<PolicyWatch>>,
    /// Within a routine that a policy has called: the policies that must learn what it reads, and the routine's oid.
    pub policy_call: Option<(Arc<PolicyReads>, u32)>,
    /// Set if it may have changed a row that it comes to lock. Up to this statement number it has only taken locks.
    pub only_locks_until: Option<u32>,
    /// Its queries are one of the two runs of a cursor, which must come to the same rows.
    pub runs_twice: bool,
}

impl StatementState {
    /// The state of a session before its first statement.
    pub fn of_session(runtime: Rc<dyn host::Runtime>) -> StatementState {
        StatementState { runtime: Some(runtime), ..StatementState::default() }
    }

    /// Whether its expressions have left effects. Applying them may fail, so the statement must not commit before that.
    #[inline]
    pub fn has_effects(&self) -> bool {
        self.context.as_ref().is_some_and(|context| context.has_effects())
    }

    /// Gives up the context of a statement that has ended. False if it has effects that must be applied first.
    #[inline]
    pub fn release_context(&mut self) -> bool {
        if let Some(mut context) = self.context.take_if(|context| !context.has_effects())
            && Arc::get_mut(&mut context).is_some_and(Context::clear)
        {
            self.spare_context = Some(context);
        }
        self.context.is_none()
    }

    /// See [`PolicyWatch::check`].
    #[inline]
    pub fn check_policies(&self, connection: &Connection) -> Result<()> {
        self.policy_watch.as_ref().map_or(Ok(()), |watch| watch.check(connection))
    }

    /// See [`host::Runtime::has_cursors`].
    #[inline]
    pub fn has_cursors(&self) -> bool {
        self.runtime.as_ref().is_some_and(|runtime| runtime.has_cursors())
    }

    /// See [`host::Runtime::take_cursors`].
    pub fn take_cursors(&self) -> std::collections::BTreeMap<String, nested::Cursor> {
        self.runtime.as_ref().map(|runtime| runtime.take_cursors()).unwrap_or_default()
    }
}

/// Keeps a statement that is retried from counting its operations by key again.
#[derive(Default)]
pub struct OpTally {
    in_attempt: Cell<u64>,
    /// The most that an earlier attempt has made.
    counted: u64,
}

impl OpTally {
    /// The statement begins again.
    pub fn restart(&mut self) {
        self.counted = self.counted.max(self.in_attempt.take());
    }
}

/// A statement that is running on a connection.
pub struct Execution<'a> {
    pub connection: &'a mut Connection,
    pub state: &'a mut StatementState,
}

impl Execution<'_> {
    /// Whether the statement is its whole transaction, and has not opened that. Only then may it do without a snapshot.
    #[inline]
    pub fn is_autocommit(&self) -> bool {
        self.connection.transaction.is_none() && self.state.admission.ends_transaction()
    }

    /// Whether the call that brings the statement's last writes may commit them. Ask directly before that call, because the
    /// statement's own functions and triggers may have given the commit more to do.
    #[inline]
    pub fn may_commit_in_call(&self) -> bool {
        self.state.admission.ends_transaction()
            && self.connection.has_shortcuts()
            && self.connection.has_only_rows_pending()
            && !self.state.has_effects()
            && self.connection.cancel.allows_commit_in_call(self.connection.core.shard.router())
    }

    /// Counts a read or write of the row with this user key, for the detection of hot spots.
    #[inline]
    pub fn count_op(&self, catalog: &Catalog, table: &Table, row_key: &[u8]) {
        let OpTally { in_attempt, counted } = &self.state.ops;
        if in_attempt.replace(in_attempt.get() + 1) >= *counted {
            self.connection.core.shard.kv().ops().record(catalog, table, row_key);
        }
    }

    /// Starts a run of a statement with these parameters: fixes its command number, and gives its context.
    pub fn context(&mut self, parameters: Vec<Value>) -> Arc<Context> {
        let env = self.connection.core.shard.env();
        let now = env.wall_micros();
        // Every statement has its own seed; what makes it unpredictable was drawn when the session began.
        self.connection.seed = self.connection.seed.wrapping_add(SEED_STEP);
        let (memory, facts) = (self.connection.settings.memory(), self.connection.facts());
        let spare = self.state.spare_context.take().filter(|spare| Arc::ptr_eq(&spare.session, &facts));
        let mut context = spare.unwrap_or_else(|| Arc::new(Context::of(facts)));
        let transaction = self.connection.transaction.as_ref();
        self.state.visibility.start(transaction.map_or(0, |transaction| transaction.kv.statement()));
        let new = Arc::make_mut(&mut context);
        (new.seed, new.parameters, new.draws) = (self.connection.seed, parameters, self.state.admission.draws());
        new.transaction_micros = transaction.map_or(now, |transaction| transaction.started_micros);
        (new.statement_micros, new.clock_micros) = (self.state.outer_micros.unwrap_or(now), now);
        new.transaction_id = transaction.map_or(0, |transaction| transaction.kv.id().0);
        (new.work_memory_bytes, new.temporary_bytes_max) = (memory.work, memory.temporary);
        if let Some(change) = self.connection.catalog_change() {
            new.new_keyspaces = change.current.keyspaces_since(&change.base);
        } else if let Some(open) =
            transaction.filter(|open| open.explicit && views::shows_catalog_of_snapshot(self.connection))
        {
            new.shown_catalog = open.made.before(&new.session.catalog).filter(|_| open.kv.snapshot().is_some());
        }
        self.state.context = Some(context.clone());
        context
    }

    /// Awaits work that evaluates expressions, and serves their host calls. It ends when the statement is cancelled.
    pub async fn hosted<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        host::drive(self, std::pin::pin!(work)).await
    }

    /// Evaluates expressions in a fiber, and serves their host calls.
    pub async fn evaluate<T>(&mut self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let core = self.connection.core.clone();
        host::drive(self, std::pin::pin!(core.shard.env().run_preemptible(work))).await
    }

    /// The same for work that evaluates only `expressions`. Columns, literals and parameters need no fiber.
    pub async fn evaluate_for<T>(&mut self, expressions: &[Expr], work: impl FnOnce() -> Result<T>) -> Result<T> {
        let is_leaf = |expr: &Expr| matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. });
        if expressions.iter().all(is_leaf) { work() } else { boxed(self.evaluate(work)).await }
    }

    /// The next rows of a query; `None` after the last.
    pub async fn next_batch(&mut self, query: &mut Query) -> Result<Option<Batch>> {
        if let Some(refusal) = &query.visibility.refusal {
            return Err(refusal.clone());
        }
        let core = self.connection.core.clone();
        let interrupted = query.visibility.enter(self, query.snapshot.as_ref());
        let watch = query.policies.as_ref().map(|policies| policies.watch.clone());
        let of_reader = std::mem::replace(&mut self.state.policy_watch, watch);
        let batch = host::drive(self, std::pin::pin!(boxed(query.next(&core)))).await;
        self.state.policy_watch = of_reader;
        interrupted.resume(self);
        batch
    }

    /// Shows the statement's expressions the settings that a routine or a trigger has changed.
    pub fn show_settings_since(&mut self, before: &SettingValues) {
        if let Some(context) = &self.state.context {
            settings::show_changes(self.connection, context, before);
        }
    }

    /// Does what the statement asked for by `set_config` and `pg_sleep`.
    pub async fn apply_effects(&mut self) -> Result<()> {
        let Some(context) = self.state.context.take() else { return Ok(()) };
        context.take_warnings().into_iter().for_each(|warning| self.connection.warning(warning));
        settings::apply_changes(self.connection, &context)?;
        let time = context.take_sleep();
        if !time.is_zero() {
            let env = self.connection.core.shard.env().clone();
            let sleep = async {
                env.sleep(time).await;
                Ok(())
            };
            self.connection.cancel.race(sleep).await?;
        }
        Ok(())
    }

    /// What the running statement's reads tell the tablets of its plan.
    pub fn schema_version(&self) -> Option<SchemaVersion> {
        // A DDL statement is bound again once its catalog is fixed.
        let is_defining = self.connection.catalog_change().is_some_and(|change| change.is_fixed());
        let catalog =
            if is_defining { self.connection.committed_catalog_version() } else { self.state.admission.catalog() };
        Some(SchemaVersion { catalog, table: None })
    }

    /// What the next statement of this session reads, with a snapshot drawn if there is none. It sees the writes of its
    /// transaction's statements so far, not those that it is about to make.
    pub fn read_view(&mut self) -> ReadView {
        let schema = self.schema_version();
        match self.state.admission.multi_use() {
            // Each replica takes a snapshot of its own. One drawn here would be too old for the transaction's next statement.
            MultiUse::Only => ReadView { schema, ..ReadView::at(Timestamp::MIN) },
            MultiUse::None | MultiUse::Mixed => ReadView { schema, ..self.transaction().view() },
        }
    }

    /// What the running statement reads: unlike [`Execution::read_view`], nothing that was written since it started.
    pub fn statement_view(&mut self) -> ReadView {
        let view = self.read_view();
        match self.state.visibility.command() {
            Some(statement) if self.state.admission.multi_use() != MultiUse::Only => ReadView { statement, ..view },
            _ => view,
        }
    }

    /// The transaction, with its snapshot taken. Reads and writes go through this, so that the tables that the snapshot shows are known.
    pub fn transaction(&mut self) -> &mut kv::Transaction {
        let open = self.connection.open_transaction();
        open.kv.planned_with = self.state.checked_catalog;
        if open.kv.snapshot().is_none() {
            open.made = self.state.admission.made().clone();
            if let Some(closed) = self.state.admission.closed() {
                open.kv.replace_snapshot((Some(closed.snapshot().clone()), kv::ReadSet::default()));
            }
            open.kv.view();
        }
        &mut open.kv
    }

    /// Makes leaders reject the writes from now on if this node has missed a change of the catalog, which may be a revocation. That
    /// is for brief statements, which ask no other node for the catalog. A long one would fail for changes that came after it began.
    #[inline]
    pub fn begin_plan_checks(&mut self, catalog: u64) {
        let connection = &*self.connection;
        if connection.core.shard.control().clock_may_lag() && !connection.login.is_administrator(&connection.settings) {
            self.state.checked_catalog = u32::try_from(catalog).unwrap_or(0);
        }
    }

    /// Ends what [`Execution::begin_plan_checks`] has begun.
    #[inline]
    pub fn end_plan_checks(&mut self) {
        self.state.checked_catalog = 0;
        if let Some(open) = &mut self.connection.transaction {
            open.kv.planned_with = 0;
        }
    }

    /// Sets up a plan to be fetched from.
    pub fn query(&mut self, node: &Node, context: Arc<Context>) -> Result<Query> {
        let view = self.statement_view();
        self.query_at(node, context, view, None)
    }

    /// Sets up the query that a statement has its rows from: it is measured if the statement is watched.
    pub fn main_query(&mut self, node: &Node, context: &Arc<Context>) -> Result<Query> {
        let (view, clock) = (self.statement_view(), self.state.watch.as_ref().map(|watch| watch.clock.clone()));
        self.query_at(node, context.clone(), view, clock)
    }

    /// After its last rows. The query of a data-modifying WITH query is not watched, and may end later.
    pub fn end_main_query(&mut self, query: Query) {
        if let Some(watch) = self.state.watch.as_mut().filter(|_| query.is_watched()) {
            watch.query = Some(query);
        }
    }

    /// The same, reading what the view shows; with a clock, what its operators do is measured.
    pub fn query_at(
        &mut self,
        node: &Node,
        context: Arc<Context>,
        view: ReadView,
        clock: Option<Clock>,
    ) -> Result<Query> {
        let snapshot = self.connection.kv().and_then(|open| open.snapshot().cloned());
        let catalog = self.connection.catalog();
        let place = Place::of(self.connection, &catalog);
        let mut query = Query::new(node, context.clone(), view, snapshot, place, clock)?;
        views::keep_snapshot(self.connection, query.executor.sources());
        for gather in query.gathers() {
            if let (Targets::PartitionOf(key), Some(table)) = (&gather.targets, table_of(&gather.input))
                && let Some((_, row_key)) = point::locate(table, key, &catalog, &context)?
            {
                self.count_op(&catalog, table, &row_key);
            }
        }
        self.state.check_policies(self.connection)?;
        query.policies = PolicyScans::new(self.state.policy_watch.as_ref(), node, &query.executor)?;
        query.is_serial = self.state.runs_twice;
        query.visibility = nested::visibility::QueryVisibility::of(self);
        query.follows_moves = query::reroute::is_allowed(self.connection, &view);
        query.followers = followers::Followers::of(self);
        query.reads_directly = !query.is_watched() && query.followers.is_none() && read::may_read_directly(self, &view);
        (query.in_background, query.deadline) = (self.state.in_background, self.connection.cancel.deadline());
        if self.state.admission.multi_use() != MultiUse::Only {
            query.remember(self.connection.open_transaction().kv.reads_mut());
        }
        Ok(query)
    }
}
