//! This core's part of a commit over several cores.
//!
//! Prepare: validate, draw a timestamp to propose, mark the keys as pending, append the record; when it is durable the
//! promise is given. If all participants promise, the transaction is committed at the highest proposal; that follows from
//! the prepares alone, so the client may be told before any decision is written. The decision is then applied at once and
//! logged without hurry.
//!
//! A participant that fails to prepare never prepares later, so a decision to abort is safe as soon as one has failed.
//! Whoever wonders what became of a transaction asks all participants ([`Transactions::outcome`]); being asked about one that
//! is not prepared here rolls it back, so that the answer stays true. What all of them say together is the decision
//! ([`InDoubt::decision`]), and whoever knows it may tell it. There may be several, at any time, the coordinator among them: a
//! promise holds until there is a decision, one that was not given never will be, so all come to the same.
//! A commit is forgotten when every participant has it on disk. Who asks then may take it for aborted, and say so: that changes
//! nothing any more.

use super::{
    Broken, Failure, Transactions,
    applying::{Changes, Work},
    failure::{conflict, gone},
    follower::Found,
    long_values::Splitter,
    pending::{Pending, storages_of},
    record::{Decision, Encoder},
    row_locks::pending_keys,
    spill::pairs,
    state::{Counters, Ender, Prepared},
};
use crate::{
    base::{
        ids::{StorageId, TabletId, TransactionId},
        limits::PARTICIPANTS_MAX,
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::Error,
    storage::{log::LogPosition, lsm::Resolution},
};
use std::rc::Rc;

/// What became of a transaction on one core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It promised to commit, at this time or later.
    Prepared(Timestamp),
    Committed(Timestamp),
    /// It is not prepared here and never will be: never was, or was aborted.
    Unknown,
}

/// A prepared transaction that lacks its decision.
#[derive(Clone, Debug)]
pub struct InDoubt {
    pub transaction: TransactionId,
    pub participants: Vec<TabletId>,
}

impl InDoubt {
    /// The decision that the outcomes at all participants add up to, in whatever order.
    pub fn decision(outcomes: &[Outcome]) -> Decision {
        let (mut latest, mut all_promised) = (Timestamp::MIN, true);
        for outcome in outcomes {
            match outcome {
                Outcome::Prepared(proposed) => latest = latest.max(*proposed),
                // Somebody knows the end already; others may have forgotten it.
                Outcome::Committed(at) => return Decision::Commit(*at),
                Outcome::Unknown => all_promised = false,
            }
        }
        if all_promised { Decision::Commit(latest) } else { Decision::Abort }
    }
}

impl Transactions {
    /// Promises to commit and gives the proposed timestamp. If it fails, the transaction is rolled back here, as in
    /// [`Transactions::commit`].
    pub async fn prepare(&self, transaction: TransactionId, participants: Vec<TabletId>) -> Result<Timestamp, Failure> {
        self.save_loads(transaction).await?;
        self.0.journal.room().await;
        self.check_accepts()?;
        let (proposed, end) =
            self.prepare_now(transaction, participants, None).inspect_err(|_| self.abort_open(transaction))?;
        self.prepared(proposed, end).await
    }

    /// Waits until a prepare record is durable.
    pub(super) async fn prepared(&self, proposed: Timestamp, end: LogPosition) -> Result<Timestamp, Failure> {
        if !self.is_broken(Broken::AcknowledgesBeforeSync) {
            self.0.journal.durable(end).await?;
            self.note_confirmed_at(proposed);
        }
        self.apply_durable();
        Ok(proposed)
    }

