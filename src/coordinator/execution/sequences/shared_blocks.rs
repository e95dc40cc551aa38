//! Ordered sequences in a cluster: all nodes draw from the newest block, wherever it is.
//!
//! As a rule the system tablet's leader has that block, and draws for all (`control/sequence_leader.rs`). Where it declines,
//! the caller does the same steps over the network.
//!
//! It first reads the counter, and then asks the node that has reserved its version. So it never gets a value of a block that
//! was replaced before it began, and needs neither leases nor clocks. If that node has no value left, has restarted or does not
//! answer, the caller reserves the next block, whose values follow all earlier ones.

use crate::{
    base::ids::{Seat, ShardId},
    catalog::{
        sequence::{Sequence, SequenceRun},
        sequence_blocks::Counter,
    },
    error::Result,
    rpc::calls,
    shard::Shard,
};
use std::time::Duration;

/// How long the node with the newest block is waited for. After that the rest of its block is skipped.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Whether other nodes draw from this node's blocks of a sequence, and this node from theirs.
pub(crate) fn applies(shard: &Shard, sequence: &Sequence) -> bool {
    sequence.options.is_ordered && shard.router().has_other_nodes()
}

/// Up to `wanted` values from the system tablet's leader, which knows only committed definitions.
pub(crate) async fn draw_at_leader(shard: &Shard, sequence: &Sequence, wanted: u32) -> Result<Option<SequenceRun>> {
    let committed = shard.catalog().sequence(sequence.oid).map(|it| (it.generation, it.options));
    if committed != Some((sequence.generation, sequence.options)) {
        return Ok(None);
    }
    shard.control().draw_sequence(sequence.counter(), wanted).await
}

/// Up to `wanted` values of the counter's newest block; `None` if it gives none.
pub(crate) async fn draw(shard: &Shard, sequence: &Sequence, counter: &Counter, wanted: u32) -> Option<SequenceRun> {
    let (before, left) = ask(shard, sequence, counter, wanted).await?;
    let increment = sequence.options.increment;
    (left > 0).then(|| SequenceRun { first: before + increment, count: left.min(wanted.into()), increment })
}

/// Takes up to `count` values. Gives the last value that the block had given out before, and how many it had left then.
pub(crate) async fn ask(shard: &Shard, sequence: &Sequence, counter: &Counter, count: u32) -> Option<(i64, i64)> {
    let (router, held) = (shard.router(), counter.newest_block(sequence)?);
    let ((oid, generation), version) = (sequence.counter(), counter.version);
    let before = if held.node == router.node() {
        shard.share_sequence_block((oid, generation), version, count).await?
    } else {
        let seat = Some(Seat { node: held.node, core: ShardId(0) }).filter(|seat| router.is_reachable(*seat))?;
        let call = router.call_seat(seat, calls::ShareSequenceBlock { oid, generation, version, count });
        shard.env().timeout(ANSWER_WAIT, call).await?.ok()??
    };
    let left = (i128::from(held.last) - i128::from(before)) / i128::from(sequence.options.increment);
    Some((before, left as i64))
}
