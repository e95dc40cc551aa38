//! What the operators for sorts, DISTINCT and aggregates do, for an input of one short batch. Row programs use these.

pub use super::aggregate::at_once::aggregate;

use super::{
    aggregate::groups::Groups,
    keys::{SortColumns, compare_keys},
};
use crate::{
    base::{batch::Batch, types::DataType},
    sql::plan::SortKey,
};
use std::cmp::Ordering;

/// For more rows it pays to copy and normalize the keys.
const COMPARED_ROWS_MAX: usize = 8;

/// Sorts rows by keys, each with the position of its column. Equal rows keep their order.
pub fn sort(batch: &mut Batch, keys: &[(usize, SortKey)]) {
    let order = if batch.rows > COMPARED_ROWS_MAX && !keys.is_empty() {
        let columns = keys.iter().map(|(position, _)| batch.columns[*position].clone()).collect();
        SortColumns::new(columns, &Vec::from_iter(keys.iter().map(|(_, key)| key))).sorted()
    } else {
        let mut order = Vec::from_iter(0..batch.rows as u32);
        order.sort_by(|one, other| {
            let by_key = |(position, key): &(usize, SortKey)| {
                let column = &batch.columns[*position];
                compare_keys(column, *one as usize, column, *other as usize, key)
            };
            keys.iter().map(by_key).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        order
    };
    if !order.is_sorted() {
        *batch = batch.take(&order);
    }
}

/// Keeps the first of all equal rows. There must be a column.
pub fn distinct(batch: &mut Batch, types: &[DataType]) {
    let mut seen = Groups::set(types.to_vec());
    seen.assign(&batch.columns, batch.rows, &mut Vec::new());
    if seen.fresh().len() < batch.rows {
        *batch = batch.take(seen.fresh());
    }
}
