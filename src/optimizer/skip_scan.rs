//! Ways through an index whose first columns have few values, for conditions on the columns behind them ([`Bound::Skip`]).

use super::{
    access::{Prefix, Question},
    candidates::Candidate,
    cost,
    order::KeyPart,
};
use crate::sql::plan::{Bound, statistics};

/// Seeks that one jump counts as: it first steps over some entries, and the number of values may be underestimated.
const JUMP_SEEKS: f64 = 3.0;

/// The bounds that skip the fewest of these key columns, if statistics say that the jumps cost less than reading the table.
pub(super) fn prefix(question: &Question<'_>, parts: &[KeyPart], candidates: &[Candidate<'_>]) -> Option<Prefix> {
    let Question { table, known, all, .. } = *question;
    let has_condition = |part: &KeyPart| candidates.iter().any(|candidate| candidate.column == part.column);
    let mut values = 1.0;
    for columns in 1..parts.len() {
        let skipped = parts[columns - 1].column;
        let has_nulls = statistics::column(known, table, skipped)?.null_fraction > 0.0;
        values *= statistics::distinct(known, table, skipped) + f64::from(u8::from(has_nulls));
        if !has_condition(&parts[columns]) {
            continue;
        }
        let Prefix { bounds, from, seeks, .. } = question.prefix(&parts[columns..], candidates);
        if bounds.is_empty() {
            continue;
        }
        // Each tablet jumps to each range of each value, and then to the next value.
        let tablets = (known.cores() * known.parallelism().tablets_per_core) as f64;
        let seeks = JUMP_SEEKS * tablets * values * (seeks + 1.0);
        let bounds = vec![Bound::Skip { columns, bounds }];
        let pays = cost::SEEK * seeks < all * cost::ROW;
        return pays.then_some(Prefix { bounds, from, seeks, ..Prefix::default() });
    }
    None
}
