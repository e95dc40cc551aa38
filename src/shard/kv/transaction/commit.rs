//! One-phase and two-phase commit.
//!
//! A transaction that wrote to one tablet commits there, in one log record. One that wrote to several prepares on all of them at
//! the same time. Once every prepare record is durable, the transaction is committed, at the greatest of the proposed timestamps,
//! and the caller is answered; the decision follows in the background. This is the parallel commit of CockroachDB, with the list of
//! participants in every prepare record in place of a record of its own. If one participant refuses, none commits. If one fails to
//! answer, the caller gets 40003, and the participants are asked until the outcome is known ([`Kv::resolve`]).
//!
//! `by_core.rs` saves calls when a core leads several participants, and `one_round.rs` sends writes together with their prepare.
//! `catalog_change.rs` commits the transactions that changed the catalog, and `second_phase.rs` delivers the decisions.

use super::{Transaction, all, by_core::Groups, second_phase, table_lock::unlock};
use crate::{
    base::{
        boxed::boxed,
        ids::{TabletId, TransactionId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    env::TaskClass,
    error::{Effect, Error, Result},
    kv::Kv,
    rpc::{calls, direct::DirectCall},
    txn::Decision,
};
use std::{cell::RefCell, collections::BTreeMap, fmt, time::Duration};

/// How long ended transactions are collected before the tablets are told to forget them.
pub(super) const FORGET_DELAY: Duration = Duration::from_millis(100);
/// How often, and how soon again, the coordinator tries to resolve an in-doubt transaction.
pub(super) const RESOLVE_TRIES: usize = 10;
pub(super) const RESOLVE_PAUSE: Duration = Duration::from_secs(1);

/// Transactions whose commit is durable on every participant, by participant.
#[derive(Default)]
pub struct Forgettable(RefCell<BTreeMap<TabletId, Vec<TransactionId>>>);

/// Commits a transaction that changed rows only.
pub(super) async fn commit_writes(transaction: &Transaction) -> Result<Timestamp> {
    let (kv, id) = (&transaction.kv, transaction.id);
    let validates = transaction.reads.recorder.has_reads() && !transaction.participants.is_empty();
    if validates || !transaction.table_locks.is_empty() {
        boxed(check_or_abort(transaction, validates)).await?;
    }
    dismiss_bystanders(transaction);
    let committed = match transaction.participants.len() {
        0 => Ok(transaction.snapshot.as_ref().map_or(Timestamp::MIN, |snapshot| snapshot.timestamp())),
        // Only a prepare takes a reserved timestamp.
        1 if !validates => {
            let tablet = transaction.participants.first().copied().unwrap_or_default();
            let committed = match DirectCall::to(kv.router(), tablet) {
                Some(direct) => direct.commit(id).await,
                None => kv.router().call(tablet, calls::CommitTransaction { transaction: id }).await,
            };
            if committed.as_ref().is_err_and(|error| error.effect() != Effect::NotDone) {
                resolve_in_background(kv, id, vec![tablet]);
            }
            committed.map_err(outcome_unknown)
        }
        _ => {
            let participants: Vec<TabletId> = transaction.participants.iter().copied().collect();
            let (prepared, is_decided) = match Groups::of(kv.router(), &participants) {
                Some(groups) => boxed(groups.prepare(kv, id, &participants)).await,
                None => (prepare(kv, id, &participants).await, false),
            };
            if !is_decided {
                finish_in_background(kv, id, participants, &prepared);
            }
            prepared.map_err(outcome_unknown)
        }
    };
    // Those of LOCK TABLE, or of a schema change that did not come about.
    if !transaction.table_locks.is_empty() {
        boxed(unlock(kv, id, transaction.table_locks.tablets(), None)).await;
    }
    committed.inspect(|at| kv.router().note_commit(*at))
}

/// Rolls a transaction back if it has lost a table lock, or if its reads are not valid any more.
async fn check_or_abort(transaction: &Transaction, validates: bool) -> Result<()> {
    let (kv, mut checked) = (&transaction.kv, Ok(()));
    if kv.router().leaders_can_change() {
        checked = super::table_lock::check_still_held(transaction, &kv.router().catalog()).await;
    }
    if validates && checked.is_ok() {
        checked = super::serializable::validate(transaction).await;
    }
    if checked.is_err() {
        decide(kv, transaction.id, &transaction.known_at(), Decision::Abort, true).await;
        unlock(kv, transaction.id, transaction.table_locks.tablets(), None).await;
    }
    checked
}

/// Starts the second phase, by what the answers to the prepares add up to. Some participants may or may not have prepared.
pub(super) fn finish_in_background(
    kv: &Kv,
    id: TransactionId,
    participants: Vec<TabletId>,
    prepared: &Result<Timestamp>,
) {
    match prepared {
        Ok(at) if second_phase::announce(kv, id, &participants, *at) => {}
        Ok(at) => decide_in_background(kv, id, participants, Decision::Commit(*at)),
        Err(error) if error.effect() == Effect::NotDone => decide_in_background(kv, id, participants, Decision::Abort),
        Err(_) => resolve_in_background(kv, id, participants),
    }
}

/// Tells the client that whether its transaction was committed is not known (40003). Other errors stay.
pub fn outcome_unknown(error: Error) -> Error {
    if error.effect() == Effect::NotDone {
        return error;
    }
    let told = Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "whether the transaction was committed is not known");
    let told = told.with_detail(error.message().to_string()).with_effect(Effect::Unknown).with_cause(error);
    told.with_hint("Look for its changes before running it again.")
}

/// Resolves an in-doubt transaction. Other transactions wait for its rows until then.
pub(super) fn resolve_in_background(kv: &Kv, id: TransactionId, participants: Vec<TabletId>) {
    let resolving = {
        let kv = kv.clone();
        async move {
            // A participant that is unreachable for longer takes the coordinator for dead, and resolves it by itself.
            for _ in 0..RESOLVE_TRIES {
                match kv.resolve(id, &participants).await {
                    Ok(()) => return,
                    Err(error) => tracing::debug!(%error, transaction = %id, "a transaction is still in doubt"),
                }
                kv.router().env().sleep(RESOLVE_PAUSE).await;
            }
        }
    };
    kv.router().env().spawn(TaskClass::Background, resolving).detach();
}

/// Tells tablets that know the transaction, but hold nothing of it, that it is over.
pub(super) fn dismiss_bystanders(transaction: &Transaction) {
    if transaction.contacted.iter().any(|tablet| !transaction.participants.contains(tablet)) {
        let bystanders = transaction.contacted.difference(&transaction.participants).copied().collect();
        decide_in_background(&transaction.kv, transaction.id, bystanders, Decision::Abort);
    }
}

/// Prepares on every participant; gives the commit timestamp. One that refuses never prepares later, so if any has refused
/// the error says that nothing was done; if others only failed to answer, that it is not known.
pub(super) async fn prepare(kv: &Kv, id: TransactionId, participants: &[TabletId]) -> Result<Timestamp> {
    prepare_some(kv, id, participants, participants).await
}

/// The same on some of them.
pub(super) async fn prepare_some(
    kv: &Kv,
    id: TransactionId,
    some: &[TabletId],
    participants: &[TabletId],
) -> Result<Timestamp> {
    let request = || calls::Prepare { transaction: id, participants: participants.to_vec() };
    let calls = some.iter().map(|&tablet| Box::pin(kv.router().call(tablet, request()))).collect();
    combine(join_all(calls).await)
}

/// What the answers to prepares add up to: the first refusal, or else an unknown outcome, or else the latest proposal.
pub(super) fn combine(answers: impl IntoIterator<Item = Result<Timestamp>>) -> Result<Timestamp> {
    let (mut latest, mut unknown) = (Timestamp::default(), None);
    for answer in answers {
        match answer {
            Ok(at) => latest = latest.max(at),
            Err(refused) if refused.effect() == Effect::NotDone => return Err(refused),
            Err(error) => unknown = Some(error),
        }
    }
    unknown.map_or(Ok(latest), Err)
}

/// Tells participants the outcome, without the client waiting for it.
fn decide_in_background(kv: &Kv, id: TransactionId, participants: Vec<TabletId>, decision: Decision) {
    let telling = {
        let kv = kv.clone();
        async move {
            if let Decision::Commit(at) = decision
                && let Some(groups) = Groups::of(kv.router(), &participants)
            {
                return boxed(groups.commit(&kv, id, &participants, at)).await;
            }
            decide(&kv, id, &participants, decision, false).await;
        }
    };
    kv.router().env().spawn(TaskClass::Query, telling).detach();
}

/// Tells participants the outcome. A commit is forgotten once every one of them has it on disk.
pub(super) async fn decide(kv: &Kv, id: TransactionId, participants: &[TabletId], decision: Decision, flush: bool) {
    let request = || calls::Decide { transaction: id, decision, flush };
    let told = all(participants.iter().map(|&target| kv.router().call(target, request())).collect()).await;
    match (told, decision) {
        (Ok(_), Decision::Commit(_)) => forget(kv, id, participants),
        (Ok(_), Decision::Abort) => {}
        (Err(error), _) => {
            log_undelivered(&error, format_args!("the end of transaction {id} did not reach its tablets"))
        }
    }
}

/// Logs that tablets could not be told of the end of a transaction. When they are being closed that is no
/// failure: the next start resolves it.
pub(super) fn log_undelivered(error: &Error, what: fmt::Arguments<'_>) {
    match error.state() {
        SqlState::ADMIN_SHUTDOWN => tracing::debug!(%error, "{what}"),
        _ => tracing::error!(%error, "{what}"),
    }
}

/// Has the participants forget a transaction, soon and together with others.
pub(super) fn forget(kv: &Kv, id: TransactionId, participants: &[TabletId]) {
    let begins = {
        let mut over = kv.0.forgettable.0.borrow_mut();
        let begins = over.is_empty();
        participants.iter().for_each(|&tablet| over.entry(tablet).or_default().push(id));
        begins
    };
    if !begins {
        return;
    }
    let collector = kv.clone();
    let telling = async move {
        collector.router().env().sleep(FORGET_DELAY).await;
        let over = std::mem::take(&mut *collector.0.forgettable.0.borrow_mut());
        let calls = over.into_iter();
        let calls = calls
            .map(|(tablet, transactions)| collector.router().call(tablet, calls::Forget { transactions }))
            .collect();
        if let Err(error) = all(calls).await {
            log_undelivered(&error, format_args!("ended transactions are remembered until the next start"));
        }
    };
    kv.router().env().spawn(TaskClass::Background, telling).detach();
}
