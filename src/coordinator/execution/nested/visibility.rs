//! What a statement sees, also when it runs inside another. "Visibility" in `docs/architecture.md` states the rule.
//!
//! The transaction's snapshot is always that of the innermost running statement, and writes and row locks are checked against it.
//! Under READ COMMITTED statements have different snapshots, so whatever interrupts one puts its snapshot back afterwards.

use crate::{
    base::{boxed::boxed, ids::TransactionId},
    coordinator::{
        execution::{Execution, StatementState, query::gather::Query},
        state::{
            connection::Connection,
            transaction::{sealing, visibility::Made},
        },
    },
    error::{Error, Result},
    kv::{Level, ReadSet},
    sql::statement::Statement,
    txn::Snapshot,
};
use std::rc::Rc;

/// Which snapshot and command number the statements get that start from some [`StatementState`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Scope {
    /// They are parts of one statement: they share its snapshot, and see the writes of earlier parts.
    #[default]
    Statement,
    /// The body of a volatile routine: each has its own.
    Volatile,
    /// The body of a stable or immutable routine: all have those of the calling statement.
    Stable,
}

/// The part of a statement's state that decides which writes of its own transaction it sees.
#[derive(Clone, Copy, Debug, Default)]
pub struct Visibility {
    scope: Scope,
    /// It sees the writes with lower statement numbers. `None` until it starts.
    command: Option<u32>,
}

impl Visibility {
    /// That of a statement that starts from this one.
    pub(crate) fn nested(self) -> Visibility {
        if self.scope == Scope::Stable { self } else { Visibility::default() }
    }

    /// Fixes the command number of a statement that starts after statement `last` of its transaction.
    pub(crate) fn start(&mut self, last: u32) {
        if self.scope != Scope::Stable || self.command.is_none() {
            self.command = Some(last + 1);
        }
    }

    /// Whether it is that of the body of a volatile routine.
    pub(crate) fn is_volatile(self) -> bool {
        self.scope == Scope::Volatile
    }

    /// The command number of the running statement.
    pub(crate) fn command(self) -> Option<u32> {
        self.command
    }
}

/// The snapshot of an interrupted statement.
pub struct SavedSnapshot {
    transaction: TransactionId,
    snapshot: (Option<Rc<Snapshot>>, ReadSet),
    made: Made,
    lags: bool,
}

/// Under READ COMMITTED, replaces the transaction's snapshot and returns the old one. At other levels all statements share one.
fn replace_snapshot(connection: &mut Connection, with: Option<(Rc<Snapshot>, Made)>) -> Option<Box<SavedSnapshot>> {
    let open = connection.transaction.as_mut().filter(|open| open.kv.level() == Level::ReadCommitted)?;
    open.has_queried |= open.kv.snapshot().is_some();
    let (snapshot, made) = with.unzip();
    let made = made.unwrap_or_else(|| open.made.clone());
    Some(Box::new(SavedSnapshot {
        transaction: open.kv.id(),
        snapshot: open.kv.replace_snapshot((snapshot, ReadSet::default())),
        made: std::mem::replace(&mut open.made, made),
        lags: connection.lags,
    }))
}

/// Puts a snapshot back, unless a procedure has ended its transaction meanwhile.
pub fn restore_snapshot(connection: &mut Connection, saved: Option<Box<SavedSnapshot>>) {
    if let Some(saved) = saved
        && let Some(open) = connection.transaction.as_mut().filter(|open| open.kv.id() == saved.transaction)
    {
        open.has_queried |= open.kv.replace_snapshot(saved.snapshot).0.is_some();
        (open.made, connection.lags) = (saved.made, saved.lags);
    }
}

/// Starts the body of a routine. Pass the result to [`restore_snapshot`] when the body ends, also after an error.
pub fn enter_routine(
    body: &mut Execution<'_>,
    caller: &StatementState,
    is_volatile: bool,
) -> Option<Box<SavedSnapshot>> {
    if !is_volatile {
        body.state.visibility = Visibility { scope: Scope::Stable, command: caller.visibility.command };
        return None;
    }
    body.state.visibility = Visibility { scope: Scope::Volatile, command: None };
    replace_snapshot(body.connection, None)
}

