//! How many rows make a batch of a given size in bytes.

use super::{Batch, Column, ColumnData, value_bytes};

/// Bytes counted for a value of a type with a fixed length.
const FIXED_BYTES: usize = 8;

impl Column {
    /// About how many bytes the value of one row takes.
    #[inline]
    pub fn row_bytes(&self, row: usize) -> usize {
        match &self.data {
            ColumnData::Text(strings) => size_of::<u32>() + strings.get_bytes(row).len(),
            ColumnData::Values(values) => value_bytes(&values[row]),
            _ => FIXED_BYTES,
        }
    }

    fn has_fixed_length(&self) -> bool {
        !matches!(self.data, ColumnData::Text(_) | ColumnData::Values(_))
    }
}

impl Batch {
    /// About how many bytes one row takes.
    pub fn row_bytes(&self, row: usize) -> usize {
        self.columns.iter().map(|column| column.row_bytes(row)).sum()
    }

    /// At least as many bytes as any one row takes.
    pub fn row_bytes_max(&self) -> usize {
        let longest = |column: &Column| match column.has_fixed_length() {
            true => FIXED_BYTES,
            false => (0..self.rows).map(|row| column.row_bytes(row)).max().unwrap_or(0),
        };
        self.columns.iter().map(longest).sum()
    }
}

/// How many of `rows` it takes to reach `bytes` in these columns, or all of them. The last one may go beyond.
pub fn rows_within<'a>(
    columns: impl IntoIterator<Item = &'a Column>,
    rows: impl ExactSizeIterator<Item = usize>,
    bytes: usize,
) -> usize {
    let (fixed, variable): (Vec<&Column>, Vec<&Column>) =
        columns.into_iter().partition(|column| column.has_fixed_length());
    let (fixed_bytes, count) = (fixed.len() * FIXED_BYTES, rows.len());
    if variable.is_empty() {
        return count.min(bytes.div_ceil(fixed_bytes.max(1)).max(1));
    }
    let mut taken = 0;
    for (number, row) in rows.enumerate() {
        taken += fixed_bytes + variable.iter().map(|column| column.row_bytes(row)).sum::<usize>();
        if taken >= bytes {
            return number + 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        types::{DataType, TypeKind},
        value::Value,
    };

    #[test]
    fn a_batch_ends_with_the_row_that_fills_it() {
        let mut batch = Batch::new([TypeKind::Int8, TypeKind::Text].map(DataType::of));
        for length in [10, 10, 5000, 10] {
            batch.push_row([Value::Int8(1), Value::text("x".repeat(length))]);
        }
        assert_eq!(rows_within(&batch.columns, 0..4, 1000), 3);
        assert_eq!(rows_within(&batch.columns, 2..4, 1000), 1);
        assert_eq!(rows_within(&batch.columns, 0..4, 10_000), 4);
        assert_eq!(rows_within(&batch.columns[..1], 0..4, 16), 2);
        assert_eq!(batch.row_bytes_max(), batch.row_bytes(2));
    }
}
