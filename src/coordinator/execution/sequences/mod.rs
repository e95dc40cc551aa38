//! The values of sequences: reserving blocks, and reading. `catalog/sequence_blocks.rs` describes the scheme.
//!
//! Each change of a counter is a transaction of its own on the system tablet, so it outlasts a rollback of the statement. The
//! values of temporary sequences are only in the memory of their session.

pub mod sequence_changes;
pub mod shared_blocks;

use crate::{
    base::{
        ids::{Seat, ShardId, TableId},
        key,
        lock_mode::LockMode,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{
        Catalog, TEMPORARY_SCHEMA,
        sequence::{Sequence, SequenceRun, SequenceValue},
        sequence_blocks::{Block, Claim, Counter, CounterId, SequenceBlocks, Validity},
        system_tablet,
    },
    coordinator::state::{cancel::Cancel, connection::Connection, shared::Core},
    error::{Effect, Error, Result},
    kv::{LockTarget, Transaction, WriteBatch},
    rpc::calls,
    shard::Shard,
    txn::{ReadView, stale_snapshot},
};
use std::{sync::Arc, time::Duration};

/// Between two looks at a block that another task is replacing, and between two tries of a counter's transaction.
const PAUSE: Duration = Duration::from_millis(1);
/// For how long a counter is tried while others change it or its tablet has no leader.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// How long a value for a multi-leader table waits for the renewal of a lease.
const RENEWAL_WAIT: Duration = Duration::from_millis(500);
/// One new counter in so many looks for the rows of dropped sequences, and reads at most so many rows.
const SWEEP_INTERVAL: u64 = 64;
const SWEEP_ROWS_MAX: u32 = 100_000;

pub(super) fn blocks(shard: &Shard) -> &SequenceBlocks {
    shard.sequencer().shared().sequence_blocks()
}

/// Up to `wanted` values, if the node's block has any. `is_for_multi` says that the statement uses only multi-leader tables.
pub fn take_values(core: &Core, sequence: &Sequence, is_for_multi: bool, wanted: u32) -> Option<SequenceRun> {
    let validity = match core.shard.router().has_other_nodes() {
        false => Validity::Any,
        true if sequence.options.is_ordered => return None,
        true if is_for_multi => Validity::LeasedOrCutOff(core.shard.env().now()),
        true => Validity::Leased(core.shard.env().now()),
    };
    blocks(&core.shard).take_many(sequence, validity, wanted)
}

/// Undoes the draws of values that no statement has seen, which followed `kept`. It does nothing if others have drawn between or after
/// them, or in a cluster, where that cannot be told.
pub(super) fn give_back(connection: &Connection, (oid, kept): (u32, i64), unused: impl Iterator<Item = i64>) {
    let (catalog, shard) = (connection.catalog(), &connection.core.shard);
    let Some(sequence) = catalog.sequence(oid) else { return };
    let (mut last, mut count) = (kept, 0);
    for value in unused {
        if last.checked_add(sequence.options.increment) != Some(value) {
            return;
        }
        (last, count) = (value, count + 1);
    }
    let counters = &connection.temporary.counters;
    if sequence.schema == TEMPORARY_SCHEMA && counters.value(sequence).last_value == last {
        counters.set_value(sequence, SequenceValue { last_value: kept, is_called: true });
    } else if shard.router().has_other_nodes() || !blocks(shard).take_back(sequence, last, count) {
        return;
    }
    connection.sequences.remember((oid, kept), true, || catalog.clone());
}

/// What came of an attempt to get a block.
enum Reserved {
    /// The first value of a new block, or values of the block that an ordered sequence shares.
    Values(SequenceRun),
    /// The node's block is to be looked at again.
    Nothing,
    /// Another transaction has altered the sequence in this epoch.
    Altered(u64),
}

/// At least one value, and up to `wanted`. It renews the lease or reserves a block if necessary, and waits
/// for an ALTER SEQUENCE that is not committed.
pub async fn next_values(
    connection: &Connection,
    mut sequence: Arc<Sequence>,
    is_for_multi: bool,
    wanted: u32,
) -> Result<SequenceRun> {
    let (core, cancel) = (&*connection.core, &*connection.cancel);
    let (mut began, mut awaited) = (core.shard.env().now(), None);
    loop {
        super::plan::pinned::check_sequence(connection, &sequence)?;
        if let Some(run) = take_values(core, &sequence, is_for_multi, wanted) {
            return Ok(run);
        }
        let attempt = async {
            if shared_blocks::applies(&core.shard, &sequence) {
                return draw_in_order(connection, &sequence, wanted, awaited).await;
            }
            match cancel.race(renew(core, &sequence, is_for_multi)).await? {
                true => Ok(Reserved::Nothing),
                false => reserve(connection, &sequence, awaited).await,
            }
        };
        let outcome = attempt.await;
        match outcome {
            Ok(Reserved::Values(run)) => return Ok(run),
            Ok(Reserved::Nothing) => {}
            Ok(Reserved::Altered(epoch)) => {
                (sequence, awaited) = await_alter(connection, &sequence, epoch).await?;
                began = core.shard.env().now();
            }
            Err(error) => before_retry(core, cancel, began, error).await?,
        }
    }
}

/// Renews the lease of a block that has values left. False if the node needs a new block.
///
/// It takes no claim, so that statements on multi-leader tables can go on while other statements wait for the system tablet.
async fn renew(core: &Core, sequence: &Sequence, is_for_multi: bool) -> Result<bool> {
    let (shard, id, now) = (&core.shard, sequence.counter(), core.shard.env().now());
    let is_usable = |block: &Block| block.left > 0 && block.options == sequence.options;
    let Some(block) = blocks(shard).unclaimed(id).filter(is_usable) else { return Ok(false) };
    let counter = if is_for_multi {
        let wait = if reaches_majority(shard) { RENEWAL_WAIT } else { Duration::ZERO };
        shard.env().timeout(wait, read(shard, sequence)).await.and_then(Result::ok)
    } else {
        Some(read(shard, sequence).await?)
    };
    match counter {
        None => blocks(shard).update(id, block.version, |block| block.unreachable_at = Some(now)),
        Some((_, counter)) if counter.epoch == block.epoch => {
            blocks(shard).update(id, block.version, |block| block.checked_at = block.checked_at.max(now));
        }
        Some(_) => blocks(shard).update(id, block.version, |block| block.left = 0),
    }
    Ok(true)
}

fn reaches_majority(shard: &Shard) -> bool {
    let (router, topology) = (shard.router(), shard.router().topology());
    let reached = topology.members.keys().filter(|node| router.is_reachable(Seat { node: **node, core: ShardId(0) }));
    2 * reached.count() > topology.members.len()
}

/// Replaces a block that cannot be used. `awaited` is an epoch whose ALTER is known to have ended.
async fn reserve(connection: &Connection, sequence: &Sequence, awaited: Option<u64>) -> Result<Reserved> {
    let (core, cancel, id) = (&*connection.core, &*connection.cancel, sequence.counter());
    let Some(claim) = blocks(&core.shard).claim(id) else {
        return pause(core, cancel).await.map(|()| Reserved::Nothing);
    };
    let (now, previous) = (core.shard.env().now(), blocks(&core.shard).get(id));
    // Another task has just reserved one.
    if previous.is_some_and(|it| it.left > 0 && it.options == sequence.options) {
        return Ok(Reserved::Nothing);
    }
    let (transaction, mut counter) = cancel.race(read(&core.shard, sequence)).await?;
    if is_altered_by_other(connection, &mut counter, awaited) {
        return Ok(Reserved::Altered(counter.epoch));
    }
    next_block(core, sequence, claim, (transaction, counter), now).await
}

/// Draws from the newest block of an ordered sequence, or reserves the next one.
async fn draw_in_order(
    connection: &Connection,
    sequence: &Sequence,
    wanted: u32,
    awaited: Option<u64>,
) -> Result<Reserved> {
    let (core, cancel) = (&*connection.core, &*connection.cancel);
    let at_leader = || cancel.race(shared_blocks::draw_at_leader(&core.shard, sequence, wanted));
    if let Some(run) = at_leader().await? {
        return Ok(Reserved::Values(run));
    }
    let (now, (transaction, mut counter)) = (core.shard.env().now(), cancel.race(read(&core.shard, sequence)).await?);
    // Another caller may have settled the counter since. Competing with the leader for the next block would leave a gap.
    if counter.is_settled()
        && let Some(run) = at_leader().await?
    {
        return Ok(Reserved::Values(run));
    }
    let mark = counter.altered_by;
    if is_altered_by_other(connection, &mut counter, awaited) {
        return Ok(Reserved::Altered(counter.epoch));
    }
    // Only a new block removes the mark of an ALTER that has ended, which every call would otherwise wait for.
    if counter.altered_by == mark {
        let drawing = async { Ok(shared_blocks::draw(&core.shard, sequence, &counter, wanted).await) };
        if let Some(run) = cancel.race(drawing).await? {
            return Ok(Reserved::Values(run));
        }
    }
    match blocks(&core.shard).claim(sequence.counter()) {
        Some(claim) => next_block(core, sequence, claim, (transaction, counter), now).await,
        None => pause(core, cancel).await.map(|()| Reserved::Nothing),
    }
}

/// Reserves the block that follows the counter, which was read after `now`.
async fn next_block(
    core: &Core,
    sequence: &Sequence,
    claim: Claim<'_>,
    (transaction, mut counter): (Transaction, Counter),
    now: Duration,
) -> Result<Reserved> {
    let (previous, node) = (blocks(&core.shard).get(sequence.counter()), core.shard.router().node());
    let block = Block::reserve(&mut counter, previous, sequence.options, now);
    let block = block.ok_or_else(|| exhausted(sequence))?;
    if !counter.holders.contains(&node) {
        counter.holders.push(node);
    }
    counter.record(node, sequence.generation, &block);
    write(core, transaction, sequence, &counter).await?;
    Ok(if claim.install(block) { Reserved::Values(SequenceRun::of(block.value.last_value)) } else { Reserved::Nothing })
}

/// Whether the session must wait for another transaction's ALTER SEQUENCE. The mark of one that was awaited is removed.
pub(super) fn is_altered_by_other(connection: &Connection, counter: &mut Counter, awaited: Option<u64>) -> bool {
    if awaited == Some(counter.epoch) {
        counter.altered_by = None;
    }
    counter.altered_by.is_some_and(|by| connection.kv().is_none_or(|own| own.id() != by))
}

/// Waits until the transaction has ended that altered a sequence in an epoch. Gives the sequence as it is then, and the epoch
/// unless the sequence has another counter now.
pub(super) async fn await_alter(
    connection: &Connection,
    sequence: &Sequence,
    epoch: u64,
) -> Result<(Arc<Sequence>, Option<u64>)> {
    let (shard, before) = (&connection.core.shard, connection.catalog());
    // A transaction of its own takes the lock, so that it is released at once.
    let mut waiter = Transaction::begin(shard.kv());
    let _link = connection.kv().map(|open| shard.kv().link(open.id(), waiter.id()));
    let (target, mode) = (LockTarget::Table(TableId(sequence.oid)), (LockMode::RowExclusive, true));
    let locked = connection.cancel.race(waiter.lock_name(target, mode, connection.lock_timeout())).await;
    waiter.rollback_until(connection.cancel.rollback_overdue(shard.router())).await;
    locked?;
    connection.cancel.race(shard.control().refresh_catalog()).await?;
    let catalog = connection.catalog();
    let now = catalog.sequence(sequence.oid).cloned().ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", sequence.name))
    })?;
    // After TRUNCATE … RESTART IDENTITY an INSERT is planned again, and must not have used up the first value by then.
    let storage = |catalog: &Catalog| Some(catalog.table(sequence.owned_by?.table)?.storage);
    if storage(&before) != storage(&catalog) {
        return Err(stale_snapshot().with_stale_catalog());
    }
    let awaited = (now.generation == sequence.generation).then_some(epoch);
    Ok((now, awaited))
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
    let (mut value, left) = own.map_or((counter.value, 0), |block| (block.value, block.left));
    if own.is_none()
        && shared_blocks::applies(shard, sequence)
        && let Some((last_value, _)) = shared_blocks::ask(shard, sequence, &counter, 0).await
    {
        value.last_value = last_value;
    }
    Ok((counter.furthest(&sequence.options, value), left))
}

