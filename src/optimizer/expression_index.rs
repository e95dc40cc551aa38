//! Partial indexes and indexes on expressions.
//!
//! For choosing bounds, each key expression counts as one more column of the scan, which takes the expression's place in the
//! filter. No row has that column, so it never serves a covered scan.

use super::{
    candidates::candidates,
    folded,
    implication::{implies, is_equivalent},
    inverted,
    order::OrderKey,
    text_casts,
};
use crate::{
    base::fiber,
    catalog::{Index, IndexColumn, Table},
    sql::{
        expr::Expr,
        plan::{
            expressions::{column, columns_of, conjuncts, is_free_of_columns, move_columns},
            statistics::Statistics,
        },
    },
};

/// The filter of a scan as one index sees it.
pub struct IndexView {
    /// The same conjuncts, over `columns`.
    pub filter: Vec<Expr>,
    /// The scan's columns, then the numbers of the key expressions.
    pub columns: Vec<usize>,
    pub predicate: Predicate,
    /// The key expressions, over the scan's output.
    keys: Vec<Expr>,
}

impl IndexView {
    /// The conjuncts that could bound a key expression, each with its number. Their columns are the places of the expressions.
    pub fn key_conditions(&self) -> Vec<(usize, Expr)> {
        let first = self.columns.len() - self.keys.len();
        let over_keys = |conjunct: usize| {
            let mut part = self.filter[conjunct].clone();
            columns_of(&part).iter().all(|position| *position >= first).then(|| {
                move_columns(&mut part, &|position| position - first);
                (conjunct, part)
            })
        };
        candidates(&self.filter, &self.columns).iter().filter_map(|candidate| over_keys(candidate.conjunct)).collect()
    }

    /// The filter with the key expressions back in the places of their columns.
    pub fn with_expressions(&self) -> Vec<Expr> {
        let (first, mut filter) = (self.columns.len() - self.keys.len(), self.filter.clone());
        filter.iter_mut().for_each(|part| restore_keys(part, &self.keys, first));
        filter
    }

    /// A sort key with the number of the key expression that it is, if it is one.
    pub fn order_key<'a>(&self, key: OrderKey<'a>) -> OrderKey<'a> {
        let place = self.keys.iter().position(|own| own.is_same(key.expression));
        OrderKey { column: place.map_or(key.column, |place| usize::from(IndexColumn::expression_id(place).0)), ..key }
    }
}

/// How a filter relates to the predicate of an index, by the numbers of its conjuncts.
#[derive(Default)]
pub struct Predicate {
    /// Those that imply the predicate.
    pub implying: Vec<usize>,
    /// Those that hold for every entry.
    pub redundant: Vec<usize>,
}

/// `None` if the index may lack rows for which `filter` (over `columns`) holds.
pub fn view(
    table: &Table,
    index: &Index,
    filter: &[Expr],
    columns: &[usize],
    known: &dyn Statistics,
) -> Option<IndexView> {
    if filter.is_empty() && index.predicate.is_some() {
        return None;
    }
    // A column that the scan does not read gets a position that nothing in the filter has.
    let place = |stored: usize| columns.iter().position(|&it| it == stored).unwrap_or(usize::MAX - stored);
    let mut keys: Vec<Expr> = known.index_sql(table, index)?.into_iter().map(folded).collect();
    keys[index.expressions.len()..].iter_mut().for_each(super::conditions::normalize);
    keys[index.expressions.len()..].iter_mut().for_each(super::date_bounds::one);
    keys[index.expressions.len()..].iter_mut().for_each(text_casts::one);
    keys[..index.expressions.len()].iter_mut().for_each(text_casts::remove);
    keys.iter_mut().for_each(|key| move_columns(key, &place));
    let mut predicate = Predicate::default();
    for wanted in keys.split_off(index.expressions.len()).into_iter().flat_map(conjuncts) {
        predicate.implying.push(filter.iter().position(|given| implies(given, &wanted))?);
        predicate.redundant.extend((0..filter.len()).filter(|&conjunct| is_equivalent(&filter[conjunct], &wanted)));
    }
    let mut filter = filter.to_vec();
    for part in &mut filter {
        match inverted::hinted(part, index).filter(|_| !index.is_inverted()) {
            Some(condition) => {
                *part = condition;
                move_columns(part, &|place| columns.len() + place);
            }
            None => replace_keys(part, &keys, columns.len()),
        }
    }
    let computed = (0..keys.len()).map(|place| usize::from(IndexColumn::expression_id(place).0));
    Some(IndexView { filter, columns: columns.iter().copied().chain(computed).collect(), predicate, keys })
}

/// Puts column `first + n` in the place of key `n`.
fn replace_keys(expr: &mut Expr, keys: &[Expr], first: usize) {
    match keys.iter().position(|key| key.is_same(expr) && !is_free_of_columns(key)) {
        Some(place) => *expr = column(first + place, expr.data_type()),
        None => expr.children_mut().into_iter().for_each(|child| fiber::recurse(|| replace_keys(child, keys, first))),
    }
}

/// The inverse of [`replace_keys`].
fn restore_keys(expr: &mut Expr, keys: &[Expr], first: usize) {
    let place = if let Expr::Column { position, .. } = expr { position.checked_sub(first) } else { None };
    match place.and_then(|place| keys.get(place)) {
        Some(key) => *expr = key.clone(),
        None => expr.children_mut().into_iter().for_each(|child| fiber::recurse(|| restore_keys(child, keys, first))),
    }
}
