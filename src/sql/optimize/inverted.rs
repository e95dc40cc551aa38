//! The way to the rows through a GIN index.
//!
//! The conditions that the index serves become its only bound, over its key columns. They also stay in the filter, because the index
//! finds more rows than meet them.

use super::{cost, estimate, expression_index};
use crate::{
    base::fiber,
    catalog::{Index, Table},
    sql::{
        expr::Expr,
        inverted::Key,
        plan::{
            Bound,
            expressions::{conjunction, move_columns},
            search::Condition,
            statistics::{self, Statistics},
        },
    },
};

/// Finding a row and reading it, beside a scan that tests every row. Less than a lookup, since these tests take far longer than
/// [`cost::CHECK`].
const FOUND_ROW: f64 = 2.0;
/// Many alternatives add up to an estimate of most rows, though each is a guess.
const ALTERNATIVES_SHARE_MAX: f64 = 0.4;

/// The bound of a search for the rows for which `filter` (over `columns`) holds, and its cost. `None` if the index is of no use.
pub fn search(
    table: &Table,
    index: &Index,
    (filter, columns): (&[Expr], &[usize]),
    known: &dyn Statistics,
) -> Option<(Bound, f64)> {
    let view = match index.stored_sql().next() {
        Some(_) => Some(expression_index::view(table, index, filter, columns, known)?),
        None => None,
    };
    let (seen, seen_columns) = view.as_ref().map_or((filter, columns), |view| (&view.filter[..], &view.columns[..]));
    let position = |key: &Key| seen_columns.iter().position(|it| *it == usize::from(index.columns[key.place].column.0));
    let keys = Vec::from_iter(Key::all(table, index).filter_map(|key| Some((key, position(&key)?))));
    let share_of = |part: &Expr| estimate::selectivity(std::slice::from_ref(part), table, columns, known);
    let (mut conditions, mut share) = (Vec::new(), 1.0);
    for (part, original) in seen.iter().zip(filter) {
        let Some(condition) = served(part, &keys) else { continue };
        share *= share_of(original).min(if matches!(part, Expr::Or(_)) { ALTERNATIVES_SHARE_MAX } else { 1.0 });
        conditions.push(condition);
    }
    let implying = view.iter().flat_map(|view| &view.predicate.implying);
    share *= implying.map(|conjunct| share_of(&filter[*conjunct])).product::<f64>();
    let cost =
        cost::SEEK * (1 + conditions.len()) as f64 + (statistics::rows(known, table) * share).max(1.0) * FOUND_ROW;
    Some((Bound::Search(conjunction(conditions)?), cost))
}

/// A condition over the key columns that `part` implies. Each key comes with its position in `part`.
fn served(part: &Expr, keys: &[(Key, usize)]) -> Option<Expr> {
    let inner = |part: &Expr| fiber::recurse(|| served(part, keys));
    match part {
        Expr::And(parts) => conjunction(parts.iter().filter_map(inner).collect()),
        Expr::Or(parts) => parts.iter().map(inner).collect::<Option<_>>().map(Expr::Or),
        _ => {
            fiber::charge(50 * keys.len());
            let serves = |(key, at): &&(Key, usize)| Condition::of(part, *key, *at).is_some_and(|it| !it.is_useless());
            let (key, _) = keys.iter().find(serves)?;
            let mut condition = part.clone();
            move_columns(&mut condition, &|_| key.place);
            Some(condition)
        }
    }
}
