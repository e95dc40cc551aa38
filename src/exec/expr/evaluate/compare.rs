//! Comparisons: typed loops for the types with vectors of their own, values for the rest.

use super::{
    Evaluator, KERNEL_UNITS, cast,
    decimal::Numbers,
    logic::Truth,
    meter::reading_units,
    operand::{
        BoolKind, DateKind, Float8Kind, Int2Kind, Int4Kind, Int8Kind, Operand, Side, TextSide, TimestampKind,
        TimestamptzKind, either_null, zip,
    },
};
use crate::{
    base::{
        batch::{Column, ColumnData},
        datetime::{MICROS_PER_DAY, range::timestamp_to_date},
        fiber,
        types::{DataType, Order, TypeKind},
        value::Value,
    },
    error::Result,
    sql::expr::{Comparison, Expr, convert::convert},
};
use std::{borrow::Cow, cmp::Ordering};

impl Comparison {
    /// Whether an order of left against right fulfils it.
    #[inline]
    pub fn holds(self, order: Ordering) -> bool {
        match self {
            Comparison::Equal | Comparison::NotDistinctFrom => order.is_eq(),
            Comparison::NotEqual | Comparison::DistinctFrom => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }

    /// The comparison with its sides exchanged: `a < b` is `b > a`.
    pub fn mirrored(self) -> Comparison {
        match self {
            Comparison::Less => Comparison::Greater,
            Comparison::LessOrEqual => Comparison::GreaterOrEqual,
            Comparison::Greater => Comparison::Less,
            Comparison::GreaterOrEqual => Comparison::LessOrEqual,
            same => same,
        }
    }

    /// The comparison that is true where this one is false.
    pub fn negated(self) -> Comparison {
        match self {
            Comparison::Equal => Comparison::NotEqual,
            Comparison::NotEqual => Comparison::Equal,
            Comparison::Less => Comparison::GreaterOrEqual,
            Comparison::LessOrEqual => Comparison::Greater,
            Comparison::Greater => Comparison::LessOrEqual,
            Comparison::GreaterOrEqual => Comparison::Less,
            Comparison::DistinctFrom => Comparison::NotDistinctFrom,
            Comparison::NotDistinctFrom => Comparison::DistinctFrom,
        }
    }
}

/// The evaluated sides of a comparison.
pub(super) struct Sides<'a> {
    left: Operand<'a>,
    right: Operand<'a>,
    rows: usize,
    order: Order,
}

impl Sides<'_> {
    pub(super) fn compare(&self, operator: Comparison) -> Truth {
        let Sides { ref left, ref right, rows, order } = *self;
        if is_null_safe(operator) {
            return distinct(operator, left, right, rows, order);
        }
        if left.is_always_null() || right.is_always_null() {
            return Truth::unknown(rows);
        }
        let values = compare_columns(operator, left, right, rows, order);
        Truth { values, nulls: either_null(left.nulls(), right.nulls()) }
    }
}

impl<'a> Evaluator<'a, '_> {
    pub(super) fn compare(&self, operator: Comparison, left: &Expr, right: &Expr) -> Result<Truth> {
        if !is_null_safe(operator) && (self.is_null_constant(left) || self.is_null_constant(right)) {
            return Ok(Truth::unknown(self.batch.rows));
        }
        Ok(self.sides(left, right)?.compare(operator))
    }

    pub(super) fn sides(&self, left: &Expr, right: &Expr) -> Result<Sides<'a>> {
        let order = Order::uncollated(left.data_type());
        let ((left, left_to), (right, right_to)) = (under_date_cast(left), under_date_cast(right));
        let (mut left, mut right) = (self.operand(left)?, self.operand(right)?);
        match (left_to.map(|to| to.kind), right_to, &right) {
            (None, None, _) => {}
            // Dates compare with a midnight as they do with its date, and need no conversion then.
            (Some(TypeKind::Timestamp), None, &Operand::Constant(Value::Timestamp(micros)))
                if micros % MICROS_PER_DAY == 0 =>
            {
                right = Operand::Constant(Value::Date(timestamp_to_date(micros)));
            }
            _ => (left, right) = (self.as_timestamps(left, left_to), self.as_timestamps(right, right_to)),
        }
        Ok(Sides { left, right, rows: self.batch.rows, order })
    }

    /// Converts dates if a type is given. A date may lie beyond the range of timestamps, and still compares with them.
    fn as_timestamps(&self, operand: Operand<'a>, to: Option<DataType>) -> Operand<'a> {
        let Some(to) = to else { return operand };
        let date = DataType::of(TypeKind::Date);
        let widened = |value: Value| {
            convert(&value, date, to, false, self.context).unwrap_or_else(|_| {
                // Between the finite timestamps and infinity.
                let micros = if matches!(value, Value::Date(..0)) { i64::MIN + 1 } else { i64::MAX - 1 };
                if to.kind == TypeKind::Timestamp { Value::Timestamp(micros) } else { Value::Timestamptz(micros) }
            })
        };
        let dates = match operand {
            Operand::Constant(value) => return Operand::Constant(widened(value)),
            Operand::Column(dates) => dates,
        };
        if let Some(data) = cast::typed(&dates, date, to, self.context) {
            return Operand::owned(data, dates.nulls.clone());
        }
        let mut column = Column::with_capacity(to, dates.len());
        dates.values().for_each(|value| column.push(widened(value)));
        Operand::Column(Cow::Owned(column))
    }

    /// Whether an expression is NULL for the whole statement. A strict operator then does not evaluate its other operands.
    pub(super) fn is_null_constant(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Literal { value, .. } => value.is_null(),
            Expr::Parameter { number, .. } => self.context.parameters.get(*number).is_some_and(Value::is_null),
            _ => false,
        }
    }
}

