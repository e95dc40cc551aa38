//! What does not fit in memory gives the same as what does.

use super::{
    memory::Budget,
    testing::{Ran, Row, Runner, column, key, kinds, random_rows, run, run_within, small_value, sorted, source},
    tests::{JOIN_KINDS, aggregation, all_aggregates, call, nearly_same},
};
use crate::{
    base::{
        generate::Generator,
        limits::{BATCH_ROWS, OPERATOR_BYTES_MIN},
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{
            Aggregate, Comparison, Context, Expr,
            function::{self, Function},
        },
        plan::{AggregateMode, JoinKind, Node, SortKey},
    },
};

const KINDS: [TypeKind; 14] = [
    TypeKind::Bool,
    TypeKind::Int2,
    TypeKind::Int4,
    TypeKind::Int8,
    TypeKind::Float4,
    TypeKind::Float8,
    TypeKind::Numeric,
    TypeKind::Date,
    TypeKind::Timestamp,
    TypeKind::Timestamptz,
    TypeKind::Bpchar,
    TypeKind::Uuid,
    TypeKind::Text,
    TypeKind::Text,
];

/// Rows of every type with NULLs and many equal values; the last column is longer, the first tells rows apart.
fn rows(random: &mut Generator, count: usize) -> (Vec<DataType>, Vec<Row>) {
    let types = [&kinds(&[TypeKind::Int8])[..], &kinds(&KINDS)].concat();
    let mut rows = random_rows(random, &types, count);
    for (number, row) in rows.iter_mut().enumerate() {
        row[0] = Value::Int8(number as i64);
        if let Some(Value::Text(text)) = row.last_mut() {
            let length = random.below(40);
            *text = text.repeat(length).into();
        }
    }
    (types, rows)
}

/// As little memory as there can be.
fn tiny() -> Context {
    Context { work_memory_bytes: 1, ..Context::default() }
}

fn run_tiny(plan: &Node, sources: &[(&[DataType], &[Row])], piece: usize) -> Ran {
    let ran = run_within(plan, sources, piece, tiny(), Budget::unlimited()).unwrap();
    assert!(ran.blocks > 0, "nothing was put aside");
    let usage = ran.measured.iter().map(|measured| measured.usage);
    let most = usage.clone().map(|usage| usage.memory_bytes).max().unwrap() as usize;
    assert!(most < 5 * OPERATOR_BYTES_MIN, "an operator held {most} bytes");
    assert!(usage.map(|usage| usage.disk_bytes).max().unwrap() > 0);
    ran
}

fn sort(types: &[DataType], keys: Vec<SortKey>) -> Node {
    Node::Sort { input: Box::new(source(types)), keys }
}

#[test]
fn a_sort_of_runs_is_as_stable_as_one_in_memory() {
    let mut random = Generator::new(41);
    for piece in [10, 100, BATCH_ROWS, 2000] {
        let (types, rows) = rows(&mut random, 12_000);
        let keys: Vec<SortKey> = (0..1 + random.below(3))
            .map(|_| {
                let position = 1 + random.below(types.len() - 1);
                key(position, types[position], random.below(2) == 0, random.below(2) == 0)
            })
            .collect();
        let plan = sort(&types, keys);
        let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
        let expected = run(&plan, &sources, BATCH_ROWS).unwrap();
        assert_eq!(run_tiny(&plan, &sources, piece).rows, expected);
    }
}

#[test]
fn many_runs_are_merged_in_several_rounds() {
    let types = kinds(&[TypeKind::Int4, TypeKind::Int8, TypeKind::Text]);
    let mut random = Generator::new(42);
    let rows: Vec<Row> = (0..60_000)
        .map(|number| vec![small_value(&mut random, TypeKind::Int4), Value::Int8(number), Value::text("x".repeat(100))])
        .collect();
    let plan = sort(&types, vec![key(0, types[0], true, true)]);
    let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
    let ran = run_tiny(&plan, &sources, BATCH_ROWS);
    let usage = ran.measured[0].usage;
    assert!(usage.parts > 20, "{} runs", usage.parts);
    assert!(usage.disk_bytes > 60_000 * 115 * 3 / 2, "every row is written about twice");
    assert_eq!(ran.rows, run(&plan, &sources, BATCH_ROWS).unwrap());
}

