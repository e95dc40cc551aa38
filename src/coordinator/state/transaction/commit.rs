//! Ending transactions.
//!
//! A transaction that wrote on one shard commits there, in one log record. One that wrote on several prepares on all of
//! them at the same time; once every one of them has its prepare on disk, the transaction is committed (a restart would
//! find all the prepares and say the same), at the greatest of the proposed timestamps, and the client is told; the
//! decision is then passed on without anybody waiting. This is the parallel commit of CockroachDB, with the participants'
//! list in every prepare in place of a record of its own. If one participant refuses, none commits; if one fails to answer,
//! the client is told that the end is not known (40003), and all are asked until it is (`Shard::settle`).
//!
//! The end of a transaction that changed the catalog is told in `catalog_commit.rs`.

use super::{
    Transaction,
    table_lock::unfence,
    undo::{undo_definition, undo_definition_to_savepoint},
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    coordinator::state::shared::{Core, all, all_answers},
    env::TaskClass,
    error::{Effect, Error, Result},
    rpc::calls,
    txn::Decision,
};
use std::{collections::BTreeSet, fmt, rc::Rc, time::Duration};

/// How long ended transactions are collected before the shards are told to forget them.
const FORGET_DELAY: Duration = Duration::from_millis(100);
/// How often, and how soon again, it is tried to settle what became of a transaction.
const SETTLE_TRIES: usize = 10;
const SETTLE_PAUSE: Duration = Duration::from_secs(1);

/// A statement of a transaction that stays open has failed: what it wrote and locked since the last savepoint is given up
/// at once, so that nobody waits for a client that has yet to say ROLLBACK.
pub async fn undo_failed_statement(core: &Rc<Core>, transaction: &mut Transaction) {
    let shards = transaction.known_at();
    let id = transaction.id;
    let Some(savepoint) = transaction.savepoints.last() else {
        transaction.writers.clear();
        transaction.touched.clear();
        decide(core, id, &shards, Decision::Abort, true).await;
        return undo_definition(core, transaction).await;
    };
    let statements = savepoint.statement..=transaction.statement;
    match transaction.take_back(core, statements, false).await {
        Ok(()) => undo_definition_to_savepoint(core, transaction).await,
        Err(error) => tracing::warn!(%error, "writes of a failed statement stay until their transaction ends"),
    }
}

/// Commits a transaction that changed rows only.
pub async fn commit_writes(core: &Rc<Core>, transaction: Transaction) -> Result<()> {
    let id = transaction.id;
    dismiss_bystanders(core, &transaction);
    let committed = match transaction.writers.len() {
        0 => Ok(()),
        1 => {
            let shard = transaction.writers.first().copied().unwrap_or_default();
            let committed = core.shard.router().call(shard, calls::CommitTransaction { transaction: id }).await;
            if committed.as_ref().is_err_and(|error| error.effect() != Effect::NotDone) {
                find_out(core, id, vec![shard]);
            }
            committed.map(|_| ()).map_err(end_unknown)
        }
        _ => {
            let participants: Vec<TabletId> = transaction.writers.iter().copied().collect();
            let prepared = prepare(core, id, &participants).await;
            match decision(&prepared) {
                Some(decision) => pass_on(core, id, participants, decision),
                None => find_out(core, id, participants),
            }
            prepared.map(|_| ()).map_err(end_unknown)
        }
    };
    // Of a change of a table that did not come about.
    if !transaction.fences.is_empty() {
        unfence(core, id, None).await;
    }
    committed
}

/// What the answers of the participants add up to; `None` if that is not known, as some of them may have promised or not.
fn decision(prepared: &Result<Timestamp>) -> Option<Decision> {
    match prepared {
        Ok(at) => Some(Decision::Commit(*at)),
        Err(error) if error.effect() == Effect::NotDone => Some(Decision::Abort),
        Err(_) => None,
    }
}

/// Tells the client that whether its transaction was committed is not known (40003). Other errors stay.
pub fn end_unknown(error: Error) -> Error {
    if error.effect() == Effect::NotDone {
        return error;
    }
    let told = Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "whether the transaction was committed is not known");
    let told = told.with_detail(error.message().to_string()).with_effect(Effect::Unknown).with_cause(error);
    told.with_hint("Look for its changes before running it again.")
}

/// What became of a transaction is not known here: others wait for its rows until the participants have been asked, and told.
pub fn find_out(core: &Rc<Core>, id: TransactionId, participants: Vec<TabletId>) {
    let settling = {
        let core = core.clone();
        async move {
            // One that cannot be reached for longer than this takes the session for dead, and sees to it by itself.
            for _ in 0..SETTLE_TRIES {
                match core.shard.kv().resolve(id, &participants).await {
                    Ok(()) => return,
                    Err(error) => tracing::debug!(%error, transaction = %id, "a transaction is not settled yet"),
                }
                core.shard.env().sleep(SETTLE_PAUSE).await;
            }
        }
    };
    core.shard.env().spawn(TaskClass::Background, settling).detach();
}

