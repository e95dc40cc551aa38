//! The one way into a statement. [`admit`] sets the order: plan, privileges, clock, hold, snapshot.
//!
//! Sessions, cursors, routines and batches all call it, and every shortcut takes the [`Admitted`] that it returns. What it has
//! established stays in the statement's [`Admission`]. Code outside this module can only make that permit less.

pub mod ahead;
pub mod clock;
mod conditions;
pub(super) mod followers;
mod hold;

use super::{
    Execution, multi,
    nested::tables_in_use,
    plan::{CachedPlan, PLAN_TRIES_MAX, catalog_keeps_changing, check_types, plan_size::plans_of},
    read::may_skip_oracle,
};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, value::Value},
    catalog::Catalog,
    coordinator::state::{connection::Connection, policy_watch::PolicyWatch, transaction::visibility::Made},
    error::{Error, Result},
    kv::closed::ClosedSnapshot,
    sql::{
        expr::context::Draws,
        policy_reads::{PolicyReads, SettingReads},
        statement::{Body, MultiUse, Statement},
        utility::Utility,
    },
    txn::Broken,
};
use conditions::{Obstacles, has_unsealed, is_ready, is_settled};
use std::{ops::Deref, rc::Rc, sync::Arc};

/// A plan that is current, that the session may run, and whose tables the transaction's snapshot shows.
#[derive(Clone)]
pub struct Admitted(Arc<Statement>);

impl Deref for Admitted {
    type Target = Arc<Statement>;

    #[inline]
    fn deref(&self) -> &Arc<Statement> {
        &self.0
    }
}

impl Admitted {
    /// The same query, as planned for the [second run](super::host::locking::CursorLocks) of a cursor.
    pub async fn for_fetch(&self, connection: &Connection, plan: &CachedPlan, values: &[Value]) -> Result<Admitted> {
        // Another plan would read as of another time.
        if plan.last().has_open_time() {
            return Ok(self.clone());
        }
        let statement = plan.for_one_run(connection, Some(values), true).await?;
        // What was admitted holds only while no schema change has come between the two plans.
        let is_same =
            statement.dependencies == self.dependencies && check_types(&statement.fields, &self.fields).is_ok();
        Ok(if is_same { Admitted(statement) } else { self.clone() })
    }
}

/// What the caller of [`admit`] knows of a statement.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// No statement follows it before the Sync, or it is a whole simple query.
    pub is_last: bool,
    /// It is the last statement of a simple query. One of several statements commits in a step of its own.
    pub ends_script: bool,
    pub clock: Clock,
}

impl Entry {
    /// For a nested statement or the query of a cursor, after which the transaction goes on.
    pub const INNER: Entry = Entry { is_last: false, ends_script: false, clock: Clock::AsNeeded };
}

/// How far [`admit`] brings the node's clock up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    /// As far as the statement needs it.
    AsNeeded,
    /// The same, unless the tablets of a query can tell whether its rows are current: see [`Admission::skips_oracle`].
    Optimistic,
    /// In any case, because the following statements read at the same snapshot.
    Shared,
    /// Not at all. An earlier attempt, or the first statement of its batch, has done so since the client sent it.
    Inherited,
}

/// What [`admit`] has established of the running statement. The default permits no shortcut.
#[derive(Default)]
pub struct Admission {
    /// The storages and indexes that existed when it was planned.
    made: Made,
    catalog: u64,
    multi_use: MultiUse,
    draws: Draws,
    ends_transaction: bool,
    has_old_clock: bool,
    skips_oracle: bool,
    reads_followers: bool,
    closed: Option<Rc<ClosedSnapshot>>,
}

impl Admission {
    /// The committed catalog that it was planned with.
    #[inline]
    pub fn made(&self) -> &Made {
        &self.made
    }

    /// The version of that catalog.
    #[inline]
    pub fn catalog(&self) -> u64 {
        self.catalog
    }

    /// Whether it uses multi-leader tables.
    #[inline]
    pub fn multi_use(&self) -> MultiUse {
        self.multi_use
    }

    /// How it draws from sequences.
    #[inline]
    pub fn draws(&self) -> Draws {
        self.draws
    }

    /// Whether it is the last statement of an implicit transaction. If none is open yet, it is the whole transaction.
    #[inline]
    pub fn ends_transaction(&self) -> bool {
        self.ends_transaction
    }

    /// Whether its plan needs no snapshot, so that the clock was not brought up to date.
    #[inline]
    pub fn has_old_clock(&self) -> bool {
        self.has_old_clock
    }

