//! A union that is read only as far as a limit needs it. Where an order is wanted, its inputs come in that order and are merged.

use super::{
    Place, Placed, appended, sort,
    streaming::{Source, is_repeatable_key},
};
use crate::{
    base::limits::BATCH_ROWS,
    sql::{
        optimize::{cost, limit_through_union::INPUTS_MAX},
        plan::{Node, SortKey, estimate::Estimate, expressions::effects, logical::Logical, statistics::Statistics},
    },
};

/// Operators of an input that is read whole. It is planned once more for each order that is tried.
const WHOLE_OPERATORS_MAX: usize = 8;

/// The rows of a union in an order, with the cost of the first `wanted`. `streamed` gives those of an input, if it can stop early.
/// The other inputs are sorted, unless they have most of the rows.
pub fn streamed<'p>(
    (plan, expected): Source<'p>,
    keys: &[SortKey],
    wanted: f64,
    streamed: impl Fn(Source<'p>) -> Option<Placed>,
    known: &dyn Statistics,
) -> Option<Placed> {
    let Logical::Append { inputs } = plan else { return None };
    // Without an order, the ordinary plan stops too. It only reads some batches ahead.
    let rows_min = if keys.is_empty() { wanted.max(BATCH_ROWS as f64) } else { wanted };
    if expected.rows <= rows_min
        || inputs.len() > INPUTS_MAX
        || inputs.len() != expected.inputs.len()
        || !keys.iter().all(|key| is_repeatable_key(&key.expression))
        || plan.any_expression(&|expr| effects(expr) > 0)
        || plan.calls_set_routine()
    {
        return None;
    }
    let each: Vec<_> = inputs.iter().zip(&expected.inputs).map(|source| (source, streamed(source))).collect();
    let whole_rows: f64 = each.iter().filter(|(_, placed)| placed.is_none()).map(|(source, _)| source.1.rows).sum();
    if 2.0 * whole_rows > expected.rows {
        return None;
    }
    let each = each.into_iter().map(|(source, placed)| placed.or_else(|| whole(source, keys, known)));
    let inputs: Vec<Placed> = each.collect::<Option<_>>()?;
    if keys.is_empty() {
        return Some(appended(inputs, wanted));
    }
    let types = inputs.first()?.types.clone();
    let (inputs, estimates) = inputs.into_iter().map(|input| (input.node, input.estimate)).unzip();
    let estimate = Estimate::over(estimates, wanted, wanted * cost::MERGE);
    Some(Placed { node: Node::MergeAppend { inputs, keys: keys.to_vec() }, types, place: Place::Here, estimate })
}

/// All rows of an input in an order. `None` if it is large or has a further union, so that planning takes bounded time.
fn whole((input, expected): Source<'_>, keys: &[SortKey], known: &dyn Statistics) -> Option<Placed> {
    if input.operators().nth(WHOLE_OPERATORS_MAX).is_some() || has_union(input) {
        return None;
    }
    Some(match keys {
        [] => super::placed(input.copy(), expected.clone(), known),
        _ => sort::sorted(input.copy(), expected.clone(), keys.to_vec(), known),
    })
}

/// Whether there is a union at or below the top of a plan.
pub fn has_union(plan: &Logical) -> bool {
    plan.operators().any(|(operator, _)| matches!(operator, Logical::Append { .. }))
}
