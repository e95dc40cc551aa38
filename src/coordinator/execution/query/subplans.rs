//! Subqueries in expressions. Those that name nothing of the query around them run once: before their statement, where an error
//! waits until a row needs the value, or when first needed (`sql/bind/lazy_subquery.rs`). The others run when the plan around them
//! asks for their values, once for each combination of the values that they name, or for each row if they are volatile.

use super::{batched::Asked, gather::Query, inner_plan::Parent, kept::row_store, with_rows::materialize};
use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        ids::RoleId,
        row,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    coordinator::{
        execution::{Execution, nested::with_stack, sample::catalog_with_sizes},
        state::{activity::cluster_activity::role_of, shared::Core},
    },
    error::{Error, Result},
    fragment::scratch::RowStore,
    rpc::Stop,
    sql::{
        execute::SubplanMeasurements,
        expr::Context,
        plan::{Subplan, SubplanKind, SubplanRuns},
        statement::Statement,
    },
    txn::ReadView,
};
use std::{collections::BTreeMap, future::Future, pin::Pin, rc::Rc, sync::Arc};

/// The part of an executor's memory that remembered values of one subquery may take.
const REMEMBERED_PART: usize = 8;

/// The context of a statement's run, with the values of its subqueries.
pub async fn statement_context(
    execution: &mut Execution<'_>,
    statement: &Statement,
    parameters: Vec<Value>,
) -> Result<Arc<Context>> {
    // Boxed: every statement would need room for it.
    let sized = if statement.reads_sizes { Some(boxed(catalog_with_sizes(execution)).await?) } else { None };
    let mut context = execution.context(parameters);
    if let Some(catalog) = sized {
        Arc::make_mut(&mut Arc::make_mut(&mut context).session).catalog = Arc::new(catalog);
    }
    if !statement.subplans.is_empty() {
        // Boxed: it holds a whole query, and most statements have no subquery.
        boxed(add_subplans(execution, statement, &mut context)).await?;
    }
    Ok(context)
}

/// Gives a context the values of the subplans that run before their statement, and the plans of those that run later.
async fn add_subplans(execution: &mut Execution<'_>, statement: &Statement, context: &mut Arc<Context>) -> Result<()> {
    let runs_later = |subplan: &Subplan| {
        matches!(subplan.runs, SubplanRuns::PerRow | SubplanRuns::WhenNeeded | SubplanRuns::WhenRead)
    };
    if statement.subplans.iter().any(runs_later) {
        // Fixes the snapshot now, also for a point read, which would need none by itself.
        execution.statement_view();
        Arc::make_mut(context).correlated = Some(statement.subplans.clone());
    }
    Arc::make_mut(context).subplans.resize(statement.subplans.len(), Value::Null);
    for (number, subplan) in statement.subplans.iter().enumerate().filter(|(_, it)| it.runs == SubplanRuns::Once) {
        let view = execution.statement_view();
        let value = run_early(execution, number, subplan, context, view).await?;
        Arc::make_mut(context).subplans[number] = value;
    }
    Ok(())
}

/// Serves the host call for the value of a subquery.
pub async fn run_when_needed(
    execution: &mut Execution<'_>,
    number: usize,
    mut context: Arc<Context>,
    is_early: bool,
) -> Result<Value> {
    let subplans = context.correlated.clone().ok_or_else(|| Error::internal("a subquery without a plan"))?;
    for (inner, subplan) in subplans.iter().enumerate().filter(|(_, it)| it.runs == SubplanRuns::Before(number)) {
        let view = execution.statement_view();
        let value = run_early(execution, inner, subplan, &mut context, view).await?;
        Arc::make_mut(&mut context).subplans[inner] = value;
    }
    let subplan = subplans.get(number).ok_or_else(|| Error::internal("a subquery without a plan"))?;
    let view = execution.statement_view();
    let value = with_stack(Box::pin(run_early(execution, number, subplan, &mut context, view))).await?;
    let result = match context.subplan_errors.iter().find(|(failed, _)| *failed == number) {
        Some((_, error)) if is_early => Err(error.clone()),
        Some((_, error)) => return Err(error.clone()),
        None => Ok(value.clone()),
    };
    context.keep_subquery_value(number, result);
    context.share_spilled_rows(number);
    Ok(value)
}

/// A number that changes when a routine writes, or when a data-modifying WITH query fails.
fn write_count(execution: &Execution<'_>) -> u32 {
    execution.connection.mark().next_statement().wrapping_sub(execution.state.with_statements)
}

