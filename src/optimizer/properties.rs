//! What rules need to know about plans and expressions before they may change them.

use super::{
    equality::{key_of, with_constant},
    tree::{Id, Operator, Plan, Scan},
};
use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
    },
    sql::{
        expr::{
            Expr,
            function::{AggregateFunction, Function},
        },
        plan::{
            Generator, JoinKind,
            expressions::{any, is_volatile, needs_coordinator},
            logical::Logical,
            statistics::Statistics,
        },
    },
};
use std::collections::BTreeSet;

/// Operators that the search for a key passes. Each join doubles its work.
const KEY_DEPTH_MAX: usize = 8;
/// Operators, columns and expression nodes of a plan that may be computed twice.
const REPEATED_SIZE_MAX: usize = 1000;

/// Whether no two rows of a plan have the same values in these columns. NULLs count as the same.
pub fn is_unique(plan: &Plan, columns: &BTreeSet<Id>, known: &dyn Statistics) -> bool {
    is_unique_within(plan, columns.clone(), KEY_DEPTH_MAX, known)
}

/// Whether each row of the other side of a join matches at most one row of this side.
pub fn matches_once(side: &Plan, condition: &[Expr], known: &dyn Statistics) -> bool {
    let defined = side.defined();
    is_unique(side, &condition.iter().filter_map(|part| key_of(part, &defined)).collect(), known)
}

fn is_unique_within(plan: &Plan, mut columns: BTreeSet<Id>, depth: usize, known: &dyn Statistics) -> bool {
    let Some(depth) = depth.checked_sub(1) else { return false };
    fiber::charge(100 + 20 * columns.len());
    if let Operator::Filter(list) | Operator::Scan(Scan { filter: list, .. }) = &plan.operator {
        columns.extend(list.iter().filter_map(with_constant).map(|(id, _)| id));
    }
    match &plan.operator {
        Operator::Scan(scan) => has_key(scan, &plan.ids, &columns, known),
        Operator::Aggregate { groups, .. } => plan.ids[..groups.len()].iter().all(|id| columns.contains(id)),
        Operator::Source(source)
            if matches!(**source, Logical::Generate { generator: Generator::Domain { .. }, .. }) =>
        {
            plan.ids.first().is_some_and(|number| columns.contains(number))
        }
        Operator::Distinct => plan.ids.iter().all(|id| columns.contains(id)),
        Operator::Filter(_)
        | Operator::Compute(_)
        | Operator::Sort(_)
        | Operator::Limit { .. }
        | Operator::Barrier(_)
        | Operator::Join { kind: JoinKind::Semi | JoinKind::Anti, .. } => {
            is_unique_within(&plan.inputs[0], columns, depth, known)
        }
        Operator::Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), condition } => {
            // The columns tell the row of one side, and with the join's keys that of the other.
            let starting_from = |first: usize| {
                let other = &plan.inputs[1 - first];
                is_unique_within(&plan.inputs[first], columns.clone(), depth, known) && {
                    let defined = other.defined();
                    let keys = condition.iter().filter_map(|part| key_of(part, &defined));
                    is_unique_within(other, keys.chain(columns.iter().copied()).collect(), depth, known)
                }
            };
            starting_from(0) || (*kind == JoinKind::Inner && starting_from(1))
        }
        _ => false,
    }
}

fn has_key(scan: &Scan, ids: &[Id], columns: &BTreeSet<Id>, known: &dyn Statistics) -> bool {
    let table = &scan.table;
    let is_among = |stored: usize| {
        let id = scan.columns.binary_search(&stored).ok().map(|place| ids[place]);
        id.is_some_and(|id| columns.contains(&id)) && table.columns[stored].data_type.has_ordered_keys()
    };
    if table.key_positions().next().is_some() && table.key_positions().all(is_among) {
        return true;
    }
    let is_key = |stored: usize| is_among(stored) && table.columns[stored].not_null;
    // A snapshot from before an index was built may have duplicates.
    let mut unique =
        table.indexes.iter().filter(|index| index.is_immediate() && index.is_plain() && known.is_filled(index));
    !table.is_multi()
        && unique.any(|index| index.field().is_none() && index.columns.iter().all(|part| is_key(part.column.0.into())))
}

/// Whether a plan is small, and gives the same rows if one statement computes it twice.
pub fn is_repeatable(plan: &Plan) -> bool {
    let is_deterministic = |plan: &Plan| match &plan.operator {
        // Its replicas may differ.
        Operator::Scan(scan) => !scan.table.is_multi(),
        Operator::Source(source) => matches!(**source, Logical::Values { .. }),
        Operator::Aggregate { aggregates, .. } => aggregates.is_empty(),
        Operator::Filter(_) | Operator::Compute(_) | Operator::Distinct | Operator::Join { .. } => true,
        _ => false,
    };
    plan.size() <= REPEATED_SIZE_MAX
        && plan.operators().all(is_deterministic)
        && !plan.expressions().any(|expr| is_volatile(expr) || needs_coordinator(expr))
}

/// Whether an expression may be evaluated for rows that the query as written would not give it.
pub fn cannot_fail(expr: &Expr) -> bool {
    !any(expr, &|part| match part {
        Expr::Column { .. }
        | Expr::Literal { .. }
        | Expr::Parameter { .. }
        | Expr::Subplan { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::Compare { .. }
        | Expr::InList { .. }
        | Expr::InSorted { .. }
        | Expr::Case { .. }
        | Expr::Coalesce { .. } => false,
        Expr::Cast { operand, to, .. } => !is_widening(operand.data_type(), *to),
        // It would take numbers of tens of thousands of digits to overflow.
        Expr::Call { function: Function::Add | Function::Subtract | Function::Multiply, data_type, .. } => {
            data_type.kind != TypeKind::Numeric
        }
        _ => true,
    })
}

/// The same for an aggregate or DISTINCT, and groups that the query as written would not compute.
pub fn groups_cannot_fail(operator: &Operator) -> bool {
    if let Operator::Aggregate { aggregates, .. } = operator {
        // Such as `json_object_agg` of a NULL key, and `array_agg` of arrays that differ in length.
        let may_refuse = aggregates.iter().any(|call| match call.function {
            AggregateFunction::Registered(_) => true,
            AggregateFunction::ArrayAgg => call.arguments.iter().any(|argument| argument.data_type().array),
            _ => false,
        });
        if may_refuse {
            return false;
        }
    }
    operator.expressions().into_iter().all(cannot_fail)
}

/// Whether a cast gives every value in a larger type.
pub fn is_widening(from: DataType, to: DataType) -> bool {
    use TypeKind::{Int2, Int4, Int8, Numeric, Text, Varchar};
    to == DataType::of(to.kind)
        && !from.array
        && matches!(
            (from.kind, to.kind),
            (Int2, Int4) | (Int2 | Int4, Int8) | (Int2 | Int4 | Int8 | Numeric, Numeric) | (Varchar, Text)
        )
}
