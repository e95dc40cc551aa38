//! Evaluates small expressions for one row of values, without batches.
//!
//! Like a vector kernel it raises no error: it gives up, and the general plan then runs and reports the error.

use crate::{
    base::{
        fiber::{self, Fiber},
        types::{DataType, Order},
        value::Value,
    },
    sql::expr::{
        Comparison, Context, Expr,
        cast::is_relabel,
        constant,
        convert::convert,
        evaluate::whole_values,
        function::{Function, is_strict},
        functions::{self, Call, Scratch},
    },
};

/// What an expression can name.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The first columns.
    pub row: &'a [Value],
    /// The columns after those.
    pub arguments: &'a [Value],
    pub context: &'a Context,
}

/// Runs work that must not wait, and gives up if it takes longer than a task may run at a time.
pub fn in_one_slice<T>(work: impl FnOnce() -> Option<T>) -> Option<T> {
    Fiber::new(work).ok()?.resume()?
}

/// Whether an expression only names a value.
pub fn is_leaf(expr: &Expr) -> bool {
    matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. })
}

/// The values of plain expressions that name no column.
pub fn constants(expressions: &[Expr], context: &Context) -> Option<Vec<Value>> {
    let evaluate = || Scope { row: &[], arguments: &[], context }.values(expressions);
    if expressions.iter().all(is_leaf) { evaluate() } else { in_one_slice(evaluate) }
}

impl Scope<'_> {
    pub fn values(&self, expressions: &[Expr]) -> Option<Vec<Value>> {
        let mut values = Vec::with_capacity(expressions.len());
        for expression in expressions {
            values.push(self.value(expression)?);
        }
        Some(values)
    }

    #[inline]
    pub fn value(&self, expr: &Expr) -> Option<Value> {
        match expr {
            Expr::Column { position, .. } => {
                self.row.get(*position).or_else(|| self.arguments.get(position - self.row.len())).cloned()
            }
            Expr::Literal { value, .. } => Some(value.clone()),
            Expr::Parameter { number, .. } => self.context.parameters.get(*number).cloned(),
            _ => self.computed(expr),
        }
    }

    /// Whether a condition has this value. NULL has neither.
    pub fn is(&self, condition: &Expr, wanted: bool) -> Option<bool> {
        Some(self.value(condition)?.as_bool() == Some(wanted))
    }

    fn computed(&self, expr: &Expr) -> Option<Value> {
        match expr {
            Expr::Call { function, arguments, data_type } => match &arguments[..] {
                [left, right] => {
                    let values = [self.value(left)?, self.value(right)?];
                    if let Some(number) = whole_values(*function, &values[0], &values[1]) {
                        return number.ok();
                    }
                    self.call(*function, &values, &[left.data_type(), right.data_type()], *data_type)
                }
                _ => {
                    let types = Vec::from_iter(arguments.iter().map(Expr::data_type));
                    self.call(*function, &self.values(arguments)?, &types, *data_type)
                }
            },
            Expr::Cast { operand, to, explicit } => {
                let (value, from) = (self.value(operand)?, operand.data_type());
                if is_relabel(from, *to) {
                    return Some(value);
                }
                fiber::charge(value.heap_bytes());
                let converted = convert(&value, from, *to, *explicit, self.context).ok()?;
                fiber::charge(converted.heap_bytes());
                Some(converted)
            }
            Expr::Compare { operator, left, right } => {
                Some(compare(*operator, &self.value(left)?, &self.value(right)?, left.data_type()))
            }
            Expr::And(list) => decide(list.iter().map(|part| self.value(part)), false),
            Expr::Or(list) => decide(list.iter().map(|part| self.value(part)), true),
            Expr::Not(operand) => Some(self.value(operand)?.as_bool().map_or(Value::Null, |is| Value::Bool(!is))),
            Expr::IsNull { operand, negated } => Some(Value::Bool(self.value(operand)?.is_null() != *negated)),
            Expr::IsBool { operand, is, negated } => Some(Value::Bool(self.is(operand, *is)? != *negated)),
            Expr::InList { operand, list, negated } => {
                let (value, members) = (self.value(operand)?, self.values(list)?);
                let operator = if *negated { Comparison::NotEqual } else { Comparison::Equal };
                decide(members.iter().map(|it| Some(compare(operator, &value, it, operand.data_type()))), !negated)
            }
            Expr::Case { branches, otherwise, .. } => {
                for (condition, result) in branches {
                    if self.is(condition, true)? {
                        return self.value(result);
                    }
                }
                otherwise.as_ref().map_or(Some(Value::Null), |otherwise| self.value(otherwise))
            }
            Expr::Coalesce { operands, .. } => {
                let mut values = operands.iter().map(|operand| self.value(operand));
                values.find(|value| !matches!(value, Some(Value::Null))).unwrap_or(Some(Value::Null))
            }
            _ => constant(expr, self.context).ok(),
        }
    }

    fn call(&self, function: Function, values: &[Value], types: &[DataType], result: DataType) -> Option<Value> {
        if is_strict(function) && values.iter().any(Value::is_null) {
            return Some(Value::Null);
        }
        let scratch = &Scratch::default();
        functions::call(&Call { function, types, result, context: self.context, scratch }, values).ok()
    }
}

/// Whether [`Scope`] evaluates this part of an expression as the general evaluator does.
pub fn is_supported(part: &Expr) -> bool {
    let parts = part.children();
    let is_known = match part {
        // Without unwinding, a call that takes long cannot be abandoned.
        Expr::Call { function, .. } if cfg!(panic = "abort") => {
            parts.is_empty() || matches!(function, Function::Add | Function::Subtract)
        }
        Expr::Array { .. } | Expr::Chain { .. } => crate::sql::plan::expressions::is_free_of_columns(part),
        Expr::Column { .. }
        | Expr::Literal { .. }
        | Expr::Parameter { .. }
        | Expr::Call { .. }
        | Expr::Cast { .. }
        | Expr::Compare { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::InList { .. }
        | Expr::Case { .. }
        | Expr::Coalesce { .. } => true,
        _ => false,
    };
    is_known && !parts.iter().any(|operand| operand.data_type().kind.is_row())
}

fn compare(operator: Comparison, left: &Value, right: &Value, data_type: DataType) -> Value {
    if !left.is_null() && !right.is_null() {
        fiber::charge(left.heap_bytes());
        return Value::Bool(operator.holds(Order::uncollated(data_type).compare_values(left, right)));
    }
    match operator {
        Comparison::DistinctFrom => Value::Bool(left.is_null() != right.is_null()),
        Comparison::NotDistinctFrom => Value::Bool(left.is_null() == right.is_null()),
        _ => Value::Null,
    }
}

/// AND, whose `decisive` value is false, or OR.
fn decide(parts: impl Iterator<Item = Option<Value>>, decisive: bool) -> Option<Value> {
    let mut result = Value::Bool(!decisive);
    for part in parts {
        match part?.as_bool() {
            Some(value) if value == decisive => return Some(Value::Bool(decisive)),
            Some(_) => {}
            None => result = Value::Null,
        }
    }
    Some(result)
}