    /// Whether only [`read_without_oracle`](super::read::read_without_oracle) may run it. If that declines, it is admitted again.
    #[inline]
    pub fn skips_oracle(&self) -> bool {
        self.skips_oracle
    }

    /// Whether it may read its tables on this node's followers.
    #[inline]
    pub fn reads_followers(&self) -> bool {
        self.reads_followers
    }

    /// The snapshot at which it reads Raft tables instead of a current one.
    #[inline]
    pub fn closed(&self) -> Option<&Rc<ClosedSnapshot>> {
        self.closed.as_ref()
    }

    /// Gives that snapshot up, so that further reads go to the leaders. False if there was none.
    #[inline]
    pub fn release_closed(&mut self) -> bool {
        let had_one = self.closed.take().is_some();
        self.reads_followers &= !had_one;
        had_one
    }

    /// For the body of a routine and its caller, which have one clock.
    pub fn share_clock(&mut self, other: &Admission) {
        self.has_old_clock = other.has_old_clock;
    }

    /// For work on transactional tables that a statement has put off, and that runs with the catalog as it is now.
    pub fn renew(&mut self, connection: &Connection) {
        let (made, catalog) = (connection.made_by_now(), connection.committed_catalog_version());
        *self = Admission { made, catalog, has_old_clock: self.has_old_clock, ..Admission::default() };
    }
}

/// Readies a statement to run. Its snapshot, which its first read or write takes, then has all that it must see.
pub async fn admit(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    values: &[Value],
    entry: Entry,
) -> Result<Admitted> {
    let admission = &mut execution.state.admission;
    admission.ends_transaction = entry.is_last && !execution.connection.is_in_block();
    (admission.skips_oracle, admission.reads_followers, admission.closed) = (false, false, None);
    let mut statement = match unchanged_plan(execution, plan, entry.clock) {
        Some(statement) => statement,
        None => current_plan(execution, plan, values, entry).await?,
    };
    if execution.state.depth == 0 && !hold::try_hold(execution.connection, &statement) {
        statement = boxed(plan_after_pause(execution, (plan, statement), values, entry)).await?;
    }
    if has_unsealed(execution.connection) {
        clock::check_sealed(execution, &statement, values)?;
    }
    // ANALYZE opens the transaction itself, and may then start it over after a failover.
    if !entry.is_last
        && !matches!(statement.body, Body::Utility(Utility::Empty | Utility::Analyze { .. } | Utility::Vacuum { .. }))
    {
        // Before the statement gets its context, so that `now()` is the same in those that follow.
        execution.connection.open_transaction();
    }
    note_checks(execution, &statement);
    Ok(Admitted(statement))
}

/// Sets up what the statement must look out for while it runs.
#[inline]
fn note_checks(execution: &mut Execution<'_>, statement: &Statement) {
    let state = &mut *execution.state;
    state.admission.draws = statement.draws;
    state.only_locks_until = statement.may_lock_own_changes().then_some(0);
    state.policy_watch = statement.policy_reads.as_ref().map(|it| PolicyWatch::new(it.clone(), execution.connection));
    if let Some((policies, routine)) = &state.policy_call {
        tell_policies(policies, *routine, statement);
    }
}

/// Tells policies which settings a statement of their routine reads.
#[cold]
fn tell_policies(policies: &PolicyReads, routine: u32, statement: &Statement) {
    let is_show = matches!(statement.body, Body::Utility(Utility::Show(_)));
    let mut reads = if is_show { SettingReads::all() } else { SettingReads::default() };
    plans_of(statement).for_each(|plan| reads.add_plan(plan));
    if let Body::PointRead(read) = &statement.body {
        read.key.iter().chain(read.project.iter().flatten()).for_each(|expr| reads.add(expr));
    }
    policies.learn(routine, &reads);
}

/// Waits while a job switches a table of the statement. Gives a plan for the tables as they are then, and holds them.
async fn plan_after_pause(
    execution: &mut Execution<'_>,
    (plan, mut statement): (&CachedPlan, Arc<Statement>),
    values: &[Value],
    entry: Entry,
) -> Result<Arc<Statement>> {
    loop {
        hold::wait(execution.connection, &statement).await?;
        let admission = &mut execution.state.admission;
        (admission.skips_oracle, admission.reads_followers, admission.closed) = (false, false, None);
        statement = current_plan(execution, plan, values, entry).await?;
        if hold::try_hold(execution.connection, &statement) {
            return Ok(statement);
        }
    }
}

