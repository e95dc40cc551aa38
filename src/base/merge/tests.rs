//! The merge laws over random histories, the meaning of each mode, and decoding of damaged bytes.

use super::*;
use crate::base::{
    limits::{SET_ELEMENTS_MAX, SIBLINGS_MAX},
    random::splitmix64,
    row::{self, RowReader},
    sqlstate::SqlState,
    types::{DataType, TypeKind},
    value::Value,
};

type Merge = fn(&[u8], &[u8]) -> Vec<u8>;

fn stamp(tick: u64, node: u64) -> Timestamp {
    Timestamp(tick * Timestamp::STEP + node)
}

fn merged(old: &[u8], new: &[u8]) -> Vec<u8> {
    merge(old, new).unwrap().unwrap_or_else(|| old.to_vec())
}

fn put(text: &str, seen: Option<&[u8]>) -> Change {
    Change::PutVersion { row: text.into(), context: seen.map(|it| context(it).unwrap()).unwrap_or_default() }
}

fn rows(record: &[u8]) -> Vec<&str> {
    versions(record).unwrap().iter().map(|version| std::str::from_utf8(version.row).unwrap()).collect()
}

/// A change of a row `(text, text, counter, set)`.
fn update(texts: [Option<&str>; 2], amount: i64, remove: &[&str], add: &[&str]) -> Change {
    let register = |text: Option<&str>| text.map_or(Cell::keep(&Value::text("-")), |it| Cell::set(&Value::text(it)));
    let [remove, add] = [remove, add].map(|list| list.iter().map(|it| it.to_string()).collect());
    let cells = vec![register(texts[0]), register(texts[1]), Cell::Count(amount), Cell::Elements { remove, add }];
    Change::Update { version: 1, cells }
}

fn expected(texts: [&str; 2], count: i64, set: &[&str]) -> Vec<u8> {
    let set = Value::array(set.iter().map(Value::text).collect());
    row::encode(1, &[Value::text(texts[0]), Value::text(texts[1]), Value::Int8(count), set], &[])
}

fn visible(record: &[u8]) -> Vec<u8> {
    header(record).unwrap().row.unwrap().to_vec()
}

/// Every state of three replicas with unsynchronised clocks that write and exchange records at random, and the changes.
fn history(conflict: Conflict, mut seed: u64) -> (Vec<Vec<u8>>, Vec<Mutation>) {
    let mut below = |bound: usize| splitmix64(&mut seed) as usize % bound;
    let (mut replicas, mut states, mut mutations) = ([None, None, None::<Vec<u8>>], Vec::<Vec<u8>>::new(), Vec::new());
    for _ in 0..30 {
        let (node, word) = (below(3), ["a", "b", "c"][below(3)]);
        let earlier = states.get(below(states.len() + 1)).map(Vec::as_slice);
        let old = replicas[node].as_deref();
        let change = match (conflict, below(4)) {
            (Conflict::Lww, 0) => Change::Delete,
            (Conflict::Lww, _) => Change::Put(word.into()),
            (Conflict::Vector, 0) => Change::DeleteVersions(put("", earlier).context().unwrap().clone()),
            (Conflict::Vector, _) => put(word, earlier),
            (Conflict::Crdt, 0) => Change::Clear,
            (Conflict::Crdt, 1) => update([Some(word), None], -2, &[word], &[]),
            (Conflict::Crdt, _) => update([None, Some(word)], 5, &[], &[word]),
        };
        let change = earlier.filter(|_| below(2) == 0).map_or(change, |record| Change::Merge(record.to_vec()));
        let new = change.apply(old, stamp(1 + below(40) as u64, node as u64)).unwrap();
        assert!(old.is_none_or(|old| merged(old, &new) == new), "a write or a merge only adds to the old record");
        replicas[node] = Some(new.clone());
        states.push(new);
        mutations.push(Mutation { key: word.into(), change });
    }
    (states, mutations)
}

fn obeys_the_laws(conflict: Conflict, join: Merge) -> bool {
    (0..40).all(|mut seed| {
        let (states, _) = history(conflict, seed);
        (0..50).all(|_| {
            let [a, b, c] = [(); 3].map(|()| &states[splitmix64(&mut seed) as usize % states.len()]);
            let both = join(a, b);
            both == join(b, a) && join(&both, c) == join(a, &join(b, c)) && join(&both, b) == both
        })
    })
}