#[test]
fn first_rows_that_do_not_fit_are_sorted_on_disk() {
    let mut random = Generator::new(47);
    let (types, rows) = rows(&mut random, 12_000);
    let keys = vec![key(3, types[3], true, false), key(14, types[14], false, true)];
    let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
    let expected = run(&sort(&types, keys.clone()), &sources, BATCH_ROWS).unwrap();
    for wanted in [5_000, 11_999, 20_000] {
        let limit = Expr::Literal { value: Value::Int8(wanted), data_type: types[0] };
        let plan = Node::TopN { input: Box::new(source(&types)), keys: keys.clone(), limit };
        let found = run_tiny(&plan, &sources, 500).rows;
        assert_eq!(found, expected[..(wanted as usize).min(expected.len())]);
    }
}

#[test]
fn keys_are_computed_once() {
    let types = kinds(&[TypeKind::Int8, TypeKind::Text]);
    let rows: Vec<Row> = (0..20_000).map(|number| vec![Value::Int8(number), Value::text("x".repeat(50))]).collect();
    let random = Expr::Call {
        function: function::resolve("random", &[]).unwrap().function,
        arguments: Vec::new(),
        data_type: DataType::of(TypeKind::Float8),
    };
    let negated = Expr::Call { function: Function::Negate, arguments: vec![column(0, types[0])], data_type: types[0] };
    let by = |expression: Expr| vec![SortKey { expression, descending: false, nulls_first: false }];
    let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
    let shuffled = run_tiny(&sort(&types, by(random)), &sources, BATCH_ROWS).rows;
    assert_ne!(shuffled, rows);
    assert_eq!(super::testing::sorted(shuffled), rows);
    let backwards = run_tiny(&sort(&types, by(negated)), &sources, BATCH_ROWS).rows;
    assert!(backwards.iter().eq(rows.iter().rev()));
}

/// The same rows with only so many values in the first column.
fn grouped(mut rows: Vec<Row>, groups: i64) -> Vec<Row> {
    for row in &mut rows {
        row[0] = Value::Int8(row[0].as_integer().unwrap() * 7919 % groups);
    }
    rows
}

#[test]
fn groups_that_do_not_fit_are_aggregated_all_the_same() {
    let mut random = Generator::new(43);
    let (types, rows) = rows(&mut random, 12_000);
    let last = types.len() - 1;
    let mut aggregates = all_aggregates(&types[..8]);
    aggregates.push(call("array_agg", Some((last, types[last]))));
    aggregates.push(Aggregate { distinct: true, ..call("count", Some((3, types[3]))) });
    let shapes: [(&[usize], i64, usize); 5] = [
        (&[0], 12_000, 100),
        (&[0, 3], 5_000, BATCH_ROWS),
        (&[last, 0], 7_000, 1000),
        (&[7, 0, last], 9_000, 10),
        (&[11, 0], 3_000, 2000),
    ];
    for (keys, groups, piece) in shapes {
        let rows = grouped(rows.clone(), groups);
        let keys: Vec<(usize, DataType)> = keys.iter().map(|&key| (key, types[key])).collect();
        let plan = aggregation(source(&types), AggregateMode::Single, &keys, &aggregates);
        let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
        let expected = sorted(run(&plan, &sources, BATCH_ROWS).unwrap());
        let ran = run_within(&plan, &sources, piece, tiny(), Budget::unlimited()).unwrap();
        assert!(ran.blocks > 0 && ran.measured[0].usage.parts > 1, "{keys:?}: nothing was put aside");
        assert_eq!(sorted(ran.rows), expected);
    }
}

