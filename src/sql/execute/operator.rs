//! All operators behind one enum, and building them from a plan.

use super::{
    Input, Source, Step,
    aggregate::HashAggregate,
    append::Append,
    apply::Apply,
    distinct::Distinct,
    filter::Filter,
    generate::Generate,
    halves::Halves,
    hash_join::HashJoin,
    limit::Limit,
    loop_join::LoopJoin,
    measure::{Clock, Measured, Watched},
    memory::Memory,
    portions::Portions,
    project::Project,
    sample::Sample,
    sort::Sort,
    source::Read,
    spill::{Spill, Usage},
    top_n::TopN,
    values::Values,
};
use crate::{
    base::{fiber, types::DataType},
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::{Node, Scan},
    },
};
use std::sync::Arc;

/// Work of one call of an operator, and of one value passing through it, in the units of [`fiber::charge`].
const STEP_UNITS: usize = 100;
const CELL_UNITS: usize = 2;

/// What operators share.
pub(crate) struct Environment {
    pub context: Arc<Context>,
    pub inputs: Vec<Input>,
    pub memory: Memory,
    pub spill: Spill,
    /// Batches that operators may still take in before they let the driver breathe.
    pub budget: usize,
    /// Of a plan that is watched.
    pub clock: Option<Clock>,
    /// By operator, in preorder; empty for a plan that is not watched.
    pub measured: Vec<Measured>,
    /// Operators above the one that waits for rows it had put aside, of a plan that is watched.
    pub waiting: Vec<usize>,
}

/// What building a plan comes upon.
#[derive(Default)]
pub(crate) struct Leaves {
    pub sources: Vec<Source>,
    /// How many operators there are, if they are watched.
    pub operators: Option<usize>,
    /// The operators above what is being built, and those above each source.
    pub path: Vec<usize>,
    pub paths: Vec<Vec<usize>>,
}

impl Environment {
    /// Counts a batch that an operator kept to itself. When it says `true` the operator answers with an empty batch, so
    /// that the driver can give others a turn and see a cancel request.
    pub fn is_spent(&mut self) -> bool {
        self.budget = self.budget.saturating_sub(1);
        self.budget == 0
    }
}

/// An operator with its inputs.
pub(crate) enum Operator {
    Read(Read),
    Values(Values),
    Generate(Box<Generate>),
    Filter(Filter),
    Project(Project),
    Apply(Box<Apply>),
    Aggregate(Box<HashAggregate>),
    Sort(Box<Sort>),
    TopN(Box<TopN>),
    Limit(Limit),
    Distinct(Box<Distinct>),
    HashJoin(Box<HashJoin>),
    LoopJoin(Box<LoopJoin>),
    Append(Append),
    Sample(Box<Sample>),
    Halves(Halves),
    Watched(Watched),
}

fn is_correlated(expr: &Expr) -> bool {
    crate::sql::plan::expressions::any(expr, &|part| matches!(part, Expr::Correlated { .. }))
}

impl Operator {
    /// Builds the operators of a plan; its leaves are added to `sources` in preorder.
    pub fn build(node: &Node, context: &Context, sources: &mut Leaves) -> Result<Operator> {
        fiber::charge(STEP_UNITS);
        let number = sources.operators;
        sources.operators = number.map(|number| number + 1);
        sources.path.extend(number);
        let operator = fiber::recurse(|| Operator::build_one(node, context, sources))?;
        sources.path.pop();
        Ok(match number {
            None => operator,
            Some(number) => Operator::Watched(Watched { operator: Box::new(operator), number }),
        })
    }