#[test]
fn merge_is_commutative_associative_and_idempotent() {
    for conflict in Conflict::ALL {
        assert!(obeys_the_laws(conflict, merged), "{conflict:?}");
    }
    let ignores_the_node: Merge = |old, new| {
        let tick = |record| header(record).unwrap().stamp.0 / Timestamp::STEP;
        if tick(new) > tick(old) { new.to_vec() } else { old.to_vec() }
    };
    assert!(
        !obeys_the_laws(Conflict::Lww, ignores_the_node),
        "the check must notice ties that replicas break differently"
    );
}

#[test]
fn only_damaged_records_contradict_others() {
    for (conflict, seed) in Conflict::ALL.into_iter().flat_map(|conflict| (0..20).map(move |seed| (conflict, seed))) {
        let (states, _) = history(conflict, seed);
        assert!(states.iter().all(|one| states.iter().all(|other| !contradicts(one, other))), "{conflict:?} {seed}");
    }
    for change in [Change::Put("Q".into()), put("Q", None), update([Some("Q"), None], b'Q'.into(), &[], &["Q"])] {
        let sound = change.apply(None, stamp(1, 1)).unwrap();
        for place in (0..sound.len()).filter(|place| sound[*place] == b'Q') {
            let mut damaged = sound.clone();
            damaged[place] += 1;
            assert!(contradicts(&sound, &damaged) || merged(&sound, &damaged) == sound, "{change:?} {place}");
            let all = [&sound[..], &damaged[..], &sound[..]];
            assert_eq!(vote(&damaged, &all), Some(std::cmp::Ordering::Less), "{change:?} {place}");
        }
    }
    // A later write at the damaged replica carries the old sibling along.
    let [sound, damaged] = ["a", "b"].map(|row| put(row, None).apply(None, stamp(1, 1)).unwrap());
    assert_eq!(rows(&merged(&sound, &put("c", None).apply(Some(&damaged), stamp(2, 2)).unwrap())), ["c", "a"]);
}

#[test]
fn a_delta_rebuilds_its_record_unless_the_receiver_lacks_what_it_leaves_out() {
    let (words, long) = (Vec::from_iter((0..100).map(|number| format!("word {number}"))), "x".repeat(1000));
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let first = update([Some(&long), None], 1, &[], &words).apply(None, stamp(1, 1)).unwrap();
    let old = update([None, None], 1, &[], &["second"]).apply(Some(&first), stamp(2, 1)).unwrap();
    let new = update([None, Some("b")], 1, &["word 7"], &["third"]).apply(Some(&old), stamp(3, 1)).unwrap();
    let changes = delta(&old, &new).unwrap();
    assert!(changes.len() < 200, "{}", changes.len());
    let concurrent = |change: Change| change.apply(Some(&old), stamp(3, 2)).unwrap();
    for own in [&old, &new, &concurrent(update([None, Some("c")], 5, &[], &["other"]))] {
        assert_eq!(rebuild(own, &changes).as_ref(), Some(&new));
    }
    for own in [&first, &concurrent(Change::Clear), &concurrent(update([None, None], 0, &["word 8"], &[]))] {
        assert_ne!(rebuild(own, &changes).map(|record| digest(&record)), Some(digest(&new)));
    }
    assert!((0..changes.len()).all(|length| rebuild(&old, &changes[..length]).is_none()));
}

#[test]
fn the_last_write_wins_even_from_a_slow_clock() {
    let first = Change::Put("a".into()).apply(None, stamp(9, 1)).unwrap();
    let deleted = Change::Delete.apply(Some(&first), stamp(2, 2)).unwrap();
    assert_eq!(header(&deleted).unwrap(), Header { conflict: Conflict::Lww, stamp: stamp(10, 2), row: None });
    assert_eq!(merge(&deleted, &first).unwrap(), None);
    assert!(is_purgeable(&deleted, stamp(10, 2)) && !is_purgeable(&deleted, stamp(10, 1)));
    assert!(!is_purgeable(&first, Timestamp::MAX));
}

