//! The eviction of rows of `pg_stat_statements`.

use distdb::{
    base::ids::{DatabaseId, RoleId},
    coordinator::for_tests::{STATEMENTS_MAX, StatementKey, Statements},
};

#[test]
fn rare_statements_are_evicted_first() {
    let statements = Statements::default();
    let key = |query_id| StatementKey { role: RoleId::ADMINISTRATOR, database: DatabaseId(1), query_id };
    let (frequent, rare) = (statements.entry(key(0), String::new), statements.entry(key(1), String::new));
    frequent.count(3.0, 1);
    frequent.count(1.0, 4);
    (1..5 * STATEMENTS_MAX as i64).for_each(|id| statements.entry(key(id), String::new).count(1.0, 0));
    let report = statements.report();
    assert!(report.len() <= STATEMENTS_MAX && rare.is_removed.get() && statements.evictions.get() > 0);
    let found = report.iter().find(|it| it.query_id == 0).unwrap();
    assert_eq!((found.calls, found.rows, found.total_ms, found.min_ms, found.max_ms), (2, 5, 4.0, 1.0, 3.0));
    statements.reset(7);
    assert!(frequent.is_removed.get() && statements.report().is_empty());
}
