//! Plans for the given parameters: which statements gain from one, and the conditions with values in place of their parameters.
//!
//! A statement is first planned without values. If that plan reads many rows, and values could lead to another index, the statement
//! gets a [`Sensitivity`], and is bound and planned again for each run. Other statements pay one test of an `Option`.

use super::or_factors::parts;
use crate::{
    base::{batch::value_bytes, fiber, ids::IndexId, value::Value},
    catalog::Table,
    sql::{
        expr::{Context, Expr, constant, function::Function, registry},
        plan::{
            Node, Scan,
            estimate::Estimate,
            expressions::{BOOL, any, change, columns_of, is_free_of_columns},
            logical::Logical,
        },
    },
};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// A scan that costs less takes no longer than planning it again.
const SCAN_COST_MIN: f64 = 200.0;
/// Beside a statement that costs so much, planning it again does not count.
const ALWAYS_COST_MIN: f64 = 10_000.0;
/// Any other is not planned again once so many plans in a row have had the scans of the plan without values.
const UNCHANGED_PLANS_MAX: u32 = 5;
/// A longer value stays a parameter, so that it is not copied into the plan.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// Says that a statement may have a better plan for the values of its parameters, and remembers whether it had.
#[derive(Debug)]
pub struct Sensitivity {
    is_permanent: bool,
    unchanged_plans: AtomicU32,
}

impl Sensitivity {
    /// That of a statement with these plans. `has_switches` comes from [`has_switches`].
    pub fn of<'p>(plans: impl Iterator<Item = (&'p Node, &'p Estimate)>, has_switches: bool) -> Option<Sensitivity> {
        let (mut is_sensitive, mut cost) = (false, 0.0);
        for (plan, estimate) in plans {
            cost += estimate.cost;
            is_sensitive |= any_long_scan(plan, estimate, &|scan| has_switches || may_use_other_index(scan));
        }
        let is_permanent = has_switches || cost >= ALWAYS_COST_MIN;
        is_sensitive.then(|| Sensitivity { is_permanent, unchanged_plans: AtomicU32::new(0) })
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

fn any_long_scan(plan: &Node, estimate: &Estimate, test: &dyn Fn(&Scan) -> bool) -> bool {
    match plan {
        Node::Scan(scan) => estimate.cost >= SCAN_COST_MIN && test(scan),
        _ => (plan.inputs().into_iter().zip(&estimate.inputs))
            .any(|(input, estimate)| fiber::recurse(|| any_long_scan(input, estimate, test))),
    }
}

fn has_parameter(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::Parameter { .. }))
}

/// Whether a scan checks a parameter against a column by which it could seek, or which a partial index may select by.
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
        has_parameter(part) && (has_stored_sql || read.any(is_indexed))
    })
}

/// Whether a parameter decides what a condition of a plan asks for: `$1 IS NULL OR a = $1`, `a = coalesce($1, a)`, `a LIKE $1`.
pub fn has_switches(plan: &Logical) -> bool {
    let is_given = |expr: &Expr| is_free_of_columns(expr) && has_parameter(expr);
    let is_switch = |part: &Expr| match part {
        Expr::Or(list) => list.iter().flat_map(parts).any(is_given),
        Expr::Case { branches, .. } => branches.iter().any(|(condition, _)| is_given(condition)),
        Expr::Coalesce { operands, .. } => operands.first().is_some_and(is_given) && !is_free_of_columns(part),
        Expr::Call { function: Function::Like, arguments, .. } => arguments.get(1).is_some_and(is_given),
        _ => false,
    };
    let with_conditions = plan.operators().map(|(operator, _)| operator).filter(|operator| has_conditions(operator));
    with_conditions.flat_map(Logical::expressions).any(|condition| any(condition, &is_switch))
}

fn has_conditions(operator: &Logical) -> bool {
    matches!(operator, Logical::Scan { .. } | Logical::Filter { .. } | Logical::Join { .. })
}

/// Puts values in place of the parameters in all conditions of a plan.
pub fn substitute(plan: &mut Logical, values: &[Value]) {
    if values.is_empty() {
        return;
    }
    if has_conditions(plan) {
        for condition in plan.expressions_mut() {
            change(condition, &mut |part| {
                if let Some(literal) = literal_for(part, values) {
                    *part = literal;
                }
            });
        }
    }
    plan.inputs_mut().into_iter().for_each(|input| super::descend(|| substitute(input, values)));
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
