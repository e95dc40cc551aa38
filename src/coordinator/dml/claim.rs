//! Runs the program of a statement that takes one job from a queue (`sql/program/claim.rs`), if it is a transaction of its own.
//!
//! It reads candidates at a snapshot and offers them to their tablets in order. A tablet changes the first that is free and unchanged,
//! and commits in that call. Nothing has an effect before that, so the statement needs no transaction, and no lock to release.

use super::one_row::{changed_one, commits_alone};
use crate::{
    base::{batch::Batch, boxed::boxed, ids::TabletId, time::Timestamp, value::Value},
    catalog::{Keyspace, index_keyspace::only_tablet},
    coordinator::execution::{
        Execution,
        query::kept::Kept,
        read::{candidates::Candidates, reads_raft_only},
        write::hold_table,
    },
    error::{Effect, Result},
    kv::{Level, outcome_unknown},
    rpc::{
        calls::ClaimRow,
        row_change::{ChangeRef, ClaimOutcome, RowStep, is_unknown_program},
    },
    sql::{
        program::{ClaimProgram, change::Applied},
        statement::Statement,
    },
};

/// Gives the number of changed rows and their RETURNING. After `None` nothing has happened, and the general plan must run.
pub async fn run_claim(
    execution: &mut Execution<'_>,
    (statement, program): (&Statement, &ClaimProgram),
    parameters: &[Value],
) -> Result<Option<(u64, Kept)>> {
    if !may_claim(execution, statement) || !program.wants_one(parameters) || !program.pages[0].is_due() {
        return Ok(None);
    }
    let context = execution.context(parameters.to_vec());
    let (catalog, change) = (&*context.session.catalog, &*program.by_key.change);
    let keyspace = catalog.keyspace(change.table.keyspace);
    let keyspace = keyspace.filter(|it| !change.may_spread || only_tablet(catalog, it, &change.table).is_some());
    let (Some(keyspace), Some(arguments)) = (keyspace, program.by_key.bind_arguments(&context)) else {
        return Ok(None);
    };
    let run = Run { program, keyspace, arguments };
    let Some(candidates) = Candidates::open(execution, &program.pages[0]) else { return Ok(None) };
    for page in &program.pages {
        let Some((rows, is_partial)) = boxed(candidates.read(execution, page, &context)).await else { break };
        match run.offer_all(execution, &rows, candidates.snapshot.timestamp()).await? {
            Applied::Changed(returned) => return Ok(Some(changed_one(statement, returned))),
            Applied::GaveUp => return Ok(None),
            Applied::Unchanged if is_partial => {}
            Applied::Unchanged => {
                // As any change without rows, it waits for the locks of its table.
                boxed(hold_table(execution, &change.table)).await?;
                return Ok(Some((0, Kept::default())));
            }
        }
    }
    execution.connection.cancel.check()?;
    program.pages[0].pause();
    Ok(None)
}

fn may_claim(execution: &Execution<'_>, statement: &Statement) -> bool {
    commits_alone(execution)
        // That level validates the range at the commit.
        && execution.connection.settings.level() != Level::Serializable
        && reads_raft_only(execution.connection, statement)
}

/// A program with the values of one run.
struct Run<'a> {
    program: &'a ClaimProgram,
    keyspace: &'a Keyspace,
    arguments: Vec<Value>,
}

impl Run<'_> {
    /// Offers rows until one is changed.
    async fn offer_all(&self, execution: &Execution<'_>, rows: &Batch, snapshot: Timestamp) -> Result<Applied> {
        let program = self.program;
        let locate = |row| program.locate(&rows.columns[program.key_column].value(row), self.keyspace);
        // An expression may have left a warning, which rules out a commit in the call.
        let located = (0..rows.rows).map(locate).collect::<Option<Vec<_>>>().filter(|_| commits_alone(execution));
        let Some(mut left) = located else { return Ok(Applied::GaveUp) };
        while let Some(&(tablet, _)) = left.first() {
            let ClaimOutcome { applied, skipped, committed } = self.offer(execution, &left, snapshot).await?;
            left.extract_if(.., |row| row.0 == tablet).take(skipped as usize).for_each(drop);
            if let (Some(at), Some((_, key))) = (committed, left.first()) {
                execution.connection.core.shard.router().note_commit(at);
                execution.count_op(&execution.connection.catalog(), &program.by_key.change.table, key);
            }
            if !matches!(applied, Applied::Unchanged) {
                return Ok(applied);
            }
        }
        Ok(Applied::Unchanged)
    }

    /// Calls the tablet of the first row. It may change only rows that precede those of other tablets, but it reports on its later ones
    /// too. So many locked rows cost one call for each tablet.
    async fn offer(
        &self,
        execution: &Execution<'_>,
        rows: &[(TabletId, Vec<u8>)],
        snapshot: Timestamp,
    ) -> Result<ClaimOutcome> {
        let [(tablet, key), later @ ..] = rows else { return Ok(ClaimOutcome::declined()) };
        let (connection, catalog) = (&*execution.connection, execution.state.admission.catalog());
        let (router, compiled) = (connection.core.shard.router(), &self.program.by_key.change);
        let offered = rows.iter().take_while(|row| row.0 == *tablet).count() as u32;
        for name in [ChangeRef::Shared, ChangeRef::Whole] {
            connection.cancel.check()?;
            let step = RowStep { change: name(compiled.clone()), key: key.clone(), arguments: self.arguments.clone() };
            let others = later.iter().filter(|row| row.0 == *tablet).map(|row| row.1.clone()).collect();
            let call = ClaimRow { step, others, offered, mode: self.program.mode.into(), snapshot, catalog };
            match connection.cancel.race_commit(router, router.call(*tablet, call)).await {
                Err(error) if is_unknown_program(&error) => {}
                Err(error) if error.has_lost_leader() && error.effect() == Effect::NotDone => break,
                reply => return reply.map_err(|error| connection.named(outcome_unknown(error))),
            }
        }
        Ok(ClaimOutcome::declined())
    }
}
