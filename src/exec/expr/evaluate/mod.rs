//! Evaluating expressions over column batches.
//!
//! [`evaluate`] gives a column, [`select()`] the rows for which a condition is true, [`constant`] a single value and
//! [`fold()`] simplifies an expression ahead of time. Common types have loops over typed vectors ([`kernel`]); everything else
//! goes row by row through [`super::functions::call`].
//!
//! Invariants: an operand that SQL does not evaluate for a row (later parts of AND and OR, branches of CASE, operands of
//! COALESCE) raises no error for that row: it is computed only over the rows that still need it, unless it cannot fail.
//! Data under a NULL means nothing and raises nothing. Nesting beyond [`EXPRESSION_DEPTH_MAX`] is refused with 54001. What is made
//! over several rows at once is bounded ([`meter`]): where it would be more, it is made of fewer rows at a time.
//!
//! Start at [`Evaluator::operand`].

mod arithmetic;
mod call;
mod cast;
mod compare;
mod datetime;
mod decimal;
pub mod elements;
mod fold;
mod in_list;
pub(crate) mod kernel;
pub mod like;
mod logic;
mod meter;
mod operand;
mod rows;
mod select;
#[cfg(test)]
mod tests;
mod text;

pub(crate) use arithmetic::{
    check_float, float_overflow, float_underflow, integer_of, is_whole_operator, out_of_range, whole_values,
    whole_words,
};
pub use fold::own_volatility;
pub use fold::{constant, fold, volatility};
pub use meter::is_too_much;
pub(crate) use operand::Operand;

use super::{Context, Expr};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        limits::{COMPUTED_ROW_BYTES_MAX, EXPRESSION_DEPTH_MAX},
        sqlstate::SqlState,
        value::{Array, Value},
    },
    error::{Error, Result},
};
use meter::{Meter, outside_bytes};
use std::{borrow::Cow, sync::Arc};

/// Work of visiting one node, and of computing one value outside a typed loop, in the units of [`fiber::charge`].
const NODE_UNITS: usize = 100;
const VALUE_UNITS: usize = 30;
/// Work of computing one value in a typed loop.
const KERNEL_UNITS: usize = 5;

/// The value of an expression for each row of a batch.
pub fn evaluate(expr: &Expr, batch: &Batch, context: &Context) -> Result<Column> {
    Ok(evaluate_borrowed(expr, batch, context)?.into_owned())
}

/// The same, without a copy if the expression only names a column of the batch.
pub fn evaluate_borrowed<'a>(expr: &Expr, batch: &'a Batch, context: &'a Context) -> Result<Cow<'a, Column>> {
    match at_once(expr, batch, context, &Meter::new(batch.rows)) {
        Err(error) if batch.rows > 1 && is_too_much(&error) => {
            let column =
                in_halves(batch, &|half| evaluate(expr, half, context), |column: &mut Column, more: Column| {
                    column.append(&more);
                    if column.bytes() > COMPUTED_ROW_BYTES_MAX { Err(meter::too_much()) } else { Ok(()) }
                });
            column.map(Cow::Owned)
        }
        done => done,
    }
}

/// The same with what was made before. When all of it is too much ([`is_too_much`]), it may be less for fewer rows.
fn at_once<'a>(expr: &Expr, batch: &'a Batch, context: &'a Context, meter: &Meter) -> Result<Cow<'a, Column>> {
    let before = meter.made();
    Ok(match Evaluator::new(batch, context, meter).operand(expr)? {
        Operand::Column(column) => column,
        Operand::Constant(value) => {
            meter.drop_since(before);
            meter.add(outside_bytes(&value).saturating_mul(batch.rows))?;
            Cow::Owned(Column::constant(expr.data_type(), &value, batch.rows))
        }
    })
}

/// Computes over each half of a batch, and puts the second result to the first.
fn in_halves<T>(
    batch: &Batch,
    compute: &dyn Fn(&Batch) -> Result<T>,
    join: impl Fn(&mut T, T) -> Result<()>,
) -> Result<T> {
    let half = batch.rows / 2;
    let mut whole = compute(&batch.slice(0, half))?;
    join(&mut whole, compute(&batch.slice(half, batch.rows))?)?;
    Ok(whole)
}

/// The values of some expressions: a batch with a column for each.
pub fn project(expressions: &[Expr], batch: &Batch, context: &Context) -> Result<Batch> {
    // Over no rows nothing is evaluated, not even constants: they may fail.
    if batch.rows == 0 {
        return Ok(Batch::new(expressions.iter().map(Expr::data_type)));
    }
    let columns = expressions.iter().map(|expression| evaluate(expression, batch, context));
    Ok(Batch { rows: batch.rows, columns: columns.collect::<Result<Vec<_>>>()? })
}

