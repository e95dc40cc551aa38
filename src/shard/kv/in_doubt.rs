//! Resolves in-doubt transactions: those that have prepared and whose decision is unknown.
//!
//! The coordinator resolves one if a participant did not reply. If the coordinator is gone or too slow, any participant does.
//! `txn/two_phase.rs` explains why concurrent resolvers do no harm.
//!
//! The survivors of a lost tablet answer in its place, so the rows of healthy tablets do not stay locked until it is rebuilt.

use crate::{
    base::{
        boxed::boxed,
        ids::{TabletId, TransactionId},
        join::join_all,
    },
    cluster::{Change, Topology},
    control::survivors,
    env::TaskClass,
    error::Result,
    rpc::{Router, ToTablet, calls},
    tablet::Call,
    txn::{Decision, InDoubt, Outcome, Transactions},
};

/// Makes all participants end a transaction in the same way.
pub(super) async fn resolve(router: &Router, transaction: TransactionId, participants: &[TabletId]) -> Result<()> {
    let topology = router.topology();
    let asking = participants.iter().map(|tablet| Box::pin(outcome_at(router, &topology, *tablet, transaction)));
    let replies = join_all(asking.collect()).await.into_iter().collect::<Result<Vec<_>>>()?;
    let (outcomes, are_certain): (Vec<Outcome>, Vec<bool>) = replies.into_iter().unzip();
    if outcomes.iter().all(|outcome| *outcome == Outcome::Unknown) {
        // No participant waits: none has prepared, or all have forgotten it.
        return Ok(());
    }
    let decision = InDoubt::decision(&outcomes);
    tracing::info!(%transaction, ?decision, "decided a transaction in doubt");
    if decision == Decision::Abort && are_certain.contains(&false) {
        // Recorded first, so that no such rollback goes unreported.
        let change = Change::NoteRollback { transaction, participants: participants.to_vec() };
        boxed(router.call(topology.system_tablet(), calls::ChangeTopology { change })).await?;
        tracing::warn!(%transaction, ?participants, "rolling back a transaction whose commit may have been lost with a tablet");
    }
    let serving = Vec::from_iter(participants.iter().copied().filter(|tablet| !topology.is_lost(*tablet)));
    call_all(router, &serving, || calls::Decide { transaction, decision, flush: true }).await?;
    // A lost participant asks for the decision after its rebuild.
    if matches!(decision, Decision::Commit(_)) && serving.len() == participants.len() {
        call_all(router, participants, || calls::Forget { transactions: vec![transaction] }).await?;
    }
    Ok(())
}

/// A participant's outcome, and whether the participant certainly has all records that it has acknowledged.
async fn outcome_at(
    router: &Router,
    topology: &Topology,
    tablet: TabletId,
    transaction: TransactionId,
) -> Result<(Outcome, bool)> {
    if topology.is_lost(tablet) {
        return boxed(survivors::outcome(router, topology, tablet, transaction)).await;
    }
    let rebuilt = topology.tablets.get(&tablet).and_then(|tablet| tablet.incomplete_before);
    let outcome = router.call(tablet, calls::GetOutcome { transaction }).await?;
    Ok((outcome, rebuilt.is_none_or(|at| at.0 < transaction.0)))
}

/// Decides what the log has left undecided in the core's own tree. Every participant does so for itself.
pub(super) async fn recover(router: &Router) -> Result<()> {
    let own = router.tablets().own();
    for InDoubt { transaction, participants } in own.undecided() {
        let decision = InDoubt::decision(&call_all(router, &participants, || calls::GetOutcome { transaction }).await?);
        tracing::info!(%transaction, ?decision, "decided a transaction in doubt");
        own.decide(transaction, decision, true).await.map_err(|failure| router.tablets().error(failure))?;
    }
    own.settle();
    Ok(())
}

/// Starts a resolver for each transaction that has been in doubt on a tablet for too long.
pub(super) fn resolve_overdue(router: &Router, transactions: &Transactions) {
    for InDoubt { transaction, participants } in transactions.in_doubt() {
        let (env, router, transactions) = (router.env(), router.clone(), transactions.clone());
        let resolving = async move {
            if let Err(error) = resolve(&router, transaction, &participants).await {
                tracing::warn!(%error, %transaction, "a transaction stays in doubt for now");
            }
            transactions.still_in_doubt(transaction);
        };
        env.spawn(TaskClass::Background, resolving).detach();
    }
}

/// Calls several tablets concurrently. Returns the first error after all have replied.
async fn call_all<C: Call<Family: ToTablet>>(
    router: &Router,
    tablets: &[TabletId],
    call: impl Fn() -> C,
) -> Result<Vec<C::Reply>> {
    let pending = tablets.iter().map(|tablet| Box::pin(router.call(*tablet, call())));
    join_all(pending.collect()).await.into_iter().collect()
}
