//! `setval` and ALTER SEQUENCE: both take the blocks of all nodes back. `catalog/sequence_reset.rs` has the rules.
//!
//! The counter is first written as if no other node answered, so that a failure at any point repeats no value. It is corrected
//! once the answers are in, unless a node has reserved a block meanwhile.

use super::{await_alter, before_retry, blocks, is_altered_by_other, pause, read, write};
use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, TableId},
        join::join_all,
        lock_mode::LockMode,
    },
    catalog::{
        Catalog,
        sequence::{Sequence, SequenceValue},
        sequence_blocks::{Block, Counter, Held, LEASE},
        sequence_reset::{Released, Reset},
    },
    coordinator::state::{connection::Connection, shared::Core},
    error::Result,
    kv::LockTarget,
    rpc::calls,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Allows for clocks that run at different speeds.
const LEASE_MARGIN: Duration = Duration::from_millis(200);

/// An epoch that has ended.
struct Ended {
    old: Counter,
    /// The block that this node had.
    own: Option<Block>,
    new: Counter,
}

/// `setval`. When it returns, no node gives out a value of an earlier block, except one that is cut off for a multi-leader table.
pub async fn set_value(connection: &Connection, mut sequence: Arc<Sequence>, value: SequenceValue) -> Result<()> {
    let mut awaited = None;
    loop {
        crate::coordinator::execution::plan::pinned::check_sequence(connection, &sequence)?;
        match reset(connection, &sequence, Reset::Set(value), awaited).await? {
            Ok(_) => return Ok(()),
            Err(epoch) => (sequence, awaited) = await_alter(connection, &sequence, epoch).await?,
        }
    }
}

/// Follows a statement that may have altered or restarted sequences of the catalog `before`. Other sessions get no values of
/// them until the transaction ends.
pub async fn lock_altered(connection: &mut Connection, before: &Catalog) -> Result<()> {
    let (catalog, core, cancel) = (connection.catalog(), connection.core.clone(), connection.cancel.clone());

    let committed = core.shard.catalog();
    for old in before.sequences() {
        let is_altered = |new: &&Arc<Sequence>| (new.generation, new.options) != (old.generation, old.options);
        let Some(new) = catalog.sequence(old.oid).filter(is_altered) else { continue };
        if committed.sequence(old.oid).is_none() {
            continue;
        }
        let (timeout, kv) = (connection.lock_timeout(), &mut connection.open_transaction().kv);
        let target = LockTarget::Table(TableId(old.oid));
        cancel.race(kv.lock_name(target, (LockMode::AccessExclusive, true), timeout)).await?;
        kv.rely_on_names();
        let alter = Reset::Alter(kv.id());
        let kept = reset(connection, old, alter, None).await?.unwrap_or_default();
        if new.generation != old.generation {
            begin_generation(connection, new, kept).await?;
        }
    }
    Ok(())
}

/// Makes the counter of a restarted sequence skip the blocks that were not released.
async fn begin_generation(connection: &Connection, sequence: &Sequence, kept: Vec<Held>) -> Result<()> {
    let (core, cancel) = (&*connection.core, &*connection.cancel);
    let began = core.shard.env().now();
    loop {
        let attempt = async {
            let (transaction, old) = cancel.race(read(&core.shard, sequence)).await?;
            // There is a row already if the transaction has restarted the sequence before, and returned to a savepoint.
            if kept.is_empty() && old.version == 0 {
                return Ok(());
            }
            let new = old.restarted(sequence, kept.clone());
            blocks(&core.shard).void(sequence.counter(), new.epoch);
            write(core, transaction, sequence, &new).await
        };
        match attempt.await {
            Ok(()) => return Ok(()),
            Err(error) => before_retry(core, cancel, began, error).await?,
        }
    }
}