/// Tells shards that know the transaction, but hold nothing of it, that it is over.
pub fn dismiss_bystanders(core: &Rc<Core>, transaction: &Transaction) {
    let bystanders: Vec<TabletId> = transaction.touched.difference(&transaction.writers).copied().collect();
    if !bystanders.is_empty() {
        pass_on(core, transaction.id, bystanders, Decision::Abort);
    }
}

/// Prepares on every participant; gives the commit timestamp. One that refuses never prepares later, so if any has refused
/// the error says that nothing was done; if others only failed to answer, that it is not known.
pub async fn prepare(core: &Rc<Core>, id: TransactionId, participants: &[TabletId]) -> Result<Timestamp> {
    prepare_some(core, id, participants, participants).await
}

/// The same on some of them.
pub async fn prepare_some(
    core: &Rc<Core>,
    id: TransactionId,
    some: &[TabletId],
    participants: &[TabletId],
) -> Result<Timestamp> {
    let request = || calls::Prepare { transaction: id, participants: participants.to_vec() };
    let calls = some.iter().map(|&shard| core.shard.router().call(shard, request())).collect();
    let (mut latest, mut unknown) = (Timestamp::default(), None);
    for answer in all_answers(calls).await {
        match answer {
            Ok(at) => latest = latest.max(at),
            Err(refused) if refused.effect() == Effect::NotDone => return Err(refused),
            Err(error) => unknown = Some(error),
        }
    }
    unknown.map_or(Ok(latest), Err)
}

/// Tells participants the outcome, without the client waiting for it.
fn pass_on(core: &Rc<Core>, id: TransactionId, participants: Vec<TabletId>, decision: Decision) {
    let telling = {
        let core = core.clone();
        async move { decide(&core, id, &participants, decision, false).await }
    };
    core.shard.env().spawn(TaskClass::Query, telling).detach();
}

/// Tells participants the outcome. A commit is forgotten once every one of them has it on disk.
pub async fn decide(core: &Rc<Core>, id: TransactionId, participants: &[TabletId], decision: Decision, hurry: bool) {
    let request = || calls::Decide { transaction: id, decision, flush: hurry };
    let told = all(participants.iter().map(|&target| core.shard.router().call(target, request())).collect()).await;
    match (told, decision) {
        (Ok(_), Decision::Commit(_)) => forget(core, id, participants),
        (Ok(_), Decision::Abort) => {}
        (Err(error), _) => untold(&error, format_args!("the end of transaction {id} did not reach its shards")),
    }
}

/// Notes that shards could not be told what follows from the end of a transaction. When they are being closed that is no
/// failure: the next start settles it.
pub fn untold(error: &Error, what: fmt::Arguments<'_>) {
    match error.state() {
        SqlState::ADMIN_SHUTDOWN => tracing::debug!(%error, "{what}"),
        _ => tracing::error!(%error, "{what}"),
    }
}

/// Has the participants forget a transaction, soon and together with others.
fn forget(core: &Rc<Core>, id: TransactionId, participants: &[TabletId]) {
    let begins = {
        let mut over = core.over.borrow_mut();
        let begins = over.is_empty();
        participants.iter().for_each(|&shard| over.entry(shard).or_default().push(id));
        begins
    };
    if !begins {
        return;
    }
    let collector = core.clone();
    let telling = async move {
        collector.shard.env().sleep(FORGET_DELAY).await;
        let over = std::mem::take(&mut *collector.over.borrow_mut());
        let calls = over.into_iter();
        let calls = calls
            .map(|(shard, transactions)| collector.shard.router().call(shard, calls::Forget { transactions }))
            .collect();
        if let Err(error) = all(calls).await {
            untold(&error, format_args!("ended transactions are remembered until the next start"));
        }
    };
    core.shard.env().spawn(TaskClass::Background, telling).detach();
}

/// Every tablet there is.
pub fn every_tablet(core: &Core) -> Vec<TabletId> {
    let local = core.shard.router().topology().local_tablets();
    local.into_iter().chain(core.shard.catalog().tablets()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Takes a transaction's writes and fences back.
pub async fn roll_back(core: &Rc<Core>, mut transaction: Transaction) {
    decide(core, transaction.id, &transaction.known_at(), Decision::Abort, true).await;
    undo_definition(core, &mut transaction).await;
}

/// A session ended with its transaction open: it is rolled back in the background.
pub fn abandon(core: &Rc<Core>, transaction: Transaction) {
    if transaction.known_at().is_empty() && transaction.fences.is_empty() {
        return;
    }
    let env = core.shard.env().clone();
    let core = core.clone();
    env.spawn(TaskClass::Query, async move { roll_back(&core, transaction).await }).detach();
}
