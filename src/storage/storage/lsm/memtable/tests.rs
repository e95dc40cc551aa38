//! The memtable and its cursor against a model.

use super::*;
use crate::storage::lsm::Resolution;
use std::collections::BTreeMap;

fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
    *state >> 33
}

fn all(memtable: &Rc<Memtable>) -> Vec<(Vec<u8>, u64, Option<Vec<u8>>)> {
    let mut cursor = MemoryCursor::new(memtable.clone());
    cursor.seek(&[], Timestamp::MAX);
    let mut found = Vec::new();
    while let Some(entry) = cursor.entry() {
        found.push((entry.key.to_vec(), entry.timestamp.0, entry.value.map(<[u8]>::to_vec)));
        cursor.advance();
    }
    found
}

fn random_key(state: &mut u64, kind: u64) -> Vec<u8> {
    match kind {
        0 => format!("key{:06}", next(state) % 3000).into_bytes(),
        1 => (0..next(state) % 4).map(|_| (next(state) % 3) as u8).collect(),
        _ => [&[0, 0, 0, 1, 0, 0, 0, (next(state) % 4) as u8][..], &next(state).to_be_bytes()].concat(),
    }
}

#[test]
fn equals_a_model_in_any_order_of_writes() {
    for kind in 0..3 {
        let (mut state, memtable, mut model) = (kind + 7, Rc::new(Memtable::default()), BTreeMap::new());
        for i in 0..20_000u64 {
            let key = random_key(&mut state, kind);
            let timestamp = next(&mut state) % 50;
            let value = (i % 5 != 0).then(|| i.to_string().into_bytes());
            memtable.insert(&key, Timestamp(timestamp), value.as_deref());
            model.insert((key, !timestamp), value);
        }
        let expected: Vec<_> = model.iter().map(|((k, t), v)| (k.clone(), !t, v.clone())).collect();
        assert_eq!(all(&memtable), expected);
        assert_eq!(memtable.len(), expected.len());
        let mut cursor = MemoryCursor::new(memtable.clone());
        cursor.seek_before(None);
        for (key, timestamp, _) in expected.iter().rev() {
            let entry = cursor.entry().unwrap();
            assert_eq!((entry.key, entry.timestamp.0), (&key[..], *timestamp));
            cursor.retreat();
        }
        assert!(cursor.entry().is_none());
        for _ in 0..2000 {
            let (key, timestamp) = (random_key(&mut state, kind), next(&mut state) % 52);
            let expected = model.range((key.clone(), !timestamp)..).next();
            cursor.seek(&key, Timestamp(timestamp));
            assert_eq!(cursor.entry().map(|e| (e.key.to_vec(), !e.timestamp.0)), expected.map(|(k, _)| k.clone()));
            let expected = model.range(..(key.clone(), !timestamp)).next_back();
            cursor.seek_before(Some((&key, Timestamp(timestamp))));
            assert_eq!(cursor.entry().map(|e| (e.key.to_vec(), !e.timestamp.0)), expected.map(|(k, _)| k.clone()));
            let expected = model.range((key.clone(), !timestamp)..=(key.clone(), u64::MAX)).next();
            let found = memtable.get(&View::at(Timestamp(timestamp)), &Provisional::default(), &key);
            let found = found.map(|(place, _)| memtable.entry(place).value.map(<[u8]>::to_vec));
            assert_eq!(found, expected.map(|(_, value)| value.clone()));
        }
    }
}

