//! `distdb replicate`: copies a PostgreSQL or distdb database into an empty one, and follows its changes.
//!
//! The command keeps nothing itself. Each attempt connects, reads the [`state`] in the target and goes on from there, so a
//! lost connection, a commit with an unknown outcome and a kill all take the same path.

mod answers;
mod apply;
mod compare;
mod copy;
mod finish;
mod follow;
mod hash_partition;
mod pgoutput;
mod pipeline;
mod plan;
mod postponed;
mod rehearsal;
mod samples;
mod schema;
mod sequences;
mod servers;
mod set_aside;
mod slot;
mod state;
mod trial;

use self::{
    follow::Until,
    plan::Plan,
    schema::Copied,
    servers::{Servers, Source},
    state::{Phase, State},
};
use super::{
    complain,
    pg::{Connection, TargetArgs},
    show,
    table::printable,
};
use crate::{Error, Result, base::sqlstate::SqlState, env::shutdown};
use clap::{ArgAction, Args};
use std::{fmt::Display, path::PathBuf, time::Duration};

pub const LONG_ABOUT: &str = "\
Copy the schema and rows of a PostgreSQL or distdb database into an empty database, and follow its changes.

It first lists what cannot be carried over, and what would change the application's answers. Then it creates a publication and a replication slot in the source, copies one \
snapshot, and applies whole transactions in order. You can kill it at any time and run it again. It stops if the source's \
schema changes.

The slot makes the source keep its changes, so always end with --finish or --abandon. The connection flags select the target, \
where the command needs a superuser.

Examples:
  distdb replicate postgresql://postgres@db1/shop --database shop --check
  distdb replicate postgresql://postgres@db1/shop --database shop
  distdb replicate postgresql://postgres@db1/shop --database shop --compare
  distdb replicate postgresql://postgres@db1/shop --database shop --finish";

const PROGRAM: &str = "distdb replicate";
const START_OVER: &str = "Run this command with --abandon, and start again with an empty database.";
const PAUSE_STEP: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// About two minutes. Only a command that follows tries for ever.
const FAILURES_MAX: u32 = 70;

#[derive(Args)]
pub struct Replicate {
    /// The source, as postgresql://USER@HOST:PORT/DATABASE; by default the user is postgres and the port 5432
    source_url: String,
    /// The target, as such a URL; only the host is required. By default, the node on this machine
    url: Option<String>,
    /// Only list what cannot be carried over, and what would change the application's answers
    #[arg(long, group = "action")]
    check: bool,
    /// Rehearse --finish while the source is written: compare the tables, and name the first rows and columns that differ
    #[arg(long, group = "action")]
    compare: bool,
    /// Once the source's writers are stopped: apply the last changes, set the sequences, compare the tables and drop the slot
    #[arg(long, group = "action")]
    finish: bool,
    /// Give up: drop the slot and the publication. The target keeps its rows, and its sequences go on after them
    #[arg(long, group = "action")]
    abandon: bool,
    #[command(flatten)]
    options: Options,
    /// File with the password for the source [default: that of the URL, then as for the target]
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArgs,
}

/// What to leave out and what to accept.
#[derive(Args)]
struct Options {
    /// Go on without the objects and rows that cannot be carried over, or that the source's role may not publish or read
    #[arg(long = "skip-unsupported")]
    skips_unsupported: bool,
    /// Go on although some answers of the application will change, as with another locale or other stems
    #[arg(long = "accept-differences")]
    accepts_differences: bool,
    /// Leave out a table, view or sequence, named as in SQL. Repeat the flag for more
    #[arg(long = "exclude-table", value_name = "TABLE")]
    excluded_tables: Vec<String>,
    /// Leave out a schema with all its objects. Repeat the flag for more
    #[arg(long = "exclude-schema", value_name = "SCHEMA")]
    excluded_schemas: Vec<String>,
    /// Leave out owners and privileges
    #[arg(long = "no-owner", action = ArgAction::SetFalse)]
    has_owners: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Check,
    Compare,
    Follow,
    Finish,
    Abandon,
}

