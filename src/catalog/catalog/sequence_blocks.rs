//! The values of sequences that a node has reserved, and the rows in which reservations are stored.
//!
//! A [`Counter`] row of the system tablet says up to where values are reserved. A node moves it forward by a block, and gives the
//! values of that block out from memory on all its cores. So a crash can lose values, but never repeats one. Callers pass in the time.

use super::{
    SYSTEM_STORAGE,
    sequence::{Sequence, SequenceOptions, SequenceRun, SequenceValue},
    sequence_reset::rank,
};
use crate::{
    base::{
        ids::{NodeId, PartitionId, TransactionId},
        key::{self, system::COUNTERS},
        msgpack,
        write::{Write, WriteKind},
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Sizes of blocks. One that was used up within `QUICK` is followed by one of twice the size.
const BLOCK_MIN: i64 = 33;
const BLOCK_MAX: i64 = 1 << 16;
const QUICK: Duration = Duration::from_secs(1);
/// A block takes at most this part of the values that are left, so that a short sequence has some for every node.
const BLOCK_PART: i128 = 64;

/// For how long a node of a cluster uses a block before it checks that `setval` has not voided it.
pub const LEASE: Duration = Duration::from_secs(3);

/// The oid and generation of a sequence.
pub type CounterId = (u32, u64);

/// The stored state of a sequence.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counter {
    /// The end of the newest block, or what `setval` has set.
    pub value: SequenceValue,
    /// Grows with every write.
    pub version: u64,
    /// Grows with every `setval` and ALTER SEQUENCE, which void the blocks of earlier epochs.
    pub epoch: u64,
    /// The nodes that have reserved a block in this epoch.
    pub holders: Vec<NodeId>,
    /// The last block of each node that has not released it, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocks: Vec<Held>,
    /// Ranges of values, both ends included, that no new block may have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<(i64, i64)>,
    /// The transaction that has altered the sequence and may still be open. It has the lock of the sequence's oid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub altered_by: Option<TransactionId>,
}

/// A block as the counter knows it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Held {
    pub node: NodeId,
    /// Of the counter that reserved it.
    pub generation: u64,
    pub epoch: u64,
    pub first: i64,
    pub last: i64,
}

impl Held {
    /// Its least and its greatest value.
    pub fn range(&self) -> (i64, i64) {
        (self.first.min(self.last), self.first.max(self.last))
    }
}

impl Counter {
    /// That of a sequence without a row.
    pub fn initial(sequence: &Sequence) -> Counter {
        let (holders, blocks, skipped) = Default::default();
        Counter { value: sequence.initial, version: 0, epoch: 0, holders, blocks, skipped, altered_by: None }
    }

    /// The counter in a sequence's row, if it has one.
    pub fn decode(sequence: &Sequence, row: Option<Vec<u8>>) -> Result<Counter> {
        let Some(bytes) = row else { return Ok(Counter::initial(sequence)) };
        msgpack::decode(&bytes)
            .map_err(|cause| Error::corrupt(format!("sequence \"{}\" cannot be decoded: {cause}", sequence.name)))
    }

    /// The write that stores it.
    pub fn to_write(&self, id: CounterId) -> Result<Write> {
        let bytes =
            msgpack::encode(self).map_err(|cause| Error::internal("a sequence cannot be encoded").with_cause(cause))?;
        Ok(Write { key: Counter::key(id), kind: WriteKind::Put(bytes) })
    }

    /// Whether it has a row, and no mark of an ALTER SEQUENCE.
    pub fn is_settled(&self) -> bool {
        self.version > 0 && self.altered_by.is_none()
    }

    /// Records which values a node has just reserved.
    pub fn record(&mut self, node: NodeId, generation: u64, block: &Block) {
        self.blocks.retain(|held| held.node != node);
        self.blocks.push(Held {
            node,
            generation,
            epoch: block.epoch,
            first: block.value.last_value,
            last: block.last(),
        });
    }

