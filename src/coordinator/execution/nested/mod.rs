//! Statements that run inside another: those of functions, triggers and DDL.
//!
//! A nested statement has its own [`StatementState`], and shares the transaction and the cancel flag of the outermost
//! one. `visibility.rs` decides what it sees. It never commits. Unless `nested_retry.rs` runs it again, its error reaches the
//! session, which runs the outermost statement again if that may help.

pub mod domains;
pub mod held_rows;
pub mod nested_retry;
pub mod tables_in_use;
pub mod utility;
pub mod visibility;

use super::{
    Execution, StatementState,
    admission::{Admitted, Entry, admit, clock::before_nested_reads},
    host::{
        locking::{CursorLocks, cursor_row, has_inner_locks, hold_locked_tables},
        runtime,
    },
    plan::CachedPlan,
    query::{gather::Query, kept::Kept, subplans::statement_context},
    read::{ReadRows, is_read, locking_program, run_program, start_read, try_read},
    write::hold_table,
};
use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        fiber,
        ids::SchemaId,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{
        Table,
        trigger::{Trigger, TriggerEvent},
    },
    coordinator::state::{
        connection::Connection,
        policy_watch::PolicyFetch,
        transaction::{
            cursor_rows::{CursorRow, Passed},
            open_cursors::CursorUse,
        },
    },
    error::{Error, Result},
    sql::{
        access::Need,
        execute::memory::Held,
        expr::{
            self,
            functions::{full_text, redundant_updates},
        },
        parse::{Parsed, Script, Tree},
        statement::{Body, Statement},
        syntax::variables::Variables,
    },
};
use held_rows::{HeldRows, before_effect};
use nested_retry::NestedRetry;
use std::{
    future::{Future, poll_fn},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
};

/// Statements and functions within each other. Every poll passes through all levels, and is slow once they outgrow the thread's stack.
const DEPTH_MAX: u32 = 500;
/// Calls up to this depth are not charged, so that a busy core still runs ordinary functions and triggers.
const UNCHARGED_DEPTH_MAX: u32 = 200;
/// What a call takes with the statement that makes it: futures, operators, and the stack of a parked fiber.
const CALL_BYTES: usize = 96 << 10;

/// What a caller wants that reads a statement to its end.
pub const ALL_ROWS: u64 = u64::MAX;
/// The same for a routine's cursor, which also needs the keys of the rows that it locks.
pub const CURSOR_ROWS: u64 = ALL_ROWS - 1;
/// The same for a FOR loop over a query, which fetches its first row at once.
pub const LOOP_ROWS: u64 = ALL_ROWS - 2;

/// What a nested statement did.
#[derive(Debug, Default)]
pub struct Outcome {
    /// How many rows it changed or returned.
    pub rows: u64,
}

/// The values of one row.
pub fn row_of(batch: &Batch, row: usize) -> Vec<Value> {
    batch.columns.iter().map(|column| column.value(row)).collect()
}

/// One firing of a trigger. Rows have the values of the live columns; a statement trigger has none.
pub struct TriggerCall<'a> {
    pub trigger: &'a Trigger,
    /// The oid, schema and name of the table or view.
    pub relation: u32,
    pub schema: SchemaId,
    pub name: &'a str,
    pub event: TriggerEvent,
    pub old: Option<Vec<Value>>,
    pub new: Option<Vec<Value>>,
    /// The transition tables by name, each an array of the table's row type.
    pub tables: Vec<(String, Value)>,
    /// Where the function may leave the rows that it inserts.
    pub held_rows: Option<Rc<HeldRows>>,
    /// The call fails before it has any effect or reads any table, and can then be repeated.
    pub is_tentative: bool,
}

impl<'a> TriggerCall<'a> {
    /// A firing on a table, or on a view that is described as one.
    pub fn new(
        trigger: &'a Trigger,
        table: &'a Table,
        event: TriggerEvent,
        (old, new): (Option<Vec<Value>>, Option<Vec<Value>>),
    ) -> Self {
        TriggerCall {
            trigger,
            relation: table.id.0,
            schema: table.schema,
            name: &table.name,
            event,
            old,
            new,
            tables: Vec::new(),
            held_rows: None,
            is_tentative: false,
        }
    }
}

