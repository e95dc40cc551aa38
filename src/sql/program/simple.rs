//! The expressions of PL/pgSQL that are evaluated on the spot: without a batch, a context of their own or a wait.

use super::{
    calls, integers, is_repeatable, reads_clock,
    scalar::{Scope, in_one_slice, is_supported},
};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Context, Expr, function::Function, functions::arrays::SUBSCRIPT},
        plan::expressions::any,
    },
};
use std::cell::Cell;

/// After an expression has failed or proved long, so many attempts give up at once.
const PAUSED_ATTEMPTS: u8 = 128;

/// Functions that look at one element or only at the dimensions, however large the array is.
const OF_DIMENSIONS: &[&str] = &["array_length", "array_lower", "array_upper", "array_ndims", "cardinality"];

/// A copy of an expression that has no side effects and reads nothing but variables. It outlasts its plan.
#[derive(Debug)]
pub struct Simple {
    /// Its columns are the variables.
    expr: Expr,
    /// It reads the variables from the parameters of the context instead, since the general evaluator computes a part of it.
    pub reads_parameters: bool,
    pub reads_clock: bool,
    /// If its value were discarded, a random condition would get a second chance.
    pub is_random: bool,
    is_supported: bool,
    /// Its type, if it has only integers and truth values.
    integer_kind: Option<TypeKind>,
    /// Its work does not depend on the sizes of its values, so it needs no fiber.
    pub is_bounded: bool,
    pause: Cell<u8>,
}

impl Simple {
    /// `slots` has the variable of each parameter. `None` for an expression that is large or may have effects.
    pub fn of(expr: &Expr, slots: &[usize]) -> Option<Simple> {
        let mut copy = is_repeatable(expr).then(|| expr.clone())?;
        let reads_parameters = any(expr, &|part| matches!(part, Expr::Array { .. } | Expr::Chain { .. }));
        if !reads_parameters {
            name_variables(&mut copy, slots)?;
        }
        Some(Simple {
            integer_kind: integers::kind_of(&copy),
            expr: copy,
            reads_parameters,
            reads_clock: any(expr, &reads_clock),
            is_random: any(expr, &|part| calls(part, &["random"])),
            is_supported: !any(expr, &|part| !is_supported(part) && !is_field(part)),
            is_bounded: !any(expr, &|part| !is_bounded(part)),
            pause: Cell::new(0),
        })
    }

    pub fn data_type(&self) -> DataType {
        self.expr.data_type()
    }

    /// About how much memory it keeps.
    pub fn bytes(&self) -> usize {
        bytes_of(&self.expr)
    }

    /// Its value, if it has only integers and truth values, none is NULL, and nothing fails.
    #[inline]
    pub fn integer_value(&self, variables: &[Value]) -> Option<Value> {
        integers::value(&self.expr, self.integer_kind?, variables)
    }

    /// Its value. After `None` the general evaluator has to compute it, and reports any error or warning.
    #[inline]
    pub fn value(&self, variables: &[Value], context: &Context) -> Option<Value> {
        let (scope, expr) = (Scope { row: variables, arguments: &[], context }, &self.expr);
        if !self.is_supported {
            return None;
        } else if self.is_bounded {
            return scope.value(expr);
        } else if self.pause.replace(self.pause.get().saturating_sub(1)) > 0 {
            return None;
        }
        let value = in_one_slice(|| scope.value(expr));
        let value = context.take_warnings().is_empty().then_some(value).flatten();
        self.pause.set(if value.is_none() { PAUSED_ATTEMPTS } else { 0 });
        value
    }
}

fn name_variables(expr: &mut Expr, slots: &[usize]) -> Option<()> {
    if let Expr::Parameter { number, data_type } = *expr {
        *expr = Expr::Column { position: *slots.get(number)?, data_type };
    }
    expr.children_mut().into_iter().try_for_each(|part| name_variables(part, slots))
}

fn bytes_of(expr: &Expr) -> usize {
    let own = match expr {
        Expr::Literal { value, .. } => value.heap_bytes(),
        Expr::InSorted { members, .. } => members.iter().map(|it| size_of::<Value>() + it.heap_bytes()).sum(),
        _ => 0,
    };
    size_of::<Expr>() + own + expr.children().into_iter().map(bytes_of).sum::<usize>()
}

fn is_field(part: &Expr) -> bool {
    matches!(part, Expr::Call { function, .. } if function.entry().is_some_and(|it| it.signature.name == "row_field"))
}

pub(super) fn is_bounded(part: &Expr) -> bool {
    let has_fixed_sizes = || part.children().into_iter().chain([part]).all(|it| has_fixed_size(it.data_type()));
    match part {
        Expr::Literal { .. }
        | Expr::Parameter { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::Case { .. }
        | Expr::Coalesce { .. } => true,
        Expr::Call { function, .. } if function.is(&SUBSCRIPT) || is_field(part) || calls(part, OF_DIMENSIONS) => true,
        Expr::Call { function, .. } => is_arithmetic(*function) && has_fixed_sizes() || reads_time(part),
        Expr::Cast { .. } | Expr::Compare { .. } | Expr::InList { .. } => has_fixed_sizes(),
        _ => false,
    }
}

fn is_arithmetic(function: Function) -> bool {
    use Function as F;
    matches!(function, F::Add | F::Subtract | F::Multiply | F::Divide | F::Remainder | F::Modulo | F::Negate)
}

fn reads_time(part: &Expr) -> bool {
    calls(part, &["now", "transaction_timestamp", "statement_timestamp", "clock_timestamp"])
}

fn has_fixed_size(data_type: DataType) -> bool {
    use TypeKind as K;
    let is_number = data_type.kind.is_integer() || matches!(data_type.kind, K::Float4 | K::Float8);
    let is_time = matches!(data_type.kind, K::Date | K::Timestamp | K::Timestamptz | K::Interval);
    !data_type.array && (is_number || is_time || matches!(data_type.kind, K::Bool | K::Uuid))
}
