//! Plans for the given parameters: which statements gain from one, and the conditions with values in place of their parameters.
//!
//! A statement is first planned without values. If that plan reads many rows, and values could lead to another index, the statement
//! gets a [`Sensitivity`], and is bound and planned again for each run. Other statements pay one test of an `Option`.
//!
//! Optional conditions (`$1 IS NULL OR a = $1`) often depend only on which parameters are NULL. A statement that runs again and again
//! keeps a plan for each such pattern, if that plan reads few rows and leaves the other values nothing to decide.

use super::or_factors::parts;
use crate::{
    base::{
        batch::value_bytes,
        fiber,
        ids::IndexId,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Table,
    sql::{
        expr::{Context, Expr, constant, function::Function, registry},
        plan::{
            Bound, Generator, Node, Scan,
            estimate::Estimate,
            expressions::{BOOL, any, change, columns_of, is_free_of_columns},
            logical::Logical,
        },
    },
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

/// A scan that costs less takes no longer than planning it again.
const SCAN_COST_MIN: f64 = 200.0;
/// Beside a statement that costs so much, planning it again does not count.
const ALWAYS_COST_MIN: f64 = 10_000.0;
/// Any other is not planned again once so many plans in a row have had the scans of the plan without values.
const UNCHANGED_PLANS_MAX: u32 = 5;
/// A longer value stays a parameter, so that it is not copied into the plan.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// The runs before a statement keeps plans for patterns of NULL, and the most patterns that it remembers.
const RUNS_BEFORE_PATTERNS: u32 = 5;
const PATTERNS_MAX: usize = 6;

/// What a plan may assume of the parameters.
#[derive(Default)]
pub struct Given {
    /// None for the general plan.
    pub values: Vec<Value>,
    /// The plan is for all values with the same [`Pattern`].
    pub only_nulls: bool,
}

/// Which parameters are NULL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pattern(u64);

/// Where the plan of a run comes from.
pub enum PlanChoice<P> {
    /// It was kept for the pattern of the values.
    Kept(Arc<P>),
    /// One is to be made for their pattern, and given to [`Sensitivity::keep`].
    ForPattern(Pattern),
    /// One is to be made for these values alone.
    ForValues,
}

/// Says that a statement may have a better plan for the values of its parameters, and remembers whether it had. `P` is a planned
/// statement.
#[derive(Debug)]
pub struct Sensitivity<P> {
    is_permanent: bool,
    is_required: bool,
    unchanged_plans: AtomicU32,
    runs: AtomicU32,
    /// Each with its plan, unless the other values matter too. There is no room without switches.
    patterns: Vec<OnceLock<(Pattern, Option<Arc<P>>)>>,
}

impl<P> Sensitivity<P> {
    /// That of a statement with these plans. `has_switches` comes from [`has_switches`]. A plan `for_pattern` would replace plans for
    /// all values, so it has none only if it is certain to be as good.
    pub fn of<'p>(
        plans: impl Iterator<Item = (&'p Node, &'p Estimate)>,
        has_switches: bool,
        for_pattern: bool,
    ) -> Option<Self> {
        let (mut is_sensitive, mut cost, cost_min) = (false, 0.0, if for_pattern { 0.0 } else { SCAN_COST_MIN });
        for (plan, estimate) in plans {
            cost += estimate.cost;
            is_sensitive |= any_scan(plan, (estimate, cost_min), &|scan| has_switches || may_use_other_index(scan));
            is_sensitive |= joins_unknown_range(plan, estimate);
        }
        (is_sensitive || for_pattern && cost >= SCAN_COST_MIN).then(|| Sensitivity {
            is_permanent: has_switches || cost >= ALWAYS_COST_MIN,
            is_required: false,
            unchanged_plans: AtomicU32::new(0),
            runs: AtomicU32::new(0),
            patterns: vec![OnceLock::new(); if has_switches { PATTERNS_MAX } else { 0 }],
        })
    }

    /// That of a plan that cannot run itself, because the time of an AS OF SYSTEM TIME differs from run to run.
    pub fn required() -> Self {
        let (unchanged_plans, runs) = Default::default();
        Sensitivity { is_permanent: true, is_required: true, unchanged_plans, runs, patterns: Vec::new() }
    }

    /// Whether it comes from [`Sensitivity::required`].
    pub fn is_required(&self) -> bool {
        self.is_required
    }

    /// How many further plans it may keep.
    pub fn plans_max(&self) -> usize {
        self.patterns.len()
    }

    /// Counts a run, and tells which plan its values get.
    pub fn choose(&self, values: &[Value]) -> PlanChoice<P> {
        let is_new = self.runs.try_update(Relaxed, Relaxed, |runs| (runs < RUNS_BEFORE_PATTERNS).then(|| runs + 1));
        if is_new.is_ok() || values.len() > u64::BITS as usize {
            return PlanChoice::ForValues;
        }
        let pattern = Pattern(values.iter().fold(0, |bits, value| (bits << 1) | u64::from(value.is_null())));
        for place in &self.patterns {
            match place.get() {
                None => return PlanChoice::ForPattern(pattern),
                Some((known, plan)) if *known == pattern => {
                    return plan.clone().map_or(PlanChoice::ForValues, PlanChoice::Kept);
                }
                Some(_) => {}
            }
        }
        PlanChoice::ForValues
    }

    /// Remembers the plan of a pattern, or that its other values need plans of their own.
    pub fn keep(&self, pattern: Pattern, plan: Option<&Arc<P>>) {
        // Another session may have planned for the same pattern meanwhile.
        self.patterns.iter().any(|place| place.get_or_init(|| (pattern, plan.cloned())).0 == pattern);
    }

    /// Whether the next run is to get a plan of its own.
    pub fn is_due(&self) -> bool {
        self.is_permanent || self.unchanged_plans.load(Relaxed) < UNCHANGED_PLANS_MAX
    }

    /// Notes whether such a plan has read its tables in another way.
    pub fn note(&self, has_changed: bool) {
        let count = if has_changed { 0 } else { self.unchanged_plans.load(Relaxed).saturating_add(1) };
        self.unchanged_plans.store(count, Relaxed);
    }
}

/// Whether a scan that costs so much or more passes a test.
fn any_scan(plan: &Node, (estimate, cost_min): (&Estimate, f64), test: &dyn Fn(&Scan) -> bool) -> bool {
    match plan {
        Node::Scan(scan) => estimate.cost >= cost_min && test(scan),
        _ => (plan.inputs().into_iter().zip(&estimate.inputs))
            .any(|(input, estimate)| fiber::recurse(|| any_scan(input, (estimate, cost_min), test))),
    }
}

/// Whether a hash join reads a long range that ends at a parameter. If the range is short, lookups could replace the other scan.
fn joins_unknown_range(plan: &Node, estimate: &Estimate) -> bool {
    let is_unknown =
        |bound: &Bound| matches!(bound, Bound::Range { .. }) && bound.values().into_iter().any(has_parameter);
    match plan {
        Node::HashJoin { .. } => any_scan(plan, (estimate, SCAN_COST_MIN), &|scan| scan.bounds.iter().any(is_unknown)),
        _ => (plan.inputs().into_iter().zip(&estimate.inputs))
            .any(|(input, estimate)| fiber::recurse(|| joins_unknown_range(input, estimate))),
    }
}

fn has_parameter(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::Parameter { .. }))
}

