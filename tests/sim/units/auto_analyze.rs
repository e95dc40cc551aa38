//! The retries of automatic ANALYZE, and the row counts between its runs.

use distdb::{
    base::ids::TableId,
    coordinator::for_tests::{Retries, rows_after},
    txn::Counts,
};
use std::time::Duration;

#[test]
fn the_pause_before_a_retry_doubles_up_to_a_limit() {
    let (mut retries, table, mut now) = (Retries::default(), TableId(7), Duration::ZERO);
    for minutes in [1, 2, 4, 8, 16, 32, 32] {
        retries.note_failure(table, now);
        now += Duration::from_mins(minutes);
        assert!(retries.is_due(table, now) && !retries.is_due(table, now - Duration::from_secs(1)), "{minutes}");
    }
    assert!(!retries.is_due(TableId(8), now));
}

#[test]
fn a_table_with_far_more_deletes_than_known_rows_is_not_taken_for_empty() {
    let rows = |deleted| rows_after(240_000.0, Counts { inserted: 10_000, updated: 7, deleted });
    assert_eq!([50_000, 250_000, 250_900, 400_000].map(rows), [200_000.0, 0.0, 0.0, 150_000.0]);
}
