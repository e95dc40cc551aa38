//! The values of sequences: reserving blocks, `setval` and reading. `catalog/sequence_blocks.rs` describes the scheme.
//!
//! Each change of a counter is a transaction of its own on the system tablet, so it outlasts a rollback of the statement. The
//! values of temporary sequences are only in the memory of their session.

use crate::{
    base::{
        ids::{NodeId, Seat, ShardId},
        join::join_all,
        key,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{
        Catalog,
        sequence::{Sequence, SequenceValue},
        sequence_blocks::{Block, Claim, Counter, CounterId, LEASE, SequenceBlocks},
        system_tablet,
    },
    coordinator::state::{cancel::Cancel, shared::Core},
    error::{Effect, Error, Result},
    kv::{Transaction, WriteBatch},
    rpc::calls,
    shard::Shard,
};
use futures_lite::future;
use std::time::Duration;

/// Between two looks at a block that another task is replacing, and between two tries of a counter's transaction.
const PAUSE: Duration = Duration::from_millis(1);
/// For how long a counter is tried while others change it or its tablet has no leader.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// Allows for clocks that run at different speeds.
const LEASE_MARGIN: Duration = Duration::from_millis(200);
/// One new counter in so many looks for the rows of dropped sequences, and reads at most so many rows.
const SWEEP_INTERVAL: u64 = 64;
const SWEEP_ROWS_MAX: u32 = 100_000;

fn blocks(shard: &Shard) -> &SequenceBlocks {
    shard.sequencer().shared().sequence_blocks()
}

/// The next value, if the node's block has one.
pub fn take_value(core: &Core, sequence: &Sequence) -> Option<i64> {
    blocks(&core.shard).take(sequence, core.shard.router().has_other_nodes().then(|| core.shard.env().now()))
}

/// The next value. It reserves a block if necessary.
pub async fn next_value(core: &Core, cancel: &Cancel, sequence: &Sequence) -> Result<i64> {
    let began = core.shard.env().now();
    loop {
        if let Some(value) = take_value(core, sequence) {
            return Ok(value);
        }
        let outcome = match blocks(&core.shard).claim(sequence.counter()) {
            Some(claim) => reserve(core, cancel, sequence, &claim).await,
            None => pause(core, cancel).await.map(|()| None),
        };
        match outcome {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => {}
            Err(error) => before_retry(core, cancel, began, error).await?,
        }
    }
}

/// Gives the first value of a new block, or `None` after renewing the lease of a block that has values left.
async fn reserve(core: &Core, cancel: &Cancel, sequence: &Sequence, claim: &Claim<'_>) -> Result<Option<i64>> {
    let (now, previous) = (core.shard.env().now(), blocks(&core.shard).get(sequence.counter()));
    let (transaction, mut counter) = cancel.race(read(&core.shard, sequence)).await?;
    let is_usable = |block: &Block| block.left > 0 && block.options == sequence.options && block.epoch == counter.epoch;
    if let Some(block) = previous.filter(is_usable) {
        claim.install(Block { checked_at: now, ..block });
        return Ok(None);
    }
    let block = Block::reserve(&mut counter, previous, sequence.options, now).ok_or_else(|| exhausted(sequence))?;
    if !counter.holders.contains(&core.shard.router().node()) {
        counter.holders.push(core.shard.router().node());
    }
    write(core, transaction, sequence, &counter).await?;
    Ok(claim.install(block).then_some(block.value.last_value))
}

/// `setval`. When it returns, no node gives out a value of an earlier block.
pub async fn set_value(core: &Core, cancel: &Cancel, sequence: &Sequence, value: SequenceValue) -> Result<()> {
    let (id, began) = (sequence.counter(), core.shard.env().now());
    // Also those of a try whose outcome is unknown.
    let mut holders = Vec::new();
    let epoch = loop {
        let Some(_claim) = blocks(&core.shard).claim(id) else {
            pause(core, cancel).await?;
            continue;
        };
        let attempt = async {
            let (transaction, old) = cancel.race(read(&core.shard, sequence)).await?;
            holders.extend(old.holders);
            let counter = Counter { value, version: old.version + 1, epoch: old.epoch + 1, holders: Vec::new() };
            write(core, transaction, sequence, &counter).await.map(|()| counter.epoch)
        };
        match attempt.await {
            Ok(epoch) => {
                blocks(&core.shard).void(id, epoch);
                break epoch;
            }
            Err(error) => before_retry(core, cancel, began, error).await?,
        }
    };
    holders.retain(|node| *node != core.shard.router().node());
    let voiding = join_all(holders.into_iter().map(|node| Box::pin(void_block(core, node, id, epoch))).collect());
    cancel.race(async { Ok(voiding.await) }).await.map(drop)
}

/// Ends when a node has dropped its block, or the block's lease is over.
async fn void_block(core: &Core, node: NodeId, (oid, generation): CounterId, epoch: u64) {
    let asking = async {
        let call = calls::VoidSequenceBlock { oid, generation, epoch };
        if core.shard.router().call_seat(Seat { node, core: ShardId(0) }, call).await.is_err() {
            future::pending::<()>().await;
        }
    };
    future::or(asking, core.shard.env().sleep(LEASE + LEASE_MARGIN)).await;
}

/// Where a sequence stands. No value beyond it was given out. It is exact on the node that has reserved the newest block.
pub async fn value_for_backup(shard: &Shard, sequence: &Sequence) -> Result<SequenceValue> {
    Ok(current_state(shard, &shard.catalog(), sequence).await?.0)
}

/// The same, with the number of values that this node can give out before it writes again.
pub async fn current_state(shard: &Shard, catalog: &Catalog, sequence: &Sequence) -> Result<(SequenceValue, i64)> {
    if let Some(counters) = catalog.temporary_counters(sequence.schema) {
        return Ok((counters.value(sequence), 0));
    }
    let (_, counter) = read(shard, sequence).await?;
    let own = blocks(shard).get(sequence.counter()).filter(|block| block.version == counter.version);
    Ok(own.map_or((counter.value, 0), |block| (block.value, block.left)))
}

/// The counter, and a transaction that fails if another has changed it since.
async fn read(shard: &Shard, sequence: &Sequence) -> Result<(Transaction, Counter)> {
    let mut transaction = Transaction::begin_current(shard.kv()).await?;
    let counter = match transaction.get(Counter::key(sequence.counter())).await? {
        Some(bytes) => rmp_serde::from_slice(&bytes)
            .map_err(|cause| Error::corrupt(format!("sequence \"{}\" cannot be decoded: {cause}", sequence.name)))?,
        None => Counter::initial(sequence),
    };
    Ok((transaction, counter))
}

async fn write(core: &Core, mut transaction: Transaction, sequence: &Sequence, counter: &Counter) -> Result<()> {
    let bytes = rmp_serde::to_vec_named(counter);
    let bytes = bytes.map_err(|cause| Error::internal("a sequence cannot be encoded").with_cause(cause))?;
    let mut batch = WriteBatch::new(transaction.catalog(), Vec::new());
    batch.push(Write { key: Counter::key(sequence.counter()), kind: WriteKind::Put(bytes) })?;
    if counter.version == 1 && core.shard.env().random_u64().is_multiple_of(SWEEP_INTERVAL) {
        sweep(core, &mut transaction, &mut batch).await?;
    }
    transaction.commit_with(batch, Some(RETRY_TIME_MAX)).await.map(drop)
}

/// Deletes the counters of dropped sequences and of earlier generations. Those of uncommitted DDL have higher numbers than the
/// committed catalog knows.
async fn sweep(core: &Core, transaction: &mut Transaction, batch: &mut WriteBatch) -> Result<()> {
    let (catalog, prefix) = (core.shard.catalog(), Counter::prefix());
    let exists = |(oid, generation): CounterId| match catalog.sequence(oid) {
        Some(sequence) => generation >= sequence.generation,
        None => oid >= catalog.oids_end(),
    };
    blocks(&core.shard).retain(exists);
    let (view, start, end) = (transaction.view(), prefix.to_vec(), key::prefix_end(&prefix));
    let scan = calls::ScanRange { view, start, end, limit: SWEEP_ROWS_MAX, owned: None };
    for (key, _) in core.shard.router().call(system_tablet(&catalog), scan).await? {
        if Counter::id_of(&key).is_some_and(|id| !exists(id)) {
            batch.push(Write { key, kind: WriteKind::Delete })?;
        }
    }
    Ok(())
}

/// Gives the error back unless another try may help. A write that took effect unnoticed only leaves a gap.
pub async fn before_retry(core: &Core, cancel: &Cancel, began: Duration, error: Error) -> Result<()> {
    let may_help = error.is_retryable() || error.has_lost_leader() || error.effect() == Effect::Unknown;
    if !may_help || core.shard.env().now().saturating_sub(began) > RETRY_TIME_MAX {
        return Err(error);
    }
    pause(core, cancel).await
}

async fn pause(core: &Core, cancel: &Cancel) -> Result<()> {
    core.shard.env().sleep(PAUSE).await;
    cancel.check()
}

/// The error after the last value.
pub fn exhausted(sequence: &Sequence) -> Error {
    let options = &sequence.options;
    let (end, limit) = if options.increment > 0 { ("maximum", options.max) } else { ("minimum", options.min) };
    let message = format!("nextval: reached {end} value of sequence \"{}\" ({limit})", sequence.name);
    Error::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
        .with_hint("Widen its range with ALTER SEQUENCE, or let it CYCLE.")
}
