//! The catalog and the sequence counters of a cluster that `distdb recover` makes of the survivors of another.

use super::{
    Catalog, Partitioner, SYSTEM_KEYSPACE, Sequence, SequenceValue, ring, sequence_blocks::Counter,
    sequence_reset::rank,
};
use crate::base::ids::TabletId;

/// Drivers keep their partition maps until they see a higher version, and may know later ones than the survivors.
const VERSION_MARGIN: u64 = 1 << 20;
/// A sequence skips so many values, but at most one in `SKIPPED_PART` of those that it has left.
const SKIPPED_MAX: i128 = 1_000_000_000;
const SKIPPED_PART: i128 = 16;

/// The catalog with all partitions at rest on the cores of a single node.
pub fn on_single_node(old: &Catalog, node: &str, cores: u16) -> Catalog {
    let mut new = old.clone();
    let mut tablets: Vec<TabletId> = (0..u32::from(cores.max(1))).map(TabletId).collect();
    for keyspace in old.keyspaces() {
        if let Partitioner::Ring { tokens_per_node, .. } = *keyspace.partitioner() {
            let nodes = ring::RingTablets::from([(node.to_owned(), tablets.clone())]);
            new.put_keyspace(ring::create(
                keyspace.id,
                keyspace.name.clone(),
                keyspace.replication,
                tokens_per_node,
                &nodes,
            ));
            continue;
        }
        new.put_keyspace(keyspace.edited(|partitions| {
            partitions.retain(|partition| !partition.is_merging);
            for (partition, tablet) in partitions.iter_mut().zip(tablets.iter().cycle()) {
                partition.tablet = if keyspace.id == SYSTEM_KEYSPACE { TabletId(0) } else { *tablet };
                partition.target = None;
            }
        }));
        // So that tables with one partition do not share a core.
        tablets.rotate_left(1);
    }
    new.header.version += VERSION_MARGIN;
    new
}

/// A counter beyond the blocks of `old`, the values that are `used` in rows, and a margin for reservations that were lost.
pub fn advanced_counter(sequence: &Sequence, old: &Counter, used: impl IntoIterator<Item = i64>) -> Counter {
    let (options, from) = (&sequence.options, old.value.last_value);
    let step = i128::from(options.increment).abs();
    let steps_to = |value: i64| ((rank(options, value) - rank(options, from)) / step).max(0);
    let reserved = old.blocks.iter().map(|held| held.range()).chain(old.skipped.iter().copied());
    let known = reserved.flat_map(|(low, high)| [low, high]).chain(used);
    let taken = known.filter(|value| (options.min..=options.max).contains(value)).map(steps_to).max().unwrap_or(0);
    let left = steps_to(if options.increment > 0 { options.max } else { options.min }) - taken;
    let steps = taken + (left / SKIPPED_PART).min(SKIPPED_MAX);
    let last_value = (i128::from(from) + steps * i128::from(options.increment)) as i64;
    let value = SequenceValue { last_value, is_called: true };
    Counter { value, version: old.version + 1, epoch: old.epoch + 1, ..Counter::initial(sequence) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::types::{DataType, TypeKind},
        catalog::SequenceOptions,
    };

    fn advanced(increment: i64, (min, max): (i64, i64), start: i64, used: &[i64]) -> i64 {
        let options = SequenceOptions {
            data_type: DataType::of(TypeKind::Int8),
            start,
            increment,
            min,
            max,
            cache: 1,
            cycle: false,
            is_ordered: false,
        };
        let (initial, name) = (SequenceValue { last_value: start, is_called: false }, "s".to_owned());
        let sequence =
            Sequence { oid: 1, schema: Default::default(), name, options, generation: 0, initial, owned_by: None };
        advanced_counter(&sequence, &Counter::initial(&sequence), used.iter().copied()).value.last_value
    }

    #[test]
    fn a_sequence_skips_ahead_in_its_own_steps_and_within_its_range() {
        assert_eq!(advanced(1, (1, i64::MAX), 1, &[]), 1_000_000_001);
        assert_eq!(advanced(-2, (i64::MIN, -1), -1, &[-11, 5]), -2_000_000_011);
        assert_eq!(advanced(10, (0, 1000), 0, &[205]), 250);
        assert_eq!(advanced(1, (i64::MIN, i64::MAX), i64::MIN, &[i64::MAX]), i64::MAX);
    }
}
