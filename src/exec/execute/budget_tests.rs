//! Operators whose rows take several times the budget: they give what they give without one, stay within it, and can be preempted.

use super::{
    memory::Budget,
    testing::{Ran, Row, Runner, column, key, kinds, random_rows, run, sorted, source},
    tests::{JOIN_KINDS, aggregation, call},
};
use crate::{
    base::{
        fiber::Fiber,
        generate::Generator,
        limits::BATCH_ROWS,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Aggregate, Comparison, Context, Expr, function::AggregateFunction},
        plan::{
            AggregateMode, JoinKind, Node, SortKey,
            coordinated::Operation,
            window::{Computed, Exclusion, Frame, FrameBound, FrameUnits, Window, WindowCall, WindowFunction},
        },
    },
};

const BUDGET_BYTES: usize = 3 << 19;
const TEXT_BYTES: usize = 1000;
/// Rows that take four times the budget.
const ROWS: usize = 4 * BUDGET_BYTES / TEXT_BYTES;

type Sources<'a> = [(&'a [DataType], &'a [Row])];

fn types() -> Vec<DataType> {
    kinds(&[TypeKind::Int8, TypeKind::Int8, TypeKind::Text])
}

/// Rows of a key, their number and a long text.
fn rows(count: usize, key_of: impl Fn(i64) -> Option<i64>) -> Vec<Row> {
    let row = |number: i64| {
        let text = Value::text(format!("{:x<TEXT_BYTES$}", number * 7919 % 1000));
        vec![key_of(number).map_or(Value::Null, Value::Int8), Value::Int8(number), text]
    };
    (0..count as i64).map(row).collect()
}

/// Runs a plan within the budget, and checks that it spills, and that no block is left behind.
fn run_bounded(plan: &Node, sources: &Sources<'_>) -> Ran {
    let budget = Budget::new(BUDGET_BYTES);
    let mut runner = Runner::new(plan, sources, Context::default(), budget.clone()).unwrap();
    while runner.step(50).unwrap() {
        assert!(budget.used() <= BUDGET_BYTES, "{} bytes are held", budget.used());
    }
    assert!(runner.ran.blocks > 0, "nothing was spilled");
    assert_eq!((budget.used(), runner.unread_blocks()), (0, 0));
    runner.ran
}

fn compare(operator: Comparison, left: usize, right: usize, data_type: DataType) -> Expr {
    Expr::Compare { operator, left: Box::new(column(left, data_type)), right: Box::new(column(right, data_type)) }
}

/// The same join by hash, by merge and by loop. Its keys are the first columns, one for each of `order`.
fn joins(types: &[DataType], kind: JoinKind, order: &[SortKey], residual: Option<Expr>) -> [Node; 3] {
    let keys: Vec<(Expr, Expr)> = order.iter().map(|key| (key.expression.clone(), key.expression.clone())).collect();
    let equal = (0..order.len()).map(|key| compare(Comparison::Equal, key, types.len() + key, types[key]));
    let condition = Some(Expr::And(equal.chain(residual.clone()).collect()));
    let side = || Box::new(source(types));
    [
        Node::HashJoin { left: side(), right: side(), kind, keys: keys.clone(), residual: residual.clone() },
        Node::MergeJoin { left: side(), right: side(), kind, keys, order: order.to_vec(), residual },
        Node::LoopJoin { left: side(), right: side(), kind, condition },
    ]
}

fn sort(types: &[DataType], rows: &[Row], keys: &[SortKey]) -> Vec<Row> {
    run(&Node::Sort { input: Box::new(source(types)), keys: keys.to_vec() }, &[(types, rows)], BATCH_ROWS).unwrap()
}