/// There are more keys than shortcuts, some writes are late, and some keys share more than a node keeps of its prefix.
#[test]
fn reads_between_writes_find_the_newest_version() {
    let (mut state, memtable, mut model) = (3, Rc::new(Memtable::new(32 << 10)), BTreeMap::new());
    let draw_key =
        |state: &mut u64| format!("{:01$}", next(state) % 100, 4 + 20 * (next(state) % 3) as usize).into_bytes();
    for now in 500..20_000u64 {
        let lag = |state: &mut u64| if next(state).is_multiple_of(4) { next(state) % 200 } else { 0 };
        let (key, at) = (draw_key(&mut state), now / 2 - lag(&mut state));
        memtable.insert(&key, Timestamp(at), Some(&now.to_be_bytes()));
        model.insert((key, !at), now.to_be_bytes());
        let (key, from) = (draw_key(&mut state), now / 2 - lag(&mut state));
        let found = memtable.find(&key, Timestamp(from), Some).and_then(|(place, _)| memtable.entry(place).value);
        assert_eq!(found, model.range((key.clone(), !from)..=(key, u64::MAX)).next().map(|(_, value)| &value[..]));
    }
    assert!(memtable.shortcuts.bytes() > 0);
    assert!(all(&memtable).into_iter().map(|(key, at, _)| (key, !at)).eq(model.into_keys()));
}

#[test]
fn sorted_and_reversed_writes_keep_the_order() {
    for reversed in [false, true] {
        let memtable = Rc::new(Memtable::default());
        for i in 0..50_000u32 {
            let i = if reversed { 50_000 - i } else { i };
            memtable.insert(&i.to_be_bytes(), Timestamp(1), Some(b"v"));
        }
        assert!(all(&memtable).windows(2).all(|pair| pair[0].0 < pair[1].0));
        assert_eq!(memtable.len(), 50_000);
    }
}

#[test]
fn what_was_written_since_a_mark_comes_in_the_order_of_writing() {
    let (memtable, mut state) = (Memtable::default(), 5);
    assert_eq!(memtable.since(memtable.end()).count(), 0);
    let (mut mark, mut written) = (memtable.end(), Vec::new());
    for number in 0..5000u64 {
        if number % 700 == 0 {
            mark = memtable.end();
            written.clear();
        }
        let key = random_key(&mut state, number % 3);
        // Some are larger than what is left of a chunk, and one is larger than any.
        let value = vec![7; if number == 3333 { 2 << 20 } else { (next(&mut state) % 900) as usize }];
        let value = (number % 5 != 0).then_some(value);
        memtable.insert(&key, Timestamp(number), value.as_deref());
        written.push((key, number, value.map(|value| value.len())));
    }
    let since = memtable.since(mark).map(|entry| (entry.key.to_vec(), entry.timestamp.0, entry.value.map(<[u8]>::len)));
    assert_eq!(since.collect::<Vec<_>>(), written);
    let all = Mark::default();
    assert_eq!(memtable.since(all).count(), 5000);
}

fn insert_numbers(memtable: &Memtable, numbers: impl Iterator<Item = u32>, at: u64, provisional: &Provisional) {
    let keys = Vec::from_iter(numbers.map(u32::to_be_bytes));
    memtable.insert_all(keys.iter().map(|key| (&key[..], None)), Timestamp(at), provisional);
}

#[test]
#[cfg(debug_assertions)]
fn a_batch_of_neighbours_descends_once_a_leaf_however_full_the_memtable_is() {
    for keys in [2000, 32_000] {
        let descents_of_rewrite = |in_batch: bool| {
            let memtable = Memtable::new(256 << 10);
            insert_numbers(&memtable, 0..keys, 1, &Provisional::default());
            let before = crate::base::steps::taken();
            match in_batch {
                true => insert_numbers(&memtable, 0..keys, 2, &Provisional::default()),
                false => (0..keys).for_each(|key| memtable.insert(&key.to_be_bytes(), Timestamp(2), None)),
            }
            (crate::base::steps::taken() - before) as u32
        };
        let (batched, control) = (descents_of_rewrite(true), descents_of_rewrite(false));
        assert!(batched < keys / 6 && control > keys / 3, "{keys} keys: {batched} and {control} descents");
    }
}

