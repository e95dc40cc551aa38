//! The rows of a function's statements, and those that it returns.

use super::{
    code::Code,
    values::{Typed, row_type},
};
use crate::{
    base::{batch::Batch, boxed::boxed, sqlstate::SqlState, types::DataType, value::Value},
    coordinator::execution::{
        Execution,
        host::locking::{fetch_for_loop, without_changed_rows},
        nested::{self, Cursor, row_of},
        plan::CachedPlan,
        query::kept::Kept,
    },
    error::{Error, Result},
    fragment::scratch::RowStore,
    sql::{execute::memory::Held, expr::host::SetHandle, parse::Tree, plan::Node, statement::Body},
};

/// Where a routine cannot end its transaction, PostgreSQL fetches so many rows of a loop at first, and then at a time.
const FETCHED_FIRST: u64 = 10;
const FETCHED_LATER: u64 = 50;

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
        let cursor = boxed(nested::open_for(execution, plan, values, wanted)).await?;
        let fields = &cursor.statement.fields;
        let (row_type, returns_rows) =
            (row_type(fields, &execution.connection.catalog()), is_query || !fields.is_empty());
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

    /// Whether it is a query that ends in LIMIT.
    pub fn has_limit(&self) -> bool {
        let Body::Query(plan) = &self.cursor.statement.body else { return false };
        let mut plan: &Node = plan;
        while let Node::Project { input, .. } = plan {
            plan = input;
        }
        matches!(plan, Node::Limit { limit: Some(_), .. })
    }

    /// For a reader that may stop at any row, or change the next: its query then locks none ahead, and draws no value for one.
    pub fn take_single_rows(&mut self) {
        self.cursor.query.iter_mut().for_each(|query| query.executor.want(1));
    }

    /// Precedes each round of a FOR loop that locks rows. As in PostgreSQL, the loop skips the rows that its transaction has changed
    /// before they are fetched.
    pub async fn before_round(&self, execution: &mut Execution<'_>) -> Result<()> {
        let Some(locked) = &self.cursor.locked else { return Ok(()) };
        let fetched = match self.cursor.passed.rows {
            _ if execution.state.has_ended_transaction.is_some() => 1,
            0 => FETCHED_FIRST,
            rows if rows % FETCHED_LATER == FETCHED_FIRST => FETCHED_LATER,
            _ => return Ok(()),
        };
        // A running query does not know the keys of its later rows.
        let known = if self.cursor.query.is_some() { 1 } else { fetched as usize };
        fetch_for_loop(execution, locked, known).await
    }

    /// The next row, as a record.
    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Typed>> {
        // Rows that were made ahead are all of one tenant, so a change after the last of them is harmless.
        let checks_late = self.cursor.query.is_none() && self.cursor.passed.rows > 0;
        if !checks_late {
            self.cursor.check_policies(execution.connection)?;
        }
        loop {
            while self.batch.as_ref().is_none_or(|batch| self.taken == batch.rows) {
                let Some(batch) = boxed(self.cursor.next(execution)).await? else {
                    self.cursor.passed.add(None);
                    return Ok(None);
                };
                self.set_batch(batch);
            }
            if checks_late {
                self.cursor.check_policies(execution.connection)?;
            }
            self.taken += 1;
            if self.cursor.locked.is_none() || boxed(self.is_unchanged(execution)).await? {
                self.cursor.passed.add(Some(1));
                return Ok(self.batch.as_ref().map(|batch| Typed::row(self.row_type, row_of(batch, self.taken - 1))));
            }
            execution.connection.cancel.check()?;
        }
    }

    /// False if the cursor has locked the row that was just taken, and its transaction has changed or deleted it since.
    async fn is_unchanged(&self, execution: &mut Execution<'_>) -> Result<bool> {
        let (Some(locked), Some(batch)) = (&self.cursor.locked, &self.batch) else { return Ok(true) };
        locked.load(1).await?;
        let mut row = batch.slice(self.taken - 1, 1);
        // The running query of a loop has just compared the row, to fill its limit.
        let is_compared = locked.has_limit && locked.fetched_at.get().is_some() && self.cursor.query.is_some();
        if !is_compared {
            row = without_changed_rows(execution, locked, row).await?;
        }
        locked.stand_on(Some(&row));
        Ok(row.rows > 0)
    }

    /// For a loop whose transaction ends: fetches the rows that are left, and keeps them for its later rounds.
    pub async fn hold(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        if self.cursor.usage.is_none() {
            return Ok(());
        }
        if let Some(locked) = self.cursor.locked.clone() {
            let (mut rows, passed) = (Kept::spilling(execution.connection), self.cursor.passed);
            fetch_for_loop(execution, &locked, 1).await?;
            while self.next(execution).await?.is_some() {
                rows.push(self.batch.as_ref().map(|batch| batch.slice(self.taken - 1, 1)).unwrap_or_default()).await?;
            }
            (self.batch, self.cursor.ready, self.cursor.passed) = (None, rows, passed);
        } else {
            self.cursor.read_ahead(execution).await?;
        }
        (self.cursor.usage, self.cursor.locked, self.cursor.policies) = (None, None, None);
        Ok(())
    }

    fn set_batch(&mut self, batch: Batch) {
        if let Some(held) = &mut self.cursor.memory {
            held.change(held.bytes() + batch.bytes() - self.batch.as_ref().map_or(0, Batch::bytes));
        }
        (self.batch, self.taken) = (Some(batch), 0);
    }

    /// Gives a cursor that has not been read its charge, which from now on includes the batch that it stands in.
    pub async fn charge(&mut self, memory: Held) -> Result<()> {
        self.cursor.memory = Some(memory);
        // A read by key has its row already.
        if let Some(batch) = self.cursor.ready.pop().await? {
            self.set_batch(batch);
        }
        Ok(())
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
        Ok(boxed(self.cursor.finish(execution)).await?.rows)
    }
}

/// The next rows of a function's result as the fields of one record, which is empty after the last.
pub async fn next_of_set(set: SetHandle) -> Result<Value> {
    let mut values = Vec::new();
    if let Some(Ok(mut rows)) = set.take().map(|rows| rows.downcast::<RowStore>())
        && let Some(batch) = rows.pop().await?
    {
        values.extend(batch.columns.iter().flat_map(|column| column.values()));
        // A result of one block needs no further host call.
        if (batch.rows as u64) < rows.len() {
            set.replace(Some(rows));
        }
    }
    Ok(Value::Record(values.into()))
}
