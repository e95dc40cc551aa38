//! Statements that run inside another: those of functions, triggers and DDL.
//!
//! A nested statement has its own [`StatementState`], and shares the transaction, the snapshot and the cancel flag of the outermost
//! one. It sees all writes that were sent before it. It never commits and is never retried by itself: its error reaches the
//! session, which runs the outermost statement again if that may help.

use super::{
    Execution, StatementState,
    catch_up::{before_nested_reads, current_plan},
    gather::Query,
    host::runtime,
    kept::Kept,
    plan::CachedPlan,
    point::point_read,
    subplans::statement_context,
};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        ids::SchemaId,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    catalog::trigger::{Trigger, TriggerEvent},
    error::{Error, Result},
    sql::{
        access::Need,
        parse::{Parsed, Script, Tree},
        plan::{Body, Field, Statement},
    },
};
use std::{
    future::{Future, poll_fn},
    pin::Pin,
};

/// Statements within statements.
const DEPTH_MAX: u32 = 200;

/// What a nested statement did.
#[derive(Debug, Default)]
pub struct Outcome {
    /// How many rows it changed or returned.
    pub rows: u64,
    pub fields: Vec<Field>,
    pub batches: Kept,
}

impl Outcome {
    /// The first row of the next batch.
    pub fn first_row(&mut self) -> Option<Vec<Value>> {
        self.batches.pop().filter(|batch| batch.rows > 0).map(|batch| row_of(&batch, 0))
    }
}

/// The values of one row.
pub fn row_of(batch: &Batch, row: usize) -> Vec<Value> {
    batch.columns.iter().map(|column| column.value(row)).collect()
}

/// One firing of a trigger. Rows have the values of `columns`; a statement trigger has none.
pub struct TriggerCall<'a> {
    pub trigger: &'a Trigger,
    /// The oid, schema and name of the table or view.
    pub relation: u32,
    pub schema: SchemaId,
    pub name: &'a str,
    pub columns: &'a [(String, DataType)],
    pub event: TriggerEvent,
    pub old: Option<Vec<Value>>,
    pub new: Option<Vec<Value>>,
}

/// Runs the function of a trigger, and gives the row that it returns.
pub async fn call_trigger(execution: &mut Execution<'_>, call: TriggerCall<'_>) -> Result<Option<Vec<Value>>> {
    runtime(execution)?.trigger(execution, call).await
}

/// The rows of a nested statement. Those of a query are read as they are asked for.
pub struct Cursor {
    pub fields: Vec<Field>,
    /// How many rows the statement changed, or how many it has returned so far.
    pub rows: u64,
    ready: Kept,
    query: Option<Box<Query>>,
    state: StatementState,
}

impl Cursor {
    /// The next rows; `None` after the last.
    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Batch>> {
        let Some(query) = &mut self.query else { return Ok(self.ready.pop()) };
        let mut inner = Execution { connection: execution.connection, state: &mut self.state };
        let batch = with_stack(Box::pin(inner.next_batch(query))).await?;
        self.rows += batch.as_ref().map_or(0, |batch| batch.rows as u64);
        // Its reader may stop at any row.
        let context = inner.state.context.clone();
        inner.apply_effects().await?;
        inner.state.context = context;
        if batch.is_none() {
            self.query = None;
        }
        Ok(batch)
    }

    async fn finish(mut self, execution: &mut Execution<'_>) -> Result<Outcome> {
        if self.query.is_some() {
            let mut batches = Kept::counted(execution.connection.core.shard.scratch().budget());
            while let Some(batch) = self.next(execution).await? {
                batches.push(batch)?;
            }
            self.ready = batches;
        }
        Ok(Outcome { rows: self.rows, fields: self.fields, batches: self.ready })
    }
}

/// Parses the text of one statement.
pub async fn parse(execution: &Execution<'_>, text: &str) -> Result<Parsed> {
    let mut script = execution.connection.preemptible().run(|| Script::new(text)).await?;
    if script.statements() > 1 {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "cannot insert multiple commands into a prepared statement"));
    }
    Ok(script.next()?.unwrap_or_else(Parsed::empty))
}

/// Plans one statement with parameters of these types.
pub async fn plan(execution: &Execution<'_>, text: &str, parameters: &[DataType]) -> Result<CachedPlan> {
    let parsed = parse(execution, text).await?;
    Box::pin(CachedPlan::with_types(execution.connection, parsed, parameters)).await
}

/// Plans and runs one statement.
pub async fn run_sql(
    execution: &mut Execution<'_>,
    text: &str,
    parameters: &[DataType],
    values: Vec<Value>,
) -> Result<Outcome> {
    let plan = plan(execution, text, parameters).await?;
    run(execution, &plan, values).await
}

/// Runs a statement to its end. It is planned again if necessary, and privileges are checked.
pub async fn run(execution: &mut Execution<'_>, plan: &CachedPlan, values: Vec<Value>) -> Result<Outcome> {
    open(execution, plan, values).await?.finish(execution).await
}

