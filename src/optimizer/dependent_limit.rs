//! A LIMIT below a [`dependent_join`](super::dependent_join) becomes a filter on `row_number()` for each outer row.
//!
//! If an index has the rows for each outer value in the wanted order, only the first ones of each are read (`physical/first_rows.rs`).

use super::{
    dependent_join::{Numbered, Unnesting, reads_slots},
    equality::operands,
    estimate::literal_count,
    key_value::column_of,
    physical::sum_of_limits,
    scan_cost,
    tree::{Operator, Plan},
};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr, function::Function},
        plan::{
            SortKey,
            coordinated::{Batching, Lateral, Operation},
            expressions::{column, is_free_of_columns},
            window::{Computed, Frame, Window, WindowCall, WindowFunction},
        },
    },
};

const INT8: DataType = DataType::of(TypeKind::Int8);
/// Rows for each outer row if the count is not known yet.
const COUNT_GUESS: f64 = 10.0;

/// The first rows in an order, or any so many without keys.
pub struct First {
    count: Expr,
    keys: Vec<SortKey>,
}

impl First {
    pub fn one() -> First {
        First { count: integer(1), keys: Vec::new() }
    }

    /// What is needed below a sort by these keys.
    pub fn by(self, keys: &[SortKey]) -> Option<First> {
        self.keys.is_empty().then(|| First { count: self.count, keys: keys.to_vec() })
    }

    /// Whether a scan compares only columns of an index with outer values, and that index has the rows in order.
    pub fn is_in_index(&self, plan: &Plan, unnesting: &Unnesting<'_, '_>) -> bool {
        let (known, slots) = (unnesting.planner.known, unnesting.slots);
        let is_stored =
            |key: &SortKey| matches!(key.expression, Expr::Column { position, .. } if plan.ids.contains(&position));
        self.keys.iter().all(is_stored)
            && plan.expressions().any(|part| reads_slots(part, slots))
            && plan.expressions().all(|part| !reads_slots(part, slots) || key_sides(part, slots).is_some())
            && scan_cost::has_first_rows(plan, &self.keys, expected_count(&self.count), known)
    }

    /// At least these rows of such a scan.
    pub fn looked_up(self, scan: Plan, unnesting: &mut Unnesting<'_, '_>) -> Numbered {
        let domain = unnesting.domain();
        let keys = domain.keys.iter().map(|&id| unnesting.planner.column(id)).collect();
        let lateral = Lateral {
            slots: unnesting.slots.to_vec(),
            keys,
            is_left: false,
            is_gate: false,
            batching: Batching::FirstRows,
        };
        let inner = scan.first_rows(self.keys, self.count);
        domain.map(|domain| Plan::new(Operator::Lateral(lateral), vec![domain, inner], Vec::new()))
    }
}

/// The rows that a count is taken to stand for.
pub fn expected_count(count: &Expr) -> f64 {
    Some(literal_count(Some(count))).filter(|count| count.is_finite()).unwrap_or(COUNT_GUESS).max(1.0)
}

/// The column and the outer value that a condition says are equal.
pub fn key_sides<'e>(part: &'e Expr, slots: &[usize]) -> Option<(&'e Expr, &'e Expr)> {
    let (left, right) = operands(part)?;
    let (own, value) = if reads_slots(left, slots) { (right, left) } else { (left, right) };
    (column_of(own).is_some() && is_free_of_columns(value)).then_some((own, value))
}

/// Unnests a LIMIT, unless its counts depend on the outer row.
pub fn limit(mut plan: Plan, unnesting: &mut Unnesting<'_, '_>) -> Option<Numbered> {
    let input = plan.take_input(0);
    let Operator::Limit { limit, offset } = plan.operator else { return None };
    let counts: Vec<Expr> = limit.iter().chain(&offset).cloned().collect();
    if counts.iter().any(|count| unnesting.is_read_by(count) || count.data_type() != INT8) {
        return None;
    }
    let first = sum_of_limits(limit.as_ref(), offset.as_ref()).map(|count| First { count, keys: Vec::new() });
    let rows = unnesting.push(input, first)?.in_order();

    let computed = Computed::Function(WindowFunction::RowNumber, Vec::new());
    let calls = vec![WindowCall { computed, frame: Frame::default(), data_type: INT8 }];
    let window = Operation::Window(Window { partition: vec![rows.key()], order: Vec::new(), calls });
    let id = unnesting.planner.new_id(INT8);
    let (mut place, mut kept) = (column(id, INT8), Vec::new());
    if let Some(offset) = offset {
        let arguments = vec![place, or_else(offset, 0)];
        place = Expr::Call { function: Function::Subtract, arguments, data_type: INT8 };
        kept.push(compare(place.clone(), Comparison::Greater, integer(0)));
    }
    kept.extend(limit.map(|limit| compare(place, Comparison::LessOrEqual, or_else(limit, i64::MAX))));
    let mut plan = rows.plan.under(Operator::Sequential(Box::new(window)), vec![id]).filtered(kept);

    // A negative count must fail even without rows. An OFFSET that is otherwise 0 does that.
    let may_be_negative = |count: &Expr| !(0.0..f64::INFINITY).contains(&literal_count(Some(count)));
    for count in counts.into_iter().filter(may_be_negative) {
        let branches = vec![(compare(count.clone(), Comparison::Less, integer(0)), count)];
        let offset = Expr::Case { branches, otherwise: Some(Box::new(integer(0))), data_type: INT8 };
        plan = plan.under(Operator::Limit { limit: None, offset: Some(offset) }, Vec::new());
    }
    Some(Numbered { plan, ..rows })
}

fn integer(value: i64) -> Expr {
    Expr::Literal { value: Value::Int8(value), data_type: INT8 }
}

/// A count, or what NULL means in its place.
fn or_else(count: Expr, value: i64) -> Expr {
    if literal_count(Some(&count)).is_finite() {
        return count;
    }
    Expr::Coalesce { operands: vec![count, integer(value)], data_type: INT8 }
}

fn compare(left: Expr, operator: Comparison, right: Expr) -> Expr {
    Expr::Compare { operator, left: Box::new(left), right: Box::new(right) }
}