/// Runs a subquery whose value may never be needed. The context keeps its error for the first row that needs the value.
pub async fn run_early(
    execution: &mut Execution<'_>,
    number: usize,
    subplan: &Subplan,
    context: &mut Arc<Context>,
    view: ReadView,
) -> Result<Value> {
    let before = write_count(execution);
    match run_once_at(execution, number, subplan, context, view).await {
        // A routine that has written before it failed must fail its statement, or half of its work would stay.
        Err(error) if depends_on_data(&error) && write_count(execution) == before => {
            Arc::make_mut(context).subplan_errors.push((number, error));
            Ok(Value::Null)
        }
        value => value,
    }
}

/// The value of an uncorrelated subquery that reads what a view shows. The context gets the spilled rows of a WITH query.
async fn run_once_at(
    execution: &mut Execution<'_>,
    number: usize,
    subplan: &Subplan,
    context: &mut Arc<Context>,
    view: ReadView,
) -> Result<Value> {
    let clock = execution.state.watch.as_ref().map(|watch| watch.clock.clone());
    let mut query = execution.query_at(&subplan.plan, context.clone(), view, clock)?;
    let (cancel, core) = (execution.connection.cancel.clone(), execution.connection.core.clone());
    let value = if subplan.kind == SubplanKind::Rows {
        let mut rows = row_store(execution.connection);
        execution.hosted(collect_rows(&mut query, &core, &mut rows)).await?;
        materialize(rows, number, context).await?
    } else {
        execution.hosted(value_of(&mut query, subplan.kind, &core, context)).await?
    };
    execution.state.policy_watch.iter().for_each(|watch| watch.note_subplan(number));
    if let Some(watch) = &mut execution.state.watch {
        let measured = cancel.race(async { Ok(query.measurements(&mut watch.subplans).await) }).await?;
        watch.subplans.insert(number, measured);
    }
    Ok(value)
}

/// Whether an error is one that a condition in the statement may guard against: a cardinality violation, a data exception, a domain's
/// constraint, a name that names nothing, or an exception of a routine. Others, such as a cancel or a conflict, end the statement at once.
fn depends_on_data(error: &Error) -> bool {
    matches!(error.state().as_str().get(..2), Some("20" | "21" | "22" | "23" | "2F" | "42" | "P0"))
        && !error.is_stale_catalog()
        && !error.is_stale_snapshot()
}

async fn collect_rows(query: &mut Query, core: &Rc<Core>, rows: &mut RowStore) -> Result<()> {
    while let Some(records) = query.next(core).await? {
        rows.push(records).await?;
    }
    Ok(())
}

/// What the rows of a subquery add up to.
async fn value_of(query: &mut Query, kind: SubplanKind, core: &Rc<Core>, context: &Context) -> Result<Value> {
    let mut values = Vec::new();
    let mut held = core.shard.scratch().budget().hold(0);
    if matches!(kind, SubplanKind::Exists | SubplanKind::Scalar) {
        query.executor.want(1);
    }
    while let Some(batch) = query.next(core).await? {
        match kind {
            SubplanKind::Exists if batch.rows > 0 => return query.note_seen(core).await.map(|()| Value::Bool(true)),
            SubplanKind::Exists => {}
            _ => {
                let Some(column) = batch.columns.first() else {
                    return Err(Error::internal("a subquery without a column"));
                };
                held.grow(column.bytes())?;
                values.extend(column.values());
            }
        }
        if kind == SubplanKind::Scalar && values.len() > 1 {
            let message = "more than one row returned by a subquery used as an expression";
            return Err(Error::new(SqlState::CARDINALITY_VIOLATION, message));
        }
        if held.bytes() > context.memory_bytes_max {
            return Err(Error::new(SqlState::OUT_OF_MEMORY, "the result of a subquery does not fit in memory")
                .with_hint("Use a join instead of a subquery."));
        }
    }
    Ok(match kind {
        SubplanKind::Exists => Value::Bool(false),
        SubplanKind::Scalar => values.pop().unwrap_or(Value::Null),
        SubplanKind::Array | SubplanKind::Rows => Value::array(values),
        SubplanKind::Cancel | SubplanKind::Terminate => match values.pop() {
            Some(Value::Int4(id)) => Value::Bool(stop(id, kind == SubplanKind::Terminate, core, context).await?),
            _ => Value::Null,
        },
    })
}

/// Stops a session; false, with a warning, if there is none with this process id.
async fn stop(process_id: i32, ends: bool, core: &Rc<Core>, context: &Context) -> Result<bool> {
    let target = role_of(core, process_id).await?;
    check_may_stop(target.unwrap_or(RoleId::ADMINISTRATOR), context)?;
    let found = core.stop(process_id, Stop { secret: None, ends }).await?;
    if !found {
        let message = format!("PID {process_id} is not a PostgreSQL backend process");
        context.warn(Error::new(SqlState::WARNING, message));
    }
    Ok(found)
}