#[test]
fn a_merge_join_gives_the_rows_of_a_hash_join_in_order() {
    let mut random = Generator::new(51);
    let shapes: [&[TypeKind]; 4] = [
        &[TypeKind::Int4],
        &[TypeKind::Bpchar],
        &[TypeKind::Numeric, TypeKind::Text],
        &[TypeKind::Float8, TypeKind::Date],
    ];
    for round in 0..144 {
        let (shape, kind) = (shapes[round % 4], JOIN_KINDS[round / 4 % 6]);
        let types = [kinds(shape), kinds(&[TypeKind::Int4])].concat();
        let direction = |position| key(position, types[position], random.below(2) == 0, random.below(2) == 0);
        let order: Vec<SortKey> = (0..shape.len()).map(direction).collect();
        let [left, right] = [(); 2].map(|()| {
            let count = [0, 3, 40, 150][random.below(4)];
            sort(&types, &random_rows(&mut random, &types, count), &order)
        });
        let last = shape.len();
        let residual = (random.below(2) == 0).then(|| compare(Comparison::Less, last, types.len() + last, types[last]));
        let [hashed, merged, _] = joins(&types, kind, &order, residual);
        let sources: &Sources<'_> = &[(&types, &left), (&types, &right)];
        let found = run(&merged, sources, [1, 7, 1000][random.below(3)]).unwrap();
        if !matches!(kind, JoinKind::Right | JoinKind::Full) {
            assert_eq!(sort(&super::output_types(&merged), &found, &order), found, "{kind:?} {order:?}");
        }
        assert_eq!(sorted(found), sorted(run(&hashed, sources, 100).unwrap()), "{kind:?} {order:?}");
    }
}

/// The steps give an array, a ranked bitmap and a hash table, at both ends of the integers and between them.
#[test]
fn a_hash_join_of_integers_gives_the_rows_of_a_loop_however_dense_they_are() {
    let (mut random, types) = (Generator::new(52), kinds(&[TypeKind::Int8, TypeKind::Int8]));
    let order = [key(0, types[0], false, false)];
    for round in 0..108 {
        let (step, kind) = ([1, 37, 1 << 40][round % 3], JOIN_KINDS[round / 3 % 6]);
        let (first, is_unique) = ([i64::MIN, -50, i64::MAX - 199 * step][round / 18 % 3], round < 54);
        let row =
            |number: usize, key: Option<i64>| vec![key.map_or(Value::Null, Value::Int8), Value::Int8(number as i64)];
        let right: Vec<Row> = (0..120)
            .map(|number| {
                let place = if is_unique { number * 77 % 200 } else { random.below(200) };
                row(number, (number % 40 != 7).then_some(first + place as i64 * step))
            })
            .collect();
        let left: Vec<Row> = (0..260)
            .map(|number| {
                let offset = (number as i64 - 30) * step + random.below(4) as i64 / 3;
                row(number, (number % 50 != 9).then_some(first.wrapping_add(offset)))
            })
            .collect();
        let residual = (random.below(2) == 0).then(|| compare(Comparison::Greater, 1, 3, types[1]));
        let [hashed, _, looped] = joins(&types, kind, &order, residual);
        let sources: &Sources<'_> = &[(&types, &left), (&types, &right)];
        let expected = sorted(run(&looped, sources, BATCH_ROWS).unwrap());
        assert!(!expected.is_empty());
        assert_eq!(sorted(run(&hashed, sources, [7, 1000][random.below(2)]).unwrap()), expected, "round {round}");
    }
}

#[test]
fn a_merge_join_reads_no_further_than_its_limit_needs() {
    let (types, rows) = (types(), rows(2000, Some));
    let [_, merged, _] = joins(&types, JoinKind::Inner, &[key(0, types[0], false, false)], None);
    let limit = Some(Expr::Literal { value: Value::Int8(5), data_type: types[0] });
    let plan = Node::Limit { input: Box::new(merged), limit, offset: None };
    let sources: &Sources<'_> = &[(&types, &rows), (&types, &rows)];
    let mut runner = Runner::new(&plan, sources, Context::default(), Budget::unlimited()).unwrap();
    while runner.step(20).unwrap() {}
    assert_eq!(runner.ran.rows.len(), 5);
    assert!(runner.ran.measured.iter().all(|operator| operator.rows <= 40));
}

