//! The ways to answer a client's statement without an attempt of its own. `distdb.shortcuts = off` turns them off.
//!
//! | Statements | Mechanism |
//! | --- | --- |
//! | Reads of stored columns by key that make up whole transactions | `point_reads.rs` |
//! | Reads, locks and changes by key within one transaction | `batch.rs`, `dml/batch.rs` |
//! | Other short queries of a pipeline | `execution/read/pipelined.rs` |
//! | A row program that needs no timestamp oracle, is a whole transaction on a single node, or finds its keys in this core's memory | `execution/read/mod.rs` |
//!
//! Each runs only admitted statements. One that declines has had no effect, and the statement takes the general path.

mod batch;
pub mod lookahead;
pub(crate) mod point_reads;

use super::{Session, activity, prepared::Prepared, protocol::Started, read::few_rows, run::Run, tag::Tag};
use crate::{
    base::{boxed::boxed, value::Value},
    coordinator::execution::{
        Execution,
        admission::{Admitted, Clock, admit, ahead::admit_ahead},
        query::kept::Kept,
        read::{lone_program, pipelined::QueriesAhead, read_alone, read_without_oracle, try_read},
    },
    error::Result,
};
use lookahead::Reach;
use std::{ops::ControlFlow, rc::Rc, task::Poll};

/// Statements with their parameters.
type Following = Vec<(Rc<Prepared>, Vec<Value>)>;

/// What a session knows of the statements behind the running one.
#[derive(Default)]
pub(super) struct Shortcuts {
    /// Those that the listener has announced, until the statement before them starts.
    expected: Option<(Reach, Following)>,
    batch: batch::BatchResults,
    queries: QueriesAhead,
    /// A read has not found its row in this core's memory since the last batch.
    has_waited: bool,
}

impl Shortcuts {
    /// Whether no statement is announced, and none has run ahead.
    #[inline]
    fn is_idle(&self) -> bool {
        self.expected.is_none() && self.batch.is_empty() && self.queries.is_empty()
    }

    /// Announces the statements that directly follow the next one.
    pub fn expect(&mut self, reach: Reach, mut following: Following) {
        following.iter_mut().for_each(|(prepared, values)| prepared.add_literals(values));
        self.expected = (!following.is_empty()).then_some((reach, following));
    }

    /// Discards the rows of queries, because the snapshot moves.
    pub fn discard_queries(&mut self) {
        self.queries.clear();
    }

    /// Discards everything, because a statement has failed.
    pub fn clear(&mut self) {
        self.expected = None;
        self.batch.clear();
        self.queries.clear();
    }
}

/// Admits a client's statement, and answers it if a shortcut can.
pub(super) async fn answer_or_admit(
    session: &mut Session,
    prepared: &Rc<Prepared>,
    values: &[Value],
) -> Result<ControlFlow<Started, Admitted>> {
    if let Some((statement, result)) = session.shortcuts.batch.take(prepared)? {
        activity::note_start(session, prepared, &statement);
        return batch::answer(session, (prepared, &statement), values, result).await.map(ControlFlow::Break);
    }
    let entry = session.entry(match &session.shortcuts.expected {
        Some((Reach::Queries(_), _)) => Clock::Shared,
        Some(_) => Clock::AsNeeded,
        None if session.shortcuts.queries.is_empty() => Clock::Optimistic,
        None => Clock::Inherited,
    });
    let mut statement = admit(&mut session.execution(), prepared.plan(), values, entry).await?;
    activity::note_start(session, prepared, &statement);
    if entry.clock != Clock::Optimistic || session.state.admission.skips_oracle() {
        // Boxed, here and below: every statement would have to have room for them.
        if let Some(started) = boxed(answer_by_calls(session, (prepared, &statement), values)).await? {
            return Ok(ControlFlow::Break(started));
        }
        session.connection.cancel.check()?;
        session.connection.start_statement();
        let entry = session.entry(Clock::AsNeeded);
        statement = boxed(admit(&mut session.execution(), prepared.plan(), values, entry)).await?;
    }
    if prepared.is_query() {
        let Session { connection, state, shortcuts, .. } = &mut *session;
        let execution = &mut Execution { connection, state };
        let rows = match try_read(execution, &statement, values) {
            Poll::Ready(rows) => rows,
            Poll::Pending => match lone_program(execution, &statement) {
                Some(program) => {
                    let rows = boxed(read_alone(execution, program, values, &mut shortcuts.has_waited)).await;
                    // The run may have waited for a schema change, which the next snapshot would see.
                    if rows.is_none()
                        && session.state.admission.catalog() != session.connection.committed_catalog_version()
                    {
                        let entry = session.entry(Clock::AsNeeded);
                        statement = boxed(admit(&mut session.execution(), prepared.plan(), values, entry)).await?;
                    }
                    rows
                }
                None => {
                    shortcuts.has_waited = true;
                    None
                }
            },
        };
        if rows.is_some() {
            session.run = few_rows(session, rows)?;
            return Ok(ControlFlow::Break(Started::Rows(prepared.fields_of(&statement))));
        }
    }
    Ok(ControlFlow::Continue(statement))
}

/// Tries the shortcut that the statement was admitted for.
async fn answer_by_calls(
    session: &mut Session,
    (prepared, statement): (&Rc<Prepared>, &Admitted),
    values: &[Value],
) -> Result<Option<Started>> {
    let Session { connection, state, shortcuts, .. } = &mut *session;
    let execution = &mut Execution { connection, state };
    let batches = match shortcuts.expected.take() {
        None if execution.state.admission.skips_oracle() => {
            let Some(rows) = read_without_oracle(execution, statement, values).await else { return Ok(None) };
            session.run = few_rows(session, Some(rows))?;
            return Ok(Some(Started::Rows(prepared.fields_of(statement))));
        }
        None => shortcuts.queries.take(execution, statement, values),
        Some((Reach::Queries(_), following)) => {
            let queries =
                std::iter::once((prepared.clone(), values.to_vec())).chain(following).map_while(|(it, values)| {
                    Some((admit_ahead(execution.connection, it.plan()).filter(|_| it.plan().is_short())?, values))
                });
            let queries = queries.collect();
            boxed(shortcuts.queries.run(execution, queries)).await?;
            shortcuts.queries.take(execution, statement, values)
        }
        Some((_, following)) => {
            let Some(result) = shortcuts.batch.run(execution, (statement, values), following).await? else {
                return Ok(None);
            };
            return batch::answer(session, (prepared, statement), values, result).await.map(Some);
        }
    };
    let Some(batches) = batches else { return Ok(None) };
    let tag = Tag::counted("SELECT", batches.iter().map(|batch| batch.rows as u64).sum());
    let (mut others, budget) = (batches.into_iter(), session.connection.core.shard.scratch().budget());
    let first = others.next().map(|first| Kept::for_client(first, budget)).transpose()?.unwrap_or_default();
    session.run = Run::Rows { batches: first.followed_by(others), tag };
    Ok(Some(Started::Rows(prepared.fields_of(statement))))
}