#[test]
fn a_context_replaces_exactly_the_siblings_that_it_has_seen() {
    let a = put("a", None).apply(None, stamp(1, 1)).unwrap();
    let ab = put("b", None).apply(Some(&a), stamp(2, 1)).unwrap();
    let c = put("c", Some(&a)).apply(None, stamp(3, 2)).unwrap();
    assert_eq!((rows(&ab), rows(&merged(&ab, &c))), (vec!["b", "a"], vec!["c", "b"]));
    let deleted = Change::DeleteVersions(context(&ab).unwrap()).apply(Some(&ab), stamp(4, 1)).unwrap();
    assert_eq!((rows(&deleted), rows(&merged(&deleted, &c))), (vec![], vec!["c"]));
    assert_eq!(latest_stamp(&merged(&deleted, &c)).unwrap(), stamp(4, 1));

    let text = context(&ab).unwrap().to_context(b"key");
    assert_eq!(VersionVector::from_context(&text, b"key").unwrap(), context(&ab).unwrap());
    assert_eq!(VersionVector::from_context(&text, b"other").unwrap_err().state(), SqlState::INVALID_PARAMETER_VALUE);

    let full = (1..SIBLINGS_MAX).fold(a, |old, _| put("x", None).apply(Some(&old), stamp(1, 1)).unwrap());
    assert_eq!(put("y", None).apply(Some(&full), stamp(1, 1)).unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
    let over = merged(&full, &put("z", None).apply(None, stamp(1, 2)).unwrap());
    assert_eq!(rows(&over).len(), SIBLINGS_MAX + 1);
    assert_eq!(rows(&put("one", Some(&over)).apply(Some(&over), stamp(1, 1)).unwrap()), ["one"]);
}

#[test]
fn concurrent_updates_merge_by_column_and_survive_a_delete() {
    let base = update([Some("a"), Some("b")], 10, &[], &["x", "y"]).apply(None, stamp(1, 1)).unwrap();
    let left = update([Some("A"), None], 1, &["x", "y"], &[]).apply(Some(&base), stamp(2, 1)).unwrap();
    let right = update([None, Some("B")], -3, &[], &["x"]).apply(Some(&base), stamp(2, 2)).unwrap();
    assert_eq!(visible(&left), expected(["A", "b"], 11, &[]));
    assert_eq!(visible(&merged(&left, &right)), expected(["A", "B"], 8, &["x"]));

    let deleted = Change::Clear.apply(Some(&left), stamp(3, 1)).unwrap();
    assert_eq!(header(&merged(&deleted, &base)).unwrap().row, None);
    assert_eq!(visible(&merged(&deleted, &right)), expected(["a", "B"], -3, &["x"]));

    // One origin has purged the tombstone, and the other has not.
    let after_purge = update([None, None], 2, &[], &[]).apply(None, stamp(8, 1)).unwrap();
    let before_purge = update([None, None], 4, &[], &[]).apply(Some(&deleted), stamp(8, 2)).unwrap();
    assert_eq!(visible(&merged(&after_purge, &before_purge)), expected(["-", "-"], 6, &[]));
}

#[test]
fn limits_refuse_writes_and_never_merges() {
    let most = update([None, None], i64::MAX, &[], &[]);
    let [left, right] = [1, 2].map(|node| most.apply(None, stamp(1, node)).unwrap());
    assert_eq!(most.apply(Some(&left), stamp(2, 1)).unwrap_err().state(), SqlState::NUMERIC_VALUE_OUT_OF_RANGE);
    let row = visible(&merged(&left, &right));
    let count = RowReader::new(&row).unwrap().get(2, DataType::of(TypeKind::Int8)).unwrap();
    assert!(matches!(count, Some(Value::Int8(i64::MAX))));

    let names: Vec<String> = (0..SET_ELEMENTS_MAX).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let full = update([None, None], 0, &[], &names).apply(None, stamp(1, 1)).unwrap();
    let error = update([None, None], 0, &[], &["more"]).apply(Some(&full), stamp(2, 1)).unwrap_err();
    assert_eq!(error.state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
    update([None, None], 0, &["0"], &["more"]).apply(Some(&full), stamp(2, 1)).unwrap();
}

#[test]
fn damaged_bytes_are_refused_or_read_without_a_panic() {
    let (mut seed, mut refused) = (7, 0);
    for conflict in Conflict::ALL {
        let (states, mutations) = history(conflict, 1);
        let encoded = encode_mutations(&mutations);
        assert_eq!(decode_mutations(&encoded).unwrap(), mutations);
        for intact in states.iter().chain([&encoded]).cycle().take(3000) {
            let (mut bytes, random) = (intact.clone(), splitmix64(&mut seed) as usize);
            bytes[(random >> 16) % intact.len()] = random as u8;
            bytes.truncate((random >> 32) % (4 * intact.len()));
            refused += usize::from(versions(&bytes).is_err());
            drop((merge(&bytes, intact), merge(intact, &bytes), decode_mutations(&bytes)));
            drop(mutations[random % mutations.len()].change.apply(Some(&bytes), stamp(1, 1)));
        }
    }
    assert!(refused > 100);
}
