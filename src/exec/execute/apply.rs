//! A projection with subqueries that are run for each row.
//!
//! Its expressions are taken apart into stages, each of which adds a column to the batch. A subquery in a branch of CASE,
//! COALESCE, AND or OR runs only for the rows that reach the branch: the conditions before it are stages too, so they are
//! evaluated once. For a subquery the operator asks the driver: what it puts into the input's `asked` are the rows of keys,
//! and what is fed is a batch of one column with as many rows.

use super::{
    Step,
    operator::{Environment, Operator},
};
use crate::{
    base::{
        batch::{Batch, Column, selected},
        fiber,
        types::DataType,
    },
    error::{Error, Result},
    sql::{
        expr::{Context, Expr, evaluate, functions::subquery::needed_by, predicate, project},
        plan::expressions::{RoutineCalls, any, column},
    },
};

pub struct Apply {
    input: Box<Operator>,
    stages: Vec<Stage>,
    /// Over the input's columns and, behind them, those of the stages.
    expressions: Vec<Expr>,
    /// A batch of the input with the columns of as many stages as are done.
    waiting: Option<(Batch, usize)>,
}

enum Stage {
    Compute(Expr),
    /// NULL for rows where `guard` is not true.
    Subquery {
        source: usize,
        keys: Vec<Expr>,
        guard: Option<Expr>,
        data_type: DataType,
    },
}

/// Takes expressions apart. A guard is a boolean column: the rows for which an expression is evaluated, `None` for all.
struct Stages<F> {
    width: usize,
    stages: Vec<Stage>,
    source: F,
}

impl<F: FnMut(usize, &[usize], Vec<DataType>) -> usize> Stages<F> {
    /// Replaces the subqueries in an expression, and the conditions that lead to them, by columns.
    fn split(&mut self, expr: &mut Expr, guard: Option<&Expr>) {
        fiber::recurse(|| match expr {
            Expr::Correlated { number, slots, keys, data_type } => {
                let source = (self.source)(*number, slots, keys.iter().map(Expr::data_type).collect());
                let (keys, data_type) = (std::mem::take(keys), *data_type);
                *expr = self.push(Stage::Subquery { source, keys, guard: guard.cloned(), data_type }, data_type);
            }
            // Its effects come before those of the subqueries behind it.
            Expr::Call { .. } if needed_by(expr).is_some() => self.compute(expr, guard),
            Expr::Call { .. } if may_change_settings(expr) && !any(expr, &|it| matches!(it, Expr::Local { .. })) => {
                expr.children_mut().into_iter().for_each(|part| self.split(part, guard));
                self.compute(expr, guard);
            }
            Expr::And(parts) => self.until(parts, guard, |part| is_not(part, false)),
            Expr::Or(parts) => self.until(parts, guard, |part| is_not(part, true)),
            Expr::Coalesce { operands, .. } => {
                self.until(operands, guard, |part| Expr::IsNull { operand: Box::new(part), negated: false });
            }
            Expr::Case { branches, otherwise, .. } => self.case(branches, otherwise.as_deref_mut(), guard),
            Expr::Let { values, body } if has_subquery(body) => {
                values.iter_mut().for_each(|value| self.store(value, guard));
                body.replace_locals(values);
                *expr = std::mem::replace(&mut **body, Expr::Row(Vec::new()));
                self.split(expr, guard);
            }
            _ => expr.children_mut().into_iter().for_each(|part| self.split(part, guard)),
        });
    }

    /// Parts of which each is evaluated where `goes_on` holds for all before it.
    fn until(&mut self, parts: &mut [Expr], guard: Option<&Expr>, goes_on: impl Fn(Expr) -> Expr) {
        let Some(last) = parts.iter().rposition(has_subquery) else { return };
        let mut guard = guard.cloned();
        for part in &mut parts[..last] {
            self.store(part, guard.as_ref());
            guard = Some(self.narrowed(guard, goes_on(part.clone())));
        }
        self.split(&mut parts[last], guard.as_ref());
    }

    fn case(&mut self, branches: &mut [(Expr, Expr)], otherwise: Option<&mut Expr>, guard: Option<&Expr>) {
        let otherwise = otherwise.filter(|otherwise| has_subquery(otherwise));
        let last = branches.iter().rposition(|(condition, result)| has_subquery(condition) || has_subquery(result));
        let count = if otherwise.is_some() { branches.len() } else { last.map_or(0, |last| last + 1) };
        let mut guard = guard.cloned();
        for (condition, result) in &mut branches[..count] {
            // The stored condition is NULL outside its guard, so it is the guard of its result.
            self.store(condition, guard.as_ref());
            self.split(result, Some(&*condition));
            guard = Some(self.narrowed(guard, is_not(condition.clone(), true)));
        }
        if let Some(otherwise) = otherwise {
            self.split(otherwise, guard.as_ref());
        }
    }