    fn build_one(node: &Node, context: &Context, sources: &mut Leaves) -> Result<Operator> {
        let mut input = |node: &Node| Operator::build(node, context, sources).map(Box::new);
        Ok(match node {
            Node::Filter { input: below, predicate } => {
                let portions = Portions::default();
                Operator::Filter(Filter { input: input(below)?, predicate: predicate.clone(), portions })
            }
            Node::Project { input: below, expressions } if expressions.iter().any(is_correlated) => {
                let (width, input) = (super::output_types(below).len(), input(below)?);
                let source = |number, slots: &[usize], types: Vec<DataType>| {
                    sources.paths.push(sources.path.clone());
                    sources.sources.push(Source::Subquery { number, slots: slots.to_vec(), types });
                    sources.sources.len() - 1
                };
                Operator::Apply(Box::new(Apply::new(input, width, expressions, source)))
            }
            Node::Project { input: below, expressions } => {
                let portions = Portions::default();
                Operator::Project(Project { input: input(below)?, expressions: expressions.clone(), portions, held: 0 })
            }
            Node::Aggregate { input: below, mode, groups, aggregates } => {
                let below = (input(below)?, super::output_types(below));
                Operator::Aggregate(Box::new(HashAggregate::new(below.0, below.1, *mode, groups, aggregates)?))
            }
            Node::Sort { input: below, keys } => Operator::Sort(Box::new(Sort::new(input(below)?, keys.clone()))),
            Node::TopN { input: below, keys, limit } => {
                Operator::TopN(Box::new(TopN::new(input(below)?, keys.clone(), limit, context)?))
            }
            Node::Limit { input: below, limit, offset } => {
                Operator::Limit(Limit::new(input(below)?, limit.as_ref(), offset.as_ref(), context)?)
            }
            Node::Distinct { input: below } => {
                Operator::Distinct(Box::new(Distinct::new(input(below)?, &super::output_types(below))))
            }
            Node::HashJoin { left, right, kind, keys, residual } => Operator::HashJoin(Box::new(HashJoin::new(
                (input(left)?, super::output_types(left)),
                (input(right)?, super::output_types(right)),
                *kind,
                keys,
                residual.clone(),
            ))),
            Node::LoopJoin { left, right, kind, condition } => Operator::LoopJoin(Box::new(LoopJoin::new(
                (input(left)?, super::output_types(left)),
                (input(right)?, super::output_types(right)),
                *kind,
                condition.clone(),
            ))),
            Node::Append { inputs } => {
                let operators = inputs.iter().map(|node| Operator::build(node, context, sources));
                Operator::Append(Append::new(operators.collect::<Result<Vec<_>>>()?))
            }
            Node::Sample { input: below, seed } => {
                Operator::Sample(Box::new(Sample::new(input(below)?, &super::output_types(below), *seed)))
            }
            Node::Values { rows, types } => Operator::Values(Values::new(rows.clone(), types.clone())),
            Node::Generate { generator, types } => {
                Operator::Generate(Box::new(Generate::new(generator.clone(), types.clone())))
            }
            Node::Scan(scan) => Operator::leaf(sources, Source::Scan(scan.clone()), Some(scan)),
            Node::Gather(gather) => Operator::leaf(sources, Source::Gather(gather.clone()), None),
            Node::Virtual { relation, columns, types } => {
                let (relation, columns, types) = (relation.clone(), columns.clone(), types.clone());
                Operator::leaf(sources, Source::Virtual { relation, columns, types }, None)
            }
        })
    }

    fn leaf(Leaves { sources, path, paths, .. }: &mut Leaves, source: Source, scan: Option<&Scan>) -> Operator {
        let number = sources.len();
        paths.push(path.clone());
        sources.push(source);
        let filter = scan.and_then(|scan| scan.filter.clone());
        Operator::Read(Read { number, filter, portions: Portions::default() })
    }

    /// The next rows, possibly none in a batch.
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let step = fiber::recurse(|| self.next_of(environment))?;
        // For what the operator above does with the rows: hashing, copying, comparing.
        if let Step::Batch(batch) = &step {
            fiber::charge(STEP_UNITS + batch.rows * batch.columns.len().max(1) * CELL_UNITS);
        }
        Ok(step)
    }

    /// What it has needed so far.
    pub fn usage(&self) -> Usage {
        match self {
            Operator::Sort(operator) => operator.usage(),
            Operator::TopN(operator) => operator.usage(),
            Operator::Aggregate(operator) => operator.usage(),
            Operator::Distinct(operator) => operator.usage(),
            Operator::HashJoin(operator) => operator.usage(),
            _ => Usage::default(),
        }
    }

    fn next_of(&mut self, environment: &mut Environment) -> Result<Step> {
        match self {
            Operator::Read(operator) => operator.next(environment),
            Operator::Values(operator) => operator.next(environment),
            Operator::Generate(operator) => operator.next(environment),
            Operator::Filter(operator) => operator.next(environment),
            Operator::Project(operator) => operator.next(environment),
            Operator::Apply(operator) => operator.next(environment),
            Operator::Aggregate(operator) => operator.next(environment),
            Operator::Sort(operator) => operator.next(environment),
            Operator::TopN(operator) => operator.next(environment),
            Operator::Limit(operator) => operator.next(environment),
            Operator::Distinct(operator) => operator.next(environment),
            Operator::HashJoin(operator) => operator.next(environment),
            Operator::LoopJoin(operator) => operator.next(environment),
            Operator::Append(operator) => operator.next(environment),
            Operator::Sample(operator) => operator.next(environment),
            Operator::Halves(operator) => operator.next(environment),
            Operator::Watched(operator) => operator.next(environment),
        }
    }
}
