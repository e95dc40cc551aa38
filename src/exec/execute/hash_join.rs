//! Equi-join: the right side is put in a hash table, the left side probes it. NULL keys match nothing.
//!
//! A single integer key may get a [dense index](super::dense_keys) instead of the table.

use super::{
    aggregate::groups::{Groups, MISSING},
    dense_keys::{Collected, DenseIndex, is_integer},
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

pub type HashJoin = Join<Chains>;

/// The right rows of each key, found by hash.
pub(crate) struct Chains {
    left_keys: Vec<Expr>,
    right_keys: Vec<Expr>,
    /// What keys are compared as.
    types: Vec<DataType>,
    /// Set while it is open whether the keys will be hashed.
    collected: Option<Collected>,
    /// Instead of the fields below, once the right side is complete.
    dense: Option<DenseIndex>,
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
        let may_be_dense =
            types.len() == 1 && left_keys.iter().chain(&right_keys).all(|key| is_integer(key.data_type()));
        Chains {
            collected: may_be_dense.then(Collected::default),
            dense: None,
            keys,
            left_keys,
            right_keys,
            types,
            ends: Vec::new(),
            successors: Vec::new(),
            numbers: Vec::new(),
        }
    }

    /// Puts the collected keys in the hash table, and from now on any others.
    fn hash_collected(&mut self) {
        let mut base = 0;
        for column in self.collected.take().into_iter().flat_map(|collected| collected.columns) {
            self.keys.assign(&[&column], column.len(), &mut self.numbers);
            if self.keys.len() < base + column.len() {
                self.link(base as u32);
            }
            base += column.len();
        }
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
        let columns = keys(&self.right_keys, batch, context)?;
        // Where one row of each key is enough, the hash table drops the others as they come.
        self.collected.take_if(|_| joiner.only_existence());
        if let Some(collected) = &mut self.collected {
            columns.into_iter().for_each(|column| collected.add(column.into_owned()));
            joiner.add_right(batch);
            return Ok(());
        }
        self.keys.assign(&columns, batch.rows, &mut self.numbers);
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
        if let Some(collected) = self.collected.take_if(|collected| collected.is_dense()) {
            let (index, successors) = collected.index();
            (self.dense, joiner.successors) = (Some(index), successors);
            return;
        }
        self.hash_collected();
        self.keys.seal();
        let successors = std::mem::take(&mut self.successors);
        joiner.successors = if self.ends.is_empty() { Successors::Single } else { Successors::Chains(successors) };
    }

    fn bytes(&self) -> usize {
        let links = self.ends.capacity() * size_of::<(u32, u32)>() + self.successors.capacity() * size_of::<u32>();
        let unhashed =
            self.collected.as_ref().map_or(0, Collected::bytes) + self.dense.as_ref().map_or(0, DenseIndex::bytes);
        self.keys.bytes() + links + unhashed
    }

    fn settle(&mut self) {
        if self.collected.as_ref().is_some_and(|collected| !collected.is_dense()) {
            self.hash_collected();
        }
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
        match self.dense.as_ref().zip(columns.first()) {
            Some((index, keys)) => starts = index.starts(keys),
            None => self.keys.find(&columns, batch.rows, &mut starts),
        }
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