#[test]
fn batches_that_are_aborted_again_and_again_leave_few_versions() {
    const KEYS: u32 = 3000;
    for (resolution, is_bounded) in [(Resolution::Aborted, true), (Resolution::Open, false)] {
        let (memtable, mut provisional) = (Rc::new(Memtable::new(256 << 10)), Provisional::default());
        for at in 1..=20 {
            insert_numbers(&memtable, 0..KEYS, at, &provisional);
            provisional.set(Timestamp(at), resolution);
        }
        assert_eq!(all(&memtable).len() < 2 * KEYS as usize, is_bounded);
        // A bulk load learns from this count how much was written.
        assert_eq!(memtable.len(), 20 * KEYS as usize);
    }
}

#[test]
fn batches_replace_only_aborted_versions_also_under_cursors() {
    let (mut state, memtable, mut provisional) = (11, Rc::new(Memtable::new(64 << 10)), Provisional::default());
    let mut kept = BTreeSet::new();
    let mut cursors = Vec::from_iter((0..40).map(|_| MemoryCursor::new(memtable.clone())));
    let version = |entry: Entry<'_>| (entry.key.to_vec(), !entry.timestamp.0);
    for at in 1..200u64 {
        let (first, count, step) = (next(&mut state) % 300, next(&mut state) % 400, 1 + next(&mut state) % 3);
        let mut numbers = Vec::from_iter((first..first + count).step_by(step as usize).map(|number| number as u32));
        if at % 7 == 0 {
            numbers.sort_by_cached_key(|_| next(&mut state));
        }
        cursors.iter_mut().for_each(|it| it.seek(&(next(&mut state) as u32 % 700).to_be_bytes(), Timestamp::MAX));
        insert_numbers(&memtable, numbers.iter().copied(), at, &provisional);
        match next(&mut state) % 4 {
            0 => kept.extend(numbers.iter().map(|number| (number.to_be_bytes().to_vec(), !at))),
            _ => provisional.set(Timestamp(at), Resolution::Aborted),
        }
        let present = Vec::from_iter(all(&memtable).into_iter().map(|(key, at, _)| (key, !at)));
        assert!(present.windows(2).all(|pair| pair[0] < pair[1]));
        assert!(present.iter().filter(|(_, at)| provisional.get(Timestamp(!at)).is_none()).eq(&kept));
        for (number, cursor) in cursors.iter_mut().enumerate() {
            let Some(old) = cursor.entry().map(version) else { continue };
            let expected = if number % 2 == 0 {
                cursor.advance();
                present.get(present.partition_point(|other| *other <= old))
            } else {
                cursor.retreat();
                present[..present.partition_point(|other| *other < old)].last()
            };
            assert_eq!(cursor.entry().map(version).as_ref(), expected);
        }
        for key in numbers.iter().map(|number| number.to_be_bytes()) {
            let found = memtable.get(&View::at(Timestamp(at)), &provisional, &key).map(|(_, at)| !at.0);
            let newest = kept.range((key.to_vec(), 0)..=(key.to_vec(), u64::MAX)).next();
            assert_eq!(found, newest.map(|(_, at)| *at));
        }
    }
}

#[test]
fn a_cursor_stays_in_order_while_others_write() {
    let memtable = Rc::new(Memtable::default());
    let mut state = 1;
    for i in (0..4000u32).step_by(2) {
        memtable.insert(&i.to_be_bytes(), Timestamp(1), Some(b"old"));
    }
    let mut cursor = MemoryCursor::new(memtable.clone());
    cursor.seek(&[], Timestamp::MAX);
    let (mut old, mut before) = (0, None);
    while let Some(entry) = cursor.entry() {
        old += usize::from(entry.value == Some(b"old"));
        assert!(before < Some(entry.key.to_vec()));
        before = Some(entry.key.to_vec());
        for _ in 0..3 {
            memtable.insert(&((next(&mut state) as u32 % 4000) | 1).to_be_bytes(), Timestamp(2), Some(b"new"));
        }
        cursor.advance();
    }
    assert_eq!(old, 2000);
}
