//! The session's part in running the reads of a pipeline together: which of the waiting statements may join the next one, and the
//! answers that were computed ahead. `execution/read_ahead.rs` and `execution/pipelined.rs` have the two mechanisms.

use super::{Session, activity, prepared::Prepared, protocol::Started, run::Run, tag::Tag};
use crate::{
    base::value::Value,
    coordinator::execution::{
        kept::Kept,
        pipelined::{self, ExpectedQuery},
        read::reads_raft_only,
        read_ahead::{self, ExpectedRead, plain_read},
    },
    error::Result,
    kv::Level,
};
use std::rc::Rc;

/// Which statements can be read for together with the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Reads of one row by key.
    Keys(Extent),
    /// Short queries.
    Queries(Extent),
    /// Statements that read, lock or change one row by key (`write_ahead.rs`). Outside a transaction block they end at the next Sync.
    Writes { is_block: bool },
    /// The same behind a read. If there are none, [`Reach::Keys`] applies.
    Mixed { is_block: bool },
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

/// What to look for behind a portal, if it is a read that may begin a batch of reads.
pub(super) fn behind(session: &mut Session, portal: &str, sync_follows: bool) -> Option<Lookahead> {
    let (connection, ahead) = (&session.connection, &mut session.state.ahead);
    let shard = &connection.core.shard;
    // On the only core, reading ahead pays only for rows on the disk.
    let is_alone = shard.count() == 1 && !shard.router().leaders_can_change();
    if !ahead.is_empty() || is_alone && !std::mem::take(&mut ahead.has_waited) {
        return None;
    }
    let portal = session.portals.get(portal).filter(|portal| portal.values.is_some() && portal.suspended.is_none())?;
    let extent = match &connection.transaction {
        Some(open) if open.explicit => Extent::Block,
        _ if !sync_follows => Extent::Batch,
        None => Extent::Autocommit,
        Some(_) => return None,
    };
    let is_by_key = is_within(Reach::Keys(extent), &portal.prepared);
    if !is_by_key && extent == Extent::Batch && connection.settings.level() == Level::ReadCommitted {
        return None;
    }
    let reach = if is_by_key { Reach::Keys(extent) } else { Reach::Queries(extent) };
    let is_possible = is_within(reach, &portal.prepared)
        && (is_by_key && read_ahead::may_read_keys(connection) || read_ahead::is_possible(connection))
        && reads_raft_only(connection, &portal.prepared.plan().last());
    if !is_possible {
        return None;
    }
    let reads_max = if is_by_key { ahead.room() } else { ahead.queries.room()? };
    Some(Lookahead { reach, reads_max })
}

/// Whether a statement is of a kind that can be read for.
pub(super) fn is_within(reach: Reach, prepared: &Prepared) -> bool {
    if matches!(reach, Reach::Writes { .. } | Reach::Mixed { .. }) {
        return super::write_ahead::is_member(prepared);
    }
    if matches!(reach, Reach::Keys(_)) {
        return plain_read(&prepared.plan().last()).is_some();
    }
    // Only Bind looks up the objects that parameters name.
    prepared.is_query()
        && prepared.plan().is_short()
        && !prepared.parameters().iter().any(|it| it.kind.is_object_name())
}

/// See [`Session::expect_reads`].
pub(super) fn expect(session: &mut Session, reach: Reach, mut reads: Vec<(Rc<Prepared>, Vec<Value>)>) {
    if matches!(reach, Reach::Writes { .. } | Reach::Mixed { .. }) {
        session.writes.expect(matches!(reach, Reach::Mixed { .. }), &mut reads);
        if reads.is_empty() {
            return;
        }
    } else if matches!(reach, Reach::Queries(_)) {
        let connection = &session.connection;
        let queries =
            reads.into_iter().map_while(|(prepared, values)| ExpectedQuery::of(connection, prepared.plan(), values));
        return session.state.ahead.queries.expect(queries.collect(), connection.committed_catalog_version());
    }
    let catalog = session.connection.catalog();
    let expected = reads.into_iter().map_while(|(prepared, values)| {
        let statement = prepared.plan().last();
        ExpectedRead::of(&session.connection, &catalog, plain_read(&statement)?, &values)
    });
    let expected = expected.collect();
    session.state.ahead.expect(expected);
}

/// Starts a statement with rows that were computed ahead. `None` if it has to run by itself.
pub(super) async fn answer(session: &mut Session, prepared: &Prepared, values: &[Value]) -> Result<Option<Started>> {
    let Some((statement, batches)) = pipelined::rows_of(&mut session.execution(), prepared.plan(), values).await?
    else {
        return Ok(None);
    };
    activity::note_start(session, prepared, &statement);
    let tag = Tag::counted("SELECT", batches.iter().map(|batch| batch.rows as u64).sum());
    let (mut others, budget) = (batches.into_iter(), session.connection.core.shard.scratch().budget());
    let first = others.next().map(|first| Kept::for_client(first, budget)).transpose()?.unwrap_or_default();
    let batches = first.followed_by(others);
    session.run = Run::Rows { batches, tag };
    Ok(Some(Started::Rows(prepared.fields_of(&statement))))
}
