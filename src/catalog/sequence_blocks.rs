//! The values of sequences that a node has reserved, and the rows in which reservations are stored.
//!
//! A [`Counter`] row of the system tablet says up to where values are reserved. A node moves it forward by a block, and gives the
//! values of that block out from memory on all its cores. So a crash can lose values, but never repeats one. Callers pass in the time.

use super::{
    SYSTEM_STORAGE,
    sequence::{Sequence, SequenceOptions, SequenceValue},
};
use crate::base::{
    ids::{IndexId, NodeId, PartitionId},
    key,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

const COUNTERS: IndexId = IndexId(12);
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
    /// Grows with every `setval`, which voids the blocks of earlier epochs.
    pub epoch: u64,
    /// The nodes that have reserved a block in this epoch.
    pub holders: Vec<NodeId>,
}

impl Counter {
    /// That of a sequence without a row.
    pub fn initial(sequence: &Sequence) -> Counter {
        Counter { value: sequence.initial, version: 0, epoch: 0, holders: Vec::new() }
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
}

impl Block {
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
        let first = options.after(own.map_or(counter.value, |block| block.value))?;
        let quick = previous.filter(|block| now.saturating_sub(block.reserved_at) < QUICK);
        let wanted = quick.map_or(BLOCK_MIN, |block| block.size.saturating_mul(2).clamp(BLOCK_MIN, BLOCK_MAX));
        let steps = |last: i64| (i128::from(last) - i128::from(first)) / i128::from(options.increment);
        let share = steps(options.last_of(first, i64::MAX)) / BLOCK_PART;
        let last = options.last_of(first, wanted.min(share as i64).max(options.cache));
        (counter.value, counter.version) = (SequenceValue { last_value: last, is_called: true }, counter.version + 1);
        let (value, left) = (SequenceValue { last_value: first, is_called: true }, steps(last) as i64);
        let (version, epoch) = (counter.version, counter.epoch);
        Some(Block { options, value, left, size: left + 1, version, epoch, reserved_at: now, checked_at: now })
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

    /// The next value of the node's block. With a time, the block's lease must not have run out.
    pub fn take(&self, sequence: &Sequence, now: Option<Duration>) -> Option<i64> {
        let mut entries = self.entries();
        let block = entries.get_mut(&sequence.counter()).filter(|entry| !entry.is_claimed)?.block.as_mut()?;
        if block.left == 0
            || block.options != sequence.options
            || now.is_some_and(|now| now >= block.checked_at + LEASE)
        {
            return None;
        }
        (block.value.last_value, block.left) = (block.value.last_value + block.options.increment, block.left - 1);
        Some(block.value.last_value)
    }

    /// The node's block as it is now.
    pub fn get(&self, id: CounterId) -> Option<Block> {
        self.entries().get(&id)?.block
    }

    /// `None` while another task has the claim. No value is given out until it is dropped.
    pub fn claim(&self, id: CounterId) -> Option<Claim<'_>> {
        let was_claimed = std::mem::replace(&mut self.entries().entry(id).or_default().is_claimed, true);
        (!was_claimed).then(|| Claim { blocks: self, id })
    }

    /// Voids the blocks of epochs before this one.
    pub fn void(&self, id: CounterId, epoch: u64) {
        if let Some(entry) = self.entries().get_mut(&id) {
            entry.epoch = entry.epoch.max(epoch);
            entry.block.take_if(|block| block.epoch < epoch);
        }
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
        let options = SequenceOptions { data_type, start, increment, min, max, cache: 1, cycle: false };
        let initial = SequenceValue { last_value: start, is_called: false };
        Sequence { oid: 1, schema: SchemaId(1), name: "s".into(), options, generation: 1, initial, owned_by: None }
    }

    fn next(node: &SequenceBlocks, sequence: &Sequence, counter: &mut Counter) -> Option<i64> {
        node.take(sequence, None).or_else(|| {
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
    fn a_block_is_not_used_after_its_lease_or_epoch() {
        let (sequence, node) = (sequence(1, 1, i64::MAX), SequenceBlocks::default());
        let mut counter = Counter::initial(&sequence);
        assert_eq!(next(&node, &sequence, &mut counter), Some(1));
        assert_eq!(node.take(&sequence, Some(LEASE / 2)), Some(2));
        assert_eq!(node.take(&sequence, Some(LEASE)), None);
        let late = node.get(sequence.counter()).unwrap();
        node.void(sequence.counter(), 1);
        assert_eq!(node.take(&sequence, None), None);
        assert!(!node.claim(sequence.counter()).unwrap().install(late));
    }
}
