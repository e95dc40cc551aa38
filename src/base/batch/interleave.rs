//! Rows picked from several batches.

use super::{Batch, Column, ColumnData, Decimals, Digits, Strings};

/// A row of one of several batches: the batch's number, and the row in it.
pub type Pick = (u32, u32);

impl Batch {
    /// The picked rows of batches of equal shape, in the order of the picks.
    pub fn interleave(batches: &[&Batch], picks: &[Pick]) -> Batch {
        let width = batches.first().map_or(0, |batch| batch.columns.len());
        let column = |position: usize| {
            let columns: Vec<&Column> = batches.iter().map(|batch| &batch.columns[position]).collect();
            interleave_columns(&columns, picks)
        };
        Batch { rows: picks.len(), columns: (0..width).map(column).collect() }
    }
}

/// Picks from the vectors if all columns have the same kind of them.
macro_rules! from_vectors {
    ($columns:expr, $picks:expr, $($kind:ident),*) => {
        match &$columns[0].data {
            $(ColumnData::$kind(_) => {
                let vectors = $columns.iter().map(|column| match &column.data {
                    ColumnData::$kind(vector) => Some(vector.as_slice()),
                    _ => None,
                });
                let vectors: Option<Vec<_>> = vectors.collect();
                let pick = |&(source, row): &Pick| vectors.as_ref().map(|from| from[source as usize][row as usize].clone());
                $picks.iter().map(pick).collect::<Option<Vec<_>>>().map(ColumnData::$kind)
            })*
            ColumnData::Text(_) => texts($columns, $picks).map(ColumnData::Text),
            ColumnData::Decimal(first) => narrow_decimals($columns, $picks, first.scale).map(ColumnData::Decimal),
        }
    };
}

fn interleave_columns(columns: &[&Column], picks: &[Pick]) -> Column {
    let data = from_vectors!(columns, picks, Bool, Int2, Int4, Int8, Float8, Date, Timestamp, Timestamptz, Values);
    if data.is_none() && columns.iter().any(|column| matches!(column.data, ColumnData::Decimal(_))) {
        return mixed_decimals(columns, picks);
    }
    let data = data.unwrap_or_else(|| {
        let values = picks.iter().map(|&(source, row)| columns[source as usize].value(row as usize));
        ColumnData::Values(values.collect())
    });
    let has_nulls = columns.iter().any(|column| column.nulls.is_some());
    let is_null = |&(source, row): &Pick| columns[source as usize].is_null(row as usize);
    Column { data, nulls: has_nulls.then(|| picks.iter().map(is_null).collect()) }
}

/// `None` unless all columns have 64-bit digits of the given scale.
fn narrow_decimals(columns: &[&Column], picks: &[Pick], scale: u8) -> Option<Decimals> {
    let digits = columns.iter().map(|column| match &column.data {
        ColumnData::Decimal(Decimals { digits: Digits::Narrow(digits), scale: own, scales: None }) if *own == scale => {
            Some(digits.as_slice())
        }
        _ => None,
    });
    let digits: Vec<&[i64]> = digits.collect::<Option<_>>()?;
    Some(Decimals::narrow(picks.iter().map(|&(source, row)| digits[source as usize][row as usize]).collect(), scale))
}

/// Picks from NUMERIC columns that differ in scale or width.
fn mixed_decimals(columns: &[&Column], picks: &[Pick]) -> Column {
    let data = ColumnData::Decimal(Decimals::narrow(Vec::with_capacity(picks.len()), 0));
    let mut picked = Column { data, nulls: None };
    for &(source, row) in picks {
        let column = columns[source as usize];
        match column.decimal(row as usize) {
            Some(number) => picked.push_decimal(number),
            None => picked.push(column.value(row as usize)),
        }
    }
    picked
}

/// `None` if not all columns are text, or what is picked is too long for one column of strings.
fn texts(columns: &[&Column], picks: &[Pick]) -> Option<Strings> {
    let strings = columns.iter().map(|column| match &column.data {
        ColumnData::Text(strings) => Some(strings),
        _ => None,
    });
    let strings: Vec<&Strings> = strings.collect::<Option<_>>()?;
    let of = |&(source, row): &Pick| strings[source as usize].get_bytes(row as usize);
    let bytes = picks.iter().map(|pick| of(pick).len()).sum();
    u32::try_from(bytes).ok()?;
    let mut picked = Strings::with_capacity(picks.len(), bytes);
    for pick in picks {
        picked.bytes.extend_from_slice(of(pick));
        picked.ends.push(picked.bytes.len() as u32);
    }
    Some(picked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        types::{DataType, TypeKind},
        value::Value,
    };

    #[test]
    fn picked_rows_stand_in_the_order_of_the_picks() {
        let types = [TypeKind::Int4, TypeKind::Text, TypeKind::Uuid].map(DataType::of);
        let mut a = Batch::new(types);
        a.push_row([Value::Int4(1), Value::text("one"), Value::Uuid([1; 16])]);
        a.push_row([Value::Int4(2), Value::text("two"), Value::Uuid([2; 16])]);
        let mut b = Batch::new(types);
        b.push_row([Value::Null, Value::Null, Value::Null]);
        b.push_row([Value::Int4(4), Value::text("four"), Value::Uuid([4; 16])]);
        // A column that has become one of values.
        b.columns[0].data = ColumnData::Values(vec![Value::Null, Value::Int4(4)]);
        let picks = [(1, 1), (0, 0), (1, 0), (0, 1), (0, 0)];
        let mixed = Batch::interleave(&[&a, &b], &picks);
        assert_eq!(mixed.rows, picks.len());
        for (row, (source, from)) in picks.into_iter().enumerate() {
            assert_eq!(mixed.row(row), [&a, &b][source as usize].row(from as usize));
        }
        assert_eq!(Batch::interleave(&[&a, &b], &[]).rows, 0);
        assert_eq!(Batch::interleave(&[], &[]).rows, 0);
    }
}
