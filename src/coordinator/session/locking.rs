//! Queries with a locking clause. One that meets a changed row runs again like a change, so its client must not have seen any of its
//! rows: all are read before the first is sent.

use crate::{
    catalog::Privileges,
    sql::{
        access::Need,
        plan::{Body, Statement},
    },
};

/// Whether it is a query that locks rows, for which it needs the UPDATE privilege.
pub(super) fn locks_rows(statement: &Statement) -> bool {
    let is_update = |need: &Need| match need {
        Need::Table(_, privileges) | Need::ThroughView(_, _, privileges) => privileges.contains(Privileges::UPDATE),
        _ => false,
    };
    matches!(statement.body, Body::Query(_)) && statement.needs.iter().any(is_update)
}
