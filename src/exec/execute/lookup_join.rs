//! The index lookup join: collects a batch of outer rows, has the inner plan read the rows with their keys, and joins the two.

use super::{
    Step,
    aggregate::groups::Groups,
    halves::Halves,
    hash_join::HashJoin,
    inner::Inner,
    operator::{Environment, Operator},
    search_join::SearchJoin,
    sort::Sort,
};
use crate::{
    base::{batch::Batch, limits::BATCH_ROWS, types::DataType, value::Value},
    error::Result,
    sql::{
        expr::{Context, Expr, evaluate},
        plan::coordinated::Lookup,
    },
};

pub(crate) struct LookupJoin {
    /// `None` once it has ended.
    outer: Option<Box<Operator>>,
    outer_types: Vec<DataType>,
    inner: Inner,
    lookup: Lookup,
    /// Outer rows that wait for their lookup.
    waiting: Batch,
    /// Outer rows that the next lookup is for.
    batch_rows: usize,
    /// The join of the current batch.
    joining: Option<Operator>,
    held: usize,
}

impl LookupJoin {
    pub fn new(outer: Box<Operator>, outer_types: Vec<DataType>, inner: Inner, lookup: Lookup) -> LookupJoin {
        let (waiting, batch_rows) = (Batch::default(), lookup.first_rows.clamp(1, BATCH_ROWS));
        LookupJoin { outer: Some(outer), outer_types, inner, lookup, waiting, batch_rows, joining: None, held: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if let Some(joining) = &mut self.joining {
                match joining.next(environment)? {
                    Step::Done => self.joining = None,
                    step => return Ok(step),
                }
            }
            let is_full =
                self.waiting.rows >= self.batch_rows || self.waiting.bytes() >= environment.memory.batch_bytes();
            match &mut self.outer {
                Some(outer) if !is_full => match outer.next(environment)? {
                    Step::Batch(batch) if batch.rows > 0 => {
                        self.waiting.append(&batch);
                        environment.memory.change(&mut self.held, self.waiting.bytes())?;
                    }
                    Step::Done => self.outer = None,
                    other => return Ok(other),
                },
                _ if self.waiting.rows > 0 => self.look_up(environment)?,
                _ => return environment.memory.change(&mut self.held, 0).map(|()| Step::Done),
            }
        }
    }

    fn look_up(&mut self, environment: &mut Environment) -> Result<()> {
        let batch = self.waiting.slice(0, self.batch_rows);
        self.waiting = self.waiting.slice(batch.rows, self.waiting.rows);
        self.batch_rows = (4 * self.batch_rows).min(BATCH_ROWS);

        let Lookup { key, kind, keys, residual, search, order, .. } = &self.lookup;
        let values = distinct_keys(key, &batch, &environment.context)?;
        match values.is_empty() {
            true => self.inner.skip(environment),
            false => self.inner.start(vec![Value::array(values)], environment),
        }

        let left = (Box::new(Operator::Halves(Halves::only(batch))), self.outer_types.clone());
        let right = (Box::new(self.inner.reader()), self.inner.types.clone());
        let join = match search {
            None => Operator::HashJoin(Box::new(HashJoin::new(left, right, *kind, keys, residual.clone()))),
            Some(search) => Operator::SearchJoin(Box::new(SearchJoin::new(
                left,
                right,
                *kind,
                (&keys[..], search),
                residual.clone(),
            ))),
        };
        // Batches follow each other in order, but a hash join may reorder the rows of one.
        self.joining = Some(match order.is_empty() {
            true => join,
            false => Operator::Sort(Box::new(Sort::new(Box::new(join), order.clone()))),
        });
        Ok(())
    }
}

/// The different values of a key among some rows, without NULL.
pub(super) fn distinct_keys(key: &Expr, batch: &Batch, context: &Context) -> Result<Vec<Value>> {
    if batch.rows == 0 {
        return Ok(Vec::new());
    }
    let (column, mut distinct) = (evaluate(key, batch, context)?, Groups::set(vec![key.data_type()]));
    distinct.assign(&[&column], batch.rows, &mut Vec::new());
    Ok(distinct.fresh().iter().map(|&row| column.value(row as usize)).filter(|value| !value.is_null()).collect())
}
