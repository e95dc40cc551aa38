//! Two-phase commit of several tablets that one core leads, with one call for all of them (`kv/transaction/by_core.rs`).
//!
//! Each tablet has its own Raft log, and one log's record may commit while another's is lost with the leader. So a single commit record
//! cannot cover them, and each still logs a prepare. But these records share one sync and one message to each follower, and a core that
//! has prepared all participants knows the outcome. It then decides at once, as anybody may who knows it (`txn/two_phase.rs`), and
//! the coordinator has no second phase.

use super::{
    Tablet,
    calls::{self, Proposals, TabletRequest},
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    env::TaskClass,
    error::{Effect, Error, Result},
    txn::{Broken, Decision},
};

/// Those of some tablets that are led on this core. Leader-follower tablets are left out: their replies wait for more than the log.
fn led_here(here: &Tablet, tablets: &[TabletId]) -> Vec<Tablet> {
    let led = |&id: &TabletId| Some(Tablet { id, transactions: here.replication.transactions(id)?, ..here.clone() });
    tablets.iter().filter_map(led).filter(|tablet| tablet.appointee().is_none()).collect()
}

/// Whether the router would send the call again after this error. The tablets that have prepared would refuse it then.
fn is_retried(error: &Error) -> bool {
    let state = error.state();
    let is_elsewhere = [SqlState::CANNOT_CONNECT_NOW, SqlState::ADMIN_SHUTDOWN].contains(&state);
    (is_elsewhere || state.as_str().starts_with("08")) && !error.is_final()
}

/// Handles [`calls::PrepareMany`].
pub(super) async fn prepare(here: &Tablet, call: calls::PrepareMany) -> Result<(Proposals, bool)> {
    let calls::PrepareMany { transaction, tablets, participants } = call;
    let tablets = led_here(here, &tablets);
    let preparing = tablets.iter().map(|it| Box::pin(it.transactions.prepare(transaction, participants.clone())));
    let (mut proposals, mut unknown) = (Vec::with_capacity(tablets.len()), None);
    for (tablet, prepared) in tablets.iter().zip(join_all(preparing.collect()).await) {
        match prepared.map_err(|failure| tablet.error(failure)) {
            Ok(at) => proposals.push((tablet.id, at)),
            Err(error) if error.effect() != Effect::NotDone => unknown = Some(error),
            Err(error) if is_retried(&error) => {}
            Err(refused) => return Err(refused),
        }
    }
    if let Some(error) = unknown {
        return Err(error);
    }
    let has_all = proposals.len() == participants.len() || here.transactions.is_broken(Broken::DecidesForOthers);
    let latest = proposals.iter().map(|(_, at)| *at).max().filter(|_| has_all);
    let is_decided = latest.is_some_and(|at| commit(here, tablets, transaction, at));
    Ok((proposals, is_decided))
}

/// Applies and logs the commit on all participants. False if one has not taken it, so that the coordinator has to tell them.
fn commit(here: &Tablet, tablets: Vec<Tablet>, transaction: TransactionId, at: Timestamp) -> bool {
    let decision = Decision::Commit(at);
    if !tablets.iter().all(|tablet| tablet.transactions.decide_now(transaction, decision).is_ok()) {
        return false;
    }
    let forgetting = async move {
        let waits = tablets.iter().map(|tablet| Box::pin(tablet.transactions.decide(transaction, decision, false)));
        // If a decision is lost with its leader, the successor finds the prepare and asks the others, which still remember.
        if join_all(waits.collect()).await.iter().all(|durable| durable.is_ok()) {
            tablets.iter().for_each(|tablet| tablet.transactions.forget_soon(transaction));
        }
    };
    here.env().spawn(TaskClass::Query, forgetting).detach();
    true
}

/// Handles [`calls::CommitMany`].
pub(super) async fn decide(here: &Tablet, call: calls::CommitMany) -> Vec<TabletId> {
    let (tablets, transaction, decision) = (led_here(here, &call.tablets), call.transaction, Decision::Commit(call.at));
    let request = || TabletRequest::Decide(calls::Decide { transaction, decision, flush: false });
    let replies = join_all(tablets.iter().map(|tablet| Box::pin(tablet.execute(request()))).collect()).await;
    tablets.iter().zip(replies).filter(|(_, reply)| reply.is_ok()).map(|(tablet, _)| tablet.id).collect()
}