#[test]
fn partial_groups_go_out_when_there_is_no_room() {
    let mut random = Generator::new(44);
    let (types, rows) = rows(&mut random, 12_000);
    let rows = grouped(rows, 6_000);
    let aggregates = all_aggregates(&types[..7]);
    let groups = [(0, types[0])];
    let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
    let single = aggregation(source(&types), AggregateMode::Single, &groups, &aggregates);
    let expected = sorted(run(&single, &sources, 500).unwrap());
    let partial = aggregation(source(&types), AggregateMode::Partial, &groups, &aggregates);
    let ran = run_within(&partial, &sources, 500, tiny(), Budget::unlimited()).unwrap();
    assert_eq!(ran.blocks, 0, "states go on instead of to the disk");
    assert!(ran.rows.len() > 6_000, "groups came in several pieces");
    let state_types = super::output_types(&partial);
    let last = aggregation(source(&state_types), AggregateMode::Final, &groups, &aggregates);
    let found = sorted(run_tiny(&last, &[(&state_types, &ran.rows)], 300).rows);
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert!(nearly_same(found, expected), "{found:?}\n{expected:?}");
    }
}

#[test]
fn computed_keys_are_put_aside_with_their_rows() {
    let types = kinds(&[TypeKind::Int8, TypeKind::Text]);
    let rows: Vec<Row> = (0..20_000).map(|number| vec![Value::Int8(number), Value::text("x".repeat(50))]).collect();
    let random = Expr::Call {
        function: function::resolve("random", &[]).unwrap().function,
        arguments: Vec::new(),
        data_type: DataType::of(TypeKind::Float8),
    };
    let groups = vec![random, column(1, types[1])];
    let aggregates = vec![call("count", None)];
    let plan = Node::Aggregate { input: Box::new(source(&types)), mode: AggregateMode::Single, groups, aggregates };
    let found = run_tiny(&plan, &[(&types, &rows)], BATCH_ROWS).rows;
    assert_eq!(found.len(), 20_000);
    assert!(found.iter().all(|row| row[2] == Value::Int8(1)));
}

#[test]
fn distinct_rows_are_told_apart_on_disk_too() {
    let mut random = Generator::new(45);
    for (groups, width) in [(12_000, 1), (4_000, 3), (40, 15)] {
        let (types, rows) = rows(&mut random, 12_000);
        let (types, mut rows) = (types[..width].to_vec(), grouped(rows, groups));
        rows.iter_mut().for_each(|row| row.truncate(width));
        let plan = Node::Distinct { input: Box::new(source(&types)) };
        let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
        let expected = sorted(run(&plan, &sources, BATCH_ROWS).unwrap());
        assert_eq!(sorted(run_tiny(&plan, &sources, 333).rows), expected);
    }
}

fn hash_join(types: &[DataType], kind: JoinKind, keys: &[usize], residual: Option<Expr>) -> Node {
    let keys = keys.iter().map(|&key| (column(key, types[key]), column(key, types[key]))).collect();
    let (left, right) = (Box::new(source(types)), Box::new(source(types)));
    Node::HashJoin { left, right, kind, keys, residual }
}

#[test]
fn joins_of_parts_give_what_joins_in_memory_give() {
    let mut random = Generator::new(46);
    for (round, kind) in JOIN_KINDS.into_iter().chain(JOIN_KINDS).enumerate() {
        let (types, left) = rows(&mut random, 3_000);
        let (_, right) = rows(&mut random, 6_000);
        let last = types.len() - 1;
        let (left, mut right) = (grouped(left, 2_500), grouped(right, 3_500));
        // Rows that meet nothing for their NULLs: more than fit.
        right.iter_mut().step_by(3).for_each(|row| row[0] = Value::Null);
        let residual = Expr::Compare {
            operator: Comparison::Less,
            left: Box::new(column(3, types[3])),
            right: Box::new(column(types.len() + 3, types[3])),
        };
        let keys: &[usize] = if round % 3 == 0 { &[0, last] } else { &[0] };
        let plan = hash_join(&types, kind, keys, (round % 2 == 0).then_some(residual));
        let sources: [(&[DataType], &[Row]); 2] = [(&types, &left), (&types, &right)];
        let expected = sorted(run(&plan, &sources, BATCH_ROWS).unwrap());
        assert!(!expected.is_empty());
        let ran = run_tiny(&plan, &sources, [77, 1000][round % 2]);
        assert!(ran.measured[0].usage.parts > 16, "{:?}", ran.measured[0].usage);
        assert_eq!(sorted(ran.rows), expected, "{kind:?} join by {keys:?}");
    }
}