/// The counter, and a transaction that fails if another has changed it since.
pub(super) async fn read(shard: &Shard, sequence: &Sequence) -> Result<(Transaction, Counter)> {
    let mut transaction = Transaction::begin_current(shard.kv()).await?;
    let counter = Counter::decode(sequence, transaction.get(Counter::key(sequence.counter())).await?)?;
    Ok((transaction, counter))
}

/// Where a sequence stood at a snapshot, which the caller keeps open: at the end of the newest block of that time.
pub async fn value_at(shard: &Shard, sequence: &Sequence, snapshot: Timestamp) -> Result<SequenceValue> {
    let keys = [(system_tablet(&shard.catalog()), Counter::key(sequence.counter()))];
    let row = shard.kv().get_many(ReadView::at(snapshot), &keys, |_| Ok(())).await?.pop().flatten();
    let counter = Counter::decode(sequence, row)?;
    Ok(counter.furthest(&sequence.options, counter.value))
}

pub(super) async fn write(
    core: &Core,
    mut transaction: Transaction,
    sequence: &Sequence,
    counter: &Counter,
) -> Result<()> {
    let mut batch = WriteBatch::new(transaction.catalog(), Vec::new());
    batch.push(counter.to_write(sequence.counter())?)?;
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
        None => !catalog.header().has_issued_oid(oid),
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

pub(super) async fn pause(core: &Core, cancel: &Cancel) -> Result<()> {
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
