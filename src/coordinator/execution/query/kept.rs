//! Rows that are there before the client asks for them, such as those of RETURNING.

use crate::{
    base::batch::Batch,
    coordinator::{execution::Execution, state::connection::Connection},
    error::Result,
    fragment::scratch::{RowStore, SpillLimits},
    sql::{
        execute::memory::{Budget, Held},
        expr::{Context, Expr, context::Draws, is_too_much, project_at_once},
    },
};
use std::{collections::VecDeque, task::Poll};

/// The session's `work_mem` and `temp_file_limit`.
pub fn spill_limits(connection: &Connection) -> SpillLimits {
    let memory = connection.settings.memory();
    SpillLimits { memory_bytes: memory.work, file_bytes: memory.temporary }
}

/// An empty row store with the session's limits.
pub fn row_store(connection: &Connection) -> RowStore {
    RowStore::new(connection.core.shard.scratch(), spill_limits(connection))
}

/// Batches in the order they go out.
#[derive(Debug, Default)]
pub struct Kept {
    /// Before all others: most often it is the only one.
    first: Option<Batch>,
    /// A few more.
    others: VecDeque<Batch>,
    /// The rest, where rows may be many, and the memory of those that were put back.
    store: Option<Box<(RowStore, Held)>>,
    /// Of rows that count until the client has taken them.
    _sending: Option<Held>,
}

impl Kept {
    /// Nothing yet. What is added counts as memory of the core's statements, and spills.
    pub fn spilling(connection: &Connection) -> Kept {
        let held = connection.core.shard.scratch().budget().hold(0);
        Kept { store: Some(Box::new((row_store(connection), held))), ..Kept::default() }
    }

    /// The same for a change. Without RETURNING it allocates nothing.
    pub fn for_change(connection: &Connection, returns_rows: bool) -> Kept {
        if returns_rows { Kept::spilling(connection) } else { Kept::default() }
    }

    /// A few rows.
    pub fn of(batch: Batch) -> Kept {
        Kept { first: Some(batch).filter(|batch| batch.rows > 0), ..Kept::default() }
    }

    /// Rows that go to a client next; 53200 if they are long and too many results wait.
    #[inline]
    pub fn for_client(batch: Batch, budget: &Budget) -> Result<Kept> {
        // They are there a second time in the form that they are sent in.
        let sending = budget.hold_result(2 * batch.bytes());
        budget.check_results(sending.bytes())?;
        Ok(Kept {
            first: (batch.rows > 0).then_some(batch),
            others: VecDeque::new(),
            store: None,
            _sending: Some(sending),
        })
    }

    /// Adds a few batches to a few rows.
    pub fn followed_by(mut self, batches: impl Iterator<Item = Batch>) -> Kept {
        self.others.extend(batches);
        self
    }

    /// Adds rows. If they may be many, it must come from [`Kept::spilling`].
    pub async fn push(&mut self, batch: Batch) -> Result<()> {
        match self.store.as_deref_mut() {
            Some((store, _)) => store.push(batch).await?,
            None => self.others.push_back(batch),
        }
        Ok(())
    }

    /// Adds the values of `expressions` for the rows of a batch.
    pub async fn push_projected(
        &mut self,
        execution: &mut Execution<'_>,
        expressions: &[Expr],
        batch: &Batch,
        context: &Context,
    ) -> Result<()> {
        let mut projection = Projection::of(batch);
        while let Some(values) = projection.next(execution, expressions, context).await? {
            self.push(values).await?;
        }
        Ok(())
    }

    /// The next rows, unless some may have spilled.
    #[inline]
    pub fn try_pop(&mut self) -> Poll<Option<Batch>> {
        if self.store.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.first.take().or_else(|| self.others.pop_front()))
    }

    /// The next rows.
    pub async fn pop(&mut self) -> Result<Option<Batch>> {
        let ready = self.first.take().or_else(|| self.others.pop_front());
        let Some((store, held)) = self.store.as_deref_mut() else { return Ok(ready) };
        let Some(batch) = ready else { return store.pop().await };
        held.change(held.bytes().saturating_sub(batch.bytes()));
        Ok(Some(batch))
    }

    /// Puts rows back that were not needed yet.
    pub fn put_back(&mut self, batch: Batch) {
        if let Some((_, held)) = self.store.as_deref_mut() {
            held.change(held.bytes() + batch.bytes());
        }
        if let Some(next) = self.first.replace(batch) {
            self.others.push_front(next);
        }
    }
}

/// Evaluates expressions for the rows of a batch. Long values are computed for few rows at a time, so that they can spill in between.
pub struct Projection<'b> {
    input: &'b Batch,
    done: usize,
    rows_at_once: usize,
}

impl<'b> Projection<'b> {
    pub fn of(input: &'b Batch) -> Projection<'b> {
        Projection { input, done: 0, rows_at_once: input.rows }
    }

    /// The values for the next rows; `None` after the last.
    pub async fn next(
        &mut self,
        execution: &mut Execution<'_>,
        expressions: &[Expr],
        context: &Context,
    ) -> Result<Option<Batch>> {
        if self.done == self.input.rows {
            return Ok(None);
        }
        if context.draws == Draws::Singly {
            self.rows_at_once = 1;
        }
        // The retries are inside the evaluation, so that the error of a routine is not mistaken for long values.
        execution.evaluate_for(expressions, || self.project(expressions, context)).await.map(Some)
    }

    fn project(&mut self, expressions: &[Expr], context: &Context) -> Result<Batch> {
        loop {
            let part = (self.rows_at_once < self.input.rows).then(|| self.input.slice(self.done, self.rows_at_once));
            let input = part.as_ref().unwrap_or(self.input);
            match project_at_once(expressions, input, context) {
                Err(error) if input.rows > 1 && is_too_much(&error) => self.rows_at_once = input.rows / 2,
                values => {
                    self.done += input.rows;
                    return values;
                }
            }
        }
    }
}
