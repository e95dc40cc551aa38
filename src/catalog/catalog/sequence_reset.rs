//! What becomes of a counter when `setval` or ALTER SEQUENCE ends its epoch.
//!
//! The nodes are asked to release their blocks. A node that does not answer may go on using its block for multi-leader tables,
//! so the counter skips that block. A `setval` that does not go back behind the values of its own node also skips the values
//! that other nodes have given out, since its caller cannot know of them.

use super::{
    sequence::{Sequence, SequenceOptions, SequenceValue},
    sequence_blocks::{Block, Counter, Held},
};
use crate::base::ids::{NodeId, TransactionId};
use std::collections::BTreeMap;

/// Why an epoch ends.
#[derive(Clone, Copy, Debug)]
pub enum Reset {
    Set(SequenceValue),
    /// A transaction has altered the sequence. The counter goes on after the last value that was given out.
    Alter(TransactionId),
}

/// The nodes that have released their blocks, each with the last value that it gave out, if it knows that.
pub type Released = BTreeMap<NodeId, Option<i64>>;

/// Orders values as the sequence gives them.
pub(super) fn rank(options: &SequenceOptions, value: i64) -> i128 {
    i128::from(value) * i128::from(options.increment.signum())
}

impl Counter {
    /// The counter of the next epoch. `own` is the block of the caller's node, which `released` includes.
    pub fn reset(&self, sequence: &Sequence, reset: Reset, own: Option<Block>, released: &Released) -> Counter {
        let (options, own) = (&sequence.options, own.filter(|block| block.epoch == self.epoch));
        let newest = self.newest_block(sequence);
        let given = match own.filter(|block| block.version == self.version) {
            Some(block) => Some(block.value.last_value),
            // A node whose last reservation had an unknown outcome answers for the block before.
            None => newest.and_then(|held| {
                released.get(&held.node)?.filter(|given| (held.range().0..=held.range().1).contains(given))
            }),
        };
        let position = given.map_or(self.value, |last_value| SequenceValue { last_value, is_called: true });
        let blocks = Vec::from_iter(self.blocks.iter().filter(|held| !released.contains_key(&held.node)).copied());
        let (value, altered_by) = match reset {
            Reset::Set(value) => (value, self.altered_by),
            Reset::Alter(transaction) => (position, Some(transaction)),
        };
        let is_ahead = |of: i64| rank(options, of) + i128::from(!value.is_called) > rank(options, value.last_value);
        let mut skipped = Vec::from_iter(blocks.iter().map(Held::range));
        match (reset, own) {
            (Reset::Alter(_), _) => skipped.extend(&self.skipped),
            (Reset::Set(_), Some(block)) if !options.is_ordered && !is_ahead(block.value.last_value) => {
                skipped.extend(&self.skipped);
                if rank(options, position.last_value) > rank(options, block.last()) {
                    let after = block.last() + options.increment.signum();
                    skipped.push((after.min(position.last_value), after.max(position.last_value)));
                }
            }
            (Reset::Set(_), _) => {}
        }
        skipped.retain(|&(low, high)| is_ahead(low) || is_ahead(high));
        skipped.sort_unstable();
        skipped.dedup();
        let (version, epoch) = (self.version + 1, self.epoch + 1);
        Counter { value, version, epoch, holders: Vec::new(), blocks, skipped, altered_by }
    }

    /// The counter of a new generation, which takes the place of `self`. It skips the blocks that were not released.
    pub fn restarted(&self, sequence: &Sequence, blocks: Vec<Held>) -> Counter {
        let skipped = blocks.iter().map(Held::range).collect();
        Counter { version: self.version + 1, epoch: self.epoch + 1, blocks, skipped, ..Counter::initial(sequence) }
    }

    /// A value beyond which none was given out, if the counter itself stands at `value`.
    pub fn furthest(&self, options: &SequenceOptions, value: SequenceValue) -> SequenceValue {
        let ends = self.skipped.iter().flat_map(|&(low, high)| [low, high]);
        let ends = ends.map(|end| end.clamp(options.min, options.max));
        let end = ends.max_by_key(|end| rank(options, *end));
        let end = end.filter(|end| rank(options, *end) >= rank(options, value.last_value));
        end.map_or(value, |last_value| SequenceValue { last_value, is_called: true })
    }
}