#[test]
fn joins_take_a_key_with_more_rows_than_fit() {
    let types = types();
    let order = [key(0, types[0], false, false)];
    let right = sort(
        &types,
        &rows(ROWS, |number| (number % 100 != 1).then_some(if number % 10 == 0 { number / 10 } else { 7 })),
        &order,
    );
    let mut left = rows(30, |number| (number != 3).then_some(if number % 3 == 0 { 7 } else { number * 30 }));
    // Left rows of the long run match in its first part, in its last part, or not at all.
    left.iter_mut().for_each(|row| row[1] = Value::Int8(row[1].as_integer().unwrap() * (ROWS as i64 / 27) + 2));
    let left = sort(&types, &left, &order);
    let sources: &Sources<'_> = &[(&types, &left), (&types, &right)];
    for kind in JOIN_KINDS {
        let plans = joins(&types, kind, &order, Some(compare(Comparison::Equal, 1, 4, types[1])));
        let expected = sorted(run(&plans[0], sources, BATCH_ROWS).unwrap());
        assert!(!expected.is_empty());
        for (method, plan) in plans.iter().enumerate() {
            assert!(sorted(run_bounded(plan, sources).rows) == expected, "{kind:?} join {method}");
        }
    }
}

#[test]
fn collecting_aggregates_need_memory_for_one_group() {
    let (types, rows) = (types(), rows(ROWS, |number| Some(number % 150)));
    let texts = call("array_agg", Some((2, types[2])));
    let backwards = vec![key(2, types[2], true, false)];
    let cases = [
        vec![texts.clone(), call("count", None)],
        vec![Aggregate { order_by: backwards.clone(), ..texts.clone() }, call("array_agg", Some((1, types[1])))],
        vec![Aggregate { distinct: true, order_by: backwards, ..texts }],
    ];
    for aggregates in cases {
        let plan = aggregation(source(&types), AggregateMode::Single, &[(0, types[0])], &aggregates);
        let sources: &Sources<'_> = &[(&types, &rows)];
        assert!(sorted(run_bounded(&plan, sources).rows) == sorted(run(&plan, sources, BATCH_ROWS).unwrap()));
    }
}

#[test]
fn a_hypothetical_row_is_placed_in_a_group_that_does_not_fit() {
    let (types, rows) = (types(), rows(ROWS, Some));
    let flag = Expr::Literal { value: Value::Bool(false), data_type: DataType::of(TypeKind::Bool) };
    let hypothetical = Expr::Literal { value: rows[5][2].clone(), data_type: types[2] };
    let position = Aggregate {
        function: AggregateFunction::HypotheticalPosition,
        arguments: vec![column(2, types[2]), hypothetical, flag.clone(), flag],
        distinct: false,
        filter: None,
        order_by: vec![key(2, types[2], false, false)],
        data_type: DataType::of(TypeKind::Record),
    };
    let mut before: Vec<&Value> = rows.iter().map(|row| &row[2]).filter(|text| **text < rows[5][2]).collect();
    let (count, peers) = (before.len(), rows.iter().filter(|row| row[2] == rows[5][2]).count());
    before.sort();
    before.dedup();
    let expected = [count, before.len(), peers, ROWS].map(|count| Value::Int8(count as i64));
    let plan = aggregation(source(&types), AggregateMode::Single, &[], &[position]);
    assert_eq!(run_bounded(&plan, &[(&types, &rows)]).rows, [[Value::Record(expected.into())]]);
}

/// A window by the first column, in the order of the second.
fn window(types: &[DataType], calls: Vec<WindowCall>) -> Node {
    let (partition, order) = (vec![key(0, types[0], false, false)], vec![key(1, types[1], false, false)]);
    Node::Sequential {
        input: Box::new(source(types)),
        operation: Box::new(Operation::Window(Window { partition, order, calls })),
    }
}

