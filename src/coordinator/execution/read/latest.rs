//! Runs a read program in a cluster without the timestamp oracle, at the node's own clock.
//!
//! The leaders tell whether anything that it reads has changed since. If not, a snapshot from the oracle would show the same rows
//! (`kv/reads.rs`). That says nothing of other rows, so no later statement may inherit the snapshot: the statement is a transaction of
//! its own, or runs under READ COMMITTED. There each later statement is current too, and so never sees an older state.
//!
//! A scan lays the transaction's own writes over the committed entries, all of which it still checks. The reads of latest rows by key
//! know no transaction. So after a write, only programs that need nothing but the entries of a range run in this way.

use super::{finish, may_read_ranges, reads_raft_only, view_of};
use crate::{
    base::{batch::Batch, ids::IndexId, value::Value},
    coordinator::execution::{
        Execution,
        admission::{Admitted, clock::is_read_committed_block},
        program::{self, Mode, Reads, Run},
    },
    kv::reads,
    sql::{program::ReadProgram, statement::Statement},
};

/// Whether a statement that is about to run would need the timestamp oracle, and [`read_without_oracle`] may do instead.
pub fn may_skip_oracle(execution: &Execution<'_>, statement: &Statement) -> bool {
    let (connection, kv) = (&*execution.connection, execution.connection.core.shard.kv());
    program::of(statement).is_some_and(|program| {
        !program.is_point
            && program.is_plain
            && !program.reads_lists
            && !program.is_paused()
            && !kv.control().is_clock_current()
            && (execution.is_autocommit() || suits_block(execution, program))
            && program.range().is_none_or(|range| range.may_skip_oracle() && may_read_ranges(execution))
    }) && !statement.wants_values()
        && connection.settings.consistency().max_staleness.is_none()
        && reads_raft_only(connection, statement)
        && reads::is_available(kv)
}

/// Whether the open transaction lets a program read the latest rows.
fn suits_block(execution: &Execution<'_>, program: &ReadProgram) -> bool {
    let (connection, source) = (&*execution.connection, &program.chain.source);
    let only_scans = program.range().is_some() && (source.index == IndexId::PRIMARY || source.covered.is_some());
    is_read_committed_block(execution)
        && connection.catalog_change().is_none()
        && connection.kv().is_some_and(|open| only_scans || open.participants().is_empty())
}

/// Reads the latest rows, and keeps the result if none has changed after the node's own clock. Those rows are then a current
/// snapshot (`kv/reads.rs`). After `None` nothing has happened.
pub async fn read_without_oracle(
    execution: &mut Execution<'_>,
    statement: &Admitted,
    values: &[Value],
) -> Option<Batch> {
    let program = program::of(statement).filter(|_| execution.state.admission.skips_oracle())?;
    let (core, context) = (execution.connection.core.clone(), execution.context(values.to_vec()));
    let is_alone = execution.is_autocommit();
    let (view, _snapshot) = view_of(execution, program, is_alone);
    let (mode, reads) = (Mode::Latest { has_read: false, has_newer: false }, Reads::default());
    let catalog = &context.session.catalog;
    let mut run = Run {
        shard: &core.shard,
        catalog,
        parameters: values,
        context: Some(&context),
        view,
        mode,
        reads,
        pages: None,
    };
    let rows = execution.connection.cancel.race(async { Ok(run.rows(program).await) }).await;
    // The snapshot is current only for these rows.
    if let Some(open) = &mut execution.connection.transaction {
        open.end_statement_snapshot();
    }
    let Ok(rows) = rows.ok()? else {
        program.range()?.prefer_oracle();
        return None;
    };
    if let Some(range) = program.range() {
        range.count_run();
    }
    finish(execution, run, false, None);
    Some(rows)
}
