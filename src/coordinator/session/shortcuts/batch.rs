//! The session's part in running statements by key as a batch (`dml/batch.rs`), when the first of them starts.
//!
//! Invariant: while results are left, the transaction may have writes that the client has not been told of. The listener has seen
//! their messages and carries them out next. An error or any other statement fails the transaction, which undoes the whole batch: no
//! savepoint and no commit lies within it.

use super::Following;
use crate::{
    base::{boxed::boxed, value::Value},
    coordinator::{
        dml::{
            batch::{BatchOutcome, run_batch},
            changed_one, changed_rows,
        },
        execution::{
            Execution,
            admission::{Admitted, ahead::admit_ahead},
            read::result_of_row,
        },
        session::{Session, prepared::Prepared, protocol::Started, read::few_rows, run::Run, tag::Tag},
    },
    error::{Error, Result},
    rpc::batch::BatchResult,
    sql::execute::memory::Held,
};
use std::{collections::VecDeque, rc::Rc, sync::Arc};

/// The most statements that run singly after a batch has failed.
const PAUSE_MAX: u32 = 64;

/// The statements that have run ahead, and what the last batches say of the next.
#[derive(Default)]
pub(super) struct BatchResults {
    done: VecDeque<(Rc<Prepared>, Admitted, BatchResult)>,
    held: Option<Held>,
    /// How many statements are still to run singly, and the length of the last pause. It doubles while batches keep failing.
    pause: u32,
    last_pause: u32,
    /// The last batch could not take all expected statements.
    was_cut: bool,
    /// How many to expect while that keeps happening. It bounds the parameters that are decoded and the rows that are read in vain.
    window: Option<usize>,
}

impl BatchResults {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.done.is_empty()
    }

    pub fn clear(&mut self) {
        self.done.clear();
        self.held = None;
    }

    /// How many statements may be expected after the next one. `None` if that is to run by itself.
    pub fn room(&mut self) -> Option<usize> {
        let is_paused = self.pause > 0;
        self.pause = self.pause.saturating_sub(1);
        (!is_paused).then_some(self.window.unwrap_or(usize::MAX))
    }

    /// The plan and the result of the statement that starts, if it has run ahead.
    #[inline]
    pub fn take(&mut self, prepared: &Rc<Prepared>) -> Result<Option<(Admitted, BatchResult)>> {
        let Some((ran, statement, _)) = self.done.front() else { return Ok(None) };
        if !Rc::ptr_eq(ran, prepared) && !Arc::ptr_eq(statement, &prepared.plan().last_shared()) {
            // A read may have been parsed again, with other types or literals. The next ones probably will be too.
            if self.done.iter().all(|(_, _, result)| matches!(result, BatchResult::Row(_))) {
                self.clear();
                self.pause = PAUSE_MAX;
            } else if *ran.parsed().text != *prepared.parsed().text {
                // With the same text it was only evicted and prepared again.
                return Err(Error::internal("a pipeline has left out an announced statement"));
            }
        }
        let next = self.done.pop_front().map(|(_, statement, result)| (statement, result));
        if self.done.is_empty() {
            self.held = None;
        }
        Ok(next)
    }

    /// Runs a statement with those that follow it, and keeps their results. Gives its own, unless it has to run by itself.
    pub async fn run(
        &mut self,
        execution: &mut Execution<'_>,
        first: (&Admitted, &[Value]),
        following: Following,
    ) -> Result<Option<BatchResult>> {
        let (prepared, values): (Vec<_>, Vec<_>) = following.into_iter().unzip();
        let plans = Vec::from_iter(prepared.iter().map_while(|it| admit_ahead(execution.connection, it.plan())));
        let outcome = run_batch(execution, first, plans.iter().zip(values)).await?;
        self.adapt(prepared.len() + 1, &outcome);
        let mut results = outcome.results.into_iter();
        let own = results.next();
        let bytes: usize = results.as_slice().iter().map(BatchResult::bytes).sum();
        self.held = (bytes > 0).then(|| execution.connection.core.shard.scratch().budget().hold_result(bytes));
        let all = prepared.into_iter().zip(plans).zip(results);
        self.done.extend(all.map(|((prepared, plan), result)| (prepared, plan, result)));
        Ok(own)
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

/// Starts a statement with its result from a batch.
pub(super) async fn answer(
    session: &mut Session,
    (prepared, statement): (&Prepared, &Admitted),
    values: &[Value],
    result: BatchResult,
) -> Result<Started> {
    let (rows, batches) = match result {
        BatchResult::Row(row) => {
            let row = boxed(result_of_row(&mut session.execution(), statement, values, row)).await?;
            session.run = few_rows(session, Some(row))?;
            return Ok(Started::Rows(prepared.fields_of(statement)));
        }
        BatchResult::Changed(returned) => changed_one(statement, returned),
        BatchResult::ChangedRows(changed) => changed_rows(statement, changed),
    };
    let is_change = statement.body.is_change();
    let tag = Tag::counted(if is_change { statement.body.command() } else { "SELECT" }, rows);
    if is_change {
        session.finish_command().await?;
        if statement.fields.is_empty() {
            return Ok(Started::Command(tag));
        }
    }
    session.run = Run::Rows { batches, tag };
    Ok(Started::Rows(prepared.fields_of(statement)))
}