/// Runs the function of a trigger, and gives the row that it returns.
pub async fn call_trigger(execution: &mut Execution<'_>, call: TriggerCall<'_>) -> Result<Option<Vec<Value>>> {
    if call.trigger.function == redundant_updates::OID {
        let (old, new) = (call.old.unwrap_or_default(), call.new.unwrap_or_default());
        let is_unchanged = boxed(execution.evaluate(|| Ok(redundant_updates::is_unchanged(&old, &new)))).await?;
        return Ok((!is_unchanged).then_some(new));
    }
    if full_text::trigger::sources(call.trigger).is_none() {
        return runtime(execution)?.trigger(execution, call).await;
    }
    let (context, mut row) = (expr::Context::of(execution.connection.facts()), call.new.unwrap_or_default());
    let fields =
        context.session.style.types.fields(DataType::of(TypeKind::Composite(call.relation))).unwrap_or_default();
    let fields: Vec<_> = fields.iter().filter(|field| !field.dropped).collect();
    boxed(execution.evaluate(|| full_text::trigger::update(call.trigger, &fields, &mut row, &context))).await?;
    Ok(Some(row))
}

/// The rows of a nested statement. Those of a query are read as they are asked for.
pub struct Cursor {
    pub statement: Arc<Statement>,
    /// Set if other statements may run between its rows.
    pub usage: Option<Rc<CursorUse>>,
    /// The rows that a routine's cursor or loop has locked.
    pub locked: Option<Rc<CursorRow>>,
    /// Set if other statements may run between its rows, and change what its policies read.
    pub policies: Option<PolicyFetch>,
    /// The rows that a routine has fetched.
    pub passed: Passed,
    /// The charge of a cursor that a routine has opened by name.
    pub memory: Option<Held>,
    /// How many rows the statement changed, or how many it has returned so far.
    pub rows: u64,
    /// Its rows, unless it has a query that is still running.
    pub ready: Kept,
    pub query: Option<Box<Query>>,
    pub state: StatementState,
}

impl Cursor {
    /// The next rows; `None` after the last.
    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Batch>> {
        let Some(query) = &mut self.query else { return self.ready.pop().await };
        before_effect(execution).await?;
        let mut inner = Execution { connection: execution.connection, state: &mut self.state };
        let batch = with_stack(Box::pin(next_recorded(&mut inner, query, self.locked.as_ref()))).await?;
        if self.memory.is_some() && batch.is_some() {
            // Its rows may wait for any time, like those of a client's cursor.
            query.check_room(inner.connection.core.shard.scratch().budget())?;
        }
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

    /// Precedes a fetch.
    #[inline]
    pub fn check_policies(&mut self, connection: &Connection) -> Result<()> {
        let Some(policies) = self.policies.as_mut().filter(|_| !self.passed.is_at_end) else { return Ok(()) };
        policies.check(connection, self.query.is_some())
    }

    /// Reads all rows that are left, so that it needs its transaction no more.
    pub async fn read_ahead(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        self.check_policies(execution.connection)?;
        let mut batches = Kept::spilling(execution.connection);
        while let Some(batch) = self.next(execution).await? {
            batches.push(batch).await?;
        }
        (self.ready, self.policies) = (batches, None);
        Ok(())
    }

    /// Runs the statement to its end, and drops its rows.
    pub async fn finish(mut self, execution: &mut Execution<'_>) -> Result<Outcome> {
        while self.next(execution).await?.is_some() {}
        Ok(Outcome { rows: self.rows })
    }
}

/// The next rows of a query, whose locks a cursor may have to know.
pub async fn next_recorded(
    execution: &mut Execution<'_>,
    query: &mut Query,
    cursor: Option<&Rc<CursorRow>>,
) -> Result<Option<Batch>> {
    let interrupted = execution.connection.cursor_rows.resume_recording(cursor, execution.state.depth);
    let next = execution.next_batch(query).await;
    let rows = next.as_ref().ok().and_then(Option::as_ref).map_or(0, |batch| batch.rows);
    let next = execution.connection.cursor_rows.note_rows(rows).await.and(next);
    execution.connection.cursor_rows.end_recording(interrupted);
    next
}

/// Parses the text of one statement.
pub async fn parse(execution: &Execution<'_>, text: &str) -> Result<Parsed> {
    only_statement(execution.connection.preemptible().run(|| Script::new(text)).await?)
}

/// The same for one that the server has generated.
pub async fn parse_generated(connection: &Connection, text: &str) -> Result<Parsed> {
    only_statement(connection.preemptible().run(|| Script::with_variables(text, Variables::of_generated())).await?)
}

fn only_statement(mut script: Script) -> Result<Parsed> {
    if script.statements() > 1 {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "cannot insert multiple commands into a prepared statement"));
    }
    Ok(script.next()?.unwrap_or_else(Parsed::empty))
}