/// The same if it does not take too much memory for all rows together; else it may for fewer ([`is_too_much`]).
pub fn project_at_once<'e>(
    expressions: impl IntoIterator<Item = &'e Expr>,
    batch: &Batch,
    context: &Context,
) -> Result<Batch> {
    let meter = Meter::new(batch.rows);
    let column = |expr: &Expr| {
        let column = at_once(expr, batch, context, &meter)?;
        if let Cow::Borrowed(copied) = &column {
            meter.add(copied.held_bytes())?;
        }
        Ok(column.into_owned())
    };
    let columns = expressions.into_iter().map(column);
    Ok(Batch { rows: batch.rows, columns: columns.collect::<Result<Vec<_>>>()? })
}

/// For each row whether the condition is true (neither false nor NULL).
pub fn predicate(expr: &Expr, batch: &Batch, context: &Context) -> Result<Vec<bool>> {
    match predicate_at_once(expr, batch, context) {
        Err(error) if batch.rows > 1 && is_too_much(&error) => {
            in_halves(batch, &|half| predicate(expr, half, context), |mask: &mut Vec<bool>, more: Vec<bool>| {
                mask.extend(more);
                Ok(())
            })
        }
        done => done,
    }
}

/// The same if it does not take too much memory for all rows together; else it may for fewer ([`is_too_much`]).
pub fn predicate_at_once(expr: &Expr, batch: &Batch, context: &Context) -> Result<Vec<bool>> {
    if !matches!(expr, Expr::And(_) | Expr::Or(_)) {
        return Evaluator::new(batch, context, &Meter::new(batch.rows)).mask(expr);
    }
    let mut mask = vec![false; batch.rows];
    select_at_once(expr, batch, context)?.into_iter().for_each(|row| mask[row as usize] = true);
    Ok(mask)
}

/// The rows for which the condition is true, in ascending order.
pub fn select(expr: &Expr, batch: &Batch, context: &Context) -> Result<Vec<u32>> {
    match select_at_once(expr, batch, context) {
        Err(error) if batch.rows > 1 && is_too_much(&error) => {
            let mut rows = (0..batch.rows as u32).collect();
            narrow_in_halves(expr, batch, &mut rows, context)?;
            Ok(rows)
        }
        done => done,
    }
}

/// The same if it does not take too much memory for all rows together; else it may for fewer ([`is_too_much`]).
pub fn select_at_once(expr: &Expr, batch: &Batch, context: &Context) -> Result<Vec<u32>> {
    Evaluator::new(batch, context, &Meter::new(batch.rows)).select(expr)
}

/// Keeps those of the ascending `rows` for which the condition is true. The other rows raise no error, and the columns
/// that the condition does not name may be empty.
pub fn narrow(expr: &Expr, batch: &Batch, rows: &mut Vec<u32>, context: &Context) -> Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let meter = Meter::new(rows.len());
    let evaluator = Evaluator::new(batch, context, &meter);
    let kept = if rows.len() == batch.rows {
        evaluator.select(expr)
    } else {
        let mut kept = rows.clone();
        evaluator.narrow(expr, &mut kept).map(|()| kept)
    };
    match kept {
        Err(error) if rows.len() > 1 && is_too_much(&error) => narrow_in_halves(expr, batch, rows, context),
        kept => kept.map(|kept| *rows = kept),
    }
}

fn narrow_in_halves(expr: &Expr, batch: &Batch, rows: &mut Vec<u32>, context: &Context) -> Result<()> {
    let mut second = rows.split_off(rows.len() / 2);
    narrow(expr, batch, rows, context)?;
    narrow(expr, batch, &mut second, context)?;
    rows.append(&mut second);
    Ok(())
}

/// One expression over one batch.
#[derive(Clone, Copy)]
pub(crate) struct Evaluator<'a, 'm> {
    pub batch: &'a Batch,
    pub context: &'a Context,
    /// The values of the innermost [`Expr::Let`], for the rows of `batch`.
    pub locals: &'a [Operand<'a>],
    pub depth: usize,
    pub meter: &'m Meter,
}

impl<'a, 'm> Evaluator<'a, 'm> {
    fn new(batch: &'a Batch, context: &'a Context, meter: &'m Meter) -> Evaluator<'a, 'm> {
        Evaluator { batch, context, locals: &[], depth: 0, meter }
    }

