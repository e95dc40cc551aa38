//! Scans in the order of the primary key.

use super::{refusal, shape::Shape, statement::Statement};
use crate::{
    base::{key::prefix_end, value::Value},
    error::Result,
};
use std::ops::Bound;

/// Which rows a scan returns.
///
/// A bound has values for one or more of the key columns that follow the prefix. To read the next page, give those of the last row to
/// [`after`](LocalScan::after), or to [`before`](LocalScan::before) in a descending scan.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct LocalScan<'a> {
    pub(super) prefix: &'a [Value],
    lower: Bound<&'a [Value]>,
    upper: Bound<&'a [Value]>,
    is_descending: bool,
    limit: usize,
}

impl<'a> LocalScan<'a> {
    /// The first `limit` rows whose primary key begins with `prefix`, which is usually the partition key.
    pub fn new(prefix: &'a [Value], limit: usize) -> LocalScan<'a> {
        LocalScan { prefix, lower: Bound::Unbounded, upper: Bound::Unbounded, is_descending: false, limit }
    }

    /// Sets an inclusive lower bound.
    pub fn at_least(self, values: &'a [Value]) -> LocalScan<'a> {
        LocalScan { lower: Bound::Included(values), ..self }
    }

    /// Sets an exclusive lower bound.
    pub fn after(self, values: &'a [Value]) -> LocalScan<'a> {
        LocalScan { lower: Bound::Excluded(values), ..self }
    }

    /// Sets an inclusive upper bound.
    pub fn at_most(self, values: &'a [Value]) -> LocalScan<'a> {
        LocalScan { upper: Bound::Included(values), ..self }
    }

    /// Sets an exclusive upper bound.
    pub fn before(self, values: &'a [Value]) -> LocalScan<'a> {
        LocalScan { upper: Bound::Excluded(values), ..self }
    }

    /// Begins with the greatest key.
    pub fn descending(self) -> LocalScan<'a> {
        LocalScan { is_descending: true, ..self }
    }

    /// The text of its statement, to which it adds the parameters. It refuses a scan that may reach another core.
    pub(super) fn text(&self, shape: &Shape, statement: &mut Statement) -> Result<String> {
        let prefix = shape.stored_prefix(self.prefix)?;
        let rest = &shape.key[prefix.len()..];
        let (lower, upper) = (converted(shape, rest, self.lower)?, converted(shape, rest, self.upper)?);
        if prefix.len() >= shape.placing {
            shape.check_leads(shape.locate_stored(&prefix, &mut Vec::new())?)?;
        } else {
            self.check_range(shape, &[&prefix[..], &lower[..]].concat(), &[&prefix[..], &upper[..]].concat())?;
        }
        let mut text = format!("SELECT * FROM {} WHERE {}", shape.sql_name, statement.filter(shape, &prefix, &[])?);
        for (bound, values, sign) in [(self.lower, lower, '>'), (self.upper, upper, '<')] {
            let list =
                Vec::from_iter(rest.iter().zip(values).map(|(at, value)| statement.parameter(shape, *at, value)));
            let equal = if matches!(bound, Bound::Included(_)) { "=" } else { "" };
            if list.len() > 1 {
                // Partitions are pruned by conditions on single columns.
                text += &format!(" AND {} {sign}= {}", shape.names(&rest[..1]), list[0]);
            }
            if !list.is_empty() {
                text += &format!(" AND ({}) {sign}{equal} ({})", shape.names(&rest[..list.len()]), list.join(", "));
            }
        }
        let direction = if self.is_descending { " DESC" } else { "" };
        let order = Vec::from_iter(shape.key.iter().map(|position| shape.names(&[*position]) + direction)).join(", ");
        Ok(format!("{text} ORDER BY {order} LIMIT {}", i64::try_from(self.limit).unwrap_or(i64::MAX)))
    }

    /// Checks the partitions that can have keys between two prefixes of the primary key.
    fn check_range(&self, shape: &Shape, lower: &[Value], upper: &[Value]) -> Result<()> {
        let position = |values: &[Value]| {
            let mut encoded = Vec::new();
            shape.key[..shape.placing]
                .iter()
                .zip(values)
                .for_each(|(at, value)| shape.push_key(*at, value, &mut encoded));
            encoded
        };
        let (first, end) = match self.upper {
            _ if !shape.keyspace.partitioner().is_ordered() => (0, None),
            Bound::Excluded(_) if upper.len() <= shape.placing => {
                (shape.keyspace.pid_at(&position(lower)), Some(position(upper)))
            }
            _ => (shape.keyspace.pid_at(&position(lower)), prefix_end(&position(upper))),
        };
        let partitions = shape.keyspace.partitions()[first..].iter();
        if partitions.take_while(|it| end.as_ref().is_none_or(|end| it.start < *end)).all(|it| shape.leads(it.tablet)) {
            return Ok(());
        }
        Err(refusal("the scan covers partitions of another core").with_hint(
            "Give the whole partition key as the prefix, or visit this core's rows with LocalTable::for_each.",
        ))
    }
}

/// The values of a bound on the columns at these positions; none if there is no bound.
fn converted(shape: &Shape, positions: &[usize], bound: Bound<&[Value]>) -> Result<Vec<Value>> {
    let (Bound::Included(values) | Bound::Excluded(values)) = bound else { return Ok(Vec::new()) };
    if !(1..=positions.len()).contains(&values.len()) || values.iter().any(Value::is_null) {
        return Err(shape.bad_key());
    }
    positions.iter().zip(values).map(|(position, value)| shape.compared(*position, value)).collect()
}
