//! A session: one client's connection to a database, with its settings, prepared statements, portals and transaction.
//!
//! The listeners drive it: `start_*` begins a statement, `fetch` brings its rows, `end_batch` ends the implicit transaction.
//! A session belongs to its core and is used by one task at a time.

pub(crate) mod activity;
pub mod admit;
mod after_lock;
mod cursor;
mod dumped_records;
pub(crate) mod ending;
mod literals;
mod own_writes;
mod planning;
mod portals;
pub mod prepared;
mod progress;
pub mod protocol;
mod read;
pub mod replication;
mod retry;
pub(crate) mod returned;
mod run;
pub(super) mod scroll;
mod sealing;
pub mod shortcuts;
mod statements;
pub mod tag;
mod utility;

use super::vacuum;
use crate::{
    base::{
        batch::Column,
        boxed::boxed,
        hash::HashMap,
        limits,
        sqlstate::SqlState,
        text::Style,
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::{
        execution::{
            Execution, StatementState,
            admission::{Clock, Entry},
            query::kept::Kept,
        },
        routines::Routines,
        state::{
            cancel::Timer,
            connection::{Connection, Notice},
        },
    },
    error::{Error, Result},
    sql::{
        execute::memory::Held,
        expr::{
            Context,
            convert::{convert, to_texts},
        },
        parse::{Parsed, Script},
    },
};
use admit::memory_of_values;
use cursor::{Fetching, begin_portal};
use portals::{Portal, Portals, cannot_be_run};
use prepared::Prepared;
use protocol::{IdleLimit, Started, Watcher};
use run::Run;
use shortcuts::{
    Shortcuts,
    lookahead::{self, Lookahead, Reach},
    point_reads,
};
use std::{rc::Rc, time::Duration};

/// One client's session.
pub struct Session {
    connection: Connection,
    /// Of the running statement.
    state: StatementState,
    /// What was last reported of the settings.
    reported: Vec<(String, String)>,
    /// The version of the settings at that time.
    reported_version: u64,
    prepared: HashMap<String, Box<statements::Definition>>,
    /// One of them was too large for the session memory.
    has_oversized: bool,
    portals: Portals,
    /// The portal that was bound last, if it has not been begun. Nearly always it is run next, as a transaction of its own or
    /// with nothing in between; it is begun ahead only when something else comes first.
    deferred_portal: Option<String>,
    shortcuts: Shortcuts,
    reads: point_reads::ReadRun,
    /// The next statement has begun in `reads`, so its timer runs already.
    keeps_timer: bool,
    /// What the plan cache had for the simple query that is about to start.
    script_plan: Option<planning::ScriptPlan>,
    /// The timer was started for parsing, and goes on for the statement that follows.
    timed_since_parse: bool,
    /// The statement that `fetch` continues.
    run: Run,
    /// The named portal that `run` belongs to, so that a suspended one is put back.
    running_portal: Option<String>,
    /// When the running statement began, on the core's clock.
    began: Duration,
    /// Rows that `fetch` gave since the last start.
    rows_in_run: usize,
    /// Ends statements that take longer than `statement_timeout`.
    timer: Timer,
    /// The statement is one of several in a simple query, or follows others of its transaction. As in PostgreSQL, that counts as a
    /// transaction block even without BEGIN.
    in_block: bool,
    /// No statement follows it in its batch, so an implicit transaction commits with it.
    last_in_batch: bool,
    /// How many statements of the simple query have begun.
    begun_in_script: usize,
    /// See [`Entry::ends_script`].
    ends_script: bool,
    replication: Option<Box<replication::ReplicationState>>,
}

impl Session {
    pub(super) fn new(connection: Connection) -> Session {
        Session {
            state: StatementState::of_session(Rc::new(Routines::default())),
            reported: connection.settings.reported(),
            reported_version: connection.settings.values_version(),
            prepared: HashMap::default(),
            has_oversized: false,
            portals: Portals::default(),
            deferred_portal: None,
            shortcuts: Shortcuts::default(),
            reads: Default::default(),
            keeps_timer: false,
            script_plan: None,
            timed_since_parse: false,
            run: Run::None,
            running_portal: None,
            began: Duration::ZERO,
            rows_in_run: 0,
            timer: Timer::default(),
            in_block: false,
            last_in_batch: false,
            begun_in_script: 0,
            ends_script: false,
            replication: None,
            connection,
        }
    }

    /// For the row calls, which share its transaction with records.
    pub(super) fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// The running statement.
    fn execution(&mut self) -> Execution<'_> {
        Execution { connection: &mut self.connection, state: &mut self.state }
    }

    /// How the statement that starts is to be admitted.
    #[inline]
    fn entry(&self, clock: Clock) -> Entry {
        Entry { is_last: self.last_in_batch, ends_script: self.ends_script, clock }
    }

    /// The memory that a text needs until it has run, once it is there.
    pub async fn admit(&self, text: &str) -> Result<Held> {
        admit::admit(&self.connection, text).await
    }

    /// How values are read and written, by the session's settings, and what `now` means in them.
    pub fn style(&self) -> Style {
        self.connection.style()
    }

    /// The text of a column of numbers that stand for objects, such as regclass.
    pub fn names_of(&mut self, column: &Column, data_type: DataType) -> Column {
        to_texts(column, data_type, &Context::of(self.connection.facts()))
    }

    /// Names this session in a cancel request.
    pub fn process_id(&self) -> i32 {
        self.connection.process_id
    }

    /// Proves a cancel request.
    pub fn secret(&self) -> i32 {
        self.connection.secret
    }

    /// The TCP timers that its settings ask for.
    pub fn keepalive(&self) -> crate::env::Keepalive {
        self.connection.settings.limits().keepalive
    }

    /// Says how its client's connection is encrypted, for `pg_stat_ssl`.
    pub fn set_tls(&self, tls: Option<super::TlsInfo>) {
        self.connection.activity.tls.set(tls);
    }

    /// The settings that are reported when a session begins.
    pub fn parameter_statuses(&self) -> Vec<(String, String)> {
        self.reported.clone()
    }

    /// Whether [`Session::take_parameter_changes`] may have something.
    #[inline]
    pub fn has_parameter_changes(&self) -> bool {
        self.reported_version != self.connection.settings.values_version()
    }

    /// Whether [`Session::take_notices`] has something.
    #[inline]
    pub fn has_notices(&self) -> bool {
        !self.connection.notices.is_empty()
    }

    /// Reported settings that changed since the last call.
    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        if !self.has_parameter_changes() {
            return Vec::new();
        }
        self.connection.show_superuser();
        self.reported_version = self.connection.settings.values_version();
        let now = self.connection.settings.reported();
        let changed = now.iter().zip(&self.reported).filter(|(new, old)| new != old).map(|(new, _)| new.clone());
        let changed: Vec<_> = changed.collect();
        if !changed.is_empty() {
            self.reported = now;
        }
        changed
    }

    /// What there is to tell beside the results.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.connection.notices.take()
    }

    /// Where its notifications arrive, once it has listened.
    pub fn inbox(&self) -> Option<Rc<crate::shard::Inbox>> {
        self.connection.listening.inbox().cloned()
    }

    /// The session token: with it, another session reads nothing older than this one has written or read.
    pub fn token(&self) -> String {
        self.connection.settings.token().borrow().to_string()
    }

    /// Whether it has written to a multi-leader table, which no rollback undoes.
    pub fn has_written_replicas(&self) -> bool {
        self.connection.has_written_replicas
    }

    /// `I` outside a transaction, `T` in one, `E` in a failed one.
    pub fn transaction_status(&self) -> u8 {
        match &self.connection.transaction {
            Some(transaction) if transaction.explicit && transaction.failed => b'E',
            Some(transaction) if transaction.explicit => b'T',
            _ => b'I',
        }
    }

    /// Whether the rows being fetched are those of a query that is still running, which has changed nothing.
    pub fn is_running_query(&self) -> bool {
        matches!(self.run, Run::Query(_))
    }

    /// To be used while a statement runs.
    pub fn watcher(&self) -> Watcher {
        let Connection { cancel, core, notices, .. } = &self.connection;
        Watcher { cancel: cancel.clone(), env: core.shard.env().clone(), notices: notices.clone() }
    }

    /// How long the client may keep silent now: `idle_in_transaction_session_timeout` while a transaction is open, also
    /// an implicit one of which the batch has not ended, or `idle_session_timeout`.
    #[inline]
    pub fn idle_limit(&self) -> Option<IdleLimit> {
        let limits = self.connection.settings.limits();
        let (time, state, message) = match self.connection.transaction {
            Some(_) => (
                limits.idle_in_transaction?,
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            ),
            None => (
                limits.idle_session?,
                SqlState::IDLE_SESSION_TIMEOUT,
                "terminating connection due to idle-session timeout",
            ),
        };
        Some(IdleLimit { time, error: Error::new(state, message) })
    }

    /// The text of a simple query as statements.
    pub async fn parse_script(&mut self, text: &str) -> Result<Script> {
        self.begin_running()?;
        self.timed_since_parse = true;
        self.begun_in_script = 0;
        match planning::cached_script(self, text) {
            Some(script) => Ok(script),
            None => self.connection.preemptible().run(|| Script::new(text)).await,
        }
    }

    /// The next statement of a simple query. Other tasks get their turn first, since a statement may never have to wait.
    pub async fn next_statement(&mut self, script: &mut Script) -> Result<Option<Parsed>> {
        if !script.must_parse() {
            return script.next();
        }
        self.connection.core.shard.env().yield_if_needed().await;
        self.begin_running()?;
        self.timed_since_parse = true;
        self.connection.preemptible().run(|| script.next()).await
    }

    /// Begins a statement of a simple query with this many statements.
    pub async fn start_simple(&mut self, parsed: &Parsed, statements_in_script: usize) -> Result<Started> {
        self.check_serving()?;
        planning::accept(self, parsed)?;
        self.connection.activity.script.replace(Some(parsed.script().clone()));
        if !std::mem::take(&mut self.timed_since_parse) {
            self.begin_running()?;
        }
        // As in PostgreSQL, a simple query takes the place of the unnamed portal.
        self.portals.remove("");
        self.begin_deferred_portal("").await?;
        self.last_in_batch = statements_in_script == 1;
        self.begun_in_script += 1;
        self.ends_script = self.begun_in_script == statements_in_script;
        self.in_block = !self.last_in_batch || self.connection.transaction.is_some();
        let prepared = Rc::new(planning::prepare_simple(self, parsed, statements_in_script == 1).await?);
        if !prepared.parameters().is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1")
                .with_hint("Use the extended query protocol to pass parameters."));
        }
        self.running_portal = None;
        self.rows_in_run = 0;
        let values = prepared.literals.clone().unwrap_or_default();
        run::start(self, prepared, values).await.inspect(|started| self.count_if_ended(started))
    }

    /// A statement without rows and data has ended when it was started.
    fn count_if_ended(&self, started: &Started) {
        if let Started::Command(tag) = started {
            self.count_end(tag);
        }
    }

    /// Tells whether the message after the next `start_portal` ends the batch (Sync), so that it may commit at once.
    pub fn expect_sync(&mut self, yes: bool) {
        self.last_in_batch = yes;
    }

    /// Which of the statements behind this portal [`Session::expect_reads`] takes, if any. `sync_follows` is as for
    /// [`Session::expect_sync`].
    pub fn lookahead(&mut self, portal: &str, sync_follows: bool) -> Option<Lookahead> {
        lookahead::behind(self, portal, sync_follows)
    }

    /// The prepared statement of this name, if it is within reach.
    pub fn plain_read(&self, name: &str, reach: Reach) -> Option<Rc<Prepared>> {
        self.prepared.get(name)?.plan.get().filter(|prepared| lookahead::is_within(reach, prepared))
    }

    /// Tells of the plain reads, with their parameters, that the client has already sent directly behind the next `start_portal`.
    /// Their rows are then read together with that one's. If the reach includes writes, the caller must start all of them next.
    pub fn expect_reads(&mut self, reach: Reach, reads: Vec<(Rc<Prepared>, Vec<Value>)>) {
        self.shortcuts.expect(reach, reads);
    }

    /// Prepares a statement; the empty name is replaced, others must be free (42P05).
    pub async fn prepare(&mut self, name: &str, text: &str, parameter_oids: &[u32]) -> Result<()> {
        self.check_serving()?;
        self.begin_running()?;
        self.add_statement(name, text, parameter_oids).await
    }

    async fn add_statement(&mut self, name: &str, text: &str, parameter_oids: &[u32]) -> Result<()> {
        if !name.is_empty() && self.prepared.contains_key(name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_PREPARED_STATEMENT, message));
        }
        // The unnamed one is always taken: drivers need it to send DEALLOCATE.
        if !name.is_empty() && self.prepared.len() >= limits::SESSION_STATEMENTS_MAX {
            let error = Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many prepared statements");
            return Err(error.with_hint("Close those that are not needed any more (DEALLOCATE)."));
        }
        let prepared = planning::prepare(self, text, parameter_oids, !name.is_empty()).await?;
        statements::insert(self, name, prepared).map(drop)
    }

    /// Parses text that may hold one statement or none.
    async fn parse_one(&self, text: &str) -> Result<Parsed> {
        let mut script = self.connection.preemptible().run(|| Script::new(text)).await?;
        if script.statements() > 1 {
            let message = "cannot insert multiple commands into a prepared statement";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        Ok(script.next()?.unwrap_or_else(Parsed::empty))
    }

    /// A prepared statement (26000 if there is none).
    pub async fn statement(&mut self, name: &str) -> Result<Rc<Prepared>> {
        if let Some(found) = statements::find(self, name)?.plan.get().filter(|found| !found.has_other_target(self)) {
            return Ok(found);
        }
        self.begin_running()?;
        // Boxed, here and below: every statement would have to have room for planning.
        boxed(statements::planned(self, name)).await
    }

    /// Runs work on behalf of the next statement, such as reading its parameters, under the statement's timeout.
    pub async fn run_long<T>(&mut self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.begin_running()?;
        self.connection.preemptible().run(work).await
    }

    /// Makes a portal of a statement and values for its parameters. A query sees what was written before this call.
    pub async fn bind(&mut self, portal: &str, statement: &str, values: Vec<Value>) -> Result<()> {
        let prepared = self.statement(statement).await?;
        self.check_not_failed(prepared.parsed())?;
        if values.len() != prepared.parameters().len() {
            let message = format!(
                "bind message supplies {} parameters, but prepared statement \"{statement}\" requires {}",
                values.len(),
                prepared.parameters().len()
            );
            return Err(Error::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        self.bind_prepared((portal, false), prepared, values).await
    }

    /// The same for the result of [`Session::statement`], with one value for each of its parameters. `runs_next`: no other message
    /// that could run a statement or wait for the client comes before the portal's Execute.
    pub async fn bind_prepared(
        &mut self,
        (portal, runs_next): (&str, bool),
        prepared: Rc<Prepared>,
        mut values: Vec<Value>,
    ) -> Result<()> {
        self.check_not_failed(prepared.parsed())?;
        for (value, &to) in values.iter_mut().zip(prepared.parameters()) {
            // Only the session can tell which object a name means.
            if to.kind.is_object_name() && value.as_text().is_some() {
                *value = convert(value, DataType::of(TypeKind::Text), to, true, &Context::of(self.connection.facts()))?;
            }
        }
        if !portal.is_empty() && self.portals.get(portal).is_some() {
            let message = format!("cursor \"{portal}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, message));
        }
        if !portal.is_empty() && self.portals.len() >= limits::SESSION_PORTALS_MAX {
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many portals")
                .with_hint("Close those that are not needed any more, or end the transaction."));
        }
        prepared.add_literals(&mut values);
        // The unnamed one is the only one of its kind, and makes room for the next.
        let memory = if portal.is_empty() { None } else { Some(memory_of_values(self, portal, &values)?) };
        let begins_now = !portal.is_empty() && self.connection.transaction.is_some();
        if begins_now || self.deferred_portal.is_some() {
            self.begin_running()?;
            self.begin_deferred_portal(portal).await?;
        }
        if begins_now {
            self.connection.activity.script.replace(Some(prepared.parsed().script().clone()));
        }
        self.portals.insert(portal, Portal::new(prepared, values, memory));
        if begins_now {
            return boxed(begin_portal(self, portal, !runs_next)).await;
        }
        self.deferred_portal = Some(portal_name(portal));
        Ok(())
    }

    /// Before something happens in the portal `next`: another one that was only bound must not see it.
    async fn begin_deferred_portal(&mut self, next: &str) -> Result<()> {
        let has_failed = self.connection.transaction.as_ref().is_some_and(|open| open.failed);
        match self.deferred_portal.take() {
            Some(deferred) if deferred != next && !has_failed => boxed(begin_portal(self, &deferred, true)).await,
            _ => Ok(()),
        }
    }

    /// The statement of a portal (34000 if there is no such portal).
    #[inline]
    pub fn portal_statement(&self, portal: &str) -> Result<&Prepared> {
        Ok(&*self.portals.get(portal).ok_or_else(|| no_portal(portal))?.prepared)
    }

    /// Begins a portal, or continues one that was suspended.
    pub async fn start_portal(&mut self, portal: &str) -> Result<Started> {
        self.check_serving()?;
        self.rows_in_run = 0;
        let prepared = self.portals.get(portal).ok_or_else(|| no_portal(portal))?.prepared.clone();
        self.check_not_failed(prepared.parsed())?;
        self.begin_running()?;
        (self.in_block, self.ends_script) = (self.connection.transaction.is_some(), false);
        self.connection.activity.script.replace(Some(prepared.parsed().script().clone()));
        if self.deferred_portal.take_if(|deferred| *deferred == *portal).is_none() {
            let last_in_batch = self.last_in_batch;
            self.begin_deferred_portal(portal).await?;
            self.last_in_batch = last_in_batch;
        }
        let found = self.portals.get_mut(portal).ok_or_else(|| no_portal(portal))?;
        if found.failed {
            return Err(cannot_be_run(portal));
        }
        found.passed = None;
        if found.suspended.is_some() {
            if found.current.is_some() {
                self.run = Run::Fetch(Fetching::of_all(portal, true));
            } else {
                found.check_policies(&self.connection)?;
                self.state.policy_watch = found.policies.take().map(|policies| policies.watch);
                (self.run, self.state.context) = (found.suspended.take().unwrap_or(Run::None), found.context.clone());
            }
            self.running_portal = Some(portal_name(portal));
            activity::note_resume(self, &prepared);
            if own_writes::has_deferred(self) {
                boxed(own_writes::send_deferred(self)).await?;
            }
            return Ok(Started::Rows(prepared.shared_fields()));
        }
        let Some(values) = found.values.take() else {
            // It was run to its end before.
            if !prepared.returns_rows() {
                return if prepared.parsed().is_empty() { Ok(Started::Empty) } else { Err(cannot_be_run(portal)) };
            }
            self.run = Run::Rows { batches: Kept::default(), tag: prepared.exhausted_tag().into() };
            return Ok(Started::Rows(prepared.shared_fields()));
        };
        self.running_portal = Some(portal_name(portal));
        prepared.note_run();
        let started = run::start(self, prepared, values).await?;
        if matches!(started, Started::Command(_) | Started::Empty) {
            self.running_portal = None;
        }
        self.count_if_ended(&started);
        Ok(started)
    }

    /// Forgets a prepared statement; it is no error if there is none.
    pub fn close_statement(&mut self, name: &str) {
        self.prepared.remove(name);
        // Its portal, if that has run to its end, would keep its memory until the next Bind.
        let unnamed = self.portals.get("").filter(|_| name.is_empty());
        if unnamed.is_some_and(|portal| portal.values.is_none() && portal.suspended.is_none()) {
            self.portals.remove("");
        }
    }

    /// Forgets all prepared statements.
    fn forget_statements(&mut self) {
        self.prepared = HashMap::default();
    }

    /// Forgets a portal; it is no error if there is none.
    pub fn close_portal(&mut self, name: &str) {
        self.portals.remove(name);
    }

    #[inline]
    fn check_serving(&self) -> Result<()> {
        match self.connection.core.stopping.get() {
            false => Ok(()),
            true => Err(Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command")),
        }
    }

    /// In a failed transaction only its end is taken (25P02).
    #[inline]
    fn check_not_failed(&self, parsed: &Parsed) -> Result<()> {
        match &self.connection.transaction {
            Some(transaction) if transaction.failed && !parsed.ends_transaction() => Err(Error::new(
                SqlState::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            )),
            _ => Ok(()),
        }
    }
}

/// Copies the name of a portal, which is nearly always empty.
#[inline]
fn portal_name(name: &str) -> String {
    if name.is_empty() { String::new() } else { name.to_owned() }
}

#[cold]
fn no_portal(name: &str) -> Error {
    Error::new(SqlState::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}
