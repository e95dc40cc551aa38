//! Resolves in-doubt transactions: those that have prepared and whose decision is unknown.
//!
//! The coordinator resolves one if a participant did not reply. If the coordinator is gone or too slow, any participant does.
//! `txn/two_phase.rs` explains why concurrent resolvers do no harm.

use crate::{
    base::{
        ids::{TabletId, TransactionId},
        join::join_all,
    },
    env::TaskClass,
    error::Result,
    rpc::{Router, ToTablet, calls},
    tablet::Call,
    txn::{Decision, InDoubt, Outcome, Transactions},
};

/// Makes all participants end a transaction in the same way.
pub(super) async fn resolve(router: &Router, transaction: TransactionId, participants: &[TabletId]) -> Result<()> {
    let outcomes = call_all(router, participants, || calls::GetOutcome { transaction }).await?;
    if outcomes.iter().all(|outcome| *outcome == Outcome::Unknown) {
        // No participant waits: none has prepared, or all have forgotten it.
        return Ok(());
    }
    let decision = InDoubt::decision(&outcomes);
    tracing::info!(%transaction, ?decision, "decided a transaction in doubt");
    call_all(router, participants, || calls::Decide { transaction, decision, flush: true }).await?;
    if matches!(decision, Decision::Commit(_)) {
        call_all(router, participants, || calls::Forget { transactions: vec![transaction] }).await?;
    }
    Ok(())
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
