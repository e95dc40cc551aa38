//! NUMERIC values as scaled integers.
//!
//! All rows of a vector are stored at one scale, so comparing and adding them is integer arithmetic. A column that cannot be
//! stored so (NaN, an infinity, over 38 digits) becomes a column of values.

use super::{Bitmap, Column, ColumnData, column::pick};
use crate::base::{
    numeric::{
        Decimal,
        decimal::{multiply, power},
    },
    value::Value,
};

/// Numbers at one scale: each row is `digits × 10^-scale`.
#[derive(Clone, Debug, Default)]
pub struct Decimals {
    pub digits: Digits,
    /// At most [`Decimal::SCALE_MAX`].
    pub scale: u8,
    /// The display scale of each row, at most `scale`; the row's digits beyond it are zeros. `None` if all have `scale`.
    pub scales: Option<Vec<u8>>,
}

/// The digits of each row.
#[derive(Clone, Debug)]
pub enum Digits {
    Narrow(Vec<i64>),
    Wide(Vec<i128>),
}

impl Default for Digits {
    fn default() -> Digits {
        Digits::Narrow(Vec::new())
    }
}

impl Digits {
    /// In 64 bits if all fit.
    pub fn narrowest(digits: Vec<i128>) -> Digits {
        if digits.iter().all(|digits| i64::try_from(*digits).is_ok()) {
            Digits::Narrow(digits.iter().map(|digits| *digits as i64).collect())
        } else {
            Digits::Wide(digits)
        }
    }

    #[inline]
    fn push(&mut self, digits: i128) {
        match (&mut *self, i64::try_from(digits)) {
            (Digits::Narrow(vector), Ok(digits)) => vector.push(digits),
            (Digits::Narrow(vector), Err(_)) => *self = Digits::Wide(widened(vector).chain([digits]).collect()),
            (Digits::Wide(vector), _) => vector.push(digits),
        }
    }

    fn append(&mut self, other: &Digits) {
        match (&mut *self, other) {
            (Digits::Narrow(to), Digits::Narrow(from)) => to.extend_from_slice(from),
            (Digits::Wide(to), Digits::Wide(from)) => to.extend_from_slice(from),
            (Digits::Wide(to), Digits::Narrow(from)) => to.extend(widened(from)),
            (Digits::Narrow(to), Digits::Wide(from)) => {
                *self = Digits::Wide(widened(to).chain(from.iter().copied()).collect());
            }
        }
    }
}

fn widened(digits: &[i64]) -> impl Iterator<Item = i128> + '_ {
    digits.iter().map(|digits| i128::from(*digits))
}

impl Decimals {
    pub fn narrow(digits: Vec<i64>, scale: u8) -> Decimals {
        Decimals { digits: Digits::Narrow(digits), scale, scales: None }
    }

    pub fn wide(digits: Vec<i128>, scale: u8) -> Decimals {
        Decimals { digits: Digits::Wide(digits), scale, scales: None }
    }

