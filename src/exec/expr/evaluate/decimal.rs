//! NUMERIC over vectors of scaled integers.
//!
//! Sums and products of 64-bit digits first measure their operands. If no row can overflow, the loop has no checks and
//! vectorises. Everything else goes through [`Decimal`] row by row, still without allocations.

use super::{
    kernel::Vectors,
    operand::{Integers, Operand, Side, zip},
};
use crate::{
    base::{
        batch::{ColumnData, Decimals, Digits},
        numeric::{Decimal, decimal::power},
        value::Value,
    },
    sql::expr::function::Function,
};
use std::borrow::Cow;

/// Numbers of up to this many bits, and the sum of two of them, fit 64 bits with their sign.
const SAFE_BITS: u32 = 62;

/// A NUMERIC operand whose values are all decimals.
#[derive(Clone, Copy)]
pub(super) enum Numbers<'a> {
    Same(Decimal),
    Rows(&'a Decimals),
}

impl<'a> Numbers<'a> {
    pub fn of(operand: &'a Operand<'_>) -> Option<Numbers<'a>> {
        match operand {
            Operand::Constant(Value::Numeric(number)) => Decimal::from_numeric(number).map(Numbers::Same),
            Operand::Constant(_) => None,
            Operand::Column(column) => match &column.data {
                ColumnData::Decimal(decimals) => Some(Numbers::Rows(decimals)),
                _ => None,
            },
        }
    }

    #[inline]
    pub fn at(self, row: usize) -> Decimal {
        match self {
            Numbers::Same(number) => number,
            Numbers::Rows(decimals) => decimals.get(row),
        }
    }

    /// The scale at which the digits are stored.
    pub fn scale(self) -> u8 {
        match self {
            Numbers::Same(number) => number.scale,
            Numbers::Rows(decimals) => decimals.scale,
        }
    }

    /// Whether that is also the display scale of every row.
    fn has_one_scale(self) -> bool {
        !matches!(self, Numbers::Rows(Decimals { scales: Some(_), .. }))
    }

    /// The digits at a scale that is not less than their own, if they fit 64 bits.
    pub fn narrow(self, scale: u8) -> Option<Integers<'a>> {
        let digits = match self {
            Numbers::Same(number) => return i64::try_from(number.digits_at(scale)?).ok().map(Integers::Same),
            Numbers::Rows(Decimals { digits: Digits::Narrow(digits), .. }) => digits.as_slice(),
            Numbers::Rows(_) => return None,
        };
        let factor = i64::try_from(power(scale - self.scale())).ok()?;
        if factor == 1 {
            return Some(Integers::Rows(Cow::Borrowed(digits)));
        }
        let fits = bits(Side::Rows(digits)) + bits(Side::Same(factor)) <= SAFE_BITS;
        fits.then(|| Integers::Rows(digits.iter().map(|digits| digits.wrapping_mul(factor)).collect()))
    }
}

/// The least `n` for which all numbers lie in `-2^n..2^n`.
fn bits(numbers: Side<'_, i64>) -> u32 {
    let magnitude = |number: i64| number ^ (number >> 63);
    let all = match numbers {
        Side::Same(number) => magnitude(number),
        Side::Rows(numbers) => numbers.iter().fold(0, |all, number| all | magnitude(*number)),
    };
    i64::BITS - all.leading_zeros()
}

/// A function from one NUMERIC to another; `None` for other arguments. `compute` also gets the scale that is the second argument
/// of `round` and `trunc`, or 0.
pub(crate) fn map_decimals(call: &Vectors<'_>, compute: fn(Decimal, u8) -> Option<Decimal>) -> Option<ColumnData> {
    let (numbers, scale) = match call.operands {
        [numbers] => (Numbers::of(numbers)?, 0),
        [numbers, Operand::Constant(Value::Int4(scale))] => (Numbers::of(numbers)?, u8::try_from(*scale).ok()?),
        _ => return None,
    };
    call.rows.decimals(&|row| compute(numbers.at(row), scale))
}

/// An operator on NUMERIC.
pub(super) fn operate(call: &Vectors<'_>, left: Numbers<'_>, right: Numbers<'_>) -> Option<ColumnData> {
    if let Some(decimals) = unchecked(call.function, left, right, call.rows.count) {
        return Some(ColumnData::Decimal(decimals));
    }
    let compute: fn(Decimal, Decimal) -> Option<Decimal> = match call.function {
        Function::Add => Decimal::checked_add,
        Function::Subtract => Decimal::checked_sub,
        Function::Multiply => Decimal::checked_mul,
        Function::Divide => Decimal::checked_div,
        Function::Remainder | Function::Modulo => Decimal::checked_rem,
        _ => return None,
    };
    call.rows.decimals(&|row| compute(left.at(row), right.at(row)))
}

/// A sum, difference or product of 64-bit digits, where all rows have one display scale and none can overflow.
fn unchecked(function: Function, left: Numbers<'_>, right: Numbers<'_>, rows: usize) -> Option<Decimals> {
    let (scale, left_scale, right_scale) = match function {
        _ if !left.has_one_scale() || !right.has_one_scale() => return None,
        Function::Add | Function::Subtract => {
            let scale = left.scale().max(right.scale());
            (scale, scale, scale)
        }
        Function::Multiply if left.scale() + right.scale() <= Decimal::SCALE_MAX => {
            (left.scale() + right.scale(), left.scale(), right.scale())
        }
        _ => return None,
    };
    let (left, right) = (left.narrow(left_scale)?, right.narrow(right_scale)?);
    let (left, right) = (left.side(), right.side());
    let (left_bits, right_bits) = (bits(left), bits(right));
    let digits = match function {
        Function::Multiply if left_bits + right_bits <= SAFE_BITS => {
            Digits::Narrow(zip(left, right, rows, i64::wrapping_mul))
        }
        Function::Multiply => Digits::narrowest(zip(left, right, rows, |a, b| i128::from(a) * i128::from(b))),
        _ if left_bits.max(right_bits) > SAFE_BITS => return None,
        Function::Add => Digits::Narrow(zip(left, right, rows, i64::wrapping_add)),
        _ => Digits::Narrow(zip(left, right, rows, i64::wrapping_sub)),
    };
    Some(Decimals { digits, scale, scales: None })
}
