//! Collects the rows of a WITH query that runs before its uses: the first in memory, the others in a temporary file.

use crate::{
    base::{batch::Batch, value::Value},
    error::Result,
    fragment::scratch::{Scratch, shared::SharedWriter},
    sql::{execute::memory::Held, expr::Context},
};
use std::sync::Arc;

/// The part of a core's free budget that the rows of one WITH query may take before further ones are spilled.
const FREE_BUDGET_PART: usize = 8;

pub struct WithRows {
    records: Vec<Value>,
    held: Held,
    /// Bytes of `records` beyond which rows are spilled.
    room: usize,
    overflow: SharedWriter,
}

impl WithRows {
    pub fn new(scratch: &Scratch, context: &Context) -> WithRows {
        let budget = scratch.budget();
        WithRows {
            records: Vec::new(),
            held: budget.hold(0),
            room: context.work_memory_bytes.min(budget.limit().saturating_sub(budget.used()) / FREE_BUDGET_PART),
            overflow: SharedWriter::new(scratch, context.temporary_bytes_max),
        }
    }

    /// Adds a batch whose only column has the rows as records.
    pub async fn push(&mut self, records: &Batch) -> Result<()> {
        if self.held.bytes() > self.room {
            return self.overflow.push(records).await;
        }
        self.held.grow(records.bytes())?;
        self.records.extend(records.columns.iter().flat_map(|column| column.values()));
        Ok(())
    }

    /// The value of subplan `number`, and its memory. The context is told where the spilled rows are.
    pub fn finish(self, number: usize, context: &mut Arc<Context>) -> (Value, Held) {
        if let Some(rows) = self.overflow.finish() {
            Arc::make_mut(context).spilled_rows.push((number, rows));
        }
        (Value::array(self.records), self.held)
    }
}
