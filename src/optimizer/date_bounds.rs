//! `day < DATE '2020-01-01' + INTERVAL '1 month'` compares timestamps as it is written. As a comparison of dates it needs no cast for
//! each row, and statistics and indexes apply to it.

use super::tree::Plan;
use crate::{
    base::{
        datetime::{MICROS_PER_DAY, TIMESTAMP_INFINITY, TIMESTAMP_NEGATIVE_INFINITY},
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr},
        plan::expressions::change,
    },
};

const DATE: DataType = DataType::of(TypeKind::Date);

/// Rewrites the conditions of all filters and joins.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| plan.operator.conditions_mut().iter_mut().for_each(one));
}

/// Rewrites one condition.
pub fn one(condition: &mut Expr) {
    change(condition, &mut |part| {
        if let Expr::Compare { operator, left, right } = part
            && let Some(found) = of_dates(*operator, left, right).or_else(|| of_dates(operator.mirrored(), right, left))
        {
            *part = found;
        }
    });
}

fn of_dates(operator: Comparison, cast: &Expr, bound: &Expr) -> Option<Expr> {
    let (Expr::Cast { operand, to, .. }, Expr::Literal { value: Value::Timestamp(micros), .. }) = (cast, bound) else {
        return None;
    };
    let is_finite = !matches!(*micros, TIMESTAMP_INFINITY | TIMESTAMP_NEGATIVE_INFINITY);
    if !is_finite || to.kind != TypeKind::Timestamp || operand.data_type() != DATE {
        return None;
    }
    let operator = match operator {
        same if micros % MICROS_PER_DAY == 0 => same,
        Comparison::Less | Comparison::LessOrEqual => Comparison::LessOrEqual,
        Comparison::Greater | Comparison::GreaterOrEqual => Comparison::Greater,
        _ => return None,
    };
    let day = Expr::Literal { value: Value::Date(micros.div_euclid(MICROS_PER_DAY).try_into().ok()?), data_type: DATE };
    Some(Expr::Compare { operator, left: operand.clone(), right: Box::new(day) })
}