#[test]
fn a_key_of_too_many_rows_is_joined_in_passes() {
    let types = kinds(&[TypeKind::Int8, TypeKind::Text]);
    let row = |key: i64| vec![Value::Int8(key), Value::text("x".repeat(100))];
    let left: Vec<Row> = (0..100).map(row).collect();
    // One in ten has a key of its own.
    let right: Vec<Row> = (0..20_000).map(|number| row(if number % 10 == 0 { number } else { 7 })).collect();
    let plan = hash_join(&types, JoinKind::Inner, &[0], None);
    let sources: [(&[DataType], &[Row]); 2] = [(&types, &left), (&types, &right)];
    let context = Context { memory_bytes_max: 1 << 20, ..tiny() };
    let ran = run_within(&plan, &sources, BATCH_ROWS, context, Budget::unlimited()).unwrap();
    assert!(ran.blocks > 0);
    assert_eq!(ran.rows.len(), 18_000 + 10);
}

#[test]
fn what_cannot_be_split_ends_with_an_error() {
    let types = kinds(&[TypeKind::Int8, TypeKind::Text]);
    let rows: Vec<Row> = (0..40_000).map(|number| vec![Value::Int8(number), Value::text("x".repeat(50))]).collect();
    let members = call("array_agg", Some((1, types[1])));
    let plan = aggregation(source(&types), AggregateMode::Single, &[], &[members]);
    let context = Context { memory_bytes_max: 1 << 20, ..tiny() };
    let error = run_within(&plan, &[(&types, &rows)], BATCH_ROWS, context, Budget::unlimited()).err().unwrap();
    assert_eq!(error.state().as_str(), "53200");
    assert!(error.hint().is_some());
}

#[test]
fn distinct_in_an_aggregate_spills() {
    let types = kinds(&[TypeKind::Int8]);
    let rows: Vec<Row> = (0..60_000).map(|number| vec![Value::Int8(number % 40_000)]).collect();
    let different = Aggregate { distinct: true, ..call("count", Some((0, types[0]))) };
    let plan = aggregation(source(&types), AggregateMode::Single, &[], &[different]);
    assert_eq!(run_tiny(&plan, &[(&types, &rows)], BATCH_ROWS).rows, [[Value::Int8(40_000)]]);
}

#[test]
fn statements_share_the_memory_of_a_core() {
    let types = kinds(&[TypeKind::Int8, TypeKind::Text]);
    let rows: Vec<Row> =
        (0..30_000_i64).map(|number| vec![Value::Int8(number * 7919 % 30_000), Value::text("x".repeat(50))]).collect();
    let sources: [(&[DataType], &[Row]); 1] = [(&types, &rows)];
    let plans = [
        sort(&types, vec![key(0, types[0], false, false)]),
        aggregation(source(&types), AggregateMode::Single, &[(0, types[0])], &[call("min", Some((1, types[1])))]),
        Node::Distinct { input: Box::new(source(&types)) },
    ];
    // One of them would fit, all of them do not; each may hold much.
    let budget = Budget::new(6 << 20);
    let start = |plan: &Node| Runner::new(plan, &sources, Context::default(), budget.clone()).unwrap();
    let mut runners: Vec<Runner<'_>> = plans.iter().chain(&plans).map(start).collect();
    let mut going = true;
    while going {
        going = false;
        for runner in &mut runners {
            going |= runner.step(BATCH_ROWS).unwrap();
            assert!(budget.used() <= budget.limit());
        }
    }
    assert_eq!(budget.used(), 0);
    assert!(runners.iter().any(|runner| runner.ran.blocks > 0));
    for (runner, plan) in runners.into_iter().zip(plans.iter().chain(&plans)) {
        assert_eq!(sorted(runner.ran.rows), sorted(run(plan, &sources, BATCH_ROWS).unwrap()));
    }
}
