//! A hash join that reads its small side first, and has the scans of the large side drop the rows without one of its keys.

use super::{
    Step,
    halves::Halves,
    hash_join::HashJoin,
    inner::Inner,
    lookup_join::distinct_keys,
    operator::{Environment, Operator},
};
use crate::{
    base::{batch::Batch, types::DataType, value::Value},
    error::Result,
    sql::plan::coordinated::{FILTER_ROWS_MAX, RuntimeFilter},
};

pub(crate) struct FilteredJoin {
    /// The small side, and then the join.
    current: Box<Operator>,
    outer_types: Vec<DataType>,
    inner: Inner,
    filter: RuntimeFilter,
    /// The rows of the small side so far; `None` once the join has them.
    collected: Option<Batch>,
    held: usize,
}

impl FilteredJoin {
    pub fn new(outer: Box<Operator>, outer_types: Vec<DataType>, inner: Inner, filter: RuntimeFilter) -> FilteredJoin {
        FilteredJoin { current: outer, outer_types, inner, filter, collected: Some(Batch::default()), held: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        while let Some(collected) = &mut self.collected {
            match self.current.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => {
                    collected.append(&batch);
                    environment.memory.note(&mut self.held, collected.bytes());
                    if collected.rows > FILTER_ROWS_MAX || environment.memory.is_tight(self.held) {
                        self.join(false, environment)?;
                    }
                }
                Step::Done => self.join(true, environment)?,
                other => return Ok(other),
            }
        }
        self.current.next(environment)
    }

    /// Starts the large side: with a filter if the small side `is_complete`, and else for all of its rows.
    fn join(&mut self, is_complete: bool, environment: &mut Environment) -> Result<()> {
        let (collected, RuntimeFilter { key, is_outer_left, kind, keys, residual, .. }) =
            (self.collected.take().unwrap_or_default(), &self.filter);
        match is_complete.then(|| distinct_keys(key, &collected, &environment.context)).transpose()? {
            None => self.inner.start(vec![Value::Null], environment),
            Some(values) if values.is_empty() => self.inner.skip(environment),
            Some(values) => self.inner.start(vec![Value::array(values)], environment),
        }
        let rest = std::mem::replace(&mut self.current, Box::new(self.inner.reader()));
        let outer = if is_complete { Halves::only(collected) } else { Halves::before(collected, rest) };
        let outer = (Box::new(Operator::Halves(outer)), self.outer_types.clone());
        let inner = (Box::new(self.inner.reader()), self.inner.types.clone());
        let (left, right) = if *is_outer_left { (outer, inner) } else { (inner, outer) };
        *self.current = Operator::HashJoin(Box::new(HashJoin::new(left, right, *kind, keys, residual.clone())));
        environment.memory.change(&mut self.held, 0)
    }
}
