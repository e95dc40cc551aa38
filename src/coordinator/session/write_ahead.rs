//! The session's part in running a pipeline with writes as a batch (`dml/batch.rs`), when its first statement starts.
//!
//! Invariant: while results are left, the transaction may have writes that the client has not been told of. The listener has seen
//! their messages and carries them out next. An error or any other statement fails the transaction, which undoes the whole batch: no
//! savepoint and no commit lies within it.

use super::{
    Session, activity,
    lookahead::{Lookahead, Reach},
    prepared::Prepared,
    protocol::Started,
    run::Run,
    tag::Tag,
};
use crate::{
    base::{boxed::boxed, value::Value},
    coordinator::{
        dml::{
            batch::{BatchOutcome, is_batchable, run_batch, takes_batches},
            changed_one,
        },
        execution::{
            catch_up::{current_plan, unchanged_plan},
            kept::Kept,
            read_ahead::{plain_read, result_of_row},
        },
    },
    error::{Error, Result},
    rpc::batch::BatchResult,
    sql::{execute::memory::Held, plan::Statement},
};
use std::{collections::VecDeque, rc::Rc, sync::Arc};

/// Statements in a batch, besides the first.
const FOLLOWING_MAX: usize = 63;
/// The most statements that run singly after a batch has failed.
const PAUSE_MAX: u32 = 64;

/// The statements that follow the running one.
#[derive(Default)]
pub(super) struct WriteAhead {
    /// Not run yet, with their parameters.
    expected: Vec<(Rc<Prepared>, Vec<Value>)>,
    /// Those that have run, with their plans and results.
    done: VecDeque<(Rc<Prepared>, Arc<Statement>, BatchResult)>,
    held: Option<Held>,
    /// How many statements are still to run singly, and the length of the last pause. It doubles while batches keep failing.
    pause: u32,
    last_pause: u32,
    /// The last batch could not take all expected statements.
    was_cut: bool,
    /// How many to expect while that keeps happening. It bounds the parameters that are decoded in vain.
    window: Option<usize>,
}

impl WriteAhead {
    /// Whether the next statement has run already, or begins a batch.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.done.is_empty() || !self.expected.is_empty()
    }

    /// The transaction has failed.
    pub fn clear(&mut self) {
        self.expected.clear();
        self.done.clear();
        self.held = None;
    }

    /// Takes the statements that follow the next one, unless all of them and that one only read.
    pub fn expect(&mut self, begins_with_read: bool, statements: &mut Vec<(Rc<Prepared>, Vec<Value>)>) {
        if begins_with_read && statements.iter().take(FOLLOWING_MAX).all(|(prepared, _)| is_read(prepared)) {
            (self.was_cut, self.window) = (false, None);
            return;
        }
        statements.truncate(FOLLOWING_MAX);
        self.expected = std::mem::take(statements);
    }

    /// Sets the pause and the window by what became of so many statements.
    fn adapt(&mut self, offered: usize, BatchOutcome { results, planned }: &BatchOutcome) {
        let is_cut = *planned < offered;
        self.window = (std::mem::replace(&mut self.was_cut, is_cut) && is_cut).then_some(2 * planned + 2);
        if *planned > 1 {
            self.last_pause = if results.len() == *planned { 0 } else { (2 * self.last_pause).clamp(1, PAUSE_MAX) };
            // If the first statement has failed, it runs singly now.
            self.pause = self.last_pause - u32::from(results.is_empty());
        }
    }
}

fn is_read(prepared: &Prepared) -> bool {
    prepared.is_query() && plain_read(&prepared.plan().last()).is_some()
}

/// Whether a statement can be part of a batch. Parameters that Bind looks up or checks keep it out.
pub(super) fn is_member(prepared: &Prepared) -> bool {
    is_batchable(&prepared.plan().last())
        && prepared.user_types.is_empty()
        && !prepared.parameters().iter().any(|it| it.kind.is_object_name())
}