/// Ends the counter's epoch. Gives the blocks that were not released, or else the epoch in which another transaction has altered
/// the sequence. `awaited` is an epoch whose ALTER is known to have ended.
async fn reset(
    connection: &Connection,
    sequence: &Sequence,
    reset: Reset,
    awaited: Option<u64>,
) -> Result<std::result::Result<Vec<Held>, u64>> {
    let (core, cancel, id) = (&*connection.core, &*connection.cancel, sequence.counter());
    let (began, node) = (core.shard.env().now(), core.shard.router().node());
    // Also those of a try whose outcome is unknown.
    let mut holders = BTreeMap::new();
    let ended = loop {
        let attempt = async {
            let (transaction, mut old) = cancel.race(read(&core.shard, sequence)).await?;
            if matches!(reset, Reset::Set(_)) && is_altered_by_other(connection, &mut old, awaited) {
                return Ok(Some(Err(old.epoch)));
            }
            // If the node has reserved a block since the read, the write fails.
            let Some(_claim) = blocks(&core.shard).claim(id) else { return Ok(None) };
            let own = blocks(&core.shard).get(id);
            let new = old.reset(sequence, reset, own, &Released::from([(node, None)]));
            holders.extend(old.holders.iter().map(|holder| (*holder, (sequence.generation, new.epoch))));
            write(core, transaction, sequence, &new).await?;
            blocks(&core.shard).void(id, new.epoch);
            Ok(Some(Ok(Ended { old, own, new })))
        };
        match attempt.await {
            Ok(Some(Ok(ended))) => break ended,
            Ok(Some(Err(epoch))) => return Ok(Err(epoch)),
            Ok(None) => pause(core, cancel).await?,
            Err(error) => before_retry(core, cancel, began, error).await?,
        }
    };
    holders.remove(&node);
    let mut released = cancel.race(async { Ok(release_all(core, sequence.oid, &ended.old, holders).await) }).await?;
    if released.is_empty() {
        return Ok(Ok(ended.new.blocks));
    }
    released.insert(node, None);
    let exact = ended.old.reset(sequence, reset, ended.own, &released);
    let began = core.shard.env().now();
    while let Err(error) = correct(core, sequence, &exact).await {
        before_retry(core, cancel, began, error).await?;
    }
    Ok(Ok(exact.blocks))
}

/// Replaces the counter by another of the same version.
async fn correct(core: &Core, sequence: &Sequence, exact: &Counter) -> Result<()> {
    let (transaction, now) = read(&core.shard, sequence).await?;
    if now.version == exact.version { write(core, transaction, sequence, exact).await } else { Ok(()) }
}

/// Asks the other nodes for their blocks. `holders` may have a lease, each with the generation and the epoch that ends it.
async fn release_all(core: &Core, oid: u32, old: &Counter, holders: BTreeMap<NodeId, (u64, u64)>) -> Released {
    let (router, env) = (core.shard.router(), core.shard.env());
    let earlier = old.blocks.iter().filter(|held| held.node != router.node() && !holders.contains_key(&held.node));
    let earlier = earlier.map(|held| (held.node, (held.generation, held.epoch + 1), false));
    let ask = |(node, (generation, epoch), has_lease): (NodeId, (u64, u64), bool)| {
        Box::pin(async move {
            let (seat, lease_end) = (Seat { node, core: ShardId(0) }, env.now() + LEASE + LEASE_MARGIN);
            let answer = if !has_lease && !router.topology().members.contains_key(&node) {
                Some(None)
            } else if !has_lease && !router.is_reachable(seat) {
                None
            } else {
                router.call_seat(seat, calls::ReleaseSequenceBlock { oid, generation, epoch }).await.ok()
            };
            if answer.is_none() && has_lease {
                env.sleep(lease_end.saturating_sub(env.now())).await;
            }
            answer.map(|given| (node, given))
        })
    };
    let asking = holders.iter().map(|(node, ends)| (*node, *ends, true)).chain(earlier).map(ask).collect();
    join_all(asking).await.into_iter().flatten().collect()
}
