//! The expressions of PL/pgSQL that are evaluated on the spot: without a batch, a context of their own or a wait.

use super::{
    calls, is_repeatable, reads_clock,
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

/// After an expression has failed or proved long, so many evaluations are left to the general evaluator.
const PAUSED_EVALUATIONS: u8 = 64;

/// Functions that look at one element or only at the dimensions, however large the array is.
const OF_DIMENSIONS: &[&str] = &["array_length", "array_lower", "array_upper", "array_ndims", "cardinality"];

/// What is known of an expression that has no side effects and reads nothing but its parameters.
#[derive(Debug)]
pub struct Simple {
    pub reads_clock: bool,
    /// If its value were discarded, a random condition would get a second chance.
    pub is_random: bool,
    is_supported: bool,
    /// Its work does not depend on the sizes of its values, so it needs no fiber.
    is_bounded: bool,
    pause: Cell<u8>,
}

impl Simple {
    /// `None` for an expression that is large or may have effects.
    pub fn of(expr: &Expr) -> Option<Simple> {
        is_repeatable(expr).then(|| Simple {
            reads_clock: any(expr, &reads_clock),
            is_random: any(expr, &|part| calls(part, &["random"])),
            is_supported: !any(expr, &|part| !is_supported(part) && !is_field(part)),
            is_bounded: !any(expr, &|part| !is_bounded(part)),
            pause: Cell::new(0),
        })
    }

    /// The value of that expression. After `None` the general evaluator has to compute it, and reports any error or warning.
    #[inline]
    pub fn value(&self, expr: &Expr, context: &Context) -> Option<Value> {
        let scope = Scope { row: &[], arguments: &[], context };
        if !self.is_supported {
            return None;
        } else if self.is_bounded {
            return scope.value(expr);
        } else if self.pause.replace(self.pause.get().saturating_sub(1)) > 0 {
            return None;
        }
        let value = in_one_slice(|| scope.value(expr));
        let value = context.take_warnings().is_empty().then_some(value).flatten();
        self.pause.set(if value.is_none() { PAUSED_EVALUATIONS } else { 0 });
        value
    }
}

fn is_field(part: &Expr) -> bool {
    matches!(part, Expr::Call { function, .. } if function.entry().is_some_and(|it| it.signature.name == "row_field"))
}

fn is_bounded(part: &Expr) -> bool {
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