/// Whether a scan checks a parameter against a column by which it could seek, or which a partial index may select by. A
/// condition without columns may make the scan needless.
fn may_use_other_index(scan: &Scan) -> bool {
    let table: &Table = &scan.table;
    let is_indexed = |position: usize| {
        let mut indexed = table.indexes.iter().flat_map(|index| &index.columns).map(|it| usize::from(it.column.0));
        indexed.any(|own| own == position)
            || (scan.index == IndexId::PRIMARY && table.key_positions().next() == Some(position))
    };
    let has_stored_sql = table.index_expressions().next().is_some();
    // A comparison of rows stays in the filter even if it bounds the scan.
    let mut checked = scan.filter.iter().flat_map(parts).filter(|part| !matches!(part, Expr::CompareRows { .. }));
    checked.any(|part| {
        let mut read = columns_of(part).into_iter().filter_map(|position| scan.columns.get(position).copied());
        has_parameter(part) && (has_stored_sql || is_free_of_columns(part) || read.any(is_indexed))
    })
}

/// Whether a parameter decides what a plan asks for: `$1 IS NULL OR a = $1`, `a = coalesce($1, a)`, `a LIKE $1`,
/// `ORDER BY CASE WHEN $1 THEN a END`, or `generate_series($1, $2)`.
pub fn has_switches(plan: &Logical) -> bool {
    let is_switch = |part: &Expr| match part {
        Expr::Or(list) => list.iter().flat_map(parts).any(is_given),
        Expr::Case { branches, .. } => branches.iter().any(|(condition, _)| is_given(condition)),
        Expr::Coalesce { operands, .. } => operands.first().is_some_and(is_given) && !is_free_of_columns(part),
        Expr::Call { function: Function::Like, arguments, .. } => arguments.get(1).is_some_and(is_given),
        _ => false,
    };
    let with_conditions = plan.operators().map(|(operator, _)| operator).filter(|operator| has_conditions(operator));
    with_conditions.flat_map(Logical::expressions).any(|condition| any(condition, &is_switch))
        || plan.operators().any(|(operator, _)| !switched_keys(operator).is_empty() || is_given_series(operator))
}