#[test]
fn a_spilled_partition_gives_the_results_of_one_in_memory() {
    let types = types();
    // A short partition, a long one, many short ones, and a long one at the end; peer groups of 1 to 40 rows.
    let mut rows = rows(ROWS, |number| Some(if (3..4500).contains(&number) { 3 } else { number.min(4600) }));
    rows.iter_mut().for_each(|row| {
        row[1] = Value::Int8(row[1].as_integer().map(|it| if it % 200 < 40 { it / 200 * 200 } else { it }).unwrap())
    });
    let (int4, number) = (DataType::of(TypeKind::Int4), || column(1, types[1]));
    let offset = |count| Expr::Literal { value: Value::Int8(count), data_type: types[1] };
    let frame = |units, start, end, exclusion| {
        let range_key = (units == FrameUnits::Range).then(|| key(1, types[1], false, false));
        Frame { units, start, end, exclusion, range_key }
    };
    let (before, after) = (|count| FrameBound::Preceding(offset(count)), |count| FrameBound::Following(offset(count)));
    let frames = [
        Frame::default(),
        frame(FrameUnits::Rows, FrameBound::Unbounded, FrameBound::Unbounded, Exclusion::NoOthers),
        frame(FrameUnits::Rows, before(700), after(3), Exclusion::CurrentRow),
        frame(FrameUnits::Groups, after(1), after(20), Exclusion::NoOthers),
        frame(FrameUnits::Range, before(45), FrameBound::Unbounded, Exclusion::Ties),
    ];
    let function = |function, arguments, data_type, frame: &Frame| WindowCall {
        computed: Computed::Function(function, arguments),
        frame: frame.clone(),
        data_type,
    };
    let mut calls = vec![
        function(WindowFunction::DenseRank, Vec::new(), types[1], &frames[0]),
        function(WindowFunction::CumeDist, Vec::new(), DataType::of(TypeKind::Float8), &frames[0]),
        function(
            WindowFunction::Ntile,
            vec![Expr::Literal { value: Value::Int4(7), data_type: int4 }],
            int4,
            &frames[0],
        ),
        function(
            WindowFunction::Lead,
            vec![number(), Expr::Literal { value: Value::Int4(900), data_type: int4 }],
            types[1],
            &frames[0],
        ),
    ];
    for frame in &frames {
        let sum = call("sum", Some((1, types[1])));
        calls.push(WindowCall { data_type: sum.data_type, computed: Computed::Aggregate(sum), frame: frame.clone() });
        calls.push(function(WindowFunction::LastValue, vec![number()], types[1], frame));
    }
    let (plan, sources): (_, &Sources<'_>) = (window(&types, calls), &[(&types, &rows)]);
    let (found, expected) = (run_bounded(&plan, sources).rows, run(&plan, sources, BATCH_ROWS).unwrap());
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert_eq!((&found[..2], &found[3..]), (&expected[..2], &expected[3..]));
    }
}

/// The longest step of each plan does work for all rows at once. In a fiber it must be cut into slices.
#[test]
fn long_steps_are_preempted() {
    const COUNT: i64 = 200_000;
    let types = kinds(&[TypeKind::Int8, TypeKind::Int8]);
    let rows: Vec<Row> = (0..COUNT).map(|number| vec![Value::Int8(0), Value::Int8(number * 7919 % COUNT)]).collect();
    let count = call("count", None);
    let frame = Frame { end: FrameBound::Unbounded, ..Frame::default() };
    let counted = WindowCall { data_type: count.data_type, computed: Computed::Aggregate(count), frame };
    let plans = [
        Node::Sort { input: Box::new(source(&types)), keys: vec![key(1, types[1], false, false)] },
        Node::Distinct { input: Box::new(source(&types)) },
        Node::Limit {
            input: Box::new(window(&types, vec![counted])),
            limit: Some(Expr::Literal { value: Value::Int8(1), data_type: types[0] }),
            offset: None,
        },
    ];
    let sources: &Sources<'_> = &[(&types, &rows)];
    for plan in &plans {
        let mut runner = Runner::new(plan, sources, Context::default(), Budget::unlimited()).unwrap();
        let (mut most_slices, mut goes_on) = (0, true);
        while goes_on {
            let (mut fiber, mut slices) = (Fiber::new(|| runner.step(BATCH_ROWS).unwrap()).unwrap(), 0);
            goes_on = std::iter::repeat_with(|| fiber.resume()).inspect(|_| slices += 1).flatten().next().unwrap();
            most_slices = most_slices.max(slices);
        }
        assert!(most_slices >= 10, "{most_slices} slices: {plan:?}");
    }
}