/// Plans one statement with parameters of these types. The server must have generated it: its names need no USAGE on their schemas.
pub async fn plan(execution: &Execution<'_>, text: &str, parameters: &[DataType]) -> Result<CachedPlan> {
    let parsed = parse_generated(execution.connection, text).await?;
    boxed(CachedPlan::with_types(execution.connection, parsed, parameters)).await
}

/// Plans and runs one statement that the server has generated.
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

/// Begins a statement. Any but a query runs to its end here.
pub async fn open(execution: &mut Execution<'_>, plan: &CachedPlan, values: Vec<Value>) -> Result<Cursor> {
    open_for(execution, plan, values, ALL_ROWS).await
}

/// The same for a caller that reads at most `wanted` rows. A query locks no further ones.
pub async fn open_for(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    values: Vec<Value>,
    wanted: u64,
) -> Result<Cursor> {
    before_effect(execution).await?;
    // The reads of the statement before must not count for a retry.
    visibility::next_statement(execution);
    let Some(mut retry) = NestedRetry::of(execution) else { return attempt(execution, plan, values, wanted).await };
    let cursor = loop {
        match boxed(attempt(execution, plan, values.clone(), wanted)).await {
            Ok(cursor) => break cursor,
            Err(error) => boxed(retry.recover(execution, error)).await?,
        }
    };
    retry.finish(execution).await?;
    Ok(cursor)
}

async fn attempt(execution: &mut Execution<'_>, plan: &CachedPlan, values: Vec<Value>, wanted: u64) -> Result<Cursor> {
    let mut state = enter(execution).await?;
    let is_call = matches!(plan.parsed().tree(), Tree::Routine(_));
    state.has_ended_transaction = execution.state.has_ended_transaction.clone().filter(|_| is_call);
    let starting = async {
        let mut inner = Execution { connection: execution.connection, state: &mut state };
        let statement = admit(&mut inner, plan, &values, Entry::INNER).await?;
        let locked = (matches!(wanted, CURSOR_ROWS | LOOP_ROWS) && locks_rows(&statement))
            .then(|| cursor_row(&statement, Rc::new([]), inner.connection));
        let started = match (&statement.body, &locked) {
            (Body::Define(_) | Body::Utility(_) | Body::Explain(_), _) => {
                let ready = runtime(&inner)?.command(&mut inner, plan, values).await?;
                inner.apply_effects().await?;
                (0, ready, None)
            }
            (_, Some(cursor)) => boxed(start_cursor(&mut inner, (plan, &statement), values, (cursor, wanted))).await?,
            _ if locks_rows(&statement) => lock_all(&mut inner, &statement, values, wanted).await?,
            _ if is_call => (0, run_call(&mut inner, &statement, values).await?, None),
            _ => start(&mut inner, &statement, values).await?,
        };
        Ok((Arc::clone(&statement), locked, started))
    };
    let (statement, locked, (rows, ready, mut query)) = with_stack(Box::pin(starting)).await?;
    let certain = if matches!(wanted, ALL_ROWS | LOOP_ROWS) { ALL_ROWS } else { 1 };
    query.iter_mut().for_each(|query| query.executor.want(certain));
    let is_interleaved = matches!(wanted, CURSOR_ROWS | LOOP_ROWS) && is_read(&statement);
    let policies = PolicyFetch::at_open(state.policy_watch.as_ref().filter(|_| is_interleaved), execution.connection)?;
    let passed = Passed::default();
    Ok(Cursor { statement, usage: None, locked, policies, passed, memory: None, rows, ready, query, state })
}

/// The number of a statement's rows so far, those rows, and the query that makes the others.
type Started = (u64, Kept, Option<Box<Query>>);

/// Runs a query that locks rows. Its locks are checked against the snapshot that it reads at, so all are taken before that moves.
async fn lock_all(
    execution: &mut Execution<'_>,
    statement: &Admitted,
    values: Vec<Value>,
    wanted: u64,
) -> Result<Started> {
    let (rows, ready) = run_query(execution, statement, values, wanted).await?;
    execution.apply_effects().await?;
    Ok((rows, ready, None))
}