    /// Replaces an expression by a column that has its value, and NULL outside the guard.
    fn store(&mut self, expr: &mut Expr, guard: Option<&Expr>) {
        self.split(expr, guard);
        self.compute(expr, guard);
    }

    /// The same for an expression without subqueries that are run for each row.
    fn compute(&mut self, expr: &mut Expr, guard: Option<&Expr>) {
        let data_type = expr.data_type();
        let mut value = std::mem::replace(expr, Expr::Row(Vec::new()));
        if let Some(guard) = guard {
            value = Expr::Case { branches: vec![(guard.clone(), value)], otherwise: None, data_type };
        }
        *expr = self.push(Stage::Compute(value), data_type);
    }

    fn narrowed(&mut self, guard: Option<Expr>, condition: Expr) -> Expr {
        let both = Expr::And(guard.into_iter().chain([condition]).collect());
        let data_type = both.data_type();
        self.push(Stage::Compute(both), data_type)
    }

    fn push(&mut self, stage: Stage, data_type: DataType) -> Expr {
        self.stages.push(stage);
        column(self.width + self.stages.len() - 1, data_type)
    }
}

fn has_subquery(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::Correlated { .. }))
}

fn may_change_settings(expr: &Expr) -> bool {
    RoutineCalls::of([expr]) == RoutineCalls::Volatile
}

fn is_not(operand: Expr, is: bool) -> Expr {
    Expr::IsBool { operand: Box::new(operand), is, negated: true }
}

/// The rows for which a guard is true; `None` for all of them.
fn guarded_rows(guard: Option<&Expr>, batch: &Batch, context: &Context) -> Result<Option<Vec<u32>>> {
    let Some(guard) = guard else { return Ok(None) };
    Ok(Some(selected(&predicate(guard, batch, context)?)).filter(|rows| rows.len() < batch.rows))
}

/// A column of `length` rows that has `values` at `rows` and NULL elsewhere.
fn scattered(mut values: Column, rows: &[u32], length: usize) -> Column {
    let mut places = vec![values.len() as u32; length];
    values.push_null();
    rows.iter().zip(0..).for_each(|(&row, place)| places[row as usize] = place);
    values.take(&places)
}

impl Apply {
    /// `width` is that of the input; `source` gives a subquery the number of its source.
    pub fn new(
        input: Box<Operator>,
        width: usize,
        expressions: &[Expr],
        source: impl FnMut(usize, &[usize], Vec<DataType>) -> usize,
    ) -> Apply {
        let mut stages = Stages { width, stages: Vec::new(), source };
        let mut expressions = expressions.to_vec();
        // Around a change of settings, all are computed in the order in which they are written.
        match expressions.iter().any(may_change_settings) {
            true => expressions.iter_mut().for_each(|expression| stages.store(expression, None)),
            false => expressions.iter_mut().for_each(|expression| stages.split(expression, None)),
        }
        Apply { input, stages: stages.stages, expressions, waiting: None }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let (mut batch, mut done) = match self.waiting.take() {
            Some(waiting) => waiting,
            None => match self.input.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => (batch, 0),
                other => return Ok(other),
            },
        };
        while let Some(stage) = self.stages.get(done) {
            let column = match stage {
                Stage::Compute(expr) => evaluate(expr, &batch, &environment.context)?,
                Stage::Subquery { source, keys, guard, data_type } => {
                    let rows = guarded_rows(guard.as_ref(), &batch, &environment.context)?;
                    let count = rows.as_ref().map_or(batch.rows, Vec::len);
                    let values = if count == 0 {
                        Column::new(*data_type)
                    } else if let Some(values) = environment.inputs[*source].queue.pop_front() {
                        let values = values.columns.into_iter().next().filter(|column| column.len() == count);
                        values.ok_or_else(|| Error::internal("a subquery gave no value for a row"))?
                    } else {
                        let taken = rows.map(|rows| batch.take(&rows));
                        let columns = project(keys, taken.as_ref().unwrap_or(&batch), &environment.context)?.columns;
                        environment.inputs[*source].asked = Some(Batch { rows: count, columns });
                        self.waiting = Some((batch, done));
                        return Ok(Step::Need(*source));
                    };
                    match rows {
                        Some(rows) => scattered(values, &rows, batch.rows),
                        None => values,
                    }
                }
            };
            batch.columns.push(column);
            done += 1;
        }
        Ok(Step::Batch(project(&self.expressions, &batch, &environment.context)?))
    }
}
