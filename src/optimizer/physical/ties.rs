//! How many rows are equal in some sort keys. A plan that needs all rows of each value reads so many beyond its limit.

use crate::sql::{
    expr::Expr,
    optimize::{descend, equality::with_constant, estimate::Rows},
    plan::{
        SortKey,
        expressions::columns_of,
        logical::Logical,
        statistics::{self, Statistics},
    },
};
use std::collections::BTreeSet;

/// The rows of a plan that have one value of these keys, on average. A computed key counts as the columns that it reads.
pub fn tied_rows(plan: &Logical, expected: &Rows, keys: &[SortKey], known: &dyn Statistics) -> f64 {
    let read = keys.iter().flat_map(|key| columns_of(&key.expression)).collect();
    (expected.rows * tied_part(plan, expected, read, known)).max(1.0)
}

/// The part of the rows that have one combination of values in some columns.
fn tied_part(plan: &Logical, expected: &Rows, mut read: BTreeSet<usize>, known: &dyn Statistics) -> f64 {
    let behind = |expressions: &[Expr]| -> BTreeSet<usize> {
        read.iter().filter_map(|&position| expressions.get(position)).flat_map(columns_of).collect()
    };
    let (input, place, read) = match plan {
        _ if read.is_empty() => return 1.0,
        Logical::Scan { table, columns, filter, .. } => {
            // The rows that are left are equal in the columns that the filter fixes, too.
            read.extend(filter.iter().filter_map(with_constant).map(|(position, _)| position));
            let stored = read.iter().filter_map(|&position| columns.get(position));
            let values: f64 = stored.map(|&column| statistics::distinct(known, table, column)).product();
            return (statistics::rows(known, table) / values / expected.rows.max(1.0)).min(1.0);
        }
        Logical::Project { input, expressions } | Logical::Aggregate { input, groups: expressions, .. } => {
            (input, 0, behind(expressions))
        }
        Logical::Filter { input, .. } | Logical::Sort { input, .. } | Logical::Distinct { input } => (input, 0, read),
        Logical::Join { left, right, .. } | Logical::Nested { outer: left, inner: right, .. }
            if read.first().is_some_and(|&first| first >= left.width()) =>
        {
            let width = left.width();
            (right, 1, read.into_iter().map(|position| position - width).collect())
        }
        Logical::Join { left: input, .. }
        | Logical::Nested { outer: input, .. }
        | Logical::Sequential { input, .. } => (input, 0, read.range(..input.width()).copied().collect()),
        Logical::Append { inputs } => {
            let tied = |(input, below): (&Logical, &Rows)| below.rows * tied_part(input, below, read.clone(), known);
            let rows: f64 = descend(|| inputs.iter().zip(&expected.inputs).map(tied).sum());
            return (rows / expected.rows.max(1.0)).min(1.0);
        }
        _ => return 1.0,
    };
    expected.inputs.get(place).map_or(1.0, |below| descend(|| tied_part(input, below, read, known)))
}
