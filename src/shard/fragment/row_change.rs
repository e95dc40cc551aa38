//! Runs write programs at the tablets of their rows.

use crate::{
    base::{boxed::Boxed, hash::HashMap, value::Value, write::Write},
    catalog::index_keyspace::tablet_of_key,
    error::Result,
    rpc::{
        Handling, Response,
        calls::{ChangeByProgram, ClaimRow, CommitByProgram, FragmentReply},
        direct::DirectCall,
        own_rows::OWN_ROW_BYTES_MAX,
        row_change::{ChangeRef, ClaimOutcome, RowStep, RowWriter, StepOutcome, unknown_program},
    },
    sql::program::change::{Applied, CompiledChange},
    tablet::{LockedRow, Tablet, confirm::Vouch},
    txn::{Claim, RowState, TableUse, Writer},
};
use std::{cell::RefCell, sync::Arc, time::Duration};

/// Programs of other nodes that a core keeps.
const KNOWN_MAX: usize = 256;

/// The programs that other nodes have sent to this core, by id.
#[derive(Default)]
pub(super) struct KnownChanges(RefCell<HashMap<[u8; 16], Arc<CompiledChange>>>);

/// A step whose program has been found.
pub(super) struct Run {
    tablet: Tablet,
    pub change: Arc<CompiledChange>,
    pub key: Vec<u8>,
    arguments: Vec<Value>,
}

/// The same with borrowed parts.
#[derive(Clone, Copy)]
struct Step<'a> {
    tablet: &'a Tablet,
    change: &'a CompiledChange,
    key: &'a [u8],
    arguments: &'a [Value],
}

/// Makes the call [`ChangeByProgram`] for a step of the program `change`.
pub fn change_directly<'a>(
    call: DirectCall<'a>,
    (change, step): (&'a CompiledChange, &'a RowStep),
    caller: &'a mut RowWriter,
) -> Boxed<'a, Result<StepOutcome>> {
    Box::pin(async move {
        let step = Step { tablet: &call.tablet, change, key: &step.key, arguments: &step.arguments };
        call.router.set_expected(&mut caller.view, call.tablet.id);
        let outcome = step.change(step.begin(caller)?, caller, false).await;
        if outcome.is_ok() {
            call.router.note_open(caller.transaction, call.tablet.id);
        }
        outcome
    })
}

impl KnownChanges {
    /// Starts [`ChangeByProgram`]. It registers the transaction at once, so that calls take effect in their order.
    pub fn change(&self, tablet: Tablet, call: ChangeByProgram) -> Result<Handling<Response>> {
        let (run, caller) = (self.resolve(tablet, call.step)?, call.writer);
        let (writer, wants_row) = (run.step().begin(&caller)?, call.wants_row);
        Ok(Handling::Pending(Box::pin(async move {
            let outcome = run.step().change(writer, &caller, wants_row).await;
            outcome.map(|it| Response::Fragment(FragmentReply::ChangeByProgram(it)))
        })))
    }

    /// Starts [`CommitByProgram`].
    pub fn commit(&self, tablet: Tablet, call: CommitByProgram) -> Result<Handling<Response>> {
        if !tablet.transactions.accepts_catalog(call.catalog) {
            return Ok(Handling::done(Response::Fragment(FragmentReply::CommitByProgram(None))));
        }
        let (run, lock_timeout) = (self.resolve(tablet, call.step)?, call.lock_timeout);
        let committing = async move {
            let apply = |row: Option<&[u8]>, writes: &mut Vec<Write>| Ok(run.step().apply_locally(row, writes));
            let tables = [TableUse::of(&run.change.table)];
            let committed = run.tablet.commit_row(&run.key, &tables, lock_timeout, apply).await?;
            let clock = || run.tablet.transactions.sequencer().last();
            Ok(committed.and_then(|(applied, at)| Some((applied?, at.unwrap_or_else(clock)))))
        };
        Ok(Handling::pending(committing, |it| Response::Fragment(FragmentReply::CommitByProgram(it))))
    }

    /// Starts [`ClaimRow`].
    pub fn claim(&self, tablet: Tablet, call: ClaimRow) -> Result<Handling<Response>> {
        if !tablet.transactions.accepts_catalog(call.catalog) {
            return Ok(Handling::done(Response::Fragment(FragmentReply::ClaimRow(ClaimOutcome::declined()))));
        }
        let claim = Claim { mode: call.mode, snapshot: call.snapshot };
        let claiming = self.resolve(tablet, call.step)?.commit_first_free(call.others, call.offered, claim);
        Ok(Handling::pending(claiming, |it| Response::Fragment(FragmentReply::ClaimRow(it))))
    }

    /// Finds the program of a step.
    pub fn resolve(&self, tablet: Tablet, RowStep { change, key, arguments }: RowStep) -> Result<Run> {
        let change = match change {
            ChangeRef::Shared(change) => change,
            ChangeRef::Id(id) => self.0.borrow().get(&id).cloned().ok_or_else(unknown_program)?,
            ChangeRef::Whole(change) => {
                let mut known = self.0.borrow_mut();
                // Those in use come again, at one more call each.
                if known.len() >= KNOWN_MAX {
                    known.clear();
                }
                known.extend(change.id.get().map(|id| (*id, change.clone())));
                change
            }
        };
        Ok(Run { tablet, change, key, arguments })
    }
}

