//! For tests: plans over rows that are at hand, and naive models of what they should give.

use super::{
    Clock, Executor, Measured, Step,
    memory::Budget,
    spill::{BlockId, Work},
};
use crate::{
    base::{
        batch::Batch,
        generate::Generator,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::{Node, SortKey},
    },
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

pub(crate) type Row = Vec<Value>;

/// A leaf that a test feeds.
pub(crate) fn source(types: &[DataType]) -> Node {
    let columns = (0..types.len()).collect();
    Node::Virtual { relation: "test".to_owned(), columns, types: types.to_vec() }
}

pub(crate) fn column(position: usize, data_type: DataType) -> Expr {
    Expr::Column { position, data_type }
}

pub(crate) fn key(position: usize, data_type: DataType, descending: bool, nulls_first: bool) -> SortKey {
    SortKey { expression: column(position, data_type), descending, nulls_first }
}

pub(crate) fn kinds(kinds: &[TypeKind]) -> Vec<DataType> {
    kinds.iter().map(|&kind| DataType::of(kind)).collect()
}

/// Runs a plan over the rows of its sources, fed in pieces of `piece` rows.
pub(crate) fn run(plan: &Node, sources: &[(&[DataType], &[Row])], piece: usize) -> Result<Vec<Row>> {
    run_with(plan, sources, piece, Context::default())
}

pub(crate) fn run_with(
    plan: &Node,
    sources: &[(&[DataType], &[Row])],
    piece: usize,
    context: Context,
) -> Result<Vec<Row>> {
    run_within(plan, sources, piece, context, Budget::unlimited()).map(|ran| ran.rows)
}

/// What a plan gave, and how.
#[derive(Default)]
pub(crate) struct Ran {
    pub rows: Vec<Row>,
    /// Blocks that were put aside.
    pub blocks: usize,
    pub measured: Vec<Measured>,
}

/// Runs a plan; blocks that operators put aside are kept here.
pub(crate) fn run_within(
    plan: &Node,
    sources: &[(&[DataType], &[Row])],
    piece: usize,
    context: Context,
    budget: Budget,
) -> Result<Ran> {
    let mut runner = Runner::new(plan, sources, context, budget.clone())?;
    while runner.step(piece)? {}
    assert_eq!(runner.executor.memory_bytes(), 0, "memory was not given back");
    assert_eq!(budget.used(), 0, "memory was not given back");
    Ok(runner.ran)
}

/// A plan on its way.
pub(crate) struct Runner<'a> {
    executor: Executor,
    sources: &'a [(&'a [DataType], &'a [Row])],
    /// Rows that sources were given.
    fed: Vec<usize>,
    kept: BTreeMap<BlockId, Vec<u8>>,
    pub ran: Ran,
}

impl<'a> Runner<'a> {
    pub fn new(
        plan: &Node,
        sources: &'a [(&'a [DataType], &'a [Row])],
        context: Context,
        budget: Budget,
    ) -> Result<Runner<'a>> {
        let clock: Clock = Rc::new(|| Duration::ZERO);
        let executor = Executor::within(plan, Arc::new(context), budget, Some(clock))?;
        assert_eq!(executor.sources().len(), sources.len());
        let fed = vec![0; sources.len()];
        Ok(Runner { executor, sources, fed, kept: BTreeMap::new(), ran: Ran::default() })
    }

    /// Goes on, feeding at most `piece` rows; false at the end.
    pub fn step(&mut self, piece: usize) -> Result<bool> {
        match self.executor.next()? {
            Step::Done => {
                self.ran.measured = self.executor.measured().to_vec();
                return Ok(false);
            }
            Step::Spill => self.carry_out(),
            Step::Batch(batch) => {
                for column in &batch.columns {
                    assert!(batch.rows == 0 || column.len() == batch.rows, "a column of another length");
                }
                self.ran.rows.extend((0..batch.rows).map(|row| batch.row(row)));
            }
            Step::Need(number) => {
                let (types, rows) = self.sources[number];
                let start = self.fed[number];
                let end = (start + piece).min(rows.len());
                self.fed[number] = end;
                self.executor.feed(number, (start < end).then(|| batch_of(types, &rows[start..end])))?;
            }
        }
        Ok(true)
    }

    /// Blocks that were written, and neither read for the last time nor discarded.
    pub fn unread_blocks(&self) -> usize {
        self.kept.len()
    }

    fn carry_out(&mut self) {
        let work = self.executor.take_work();
        assert!(!work.is_empty(), "there is nothing to do");
        for work in work {
            match work {
                Work::Write(block, bytes) => {
                    assert!(self.kept.insert(block, bytes).is_none(), "a block is written twice");
                    self.ran.blocks += 1;
                }
                Work::Read(block) => self.executor.put_found(block, self.kept.remove(&block).unwrap()),
                Work::Peek(block) => self.executor.put_found(block, self.kept[&block].clone()),
                Work::Discard(block) => assert!(self.kept.remove(&block).is_some(), "a block is freed twice"),
                Work::ReadShared(..) | Work::WriteWorkTable(..) => panic!("these plans have no WITH query"),
            }
        }
        self.executor.work_done(Duration::ZERO);
    }
}

pub(crate) fn batch_of(types: &[DataType], rows: &[Row]) -> Batch {
    let mut batch = Batch::new(types.iter().copied());
    rows.iter().for_each(|row| batch.push_row(row.clone()));
    batch
}

/// A value of a small domain, so that equal ones meet; NULL now and then.
pub(crate) fn small_value(random: &mut Generator, kind: TypeKind) -> Value {
    if random.below(7) == 0 {
        return Value::Null;
    }
    let number = random.below(9) as i64 - 4;
    match kind {
        TypeKind::Bool => Value::Bool(number > 0),
        TypeKind::Int2 => Value::Int2(number as i16),
        TypeKind::Int4 => Value::Int4(number as i32),
        TypeKind::Int8 => Value::Int8(number * 1_000_000_007),
        TypeKind::Float4 => Value::Float4(number as f32 / 2.0),
        TypeKind::Float8 => [Value::Float8(number as f64 / 4.0), Value::Float8(-0.0)][random.below(2)].clone(),
        TypeKind::Numeric => {
            let scale = random.below(3) as i64;
            Value::Numeric(crate::base::numeric::Numeric::new((number * 10_i64.pow(scale as u32)).into(), scale))
        }
        TypeKind::Date => Value::Date(number as i32),
        TypeKind::Timestamp => Value::Timestamp(number * 1_000),
        TypeKind::Timestamptz => Value::Timestamptz(number * 1_000),
        TypeKind::Bpchar => Value::text(["a", "a ", "b", "b  "][random.below(4)]),
        TypeKind::Uuid => Value::Uuid([number as u8; 16]),
        _ => Value::text(["", "a", "b", "ab", "é"][random.below(5)]),
    }
}

pub(crate) fn random_rows(random: &mut Generator, types: &[DataType], count: usize) -> Vec<Row> {
    (0..count).map(|_| types.iter().map(|data_type| small_value(random, data_type.kind)).collect()).collect()
}

/// Rows in an order of their own, to compare results whose order is left open.
pub(crate) fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort();
    rows
}
