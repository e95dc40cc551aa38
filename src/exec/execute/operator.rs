//! All operators behind one enum, and building them from a plan.

use super::{
    Input, Source, Step,
    aggregate::HashAggregate,
    append::Append,
    apply::Apply,
    batched_lateral::BatchedLateral,
    demand,
    distinct::Distinct,
    filter::Filter,
    generate::Generate,
    halves::Halves,
    hash_join::HashJoin,
    incremental::{Chunked, Chunks},
    inner::Inner,
    lateral::LateralJoin,
    limit::{Limit, Stop},
    lock_rows::{LockRows, filter_with_effects},
    lookup_join::LookupJoin,
    loop_join::LoopJoin,
    measure::{Clock, Measured, Watched},
    memory::Memory,
    merge_append::MergeAppend,
    merge_join::MergeJoin,
    portions::Portions,
    project::Project,
    recursive::RecursiveUnion,
    row_by_row::RowByRow,
    runtime_filter::FilteredJoin,
    sample::Sample,
    search_join::SearchJoin,
    set_functions::Unfold,
    sort::Sort,
    source::Read,
    spill::{Run, Spill, Usage},
    table_sample::Sampling,
    top_n::TopN,
    values::Values,
    window::{WindowAggregate, numbering::Numbering},
};
use crate::{
    base::{fiber, types::DataType},
    error::{Error, Result},
    sql::{
        expr::{
            Aggregate, Context, Expr,
            context::Draws,
            function::Function,
            functions::{locks::locks_or_notifies, routines::calls_routine, sequences::draws_value},
        },
        plan::{
            Node, Scan,
            coordinated::{Batching, Nesting, Operation},
            expressions::{RoutineCalls, any, effects, of_aggregate, sequences_drawn, walk},
        },
    },
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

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
    /// Rows that the running operator is certain to take from its input (`demand.rs`).
    pub wanted: u64,
    /// The same of the source that was read last.
    pub wanted_of_source: u64,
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
    /// A limit may stop reading what is being built before its end.
    pub is_limited: bool,
    /// See [`Executor::may_change_settings`](super::Executor::may_change_settings).
    pub may_change_settings: bool,
}

impl Leaves {
    /// Gives a source of the operator that is being built its number.
    fn add(&mut self, source: Source) -> usize {
        self.paths.push(self.path.clone());
        self.sources.push(source);
        self.sources.len() - 1
    }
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
    LockRows(Box<LockRows>),
    Project(Project),
    Apply(Box<Apply>),
    Aggregate(Box<HashAggregate>),
    Sort(Box<Sort>),
    TopN(Box<TopN>),
    Incremental(Box<Chunked>),
    /// The input of the operators that `Incremental` runs.
    Chunk(Rc<RefCell<Chunks>>),
    Limit(Limit),
    Stop(Box<Stop>),
    Distinct(Box<Distinct>),
    HashJoin(Box<HashJoin>),
    LoopJoin(Box<LoopJoin>),
    /// Only within a lookup join.
    SearchJoin(Box<SearchJoin>),
    MergeJoin(Box<MergeJoin>),
    /// Rows that another operator has spilled.
    Spilled(Run),
    Append(Append),
    MergeAppend(Box<MergeAppend>),
    Sample(Box<Sample>),
    Window(Box<WindowAggregate>),
    Numbering(Box<Numbering>),
    Unfold(Box<Unfold>),
    Sampling(Box<Sampling>),
    Lateral(Box<LateralJoin>),
    BatchedLateral(Box<BatchedLateral>),
    Recursive(Box<RecursiveUnion>),
    Lookup(Box<LookupJoin>),
    Filtered(Box<FilteredJoin>),
    RowByRow(RowByRow),
    Halves(Halves),
    Watched(Watched),
}

fn is_correlated(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::Correlated { .. }))
}

fn has_call(expressions: &[Expr], is_wanted: fn(Function) -> bool) -> bool {
    expressions
        .iter()
        .any(|expr| any(expr, &|part| matches!(part, Expr::Call { function, .. } if is_wanted(*function))))
}

/// Whether the effects of a projection must happen row by row, and only for the rows that are fetched.
pub(super) fn needs_single_rows(expressions: &[Expr], context: &Context) -> bool {
    let subplans = context.correlated.as_deref().unwrap_or_default();
    let is_volatile_subquery = |part: &Expr| matches!(part, Expr::Correlated { number, .. } if subplans.get(*number).is_some_and(|it| it.is_volatile));
    // The clock must be read for a row before the sleep for the next.
    if has_call(expressions, Function::sleeps) && has_call(expressions, Function::reads_clock) {
        return true;
    }
    match expressions.iter().map(effects).sum::<usize>() {
        count @ 2.. => count != sequences_drawn(expressions),
        1 if RoutineCalls::of(expressions) == RoutineCalls::Volatile => true,
        1 if expressions.iter().any(|expr| any(expr, &locks_or_notifies)) => true,
        _ => !subplans.is_empty() && expressions.iter().any(|expr| any(expr, &is_volatile_subquery)),
    }
}

