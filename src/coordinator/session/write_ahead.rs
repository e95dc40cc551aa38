//! The session's part in running the writes of a pipeline together (`dml/batch.rs`), when the first of them runs.
//!
//! Invariant: while results are left, the transaction has writes that the client has not been told of. The listener has seen their
//! messages and carries them out next. An error or any other statement fails the transaction, which undoes the whole batch: no
//! savepoint and no commit lies within it.

use super::{
    Session, activity,
    lookahead::{Lookahead, Reach},
    prepared::Prepared,
};
use crate::{
    base::value::Value,
    coordinator::{
        dml::{
            batch::{is_batchable, run_batch, takes_batches},
            changed_one, run_statement,
        },
        execution::kept::Kept,
    },
    error::{Error, Result},
    sql::{expr::Context, plan::Statement},
};
use std::{collections::VecDeque, rc::Rc, sync::Arc};

/// Statements in a batch.
const WRITES_MAX: usize = 32;
/// The most writes that run singly after a batch has ended early.
const PAUSE_MAX: u32 = 64;

/// The writes that follow the running statement.
#[derive(Default)]
pub(super) struct WriteAhead {
    /// Not run yet, with their parameters.
    pub expected: Vec<(Rc<Prepared>, Vec<Value>)>,
    /// Those that have run, with their plans and the values of RETURNING.
    done: VecDeque<(Rc<Prepared>, Arc<Statement>, Vec<Value>)>,
    /// How many writes are still to run singly, and the length of the last pause. It doubles while batches keep ending early.
    pause: u32,
    last_pause: u32,
}

impl WriteAhead {
    /// Whether the next statement has run already.
    #[inline]
    pub fn has_results(&self) -> bool {
        !self.done.is_empty()
    }

    /// The transaction has failed.
    pub fn clear(&mut self) {
        self.expected.clear();
        self.done.clear();
    }
}

/// Whether a statement can be part of a batch. Parameters that Bind looks up or checks keep it out.
pub(super) fn is_write(prepared: &Prepared) -> bool {
    !prepared.is_query()
        && is_batchable(&prepared.plan().last())
        && prepared.user_types.is_empty()
        && !prepared.parameters().iter().any(|it| it.kind.is_object_name())
}

/// What to look for behind a portal, if it is a write that may begin a batch.
pub(super) fn behind(session: &mut Session, portal: &str) -> Option<Lookahead> {
    let (connection, writes) = (&session.connection, &mut session.writes);
    let is_block = connection.transaction.as_ref()?.explicit;
    let is_alone = connection.core.shard.count() == 1 && !connection.core.shard.router().leaders_can_change();
    if is_alone || writes.has_results() || !takes_batches(connection) {
        return None;
    }
    session.portals.get(portal).filter(|it| it.values.is_some() && it.suspended.is_none() && is_write(&it.prepared))?;
    if writes.pause > 0 {
        writes.pause -= 1;
        return None;
    }
    Some(Lookahead { reach: Reach::Writes { is_block }, reads_max: WRITES_MAX - 1 })
}

/// Runs a change, and with it the expected ones.
pub(super) async fn run(session: &mut Session, statement: &Statement, context: &Arc<Context>) -> Result<(u64, Kept)> {
    let (prepared, values): (Vec<_>, Vec<_>) = std::mem::take(&mut session.writes.expected).into_iter().unzip();
    // A cached plan is current, and the session has the privileges for it.
    let plans = Vec::from_iter(prepared.iter().map_while(|it| it.plan().cached(&session.connection)));
    if plans.is_empty() {
        return run_statement(&mut session.execution(), statement, context).await;
    }
    let following = plans.iter().map(|plan| &**plan).zip(values);
    let statements = std::iter::once((statement, context.parameters.clone())).chain(following).collect();
    let mut results = run_batch(&mut session.execution(), statements, context).await?.into_iter();
    let writes = &mut session.writes;
    writes.last_pause = if results.len() > plans.len() { 0 } else { (2 * writes.last_pause).clamp(1, PAUSE_MAX) };
    writes.pause = writes.last_pause;
    let Some(own) = results.next() else { return run_statement(&mut session.execution(), statement, context).await };
    let done = prepared.into_iter().zip(plans).zip(results);
    session.writes.done = done.map(|((prepared, plan), returned)| (prepared, plan, returned)).collect();
    Ok(changed_one(statement, own))
}

/// The plan and the result of a statement that has run in a batch.
pub(super) fn take(session: &mut Session, prepared: &Prepared) -> Result<(Arc<Statement>, (u64, Kept))> {
    // The statement may have been evicted and prepared again.
    let next = session.writes.done.pop_front().filter(|(ran, ..)| *ran.parsed().text == *prepared.parsed().text);
    let (_, statement, returned) = next.ok_or_else(|| Error::internal("a pipeline has left out an announced write"))?;
    activity::note_start(session, prepared, &statement);
    let result = changed_one(&statement, returned);
    Ok((statement, result))
}