    /// The block that was reserved last, unless `setval` or ALTER SEQUENCE has come since.
    pub fn newest_block(&self, sequence: &Sequence) -> Option<&Held> {
        let is_current = |held: &&Held| (held.generation, held.epoch) == (sequence.generation, self.epoch);
        self.blocks.last().filter(is_current).filter(|held| held.last == self.value.last_value)
    }

    /// The first value after `value` that is not skipped, and how many values from there on are not.
    fn free_run(&mut self, options: &SequenceOptions, value: SequenceValue) -> Option<(i64, i64)> {
        let (mut first, step) = (options.after(value)?, i128::from(options.increment).abs());
        while let Some(place) = self.skipped.iter().position(|(low, high)| (low..=high).contains(&&first)) {
            let (low, high) = self.skipped.remove(place);
            let within = (rank(options, low).max(rank(options, high)) - rank(options, first)) / step;
            let last_value = (i128::from(first) + within * i128::from(options.increment)) as i64;
            first = options.after(SequenceValue { last_value, is_called: true })?;
        }
        let starts = self.skipped.iter().map(|&(low, high)| rank(options, low).min(rank(options, high)));
        let gap = starts.map(|start| start - rank(options, first)).filter(|gap| *gap > 0).min();
        Some((first, gap.and_then(|gap| i64::try_from((gap - 1) / step + 1).ok()).unwrap_or(i64::MAX)))
    }

    /// What the keys of all counters begin with.
    pub fn prefix() -> [u8; key::PREFIX_BYTES] {
        key::prefix(SYSTEM_STORAGE, COUNTERS, PartitionId(0))
    }

    /// The key of a counter's row.
    pub fn key((oid, generation): CounterId) -> Vec<u8> {
        [&Counter::prefix()[..], &oid.to_be_bytes(), &generation.to_be_bytes()].concat()
    }

    /// The inverse of [`Counter::key`].
    pub fn id_of(key: &[u8]) -> Option<CounterId> {
        let (oid, generation) = key.strip_prefix(&Counter::prefix())?.split_first_chunk()?;
        Some((u32::from_be_bytes(*oid), u64::from_be_bytes(generation.try_into().ok()?)))
    }
}

/// Values that a node has reserved.
#[derive(Clone, Copy, Debug)]
pub struct Block {
    pub options: SequenceOptions,
    /// The last value given out here.
    pub value: SequenceValue,
    /// How many values follow it in the block, and how many it had at first.
    pub left: i64,
    pub size: i64,
    /// Of the counter that reserved it.
    pub version: u64,
    pub epoch: u64,
    pub reserved_at: Duration,
    /// When the counter was last known to have this epoch.
    pub checked_at: Duration,
    /// When that was last tried in vain for a multi-leader table.
    pub unreachable_at: Option<Duration>,
}

/// What a block must be to give a value.
#[derive(Clone, Copy, Debug)]
pub enum Validity {
    /// On the only node, anything.
    Any,
    /// Within its lease at this time.
    Leased(Duration),
    /// Or its node has recently failed to renew the lease. The block is in [`Counter::blocks`], so no other node gets its values.
    LeasedOrCutOff(Duration),
}

impl Block {
    /// Its last value.
    pub fn last(&self) -> i64 {
        (i128::from(self.value.last_value) + i128::from(self.left) * i128::from(self.options.increment)) as i64
    }

    /// Gives out up to `count` further values, and returns their number.
    pub fn advance(&mut self, count: u32) -> i64 {
        let count = self.left.min(count.into());
        (self.value.last_value, self.left) =
            (self.options.last_of(self.value.last_value, count + 1), self.left - count);
        count
    }

    fn is_valid(&self, validity: Validity) -> bool {
        match validity {
            Validity::Any => true,
            Validity::Leased(now) => now < self.checked_at + LEASE,
            Validity::LeasedOrCutOff(now) => now < self.checked_at.max(self.unreachable_at.unwrap_or_default()) + LEASE,
        }
    }

