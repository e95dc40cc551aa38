//! One call for the pushes that a core's replicas send to one peer core in the same turn of the event loop.
//!
//! A batch is only a fast path. A push that it does not get answered is repeated alone, which also brings its error.

use super::{
    Multi,
    calls::{MultiReply, MultiRequest, PushBatch, PushOperations},
    replica::Replica,
};
use crate::{
    base::{
        ids::{Seat, TabletId},
        join::join_all,
    },
    cluster::proto::Proto,
    env::{
        Stage,
        signal::{OneshotSender, oneshot},
    },
    error::Result,
    replication::multi::proto::{
        Operation, PushBatchReply, PushBatchRequest, PushOutcome, PushRequest, Summary, TabletPush,
    },
};
use std::{cell::RefCell, collections::BTreeMap, pin::Pin, rc::Rc, time::Duration};

/// A longer push goes alone.
const PUSH_BYTES_MAX: usize = 32 << 10;
const PUSHES_MAX: usize = 64;
/// How long a slow replica may delay the answers of the others.
const REPLICA_WAIT_MAX: Duration = Duration::from_millis(100);

/// `None` has the push repeated alone.
type Reply = OneshotSender<Result<Option<Summary>>>;

/// The pushes of this turn, by peer core.
#[derive(Default)]
pub(super) struct Gathered(RefCell<BTreeMap<Seat, Vec<(TabletPush, Reply)>>>);

/// Delivers a push, and returns the peer's summary.
pub(super) async fn send(replica: &Rc<Replica>, seat: Seat, push: PushRequest) -> Result<Summary> {
    let may_share = !push.wants_pull
        && replica.host.replica_count.get() > 1
        && push.operations.iter().map(Operation::bytes).sum::<usize>() <= PUSH_BYTES_MAX
        && replica.host.pushes.0.borrow().get(&seat).is_none_or(|pushes| pushes.len() < PUSHES_MAX);
    if may_share && let Some(summary) = send_with_others(replica, seat, push.clone()).await? {
        return Ok(summary);
    }
    Ok(replica.call(seat, PushOperations { request: Proto(push) }).await?.0)
}

/// The first task that runs at the end of the turn makes the call for all.
async fn send_with_others(replica: &Replica, seat: Seat, push: PushRequest) -> Result<Option<Summary>> {
    // A replica whose storage is out of service must fall silent.
    Replica::name_in(&replica.host, replica.tablet.id)?;
    let (gathered, tablet, (reply, answer)) = (&replica.host.pushes.0, replica.tablet.id.0, oneshot());
    gathered.borrow_mut().entry(seat).or_default().push((TabletPush { tablet, push: Some(push) }, reply));
    replica.env().after_other_tasks(Stage::Replicate).await;
    if gathered.borrow().get(&seat).is_some_and(|all| all.iter().any(|(push, _)| push.tablet == tablet)) {
        let all = gathered.borrow_mut().remove(&seat).unwrap_or_default();
        let (pushes, replies): (Vec<_>, Vec<_>) = all.into_iter().filter(|(_, reply)| !reply.is_closed()).unzip();
        if pushes.len() == 1 {
            return Ok(None);
        }
        match replica.call(seat, PushBatch { request: Proto(PushBatchRequest { pushes }) }).await {
            Ok(Proto(batch)) => {
                replies.into_iter().zip(batch.outcomes).for_each(|(reply, it)| reply.send(Ok(it.summary)))
            }
            Err(error) => replies.into_iter().for_each(|reply| reply.send(Err(error.clone()))),
        }
    }
    answer.await.unwrap_or(Ok(None))
}

/// Handles [`PushBatch`]. The replicas commit side by side, so they share a sync.
pub(super) fn receive(multi: &Multi, request: PushBatchRequest) -> Pin<Box<dyn Future<Output = PushBatchReply> + '_>> {
    let deliver = move |TabletPush { tablet, push }| {
        Box::pin(async move {
            let call = MultiRequest::PushOperations(PushOperations { request: Proto(push.unwrap_or_default()) });
            match multi.host.env.timeout(REPLICA_WAIT_MAX, multi.execute(TabletId(tablet), call)).await {
                Some(Ok(MultiReply::PushOperations(Proto(summary)))) => PushOutcome { summary: Some(summary) },
                _ => PushOutcome { summary: None },
            }
        })
    };
    Box::pin(
        async move { PushBatchReply { outcomes: join_all(request.pushes.into_iter().map(deliver).collect()).await } },
    )
}