/// The input of an aggregation. It comes row by row if one call may change a setting that another reads for the same row.
fn aggregated_rows(input: Box<Operator>, groups: &[Expr], aggregates: &[Aggregate]) -> Box<Operator> {
    let all = || groups.iter().chain(aggregates.iter().flat_map(of_aggregate));
    if RoutineCalls::of(all()) != RoutineCalls::Volatile {
        return input;
    }
    let mut calls = 0_usize;
    for expr in all() {
        walk(expr, &mut |part| {
            if let Expr::Call { function, .. } = part {
                calls += usize::from(function.reads_settings() || calls_routine(*function));
            }
        });
    }
    if calls > 1 { RowByRow::over(input) } else { input }
}

/// An input of an operator. If that draws from a sequence, it gets only the rows that the statement may draw for at once.
fn paced(input: Operator, reader: &Node, context: &Context) -> Box<Operator> {
    let is_draw = |part: &Expr| matches!(part, Expr::Call { function, .. } if draws_value(*function));
    match context.draws != Draws::None && reader.expressions().into_iter().any(|expr| any(expr, &is_draw)) {
        true => RowByRow::wrap(Box::new(input), context.draws == Draws::ByDemand),
        false => Box::new(input),
    }
}

/// An input with the types of its columns.
fn typed(input: Box<Operator>, plan: &Node) -> (Box<Operator>, Vec<DataType>) {
    (input, super::output_types(plan))
}

impl Operator {
    /// Builds the operators of a plan; its leaves are added to `sources` in preorder.
    pub fn build(node: &Node, context: &Context, sources: &mut Leaves) -> Result<Operator> {
        fiber::charge(STEP_UNITS);
        let number = sources.operators;
        sources.operators = number.map(|number| number + 1);
        sources.path.extend(number);
        let was_limited = sources.is_limited;
        sources.is_limited = match node {
            Node::Limit { limit: Some(_), .. } => true,
            Node::Sequential { operation, .. } if matches!(**operation, Operation::RunCondition(_)) => true,
            Node::Filter { .. } | Node::Project { .. } | Node::Sequential { .. } | Node::Incremental { .. } => {
                was_limited
            }
            Node::MergeAppend { .. } => was_limited,
            _ => false,
        };
        let operator = fiber::recurse(|| Operator::build_one(node, context, sources))?;
        sources.is_limited = was_limited;
        sources.path.pop();
        Ok(match number {
            None => operator,
            Some(number) => Operator::Watched(Watched { operator: Box::new(operator), number }),
        })
    }