    /// Appends the prepare record. `checked` are the changes of a transaction that has buffered none (`new_rows.rs`).
    pub(super) fn prepare_now(
        &self,
        transaction: TransactionId,
        participants: Vec<TabletId>,
        checked: Option<Changes>,
    ) -> Result<(Timestamp, LogPosition), Failure> {
        // Neither a follower nor recovery would accept the record.
        if participants.len() > PARTICIPANTS_MAX {
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the transaction writes to too many tablets");
            return Err(error.with_hint("Split the work over several transactions.").into());
        }
        self.0.journal.check_followers()?;
        self.check_prepare(transaction)?;
        self.check_clock()?;
        let mut state = self.0.state.borrow_mut();
        let reserved = state.open.get(&transaction).and_then(|open| open.reserved);
        let open = state.take_open(transaction).ok_or_else(gone)?;
        self.0.changed.add(&open.written);
        let proposed = reserved.map_or_else(|| self.draw(), |(at, _)| at);
        let versions: Vec<Timestamp> = open.spilled.iter().map(|(_, version)| *version).collect();
        let (mut changes, locked) = (checked.unwrap_or_else(|| open.buffer.into_writes()), open.locked.into_keys());
        Splitter(self).split(&mut changes, &state, Some(transaction));
        let start = self.0.journal.end();
        let appended = {
            let mut record = self.0.record.borrow_mut();
            let encoder = Encoder::prepare(&mut record, transaction, proposed, &participants, &versions);
            encoder.locks(&locked).writes(pairs(&changes));
            self.0.journal.append(&record)
        };
        let end = appended.inspect_err(|_| self.resolve(&versions, Resolution::Aborted))?;
        state.applying.push(end, Work::Nothing);
        drop(state);
        let found = Found { proposed, participants, versions, changes, locked, start, end };
        self.add_prepared(transaction, found, &open.spilled_storages);
        self.0.state.borrow_mut().prepared.entry(transaction).and_modify(|it| it.deleted = open.written.deleted);
        Counters::count(&self.0.statistics.prepared);
        Ok((proposed, end))
    }

    /// All the reasons not to promise. A participant may not wait here: others may be waiting for its answer.
    pub(super) fn check_prepare(&self, transaction: TransactionId) -> Result<(), Failure> {
        let state = self.0.state.borrow();
        let open = state.open.get(&transaction).ok_or_else(gone)?;
        self.check_doom(open)?;
        self.check_places(open)?;
        // A large commit counts for every key of its storages, but it has not written one whose lock is held here.
        let is_apart = |pending: &Pending| pending.spilled && pending.range.is_none();
        let others = |pending: &Pending| pending.transaction != Some(transaction) && !is_apart(pending);
        if !state.pending.is_empty() && open.buffer.keys().any(|key| state.pending.on_key(key, others).is_some()) {
            return Err(self.conflicts(conflict()));
        }
        self.check_versions(Some(transaction), &open.tables)
    }

    /// The participants could not end it: if it is still prepared it begins to wait anew for a decision.
    pub fn still_in_doubt(&self, transaction: TransactionId) {
        if let Some(prepared) = self.0.state.borrow_mut().prepared.get_mut(&transaction) {
            prepared.ender = Ender::Coordinator(self.0.env.now());
        }
    }

    /// Enters a prepared transaction; recovery does so, too.
    pub(super) fn add_prepared(&self, transaction: TransactionId, found: Found, spilled_storages: &[StorageId]) {
        let Found { proposed, participants, versions, changes, locked, start, end } = found;
        let pending = Rc::new(Pending {
            prepared: true,
            transaction: Some(transaction),
            storages: storages_of(locked.iter().map(Vec::as_slice), spilled_storages),
            spilled: !versions.is_empty(),
            ..Pending::new(proposed, changes)
        });
        self.0.retained.note_prepare(start, transaction);
        self.0.retained.note_end(&versions);
        let mut state = self.0.state.borrow_mut();
        let number = state.pending.insert(pending.clone(), pending_keys(&pending.changes, &locked));
        let ender = Ender::Coordinator(self.0.env.recently());
        let deleted = super::deletions::Deleted::UNKNOWN;
        let prepared = Prepared { pending, number, participants, versions, locked, start, end, ender, deleted };
        state.prepared.insert(transaction, prepared);
    }