/// Begins the query of a cursor or loop that locks rows.
async fn start_cursor(
    execution: &mut Execution<'_>,
    (plan, statement): (&CachedPlan, &Admitted),
    values: Vec<Value>,
    (cursor, wanted): (&Rc<CursorRow>, u64),
) -> Result<Started> {
    let locks = CursorLocks::of(statement, cursor, execution.connection);
    let for_fetch = match locks {
        CursorLocks::AtOpen => {
            let interrupted = execution.connection.cursor_rows.resume_recording(Some(cursor), execution.state.depth);
            let started = lock_all(execution, statement, values, wanted).await;
            execution.connection.cursor_rows.end_recording(interrupted);
            return started;
        }
        CursorLocks::SkippingOnFetch => statement.clone(),
        CursorLocks::Twice | CursorLocks::OnFetch => {
            boxed(statement.for_fetch(execution.connection, plan, &values)).await?
        }
    };
    if locks == CursorLocks::Twice {
        execution.state.runs_twice = true;
        run_query(execution, statement, values.clone(), ALL_ROWS).await?;
        return start(execution, &for_fetch, values).await;
    }
    // A schema change can make the first lock stale, and only here can the statement still run again. But a row that is read now
    // and fetched later could not be skipped any more.
    if wanted == CURSOR_ROWS && (cursor.has_limit || cursor.has_inner_locks) {
        let catalog = execution.connection.catalog();
        for table in statement.locked_tables.iter().filter_map(|table| catalog.table(*table)) {
            hold_table(execution, table).await?;
        }
        return start(execution, &for_fetch, values).await;
    }
    if cursor.has_inner_locks {
        hold_locked_tables(execution, &statement.locked_tables).await?;
    }
    let (rows, ready, mut query) = start(execution, &for_fetch, values).await?;
    if let Some(running) = &mut query {
        running.executor.want(1);
        match next_recorded(execution, running, Some(cursor)).await? {
            None => query = None,
            first => running.put_back(first),
        }
    }
    if query.is_none() {
        hold_locked_tables(execution, &statement.locked_tables).await?;
        execution.apply_effects().await?;
    }
    Ok((rows, ready, query))
}

/// Whether it is a query that locks rows, for which it needs the UPDATE privilege.
pub fn locks_rows(statement: &Statement) -> bool {
    matches!(statement.body, Body::Query(_)) && statement.needs.iter().any(Need::is_update)
}

/// The state of a statement inside the running one.
async fn enter(execution: &mut Execution<'_>) -> Result<StatementState> {
    execution.connection.cancel.check()?;
    send_notices(execution.connection).await?;
    let state = deeper(execution)?;
    visibility::next_statement(execution);
    before_nested_reads(execution).await?;
    execution.connection.open_transaction();
    if execution.connection.granted.is_new() && execution.state.visibility.is_volatile() {
        boxed(execution.connection.watch_reads()).await?;
    }
    Ok(state)
}

/// The state of work that is one level deeper than the running statement; 54001 if that is too deep.
pub fn deeper(execution: &Execution<'_>) -> Result<StatementState> {
    let outer = &*execution.state;
    if outer.depth >= DEPTH_MAX {
        return Err(
            too_deep().with_hint(format!("Functions and triggers may call each other {DEPTH_MAX} levels deep."))
        );
    }
    Ok(StatementState {
        depth: outer.depth + 1,
        runtime: outer.runtime.clone(),
        visibility: outer.visibility.nested(),
        tables_in_use: outer.tables_in_use.clone(),
        policy_call: outer.policy_call.clone(),
        outer_micros: outer.outer_micros.or(outer.context.as_ref().map(|context| context.statement_micros)),
        ..StatementState::default()
    })
}

