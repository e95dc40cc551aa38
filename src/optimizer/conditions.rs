//! Conditions in the forms that indexes and estimates know: `NOT (a <> 5 AND b <> 9)` becomes `a = 5 OR b = 9`, and
//! `a < ANY ('{3,5}')` becomes `a < 5`. The same rows meet them, but NULL may become false.

use super::{candidates::LIST_MAX, descend, key_value::is_constant};
use crate::{
    base::{fiber, value::Value},
    sql::{
        expr::{Comparison, Context, Expr, constant, function::Function},
        plan::expressions::{BOOL, is_free_of_columns, is_volatile, size},
    },
};

/// Elements of an array that become comparisons, and nodes of the operand that each of those copies.
const ELEMENTS_MAX: usize = 16;
const OPERAND_NODES_MAX: usize = 16;

/// Rewrites one condition.
pub fn normalize(condition: &mut Expr) {
    if let Expr::Not(operand) = condition
        && negate(operand)
    {
        *condition = std::mem::replace(&mut **operand, Expr::Row(Vec::new()));
    }
    match condition {
        Expr::And(parts) | Expr::Or(parts) => parts.iter_mut().for_each(|part| descend(|| normalize(part))),
        Expr::Call { function: Function::Quantified { comparison, all: false }, arguments, .. } => {
            if let Some(plain) = without_any(*comparison, arguments) {
                *condition = plain;
            }
        }
        _ => {}
    }
}

/// Turns a condition into its opposite, if that has a form without NOT in front.
fn negate(condition: &mut Expr) -> bool {
    let each = |parts: &mut Vec<Expr>| parts.drain(..).map(|part| Expr::Not(Box::new(part))).collect();
    match condition {
        Expr::And(parts) => *condition = Expr::Or(each(parts)),
        Expr::Or(parts) => *condition = Expr::And(each(parts)),
        Expr::Not(operand) => {
            descend(|| normalize(operand));
            *condition = std::mem::replace(&mut **operand, Expr::Row(Vec::new()));
        }
        Expr::Compare { operator, .. } => *operator = operator.negated(),
        // A row with some NULL fields fails both tests.
        Expr::IsNull { operand, negated } if !operand.data_type().kind.is_row() => *negated = !*negated,
        Expr::InList { negated, .. } | Expr::IsBool { negated, .. } => *negated = !*negated,
        Expr::Call { function: Function::Quantified { comparison, all: all @ true }, .. } => {
            (*comparison, *all) = (comparison.negated(), false);
        }
        _ => return false,
    }
    true
}

/// `operand operator ANY (array)` for an ordering, as plain comparisons.
fn without_any(operator: Comparison, arguments: &[Expr]) -> Option<Expr> {
    use Comparison::{Greater, GreaterOrEqual, Less, LessOrEqual};
    let (Less | LessOrEqual | Greater | GreaterOrEqual, [operand, array]) = (operator, arguments) else { return None };
    let data_type = operand.data_type();
    if data_type.array || data_type.kind.is_row() || is_volatile(operand) || is_free_of_columns(operand) {
        return None;
    }
    let compare = |left: Expr, right: Expr| Expr::Compare { operator, left: Box::new(left), right: Box::new(right) };
    match array {
        Expr::Literal { value: Value::Array(array), .. } if array.values.len() <= LIST_MAX => {
            let literal = |value: &Value| Expr::Literal { value: value.clone(), data_type };
            let (context, mut values) = (Context::default(), array.values.iter().filter(|value| !value.is_null()));
            let Some(mut widest) = values.next() else {
                return Some(Expr::Literal { value: Value::Bool(false), data_type: BOOL });
            };
            for value in values {
                fiber::charge(200);
                if let Value::Bool(true) = constant(&compare(literal(widest), literal(value)), &context).ok()? {
                    widest = value;
                }
            }
            Some(compare(operand.clone(), literal(widest)))
        }
        Expr::Array { elements, .. } if elements.len() <= ELEMENTS_MAX && size(operand) <= OPERAND_NODES_MAX => {
            let is_plain = |element: &Expr| is_constant(element) && !element.data_type().array;
            let each = elements.iter().map(|it| is_plain(it).then(|| compare(operand.clone(), it.clone())));
            let mut list: Vec<Expr> = each.collect::<Option<_>>()?;
            if list.len() > 1 { Some(Expr::Or(list)) } else { list.pop() }
        }
        _ => None,
    }
}
