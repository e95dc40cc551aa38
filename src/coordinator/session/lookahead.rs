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
    /// Reads of one row by key, whatever Sync messages lie between them.
    Keys,
    /// Short queries of the open transaction block.
    Block,
    /// Short queries up to the next Sync, which ends their transaction.
    Batch,
    /// Short queries that each have a Sync directly behind them.
    Autocommit,
    /// Statements that read, lock or change one row by key (`write_ahead.rs`). Outside a transaction block they end at the next Sync.
    Writes { is_block: bool },
    /// The same behind a read. If there are none, [`Reach::Keys`] applies.
    Mixed { is_block: bool },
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
    let reach = match &connection.transaction {
        _ if is_within(Reach::Keys, &portal.prepared) => Reach::Keys,
        Some(open) if open.explicit => Reach::Block,
        None if sync_follows => Reach::Autocommit,
        _ if sync_follows || connection.settings.level() == Level::ReadCommitted => return None,
        _ => Reach::Batch,
    };
    let is_possible = is_within(reach, &portal.prepared)
        && (reach == Reach::Keys && read_ahead::may_read_keys(connection) || read_ahead::is_possible(connection))
        && reads_raft_only(connection, &portal.prepared.plan().last());
    if !is_possible {
        return None;
    }
    let reads_max = if reach == Reach::Keys { ahead.room() } else { ahead.queries.room()? };
    Some(Lookahead { reach, reads_max })
}

/// Whether a statement is of a kind that can be read for.
pub(super) fn is_within(reach: Reach, prepared: &Prepared) -> bool {
    if matches!(reach, Reach::Writes { .. } | Reach::Mixed { .. }) {
        return super::write_ahead::is_member(prepared);
    }
    if reach == Reach::Keys {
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
    } else if reach != Reach::Keys {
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
