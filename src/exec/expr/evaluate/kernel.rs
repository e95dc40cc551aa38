//! Vector kernels: the typed loops that registry entries name with `vectorized`, and what those loops share.
//!
//! A kernel raises no error. Where a row would fail, or its data is not of the common form, the kernel gives up and the call
//! is made row by row, so there is one source of errors and of special cases.

use super::{
    arithmetic, datetime, decimal,
    operand::{Operand, Side, either_null},
};
use crate::{
    base::{
        batch::{Bitmap, Column, ColumnData, Decimals},
        datetime::Zone,
        numeric::Decimal,
        types::{DataType, TypeKind},
    },
    sql::expr::function::Function,
};

pub(crate) use super::{
    arithmetic::{bitwise, map_floats, map_integers},
    datetime::{date_trunc, extract},
    decimal::map_decimals,
    text::{change_case, left, length, like, octet_length, position, right, split_part, starts_with, substring, trim},
};

/// Computes a function for all rows of a batch, or gives up.
pub(crate) type VectorKernel = fn(&Vectors<'_>) -> Option<ColumnData>;

/// A call of a strict function for all rows of a batch. No operand is the constant NULL.
pub struct Vectors<'a> {
    pub function: Function,
    pub operands: &'a [Operand<'a>],
    pub types: &'a [DataType],
    pub result: DataType,
    pub rows: Rows<'a>,
    pub zone: &'a Zone,
}

/// The result of a strict call, if a kernel computes it.
pub(super) fn run(
    function: Function,
    operands: &[Operand<'_>],
    types: &[DataType],
    result: DataType,
    count: usize,
    zone: &Zone,
) -> Option<Column> {
    let kernel = function.implementation().vector?;
    if result.array || types.iter().any(|data_type| data_type.array) {
        return None;
    }
    let nulls =
        operands.iter().fold(None, |nulls: Option<Bitmap>, operand| either_null(nulls.as_ref(), operand.nulls()));
    let data =
        kernel(&Vectors { function, operands, types, result, rows: Rows { count, nulls: nulls.as_ref() }, zone })?;
    Some(Column { data, nulls })
}

/// The kernel of `+`, `-`, `*`, `/` and `%`.
pub(crate) fn operate(call: &Vectors<'_>) -> Option<ColumnData> {
    let [left, right] = call.operands else { return None };
    match call.result.kind {
        _ if call.types.iter().any(|data_type| is_point_in_time(data_type.kind)) => datetime::operate(call),
        TypeKind::Numeric => decimal::operate(call, decimal::Numbers::of(left)?, decimal::Numbers::of(right)?),
        TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8 => arithmetic::integers(call, left, right),
        TypeKind::Float8 => arithmetic::floats(call, left, right),
        _ => None,
    }
}

fn is_point_in_time(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Date | TypeKind::Timestamp | TypeKind::Timestamptz)
}

/// The rows of a batch, for loops that must not look at the data under a NULL.
#[derive(Clone, Copy)]
pub struct Rows<'a> {
    pub count: usize,
    pub nulls: Option<&'a Bitmap>,
}

impl<'a> Rows<'a> {
    pub fn of(column: &'a Column) -> Rows<'a> {
        Rows { count: column.len(), nulls: column.nulls.as_ref() }
    }

    #[inline]
    pub fn is_null(self, row: usize) -> bool {
        self.nulls.is_some_and(|nulls| nulls.get(row))
    }

    /// Computes each row that is not NULL; `None` if that gives up for any.
    #[inline]
    pub fn each<R: Default>(self, mut compute: impl FnMut(usize) -> Option<R>) -> Option<Vec<R>> {
        let mut results = Vec::with_capacity(self.count);
        for row in 0..self.count {
            results.push(if self.is_null(row) { R::default() } else { compute(row)? });
        }
        Some(results)
    }

    /// The same from the values of a vector.
    #[inline]
    pub fn map<T: Copy, R: Default>(self, values: Side<'_, T>, compute: impl Fn(T) -> Option<R>) -> Option<Vec<R>> {
        self.each(|row| compute(values.at(row)))
    }

    /// The same for results of type NUMERIC.
    pub fn decimals(self, compute: &dyn Fn(usize) -> Option<Decimal>) -> Option<ColumnData> {
        let data = ColumnData::Decimal(Decimals::narrow(Vec::with_capacity(self.count), 0));
        let mut column = Column { data, nulls: None };
        for row in 0..self.count {
            if self.is_null(row) {
                column.push_null();
            } else {
                column.push_decimal(compute(row)?);
            }
        }
        Some(column.data)
    }
}