impl Replicate {
    /// Makes attempts until one succeeds, or fails for a reason that will not pass.
    pub fn run(self) -> Result<()> {
        let source = self.target.resolve_source(&self.source_url, self.source_password_file, PROGRAM)?;
        let servers = Servers::new(source, self.target.resolve(self.url.as_deref(), PROGRAM)?);
        let flags = [
            (self.check, Action::Check),
            (self.compare, Action::Compare),
            (self.finish, Action::Finish),
            (self.abandon, Action::Abandon),
        ];
        let action = flags.into_iter().find(|(is_given, _)| *is_given).map_or(Action::Follow, |(_, action)| action);
        let mut run =
            Run { servers, action, options: self.options, known: None, failures: 0, last_failure: String::new() };
        loop {
            match run.attempt() {
                Err(error) if run.may_retry(&error) => run.pause_after(&error),
                outcome => return outcome,
            }
        }
    }
}

/// What the command remembers between attempts.
struct Run {
    servers: Servers,
    action: Action,
    options: Options,
    /// The state that the last attempt saw.
    known: Option<State>,
    /// Since the position last moved.
    failures: u32,
    last_failure: String,
}

impl Run {
    fn may_retry(&self, error: &Error) -> bool {
        let is_wrong_address = error.state() == SqlState::CONNECTION_FAILURE && !self.servers.were_reached();
        is_transient(error) && !is_wrong_address && (self.action == Action::Follow || self.failures < FAILURES_MAX)
    }

    fn pause_after(&mut self, error: &Error) {
        // That is how a follower learns of `--finish` and `--compare`.
        let is_expected = self.failures == 0 && error.message() == state::overtaken().message();
        if !is_expected && self.last_failure != error.message() {
            self.last_failure = error.message().to_owned();
            tell(format!("warning: {}; trying again", error.message()));
        }
        self.failures = self.failures.saturating_add(1);
        shutdown::pause(PAUSE_MAX.min(PAUSE_STEP * self.failures));
    }

    fn attempt(&mut self) -> Result<()> {
        let target = &mut self.servers.target()?;
        let stored = State::load(target)?;
        if let Some(known) = &self.known {
            match stored.as_ref().filter(|state| state.slot == known.slot) {
                None => return self.report_end(),
                Some(state) if state.phase.has_ended() && !known.phase.has_ended() && self.action == Action::Follow => {
                    return self.report_end();
                }
                Some(state) if state.position > known.position => {
                    (self.failures, self.last_failure) = (0, String::new())
                }
                Some(_) => {}
            }
        }
        self.known.clone_from(&stored);
        if let Some(state) = stored.as_ref().filter(|state| state.source != self.servers.source_name()) {
            slot::require_publication(&mut self.servers.source()?, state)?;
        }
        if let Some(state) = stored.as_ref().filter(|state| state.phase == Phase::Following)
            && matches!(self.action, Action::Follow | Action::Compare | Action::Finish)
        {
            Copied::exclude_new(&self.servers, target, state, &self.options)?;
        }
        let state = match (self.action, stored) {
            (Action::Check, _) => {
                Plan::make(&self.servers, &mut self.servers.source()?, target, &self.options)?;
                show("The database can be replicated.\n");
                return Ok(());
            }
            (_, Some(state)) if state.phase.has_ended() => state,
            (Action::Compare, Some(state)) => {
                rehearsal::compare(&self.servers, target, &state, &self.options)?;
                show("The tables are equal.\n");
                return Ok(());
            }
            (Action::Follow, state) => return self.follow(target, state),
            (Action::Finish, Some(state)) => finish::finish(&self.servers, target, state, &self.options)?,
            (Action::Abandon, Some(state)) => finish::abandon(&self.servers, target, state)?,
            (_, None) => {
                return Err(refusal("no replication into this database is under way")
                    .with_hint("It has ended already, or it has another target: see --database."));
            }
        };
        self.known = Some(state.clone());
        self.clean_up(target, &state)?;
        self.report_end()
    }