/// See [`Session::lookahead`].
pub(super) fn behind(session: &mut Session, portal: &str, sync_follows: bool) -> Option<Lookahead> {
    if session.writes.is_active() {
        return None;
    }
    let of_reads = super::lookahead::behind(session, portal, sync_follows);
    let is_block = session.connection.transaction.as_ref().is_some_and(|open| open.explicit);
    let (reach, reads_max) = match of_reads {
        _ if sync_follows && !is_block => return of_reads,
        None => (Reach::Writes { is_block }, FOLLOWING_MAX),
        Some(Lookahead { reach: Reach::Keys(_), reads_max }) if session.connection.transaction.is_some() => {
            (Reach::Mixed { is_block }, reads_max)
        }
        Some(_) => return of_reads,
    };
    if !may_begin(session, portal, of_reads.is_some()) {
        return of_reads;
    }
    if session.writes.pause > 0 {
        session.writes.pause -= 1;
        return of_reads;
    }
    Some(Lookahead { reach, reads_max: reads_max.min(session.writes.window.unwrap_or(usize::MAX)) })
}

/// Whether a portal may begin a batch.
fn may_begin(session: &Session, name: &str, may_be_read: bool) -> bool {
    let shard = &session.connection.core.shard;
    let portal = || session.portals.get(name).filter(|it| it.values.is_some() && it.suspended.is_none());
    (shard.count() > 1 || shard.router().leaders_can_change())
        && session.state.ahead.is_empty()
        // Another portal would start first.
        && session.deferred_portal.as_ref().is_none_or(|deferred| deferred == name)
        // A named query may serve as a cursor.
        && portal().is_some_and(|it| {
            is_member(&it.prepared) && (may_be_read || !is_read(&it.prepared)) && (name.is_empty() || !it.prepared.is_query())
        })
        && takes_batches(&session.connection)
}

/// Starts a statement with its result from a batch, and runs that batch if it is the first. `None` if it has to run by itself.
pub(super) async fn answer(
    session: &mut Session,
    prepared: &Rc<Prepared>,
    values: &[Value],
) -> Result<Option<Started>> {
    if session.writes.done.is_empty() {
        boxed(run(session, prepared, values)).await?;
    }
    let Some((ran, statement, result)) = session.writes.done.pop_front() else {
        session.connection.start_statement();
        return Ok(None);
    };
    if session.writes.done.is_empty() {
        session.writes.held = None;
    }
    // The statement may have been evicted and prepared again.
    if !Rc::ptr_eq(&ran, prepared) && *ran.parsed().text != *prepared.parsed().text {
        return Err(Error::internal("a pipeline has left out an announced statement"));
    }
    activity::note_start(session, prepared, &statement);
    let (rows, batches) = match result {
        BatchResult::Changed(returned) => changed_one(&statement, returned),
        BatchResult::Row(row) => {
            let row = boxed(result_of_row(&mut session.execution(), &statement, values, row)).await?;
            let budget = session.connection.core.shard.scratch().budget();
            if row.rows == 0 { (0, Kept::default()) } else { (1, Kept::for_client(row, budget)?) }
        }
    };
    let is_change = statement.body.is_change();
    let tag = Tag::counted(if is_change { statement.body.command() } else { "SELECT" }, rows);
    if is_change {
        session.finish_command().await?;
        if statement.fields.is_empty() {
            return Ok(Some(Started::Command(tag)));
        }
    }
    session.run = Run::Rows { batches, tag };
    Ok(Some(Started::Rows(prepared.fields_of(&statement))))
}

/// Runs a statement with the expected ones, and keeps the results.
async fn run(session: &mut Session, first: &Rc<Prepared>, values: &[Value]) -> Result<()> {
    let (prepared, others): (Vec<_>, Vec<_>) = std::mem::take(&mut session.writes.expected).into_iter().unzip();
    let statement = match unchanged_plan(&mut session.execution(), first.plan()) {
        Some(statement) => statement,
        None => boxed(current_plan(&mut session.execution(), first.plan(), values)).await?,
    };
    // It may wait for a lock, and other sessions must see which statement does.
    activity::note_resume(session, first);
    // A cached plan is current, and the session has the privileges for it.
    let plans = Vec::from_iter(prepared.iter().map_while(|it| it.plan().cached(&session.connection)));
    let following = plans.iter().map(|plan| &**plan).zip(others);
    let outcome = run_batch(&mut session.execution(), (&*statement, values), following).await?;
    session.writes.adapt(prepared.len() + 1, &outcome);
    let bytes: usize = outcome.results.iter().map(BatchResult::bytes).sum();
    session.writes.held = (bytes > 0).then(|| session.connection.core.shard.scratch().budget().hold_result(bytes));
    let all = std::iter::once((first.clone(), statement)).chain(prepared.into_iter().zip(plans));
    session.writes.done.extend(all.zip(outcome.results).map(|((prepared, plan), result)| (prepared, plan, result)));
    Ok(())
}