    fn build_one(node: &Node, context: &Context, sources: &mut Leaves) -> Result<Operator> {
        let mut input = |below: &Node| Operator::build(below, context, sources).map(|it| paced(it, node, context));
        Ok(match node {
            Node::Filter { input: below, predicate } => Operator::filter((input(below)?, below), predicate, context),
            Node::Project { input: below, expressions } => {
                Operator::projection((input(below)?, below), expressions, context, sources)
            }
            Node::Sequential { input: below, operation } => {
                let input = input(below)?;
                sources.may_change_settings |= matches!(**below, Node::Values { .. })
                    && operation.expressions().into_iter().any(|expr| effects(expr) > 0);
                Operator::sequential(input, operation, sources.is_limited)
            }
            Node::Incremental { input: below, incremental } => {
                let plan = (**incremental).clone();
                Operator::Incremental(Box::new(Chunked::new(input(below)?, super::output_types(below), plan)))
            }
            Node::Nested { outer, inner, nesting } => Operator::nested((input(outer)?, outer), inner, nesting, sources),
            Node::Aggregate { input: below, mode, groups, aggregates } => {
                let below = (aggregated_rows(input(below)?, groups, aggregates), super::output_types(below));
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
            Node::HashJoin { left, right, kind, keys, residual } => {
                let (left, right) = (typed(input(left)?, left), typed(input(right)?, right));
                Operator::HashJoin(Box::new(HashJoin::new(left, right, *kind, keys, residual.clone())))
            }
            Node::LoopJoin { left, right, kind, condition } => {
                let (left, right) = (typed(input(left)?, left), typed(input(right)?, right));
                Operator::LoopJoin(Box::new(LoopJoin::new(left, right, *kind, condition.clone())))
            }
            Node::MergeJoin { left, right, kind, keys, order, residual } => {
                let (left, right) = (typed(input(left)?, left), typed(input(right)?, right));
                Operator::MergeJoin(Box::new(MergeJoin::new(left, right, *kind, (keys, order), residual.clone())))
            }
            Node::Append { inputs } => Operator::Append(Append::new(Operator::build_all(inputs, context, sources)?)),
            Node::MergeAppend { inputs, keys } => {
                Operator::MergeAppend(Box::new(MergeAppend::new(Operator::build_all(inputs, context, sources)?, keys)))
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
            Node::Past(scan) => Operator::leaf(sources, Source::Past(scan.clone()), None),
            Node::Receive(receive) => Operator::leaf(sources, Source::Receive(receive.clone()), None),
            Node::Exchange(_) | Node::Port(_) => return Err(Error::internal("an exchange was not connected")),
            Node::Virtual { relation, columns, types } => {
                let (relation, columns, types) = (relation.clone(), columns.clone(), types.clone());
                Operator::leaf(sources, Source::Virtual { relation, columns, types }, None)
            }
        })
    }

    fn build_all(nodes: &[Node], context: &Context, sources: &mut Leaves) -> Result<Vec<Operator>> {
        nodes.iter().map(|node| Operator::build(node, context, sources)).collect()
    }

    fn filter((input, below): (Box<Operator>, &Node), predicate: &Expr, context: &Context) -> Operator {
        match effects(predicate) {
            0 => Operator::Filter(Filter { input, predicate: predicate.clone(), portions: Portions::default() }),
            _ => filter_with_effects((input, below), predicate, context),
        }
    }

    fn projection(
        (input, below): (Box<Operator>, &Node),
        expressions: &[Expr],
        context: &Context,
        sources: &mut Leaves,
    ) -> Operator {
        let is_row_by_row = needs_single_rows(expressions, context);
        sources.may_change_settings |= is_row_by_row
            && (matches!(below, Node::Values { .. }) || has_call(expressions, Function::changes_settings));
        let input = if is_row_by_row { RowByRow::over(input) } else { input };
        if !expressions.iter().any(is_correlated) {
            return Operator::Project(Project {
                input,
                expressions: expressions.to_vec(),
                portions: Portions::default(),
                held: 0,
            });
        }
        let source = |number, slots: &[usize], types: Vec<DataType>| {
            sources.add(Source::Subquery { number, slots: slots.to_vec(), types })
        };
        Operator::Apply(Box::new(Apply::new(input, super::output_types(below).len(), expressions, source)))
    }

    fn sequential(input: Box<Operator>, operation: &Operation, is_limited: bool) -> Operator {
        match operation.clone() {
            Operation::Window(window) if Numbering::suffices(&window) => {
                Operator::Numbering(Box::new(Numbering::new(input, window)))
            }
            Operation::Window(window) => Operator::Window(Box::new(WindowAggregate::new(input, window, is_limited))),
            // A routine is called only for the rows that are fetched, and finds the results of the earlier ones written. A change
            // of settings holds until its row has passed the operators above.
            Operation::SetFunctions(functions)
                if functions.has_routine() || RoutineCalls::of(operation.expressions()) == RoutineCalls::Volatile =>
            {
                Operator::Unfold(Box::new(Unfold::new(RowByRow::over(input), functions)))
            }
            Operation::SetFunctions(functions) => Operator::Unfold(Box::new(Unfold::new(input, functions))),
            Operation::RunCondition(condition) => {
                Operator::Stop(Box::new(Stop { input, condition, has_failed: false }))
            }
            Operation::TableSample(sample) => Operator::Sampling(Box::new(Sampling::new(input, sample))),
        }
    }

    fn nested(
        (outer, outer_plan): (Box<Operator>, &Node),
        plan: &Arc<Node>,
        nesting: &Nesting,
        sources: &mut Leaves,
    ) -> Operator {
        let is_gated = matches!(nesting, Nesting::Lateral(lateral) if lateral.is_gate);
        let source = sources.add(Source::Inner {
            plan: plan.clone(),
            slots: nesting.slots().to_vec(),
            is_tentative: false,
            is_gated,
        });
        let inner = Inner { source, types: super::output_types(plan) };
        match nesting.clone() {
            Nesting::Lateral(lateral) => {
                sources.may_change_settings |= lateral.is_gate;
                let Batching::Planned(batched) = lateral.batching.clone() else {
                    return Operator::Lateral(Box::new(LateralJoin::new(outer, inner, lateral)));
                };
                let (plan, slots) = (batched.plan.clone(), batched.slots.clone());
                let source = sources.add(Source::Inner { plan, slots, is_tentative: true, is_gated: false });
                let all = Inner { source, types: super::output_types(&batched.plan) };
                Operator::BatchedLateral(Box::new(BatchedLateral::new(outer, inner, all, lateral, batched.rows_min)))
            }
            Nesting::Recursive { is_distinct, .. } => {
                Operator::Recursive(Box::new(RecursiveUnion::new(outer, inner, is_distinct)))
            }
            Nesting::RuntimeFilter(filter) => {
                Operator::Filtered(Box::new(FilteredJoin::new(outer, super::output_types(outer_plan), inner, filter)))
            }
            Nesting::Lookup(lookup) => {
                Operator::Lookup(Box::new(LookupJoin::new(outer, super::output_types(outer_plan), inner, lookup)))
            }
        }
    }

    fn leaf(leaves: &mut Leaves, source: Source, scan: Option<&Scan>) -> Operator {
        let number = leaves.add(source);
        let filter = scan.and_then(|scan| scan.filter.clone());
        Operator::Read(Read { number, filter, portions: Portions::default() })
    }

    /// The next rows, possibly none in a batch.
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        self.next_of_wanted(environment.wanted, environment)
    }

    /// The same for a reader that is certain to take `wanted` more rows.
    pub fn next_of_wanted(&mut self, wanted: u64, environment: &mut Environment) -> Result<Step> {
        let of_reader = std::mem::replace(&mut environment.wanted, demand::of_input(self, wanted));
        let step = fiber::recurse(|| self.next_of(environment));
        environment.wanted = of_reader;
        let step = step?;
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
            Operator::Incremental(operator) => operator.usage(),
            Operator::Aggregate(operator) => operator.usage(),
            Operator::Distinct(operator) => operator.usage(),
            Operator::HashJoin(operator) => operator.usage(),
            Operator::LoopJoin(operator) => Some(operator.usage()).filter(|it| it.disk_bytes > 0).unwrap_or_default(),
            Operator::MergeJoin(operator) => operator.usage(),
            Operator::Window(operator) => operator.usage(),
            Operator::Recursive(operator) => operator.usage(),
            _ => Usage::default(),
        }
    }