    /// The block after `previous`, which is this node's last, with its first value given out. It moves the counter to its end.
    /// `None` if the sequence has no value left.
    pub fn reserve(
        counter: &mut Counter,
        previous: Option<Block>,
        options: SequenceOptions,
        now: Duration,
    ) -> Option<Block> {
        // If no other node has reserved since, the rest of the last block is not lost.
        let own = previous.filter(|block| block.version == counter.version);
        let (first, free) = counter.free_run(&options, own.map_or(counter.value, |block| block.value))?;
        let quick = previous.filter(|block| now.saturating_sub(block.reserved_at) < QUICK);
        let wanted = quick.map_or(BLOCK_MIN, |block| block.size.saturating_mul(2).clamp(BLOCK_MIN, BLOCK_MAX));
        let steps = |last: i64| (i128::from(last) - i128::from(first)) / i128::from(options.increment);
        let share = steps(options.last_of(first, i64::MAX)) / BLOCK_PART;
        let last = options.last_of(first, wanted.min(share as i64).max(options.cache).min(free));
        (counter.value, counter.version) = (SequenceValue { last_value: last, is_called: true }, counter.version + 1);
        let (value, left) = (SequenceValue { last_value: first, is_called: true }, steps(last) as i64);
        let (size, version, epoch, reserved_at, checked_at) = (left + 1, counter.version, counter.epoch, now, now);
        Some(Block { options, value, left, size, version, epoch, reserved_at, checked_at, unreachable_at: None })
    }
}

#[derive(Default)]
struct Entry {
    block: Option<Block>,
    /// A task of the node is reading or writing the counter.
    is_claimed: bool,
    /// Blocks of earlier epochs are void, also one whose reservation is still under way.
    epoch: u64,
}

/// The blocks of one node.
#[derive(Default)]
pub struct SequenceBlocks(Mutex<BTreeMap<CounterId, Entry>>);

/// The right to replace the node's block of a sequence. One task has it at a time.
pub struct Claim<'a> {
    blocks: &'a SequenceBlocks,
    id: CounterId,
}

impl SequenceBlocks {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<CounterId, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next value of the node's block.
    #[cfg(test)]
    fn take(&self, sequence: &Sequence, validity: Validity) -> Option<i64> {
        self.take_many(sequence, validity, 1).map(|run| run.first)
    }

    /// The same for at least one value, and up to `wanted`.
    pub fn take_many(&self, sequence: &Sequence, validity: Validity, wanted: u32) -> Option<SequenceRun> {
        let mut entries = self.entries();
        let block = entries.get_mut(&sequence.counter()).filter(|entry| !entry.is_claimed)?.block.as_mut()?;
        if block.left == 0 || block.options != sequence.options || !block.is_valid(validity) {
            return None;
        }
        let (count, increment) = (block.left.min(wanted.max(1).into()), block.options.increment);
        let run = SequenceRun { first: block.value.last_value + increment, count, increment };
        (block.value.last_value, block.left) = (run.last(), block.left - count);
        Some(run)
    }

    /// Gives out up to `count` values for any node, if this version of the counter has reserved the node's block. The result is the
    /// last value that was given out before, the increment, and the number of values.
    fn advance(&self, id: CounterId, version: u64, count: u32) -> Option<(i64, i64, i64)> {
        let mut entries = self.entries();
        let block = entries.get_mut(&id).filter(|entry| !entry.is_claimed)?.block.as_mut();
        let block = block.filter(|block| block.version == version)?;
        Some((block.value.last_value, block.options.increment, block.advance(count)))
    }

    /// Gives out up to `count` values of the block that this version of the counter has reserved. Returns the value before them.
    pub fn share(&self, id: CounterId, version: u64, count: u32) -> Option<i64> {
        self.advance(id, version, count).map(|(before, ..)| before)
    }

