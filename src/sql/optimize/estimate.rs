//! How many rows come out of a plan, guessed from what is known of tables and columns.

use super::{
    descend,
    selectivity::{self, Facts},
};
use crate::{
    base::{fiber, value::Value},
    catalog::Table,
    sql::{
        expr::{Comparison, Expr},
        plan::{
            Generator, JoinKind,
            coordinated::{Nesting, Operation},
            expressions::{columns_of, move_columns},
            logical::Logical,
            statistics::{self, Statistics},
        },
        system::estimates,
    },
};

/// Part of left rows that have a match on a condition about which nothing is known.
const SEMI_SELECTIVITY: f64 = 0.5;
/// See [`combinations`].
const CORRELATED_POWER: f64 = 0.75;
/// Different values of a computed expression.
const EXPRESSION_DISTINCT: f64 = 200.0;
/// Rows of a set-returning function.
const GENERATED_ROWS: f64 = 1000.0;

/// Results of a set-returning function for each row of a table, and rows of one iteration of a recursive query.
const FAN_OUT: f64 = 10.0;
/// Iterations of a recursive query.
pub const ITERATIONS: f64 = 10.0;
/// Keeps the products of many joins finite.
const ROWS_MAX: f64 = 1e100;

/// Rows that the operators of a plan put out: a tree of the same shape, made in one pass.
pub struct Rows {
    pub rows: f64,
    pub inputs: Vec<Rows>,
}

/// Rows that a plan puts out.
pub fn rows(plan: &Logical, known: &dyn Statistics) -> f64 {
    tree(plan, known).rows
}

/// Rows that each operator of a plan puts out.
pub fn tree(plan: &Logical, known: &dyn Statistics) -> Rows {
    let inputs: Vec<Rows> = plan.inputs().into_iter().map(|input| descend(|| tree(input, known))).collect();
    let of_inputs: Vec<f64> = inputs.iter().map(|input| input.rows).collect();
    Rows { rows: rows_over(plan, &of_inputs, known).min(ROWS_MAX), inputs }
}

/// Rows that an operator puts out over inputs of so many rows.
fn rows_over(plan: &Logical, inputs: &[f64], known: &dyn Statistics) -> f64 {
    let below = inputs.first().copied().unwrap_or(1.0);
    match plan {
        Logical::Scan { table, columns, filter, .. } => {
            let all = statistics::rows(known, table);
            (all * selectivity(filter, table, columns, known)).max(1.0)
        }
        Logical::Virtual { relation, .. } => estimates::rows(relation),
        Logical::Generate { generator: Generator::WorkTable(_), .. } => FAN_OUT,
        Logical::Generate {
            generator: Generator::Unnest(Expr::Literal { value: Value::Array(array), .. }), ..
        } => array.values.len().max(1) as f64,
        Logical::Generate { generator: Generator::Unnest(_), .. } => FAN_OUT,
        Logical::Generate { .. } => GENERATED_ROWS,
        Logical::Sequential { operation, .. } => match **operation {
            Operation::SetFunctions(_) => below * FAN_OUT,
            Operation::Window(_) | Operation::TableSample(_) => below,
        },
        Logical::Nested { nesting, .. } => {
            let of_run = inputs.get(1).copied().unwrap_or(1.0);
            if let Nesting::Recursive { .. } = **nesting {
                below + ITERATIONS * of_run
            } else {
                below * of_run.max(1.0)
            }
        }
        Logical::Values { rows, .. } => rows.len() as f64,
        Logical::Filter { input, predicate } => {
            let kept = selectivity::of_all(predicate, &|position| facts(input, position, known));
            (below * kept).max(1.0)
        }
        Logical::Project { .. } | Logical::Sort { .. } => below,
        Logical::Aggregate { input, groups, .. } => {
            combinations(groups.iter().map(|group| distinct(input, group, known)).collect(), below)
        }
        Logical::Distinct { input } => {
            let columns = (0..input.width()).map(|position| distinct_of_column(input, position, known));
            combinations(columns.collect(), below)
        }
        Logical::Limit { limit, .. } => below.min(literal_count(limit.as_ref())),
        Logical::Join { left, right, kind, condition } => {
            let (left_rows, right_rows) = (below, inputs.get(1).copied().unwrap_or(1.0));
            let of_pairs: f64 = condition.iter().map(|part| join_selectivity(part, left, right, known)).product();
            let joined = left_rows * right_rows * of_pairs;
            let matched = || matched(condition, left, right, left_rows, known);
            match kind {
                JoinKind::Inner => joined.max(1.0),
                JoinKind::Left => joined.max(left_rows),
                JoinKind::Right => joined.max(right_rows),
                JoinKind::Full => joined.max(left_rows + right_rows),
                JoinKind::Semi => matched(),
                JoinKind::Anti => (left_rows - matched()).max(1.0),
            }
        }
        Logical::Append { .. } => inputs.iter().sum(),
    }
}

