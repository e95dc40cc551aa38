//! What a list of [`Bound`]s says about the columns of an index.

use super::Bound;
use crate::sql::expr::Expr;

impl Bound {
    /// Its expressions, with those of the bounds in it.
    pub fn values(&self) -> Vec<&Expr> {
        match self {
            Bound::Equal(value) | Bound::Search(value) => vec![value],
            Bound::In(values) => values.iter().collect(),
            Bound::Range { low, high } => low.iter().chain(high).map(|(value, _)| value).collect(),
            Bound::Null => Vec::new(),
            Bound::Any(lists) => lists.iter().flatten().flat_map(Bound::values).collect(),
            Bound::ForEach { records, bounds } => bounds.iter().flat_map(Bound::values).chain([records]).collect(),
            Bound::Skip { bounds, .. } => bounds.iter().flat_map(Bound::values).collect(),
        }
    }

    /// The same, to be changed.
    pub fn values_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Bound::Equal(value) | Bound::Search(value) => vec![value],
            Bound::In(values) => values.iter_mut().collect(),
            Bound::Range { low, high } => low.iter_mut().chain(high).map(|(value, _)| value).collect(),
            Bound::Null => Vec::new(),
            Bound::Any(lists) => lists.iter_mut().flatten().flat_map(Bound::values_mut).collect(),
            Bound::ForEach { records, bounds } => {
                bounds.iter_mut().flat_map(Bound::values_mut).chain([records]).collect()
            }
            Bound::Skip { bounds, .. } => bounds.iter_mut().flat_map(Bound::values_mut).collect(),
        }
    }
}

/// How many leading columns have one value in each span of the bounds. NULL counts as a value.
pub fn fixed_columns(bounds: &[Bound]) -> usize {
    let fixed = bounds.iter().take_while(|it| matches!(it, Bound::Equal(_) | Bound::In(_) | Bound::Null)).count();
    fixed
        + match bounds.get(fixed) {
            Some(Bound::Any(lists)) => lists.iter().map(|list| fixed_columns(list)).min().unwrap_or(0),
            Some(Bound::ForEach { bounds, .. }) => fixed_columns(bounds),
            _ => 0,
        }
}

/// The same bounds, or none for a skip scan, which goes through the whole index.
pub fn unskipped(bounds: &[Bound]) -> &[Bound] {
    if let [Bound::Skip { .. }] = bounds { &[] } else { bounds }
}

/// The bounds on the first so many columns.
pub fn leading(bounds: &[Bound], columns: usize) -> Vec<Bound> {
    let cut = |(place, bound): (usize, &Bound)| match bound {
        Bound::Any(lists) => Bound::Any(lists.iter().map(|list| leading(list, columns - place)).collect()),
        Bound::ForEach { records, bounds } => {
            Bound::ForEach { records: records.clone(), bounds: leading(bounds, columns - place) }
        }
        single => single.clone(),
    };
    unskipped(bounds).iter().take(columns).enumerate().map(cut).collect()
}
