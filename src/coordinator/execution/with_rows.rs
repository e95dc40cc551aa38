//! Collects the rows of a WITH query for its uses: the first in memory, the others in a temporary file.

use super::{Execution, host::Served, nested::with_stack};
use crate::{
    base::{batch::Batch, limits::BATCH_ROWS, value::Value},
    error::{Error, Result},
    fragment::scratch::{Scratch, shared::SharedWriter},
    sql::{execute::memory::Held, expr::Context},
};
use std::{rc::Weak, sync::Arc};

/// The part of a core's free budget that the rows of one WITH query may take before further ones are spilled.
const FREE_BUDGET_PART: usize = 8;

/// The data-modifying WITH queries of a running statement.
pub trait WithQueries {
    /// See [`HostCall::WithRows`](crate::sql::expr::host::HostCall::WithRows).
    fn rows<'a>(&'a self, execution: &'a mut Execution<'_>, number: usize, read: usize) -> Served<'a, Value>;
}

/// Serves the host call for the next rows of such a query.
pub async fn serve(execution: &mut Execution<'_>, number: usize, read: usize) -> Result<Value> {
    let queries = execution.state.with_queries.as_ref().and_then(Weak::upgrade);
    let queries = queries.ok_or_else(|| Error::internal("a WITH query is read outside of its statement"))?;
    let (before, counted) = (execution.connection.mark().next_statement(), execution.state.with_statements);
    let rows = with_stack(queries.rows(execution, number, read)).await?;
    execution.state.with_statements =
        counted.wrapping_add(execution.connection.mark().next_statement().wrapping_sub(before));
    Ok(rows)
}

pub struct WithRows {
    records: Vec<Value>,
    held: Held,
    /// Bytes of `records` beyond which rows are spilled.
    room: usize,
    overflow: SharedWriter,
    /// For each spilled batch, how many rows precede it.
    starts: Vec<usize>,
    count: usize,
}

impl WithRows {
    pub fn new(scratch: &Scratch, context: &Context) -> WithRows {
        let budget = scratch.budget();
        WithRows {
            records: Vec::new(),
            held: budget.hold(0),
            room: context.work_memory_bytes.min(budget.limit().saturating_sub(budget.used()) / FREE_BUDGET_PART),
            overflow: SharedWriter::new(scratch, context.temporary_bytes_max),
            starts: Vec::new(),
            count: 0,
        }
    }

    /// Adds a batch whose only column has the rows as records.
    pub async fn push(&mut self, records: &Batch) -> Result<()> {
        if records.rows == 0 {
            return Ok(());
        }
        self.count += records.rows;
        if self.is_spilling() {
            self.starts.push(self.count - records.rows);
            return self.overflow.push(records).await;
        }
        self.held.grow(records.bytes())?;
        self.records.extend(records.columns.iter().flat_map(|column| column.values()));
        Ok(())
    }

    /// How many rows it has.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether further rows go to the file.
    pub fn is_spilling(&self) -> bool {
        self.held.bytes() > self.room
    }

    /// An array of the records that follow those of the earlier calls, which gave `read` in all. It is empty if none follow yet.
    pub async fn after(&self, read: usize) -> Result<Value> {
        let Ok(block) = self.starts.binary_search(&read) else {
            let rest = self.records.get(read..).unwrap_or_default();
            return Ok(Value::array(rest[..rest.len().min(BATCH_ROWS)].to_vec()));
        };
        let batch = self.overflow.read(block as u32).await?;
        Ok(Value::array(batch.columns.iter().flat_map(|column| column.values()).collect()))
    }

    /// The value of subplan `number`, and its memory. The context is told where the spilled rows are.
    pub fn finish(self, number: usize, context: &mut Arc<Context>) -> (Value, Held) {
        if let Some(rows) = self.overflow.finish() {
            Arc::make_mut(context).spilled_rows.push((number, rows));
        }
        (Value::array(self.records), self.held)
    }
}