/// The value of a literal LIMIT; no limit otherwise.
pub fn literal_count(limit: Option<&Expr>) -> f64 {
    match limit {
        Some(Expr::Literal { value: Value::Int8(count), .. }) => *count as f64,
        _ => f64::INFINITY,
    }
}

/// Different combinations of columns with so many different values each. Columns are rarely independent of each other, so
/// each further one counts by its root only.
fn combinations(mut different: Vec<f64>, rows: f64) -> f64 {
    different.sort_by(|a, b| b.total_cmp(a));
    let mut power = 1.0;
    let mut all = 1.0;
    for of_column in different {
        all *= of_column.powf(power);
        power *= CORRELATED_POWER;
    }
    all.min(rows).max(1.0)
}

/// Left rows that have a match.
fn matched(condition: &[Expr], left: &Logical, right: &Logical, left_rows: f64, known: &dyn Statistics) -> f64 {
    let width = left.width();
    let of_part = |part: &Expr| {
        let Expr::Compare { operator: Comparison::Equal, left: a, right: b } = part else { return SEMI_SELECTIVITY };
        let Some((of_left, of_right)) = of_sides(a, b, width) else { return SEMI_SELECTIVITY };
        (distinct(right, &of_right, known) / distinct(left, &of_left, known)).min(1.0)
    };
    (left_rows * condition.iter().map(of_part).product::<f64>()).max(1.0)
}

/// An expression of each side of a join, the right one over the right side's columns.
pub fn of_sides(a: &Expr, b: &Expr, width: usize) -> Option<(Expr, Expr)> {
    let is_left = |expr: &Expr| columns_of(expr).iter().next_back().is_some_and(|&column| column < width);
    let is_right = |expr: &Expr| columns_of(expr).first().is_some_and(|&column| column >= width);
    let (of_left, of_right) = match (is_left(a) && is_right(b), is_left(b) && is_right(a)) {
        (true, _) => (a, b),
        (_, true) => (b, a),
        _ => return None,
    };
    let mut moved = of_right.clone();
    move_columns(&mut moved, &|position| position.saturating_sub(width));
    Some((of_left.clone(), moved))
}

/// Different values of an expression over a plan's output.
pub fn distinct(plan: &Logical, expr: &Expr, known: &dyn Statistics) -> f64 {
    match expr {
        Expr::Column { position, .. } => distinct_of_column(plan, *position, known),
        Expr::Cast { operand, .. } => distinct(plan, operand, known),
        Expr::Literal { .. } | Expr::Parameter { .. } => 1.0,
        _ => EXPRESSION_DISTINCT,
    }
}

/// Different values that are left of `all` when `kept` of `rows` rows are left, drawn at random.
fn left_of(all: f64, rows: f64, kept: f64) -> f64 {
    if kept >= rows || all <= 1.0 {
        return all.min(kept).max(1.0);
    }
    let per_value = (rows / all).max(1.0);
    (all * (1.0 - (1.0 - kept / rows).powf(per_value))).clamp(1.0, kept.max(1.0))
}

/// Where the values of a column come from.
enum Origin<'p> {
    /// A column of an operator that makes it; whether it was grouped by on the way.
    Column { plan: &'p Logical, position: usize, is_grouped: bool },
    /// An expression over a plan's output.
    Computed(&'p Logical, &'p Expr),
}