    /// Ends a transaction, prepared or not; gives back when that is durable. Repeating it does no harm. Without `hurry` the
    /// decision is written with whatever comes next; it is applied at once all the same.
    pub async fn decide(&self, transaction: TransactionId, decision: Decision, hurry: bool) -> Result<(), Failure> {
        if let Some(end) = self.decide_now(transaction, decision)? {
            if hurry {
                self.0.journal.write_out();
            }
            if !self.is_broken(Broken::AcknowledgesBeforeSync) {
                self.0.journal.durable(end).await?;
            }
            self.apply_durable();
        }
        Ok(())
    }

    /// Commits several transactions, most of which are decided already, and returns when all that is durable.
    pub async fn confirm_commits(&self, commits: &[(TransactionId, Timestamp)]) -> Result<(), Failure> {
        for (transaction, at) in commits {
            self.decide_now(*transaction, Decision::Commit(*at))?;
        }
        if !self.is_broken(Broken::AcknowledgesBeforeSync) {
            self.0.journal.durable(self.0.journal.end()).await?;
        }
        self.apply_durable();
        Ok(())
    }

    /// [`Transactions::decide`] up to where it is visible, but not durable yet: that is at `Some` position of the log.
    pub fn decide_now(&self, transaction: TransactionId, decision: Decision) -> Result<Option<LogPosition>, Failure> {
        self.check_leads()?;
        let prepared = self.0.state.borrow_mut().prepared.remove(&transaction);
        let Some(mut prepared) = prepared else { return self.decide_unprepared(transaction, decision) };
        let appended = {
            let mut record = self.0.record.borrow_mut();
            Encoder::decided(&mut record, transaction, decision);
            self.0.journal.append_without_hurry(&record)
        };
        let end = match appended {
            Ok(end) => end,
            Err(error) => {
                // Undecided as before: whoever asks again may have more luck.
                self.0.state.borrow_mut().prepared.insert(transaction, prepared);
                return Err(error.into());
            }
        };
        let applied = {
            let mut state = self.0.state.borrow_mut();
            state.applying.push(end, Work::Nothing);
            state.applying.applied()
        };
        match decision {
            Decision::Commit(at) => {
                // Another participant may have proposed it, on another node: what is drawn from now on is later.
                self.0.sequencer.saw(at);
                self.0.state.borrow_mut().deletions.note(std::mem::take(&mut prepared.deleted), at);
                self.resolve(&prepared.versions, Resolution::Committed(at));
                // Not in log order, so the mark stays where it is: a restart applies the record again.
                self.0.lsm.apply(pairs(&prepared.pending.changes), at, applied);
                self.0.retained.held.note(pairs(&prepared.pending.changes), at);
            }
            Decision::Abort => {
                Counters::count(&self.0.statistics.aborted);
                self.resolve(&prepared.versions, Resolution::Aborted);
            }
        }
        let mut state = self.0.state.borrow_mut();
        state.pending.remove(prepared.number, pending_keys(&prepared.pending.changes, &prepared.locked));
        // Whoever asks about a transaction that is not known here takes it for aborted.
        if matches!(decision, Decision::Commit(_)) {
            state.decided.insert(transaction, (decision, prepared.start));
        }
        if self.0.journal.is_replicated() {
            state.deciding.push_back((end, transaction, decision, prepared));
        } else {
            self.0.retained.note_decision(prepared.start, transaction, decision);
        }
        Ok(Some(end))
    }

    fn decide_unprepared(
        &self,
        transaction: TransactionId,
        decision: Decision,
    ) -> Result<Option<LogPosition>, Failure> {
        match decision {
            Decision::Abort => {
                self.abort_open(transaction);
                Ok(None)
            }
            // Repeated. It is forgotten once all say that it is durable, so that must be true of the first time.
            Decision::Commit(_) if self.0.state.borrow().decided.contains_key(&transaction) => {
                Ok(Some(self.0.journal.end()))
            }
            // Everybody has forgotten it.
            Decision::Commit(_) if !self.0.state.borrow().open.contains_key(&transaction) => Ok(None),
            Decision::Commit(_) => {
                Err(Error::internal(format!("transaction {transaction} is to commit but was not prepared")).into())
            }
        }
    }

