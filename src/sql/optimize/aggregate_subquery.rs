//! `(SELECT aggregate FROM t WHERE t.key = outer.key)` as a left join with the aggregates of `t` by key.

use super::unnest::{Replacement, Subquery};
use crate::{
    base::value::Value,
    sql::{
        expr::{Aggregate, Comparison, Expr, function::AggregateFunction},
        plan::{
            JoinKind, SubplanKind,
            expressions::{column, is_free_of_columns, needs_coordinator, of_aggregate, substitute},
            logical::Logical,
        },
    },
};

/// The join, if there can be one, and the value of the subquery over its output.
pub fn join(subquery: Subquery<'_>) -> Option<(Replacement, Expr)> {
    let Logical::Project { input, expressions } = &subquery.subplan.plan else { return None };
    let (Logical::Aggregate { input, groups, aggregates }, [value]) = (&**input, &expressions[..]) else { return None };
    // The groups that no row asks for are computed too, so nothing in them may fail.
    let is_plain = |expr: &Expr| matches!(expr, Expr::Column { .. } | Expr::Literal { .. });
    let is_scalar = subquery.subplan.kind == SubplanKind::Scalar && groups.is_empty();
    if !is_scalar || needs_coordinator(value) || !aggregates.iter().flat_map(of_aggregate).all(is_plain) {
        return None;
    }
    let (rows, conditions) = subquery.apart(Logical::clone(input))?;
    let (mut keys, mut condition) = (Vec::new(), Vec::new());
    for part in conditions {
        let (own, around) = sides(part, subquery)?;
        let (left, right) = (Box::new(around), Box::new(column(keys.len(), own.data_type())));
        condition.push(Expr::Compare { operator: Comparison::Equal, left, right });
        keys.push(own);
    }
    let results: Option<Vec<Expr>> =
        (keys.len()..).zip(aggregates).map(|(position, call)| result(position, call)).collect();
    let mut value = value.clone();
    substitute(&mut value, &results?);
    condition.iter_mut().chain([&mut value]).for_each(|expr| subquery.rebind(expr));
    let right = Logical::Aggregate { input: Box::new(rows), groups: keys, aggregates: aggregates.clone() };
    Some((Replacement { right, kind: JoinKind::Left, condition }, value))
}

/// The sides of an equality between a value of the subquery's rows and one of the row around.
fn sides(condition: Expr, subquery: Subquery<'_>) -> Option<(Expr, Expr)> {
    let Expr::Compare { operator: Comparison::Equal, left, right } = condition else { return None };
    let (own, around) = if subquery.names_row(&left) { (*right, *left) } else { (*left, *right) };
    (!subquery.names_row(&own) && is_free_of_columns(&around)).then_some((own, around))
}

/// The result of an aggregate in a column that is NULL where the join found no group.
fn result(position: usize, call: &Aggregate) -> Option<Expr> {
    let (found, data_type) = (column(position, call.data_type), call.data_type);
    match call.function {
        AggregateFunction::CountRows | AggregateFunction::Count => Some(Expr::Coalesce {
            operands: vec![found, Expr::Literal { value: Value::Int8(0), data_type }],
            data_type,
        }),
        // What they give for no rows is not known here.
        AggregateFunction::Registered(_) => None,
        _ => Some(found),
    }
}