/// Follows a column of a plan's output down through the operators that pass it on.
fn origin(mut plan: &Logical, mut position: usize) -> Origin<'_> {
    let mut is_grouped = false;
    // Within a tree of joins only the right sides are measured, which are the small ones.
    let mut known_width = None;
    loop {
        fiber::charge(10);
        let width = known_width.take();
        plan = match plan {
            Logical::Filter { input, .. }
            | Logical::Sort { input, .. }
            | Logical::Limit { input, .. }
            | Logical::Distinct { input }
            | Logical::Join { left: input, kind: JoinKind::Semi | JoinKind::Anti, .. } => {
                known_width = width;
                input
            }
            Logical::Project { input, expressions } | Logical::Aggregate { input, groups: expressions, .. }
                if position < expressions.len() =>
            {
                is_grouped |= matches!(plan, Logical::Aggregate { .. });
                let Some(below) = selectivity::column_under_casts(&expressions[position]) else {
                    return Origin::Computed(input, &expressions[position]);
                };
                position = below;
                input
            }
            Logical::Join { left, right, .. } => {
                let left_width = width.map_or_else(|| left.width(), |width: usize| width - right.width());
                if position < left_width {
                    known_width = Some(left_width);
                    left
                } else {
                    position -= left_width;
                    right
                }
            }
            Logical::Sequential { input, .. } | Logical::Nested { outer: input, .. } if position < input.width() => {
                input
            }
            _ => return Origin::Column { plan, position, is_grouped },
        };
    }
}

/// What is known of a column of a plan's output.
pub fn facts<'k>(plan: &Logical, position: usize, known: &'k dyn Statistics) -> Option<Facts<'k>> {
    let Origin::Column { plan: Logical::Scan { table, columns, filter, .. }, position, is_grouped } =
        origin(plan, position)
    else {
        return None;
    };
    let mut facts = stored(table, *columns.get(position)?, known)?;
    if !filter.is_empty() {
        let rows = statistics::rows(known, table);
        facts.distinct = left_of(facts.distinct, rows, rows * selectivity(filter, table, columns, known));
    }
    // After grouping, every value comes as often as any other.
    if is_grouped || filter.iter().any(|part| columns_of(part).contains(&position)) {
        facts.found = None;
    }
    Some(facts)
}

/// What is known of a stored column.
pub fn stored<'k>(table: &Table, column: usize, known: &'k dyn Statistics) -> Option<Facts<'k>> {
    let not_null = table.columns.get(column)?.not_null || table.key_positions().any(|key| key == column);
    let found = statistics::column(known, table, column);
    Some(Facts { found, distinct: statistics::distinct(known, table, column), not_null })
}

/// Only leaves look at row counts: looking at every level would visit a plan as often as it has subplans.
fn distinct_of_column(plan: &Logical, position: usize, known: &dyn Statistics) -> f64 {
    match origin(plan, position) {
        Origin::Computed(input, expr) => descend(|| distinct(input, expr, known)),
        Origin::Column { plan, position, .. } => match plan {
            Logical::Scan { table, .. } => facts(plan, position, known)
                .map_or_else(|| statistics::rows(known, table), |facts| facts.distinct.max(1.0)),
            Logical::Values { rows, .. } => (rows.len() as f64).max(1.0),
            Logical::Virtual { relation, columns, .. } => estimates::distinct(relation, columns.get(position).copied()),
            Logical::Generate { .. } => rows_over(plan, &[], known),
            _ => GENERATED_ROWS,
        },
    }
}

fn join_selectivity(part: &Expr, left: &Logical, right: &Logical, known: &dyn Statistics) -> f64 {
    let width = left.width();
    if let Expr::Compare { operator: Comparison::Equal, left: a, right: b } = part
        && let Some((of_left, of_right)) = of_sides(a, b, width)
    {
        return equal_selectivity((left, &of_left), (right, &of_right), known);
    }
    let of_either = |position: usize| {
        if position < width { facts(left, position, known) } else { facts(right, position - width, known) }
    };
    selectivity::of_all(std::slice::from_ref(part), &of_either)
}

/// Part of the pairs of rows of two plans for which two expressions are equal.
pub fn equal_selectivity(left: (&Logical, &Expr), right: (&Logical, &Expr), known: &dyn Statistics) -> f64 {
    let of = |(plan, expr): (&Logical, &Expr)| {
        selectivity::column_under_casts(expr).and_then(|column| facts(plan, column, known))
    };
    match (of(left), of(right)) {
        (Some(of_left), Some(of_right)) => selectivity::joined(&of_left, &of_right),
        _ => 1.0 / distinct(left.0, left.1, known).max(distinct(right.0, right.1, known)),
    }
}

/// Part of a table's rows for which all conditions hold. `columns` are the positions that conditions name.
pub fn selectivity(filter: &[Expr], table: &Table, columns: &[usize], known: &dyn Statistics) -> f64 {
    selectivity::of_all(filter, &|position| stored(table, *columns.get(position)?, known))
}