    /// All participants have the decisions durable.
    pub fn forget(&self, transactions: &[TransactionId]) {
        let mut known = Vec::with_capacity(transactions.len());
        for transaction in transactions {
            if let Some((_, start)) = self.0.state.borrow_mut().decided.remove(transaction) {
                self.0.retained.prepares.borrow_mut().remove(&(start, *transaction));
                known.push(*transaction);
            }
        }
        if !known.is_empty() {
            self.tell_replicas(|record| Encoder::forgotten(record, &known));
        }
    }

    /// The same for one transaction, with the next tick. A leader that is handing over may have no next tick, and nobody else would
    /// ever tell its successor.
    pub fn forget_soon(&self, transaction: TransactionId) {
        self.0.state.borrow_mut().forgettable.push(transaction);
        if self.is_paused() {
            self.forget_collected();
        }
    }

    /// Forgets the transactions that were given to [`Transactions::forget_soon`].
    pub(super) fn forget_collected(&self) {
        if self.check_leads().is_ok() {
            let collected = std::mem::take(&mut self.0.state.borrow_mut().forgettable);
            self.forget(&collected);
        }
    }

    /// What became of a transaction here. One that is not prepared is rolled back, so that `Unknown` stays true.
    pub async fn outcome(&self, transaction: TransactionId) -> Result<Outcome, Failure> {
        // Only who leads knows.
        self.check_leads()?;
        let (proposed, end) = {
            let state = self.0.state.borrow();
            match (state.prepared.get(&transaction), state.decided.get(&transaction)) {
                (Some(prepared), _) => (prepared.pending.proposed, prepared.end),
                (None, Some((Decision::Commit(at), _))) => return Ok(Outcome::Committed(*at)),
                (None, Some((Decision::Abort, _)) | None) => {
                    drop(state);
                    self.abort_unilaterally(transaction);
                    let asked_up_to = &mut self.0.state.borrow_mut().asked_up_to;
                    *asked_up_to = transaction.max(*asked_up_to);
                    return Ok(Outcome::Unknown);
                }
            }
        };
        self.0.journal.durable(end).await?;
        Ok(Outcome::Prepared(proposed))
    }

    /// Prepared transactions that their participants are to end now: whose coordinator is gone, or has let them wait for longer
    /// than it should. Each is given once, until it is [still in doubt](Transactions::still_in_doubt).
    pub fn in_doubt(&self) -> Vec<InDoubt> {
        let (now, patience) = (self.0.env.now(), self.0.options.in_doubt_after);
        let mut state = self.0.state.borrow_mut();
        let is_due = |prepared: &Prepared| match prepared.ender {
            Ender::Coordinator(since) => now.saturating_sub(since) > patience,
            Ender::Participants { are_asked } => !are_asked,
        };
        let due = state.prepared.iter_mut().filter(|(_, prepared)| is_due(prepared));
        let due = due.map(|(transaction, prepared)| {
            prepared.ender = Ender::Participants { are_asked: true };
            prepared.in_doubt(*transaction)
        });
        due.collect()
    }
}

impl Prepared {
    /// The question that remains.
    pub(super) fn in_doubt(&self, transaction: TransactionId) -> InDoubt {
        InDoubt { transaction, participants: self.participants.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_asks_comes_to_the_same_decision() {
        let at = Timestamp;
        let (early, late) = (Outcome::Prepared(at(3)), Outcome::Prepared(at(5)));
        let (committed, unknown) = (Outcome::Committed(at(5)), Outcome::Unknown);
        for (outcomes, decision) in [
            ([early, late], Decision::Commit(at(5))),
            // Another has decided meanwhile, and some may have forgotten that.
            ([early, committed], Decision::Commit(at(5))),
            ([unknown, committed], Decision::Commit(at(5))),
            ([early, unknown], Decision::Abort),
        ] {
            let [one, other] = outcomes;
            assert_eq!(InDoubt::decision(&[one, other]), decision, "{outcomes:?}");
            assert_eq!(InDoubt::decision(&[other, one]), decision, "{outcomes:?}");
        }
    }
}
