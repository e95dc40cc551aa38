//! Decides which of the statements that wait in a pipeline may run together with the next one.

use crate::{
    coordinator::{
        dml::batch::{LOCKING_MEMBERS_MAX, is_batchable, takes_locks},
        execution::{
            admission::ahead::may_read_ahead,
            read::{pipelined::may_share_snapshot, plain_read, reads_raft_only},
        },
        session::{Session, prepared::Prepared},
    },
    kv::{Level, reads::BATCH_KEYS_MAX},
};

/// Which statements can be read for together with the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Statements of one transaction that read, lock or change one row by key.
    Rows(Extent),
    /// Those of them that only read.
    Keys(Extent),
    /// Short queries.
    Queries(Extent),
}

/// How far the reads go that can be made together. Those of one transaction need its snapshot, which no other can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Those of the open transaction block, whatever Sync messages lie between them.
    Block,
    /// Those up to the next Sync, which ends their transaction.
    Batch,
    /// Those that each have a Sync directly behind them.
    Autocommit,
}

/// What to look for behind the next statement.
#[derive(Clone, Copy, Debug)]
pub struct Lookahead {
    pub reach: Reach,
    pub reads_max: usize,
}

/// See [`Session::lookahead`].
pub fn behind(session: &mut Session, name: &str, sync_follows: bool) -> Option<Lookahead> {
    let Session { connection, shortcuts, portals, deferred_portal, .. } = session;
    let shard = &connection.core.shard;
    // Another portal would start first.
    if !shortcuts.is_idle() || deferred_portal.as_ref().is_some_and(|deferred| deferred != name) {
        return None;
    }
    // On the only core, running ahead pays only for reads of rows on the disk.
    let is_only_core = shard.count() == 1 && !shard.router().leaders_can_change();
    if is_only_core && !std::mem::take(&mut shortcuts.has_waited) {
        return None;
    }
    let prepared = &portals.get(name).filter(|it| it.values.is_some() && it.suspended.is_none())?.prepared;
    // A named query may serve as a cursor.
    if !name.is_empty() && prepared.is_query() {
        return None;
    }
    let extent = match &connection.transaction {
        Some(open) if open.explicit => Extent::Block,
        _ if !sync_follows => Extent::Batch,
        None => Extent::Autocommit,
        Some(_) => return None,
    };
    let may_read = || may_read_ahead(connection) && reads_raft_only(connection, &prepared.plan().last());
    if extent != Extent::Autocommit && is_within(Reach::Rows(extent), prepared) {
        let reach = if !is_only_core && takes_locks(connection) { Reach::Rows(extent) } else { Reach::Keys(extent) };
        let members_max = match is_within(Reach::Keys(extent), prepared) {
            true => may_read().then_some(BATCH_KEYS_MAX)?,
            false => (reach == Reach::Rows(extent)).then_some(LOCKING_MEMBERS_MAX)?,
        };
        return Some(Lookahead { reach, reads_max: shortcuts.batch.room()?.min(members_max - 1) });
    }
    let reach = Reach::Queries(extent);
    let has_own_snapshots = extent == Extent::Batch && connection.settings.level() == Level::ReadCommitted;
    if has_own_snapshots || !is_within(reach, prepared) || !may_share_snapshot(connection) || !may_read() {
        return None;
    }
    Some(Lookahead { reach, reads_max: shortcuts.queries.room()? })
}

/// Whether a statement is of a kind that can run ahead.
pub fn is_within(reach: Reach, prepared: &Prepared) -> bool {
    let plan = prepared.plan();
    let is_of_kind = match reach {
        // The check of a domain comes in the statement's turn, which is too late for a write.
        Reach::Rows(_) => is_batchable(&plan.last()) && prepared.user_types.is_empty(),
        Reach::Keys(_) => plain_read(&plan.last()).is_some(),
        Reach::Queries(_) => prepared.is_query() && plan.is_short(),
    };
    // Only Bind looks up the objects that parameters name.
    is_of_kind && !prepared.parameters().iter().any(|it| it.kind.is_object_name())
}
