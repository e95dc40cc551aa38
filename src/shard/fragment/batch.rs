//! Runs the statements of a batch at the tablets of this core. `coordinator/dml/batch.rs` says why they may run together.
//!
//! The tablets are independent of each other. Each runs its statements in order, and rolls back the one at which it stops.

use super::{
    prefix_change,
    row_change::{KnownChanges, Run},
};
use crate::{
    base::{boxed::boxed, join::join_all, time::Timestamp, write::Write},
    error::Result,
    rpc::{
        Handling, Response,
        batch::{BatchAction, BatchPart, BatchResult, BatchStep, PartOutcome, ends_wait},
        calls::{ChangeBatch, FragmentReply},
        row_change::RowWriter,
    },
    sql::program::change::{Action, Applied},
    tablet::{Tablet, TabletSet, confirm::Vouch, reads::REPLY_BYTES},
    txn::{Broken, Failure, ReadView, RowChange, SchemaVersion, TableUses, Writer},
};
use std::time::Duration;

/// A part whose transaction is registered, and whose programs are found.
struct Part {
    tablet: Tablet,
    caller: RowWriter,
    /// `None` if it only reads.
    writer: Option<Writer>,
    /// The statement numbers of all its steps.
    statements: Vec<u32>,
    work: Vec<(TableUses, Work)>,
    /// It is a [`BatchAction::ChangePrefix`] with a call of its own.
    is_alone: bool,
}

enum Work {
    Change(Run),
    ChangePrefix(Run),
    Insert(Vec<Write>),
    /// Consecutive reads of one table, which fetch their missing blocks together.
    Read {
        keys: Vec<Vec<u8>>,
        snapshot: Timestamp,
    },
}

/// Starts [`ChangeBatch`]. It registers the transaction at once, so that calls take effect in their order.
pub(super) fn start(tablets: &TabletSet, known: &KnownChanges, call: ChangeBatch) -> Handling<Response> {
    let mut running = Vec::with_capacity(call.parts.len());
    let is_only_part = call.parts.len() == 1;
    for part in call.parts {
        let is_alone =
            is_only_part && matches!(part.steps[..], [BatchStep { action: BatchAction::ChangePrefix(_), .. }]);
        match Part::begin(tablets, known, part, is_alone) {
            // Nothing is done yet, so the router may try another replica.
            Err(error) if running.is_empty() => return Handling::Done(Err(error)),
            part => running.push(Box::pin(run(part.ok()))),
        }
    }
    let all = async move { join_all(running).await.into_iter().collect::<Result<Vec<_>>>() };
    Handling::pending(all, |outcomes| Response::Fragment(FragmentReply::ChangeBatch(outcomes)))
}

/// Fails only if the first statement is alone, or has waited for a lock in vain. After any other error, the statement runs again by itself.
async fn run(part: Option<Part>) -> Result<PartOutcome> {
    let Some(mut part) = part else { return Ok(PartOutcome::default()) };
    let mut results = Vec::with_capacity(part.statements.len());
    if let Err(failure) = part.run_steps(&mut results).await {
        let error = part.tablet.error(failure);
        let has_waited = results.is_empty() && part.caller.lock_timeout != Some(Duration::ZERO) && ends_wait(&error);
        if has_waited || part.is_alone && (error.has_lost_leader() || part.tablet.recheck_lease().await.is_ok()) {
            return Err(error);
        }
    }
    if part.writer.is_some() && part.tablet.recheck_lease().await.is_err() {
        return Ok(PartOutcome::default());
    }
    let (transactions, left) = (&part.tablet.transactions, &part.statements[results.len()..]);
    // The next leader may have a copy of the transaction already.
    let is_settled = transactions.check_accepts().is_ok();
    if let Some((first, last)) = left.first().zip(left.last()).filter(|_| is_settled && part.writer.is_some()) {
        transactions.rollback(part.caller.transaction, *first..=*last, false);
    }
    Ok(PartOutcome { results, is_settled })
}

impl Part {
    fn begin(tablets: &TabletSet, known: &KnownChanges, part: BatchPart, is_alone: bool) -> Result<Part> {
        let (tablet, caller) = (tablets.require(part.tablet)?, part.writer);
        let statements = Vec::from_iter(part.steps.iter().map(|step| step.statement));
        let begin = || tablet.begin_writer(caller.transaction, statements[0], &caller.view, Some(Duration::ZERO));
        let writer = part.steps.iter().any(|step| step.action.locks()).then(begin).transpose()?;
        let mut work: Vec<(TableUses, Work)> = Vec::with_capacity(statements.len());
        for BatchStep { tables, action, .. } in part.steps {
            let at = if matches!(action, BatchAction::ReadLatest(_)) { Timestamp::MAX } else { caller.view.snapshot };
            match action {
                BatchAction::Insert(writes) => work.push((tables, Work::Insert(writes))),
                BatchAction::Change(step) => match known.resolve(tablet.clone(), step) {
                    Ok(run) => work.push((tables, Work::Change(run))),
                    // The statement sends its program when it runs by itself.
                    Err(_) => break,
                },
                BatchAction::ChangePrefix(step) => match known.resolve(tablet.clone(), step) {
                    Ok(run) => work.push((tables, Work::ChangePrefix(run))),
                    Err(error) if is_alone => return Err(error),
                    Err(_) => break,
                },
                BatchAction::Read(key) | BatchAction::ReadLatest(key) => match work.last_mut() {
                    Some((last, Work::Read { keys, snapshot })) if last.uses == tables.uses && *snapshot == at => {
                        keys.push(key)
                    }
                    _ => work.push((tables, Work::Read { keys: vec![key], snapshot: at })),
                },
            }
        }
        Ok(Part { tablet, caller, writer, statements, work, is_alone })
    }

