//! Reads and replaces some columns of a stored row, without decoding the others.

use super::{
    RowEncoder,
    decode::{head, value},
};
use crate::base::{types::DataType, value::Value};

/// Room for new values that are a little longer than the old ones.
const GROWTH_BYTES: usize = 16;

/// Decodes the columns at these ascending positions into `values`, which is indexed by position. `None` if the row is broken, or
/// has another number of columns than `values`.
pub fn read_columns(row: &[u8], wanted: &[(usize, DataType)], values: &mut [Value]) -> Option<()> {
    let (mut cursor, ..) = head(row).filter(|(_, columns, _)| *columns == values.len())?;
    let mut next = 0;
    for &(position, data_type) in wanted {
        (next..position).try_for_each(|_| cursor.skip())?;
        *values.get_mut(position)? = value(&mut cursor, data_type)?;
        next = position + 1;
    }
    Some(())
}

/// Appends a row that has only the columns whose bits are set in `wanted`. It ends with the last of them, and the others are NULL.
/// `None` if the row is broken.
pub fn keep_columns(row: &[u8], wanted: u64, out: &mut Vec<u8>) -> Option<()> {
    let (mut cursor, columns, version) = head(row)?;
    let columns = columns.min((u64::BITS - wanted.leading_zeros()) as usize);
    let mut encoder = RowEncoder::new(version, columns, out);
    for position in 0..columns {
        let start = cursor.at;
        cursor.skip()?;
        match (wanted >> position) & 1 {
            0 => encoder.push_null(),
            _ => encoder.push_encoded(row.get(start..cursor.at)?),
        }
    }
    Some(())
}

/// A copy of a row with another schema version, and with the `values` at these ascending positions. `None` as above.
pub fn replace_columns(row: &[u8], version: u32, positions: &[usize], values: &[Value]) -> Option<Vec<u8>> {
    let (mut cursor, ..) = head(row).filter(|(_, columns, _)| *columns == values.len())?;
    let mut changed = Vec::with_capacity(row.len() + GROWTH_BYTES);
    let (mut encoder, mut next) = (RowEncoder::new(version, values.len(), &mut changed), 0);
    for &position in positions {
        let start = cursor.at;
        (next..position).try_for_each(|_| cursor.skip())?;
        encoder.push_encoded(row.get(start..cursor.at)?);
        encoder.push(values.get(position)?, None);
        cursor.skip()?;
        next = position + 1;
    }
    encoder.push_encoded(row.get(cursor.at..)?);
    Some(changed)
}