/// Whether each statement that starts from here has a snapshot of its own.
pub(crate) fn has_own_snapshots(execution: &Execution<'_>) -> bool {
    execution.state.visibility.scope == Scope::Volatile
        && execution.connection.kv().is_some_and(|kv| kv.level() == Level::ReadCommitted)
}

/// Precedes each nested statement, and each expression of PL/pgSQL. In a volatile routine it ends the snapshot of the one before.
pub fn next_statement(execution: &mut Execution<'_>) {
    if execution.state.visibility.scope == Scope::Volatile
        && let Some(open) = &mut execution.connection.transaction
    {
        open.end_statement_snapshot();
    }
}

/// Follows a row program that has given up. Its statement number has no writes, but the write pipeline would take it for that of a
/// nested statement, and read its rows twice.
pub fn restart_command(execution: &mut Execution<'_>) {
    execution.state.visibility.start(execution.connection.kv().map_or(0, |open| open.statement()));
}

/// What the statement of a query saw when it started. Other statements may run between two fetches from the query.
#[derive(Default)]
pub(crate) struct QueryVisibility {
    transaction: Option<TransactionId>,
    command: Option<u32>,
    made: Made,
    /// Keeps its tables where they are while it waits in a portal.
    pub tables: Option<Rc<crate::coordinator::state::holds::CursorHold>>,
    /// Why it must not read on: see [`seal_query`].
    pub refusal: Option<Error>,
}

/// Before a query waits in a cursor or a portal: keeps later commits out of its rows. If one of its tablets stays unsealed, only a
/// fetch fails, because there may be none.
pub(crate) async fn seal_query(connection: &Connection, query: &mut Query, statement: &Statement) -> Result<()> {
    let Some(snapshot) = &query.snapshot else { return Ok(()) };
    if !snapshot.is_sealed() {
        connection.cancel.race(boxed(connection.core.shard.control().seals().seal(snapshot))).await?;
    }
    if !snapshot.unsealed().is_empty() {
        query.visibility.refusal = sealing::check_tables(connection, snapshot, statement).err();
    }
    Ok(())
}

impl QueryVisibility {
    /// That of the running statement.
    pub fn of(execution: &Execution<'_>) -> QueryVisibility {
        let open = execution.connection.transaction.as_ref();
        QueryVisibility {
            transaction: open.map(|open| open.kv.id()),
            command: execution.state.visibility.command,
            made: open.map(|open| open.made.clone()).unwrap_or_default(),
            tables: None,
            refusal: None,
        }
    }

    /// Makes it that of the running statement, for the routines and subqueries that a fetch runs.
    pub fn enter(&self, execution: &mut Execution<'_>, snapshot: Option<&Rc<Snapshot>>) -> Interrupted {
        let kv = execution.connection.kv();
        // A cursor WITH HOLD outlasts the transaction to which its command number belongs.
        let is_own = kv.map(|kv| kv.id()) == self.transaction;
        let is_current =
            |snapshot: &Rc<Snapshot>| kv.and_then(|kv| kv.snapshot()).is_some_and(|it| Rc::ptr_eq(it, snapshot));
        let snapshot = snapshot.filter(|snapshot| is_own && !is_current(snapshot)).cloned();
        Interrupted {
            command: std::mem::replace(&mut execution.state.visibility.command, self.command.filter(|_| is_own)),
            snapshot: snapshot
                .and_then(|snapshot| replace_snapshot(execution.connection, Some((snapshot, self.made.clone())))),
        }
    }
}

/// What the running statement saw before it fetched from a query.
pub(crate) struct Interrupted {
    command: Option<u32>,
    snapshot: Option<Box<SavedSnapshot>>,
}

impl Interrupted {
    pub fn resume(self, execution: &mut Execution<'_>) {
        execution.state.visibility.command = self.command;
        restore_snapshot(execution.connection, self.snapshot);
    }
}
