//! Attempts a client's query, which starts as a nested one does (`execution/read/mod.rs`).

use super::{Session, literals, prepared::Prepared, protocol::Started, run::Run, tag::Tag};
use crate::{
    base::{
        batch::Batch,
        boxed::{Boxed, boxed},
        value::Value,
    },
    coordinator::execution::{
        admission::{Admitted, Clock, admit},
        nested::{locks_rows, may_write},
        query::{kept::Kept, subplans::statement_context},
        read::{ReadRows, is_read, start_read},
    },
    error::{Error, Result},
    sql::statement::Statement,
    txn::is_moved,
};

/// Whether a statement is a query that neither writes nor locks.
pub(super) fn only_reads(prepared: &Prepared, statement: &Statement) -> bool {
    is_read(statement) && prepared.is_query() && !may_write(statement) && !locks_rows(statement)
}

/// The result of a query that has one batch at most.
#[inline]
pub(super) fn few_rows(session: &Session, row: Option<Batch>) -> Result<Run> {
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
    statement: &Admitted,
    values: Vec<Value>,
    restarts: bool,
) -> Result<Started> {
    let context = statement_context(&mut session.execution(), statement, values).await?;
    let rows = start_read(&mut session.execution(), statement, context).await?;
    let mut reads_ahead = restarts;
    session.run = match rows {
        ReadRows::Complete(batch) => few_rows(session, batch)?,
        ReadRows::Streamed(query) if literals::depends_on_program(prepared, statement) => {
            drop(query);
            return attempt_own_plan(session, prepared, restarts).await;
        }
        ReadRows::Streamed(mut query) => {
            query.follows_moves |= restarts;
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

/// Plans the client's text after the row program of a generic plan has given up, since many rows may call for another plan.
fn attempt_own_plan<'a>(
    session: &'a mut Session,
    prepared: &'a Prepared,
    restarts: bool,
) -> Boxed<'a, Result<Started>> {
    boxed(async move {
        prepared.plan().invalidate();
        let entry = session.entry(Clock::AsNeeded);
        let statement = admit(&mut session.execution(), prepared.plan(), &[], entry).await?;
        attempt_read(session, prepared, &statement, Vec::new(), restarts).await
    })
}

/// Waits for a query's first rows, or its end, and keeps them for `fetch`.
async fn fetch_ahead(session: &mut Session) -> Result<()> {
    session.run = match std::mem::replace(&mut session.run, Run::None) {
        Run::Query(mut query) => {
            if session.running_portal.is_some() {
                // Its row limit is not known yet.
                query.executor.want(1);
            }
            match session.execution().next_batch(&mut query).await? {
                None => Run::Rows { batches: Kept::default(), tag: Tag::counted("SELECT", 0) },
                first => {
                    query.put_back(first);
                    Run::Query(query)
                }
            }
        }
        there => there,
    };
    Ok(())
}
