//! When a statement that failed is run again. The client has seen nothing of it at that point.
//!
//! - A read is planned again if a tablet rejects its plan as outdated. In autocommit it also starts over when a tablet changes
//!   its leader or a partition has moved.
//! - A change that came too late for its snapshot runs again at a later one if the transaction allows that (`kv/transaction/refresh.rs`). In
//!   autocommit it also starts over as a new transaction, for example after a deadlock or while a tablet is being split.
//! - Under READ COMMITTED it always may, and as often as it takes. A query that locks rows counts as a change.
//! - A change in a transaction that loses a leader runs again at the same snapshot.

use super::{
    Session, after_lock, own_writes, prepared::Prepared, protocol::Started, read::attempt_read, run::attempt_change,
};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, value::Value},
    coordinator::{
        execution::{
            Execution, READ_TRIES_MAX,
            admission::{
                Admitted, Clock, admit,
                clock::{before_nested_reads, reads_latest},
            },
        },
        routines::is_raised,
        state::{connection::Connection, transaction::checkpoint::Checkpoint},
    },
    error::{Effect, Error, Result},
    kv::{Level, closed},
    sql::statement::MultiUse,
    txn::is_interrupted,
};
use std::time::Duration;

/// How often a statement is tried when others keep changing the same rows.
const CONFLICT_TRIES_MAX: u32 = 100;
/// After so many conflicts under READ COMMITTED a statement locks its tables. Row locks alone do not help one that changes many
/// rows: its attempts would keep meeting new ones.
const CONFLICTS_BEFORE_TABLE_LOCK: u32 = 20;
/// A bound for conflicts that no lock ends.
const FREE_CONFLICTS_MAX: u32 = 1000;
/// For how long a statement is tried again because a partition's leader was lost, and how soon.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
const LEADERLESS_PAUSE: Duration = Duration::from_millis(20);
/// The pause for a change that is interrupted again and again.
const INTERRUPTED_PAUSE: Duration = Duration::from_millis(100);

/// Attempts a statement until it has started, or until no further attempt can help.
pub(super) async fn run_with_retries(
    session: &mut Session,
    prepared: &Prepared,
    mut statement: Admitted,
    values: &mut Vec<Value>,
    is_read: bool,
) -> Result<Started> {
    let mut retry = if is_read { Retry::of_read(&session.execution()) } else { Retry::of_change(&session.execution()) };
    let notices = session.connection.notices.mark();
    // The catalog may have changed while the clock caught up.
    let mut is_checked = session.connection.shared_catalog_version() == Some(session.state.admission.catalog())
        && statement.multi_use == MultiUse::None;
    loop {
        let attempt = match retry.is_read {
            true => {
                let values = if retry.is_possible() { values.clone() } else { std::mem::take(values) };
                attempt_read(session, prepared, &statement, values, retry.restarts()).await
            }
            false if std::mem::take(&mut is_checked) => attempt_change(session, prepared, &statement, values).await,
            false => boxed(admit_and_change(session, prepared, values)).await,
        };
        let Err(error) = attempt else { return attempt };
        session.state.take_cursors();
        let error = boxed(cause_of(session, error, retry.is_read)).await;
        if session.state.has_ended_transaction.take().is_some_and(|has_ended| has_ended.get()) || is_raised(&error) {
            return Err(error);
        }
        let is_stale = error.is_stale_catalog();
        boxed(retry.recover(session, error)).await?;
        session.state.ops.restart();
        session.connection.notices.truncate(notices);
        if is_stale {
            let entry = session.entry(Clock::AsNeeded);
            statement = boxed(admit(&mut session.execution(), prepared.plan(), values, entry)).await?;
        }
    }
}

/// Attempts a change with the plan that fits the catalog and the snapshot as they are now.
async fn admit_and_change(session: &mut Session, prepared: &Prepared, values: &mut Vec<Value>) -> Result<Started> {
    let entry = session.entry(Clock::Inherited);
    let statement = admit(&mut session.execution(), prepared.plan(), values, entry).await?;
    attempt_change(session, prepared, &statement, values).await
}

