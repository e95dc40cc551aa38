//! How many more rows the reader of an operator is certain to take, unless the statement fails.
//!
//! It is a lower bound, so an operator may have effects for that many rows ahead of time (`lock_rows.rs`, `row_by_row.rs`). One is always safe.

use super::operator::Operator;

/// The reader goes on to the end.
pub const ALL_ROWS: u64 = u64::MAX;
/// Readers count down from [`ALL_ROWS`], so any number from here on means the same.
const ALL_ROWS_MIN: u64 = ALL_ROWS / 4;

/// The rows that an operator is certain to take from an input, if `wanted` rows are taken from it.
#[inline]
pub(super) fn of_input(operator: &Operator, wanted: u64) -> u64 {
    match operator {
        // These make at most one row of each.
        Operator::Read(_)
        | Operator::Filter(_)
        | Operator::LockRows(_)
        | Operator::Project(_)
        | Operator::Apply(_)
        | Operator::Distinct(_)
        | Operator::Append(_)
        | Operator::Numbering(_)
        | Operator::Watched(_) => wanted,
        Operator::Lateral(join) if join.is_gate() => wanted,
        Operator::RowByRow(rows) if rows.follows_demand => wanted,
        Operator::Limit(limit) => limit.rows_needed(wanted),
        Operator::Sort(_) | Operator::TopN(_) | Operator::Aggregate(_) => ALL_ROWS,
        Operator::Stop(_) | Operator::RowByRow(_) => 1,
        _ if wanted >= ALL_ROWS_MIN => ALL_ROWS,
        _ => 1,
    }
}