/// The memory of a call of a routine at this depth. A recursion ends before it leaves other statements none: with 54001 if it
/// has taken much itself, and otherwise with 53200.
pub fn memory_of_call(connection: &Connection, depth: u32) -> Result<Option<Held>> {
    if depth <= UNCHARGED_DEPTH_MAX {
        return Ok(None);
    }
    let budget = connection.core.shard.scratch().budget();
    if budget.used() + CALL_BYTES > budget.limit() / 8 * 7 {
        let error = match (depth - UNCHARGED_DEPTH_MAX) as usize * CALL_BYTES > budget.limit() / 2 {
            true => too_deep(),
            false => Error::new(SqlState::OUT_OF_MEMORY, "out of memory for nested calls"),
        };
        return Err(error.with_hint("Check the recursion, or give the node more memory (--memory)."));
    }
    Ok(Some(budget.hold(CALL_BYTES)))
}

fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
}

/// Waits while the session has more notices than it may buffer.
pub async fn send_notices(connection: &Connection) -> Result<()> {
    if !connection.notices.are_due() {
        return Ok(());
    }
    let sending = async {
        connection.notices.sent().await;
        Ok(())
    };
    boxed(connection.cancel.race(sending)).await
}

async fn start(execution: &mut Execution<'_>, statement: &Admitted, values: Vec<Value>) -> Result<Started> {
    if let Poll::Ready(Some(batch)) = try_read(execution, statement, &values) {
        return Ok((batch.rows as u64, if batch.rows > 0 { Kept::of(batch) } else { Kept::default() }, None));
    }
    let context = statement_context(execution, statement, values).await?;
    let (rows, ready) = if is_read(statement) {
        match start_read(execution, statement, context).await? {
            ReadRows::Streamed(query) => return Ok((0, Kept::default(), Some(query))),
            ReadRows::Complete(batch) => batch.map(|batch| (batch.rows as u64, Kept::of(batch))).unwrap_or_default(),
        }
    } else {
        execution.connection.check_writable(statement.body.command())?;
        runtime(execution)?.change(execution, statement, &context).await?
    };
    execution.apply_effects().await?;
    Ok((rows, ready, None))
}

/// Whether a query calls a function that may change something. It must then run to its end, and is retried as a change is.
pub fn may_write(statement: &Statement) -> bool {
    statement.needs.iter().any(|need| matches!(need, Need::Routine { may_write: true, .. }))
}

/// Runs a query as the running statement until it ends or has `wanted` rows, and gives the number of its rows with the rows.
pub async fn run_query(
    execution: &mut Execution<'_>,
    statement: &Admitted,
    values: Vec<Value>,
    wanted: u64,
) -> Result<(u64, Kept)> {
    if let Some(program) = locking_program(execution, statement, &values)
        && wanted > 0
        && !execution.connection.cursor_rows.is_recording(execution.state.depth)
    {
        let context = statement_context(execution, statement, values).await?;
        let row = boxed(run_program(execution, program, &context)).await?;
        let row = row.ok_or_else(|| Error::internal("a program that locks a row has given up"))?;
        if row.rows == 0 {
            boxed(hold_locked_tables(execution, &statement.locked_tables)).await?;
        }
        return Ok((row.rows as u64, Kept::of(row)));
    }
    // A subquery without rows may make the query fail, so it cannot wait for the end.
    let holds_first = !statement.locked_tables.is_empty() && has_inner_locks(statement);
    if holds_first {
        boxed(hold_locked_tables(execution, &statement.locked_tables)).await?;
    }
    let (mut rows, mut batches, query) = start(execution, statement, values).await?;
    if let Some(mut query) = query {
        batches = Kept::spilling(execution.connection);
        let is_recorded = execution.connection.cursor_rows.is_recording(execution.state.depth);
        if is_recorded {
            execution.connection.cursor_rows.restart_recording();
        }
        while rows < wanted {
            query.executor.want(wanted - rows);
            let Some(batch) = execution.next_batch(&mut query).await? else { break };
            if is_recorded {
                execution.connection.cursor_rows.note_rows(batch.rows).await?;
            }
            rows += batch.rows as u64;
            batches.push(batch).await?;
        }
    }
    if rows == 0 && !holds_first && !statement.locked_tables.is_empty() {
        boxed(hold_locked_tables(execution, &statement.locked_tables)).await?;
    }
    Ok((rows, batches))
}

/// Runs CALL or DO as the running statement. The only value of its plan is a record of its outputs, which become its row.
pub async fn run_call(execution: &mut Execution<'_>, statement: &Admitted, values: Vec<Value>) -> Result<Kept> {
    let row = run_query(execution, statement, values, ALL_ROWS).await?.1.pop().await?.map(|batch| row_of(&batch, 0));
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
