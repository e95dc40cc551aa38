//! Evaluates the expressions of a PL/pgSQL body.
//!
//! Most only compute with variables. Once such an expression is planned it is evaluated on the spot, in a context that the whole call
//! shares. That takes no future and no lookup of its plan, and for numbers no allocation.

use super::{
    arrays::Append,
    frame::{Frame, only_expression},
    rows::RowReader,
    values::Typed,
};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, steps, types::DataType, value::Value},
    coordinator::execution::{
        nested::{ALL_ROWS, held_rows::before_effect, visibility},
        plan::{CachedPlan, pinned},
    },
    error::{Error, Result},
    sql::{
        execute::memory::Held,
        expr::{self, Expr, SessionFacts},
        program::Simple,
        statement::Statement,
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
    data_type: DataType,
    simple: Option<Simple>,
    pub append: Option<Append>,
    /// That of its copies of the expression.
    _memory: Option<Held>,
}

impl Analysis {
    fn new(frame: &Frame<'_>, sql: &Sql, statement: &Arc<Statement>, expression: &Expr) -> Analysis {
        let (simple, append) = (Simple::of(expression, &sql.slots), Append::of(expression, &sql.slots));
        let operands = append.iter().flat_map(|append| &append.operands).map(|(_, simple)| simple);
        let bytes: usize = operands.chain([&simple]).flatten().map(Simple::bytes).sum();
        let memory = &frame.execution.connection.core.session_memory;
        // An oversized copy would stay in the statement memory.
        let held = (!memory.is_oversized(bytes)).then(|| memory.reserve(bytes).ok()).flatten();
        Analysis {
            statement: Arc::downgrade(statement),
            facts: RefCell::default(),
            types: sql.slots.iter().map(|slot| frame.type_of(*slot)).collect(),
            data_type: statement.fields[0].data_type,
            simple: simple.filter(|_| held.is_some()),
            append: append.filter(|_| held.is_some()),
            _memory: held,
        }
    }

    #[inline]
    fn has_types_of(&self, frame: &Frame<'_>, sql: &Sql) -> bool {
        sql.slots.iter().zip(&self.types).all(|(slot, data_type)| frame.type_of(*slot) == *data_type)
    }

    /// The same as [`at_once`] for another expression, while this one has just been [`known`].
    #[inline]
    pub fn value_of_other(&self, frame: &mut Frame<'_>, sql: &Sql) -> Option<Typed> {
        let other = frame.code.analysis_of(sql)?;
        let is_valid = other.facts.borrow().ptr_eq(&self.facts.borrow()) && other.has_types_of(frame, sql);
        if is_valid { other.value(frame, sql) } else { None }
    }

    /// The value of its expression, if that takes no wait. It must just have been [`known`].
    #[inline]
    pub fn value(&self, frame: &mut Frame<'_>, sql: &Sql) -> Option<Typed> {
        let simple = self.simple.as_ref()?;
        let value = frame.integer_value(simple).or_else(|| {
            frame.complete_values(&sql.slots);
            frame.simple_value(&sql.slots, simple)
        });
        Some(Typed { value: value?, data_type: self.data_type })
    }
}

/// A valid plan of an expression that reads no table.
pub struct Planned {
    pub statement: Arc<Statement>,
    pub analysis: Rc<Analysis>,
}

/// The analysis of an expression that has been evaluated before, if that still holds.
#[inline]
pub fn known(frame: &mut Frame<'_>, sql: &Sql) -> Option<Rc<Analysis>> {
    let analysis = frame.code.analysis_of(sql)?;
    let is_valid = std::ptr::eq(Arc::as_ptr(frame.refresh()), analysis.facts.borrow().as_ptr())
        && pinned::outdated(frame.execution.connection).is_none()
        && analysis.has_types_of(frame, sql);
    is_valid.then_some(analysis)
}

/// The same with its plan, unless that was evicted.
fn known_plan(frame: &mut Frame<'_>, sql: &Sql) -> Option<Planned> {
    let analysis = known(frame, sql)?;
    Some(Planned { statement: analysis.statement.upgrade()?, analysis })
}

/// The value of an expression that has been evaluated before, if that takes no wait.
#[inline]
fn at_once(frame: &mut Frame<'_>, sql: &Sql) -> Option<Typed> {
    known(frame, sql)?.value(frame, sql)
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
    frame.code.setting_reads.borrow_mut().add(expression);
    let is_same = |analysis: &Rc<Analysis>| std::ptr::eq(analysis.statement.as_ptr(), Arc::as_ptr(&statement));
    let analysis = frame.code.analysis_of(sql).filter(is_same);
    let analysis = analysis.unwrap_or_else(|| Rc::new(Analysis::new(frame, sql, &statement, expression)));
    analysis.facts.replace(facts);
    frame.code.keep_analysis(sql, analysis.clone());
    Ok(Form::Expression(Planned { statement, analysis }))
}

/// The plan of an expression, unless it needs operators.
pub async fn planned(frame: &mut Frame<'_>, sql: &Sql) -> Result<Option<Planned>> {
    match known_plan(frame, sql) {
        None => Ok(match boxed(plan(frame, sql)).await? {
            Form::Expression(planned) => Some(planned),
            Form::Query(..) => None,
        }),
        known => Ok(known),
    }
}

/// The value of an expression.
pub async fn evaluate(frame: &mut Frame<'_>, sql: &Sql) -> Result<Typed> {
    match at_once(frame, sql) {
        Some(typed) => Ok(typed),
        None => boxed(evaluate_by_plan(frame, sql)).await,
    }
}

async fn evaluate_by_plan(frame: &mut Frame<'_>, sql: &Sql) -> Result<Typed> {
    frame.effort.add_unknown();
    let (Planned { statement, analysis }, is_new) = match known_plan(frame, sql) {
        Some(known) => (known, false),
        None => match boxed(plan(frame, sql)).await? {
            Form::Expression(planned) => (planned, true),
            Form::Query(query, values) => return boxed(only_value(frame, &query, values)).await,
        },
    };
    let expression = only_expression(&statement).ok_or_else(|| Error::internal("an expression has become a query"))?;
    frame.complete_values(&sql.slots);
    let simple = analysis.simple.as_ref();
    let value = match is_new {
        true => value_of(frame, &sql.slots, expression, simple).await?,
        false => compute(frame, &sql.slots, expression, simple).await?,
    };
    Ok(Typed { value, data_type: analysis.data_type })
}

/// The value of a bound expression whose parameters are the variables in `slots`.
pub async fn value_of(
    frame: &mut Frame<'_>,
    slots: &[usize],
    expression: &Expr,
    simple: Option<&Simple>,
) -> Result<Value> {
    if let Some(simple) = simple {
        frame.refresh();
        if let Some(value) = frame.simple_value(slots, simple) {
            return Ok(value);
        }
    }
    boxed(compute(frame, slots, expression, simple)).await
}

/// The same by the general evaluator, which can wait and call routines.
async fn compute(frame: &mut Frame<'_>, slots: &[usize], expression: &Expr, simple: Option<&Simple>) -> Result<Value> {
    steps::count(1);
    frame.effort.add_unknown();
    let values = frame.parameters(slots).collect();
    let execution = &mut frame.execution;
    if simple.is_none_or(|simple| simple.is_random && execution.state.is_tentative) {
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