    /// The same with the values as the result, if there are any.
    pub fn take_run(&self, id: CounterId, version: u64, count: u32) -> Option<SequenceRun> {
        let (before, increment, count) = self.advance(id, version, count)?;
        (count > 0).then(|| SequenceRun { first: before + increment, count, increment })
    }

    /// Takes back the last `count` values, which end with `last`, unless another was given out since. They may be of the blocks
    /// before, so no other node may have reserved any.
    pub fn take_back(&self, sequence: &Sequence, last: i64, count: i64) -> bool {
        let mut entries = self.entries();
        let block =
            entries.get_mut(&sequence.counter()).filter(|entry| !entry.is_claimed).and_then(|it| it.block.as_mut());
        let Some(block) = block.filter(|it| it.options == sequence.options && it.value.last_value == last) else {
            return false;
        };
        let Some(before) = count.checked_mul(block.options.increment).and_then(|span| last.checked_sub(span)) else {
            return false;
        };
        (block.value.last_value, block.left) = (before, block.left + count);
        true
    }

    /// Whether a task has the claim.
    pub fn is_claimed(&self, id: CounterId) -> bool {
        self.entries().get(&id).is_some_and(|entry| entry.is_claimed)
    }

    /// The node's block as it is now.
    pub fn get(&self, id: CounterId) -> Option<Block> {
        self.entries().get(&id)?.block
    }

    /// The same, unless a task has the claim.
    pub fn unclaimed(&self, id: CounterId) -> Option<Block> {
        self.entries().get(&id).filter(|entry| !entry.is_claimed)?.block
    }

    /// `None` while another task has the claim. No value is given out until it is dropped.
    pub fn claim(&self, id: CounterId) -> Option<Claim<'_>> {
        let was_claimed = std::mem::replace(&mut self.entries().entry(id).or_default().is_claimed, true);
        (!was_claimed).then(|| Claim { blocks: self, id })
    }

    /// Changes the node's block, if it is still that of this version of the counter.
    pub fn update(&self, id: CounterId, version: u64, change: impl FnOnce(&mut Block)) {
        let mut entries = self.entries();
        if let Some(block) = entries.get_mut(&id).and_then(|entry| entry.block.as_mut())
            && block.version == version
        {
            change(block);
        }
    }

    /// Voids the blocks of epochs before this one. Gives the last value that the node has given out of them, if it knows that.
    pub fn void(&self, id: CounterId, epoch: u64) -> Option<i64> {
        let mut entries = self.entries();
        let entry = entries.get_mut(&id)?;
        entry.epoch = entry.epoch.max(epoch);
        // With a reservation under way, the counter may know a later block than this one.
        entry.block.take_if(|block| block.epoch < epoch).filter(|_| !entry.is_claimed).map(|it| it.value.last_value)
    }

    /// Forgets the blocks of sequences that are gone.
    pub fn retain(&self, exists: impl Fn(CounterId) -> bool) {
        self.entries().retain(|id, entry| entry.is_claimed || exists(*id));
    }
}

