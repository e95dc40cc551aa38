//! Index bounds for a `timestamp` or `date` column that is compared with a `timestamptz`, as in `due <= now()`.
//!
//! The comparison converts the column, and that does not keep the order where the zone's offset changes. So the bound converts the
//! moment with each offset that is in force around it and takes the widest result. The comparison stays in the filter.
//! A `date` that is compared with a `timestamp` is bounded in the same way, by the day of that time.

use super::key_value::is_constant;
use crate::{
    base::{
        datetime::{MICROS_PER_DAY, TIMESTAMP_INFINITY, TIMESTAMP_NEGATIVE_INFINITY},
        types::{DataType, TypeKind},
        value::{Interval, Value},
    },
    sql::{
        expr::{Comparison, Expr, function::Function, functions::math},
        plan::expressions::size,
    },
};

const LOCAL: DataType = DataType::of(TypeKind::Timestamp);
const ZONED: DataType = DataType::of(TypeKind::Timestamptz);
/// More than any change of an offset, and less than the time between two.
const AROUND: i64 = 2 * MICROS_PER_DAY;
/// A moment that is further from the year 2000 sets no limit, so that computing one cannot overflow.
const DISTANCE_MAX: i64 = 1_000_000 * MICROS_PER_DAY;
/// A bound has five copies of the moment.
pub const MOMENT_NODES_MAX: usize = 32;

/// Whether a comparison with a value of this type converts such a column.
pub fn is_widened(column: DataType, value: DataType) -> bool {
    use TypeKind::{Date, Timestamp, Timestamptz};
    value == DataType::of(value.kind)
        && matches!((column.kind, value.kind), (Timestamp | Date, Timestamptz) | (Date, Timestamp))
}

/// The column that an expression converts so.
pub fn widened_column(expr: &Expr) -> Option<usize> {
    let Expr::Cast { operand, to, .. } = expr else { return None };
    let Expr::Column { position, data_type } = **operand else { return None };
    is_widened(data_type, *to).then_some(position)
}

/// The column of such a comparison, the operator with the column on its left, and the moment.
pub fn sides(part: &Expr) -> Option<(usize, Comparison, &Expr)> {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    let Expr::Compare { operator: operator @ (Equal | Less | LessOrEqual | Greater | GreaterOrEqual), left, right } =
        part
    else {
        return None;
    };
    [(&**left, &**right, *operator), (&**right, &**left, operator.mirrored())].into_iter().find_map(
        |(cast, moment, operator)| {
            let position = widened_column(cast)?;
            (is_constant(moment) && size(moment) <= MOMENT_NODES_MAX).then_some((position, operator, moment))
        },
    )
}

/// An included limit for a column of this type, with no value beyond it that the comparison could accept.
pub fn limit(moment: &Expr, column: DataType, is_upper: bool) -> Expr {
    let cast = |operand: Expr, to: DataType| Expr::Cast { operand: Box::new(operand), to, explicit: true };
    if moment.data_type().kind == TypeKind::Timestamp {
        return cast(moment.clone(), DataType::of(TypeKind::Date));
    }
    let plus = |time: Expr, micros: i64, data_type: DataType| {
        let value = Value::Interval(Interval { months: 0, days: 0, micros });
        let interval = Expr::Literal { value, data_type: DataType::of(TypeKind::Interval) };
        Expr::Call { function: Function::Add, arguments: vec![time, interval], data_type }
    };
    let with_offset_at = |micros: i64| plus(cast(plus(moment.clone(), micros, ZONED), LOCAL), -micros, LOCAL);
    let beyond = |operator: Comparison, micros: i64| Expr::Compare {
        operator,
        left: Box::new(moment.clone()),
        right: Box::new(Expr::Literal { value: Value::Timestamptz(micros), data_type: ZONED }),
    };
    let (function, infinity) = match is_upper {
        true => (Function::of(&math::GREATEST), TIMESTAMP_INFINITY),
        false => (Function::of(&math::LEAST), TIMESTAMP_NEGATIVE_INFINITY),
    };
    let is_far = Expr::Or(vec![beyond(Comparison::Less, -DISTANCE_MAX), beyond(Comparison::Greater, DISTANCE_MAX)]);
    let arguments = vec![with_offset_at(-AROUND), cast(moment.clone(), LOCAL), with_offset_at(AROUND)];
    let widest = Expr::Case {
        branches: vec![(is_far, Expr::Literal { value: Value::Timestamp(infinity), data_type: LOCAL })],
        otherwise: Some(Box::new(Expr::Call { function, arguments, data_type: LOCAL })),
        data_type: LOCAL,
    };
    if column.kind == TypeKind::Date { cast(widest, DataType::of(TypeKind::Date)) } else { widest }
}
