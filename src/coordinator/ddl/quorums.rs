//! The table options that count replicas, checked against the replication factor.

use super::edit::replace_table;
use crate::{
    base::{modes::Quorum, sqlstate::SqlState},
    catalog::{Replication, Table, replacement},
    coordinator::execution::Execution,
    error::{Error, Result},
};

/// Fails with 22023 if a quorum or `sync_followers` needs more replicas than the table has at most.
pub fn check(execution: &Execution<'_>, table: &Table, replication: &Replication) -> Result<()> {
    let default = || execution.connection.core.shard.control().topology().default_copies();
    let factor = replication.factor.map_or_else(default, usize::from);
    let too_many = |name: &str, value: String| {
        let message = format!("{name} = {value} is too large for a replication factor of {factor}");
        Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Ask for fewer replicas, or for a greater replication_factor."))
    };
    if usize::from(replication.sync_followers) >= factor {
        return too_many("sync_followers", replication.sync_followers.to_string());
    }
    let Some(options) = &table.multi else { return Ok(()) };
    let quorums = [("write_quorum", options.write_quorum), ("read_quorum", options.read_quorum)];
    match quorums.into_iter().find(|(_, quorum)| !quorum.fits(factor)) {
        Some((name, quorum)) => too_many(name, quorum.to_string()),
        None => Ok(()),
    }
}

/// ALTER TABLE … SET of a multi-leader table.
pub fn change(
    execution: &mut Execution<'_>,
    table: &Table,
    (write, read): (Option<Quorum>, Option<Quorum>),
    sloppy: Option<bool>,
    conflict_log: Option<bool>,
) -> Result<()> {
    // The switch would undo it.
    if replacement::pending_for(&execution.connection.catalog(), table.id).is_some_and(|it| it.hidden.is_multi()) {
        return Err(super::replication::in_progress(table));
    }
    let mut changed = table.clone();
    if let Some(options) = &mut changed.multi {
        options.write_quorum = write.unwrap_or(options.write_quorum);
        options.read_quorum = read.unwrap_or(options.read_quorum);
        options.sloppy = sloppy.unwrap_or(options.sloppy);
        options.conflict_log = conflict_log.unwrap_or(options.conflict_log);
    }
    let replication = execution.connection.catalog().keyspace(table.keyspace).map(|keyspace| keyspace.replication);
    check(execution, &changed, &replication.unwrap_or_default())?;
    replace_table(execution, changed).map(drop)
}
