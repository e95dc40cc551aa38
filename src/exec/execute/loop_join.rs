//! Join on any condition: each left row meets all right rows.

use super::{
    join::{Candidates, Join, Side},
    joined::{Joiner, NONE},
    operator::Operator,
};
use crate::{
    base::{batch::Batch, types::DataType},
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::JoinKind,
    },
};

pub type LoopJoin = Join<All>;

/// Every right row is a candidate of every left one.
pub struct All;

impl LoopJoin {
    pub fn new(
        left: (Box<Operator>, Vec<DataType>),
        right: (Box<Operator>, Vec<DataType>),
        kind: JoinKind,
        condition: Option<Expr>,
    ) -> LoopJoin {
        Join::of(left, right, kind, condition, All)
    }
}

impl Candidates for All {
    fn add(&mut self, joiner: &mut Joiner, batch: &Batch, _context: &Context) -> Result<()> {
        joiner.add_right(batch);
        Ok(())
    }

    fn finish(&mut self, _joiner: &mut Joiner) {}

    fn bytes(&self) -> usize {
        0
    }

    fn renewed(&self) -> All {
        All
    }

    fn keys(&self, _side: Side) -> Option<(&[Expr], &[DataType])> {
        None
    }

    fn starts(&mut self, joiner: &Joiner, batch: &Batch, _context: &Context) -> Result<Vec<u32>> {
        Ok(vec![if joiner.right.rows > 0 { 0 } else { NONE }; batch.rows])
    }
}
