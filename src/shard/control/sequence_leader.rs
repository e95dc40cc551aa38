//! Ordered sequences at the leader of the system tablet, which has the counter and keeps the newest block on its own node.
//!
//! The leader confirms its leadership for each call, reads the counter, and gives only values of the block that this version of the
//! counter has reserved. A call that had ended before got values of that block or an earlier one, so the order depends on no clock.
//!
//! A node that draws by itself follows the same rule with the same rows and blocks (`coordinator/execution/sequences`). So both ways
//! can run side by side, and `setval` recalls the leader's block like any other. The leader declines what needs a session or is
//! rare: the first value, a mark of ALTER SEQUENCE, a definition that it lacks, and the end of the sequence.

use super::epochs::Epochs;
use crate::{
    base::{
        boxed::boxed,
        ids::{Seat, ShardId},
    },
    catalog::{
        sequence::{Sequence, SequenceRun},
        sequence_blocks::{Block, Claim, Counter},
    },
    error::Result,
    rpc::{Router, calls},
    tablet::Tablet,
    txn::{Broken, ReadView, Snapshot, Whole, stale_snapshot},
};
use std::{rc::Rc, time::Duration};

/// Between two looks at a block that another task is replacing, and how many looks a call takes.
const PAUSE: Duration = Duration::from_millis(1);
const TRIES_MAX: usize = 1000;
/// How long another node with the newest block is waited for. After that the rest of its block is skipped.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// Handles [`calls::DrawSequence`].
pub(super) async fn draw(
    router: &Router,
    epochs: &Rc<Epochs>,
    system: &Tablet,
    call: calls::DrawSequence,
) -> Result<Option<SequenceRun>> {
    if !system.transactions.is_broken(Broken::DrawsUnconfirmed) {
        system.read_barrier_with(call.follower).await?;
    }
    let (id, count) = ((call.oid, call.generation), call.count.max(1));
    let blocks = system.transactions.sequencer().sequence_blocks();
    for _ in 0..TRIES_MAX {
        let catalog = router.catalog();
        let sequence = catalog.sequence(call.oid).filter(|it| it.counter() == id && it.options.is_ordered);
        let Some(sequence) = sequence.filter(|_| catalog.version() >= call.catalog) else { break };
        let (installed, snapshot) = (blocks.get(id).map(|own| own.version), system.transactions.begin_snapshot());
        let row = system.transactions.get(&ReadView::at(snapshot.timestamp()), &Counter::key(id)).await;
        let counter = Counter::decode(sequence, row.map_err(|failure| system.error(failure))?)?;
        if !counter.is_settled() {
            break;
        }
        // An ALTER SEQUENCE may have ended during the read.
        if router.catalog_version() != catalog.version() {
            continue;
        }
        if let Some(run) = blocks.take_run(id, counter.version, count) {
            return Ok(Some(run));
        }
        // Another task may have had the claim, and may have installed a block since.
        let is_spent = |own: Block| Some(own.version) == installed && (own.version != counter.version || own.left == 0);
        if let Some(claim) = blocks.claim(id).filter(|_| blocks.get(id).is_none_or(is_spent)) {
            // A new leader's clock may be behind the snapshot at which another writer has read the counter.
            boxed(epochs.catch_up()).await?;
            return boxed(reserve(router, system, (&**sequence, count), (snapshot, counter), claim)).await;
        }
        system.env().sleep(PAUSE).await;
    }
    Ok(None)
}

/// Reserves the next block, and takes its first values. Fails with 40001 if the counter has changed since the snapshot.
async fn reserve(
    router: &Router,
    system: &Tablet,
    (sequence, count): (&Sequence, u32),
    (snapshot, mut counter): (Snapshot, Counter),
    claim: Claim<'_>,
) -> Result<Option<SequenceRun>> {
    if let Some(given) = recall(router, sequence, &counter).await {
        counter.value.last_value = given;
        counter.blocks.pop();
    }
    let (id, node) = (sequence.counter(), router.node());
    let previous = system.transactions.sequencer().sequence_blocks().get(id);
    let Some(mut block) = Block::reserve(&mut counter, previous, sequence.options, system.env().now()) else {
        return Ok(None);
    };
    if !counter.holders.contains(&node) {
        counter.holders.push(node);
    }
    counter.record(node, sequence.generation, &block);
    let written = system.transactions.commit_one(snapshot.timestamp(), vec![counter.to_write(id)?], &[]).await;
    let is_written = matches!(written.map_err(|failure| system.error(failure))?, Whole::Committed(_));
    let first = block.value.last_value;
    let run = SequenceRun { first, count: 1 + block.advance(count - 1), increment: sequence.options.increment };
    if is_written && claim.install(block) { Ok(Some(run)) } else { Err(stale_snapshot()) }
}

/// Takes all that is left of the newest block from another node, and returns the last value that the block gave out before.
/// No other node can get the values after it, so the next block may begin with them.
async fn recall(router: &Router, sequence: &Sequence, counter: &Counter) -> Option<i64> {
    let held = counter.newest_block(sequence).filter(|held| held.node != router.node())?;
    let seat = Seat { node: held.node, core: ShardId(0) };
    if router.network()?.misses(held.node) {
        return None;
    }
    let ((oid, generation), version, count) = (sequence.counter(), counter.version, u32::MAX);
    let call = router.call_seat(seat, calls::ShareSequenceBlock { oid, generation, version, count });
    let given = router.env().timeout(ANSWER_WAIT, call).await?.ok()??;
    // With a huge CACHE the node may have kept some.
    (held.last.abs_diff(given) / sequence.options.increment.unsigned_abs() <= u64::from(count)).then_some(given)
}