fn is_given_series(operator: &Logical) -> bool {
    matches!(operator, Logical::Generate { generator: Generator::Series { start, stop, step }, .. }
        if [start, stop, step].into_iter().any(has_parameter))
}

fn is_given(expr: &Expr) -> bool {
    is_free_of_columns(expr) && has_parameter(expr)
}

/// For a sort over a projection, the places of the keys in it that a parameter chooses.
fn switched_keys(operator: &Logical) -> BTreeSet<usize> {
    let Logical::Sort { input, keys } = operator else { return BTreeSet::new() };
    let Logical::Project { expressions, .. } = &**input else { return BTreeSet::new() };
    let is_switch =
        |part: &Expr| matches!(part, Expr::Case { branches, .. } if branches.iter().any(|(when, _)| is_given(when)));
    let read = keys.iter().flat_map(|key| columns_of(&key.expression));
    read.filter(|&place| expressions.get(place).is_some_and(|key| any(key, &is_switch))).collect()
}

fn has_conditions(operator: &Logical) -> bool {
    matches!(operator, Logical::Scan { .. } | Logical::Filter { .. } | Logical::Join { .. })
}

/// Puts values in place of the parameters in all conditions and series of a plan, and in the sort keys that they choose.
pub fn substitute(plan: &mut Logical, given: &Given) {
    let replacement = if given.only_nulls { decided_by_nulls } else { literal_for };
    if given.values.is_empty() {
        return;
    }
    let replace = |expr: &mut Expr| {
        change(expr, &mut |part| {
            if let Some(replacement) = replacement(part, &given.values) {
                *part = replacement;
            }
        });
    };
    if has_conditions(plan) || is_given_series(plan) {
        plan.expressions_mut().into_iter().for_each(replace);
    }
    let switched = switched_keys(plan);
    if let Logical::Sort { input, .. } = plan
        && let Logical::Project { expressions, .. } = &mut **input
    {
        switched.into_iter().for_each(|place| replace(&mut expressions[place]));
    }
    plan.inputs_mut().into_iter().for_each(|input| super::descend(|| substitute(input, given)));
}

/// What a part is for any values that are NULL where these are.
fn decided_by_nulls(part: &Expr, values: &[Value]) -> Option<Expr> {
    match part {
        Expr::Parameter { number, data_type } if values.get(*number)?.is_null() && !data_type.kind.is_row() => {
            Some(Expr::Literal { value: Value::Null, data_type: *data_type })
        }
        Expr::IsNull { operand, negated } if is_present(operand, values) => {
            Some(Expr::Literal { value: Value::Bool(*negated), data_type: BOOL })
        }
        Expr::Coalesce { operands, .. } => {
            operands.first().filter(|first| is_present(first, values) && first.data_type() == part.data_type()).cloned()
        }
        _ => None,
    }
}

/// Whether an expression is a parameter that is not NULL, but for casts that cannot fail.
fn is_present(mut expr: &Expr, values: &[Value]) -> bool {
    use TypeKind::{Int2, Int4, Int8, Text, Varchar};
    let widens = |from: DataType, to: DataType| {
        let is_wider = matches!((from.kind, to.kind), (Int2, Int4 | Int8) | (Int4, Int8) | (Text | Varchar, Text));
        from == to || is_wider && from.array == to.array
    };
    while let Expr::Cast { operand, to, .. } = expr
        && widens(operand.data_type(), *to)
    {
        expr = operand;
    }
    let Expr::Parameter { number, data_type } = expr else { return false };
    !data_type.kind.is_row() && values.get(*number).is_some_and(|value| !value.is_null())
}

/// The value of a part whose own parts have theirs already.
fn literal_for(part: &Expr, values: &[Value]) -> Option<Expr> {
    let given = |expr: &Expr| if let Expr::Parameter { number, .. } = expr { values.get(*number) } else { None };
    let (value, data_type) = match part {
        // A record is of use only by its fields.
        _ if part.data_type().kind.is_row() => return None,
        Expr::Parameter { data_type, .. } => (given(part)?.clone(), *data_type),
        Expr::IsNull { operand, negated } if !operand.data_type().kind.is_row() => {
            (Value::Bool(given(operand)?.is_null() != *negated), BOOL)
        }
        // `NEW.a` in a trigger.
        Expr::Call { function, arguments, data_type } => {
            let [record, place @ Expr::Literal { .. }] = &arguments[..] else { return None };
            let value =
                given(record).filter(|_| registry::find_internal("row_field").is_ok_and(|it| it == *function))?;
            let arguments = vec![Expr::Literal { value: value.clone(), data_type: record.data_type() }, place.clone()];
            let field = Expr::Call { function: *function, arguments, data_type: *data_type };
            (constant(&field, &Context::default()).ok()?, *data_type)
        }
        _ => return None,
    };
    (value_bytes(&value) <= VALUE_BYTES_MAX).then_some(Expr::Literal { value, data_type })
}
