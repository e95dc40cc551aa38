use super::{
    DistinctKeys, OpCounts, Random,
    heavy_hitters::{COUNTERS, HeavyHitters},
    sample::{ENTRIES, PositionSample},
};
use crate::base::{hash, ids::TableId, position::Position};
use std::collections::BTreeMap;

const TABLE: TableId = TableId(7);
const OTHER: TableId = TableId(8);

/// Keys below `keys` whose frequencies fall as 1 / key.
fn skewed(length: u64, keys: u32) -> impl Iterator<Item = u32> {
    let uniform = |serial: u64| (hash::bytes(&serial.to_le_bytes()) >> 11) as f64 / (1u64 << 53) as f64;
    (0..length).map(move |serial| f64::from(keys).powf(uniform(serial)) as u32)
}

/// The sketch of a stream, and its exact counts.
fn count(stream: impl Iterator<Item = u32>) -> (HeavyHitters, BTreeMap<u32, u64>) {
    let (mut sketch, mut exact) = (HeavyHitters::default(), BTreeMap::new());
    for key in stream {
        sketch.record(TABLE, &key.to_be_bytes(), 1);
        *exact.entry(key).or_default() += 1;
    }
    (sketch, exact)
}

fn counts_of(sketch: &HeavyHitters, table: TableId) -> BTreeMap<u32, u64> {
    let counters = sketch.iter().filter(|counter| counter.table == table);
    counters.map(|counter| (u32::from_be_bytes(counter.key[..].try_into().unwrap()), counter.ops())).collect()
}

/// Whether no count is too high, and none too low by more than the guarantee.
fn is_within_bounds(found: &BTreeMap<u32, u64>, exact: &BTreeMap<u32, u64>) -> bool {
    let error_max = exact.values().sum::<u64>() / COUNTERS as u64;
    exact.iter().all(|(key, ops)| (ops.saturating_sub(error_max)..=*ops).contains(found.get(key).unwrap_or(&0)))
}

#[test]
fn few_keys_are_counted_exactly() {
    let (sketch, exact) = count(skewed(50_000, COUNTERS as u32));
    assert_eq!(counts_of(&sketch, TABLE), exact);
}

#[test]
fn heavy_hitters_of_a_skewed_stream_are_found_within_the_error_bound() {
    // The last key gets hot only after the sketch has long been full.
    let late = skewed(20_000, 1_000_000).enumerate().map(|(serial, key)| if serial % 4 == 0 { u32::MAX } else { key });
    let (sketch, exact) = count(skewed(200_000, 1_000_000).chain(late));
    let mut found = counts_of(&sketch, TABLE);
    assert!(exact.len() > 20 * COUNTERS && found.len() == COUNTERS);
    assert!(is_within_bounds(&found, &exact));
    let top = |counts: &BTreeMap<u32, u64>| {
        let mut keys: Vec<u32> = counts.keys().copied().collect();
        keys.sort_by_key(|key| std::cmp::Reverse(counts[key]));
        keys[..10].to_vec()
    };
    assert_eq!(top(&found), top(&exact));
    found.remove(&u32::MAX);
    assert!(!is_within_bounds(&found, &exact), "the check must miss a lost key");
}

#[test]
fn a_reset_of_one_table_leaves_the_others_counting() {
    let (mut sketch, _) = count(skewed(20_000, 1_000_000));
    sketch.record(OTHER, &1u32.to_be_bytes(), 64);
    sketch.retain(|table| table == OTHER);
    sketch.record(OTHER, &1u32.to_be_bytes(), 1);
    sketch.record(TABLE, &1u32.to_be_bytes(), 1);
    assert_eq!([OTHER, TABLE].map(|table| counts_of(&sketch, table)), [[(1, 65)].into(), [(1, 1)].into()]);
}

#[test]
fn distinct_keys_are_exact_when_few_and_close_when_many() {
    let of = |keys: std::ops::Range<u32>| {
        let mut distinct = DistinctKeys::default();
        keys.clone().chain(keys).for_each(|key| distinct.insert(&Position::Key(&key.to_be_bytes())));
        distinct
    };
    let mut few = of(0..20);
    few.merge(of(10..31).hashes());
    assert_eq!([of(0..0).count(), of(0..1).count(), few.count()], [0, 1, 31]);
    assert!((5000..20_000).contains(&of(0..10_000).count()));
}

#[test]
fn the_sample_is_bounded_and_favours_neither_old_nor_new_operations() {
    let (mut sample, random) = (PositionSample::default(), Random::default());
    let weight = |sample: &PositionSample, table, below: u32| -> u64 {
        let selected = sample.iter().filter(|it| it.table == table && it.position[..] < below.to_be_bytes()[..]);
        selected.map(|it| it.weight).sum()
    };
    (0..100_000u32).for_each(|key| sample.record(TABLE, &key.to_be_bytes(), 1, &random));
    sample.retain(|table| table == TABLE);
    (0..100u32).for_each(|key| sample.record(OTHER, &key.to_be_bytes(), 1, &random));
    assert!(sample.iter().count() < ENTRIES);
    assert_eq!(weight(&sample, OTHER, 50), 50);
    assert!((42_000..58_000).contains(&weight(&sample, TABLE, 50_000)));
    assert!((88_000..112_000).contains(&weight(&sample, TABLE, 100_000)));
}

#[test]
fn local_calls_are_counted_exactly_at_first_and_without_bias_later() {
    let counts = OpCounts::default();
    let total = |calls| (0..calls).filter_map(|_| counts.weight_of_local_call()).sum::<u64>();
    assert_eq!(total(4000), 4000);
    assert!((950_000..1_050_000).contains(&total(1_000_000)));
}

#[test]
fn an_interval_gets_its_own_sample_and_the_total_stays() {
    let (mut sample, random) = (PositionSample::default(), Random::default());
    for interval in 0..20u8 {
        (0..10_000).for_each(|_| sample.record(TABLE, &[interval], 1, &random));
        let recent = Vec::from_iter(sample.iter().filter(|entry| entry.is_recent));
        assert!(recent.len() > ENTRIES / 10 && recent.iter().all(|entry| entry.position == [interval]));
        sample.end_interval(&random);
    }
    let total: u64 = sample.iter().map(|entry| entry.weight).sum();
    assert!((170_000..230_000).contains(&total), "{total}");
}