    /// The value of an expression: a column of the batch, a computed one, or one value for all rows.
    pub(crate) fn operand(&self, expr: &Expr) -> Result<Operand<'a>> {
        self.descend(|inner| inner.node(expr))
    }

    fn node(&self, expr: &Expr) -> Result<Operand<'a>> {
        let before = self.meter.made();
        let made = match expr {
            Expr::Local { index, .. } => {
                return match self.locals.get(*index) {
                    Some(Operand::Constant(value)) => Ok(Operand::Constant(value.clone())),
                    Some(Operand::Column(column)) => Ok(Operand::Column(Cow::Borrowed(column.as_ref()))),
                    None => Err(Error::internal("a shared operand is used outside its expression")),
                };
            }
            Expr::Column { position, .. } => {
                let column = self.batch.columns.get(*position);
                let missing =
                    || Error::internal(format!("expression names input column {position}, which is not there"));
                return Ok(Operand::Column(Cow::Borrowed(column.ok_or_else(missing)?)));
            }
            Expr::Literal { value, .. } => return Ok(Operand::Constant(value.clone())),
            Expr::Parameter { number, .. } => {
                let missing = || {
                    let message = format!("there is no parameter ${}", number + 1);
                    Error::new(SqlState::UNDEFINED_PARAMETER, message)
                };
                return Ok(Operand::Constant(self.context.parameters.get(*number).ok_or_else(missing)?.clone()));
            }
            Expr::Subplan { number, .. } => {
                if let Some((_, error)) = self.context.subplan_errors.iter().find(|(failed, _)| failed == number) {
                    return Err(error.clone());
                }
                let missing = || Error::internal(format!("subquery {number} was not run before its statement"));
                return Ok(Operand::Constant(self.context.subplans.get(*number).ok_or_else(missing)?.clone()));
            }
            Expr::Correlated { .. } => {
                return Err(Error::unsupported(
                    "a subquery that names columns of the query around it, in this clause,",
                )
                .with_hint("Use a join instead."));
            }
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::Compare { .. }
            | Expr::CompareRows { .. }
            | Expr::InSorted { .. }
            | Expr::InList { .. } => self.condition(expr),
            Expr::Let { values, body } => self.with_locals(values, body),
            Expr::Case { branches, otherwise, data_type } => self.case(branches, otherwise.as_deref(), *data_type),
            Expr::Coalesce { operands, data_type } => self.coalesce(operands, *data_type),
            Expr::Cast { operand, to, explicit } => self.cast(operand, *to, *explicit),
            Expr::Call { function, arguments, data_type } => self.call(*function, arguments, *data_type),
            Expr::Chain { operands, links } => self.chain(operands, links),
            Expr::Array { elements, data_type } => {
                self.by_row(elements, *data_type, |values| Ok(Value::Array(Arc::new(stack(values)?))))
            }
            Expr::Row(fields) => self.by_row(fields, expr.data_type(), Value::record),
        }?;
        // What was made on the way is gone.
        self.meter.keep(before, &made)?;
        Ok(made)
    }

    /// Evaluates one level further down, if that is not too deep.
    fn descend<T>(&self, level: impl FnOnce(&Evaluator<'a, 'm>) -> Result<T>) -> Result<T> {
        if self.depth >= EXPRESSION_DEPTH_MAX {
            return Err(super::too_deep());
        }
        fiber::charge(NODE_UNITS + self.batch.rows);
        fiber::recurse(|| level(&Evaluator { depth: self.depth + 1, ..*self }))
    }

    fn with_locals(&self, values: &[Expr], body: &Expr) -> Result<Operand<'a>> {
        let locals = values.iter().map(|value| self.operand(value)).collect::<Result<Vec<_>>>()?;
        let inner = Evaluator { locals: &locals, ..*self };
        Ok(match inner.operand(body)? {
            Operand::Constant(value) => Operand::Constant(value),
            Operand::Column(column) => Operand::Column(Cow::Owned(column.into_owned())),
        })
    }

    /// A column computed from the values of some expressions, row by row; one value if all of them are constant.
    fn by_row(
        &self,
        parts: &[Expr],
        data_type: crate::base::types::DataType,
        compute: impl Fn(&[Value]) -> Result<Value>,
    ) -> Result<Operand<'a>> {
        let operands = parts.iter().map(|part| self.operand(part)).collect::<Result<Vec<_>>>()?;
        let mut values = vec![Value::Null; operands.len()];
        if operands.iter().all(Operand::is_constant) {
            operand::gather(&operands, 0, &mut values);
            return Ok(Operand::Constant(compute(&values)?));
        }
        let mut column = Column::with_capacity(data_type, self.batch.rows);
        let mut bytes = 0;
        for row in 0..self.batch.rows {
            operand::gather(&operands, row, &mut values);
            let value = compute(&values)?;
            let made = outside_bytes(&value);
            fiber::charge(VALUE_UNITS + made);
            bytes += made;
            self.meter.check(bytes)?;
            column.push(value);
        }
        Ok(Operand::Column(Cow::Owned(column)))
    }
}

/// ARRAY[…]: one dimension of plain values, or one more around arrays of equal shape.
fn stack(values: &[Value]) -> Result<Array> {
    let Some(Value::Array(first)) = values.first() else {
        let dimensions = if values.is_empty() { Vec::new() } else { vec![(values.len() as u32, 1)] };
        return Ok(Array { dimensions, values: values.to_vec() });
    };
    let mut inner = Vec::new();
    for value in values {
        match value {
            Value::Array(array) if array.dimensions == first.dimensions => inner.extend_from_slice(&array.values),
            _ => {
                let message = "multidimensional arrays must have array expressions with matching dimensions";
                return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
            }
        }
    }
    let mut dimensions = vec![(values.len() as u32, 1)];
    dimensions.extend_from_slice(&first.dimensions);
    let array = Array { dimensions: if inner.is_empty() { Vec::new() } else { dimensions }, values: inner };
    array.check_bounds()?;
    Ok(array)
}
