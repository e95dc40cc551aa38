//! Which fragments are expected to read so few rows that one call to each core serves better than a stream from each tablet
//! (`fragment/short.rs`). A wrong guess costs a bounded amount of work.

use crate::{
    base::{limits::BATCH_ROWS, value::Value},
    sql::{
        expr::{Context, Expr, constant},
        plan::{
            Bound, Node, Scan,
            expressions::{is_volatile, of_aggregate},
        },
    },
};

/// The most keys that a list may have.
pub(crate) const KEYS_MAX: usize = 64;

/// Whether a fragment reads one table up to a small limit or within closed bounds, and may be run twice.
pub(crate) fn is_short(mut plan: &Node, context: &Context) -> bool {
    let mut is_limited = false;
    loop {
        let (input, is_repeatable) = match plan {
            Node::Scan(scan) => return reads_little(scan, is_limited, context),
            Node::Limit { input, limit: Some(limit), offset: None } => {
                let count = known_value(limit, context);
                is_limited = count.is_none_or(|count| count.as_integer().is_some_and(|it| it <= BATCH_ROWS as i64));
                (input, true)
            }
            Node::Filter { input, predicate } => (input, !is_volatile(predicate)),
            Node::Project { input, expressions } => (input, !expressions.iter().any(is_volatile)),
            Node::Sort { input, keys } | Node::TopN { input, keys, .. } => {
                is_limited = false;
                (input, !keys.iter().any(|key| is_volatile(&key.expression)))
            }
            Node::Aggregate { input, groups, aggregates, .. } => {
                is_limited = false;
                (input, !aggregates.iter().flat_map(of_aggregate).chain(groups).any(is_volatile))
            }
            _ => return false,
        };
        if !is_repeatable {
            return false;
        }
        plan = input;
    }
}

fn reads_little(scan: &Scan, is_limited: bool, context: &Context) -> bool {
    // A small first batch without a limit means that the coordinator stops reading when it has enough.
    let is_bounded = scan.first_rows >= BATCH_ROWS && are_narrow(&scan.bounds, KEYS_MAX, context);
    // A search or a skip scan may read many entries before it has one row.
    let is_limited = is_limited && !matches!(scan.bounds[..], [Bound::Search(_) | Bound::Skip { .. }]);
    (is_limited || is_bounded) && !scan.table.is_multi() && !scan.filter.iter().any(is_volatile)
}

/// Whether bounds give few spans, each with both ends.
pub(crate) fn are_narrow(bounds: &[Bound], keys_max: usize, context: &Context) -> bool {
    let is_closed = match bounds.first() {
        Some(Bound::Range { low, high }) => low.is_some() && high.is_some(),
        Some(Bound::Any(lists)) => lists.iter().take(keys_max).all(|list| are_narrow(list, keys_max, context)),
        Some(Bound::ForEach { bounds, .. }) => are_narrow(bounds, keys_max, context),
        first => first.is_some(),
    };
    is_closed && are_few(bounds, keys_max, context)
}

/// Whether none of the bounds is a search or skips, or is known to list more than so many keys.
pub(crate) fn are_few(bounds: &[Bound], keys_max: usize, context: &Context) -> bool {
    let keys = |expression: &Expr| match known_value(expression, context) {
        Some(Value::Array(array)) => array.values.len(),
        _ => 1,
    };
    bounds.iter().all(|bound| match bound {
        Bound::In(list) => list.len() <= keys_max && list.iter().map(keys).sum::<usize>() <= keys_max,
        Bound::Any(lists) => lists.len() <= keys_max,
        Bound::ForEach { records, .. } => keys(records) <= keys_max,
        Bound::Equal(_) | Bound::Range { .. } | Bound::Null => true,
        Bound::Search(_) | Bound::Skip { .. } => false,
    })
}

/// The value of an expression that takes no computing.
fn known_value(expression: &Expr, context: &Context) -> Option<Value> {
    match expression {
        Expr::Literal { .. } | Expr::Parameter { .. } | Expr::Subplan { .. } => constant(expression, context).ok(),
        _ => None,
    }
}