/// The date under an implicit cast to a timestamp, with the type of the cast; any other expression as it is.
pub(super) fn under_date_cast(expr: &Expr) -> (&Expr, Option<DataType>) {
    match expr {
        Expr::Cast { operand, to, explicit: false }
            if matches!(to.kind, TypeKind::Timestamp | TypeKind::Timestamptz)
                && operand.data_type() == DataType::of(TypeKind::Date) =>
        {
            (operand.as_ref(), Some(*to))
        }
        _ => (expr, None),
    }
}

fn is_null_safe(operator: Comparison) -> bool {
    matches!(operator, Comparison::DistinctFrom | Comparison::NotDistinctFrom)
}

/// IS \[NOT\] DISTINCT FROM: NULL is a value like any other.
fn distinct(operator: Comparison, left: &Operand, right: &Operand, rows: usize, order: Order) -> Truth {
    let negated = operator == Comparison::NotDistinctFrom;
    let null = |operand: &Operand, row: usize| match operand {
        Operand::Constant(value) => value.is_null(),
        Operand::Column(column) => column.is_null(row),
    };
    let known = !left.is_always_null() && !right.is_always_null();
    let differs = match known {
        true => compare_columns(Comparison::NotEqual, left, right, rows, order),
        false => vec![false; rows],
    };
    let values = (0..rows)
        .map(|row| {
            let (left, right) = (null(left, row), null(right, row));
            ((left != right) || (!left && !right && differs[row])) != negated
        })
        .collect();
    Truth { values, nulls: None }
}

/// The comparison per row; rows where a side is NULL get any value. Neither side is the constant NULL.
pub(super) fn compare_columns(
    operator: Comparison,
    left: &Operand,
    right: &Operand,
    rows: usize,
    order: Order,
) -> Vec<bool> {
    fiber::charge(rows);
    typed(operator, left, right, rows)
        .or_else(|| text(operator, left, right, rows, order))
        .unwrap_or_else(|| by_value(operator, left, right, rows, order))
}

fn typed(operator: Comparison, left: &Operand, right: &Operand, rows: usize) -> Option<Vec<bool>> {
    macro_rules! attempt {
        ($($kind:ident),*) => {
            $(if let (Some(left), Some(right)) = (left.side::<$kind>(), right.side::<$kind>()) {
                return Some(ordered(operator, left, right, rows));
            })*
        };
    }
    attempt!(Int4Kind, Int8Kind, Int2Kind, DateKind, TimestampKind, TimestamptzKind, BoolKind);
    if let (Some(left), Some(right)) = (left.side::<Float8Kind>(), right.side::<Float8Kind>()) {
        // NaN equals itself and is greater than every number.
        let equal = |a: f64, b: f64| (a == b) | (a.is_nan() & b.is_nan());
        return Some(relate(operator, left, right, rows, equal, |a, b| (a < b) | (!a.is_nan() & b.is_nan())));
    }
    if let (Some(left), Some(right)) = (Numbers::of(left), Numbers::of(right)) {
        return Some(decimals(operator, left, right, rows));
    }
    if let (Some(left), Some(right)) = (left.integers(), right.integers()) {
        return Some(ordered(operator, left.side(), right.side(), rows));
    }
    None
}

