//! Equi-join: the right side is put in a hash table, the left side probes it. NULL keys match nothing.

use super::{
    aggregate::groups::{Groups, MISSING},
    join::{Candidates, Join, Side},
    joined::{Joiner, NONE, Successors},
    operator::Operator,
};
use crate::{
    base::{
        batch::{Batch, Column},
        types::DataType,
    },
    error::Result,
    sql::{
        expr::{Context, Expr, evaluate_borrowed},
        plan::JoinKind,
    },
};
use std::borrow::Cow;

const _: () = assert!(MISSING == NONE);

pub(crate) type HashJoin = Join<Chains>;

/// The right rows of each key, found by hash.
pub(crate) struct Chains {
    left_keys: Vec<Expr>,
    right_keys: Vec<Expr>,
    /// What keys are compared as.
    types: Vec<DataType>,
    keys: Groups,
    /// First and last right row of each key. Empty while the keys are unique: then the number of a key is that of its row.
    ends: Vec<(u32, u32)>,
    successors: Vec<u32>,
    numbers: Vec<u32>,
}

impl HashJoin {
    pub fn new(
        left: (Box<Operator>, Vec<DataType>),
        right: (Box<Operator>, Vec<DataType>),
        kind: JoinKind,
        keys: &[(Expr, Expr)],
        residual: Option<Expr>,
    ) -> HashJoin {
        let (left_keys, right_keys): (Vec<Expr>, Vec<Expr>) = keys.iter().cloned().unzip();
        let types: Vec<DataType> = right_keys.iter().map(Expr::data_type).collect();
        Join::of(left, right, kind, residual, Chains::new(left_keys, right_keys, types))
    }
}

impl Chains {
    fn new(left_keys: Vec<Expr>, right_keys: Vec<Expr>, types: Vec<DataType>) -> Chains {
        let keys = Groups::set(types.clone());
        Chains { keys, left_keys, right_keys, types, ends: Vec::new(), successors: Vec::new(), numbers: Vec::new() }
    }

    /// Adds the rows of the latest batch, which follow `base` others, to the chains of their keys.
    fn link(&mut self, base: u32) {
        if self.ends.is_empty() {
            self.ends.extend((0..base).map(|row| (row, row)));
        }
        self.ends.resize(self.keys.len(), (NONE, NONE));
        self.successors.resize(base as usize + self.numbers.len(), NONE);
        for (row, &number) in (base..).zip(&self.numbers) {
            let (first, last) = &mut self.ends[number as usize];
            if *first == NONE {
                *first = row;
            } else {
                self.successors[*last as usize] = row;
            }
            *last = row;
        }
    }
}

impl Candidates for Chains {
    fn add(&mut self, joiner: &mut Joiner, batch: &Batch, context: &Context) -> Result<()> {
        self.keys.assign(&keys(&self.right_keys, batch, context)?, batch.rows, &mut self.numbers);
        if self.keys.len() == joiner.right.rows + batch.rows {
            joiner.add_right(batch);
        } else if joiner.only_existence() {
            // One row of each key is enough.
            joiner.add_right(&batch.take(self.keys.fresh()));
        } else {
            self.link(joiner.right.rows as u32);
            joiner.add_right(batch);
        }
        Ok(())
    }

    fn finish(&mut self, joiner: &mut Joiner) {
        self.keys.seal();
        let successors = std::mem::take(&mut self.successors);
        joiner.successors = if self.ends.is_empty() { Successors::Single } else { Successors::Chains(successors) };
    }

    fn bytes(&self) -> usize {
        let links = self.ends.capacity() * size_of::<(u32, u32)>() + self.successors.capacity() * size_of::<u32>();
        self.keys.bytes() + links
    }

    fn renewed(&self) -> Chains {
        Chains::new(self.left_keys.clone(), self.right_keys.clone(), self.types.clone())
    }

    fn keys(&self, side: Side) -> Option<(&[Expr], &[DataType])> {
        let keys = match side {
            Side::Left => &self.left_keys,
            Side::Right => &self.right_keys,
        };
        Some((keys, &self.types))
    }

    fn starts(&mut self, _joiner: &Joiner, batch: &Batch, context: &Context) -> Result<Vec<u32>> {
        let columns = keys(&self.left_keys, batch, context)?;
        let mut starts = Vec::new();
        self.keys.find(&columns, batch.rows, &mut starts);
        if !self.ends.is_empty() {
            starts.iter_mut().for_each(|start| *start = self.ends.get(*start as usize).map_or(NONE, |ends| ends.0));
        }
        for nulls in columns.iter().filter_map(|column| column.nulls.as_ref()) {
            nulls.ones().for_each(|row| starts[row] = NONE);
        }
        Ok(starts)
    }
}

fn keys<'a>(expressions: &[Expr], batch: &'a Batch, context: &'a Context) -> Result<Vec<Cow<'a, Column>>> {
    expressions.iter().map(|expression| evaluate_borrowed(expression, batch, context)).collect()
}