impl Run {
    fn step(&self) -> Step<'_> {
        Step { tablet: &self.tablet, change: &self.change, key: &self.key, arguments: &self.arguments }
    }

    async fn commit_first_free(self, others: Vec<Vec<u8>>, offered: u32, claim: Claim) -> Result<ClaimOutcome> {
        let (transactions, tables) = (&self.tablet.transactions, [TableUse::of(&self.change.table)]);
        let unchanged = |skipped| ClaimOutcome { applied: Applied::Unchanged, skipped, committed: None };
        for (skipped, key) in (0_u32..).zip(std::iter::once(&self.key).chain(&others)) {
            match claim.read_state(transactions, key).await {
                RowState::Taken => continue,
                _ if skipped >= offered => return Ok(unchanged(skipped)),
                RowState::Unknown => return Ok(ClaimOutcome::declined()),
                RowState::Free => {}
            }
            // The commit may have waited for room in the log since that check.
            let apply = |row: Option<&[u8]>, writes: &mut Vec<Write>| {
                Ok(match claim.state(transactions, key) {
                    RowState::Free => Step { key, ..self.step() }.apply_locally(row, writes),
                    RowState::Taken => Some(Applied::Unchanged),
                    RowState::Unknown => None,
                })
            };
            match self.tablet.commit_row(key, &tables, Some(Duration::ZERO), apply).await? {
                Some((Some(Applied::Unchanged), _)) => {}
                Some((Some(applied), committed)) => return Ok(ClaimOutcome { applied, skipped, committed }),
                Some((None, _)) | None => return Ok(ClaimOutcome::declined()),
            }
        }
        Ok(unchanged(1 + others.len() as u32))
    }

    /// Adds this tablet's writes for a row to `writes`, and returns those of other tablets.
    #[inline]
    pub fn apply(&self, row: Option<&[u8]>, writes: &mut Vec<Write>) -> (Applied, Vec<Write>) {
        self.step().apply(row, writes)
    }

    /// The same for a row with another key. The program must not write to other tablets.
    pub fn apply_to(&self, (key, row): (&[u8], &[u8]), writes: &mut Vec<Write>) -> Applied {
        Step { key, ..self.step() }.apply(Some(row), writes).0
    }
}

impl Step<'_> {
    #[inline]
    fn begin(&self, caller: &RowWriter) -> Result<Writer> {
        let tablet = self.tablet;
        let writer =
            tablet.begin_writer(caller.transaction, caller.view.statement, &caller.view, caller.lock_timeout)?;
        tablet.transactions.check_plan(&caller.tables).map(|()| writer).map_err(|failure| tablet.error(failure))
    }

    async fn change(&self, writer: Writer, caller: &RowWriter, wants_row: bool) -> Result<StepOutcome> {
        let (snapshot, vouch) =
            (caller.view.snapshot, Vouch { follower: caller.follower, is_latest: caller.is_latest });
        let (may_move, looks_first) = (caller.may_move, self.change.code.looks_first);
        let row = LockedRow { key: self.key, snapshot, tables: &caller.tables, may_move, looks_first, vouch };
        let apply = |row: Option<&[u8]>, writes: &mut Vec<Write>| {
            let (applied, remote) = self.apply(row, writes);
            let own = writes.iter().rfind(|write| wants_row && write.key == self.key).and_then(Write::value);
            Ok((applied, remote, own.filter(|row| row.len() <= OWN_ROW_BYTES_MAX).map(<[u8]>::to_vec)))
        };
        let ((applied, remote, row), moved) = self.tablet.change_locked_row(writer, row, apply).await?;
        Ok(StepOutcome { applied, remote, moved, row })
    }

    /// `None`, and no writes, if some of them belong to other tablets.
    #[inline]
    fn apply_locally(&self, row: Option<&[u8]>, writes: &mut Vec<Write>) -> Option<Applied> {
        let (applied, remote) = self.apply(row, writes);
        if !remote.is_empty() {
            writes.clear();
        }
        remote.is_empty().then_some(applied)
    }

    fn apply(&self, row: Option<&[u8]>, writes: &mut Vec<Write>) -> (Applied, Vec<Write>) {
        self.tablet.transactions.with_catalog(|catalog| {
            let table = &*self.change.table;
            let Some(keyspace) = catalog.keyspace(table.keyspace) else { return (Applied::GaveUp, Vec::new()) };
            let applied = self.change.apply((self.key, row), self.arguments, keyspace, writes);
            if !self.change.may_spread {
                return (applied, Vec::new());
            }
            let is_remote = |write: &mut Write| {
                write.key != self.key && tablet_of_key(catalog, keyspace, table, &write.key) != Some(self.tablet.id)
            };
            (applied, writes.extract_if(.., is_remote).collect())
        })
    }
}