/// The plan, with the clock and the catalog brought up to date.
async fn current_plan(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    values: &[Value],
    Entry { is_last, ends_script, clock }: Entry,
) -> Result<Arc<Statement>> {
    let mut statement = visible_plan(execution, plan).await?;
    if clock == Clock::Optimistic && may_skip_oracle(execution, &statement) {
        execution.state.admission.skips_oracle = true;
        return Ok(statement);
    }
    for attempt in 0..PLAN_TRIES_MAX {
        statement = plan.for_values(execution.connection, statement, values).await?;
        if clock == Clock::Inherited {
            return Ok(statement);
        }
        clock::catch_up(execution, &statement, values, clock).await?;
        // Without an epoch there was no word of the catalog either, and no tablet checks what a system view shows.
        if execution.connection.core.shard.control().has_missed_catalog()
            || execution.connection.lags && clock::reads_system_view(&statement)
        {
            execution.connection.refresh_catalog().await?;
        }
        // The first plan may predate an acknowledged change of a view, a function or the roles that choose its policies. Changes that a
        // later plan lacks count as coming after this statement.
        let has_caught_up =
            || attempt > 0 || execution.connection.core.shard.transactions().is_broken(Broken::KeepsFirstPlan);
        if execution.state.admission.catalog == execution.connection.committed_catalog_version()
            || has_caught_up()
                && execution.connection.has_same_tables(&statement)
                && boxed(execution.connection.authorize(&statement)).await.is_ok()
        {
            followers::admit(execution, &statement, is_last || ends_script).await?;
            return Ok(statement);
        }
        // The clock must follow the new catalog, or the snapshot could miss rows that came with a new table.
        statement = boxed(visible_plan(execution, plan)).await?;
    }
    Err(catalog_keeps_changing())
}

/// What [`current_plan`] gives, if no other node is involved and the catalog is still that of the session's last statement and of
/// its snapshot.
#[inline]
fn unchanged_plan(execution: &mut Execution<'_>, plan: &CachedPlan, clock: Clock) -> Option<Arc<Statement>> {
    let (connection, shard) = (&*execution.connection, &execution.connection.core.shard);
    if shard.router().has_other_nodes() || shard.control().clock_may_lag() {
        return None;
    }
    let version = shard.transactions().with_catalog(Catalog::version);
    if !is_settled(connection, version) || !execution.state.admission.made.is_of(version) {
        return None;
    }
    let statement = plan.cached_at(connection, version).filter(|it| is_ready(connection, it) && !it.wants_values())?;
    execution.state.admission.catalog = version;
    note_plan(execution, &statement);
    (!clock::needs_clock(execution, &statement, clock)).then_some(statement)
}

/// A statement that is about to run, as planned for what there is now; the transaction's snapshot shows its tables.
async fn visible_plan(execution: &mut Execution<'_>, plan: &CachedPlan) -> Result<Arc<Statement>> {
    loop {
        // Before the plan: what comes between this and a snapshot that the statement draws is too new for it.
        execution.state.admission.catalog = execution.connection.committed_catalog_version();
        // All cores count their shares of a catalog in one place.
        if !execution.state.admission.made.is_of(execution.state.admission.catalog) {
            execution.state.admission.made = execution.connection.made_by_now();
        }
        let statement = plan.statement(execution.connection).await?;
        let Obstacles { uses_multi, too_new } = Obstacles::of(execution.connection, &statement)?;
        note_plan(execution, &statement);
        if uses_multi && boxed(multi::admit(execution, &statement)).await? {
            continue;
        }
        let Some(name) = too_new else { return Ok(statement) };
        let mark = execution.connection.mark();
        // Boxed: every statement would have to have room for it.
        if !boxed(execution.connection.refresh_snapshot(mark)).await? {
            let message =
                format!("relation \"{name}\" was created, emptied or altered after the transaction's snapshot");
            let error = Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again.");
            // The statement around it may hold the snapshot, and can run again at a later one.
            return Err(if execution.state.depth > 0 { error.with_stale_snapshot() } else { error });
        }
    }
}

/// Records what the statement that is about to run uses.
#[inline]
fn note_plan(execution: &mut Execution<'_>, statement: &Statement) {
    execution.connection.note_plan(statement);
    tables_in_use::note(execution.state, statement);
    execution.state.admission.multi_use = statement.multi_use;
    if statement.dependencies.is_empty() && may_show_settings(&statement.body) {
        execution.connection.settings.publish_token();
    }
}

fn may_show_settings(body: &Body) -> bool {
    matches!(body, Body::Query(_) | Body::Utility(Utility::Show(_)))
}
