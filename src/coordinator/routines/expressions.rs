//! Evaluates the expressions of a PL/pgSQL body.
//!
//! Most only compute with variables. Once such an expression is planned it is evaluated on the spot, in a context that the whole call
//! shares. That takes no lookup of its plan, and for numbers no allocation.

use super::{
    arrays::Append,
    frame::{Frame, only_expression},
    rows::RowReader,
    values::Typed,
};
use crate::{
    base::{sqlstate::SqlState, steps, types::DataType, value::Value},
    coordinator::execution::{held_rows::before_effect, nested::ALL_ROWS, pinned, plan::CachedPlan, visibility},
    error::{Error, Result},
    sql::{
        expr::{self, Expr, SessionFacts},
        plan::Statement,
        program::Simple,
        syntax::program::Sql,
    },
};
use std::{
    cell::RefCell,
    rc::Rc,
    sync::{Arc, Weak},
};

/// What has been found out about the plan of an expression that reads no table.
pub struct Analysis {
    /// The plan can be evicted.
    statement: Weak<Statement>,
    /// Those under which the plan was last found valid. They change with the catalog, the role and the settings.
    facts: RefCell<Weak<SessionFacts>>,
    /// Of its variables.
    types: Vec<DataType>,
    simple: Option<Simple>,
    pub append: Option<Append>,
}

/// A valid plan of an expression that reads no table.
pub struct Planned {
    pub statement: Arc<Statement>,
    pub analysis: Rc<Analysis>,
}

/// The plan of an expression that has been evaluated before, if that still holds.
#[inline]
fn known(frame: &Frame<'_>, sql: &Sql) -> Option<Planned> {
    let (analysis, facts) = (frame.code.analysis_of(sql)?, frame.execution.connection.current_facts()?);
    let is_valid = std::ptr::eq(analysis.facts.borrow().as_ptr(), Arc::as_ptr(facts))
        && pinned::outdated(frame.execution.connection).is_none()
        && sql.slots.iter().zip(&analysis.types).all(|(slot, data_type)| frame.type_of(*slot) == *data_type);
    Some(Planned { statement: analysis.statement.upgrade().filter(|_| is_valid)?, analysis })
}

/// The plan of any expression.
enum Form {
    Expression(Planned),
    /// It needs operators. With the values of its parameters.
    Query(Rc<CachedPlan>, Vec<Value>),
}

async fn plan(frame: &mut Frame<'_>, sql: &Sql) -> Result<Form> {
    visibility::next_statement(&mut frame.execution);
    // Planning yields, so the catalog may be newer afterwards. These facts are never current again then.
    let facts = Arc::downgrade(&frame.execution.connection.facts());
    let (plan, values) = frame.prepare(sql).await?;
    let statement = plan.statement(frame.execution.connection).await?;
    if statement.fields.len() != 1 {
        let message = format!("query returned {} columns", statement.fields.len());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message));
    }
    let Some(expression) = only_expression(&statement).filter(|_| values.len() == sql.slots.len()) else {
        return Ok(Form::Query(plan, values));
    };
    let is_same = |analysis: &Rc<Analysis>| std::ptr::eq(analysis.statement.as_ptr(), Arc::as_ptr(&statement));
    let analysis = frame.code.analysis_of(sql).filter(is_same).unwrap_or_else(|| {
        Rc::new(Analysis {
            statement: Arc::downgrade(&statement),
            facts: RefCell::default(),
            types: sql.slots.iter().map(|slot| frame.type_of(*slot)).collect(),
            simple: Simple::of(expression),
            append: Append::of(expression),
        })
    });
    analysis.facts.replace(facts);
    frame.code.keep_analysis(sql, analysis.clone());
    Ok(Form::Expression(Planned { statement, analysis }))
}

/// The plan of an expression, unless it needs operators.
pub async fn planned(frame: &mut Frame<'_>, sql: &Sql) -> Result<Option<Planned>> {
    match known(frame, sql) {
        None => Ok(match Box::pin(plan(frame, sql)).await? {
            Form::Expression(planned) => Some(planned),
            Form::Query(..) => None,
        }),
        known => Ok(known),
    }
}

/// The value of an expression.
pub async fn evaluate(frame: &mut Frame<'_>, sql: &Sql) -> Result<Typed> {
    let Planned { statement, analysis } = match known(frame, sql) {
        Some(known) => known,
        None => match Box::pin(plan(frame, sql)).await? {
            Form::Expression(planned) => planned,
            Form::Query(query, values) => return Box::pin(only_value(frame, &query, values)).await,
        },
    };
    let expression = only_expression(&statement).ok_or_else(|| Error::internal("an expression has become a query"))?;
    frame.join_texts(&sql.slots);
    let value = value_of(frame, &sql.slots, expression, analysis.simple.as_ref()).await?;
    Ok(Typed { value, data_type: statement.fields[0].data_type })
}

/// The value of a bound expression whose parameters are the variables in `slots`.
pub async fn value_of(
    frame: &mut Frame<'_>,
    slots: &[usize],
    expression: &Expr,
    simple: Option<&Simple>,
) -> Result<Value> {
    let simple = simple.filter(|simple| !simple.is_random || !frame.execution.state.is_tentative);
    if let Some(simple) = simple
        && let Some(value) =
            frame.with_parameters(slots, simple.reads_clock, |context| simple.value(expression, context))
    {
        return Ok(value);
    }
    Box::pin(compute(frame, slots, expression, simple.is_some())).await
}

/// The same by the general evaluator, which can wait and call routines.
async fn compute(frame: &mut Frame<'_>, slots: &[usize], expression: &Expr, is_simple: bool) -> Result<Value> {
    steps::count(1);
    let values = frame.parameters(slots).collect();
    let execution = &mut frame.execution;
    if !is_simple {
        before_effect(execution).await?;
    }
    visibility::next_statement(execution);
    let context = execution.context(values);
    let value =
        execution.evaluate_for(std::slice::from_ref(expression), || expr::constant(expression, &context)).await?;
    if context.has_effects() {
        before_effect(execution).await?;
    }
    execution.apply_effects().await?;
    Ok(value)
}

async fn only_value(frame: &mut Frame<'_>, plan: &CachedPlan, values: Vec<Value>) -> Result<Typed> {
    let mut reader = RowReader::open(&mut frame.execution, frame.code, plan, values, ALL_ROWS).await?;
    let data_type = reader.cursor.statement.fields.first().map_or(reader.row_type, |field| field.data_type);
    let Some(Typed { value: Value::Record(row), .. }) = reader.next(&mut frame.execution).await? else {
        return Ok(Typed::null(data_type));
    };
    match reader.next(&mut frame.execution).await? {
        None => Ok(Typed { value: row.first().cloned().unwrap_or(Value::Null), data_type }),
        Some(_) => Err(Error::new(SqlState::CARDINALITY_VIOLATION, "query returned more than one row")),
    }
}
