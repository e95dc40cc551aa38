//! Starts a client's query. Its rows may have been read ahead in a pipeline, or need no timestamp from the oracle; any other query
//! starts as a nested one does (`execution/read.rs`).

use super::{Session, activity, lookahead, prepared::Prepared, protocol::Started, run::Run, tag::Tag};
use crate::{
    base::{batch::Batch, boxed::boxed, value::Value},
    coordinator::execution::{
        catch_up::{current_plan, unchanged_plan, visible_plan},
        kept::Kept,
        nested::{locks_rows, may_write},
        read::{self, ReadRows, is_read, may_skip_oracle, start_read, try_read},
        read_ahead::plain_read,
        subplans::statement_context,
    },
    error::{Error, Result},
    sql::plan::Statement,
    txn::is_moved,
};
use std::{ops::ControlFlow, sync::Arc};

/// Whether a statement is a query that neither writes nor locks.
pub(super) fn only_reads(prepared: &Prepared, statement: &Statement) -> bool {
    is_read(statement) && prepared.is_query() && !may_write(statement) && !locks_rows(statement)
}

/// Answers a query that needs no snapshot of its own, or whose rows are at hand. For any other statement it gives the current plan.
pub(super) async fn answer_or_plan(
    session: &mut Session,
    prepared: &Prepared,
    values: &[Value],
) -> Result<ControlFlow<Started, Arc<Statement>>> {
    if !session.state.ahead.queries.is_empty()
        && let Some(started) = boxed(lookahead::answer(session, prepared, values)).await?
    {
        return Ok(ControlFlow::Break(started));
    }
    let mut is_noted = false;
    if prepared.is_query() && may_skip_oracle(&session.execution(), &prepared.plan().last()) {
        session.state.ahead.clear();
        if let Some(started) = boxed(read_without_oracle(session, prepared, values)).await? {
            return Ok(ControlFlow::Break(started));
        }
        is_noted = true;
    }
    let statement = match unchanged_plan(&mut session.execution(), prepared.plan()) {
        Some(statement) => statement,
        None => current_plan(&mut session.execution(), prepared.plan(), values).await?,
    };
    if !is_noted {
        activity::note_start(session, prepared, &statement);
    }
    if !session.state.last_in_batch && (is_read(&statement) || statement.body.is_change()) {
        // Before the statement gets its context, so that `now()` is the same in those that follow.
        session.connection.open_transaction();
    }
    if !session.state.ahead.is_empty()
        && plain_read(&statement).is_none()
        && !session.connection.core.shard.transactions().is_broken(crate::txn::Broken::IgnoresPipelineOrder)
    {
        session.state.ahead.clear();
    }
    if prepared.is_query()
        && let Some(rows) = try_read(&mut session.execution(), &statement, values)
    {
        session.run = few_rows(session, Some(rows))?;
        return Ok(ControlFlow::Break(Started::Rows(prepared.fields_of(&statement))));
    }
    Ok(ControlFlow::Continue(statement))
}

/// Tries a query by keys with a snapshot from the tablets that it reads. `None` if it has to run the usual way.
async fn read_without_oracle(session: &mut Session, prepared: &Prepared, values: &[Value]) -> Result<Option<Started>> {
    let statement = visible_plan(&mut session.execution(), prepared.plan()).await?;
    activity::note_start(session, prepared, &statement);
    let row = read::read_without_oracle(&mut session.execution(), &statement, values).await;
    if row.is_none() {
        return session.connection.cancel.check().map(|()| None);
    }
    session.run = few_rows(session, row)?;
    Ok(Some(Started::Rows(prepared.fields_of(&statement))))
}

/// The result of a query that has one batch at most.
#[inline]
fn few_rows(session: &Session, row: Option<Batch>) -> Result<Run> {
    let Some(row) = row.filter(|row| row.rows > 0) else {
        return Ok(Run::Rows { batches: Kept::default(), tag: Tag::counted("SELECT", 0) });
    };
    let tag = Tag::counted("SELECT", row.rows as u64);
    let batches = Kept::for_client(row, session.connection.core.shard.scratch().budget())?;
    Ok(Run::Rows { batches, tag })
}

/// SELECT. With `restarts` it is a transaction of its own, and waits for the first rows, so that an error up to there can still be
/// retried. In a cluster every query waits for them, since a tablet may hear of a schema change first and reject the plan.
pub(super) async fn attempt_read(
    session: &mut Session,
    prepared: &Prepared,
    statement: &Statement,
    values: Vec<Value>,
    restarts: bool,
) -> Result<Started> {
    let context = statement_context(&mut session.execution(), statement, values).await?;
    let rows = start_read(&mut session.execution(), statement, context).await?;
    let mut reads_ahead = restarts;
    session.run = match rows {
        ReadRows::Complete(batch) => few_rows(session, batch)?,
        ReadRows::Streamed(mut query) => {
            query.follows_moves = restarts;
            if !restarts && session.connection.core.shard.router().has_other_nodes() {
                reads_ahead = true;
                // A portal may stay suspended for longer than a statement may take.
                query.deadline = query.deadline.filter(|_| session.running_portal.is_none());
            }
            Run::Query(query)
        }
    };
    if reads_ahead {
        // A scan in a transaction block does not follow moved rows.
        let ends = |error: &Error| !restarts && is_moved(error);
        fetch_ahead(session).await.map_err(|error| if ends(&error) { error.without_stale_catalog() } else { error })?;
    }
    Ok(Started::Rows(prepared.fields_of(statement)))
}

/// Waits for a query's first rows, or its end, and keeps them for `fetch`.
async fn fetch_ahead(session: &mut Session) -> Result<()> {
    session.run = match std::mem::replace(&mut session.run, Run::None) {
        Run::Query(mut query) => match session.execution().next_batch(&mut query).await? {
            None => Run::Rows { batches: Kept::default(), tag: Tag::counted("SELECT", 0) },
            first => {
                query.put_back(first);
                Run::Query(query)
            }
        },
        there => there,
    };
    Ok(())
}