    fn next_of(&mut self, environment: &mut Environment) -> Result<Step> {
        match self {
            Operator::Read(operator) => {
                environment.wanted_of_source = environment.wanted;
                operator.next(environment)
            }
            Operator::LockRows(operator) => operator.next(environment),
            Operator::Values(operator) => operator.next(environment),
            Operator::Generate(operator) => operator.next(environment),
            Operator::Filter(operator) => operator.next(environment),
            Operator::Project(operator) => operator.next(environment),
            Operator::Apply(operator) => operator.next(environment),
            Operator::Aggregate(operator) => operator.next(environment),
            Operator::Sort(operator) => operator.next(environment),
            Operator::TopN(operator) => operator.next(environment),
            Operator::Incremental(operator) => operator.next(environment),
            Operator::Chunk(chunks) => chunks.borrow_mut().next(environment),
            Operator::Limit(operator) => operator.next(environment),
            Operator::Stop(operator) => operator.next(environment),
            Operator::Distinct(operator) => operator.next(environment),
            Operator::HashJoin(operator) => operator.next(environment),
            Operator::LoopJoin(operator) => operator.next(environment),
            Operator::SearchJoin(operator) => operator.next(environment),
            Operator::MergeJoin(operator) => operator.next(environment),
            Operator::Spilled(run) => environment.spill.read(run).map(Step::from),
            Operator::Append(operator) => operator.next(environment),
            Operator::MergeAppend(operator) => operator.next(environment),
            Operator::Sample(operator) => operator.next(environment),
            Operator::Window(operator) => operator.next(environment),
            Operator::Numbering(operator) => operator.next(environment),
            Operator::Unfold(operator) => operator.next(environment),
            Operator::Sampling(operator) => operator.next(environment),
            Operator::Lateral(operator) => operator.next(environment),
            Operator::BatchedLateral(operator) => operator.next(environment),
            Operator::Recursive(operator) => operator.next(environment),
            Operator::Lookup(operator) => operator.next(environment),
            Operator::Filtered(operator) => operator.next(environment),
            Operator::RowByRow(operator) => operator.next(environment),
            Operator::Halves(operator) => operator.next(environment),
            Operator::Watched(operator) => operator.next(environment),
        }
    }
}