/// The error of an attempt, or the conflict that may have caused it.
async fn cause_of(session: &mut Session, error: Error, is_read: bool) -> Error {
    let error = own_writes::explain(session, error).await;
    if is_read { error } else { after_lock::explain(session, error).await }
}

/// Whether another attempt may help a read outside a transaction.
pub(super) fn may_read_again(session: &Session, error: &Error) -> bool {
    error.is_stale_catalog() || error.is_retryable() || awaits_leader(session, error)
}

fn awaits_leader(session: &Session, error: &Error) -> bool {
    let running_for = session.connection.core.shard.env().now().saturating_sub(session.began);
    (error.has_lost_leader() || error.is_damaged_replica()) && running_for < LEADERLESS_MAX
}

/// Gives up moving the snapshot, so that the next attempt reads moved rows where they were (`execution/query/reroute.rs`). False if
/// the transaction cannot read them there.
fn pin_snapshot(connection: &mut Connection) -> bool {
    let Some(open) = &mut connection.transaction else { return false };
    let is_possible = open.kv.participants().is_empty() && open.kv.level() != Level::Serializable;
    if is_possible {
        open.kv.reads_mut().give_up();
    }
    is_possible
}

/// The retry state of one statement.
struct Retry {
    is_read: bool,
    is_autocommit: bool,
    tries_left: u32,
    /// Write conflicts under READ COMMITTED, which use up no tries.
    conflicts: u32,
    /// Where the session stood before the statement.
    start: Checkpoint,
}

impl Retry {
    fn of_read(execution: &Execution<'_>) -> Retry {
        let (is_autocommit, start) = (execution.is_autocommit(), Checkpoint::of(execution.connection));
        Retry { is_read: true, is_autocommit, tries_left: READ_TRIES_MAX - 1, conflicts: 0, start }
    }

    fn of_change(execution: &Execution<'_>) -> Retry {
        let (is_autocommit, start) = (execution.is_autocommit(), Checkpoint::of(execution.connection));
        // Multi-leader tables have no conflicts and no elections to wait out.
        let tries =
            if execution.state.admission.multi_use() == MultiUse::Only { READ_TRIES_MAX } else { CONFLICT_TRIES_MAX };
        Retry { is_read: false, is_autocommit, tries_left: tries - 1, conflicts: 0, start }
    }

    /// Whether another attempt may follow the next one.
    fn is_possible(&self) -> bool {
        self.tries_left > 0
    }

    /// Whether that attempt would be a new transaction.
    fn restarts(&self) -> bool {
        self.is_autocommit && self.is_possible()
    }