fn decimals(operator: Comparison, left: Numbers<'_>, right: Numbers<'_>, rows: usize) -> Vec<bool> {
    let scale = left.scale().max(right.scale());
    if let (Some(left), Some(right)) = (left.narrow(scale), right.narrow(scale)) {
        return ordered(operator, left.side(), right.side(), rows);
    }
    fiber::charge(KERNEL_UNITS * rows);
    (0..rows).map(|row| operator.holds(left.at(row).compare(right.at(row)))).collect()
}

fn ordered<T: Copy + Ord>(operator: Comparison, left: Side<'_, T>, right: Side<'_, T>, rows: usize) -> Vec<bool> {
    relate(operator, left, right, rows, |a, b| a == b, |a, b| a < b)
}

/// Every operator is one of two tests, mirrored or negated: two loops without a branch, which vectorise.
fn relate<T: Copy>(
    operator: Comparison,
    left: Side<'_, T>,
    right: Side<'_, T>,
    rows: usize,
    equal: impl Fn(T, T) -> bool,
    less: impl Fn(T, T) -> bool,
) -> Vec<bool> {
    let if_equal = operator.holds(Ordering::Equal);
    let (low, high) = match operator {
        Comparison::Less | Comparison::GreaterOrEqual => (left, right),
        Comparison::Greater | Comparison::LessOrEqual => (right, left),
        _ => return zip(left, right, rows, move |a, b| equal(a, b) == if_equal),
    };
    zip(low, high, rows, move |a, b| less(a, b) != if_equal)
}

fn text(operator: Comparison, left: &Operand, right: &Operand, rows: usize, order: Order) -> Option<Vec<bool>> {
    let (left, right) = (left.text()?, right.text()?);
    let equality = match operator {
        Comparison::Equal | Comparison::NotDistinctFrom => Some(true),
        Comparison::NotEqual | Comparison::DistinctFrom => Some(false),
        _ => None,
    };
    Some(match (equality, order) {
        (Some(equal), Order::Natural) => each_text(left, right, rows, |a, b| is_same_text(a, b) == equal),
        (None, Order::Natural) => each_text(left, right, rows, |a, b| operator.holds(a.cmp(b))),
        (Some(equal), Order::Jsonb) => each_text(left, right, rows, |a, b| is_same_jsonb(a, b) == equal),
        _ => each_text(left, right, rows, |a, b| operator.holds(order.compare(a, b))),
    })
}

/// Most texts that differ do so in their length or their first byte, which spares a call of `memcmp`.
#[inline]
fn is_same_text(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.first() == b.first() && (a.len() <= 1 || a == b)
}

fn each_text(left: TextSide, right: TextSide, rows: usize, apply: impl Fn(&[u8], &[u8]) -> bool) -> Vec<bool> {
    let total = |side: TextSide| match side {
        TextSide::Same(bytes) => bytes.len().saturating_mul(rows),
        TextSide::Rows(strings) => strings.bytes.len(),
    };
    fiber::charge(total(left).min(total(right)) / 8);
    match (left, right) {
        (TextSide::Rows(left), TextSide::Same(right)) => left.iter_bytes().map(|left| apply(left, right)).collect(),
        _ => (0..rows).map(|row| apply(left.bytes(row), right.bytes(row))).collect(),
    }
}

fn by_value(operator: Comparison, left: &Operand, right: &Operand, rows: usize, order: Order) -> Vec<bool> {
    let values = |operand: &Operand, row: usize, scratch: &mut Value, apply: &mut dyn FnMut(&Value)| match operand {
        Operand::Constant(value) => apply(value),
        Operand::Column(column) => match &column.data {
            ColumnData::Values(values) => apply(&values[row]),
            _ => {
                *scratch = column.value(row);
                apply(scratch);
            }
        },
    };
    let (mut left_scratch, mut right_scratch) = (Value::Null, Value::Null);
    let mut result = Vec::with_capacity(rows);
    for row in 0..rows {
        values(left, row, &mut left_scratch, &mut |left| {
            values(right, row, &mut right_scratch, &mut |right| {
                fiber::charge(reading_units(left));
                result.push(operator.holds(order.compare_values(left, right)));
            });
        });
    }
    result
}

/// The texts of equal values differ only in the zeros at the end of fractions, so most pairs need no parsing.
fn is_same_jsonb(a: &[u8], b: &[u8]) -> bool {
    let is_significant = |byte: &&u8| !matches!(byte, b'0' | b'.');
    a == b
        || (a.iter().filter(is_significant).eq(b.iter().filter(is_significant)) && Order::Jsonb.compare(a, b).is_eq())
}
