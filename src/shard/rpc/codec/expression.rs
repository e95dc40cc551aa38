//! The forms of expressions.
//!
//! Aggregates travel by their names in code, which serde knows: to rename one is to change the form, and needs
//! `#[serde(rename)]` with the old name.

use super::{
    form::{Form, choice, record},
    reader::Reader,
    writer::Writer,
};
use crate::{
    error::Result,
    sql::{
        expr::{Aggregate, Comparison, Expr, function::AggregateFunction},
        plan::SortKey,
    },
};

choice!(nested Expr, "expression":
    1 Column { position, data_type },
    2 Literal { value, data_type },
    3 Parameter { number, data_type },
    4 And(parts),
    5 Or(parts),
    6 Not(operand),
    7 IsNull { operand, negated },
    8 IsBool { operand, is, negated },
    9 Compare { operator, left, right },
    10 InList { operand, list, negated },
    11 Case { branches, otherwise, data_type },
    12 Coalesce { operands, data_type },
    13 Cast { operand, to, explicit },
    14 Call { function, arguments, data_type },
    15 Chain { operands, links },
    16 Array { elements, data_type },
    17 Row(parts),
    18 Subplan { number, data_type },
    19 Correlated { number, slots, keys, data_type },
    20 InSorted { operand, members, negated },
    21 CompareRows { operator, pairs },
    22 Let { values, body },
    23 Local { index, data_type },
);

choice!(Comparison, "comparison":
    1 Equal,
    2 NotEqual,
    3 Less,
    4 LessOrEqual,
    5 Greater,
    6 GreaterOrEqual,
    7 DistinctFrom,
    8 NotDistinctFrom,
);

record!(Aggregate { function, arguments, distinct, filter, order_by, data_type });
record!(SortKey { expression, descending, nulls_first });

impl Form for AggregateFunction {
    fn write(&self, to: &mut Writer<'_>) {
        to.named(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<AggregateFunction> {
        from.named("aggregate function")
    }
}
