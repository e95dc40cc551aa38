//! The rows of a function's statements, and those that it returns.

use super::{
    code::Code,
    values::{Typed, row_type},
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState, types::DataType, value::Value},
    coordinator::execution::{
        Execution,
        nested::{self, Cursor, row_of},
        plan::CachedPlan,
    },
    error::{Error, Result},
    sql::{execute::memory::Held, parse::Tree, plan::Body},
};

/// A running statement, read row by row.
pub struct RowReader {
    pub cursor: Cursor,
    batch: Option<Batch>,
    /// Rows of `batch` that were read.
    taken: usize,
    pub row_type: DataType,
    /// It is a query, or has RETURNING.
    pub returns_rows: bool,
    /// It counts rows: a query or a change.
    pub has_count: bool,
    pub is_change: bool,
}

impl RowReader {
    /// Begins a statement of a routine, of which at most `wanted` rows will be read.
    pub async fn open(
        execution: &mut Execution<'_>,
        code: &Code,
        plan: &CachedPlan,
        values: Vec<Value>,
        wanted: u64,
    ) -> Result<RowReader> {
        let (is_query, is_change) = match &plan.last().body {
            Body::Query(_) | Body::PointRead(_) => (!matches!(plan.parsed().tree(), Tree::Routine(_)), false),
            body => (false, body.is_change()),
        };
        if !is_query && !code.may_write() {
            let command = plan.parsed().text.split_whitespace().next().unwrap_or_default().to_uppercase();
            let message = format!("{command} is not allowed in a non-volatile function");
            return Err(
                Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Declare the function VOLATILE.")
            );
        }
        let cursor = Box::pin(nested::open_for(execution, plan, values, wanted)).await?;
        let fields = &cursor.statement.fields;
        let (row_type, returns_rows) = (row_type(fields), is_query || !fields.is_empty());
        Ok(RowReader {
            cursor,
            batch: None,
            taken: 0,
            row_type,
            returns_rows,
            has_count: is_query || is_change,
            is_change,
        })
    }

    /// Whether its rows come from RETURNING, and not from a query, which may have data-modifying WITH queries.
    pub fn has_returning(&self) -> bool {
        self.is_change && !matches!(&self.cursor.statement.body, Body::Write(plan) if plan.change.is_none())
    }

    /// The next row, as a record.
    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Typed>> {
        while self.batch.as_ref().is_none_or(|batch| self.taken == batch.rows) {
            let Some(batch) = Box::pin(self.cursor.next(execution)).await? else { return Ok(None) };
            (self.batch, self.taken) = (Some(batch), 0);
        }
        self.taken += 1;
        Ok(self.batch.as_ref().map(|batch| Typed::row(self.row_type, row_of(batch, self.taken - 1))))
    }

    /// The statement, with the rows that were not read yet.
    pub fn into_cursor(mut self) -> Cursor {
        if let Some(batch) = self.batch.filter(|batch| self.taken < batch.rows) {
            let rest = batch.slice(self.taken, batch.rows - self.taken);
            match &mut self.cursor.query {
                Some(query) => query.put_back(Some(rest)),
                None => self.cursor.ready.put_back(rest),
            }
        }
        self.cursor
    }

    /// Runs it to its end, and gives the number of rows that it has returned or changed.
    pub async fn finish(self, execution: &mut Execution<'_>) -> Result<u64> {
        Ok(Box::pin(self.cursor.finish(execution)).await?.rows)
    }
}

/// The rows that a function has returned so far. They count as memory of the core's statements.
pub struct ResultSet {
    rows: Vec<Value>,
    held: Held,
}

impl ResultSet {
    pub fn new(execution: &Execution<'_>) -> ResultSet {
        ResultSet { rows: Vec::new(), held: execution.connection.core.shard.scratch().budget().hold(0) }
    }

    pub fn push(&mut self, row: Value) -> Result<()> {
        self.held.grow(2 * size_of::<Value>() + row.heap_bytes())?;
        self.rows.push(row);
        Ok(())
    }

    /// As the kernel of a set-returning call expects them.
    pub fn finish(self) -> Value {
        Value::Record(self.rows.into())
    }
}