/// Fails with 42501 unless the session may stop one that has logged in as `target`.
fn check_may_stop(target: RoleId, context: &Context) -> Result<()> {
    let (roles, own) = (context.session.catalog.roles(), context.session.current_role());
    let is_entitled = [target, RoleId::SIGNAL_BACKEND].iter().any(|role| roles.has_privileges_of(own, *role));
    if roles.is_superuser(own) || is_entitled && !roles.is_superuser(target) {
        return Ok(());
    }
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to stop that session")
        .with_hint("It takes the privileges of its role or of pg_signal_backend; only a superuser stops a superuser."))
}

/// A subquery that is run for each row of the query around it.
pub struct Correlated {
    number: usize,
    slots: Vec<usize>,
    /// Those of the slots.
    types: Vec<DataType>,
    data_type: DataType,
    /// Values by encoded keys; rows with the same keys have the same value, unless the subquery is volatile.
    known: BTreeMap<Vec<u8>, Value>,
    known_bytes: usize,
    /// What its runs and those of its own subqueries did.
    pub measured: SubplanMeasurements,
}

impl Correlated {
    /// A subquery of the statement whose context this is, read as the query around it reads.
    pub fn new(number: usize, slots: Vec<usize>, types: Vec<DataType>, context: &Context) -> Result<Correlated> {
        let data_type = match plan_of(context, number)? {
            Subplan { kind: SubplanKind::Exists | SubplanKind::Cancel | SubplanKind::Terminate, .. } => {
                crate::sql::plan::expressions::BOOL
            }
            Subplan { kind, plan, .. } => {
                let types = crate::sql::execute::output_types(plan);
                let first = types.first().copied().ok_or_else(|| Error::internal("a subquery without a column"))?;
                DataType { array: *kind == SubplanKind::Array || first.array, ..first }
            }
        };
        let (known, measured) = (BTreeMap::new(), SubplanMeasurements::new());
        Ok(Correlated { number, slots, types, data_type, known, known_bytes: 0, measured })
    }

    /// The values for rows of keys, as a batch of one column. It is boxed because a subquery may have subqueries.
    pub fn values<'a>(
        &'a mut self,
        keys: Batch,
        parent: &'a Parent,
        core: &'a Rc<Core>,
    ) -> Pin<Box<dyn Future<Output = Result<Batch>> + 'a>> {
        Box::pin(async move {
            let (number, subplan) = (self.number, plan_of(&parent.context, self.number)?);
            let (slots, types, known, measured) = (&self.slots[..], &self.types[..], &self.known, &mut self.measured);
            let mut ready =
                Asked { number, subplan, slots, types, known, measured }.values(&keys, parent, core).await?;
            let mut column = Column::new(self.data_type);
            for row in 0..keys.rows {
                let key: Vec<Value> = keys.columns.iter().map(|column| column.value(row)).collect();
                let encoded = row::encode(0, &key, &self.types);
                if let Some(value) = self.known.get(&encoded) {
                    column.push(value.clone());
                    continue;
                }
                let value = match ready.remove(&encoded) {
                    Some(value) => value,
                    None => self.run(key, parent, core).await?,
                };
                column.push(value.clone());
                if !subplan.is_volatile {
                    self.remember(encoded, value, parent.context.memory_bytes_max);
                }
            }
            Ok(Batch { rows: keys.rows, columns: vec![column] })
        })
    }

    async fn run(&mut self, key: Vec<Value>, parent: &Parent, core: &Rc<Core>) -> Result<Value> {
        let Subplan { plan, kind, .. } = plan_of(&parent.context, self.number)?;
        let mut query = parent.child(plan, self.slots.iter().copied().zip(key), core)?;
        let value = value_of(&mut query, *kind, core, &parent.context).await?;
        if parent.clock.is_some() {
            let measured = boxed(query.measurements(&mut self.measured)).await;
            self.measured.entry(self.number).or_default().add(measured);
        }
        Ok(value)
    }

    fn remember(&mut self, key: Vec<u8>, value: Value, memory_bytes_max: usize) {
        let mut one = Column::new(self.data_type);
        one.push(value.clone());
        self.known_bytes += key.len() + one.bytes() + size_of::<(Vec<u8>, Value)>();
        if self.known_bytes > memory_bytes_max / REMEMBERED_PART {
            (self.known, self.known_bytes) = (BTreeMap::new(), 0);
        }
        self.known.insert(key, value);
    }
}

fn plan_of(context: &Context, number: usize) -> Result<&Subplan> {
    context
        .correlated
        .as_ref()
        .and_then(|plans| plans.get(number))
        .ok_or_else(|| Error::internal("a subquery without a plan"))
}