    /// Adds the results of the first steps, as far as they succeed and fit in a reply.
    async fn run_steps(&mut self, results: &mut Vec<BatchResult>) -> Result<(), Failure> {
        let (work, mut bytes) = (std::mem::take(&mut self.work), 0);
        if let Some(writer) = self.writer.as_ref().filter(|_| self.tablet.is_replicated()) {
            // The holder of an explicit lock may act on it before its commit has proved it.
            let is_lock =
                |work: &Work| matches!(work, Work::Change(run) if matches!(run.change.code.action, Action::Lock));
            let is_latest = self.caller.is_latest || work.iter().any(|(_, work)| is_lock(work));
            // One barrier covers all statements, since the client had sent them before it.
            let vouch = Vouch { follower: self.caller.follower, is_latest };
            boxed(self.tablet.confirm_change(writer, self.caller.view.snapshot, vouch)).await?;
        }
        let mut fits = |result: &BatchResult| {
            bytes += result.bytes();
            bytes <= REPLY_BYTES
        };
        for (tables, work) in work {
            self.tablet.transactions.check_plan(&tables)?;
            let (place, mut steps) = (results.len(), 1);
            match (work, self.writer_at(place).map(|writer| writer.using(&tables))) {
                (Work::Read { keys, snapshot }, _) => {
                    steps = keys.len();
                    let view = ReadView { snapshot, ..self.view_at(place, &tables) };
                    let is_confirmed = self.writer.is_some() || place > 0;
                    let rows = boxed(self.tablet.read_rows(&view, keys, self.caller.follower, is_confirmed)).await?;
                    results.extend(rows.into_iter().map(BatchResult::Row).take_while(&mut fits));
                }
                (Work::Insert(writes), Some(writer)) => {
                    self.tablet.transactions.write(&writer, writes, &tables.uses).await?;
                    results.push(BatchResult::Changed(Vec::new()));
                }
                (Work::Change(run), Some(writer)) => {
                    results.extend(self.change(&run, writer, &tables).await?.filter(&mut fits));
                }
                (Work::ChangePrefix(run), Some(writer)) => {
                    // It must see what the previous holders of the earlier steps' locks have committed.
                    let is_latest = (place > 0 || self.caller.is_latest)
                        && !self.tablet.transactions.is_broken(Broken::ReadsBeforeLocks);
                    let view = (self.view_at(place, &tables), is_latest);
                    let changed =
                        boxed(prefix_change::change(&self.tablet, &run, (writer, &tables.uses[..]), view)).await?;
                    results.extend(changed.map(BatchResult::ChangedRows).filter(&mut fits));
                }
                (_, None) => {}
            }
            if results.len() < place + steps {
                break;
            }
            self.tablet.env().yield_if_needed().await;
        }
        Ok(())
    }

    fn writer_at(&self, place: usize) -> Option<Writer> {
        let lock_timeout = if place == 0 { self.caller.lock_timeout } else { Some(Duration::ZERO) };
        Some(Writer { statement: self.statements[place], patience: lock_timeout, ..self.writer? })
    }

    /// The view of a step, with the writes of the steps before it.
    fn view_at(&self, place: usize, tables: &TableUses) -> ReadView {
        let view = self.caller.view;
        let schema = view.schema.map(|schema| SchemaVersion { table: tables.uses.first().copied(), ..schema });
        let transaction = view.transaction.or(self.writer.map(|writer| writer.transaction));
        ReadView { transaction, statement: self.statements[place], schema, ..view }
    }

    async fn change(&self, run: &Run, writer: Writer, tables: &TableUses) -> Result<Option<BatchResult>, Failure> {
        let RowWriter { view, may_move, is_latest, .. } = self.caller;
        let looks_first = run.change.code.looks_first && writer.patience != Some(Duration::ZERO);
        let (transactions, snapshot) = (&self.tablet.transactions, view.snapshot);
        let mut changing =
            RowChange { transactions, writer, key: &run.key, snapshot, may_move, is_latest, looks_first };
        // The coordinator sends no program that writes to other tablets.
        let applied = changing.run(&tables.uses, |row, writes| Ok(run.apply(row, writes).0)).await?;
        Ok(if let Applied::Changed(returned) = applied { Some(BatchResult::Changed(returned)) } else { None })
    }
}