    #[inline]
    pub fn len(&self) -> usize {
        match &self.digits {
            Digits::Narrow(digits) => digits.len(),
            Digits::Wide(digits) => digits.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// A row's digits at the scale of the vector.
    #[inline]
    pub fn digits_at(&self, row: usize) -> i128 {
        match &self.digits {
            Digits::Narrow(digits) => i128::from(digits[row]),
            Digits::Wide(digits) => digits[row],
        }
    }

    /// A row's number, with its display scale.
    #[inline]
    pub fn get(&self, row: usize) -> Decimal {
        let stored = Decimal { digits: self.digits_at(row), scale: self.scale };
        match &self.scales {
            Some(scales) if scales[row] < self.scale => stored.truncate(scales[row]).unwrap_or(stored),
            _ => stored,
        }
    }

    /// The same numbers and display scales, stored at a larger scale; `None` if they do not fit.
    pub fn raised(&self, scale: u8) -> Option<Decimals> {
        let factor = power(scale - self.scale);
        let digits = (0..self.len()).map(|row| multiply(self.digits_at(row), factor)).collect::<Option<_>>()?;
        let scales = self.scales.clone().unwrap_or_else(|| vec![self.scale; self.len()]);
        Some(Decimals { digits: Digits::narrowest(digits), scale, scales: Some(scales) })
    }

    /// Makes the scale at least `scale`, if the numbers fit then.
    #[inline]
    fn raise(&mut self, scale: u8) -> Option<()> {
        if scale > self.scale {
            *self = self.raised(scale)?;
        }
        Some(())
    }

    /// Adds a row, if it fits.
    #[inline]
    pub(super) fn push(&mut self, number: Decimal) -> Option<()> {
        self.raise(number.scale)?;
        let digits = number.digits_at(self.scale)?;
        if number.scale != self.scale || self.scales.is_some() {
            self.scales_mut().push(number.scale);
        }
        self.digits.push(digits);
        Some(())
    }

    fn scales_mut(&mut self) -> &mut Vec<u8> {
        let (scale, rows) = (self.scale, self.len());
        self.scales.get_or_insert_with(|| vec![scale; rows])
    }

    /// Adds the rows of another vector, if they fit.
    fn append(&mut self, other: &Decimals) -> Option<()> {
        if other.scale < self.scale {
            let raised = other.raised(self.scale)?;
            return self.append(&raised);
        }
        self.raise(other.scale)?;
        match (&other.scales, &mut self.scales) {
            (Some(from), _) => self.scales_mut().extend_from_slice(from),
            (None, Some(to)) => to.resize(to.len() + other.len(), other.scale),
            (None, None) => {}
        }
        self.digits.append(&other.digits);
        Some(())
    }

    /// Cuts it, or adds zeros.
    pub(super) fn resize(&mut self, rows: usize) {
        match &mut self.digits {
            Digits::Narrow(digits) => digits.resize(rows, 0),
            Digits::Wide(digits) => digits.resize(rows, 0),
        }
        match &mut self.scales {
            Some(scales) if rows > 0 => scales.resize(rows, self.scale),
            _ => self.scales = None,
        }
    }

    pub(super) fn take(&self, rows: &[u32]) -> Decimals {
        let digits = match &self.digits {
            Digits::Narrow(digits) => Digits::Narrow(pick(digits, rows)),
            Digits::Wide(digits) => Digits::Wide(pick(digits, rows)),
        };
        Decimals { digits, scale: self.scale, scales: self.scales.as_ref().map(|scales| pick(scales, rows)) }
    }

    pub(super) fn slice(&self, start: usize, end: usize) -> Decimals {
        let digits = match &self.digits {
            Digits::Narrow(digits) => Digits::Narrow(digits[start..end].to_vec()),
            Digits::Wide(digits) => Digits::Wide(digits[start..end].to_vec()),
        };
        Decimals { digits, scale: self.scale, scales: self.scales.as_ref().map(|scales| scales[start..end].to_vec()) }
    }

    /// The bytes of one row.
    pub(super) fn row_bytes(&self) -> usize {
        let digits = if matches!(self.digits, Digits::Narrow(_)) { size_of::<i64>() } else { size_of::<i128>() };
        digits + usize::from(self.scales.is_some())
    }

    pub(super) fn held_bytes(&self) -> usize {
        let rows = match &self.digits {
            Digits::Narrow(digits) => digits.capacity(),
            Digits::Wide(digits) => digits.capacity(),
        };
        rows * self.row_bytes()
    }
}

/// Whether a column has no rows but NULLs, so that its scale is still free to choose.
fn has_no_value(rows: usize, nulls: Option<&Bitmap>) -> bool {
    rows == 0 || nulls.is_some_and(|nulls| nulls.len() == rows && nulls.all())
}

impl Column {
    /// Adds a number to a NUMERIC column.
    #[inline]
    pub fn push_decimal(&mut self, number: Decimal) {
        let pushed = match &mut self.data {
            ColumnData::Decimal(decimals) => {
                let is_other_scale = number.scale != decimals.scale && decimals.scales.is_none();
                if is_other_scale && has_no_value(decimals.len(), self.nulls.as_ref()) {
                    decimals.scale = number.scale;
                }
                decimals.push(number)
            }
            _ => None,
        };
        if pushed.is_none() {
            self.generalize().push(Value::Numeric(number.to_numeric()));
        }
        self.mark_valid();
    }

    /// A row of a NUMERIC column; `None` if it is NULL, not finite or too long.
    #[inline]
    pub fn decimal(&self, row: usize) -> Option<Decimal> {
        match &self.data {
            _ if self.is_null(row) => None,
            ColumnData::Decimal(decimals) => Some(decimals.get(row)),
            ColumnData::Values(values) => match &values[row] {
                Value::Numeric(number) => Decimal::from_numeric(number),
                _ => None,
            },
            _ => None,
        }
    }

    /// Adds the data of another NUMERIC column, but not its NULLs, if the result is a vector of decimals.
    pub(super) fn append_decimals(&mut self, other: &Column) -> Option<()> {
        let rows = self.len();
        if let (ColumnData::Decimal(_) | ColumnData::Values(_), ColumnData::Decimal(from)) = (&self.data, &other.data)
            && has_no_value(rows, self.nulls.as_ref())
        {
            match &mut self.data {
                ColumnData::Decimal(to) if to.scales.is_none() => to.scale = from.scale,
                data => *data = ColumnData::Decimal(Decimals::narrow(vec![0; rows], from.scale)),
            }
        }
        let ColumnData::Decimal(to) = &mut self.data else { return None };
        match &other.data {
            _ if has_no_value(other.len(), other.nulls.as_ref()) => to.resize(rows + other.len()),
            ColumnData::Decimal(from) => to.append(from)?,
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        batch::{Batch, Pick},
        generate::{Generator, any_decimal},
        numeric::Numeric,
        types::{DataType, TypeKind},
    };

    /// Values of one scale, of several, of any length, or only NULLs.
    fn values(random: &mut Generator) -> Vec<Value> {
        let (style, scale) = (random.below(5), random.below(4) as i64);
        let value = |_| match (style, random.below(8)) {
            (0, _) | (_, 0) => Value::Null,
            (1, _) => Value::Numeric(Numeric::new(random.below(1000).into(), scale)),
            (2, scale) => Value::Numeric(Numeric::new((random.next() as i64).into(), scale as i64)),
            (3, 1) => Value::Numeric(Numeric::NaN),
            _ => Value::Numeric(any_decimal(random).to_numeric()),
        };
        (0..scale as usize * 2).map(value).collect()
    }

    fn batch_of(values: &[Value]) -> Batch {
        let mut batch = Batch::new([DataType::of(TypeKind::Numeric)]);
        values.iter().for_each(|value| batch.push_row([value.clone()]));
        batch
    }

    /// The debug form has the display scales.
    fn assert_holds(batch: &Batch, values: &[Value]) {
        assert_eq!(format!("{:?}", batch.columns[0].values().collect::<Vec<_>>()), format!("{values:?}"));
    }

    #[test]
    fn numbers_keep_their_display_scale_through_every_operation() {
        let mut random = Generator::new(38);
        for _ in 0..2_000 {
            let (first, second) = (values(&mut random), values(&mut random));
            let (mut batch, other) = (batch_of(&first), batch_of(&second));
            let all = [first.as_slice(), &second].concat();
            let picks = (0..first.len() as u32).map(|row| (0, row)).chain((0..second.len() as u32).map(|row| (1, row)));
            assert_holds(&Batch::interleave(&[&batch, &other], &picks.collect::<Vec<Pick>>()), &all);
            batch.append(&other);
            assert_holds(&batch, &all);
            assert_holds(&batch.slice(first.len(), all.len()), &second);
            assert_holds(&batch.take(&(0..first.len() as u32).collect::<Vec<_>>()), &first);
            let mut bytes = Vec::new();
            batch.encode(&mut bytes);
            assert_holds(&Batch::decode(&bytes).unwrap(), &all);
            batch.columns[0].truncate(first.len());
            second.iter().for_each(|value| batch.columns[0].push(value.clone()));
            assert_holds(&batch, &all);
        }
    }

    #[test]
    fn a_column_widens_only_as_far_as_it_must() {
        let mut column = Column::new(DataType::of(TypeKind::Numeric));
        column.push_null();
        column.push_decimal(Decimal { digits: 150, scale: 2 });
        assert!(matches!(column.data, ColumnData::Decimal(Decimals { digits: Digits::Narrow(_), scales: None, .. })));
        column.push_decimal(Decimal::whole(i64::MAX));
        assert!(matches!(column.data, ColumnData::Decimal(Decimals { digits: Digits::Wide(_), scale: 2, .. })));
        column.push_decimal(Decimal { digits: 1, scale: 30 });
        assert!(matches!(column.data, ColumnData::Values(_)));
    }
}