impl Claim<'_> {
    /// Makes a block the node's; false if it was voided meanwhile.
    pub fn install(&self, block: Block) -> bool {
        let mut entries = self.blocks.entries();
        let entry = entries.entry(self.id).or_default();
        entry.block = Some(block).filter(|block| block.epoch >= entry.epoch);
        entry.block.is_some()
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.blocks.entries().entry(self.id).or_default().is_claimed = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        ids::SchemaId,
        types::{DataType, TypeKind},
    };

    fn sequence(increment: i64, min: i64, max: i64) -> Sequence {
        let (data_type, start) = (DataType::of(TypeKind::Int8), if increment > 0 { min } else { max });
        let options =
            SequenceOptions { data_type, start, increment, min, max, cache: 1, cycle: false, is_ordered: false };
        let initial = SequenceValue { last_value: start, is_called: false };
        Sequence { oid: 1, schema: SchemaId(1), name: "s".into(), options, generation: 1, initial, owned_by: None }
    }

    fn next(node: &SequenceBlocks, sequence: &Sequence, counter: &mut Counter) -> Option<i64> {
        node.take(sequence, Validity::Any).or_else(|| {
            let block = Block::reserve(counter, node.get(sequence.counter()), sequence.options, Duration::ZERO)?;
            assert!(node.claim(sequence.counter()).unwrap().install(block));
            Some(block.value.last_value)
        })
    }

    #[test]
    fn nodes_share_all_values_and_repeat_none() {
        for sequence in
            [sequence(1, 1, 10_000), sequence(-7, i64::MIN, i64::MIN + 69_999), sequence(1 << 62, 0, i64::MAX)]
        {
            let (nodes, mut counter) = (<[SequenceBlocks; 3]>::default(), Counter::initial(&sequence));
            let mut given = Vec::new();
            for _ in 0..10_001 {
                given.extend(nodes.iter().filter_map(|node| next(node, &sequence, &mut counter)));
            }
            let SequenceOptions { min, max, increment, .. } = sequence.options;
            let expected = (max - min) / increment.abs() + 1;
            assert_eq!(given.len() as i64, expected);
            assert_eq!(std::collections::BTreeSet::from_iter(given).len() as i64, expected);
            assert!(counter.version < 1_000, "{} writes", counter.version);
        }
    }

    #[test]
    fn only_the_block_of_the_named_version_is_shared() {
        let (sequence, node) = (sequence(-2, -10_000, -1), SequenceBlocks::default());
        let (id, mut counter) = (sequence.counter(), Counter::initial(&sequence));
        assert_eq!(next(&node, &sequence, &mut counter), Some(-1));
        assert_eq!(node.share(id, counter.version + 1, 1), None);
        let shared = [0, 3, 1000, 1].map(|count| node.share(id, counter.version, count));
        assert_eq!(shared, [-1, -1, -7, -65].map(Some));
        assert_eq!((counter.value.last_value, node.take(&sequence, Validity::Any)), (-65, None));
    }

    #[test]
    fn a_block_is_not_used_after_its_lease_or_epoch() {
        let (sequence, node) = (sequence(1, 1, i64::MAX), SequenceBlocks::default());
        let mut counter = Counter::initial(&sequence);
        assert_eq!(next(&node, &sequence, &mut counter), Some(1));
        assert_eq!(node.take(&sequence, Validity::Leased(LEASE / 2)), Some(2));
        assert_eq!(node.take(&sequence, Validity::Leased(LEASE)), None);
        let late = node.get(sequence.counter()).unwrap();
        node.void(sequence.counter(), 1);
        assert_eq!(node.take(&sequence, Validity::Any), None);
        assert!(!node.claim(sequence.counter()).unwrap().install(late));
    }

    #[test]
    fn skipped_values_are_in_no_block() {
        for (increment, skipped) in
            [(1, vec![(5, 9), (8, 70), (90, 90)]), (7, vec![(3, 4), (20, 60)]), (-3, vec![(150, 190)])]
        {
            let (sequence, node) = (sequence(increment, 1, 200), SequenceBlocks::default());
            let sequence = Sequence { options: SequenceOptions { cache: 20, ..sequence.options }, ..sequence };
            let mut counter = Counter { skipped: skipped.clone(), ..Counter::initial(&sequence) };
            let given = Vec::from_iter(std::iter::from_fn(|| next(&node, &sequence, &mut counter)));
            let all = (0..200).map(|step| sequence.options.start + step * increment);
            let is_free = |value: &i64| skipped.iter().all(|(low, high)| value < low || value > high);
            assert_eq!(given, Vec::from_iter(all.filter(|value| (1..=200).contains(value)).filter(is_free)));
        }
    }
}