    fn follow(&mut self, target: &mut Connection, state: Option<State>) -> Result<()> {
        if state.as_ref().is_none_or(|state| state.phase == Phase::Copying) {
            self.copy(&mut self.servers.source()?, target, state)?;
        }
        follow::follow(&self.servers, Until::End)?;
        self.report_end()
    }

    fn copy(&mut self, source: &mut Source, target: &mut Connection, state: Option<State>) -> Result<()> {
        if let Some(state) = &state {
            // The trial of the schema would wait in silence for another command's copy.
            state.begin(target)?;
            target.query("ROLLBACK")?;
        }
        let plan = Plan::make(&self.servers, source, target, &self.options)?;
        let state = state.map_or_else(|| State::create(target, &self.servers.source_name()), Ok)?;
        self.known = Some(state.clone());
        let outcome = copy::copy(&self.servers, source, &plan, &state);
        if outcome.as_ref().is_err_and(|error| !is_transient(error)) {
            // The next copy needs a new slot, and this one would fill the source's disk until then.
            let undone = finish::abandon(&self.servers, target, state).and_then(|it| self.clean_up(target, &it));
            if let Err(error) = undone {
                tell(format!("warning: {}; run this command with --abandon", error.message()));
            }
        }
        outcome?.map_or(Ok(()), Err)
    }

    /// The state goes last, because it names the slot.
    fn clean_up(&self, target: &mut Connection, state: &State) -> Result<()> {
        let removed = self.servers.source().and_then(|mut source| slot::remove(&mut source, &state.slot));
        removed.map_err(during(format!("cannot drop the slot {}", state.slot)))?;
        State::remove(target)
    }

    fn report_end(&self) -> Result<()> {
        show(match (self.known.as_ref().map(|state| state.phase), self.action) {
            (Some(Phase::Finished), _) => "Finished. The tables are equal, and the slot is dropped.\n",
            (_, Action::Finish | Action::Compare) => {
                return Err(refusal("another command has ended the replication").with_hint("See its output."));
            }
            (Some(Phase::Abandoned), _) => "Abandoned. The slot is dropped.\n",
            _ => "Another command has ended the replication.\n",
        });
        Ok(())
    }
}

/// Whether another attempt may succeed although the user does nothing.
fn is_transient(error: &Error) -> bool {
    let passing = [
        SqlState::CONNECTION_FAILURE,
        SqlState::ADMIN_SHUTDOWN,
        SqlState::CRASH_SHUTDOWN,
        SqlState::CANNOT_CONNECT_NOW,
        SqlState::TOO_MANY_CONNECTIONS,
        SqlState::INSUFFICIENT_RESOURCES,
        SqlState::OBJECT_IN_USE,
        SqlState::LOCK_NOT_AVAILABLE,
        SqlState::SNAPSHOT_TOO_OLD,
    ];
    error.state().as_str().starts_with("40") || passing.contains(&error.state())
}

/// Puts the work that failed before a server's message.
fn during(work: impl Display) -> impl FnOnce(Error) -> Error {
    move |cause| {
        let error = Error::new(cause.state(), printable(&format!("{work}: {}", cause.message())));
        let error = cause.detail().or(cause.context()).into_iter().fold(error, Error::with_detail);
        cause.hint().into_iter().fold(error, Error::with_hint)
    }
}

fn refusal(message: impl AsRef<str>) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, printable(message.as_ref()))
}

/// Writes a line about the command's course.
fn tell(line: impl AsRef<str>) {
    complain(&format!("{}\n", printable(line.as_ref())));
}

/// The first value of a query's result, or the empty string.
fn value(connection: &mut Connection, sql: &str) -> Result<String> {
    Ok(values(connection, sql)?.into_iter().next().unwrap_or_default())
}

/// The first column of a query's result.
fn values(connection: &mut Connection, sql: &str) -> Result<Vec<String>> {
    Ok(connection.texts(sql)?.into_iter().map(|[value]| value).collect())
}