    /// Readies the session for another attempt, or returns the error.
    async fn recover(&mut self, session: &mut Session, error: Error) -> Result<()> {
        if !self.is_possible() || !self.may_help(session, &error) {
            return Err(error);
        }
        // The replica of a follower read may be gone. The next attempt reads the leaders, at a later snapshot.
        if session.state.admission.release_closed() {
            closed::forget(session.connection.core.shard.kv());
        }
        // The next attempt may have another plan, which needs a current snapshot.
        if reads_latest(&session.execution()) {
            before_nested_reads(&mut session.execution()).await?;
        }
        // Each damaged replica is met once, and a statement may read many. `LEADERLESS_MAX` bounds these tries.
        let connection = &mut session.connection;
        let is_conflict =
            !self.is_read && error.is_stale_snapshot() && !error.is_stale_catalog() && !is_interrupted(&error);
        // Each attempt keeps its locks, so conflicts end. A duplicate key is found to be one by the next attempt.
        let is_free =
            is_conflict && self.conflicts < FREE_CONFLICTS_MAX && connection.settings.level() == Level::ReadCommitted;
        self.tries_left -= u32::from(!error.is_damaged_replica() && !is_free);
        self.conflicts += u32::from(is_free);
        connection.cancel.check()?;
        self.start.restore(connection).await?;
        // In autocommit a new transaction would do, but would have to wait for its table locks again.
        if is_free && !self.is_autocommit || is_conflict && connection.granted.has_run_again() {
            self.start.undo_definitions(connection).await?;
        }
        // A damaged leader interrupts every try until it has handed over.
        if is_interrupted(&error) && self.tries_left < CONFLICT_TRIES_MAX - 3 {
            connection.core.shard.env().sleep(INTERRUPTED_PAUSE).await;
        }
        if error.is_stale_catalog() {
            connection.refresh_catalog().await?;
        }
        let keeps_transaction = match self.is_read {
            // The current catalog has not helped: the row has moved to a tablet that cannot be read at the snapshot.
            true if !self.is_autocommit && error.is_stale_snapshot() && self.tries_left < READ_TRIES_MAX - 2 => {
                let may_move = connection.mark().has_all_reads();
                self.follow_moved_rows(connection).await? || may_move && pin_snapshot(connection)
            }
            true => !self.is_autocommit,
            // It has left nothing in the transaction.
            false if session.state.admission.multi_use() == MultiUse::Only => !self.is_autocommit,
            false if !self.is_autocommit && (error.has_lost_leader() || is_interrupted(&error)) => {
                connection.core.shard.env().sleep(LEADERLESS_PAUSE).await;
                connection.restart_statement(self.start.mark).await?
            }
            false if error.is_stale_snapshot() && error.is_stale_catalog() => {
                self.follow_moved_rows(connection).await?
            }
            false => error.is_stale_snapshot() && connection.refresh_snapshot(self.start.mark).await?,
        };
        if keeps_transaction {
            return if is_free { self.escalate(connection).await } else { Ok(()) };
        }
        if !self.is_autocommit {
            return Err(error);
        }
        let portal = session.running_portal.take();
        // All attempts are one transaction to the client.
        let deadline = session.connection.cancel.transaction_deadline();
        session.abandon_statement().await;
        session.connection.cancel.set_transaction_deadline(session.connection.core.shard.env(), deadline);
        // A read waits for the new leader by itself.
        if !self.is_read && error.has_lost_leader() || error.is_damaged_replica() {
            session.connection.core.shard.env().sleep(LEADERLESS_PAUSE).await;
        }
        (session.last_in_batch, session.running_portal) = (true, portal);
        Ok(())
    }

    /// Moves the snapshot past a partition move. The catalog says where to validate the earlier reads, and a rebalancing makes many
    /// moves in a row, so a failed validation counts only if the catalog was current.
    async fn follow_moved_rows(&self, connection: &mut Connection) -> Result<bool> {
        for _ in 0..READ_TRIES_MAX {
            let version = connection.catalog().version();
            if connection.refresh_snapshot(self.start.mark).await? {
                return Ok(true);
            }
            connection.refresh_catalog().await?;
            if connection.catalog().version() == version {
                break;
            }
        }
        Ok(false)
    }

    async fn escalate(&self, connection: &mut Connection) -> Result<()> {
        if self.conflicts == CONFLICTS_BEFORE_TABLE_LOCK - 1 {
            connection.contended = Some(Default::default());
        } else if self.conflicts == CONFLICTS_BEFORE_TABLE_LOCK {
            // One more attempt may fail on what was committed during the wait.
            connection.lock_contended_tables().await?;
        }
        Ok(())
    }

    fn may_help(&self, session: &Session, error: &Error) -> bool {
        let awaits_leader = awaits_leader(session, error);
        match self.is_read {
            true if session.state.admission.closed().is_some()
                && (awaits_leader || error.state() == SqlState::SNAPSHOT_TOO_OLD) =>
            {
                true
            }
            true => error.is_stale_catalog() || self.is_autocommit && may_read_again(session, error),
            false => error.is_retryable() || awaits_leader && error.effect() == Effect::NotDone,
        }
    }
}
