//! The batches that a scan puts out: their columns, and how a stored row enters one.

use crate::{
    base::{
        batch::{Batch, Column},
        row,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::plan,
};

/// Type of each column that a scan puts out, and its value in rows that are older than the column.
pub(super) fn wanted(plan: &plan::Scan) -> Result<Vec<(DataType, Value)>> {
    let wanted = plan.columns.iter().map(|position| {
        let column = plan.table.columns.get(*position);
        let column = column.ok_or_else(|| Error::internal("a scan of a column that its table does not have"))?;
        Ok((column.data_type, column.missing_value()?))
    });
    wanted.collect()
}

/// A batch of a scan, with room for so many rows.
pub(super) fn empty(plan: &plan::Scan, wanted: &[(DataType, Value)], expected_rows: usize) -> Batch {
    let types = wanted.iter().map(|(data_type, _)| *data_type);
    let keys = plan.with_key.then_some(DataType::of(TypeKind::Bytea));
    let columns = types.chain(keys).map(|data_type| Column::with_capacity(data_type, expected_rows));
    Batch { rows: 0, columns: columns.collect() }
}

/// Adds a stored row to a batch of a scan.
pub(super) fn push_row(
    batch: &mut Batch,
    plan: &plan::Scan,
    wanted: &[(DataType, Value)],
    key: &[u8],
    row: &[u8],
) -> Result<()> {
    row::decode_columns(row, &plan.columns, wanted, &mut batch.columns)?;
    end_row(batch, plan, key);
    Ok(())
}

/// Counts a row whose columns were added, and adds its key if the scan puts that out.
#[inline]
pub(super) fn end_row(batch: &mut Batch, plan: &plan::Scan, key: &[u8]) {
    if plan.with_key
        && let Some(keys) = batch.columns.last_mut()
    {
        keys.push(Value::Bytea(key.into()));
    }
    batch.rows += 1;
}