/// Runs a query or a change of rows that the caller has planned and authorized.
pub async fn run_planned(execution: &mut Execution<'_>, statement: &Statement, values: Vec<Value>) -> Result<Outcome> {
    let mut state = enter(execution).await?;
    execution.connection.note_plan(statement);
    state.made = execution.connection.made_by_now();
    state.planned_with = execution.connection.committed_catalog_version();
    state.multi_use = statement.multi_use;
    let starting = async {
        let mut inner = Execution { connection: execution.connection, state: &mut state };
        start(&mut inner, statement, values).await
    };
    let (rows, ready, query) = with_stack(Box::pin(starting)).await?;
    Cursor { fields: statement.fields.clone(), rows, ready, query, state }.finish(execution).await
}

/// Begins a statement. Any but a query runs to its end here.
pub async fn open(execution: &mut Execution<'_>, plan: &CachedPlan, values: Vec<Value>) -> Result<Cursor> {
    let mut state = enter(execution).await?;
    let starting = async {
        let mut inner = Execution { connection: execution.connection, state: &mut state };
        let statement = current_plan(&mut inner, plan, &values).await?;
        let started = match &statement.body {
            Body::Define(_) | Body::Utility(_) | Body::Explain(_) => {
                let ready = runtime(&inner)?.command(&mut inner, plan, values).await?;
                inner.apply_effects().await?;
                (0, ready, None)
            }
            _ if matches!(plan.parsed().tree(), Tree::Routine(_)) => {
                (0, run_call(&mut inner, &statement, values).await?, None)
            }
            _ => start(&mut inner, &statement, values).await?,
        };
        Ok((statement.fields.clone(), started))
    };
    let (fields, (rows, ready, query)) = with_stack(Box::pin(starting)).await?;
    Ok(Cursor { fields, rows, ready, query, state })
}

/// The state of a statement inside the running one.
async fn enter(execution: &mut Execution<'_>) -> Result<StatementState> {
    execution.connection.cancel.check()?;
    let state = deeper(execution)?;
    before_nested_reads(execution).await?;
    execution.connection.open_transaction();
    Ok(state)
}

/// The state of work that is one level deeper than the running statement; 54001 if that is too deep.
pub fn deeper(execution: &Execution<'_>) -> Result<StatementState> {
    let outer = &*execution.state;
    if outer.depth >= DEPTH_MAX {
        return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
            .with_hint(format!("Functions and triggers may call each other {DEPTH_MAX} levels deep.")));
    }
    Ok(StatementState {
        depth: outer.depth + 1,
        runtime: outer.runtime.clone(),
        outer_micros: outer.outer_micros.or(outer.context.as_ref().map(|context| context.statement_micros)),
        ..StatementState::default()
    })
}

async fn start(
    execution: &mut Execution<'_>,
    statement: &Statement,
    values: Vec<Value>,
) -> Result<(u64, Kept, Option<Box<Query>>)> {
    let context = statement_context(execution, statement, values).await?;
    let (rows, ready) = match &statement.body {
        Body::Query(node) => {
            let query = execution.connection.preemptible().run(|| execution.query(node, context)).await?;
            return Ok((0, Kept::default(), Some(Box::new(query))));
        }
        Body::PointRead(read) => {
            let batch = point_read(execution, read, &context).await?;
            (batch.rows as u64, Kept::of(batch))
        }
        body => {
            execution.connection.check_writable(body.command())?;
            runtime(execution)?.change(execution, body, &context).await?
        }
    };
    execution.apply_effects().await?;
    Ok((rows, ready, None))
}

/// Whether a query calls a function that may change something. It must then run to its end, and is retried as a change is.
pub fn may_write(statement: &Statement) -> bool {
    statement.needs.iter().any(|need| matches!(need, Need::Routine { may_write: true, .. }))
}

/// Runs a query to its end as the running statement, and gives the number of its rows with the rows.
pub async fn run_query(
    execution: &mut Execution<'_>,
    statement: &Statement,
    values: Vec<Value>,
) -> Result<(u64, Kept)> {
    let (mut rows, mut batches, query) = start(execution, statement, values).await?;
    if let Some(mut query) = query {
        batches = Kept::counted(execution.connection.core.shard.scratch().budget());
        while let Some(batch) = execution.next_batch(&mut query).await? {
            rows += batch.rows as u64;
            batches.push(batch)?;
        }
    }
    Ok((rows, batches))
}

/// Runs CALL or DO as the running statement. The only value of its plan is a record of its outputs, which become its row.
pub async fn run_call(execution: &mut Execution<'_>, statement: &Statement, values: Vec<Value>) -> Result<Kept> {
    let row = run_query(execution, statement, values).await?.1.pop().map(|batch| row_of(&batch, 0));
    let Some([Value::Record(outputs)]) = row.as_deref() else { return Ok(Kept::default()) };
    let mut batch =
        Batch { rows: 0, columns: statement.fields.iter().map(|field| Column::new(field.data_type)).collect() };
    batch.push_row(outputs.to_vec());
    Ok(Kept::of(batch))
}

/// Polls one level of nested work with enough stack: all levels are polled through each other.
pub async fn with_stack<T>(mut work: Pin<Box<impl Future<Output = Result<T>> + ?Sized>>) -> Result<T> {
    poll_fn(|context| fiber::recurse(|| work.as_mut().poll(context))).await
}
