//! The conditions under which a valid plan may run. Every way into a statement takes them from here.
//!
//! [`admit`](super::admit) removes the [`Obstacles`], and a statement that runs ahead gives up if there is one. The shortest paths
//! only ask whether the session [is settled](is_settled), and debug builds check that they get the same answer.

use crate::{
    coordinator::{execution::plan::pinned, state::connection::Connection},
    error::Result,
    sql::statement::{Body, MultiUse, Statement},
};

/// What has to be dealt with before a plan runs. Its users destructure it without `..`, so each has to answer for a new field.
pub(super) struct Obstacles {
    /// It uses multi-leader tables, which its transaction may refuse, or commit early for.
    pub uses_multi: bool,
    /// The name of a relation that cannot be read at the transaction's snapshot.
    pub too_new: Option<String>,
}

impl Obstacles {
    /// Fails if the transaction's copy of the catalog is too old for the statement.
    #[inline]
    pub fn of(connection: &Connection, statement: &Statement) -> Result<Obstacles> {
        if let Some(change) = connection.catalog_change()
            && (!matches!(statement.body, Body::Utility(_)) || !statement.needs.is_empty())
        {
            pinned::check_statement(connection, statement)?;
            // After a conflict the transaction's catalog stays behind, and may lack a REVOKE.
            change.check()?;
        }
        Ok(Obstacles { uses_multi: statement.multi_use != MultiUse::None, too_new: too_new(connection, statement) })
    }
}

/// Whether a valid plan may run at once.
#[inline]
pub(super) fn has_no_obstacle(connection: &Connection, statement: &Statement) -> bool {
    matches!(Obstacles::of(connection, statement), Ok(Obstacles { uses_multi: false, too_new: None }))
}

/// Whether a session takes shortcuts, and both it and its snapshot see just the shared catalog, which has this version. Then only a
/// plan itself can be an obstacle.
#[inline]
pub(super) fn is_settled(connection: &Connection, version: u64) -> bool {
    connection.has_shortcuts()
        && connection.has_shared_catalog()
        && connection.transaction.as_ref().is_none_or(|open| open.kv.snapshot().is_none() || open.made.is_of(version))
}

/// [`has_no_obstacle`] for a settled session.
#[inline]
pub(super) fn is_ready(connection: &Connection, statement: &Statement) -> bool {
    let is_ready = statement.multi_use == MultiUse::None;
    debug_assert_eq!(is_ready, has_no_obstacle(connection, statement));
    is_ready
}

/// Whether the transaction's snapshot must not be read on some tablets.
#[inline]
pub(super) fn has_unsealed(connection: &Connection) -> bool {
    connection.kv().and_then(|kv| kv.snapshot()).is_some_and(|snapshot| !snapshot.unsealed().is_empty())
}

fn too_new(connection: &Connection, statement: &Statement) -> Option<String> {
    let open = connection.transaction.as_ref().filter(|open| open.kv.snapshot().is_some())?;
    // A schema change looks at the table as it is now.
    if open.made.is_of(connection.committed_catalog_version()) || matches!(statement.body, Body::Define(_)) {
        return None;
    }
    open.made.outdated_relation(&connection.made_by_now(), &connection.catalog(), statement)
}
