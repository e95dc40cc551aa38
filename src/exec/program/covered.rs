//! Rows from the entries of an index alone: the columns are in its keys, or in its values if it has INCLUDE columns.

use crate::{
    base::{batch::Batch, ids::IndexId, key, row::RowReader, value::Value},
    catalog::Table,
    error::{Error, Result},
    sql::{
        plan::Scan,
        spans::{KeyColumn, key_columns},
    },
};
use std::sync::Arc;

/// Encoded key columns, and where in the output each one goes.
type Parts = Vec<(KeyColumn, Vec<usize>)>;

/// Decodes the columns of a scan from index entries.
#[derive(Clone, Debug)]
pub struct Covered {
    key: Parts,
    /// `None` if no value is read.
    value: Option<EntryValue>,
}

/// What is read of the value of an entry.
#[derive(Clone, Debug)]
struct EntryValue {
    table: Arc<Table>,
    index: IndexId,
    /// The primary key, which only a unique index has there.
    primary: Parts,
    /// The place among the INCLUDE columns, and that in the output.
    included: Vec<(usize, usize)>,
}

impl Covered {
    /// For a scan whose columns are all in the entries of its index.
    pub fn new(scan: &Scan) -> Result<Covered> {
        let lacking = || Error::internal("an index lacks a column that is read from it");
        let index = scan.table.index(scan.index).ok_or_else(lacking)?;
        let mut stored: Vec<usize> = index.columns.iter().map(|part| usize::from(part.column.0)).collect();
        if index.expression.is_some() {
            // Its keys do not hold the value of that column.
            stored.fill(usize::MAX);
        }
        let own = stored.len();
        stored.extend(scan.table.key_positions());
        let columns =
            key_columns(&scan.table, scan.index)?.into_iter().chain(key_columns(&scan.table, IndexId::PRIMARY)?);
        let (mut key, mut included): (Parts, _) = (columns.map(|column| (column, Vec::new())).collect(), Vec::new());
        for (place, column) in scan.columns.iter().enumerate() {
            // First, because a key may not give its value back exactly.
            if let Some(of_value) = index.include.iter().position(|id| usize::from(id.0) == *column) {
                included.push((of_value, place));
                continue;
            }
            let of_key = stored.iter().position(|stored| stored == column).ok_or_else(lacking)?;
            key.get_mut(of_key).ok_or_else(lacking)?.1.push(place);
        }
        let primary = if index.unique { trimmed(key.split_off(own)) } else { Vec::new() };
        let is_read = !primary.is_empty() || !included.is_empty();
        let value = is_read.then(|| EntryValue { table: scan.table.clone(), index: scan.index, primary, included });
        Ok(Covered { key: trimmed(key), value })
    }

    /// Adds the row of an entry.
    pub fn push(&self, entry: &[u8], value: &[u8], batch: &mut Batch) -> Result<()> {
        let Some((_, _, _, columns)) = key::split(entry) else {
            return Err(Error::corrupt("an index entry without a prefix"));
        };
        decode(&self.key, columns, batch)?;
        if let Some(wanted) = &self.value {
            wanted.decode(value, batch)?;
        }
        batch.rows += 1;
        Ok(())
    }
}

impl EntryValue {
    fn decode(&self, value: &[u8], batch: &mut Batch) -> Result<()> {
        decode(&self.primary, value, batch)?;
        let Some(index) = self.table.index(self.index).filter(|_| !self.included.is_empty()) else { return Ok(()) };
        let start = if index.unique { self.table.entry_row_key(index, value).len() } else { 0 };
        let row = RowReader::new(&value[start..])?;
        for &(of_value, place) in &self.included {
            let data_type = self.table.columns[usize::from(index.include[of_value].0)].data_type;
            batch.columns[place].push(row.get(of_value, data_type)?.unwrap_or(Value::Null));
        }
        Ok(())
    }
}

/// What comes behind the last column that is read need not be decoded.
fn trimmed(mut parts: Parts) -> Parts {
    parts.truncate(parts.iter().rposition(|(_, places)| !places.is_empty()).map_or(0, |last| last + 1));
    parts
}

#[inline]
fn decode(parts: &Parts, mut bytes: &[u8], batch: &mut Batch) -> Result<()> {
    for (column, places) in parts {
        if places.is_empty() {
            let rest = key::skip_value(bytes, column.data_type, column.descending);
            bytes = rest.ok_or_else(|| Error::corrupt("an index entry cannot be decoded"))?;
            continue;
        }
        if let [place] = places[..]
            && let Some(target) = batch.columns.get_mut(place)
        {
            key::decode_into(&mut bytes, column.data_type, column.descending, target)?;
            continue;
        }
        let value = key::decode_value(&mut bytes, column.data_type, column.descending)?;
        for &place in places {
            if let Some(column) = batch.columns.get_mut(place) {
                column.push(value.clone());
            }
        }
    }
    Ok(())
}
