//! How many different values an indexed expression has. ANALYZE samples only columns, so this is derived from theirs.

use super::selectivity::{Facts, Known};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber, key,
    },
    catalog::Table,
    sql::{
        expr::{self, Context, Expr},
        plan::expressions::{columns_of, move_columns},
    },
};
use std::collections::BTreeMap;

/// Whether a key expression of an index reads the column at this position.
pub fn reads_column(table: &Table, column: usize) -> bool {
    let mut read = table.indexes.iter().flat_map(|index| &index.expressions).flat_map(|key| key.sql.row_columns());
    read.any(|id| usize::from(id.0) == column)
}

/// The first column of an expression, if key expressions read all its columns. Only then can it be one of them.
pub fn first_column(expr: &Expr, known: Known<'_, '_>) -> Option<usize> {
    let columns = columns_of(expr);
    let is_read = |&column: &usize| known(column).is_some_and(|facts| facts.is_in_key_expression);
    columns.first().copied().filter(|_| columns.iter().all(is_read))
}

/// Different values of such an expression: as many as of its most varied column, unless a sample shows fewer.
pub fn distinct(expr: &Expr, known: Known<'_, '_>) -> Option<f64> {
    first_column(expr, known)?;
    let varied =
        columns_of(expr).into_iter().filter_map(known).max_by(|one, other| one.distinct.total_cmp(&other.distinct))?;
    Some(by_sample(expr, &varied).unwrap_or(varied.distinct))
}

/// From how often results repeat for some of the column's different values, by the estimator of Haas and Stokes.
fn by_sample(expr: &Expr, facts: &Facts<'_>) -> Option<f64> {
    let found = facts.sample_for(expr)?;
    let mut sample = Column::new(found.data_type);
    for bytes in found.common.iter().map(|(value, _)| value).chain(&found.histogram) {
        fiber::charge(50);
        sample.push(key::decode_value(&mut bytes.as_slice(), found.data_type, false).ok()?);
    }
    let (mut over_sample, batch) = (expr.clone(), Batch::from_columns(vec![sample]));
    move_columns(&mut over_sample, &|_| 0);
    let results = expr::evaluate(&over_sample, &batch, &Context::default()).ok()?;
    let mut counts: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
    for row in (0..batch.rows).filter(|&row| !results.is_null(row)) {
        let mut bytes = Vec::new();
        key::encode_column_value(&results, row, expr.data_type(), false, false, &mut bytes);
        *counts.entry(bytes).or_default() += 1;
    }
    let sampled = counts.values().sum::<usize>() as f64;
    let single = counts.values().filter(|count| **count == 1).count() as f64;
    let all = sampled * counts.len() as f64 / (sampled - single + single * sampled / facts.distinct.max(1.0));
    (!counts.is_empty()).then(|| all.min(facts.distinct))
}
