//! A few of the crash tests' runs, quick enough for every build; `tests/crash` has the long list.

use super::{any_bytes, bank, crash};
use distdb::base::generate::Random;
use distdb::{
    base::{
        generate::{Generator, column_types},
        key::encode_value,
        limits::DELETED_RANGES_MAX,
        row::encode,
        time::Timestamp,
        types::KINDS,
        value::Value,
    },
    env::sim::{Disk, Faults, Simulation},
    shard::Shard,
    storage::lsm::{
        manifest::{
            edit::{Edit, TableMeta},
            record,
        },
        table::{
            block_builder::BlockBuilder,
            builder::{Built, Shape, TableBuilder},
        },
    },
};

use std::{cell::Cell, collections::BTreeSet, rc::Rc, time::Duration};

fn plan(seed: u64, stop_at: Option<u64>) -> crash::Plan {
    let bank = bank::Options { mix: bank::Mix::Anything, accounts: 10, clients: 6, transactions: 12, abandon: true };
    let stop_again_at = seed.is_multiple_of(3).then_some(1 + seed % 40);
    let shards = 1 + (seed % 3) as u16;
    let faults = Faults::default();
    crash::Plan { seed, shards, bank, stop_at, stop_again_at, faults, afterwards: 5, acknowledge_before_sync: false }
}

#[test]
fn nothing_acknowledged_is_lost_and_nothing_is_half_there() {
    for seed in 0..60 {
        let outcome = crash::run(&plan(seed, Some(1 + seed * 7)));
        assert!(outcome.violations.is_empty(), "seed {seed}: {outcome:#?}");
    }
}

#[test]
fn without_a_crash_nearly_everything_succeeds() {
    for seed in 0..6 {
        let outcome = crash::run(&plan(seed, None));
        assert!(outcome.violations.is_empty(), "seed {seed}: {outcome:#?}");
        assert!(outcome.told.0 > outcome.told.1, "seed {seed}: {outcome:#?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_schedule() {
    for seed in 0..4 {
        let (first, second) = (crash::run(&plan(seed, Some(90))), crash::run(&plan(seed, Some(90))));
        assert_eq!((first.schedule_hash, first.told), (second.schedule_hash, second.told), "seed {seed}");
    }
}

/// The control: a checker that this build passes would prove nothing.
#[test]
fn acknowledging_before_the_sync_is_found_out() {
    let caught = (0..20).any(|seed| {
        let plan = crash::Plan { acknowledge_before_sync: true, ..plan(seed, Some(20 + seed * 9)) };
        crash::run(&plan).violations.iter().any(|violation| violation.contains("is lost"))
    });
    assert!(caught, "acknowledged writes are never lost, although they are not synced");
}

/// A disk that fails, or is full, may stop the node or refuse a transaction, and never more than that.
#[test]
fn a_failing_disk_loses_nothing() {
    let kinds = [
        Faults { read_errors: 3000, ..Faults::default() },
        Faults { write_errors: 3000, ..Faults::default() },
        Faults { sync_errors: 3000, ..Faults::default() },
        Faults { capacity_bytes: Some(1 << 20), ..Faults::default() },
    ];
    for seed in 0..28 {
        let mut plan = crash::Plan { faults: kinds[seed as usize % kinds.len()], ..plan(seed, None) };
        plan.bank.transactions = 40;
        let outcome = crash::run(&plan);
        assert!(outcome.violations.is_empty(), "seed {seed}: {outcome:#?}");
    }
}

/// Writes pairs of keys with the number of the write, without waiting for the device, until the node stops. Gives what a crash
/// leaves: the values of all keys, as single reads and a scan have them.
fn logged_until(seed: u64, stop_at: u64) -> [Vec<Option<u64>>; 2] {
    let plan = crash::Plan { shards: 1, ..plan(seed, None) };
    let simulation = Simulation::new(seed);
    let node = simulation.node(Disk::new());
    node.set_sync_latency(Duration::from_millis(3));
    let shard = crash::boot(&simulation, &node, &plan, crash::FOLDER).unwrap().remove(0);
    let stop_at_operation = Some(node.disk().operations() + stop_at);
    node.disk().set_faults(Faults { stop_at_operation, ..Faults::default() });
    let env = shard.env().clone();
    let writing = async move {
        for number in 0u64.. {
            let (value, keys) = (number.to_be_bytes(), pair(number));
            let changes = keys.iter().map(|key| (key.as_slice(), Some(&value[..])));
            shard.local_batch_unsynced(changes).await.unwrap();
            assert_eq!(shard.local_get(&keys[0]).await.unwrap(), Some(value.to_vec()), "who wrote it sees it");
            futures_lite::future::yield_now().await;
        }
    };
    simulation.block_on(&env, 2_000_000, writing);
    assert!(node.is_halted(), "seed {seed} writes without end");
    let node = simulation.node(node.crash());
    let shard = crash::boot(&simulation, &node, &plan, crash::FOLDER).unwrap().remove(0);
    let env = shard.env().clone();
    let reading = async move {
        let number = |value: &[u8]| u64::from_be_bytes(value.try_into().unwrap());
        let (mut single, mut scanned) = (Vec::new(), vec![None; 2 * PAIRS as usize]);
        for key in (0..PAIRS).flat_map(pair) {
            single.push(shard.local_get_with(&key, number).await.unwrap());
        }
        let partitions: BTreeSet<_> = (0..PAIRS).flat_map(pair).map(|key| shard.key_value_partition(&key)).collect();
        for partition in partitions {
            let visit = |key: &[u8], value: &[u8]| {
                let place = (0..PAIRS).flat_map(pair).position(|one| one == key).unwrap();
                scanned[place] = Some(number(value));
                true
            };
            shard.local_scan(partition, b"", visit).await.unwrap();
        }
        [single, scanned]
    };
    simulation.block_on(&env, 2_000_000, reading).unwrap()
}

/// Different keys that are written together.
const PAIRS: u64 = 40;

fn pair(number: u64) -> [Vec<u8>; 2] {
    ["left", "right"].map(|side| format!("{side} {} {}", number % PAIRS, "long ".repeat(20)).into_bytes())
}

#[test]
fn of_writes_that_did_not_wait_a_crash_takes_the_last_ones() {
    let mut writes = 0;
    for seed in 0..30 {
        let [single, scanned] = logged_until(seed, 5 + seed * 11);
        assert_eq!(single, scanned, "seed {seed}");
        let end = single.iter().flatten().max().map_or(0, |last| last + 1);
        let newest = |place: u64| (0..end).rev().find(|number| number % PAIRS == place);
        let expected: Vec<_> = (0..PAIRS).flat_map(|place| [newest(place); 2]).collect();
        assert_eq!(single, expected, "seed {seed}");
        writes += end;
    }
    assert!(writes > 5_000, "only {writes} writes were kept in all, so hardly a memtable was written to tables");
}

/// Keys of one partition, with the number that each has.
type Numbered = Vec<(Vec<u8>, u64)>;

/// What is there after so many steps: one writes all keys with its number, the next deletes those in the middle and writes one.
fn after_steps(keys: &[Vec<u8>], steps: u64) -> Numbered {
    let Some(last) = steps.checked_sub(1) else { return Numbered::new() };
    let written = last - last % 2;
    let middle = keys.len() / 3..keys.len() * 2 / 3;
    let is_deleted = |place: usize| last % 2 == 1 && middle.contains(&place);
    let rows = keys.iter().enumerate().filter(|(place, _)| !is_deleted(*place) || *place == middle.start + 1);
    rows.map(|(place, key)| (key.clone(), if is_deleted(place) { last } else { written })).collect()
}

async fn step(shard: &Shard, keys: &[Vec<u8>], number: u64) -> distdb::Result<()> {
    let value = number.to_be_bytes();
    if number.is_multiple_of(2) {
        return shard.local_batch(keys.iter().map(|key| (&key[..], Some(&value[..])))).await;
    }
    let partition = shard.key_value_partition(&keys[0]);
    let (from, to) = (keys.len() / 3, keys.len() * 2 / 3);
    let changes = [(&keys[from + 1][..], Some(&value[..]))];
    shard.local_replace_range(partition, &keys[from], Some(&keys[to]), changes).await
}

async fn numbered(shard: &Shard, keys: &[Vec<u8>]) -> Numbered {
    let number = |value: &[u8]| u64::from_be_bytes(value.try_into().unwrap());
    let (mut scanned, mut single) = (Numbered::new(), Numbered::new());
    let visit = |key: &[u8], value: &[u8]| {
        scanned.push((key.to_vec(), number(value)));
        true
    };
    shard.local_scan(shard.key_value_partition(&keys[0]), b"", visit).await.unwrap();
    for key in keys {
        single.extend(shard.local_get_with(key, number).await.unwrap().map(|number| (key.clone(), number)));
    }
    assert_eq!(scanned, single);
    scanned
}

fn keys_of_a_partition(shard: &Shard, count: usize) -> Vec<Vec<u8>> {
    let partition = shard.key_value_partition(b"");
    let keys = (0u32..).map(|number| number.to_be_bytes().to_vec());
    keys.filter(|key| shard.key_value_partition(key) == partition).take(count).collect()
}

#[test]
fn a_range_is_deleted_with_all_that_belongs_to_it_or_not_at_all() {
    let mut all = 0;
    for seed in 0..30 {
        let plan = crash::Plan { shards: 1, ..plan(seed, None) };
        let simulation = Simulation::new(seed);
        let node = simulation.node(Disk::new());
        let shard = crash::boot(&simulation, &node, &plan, crash::FOLDER).unwrap().remove(0);
        let stop_at_operation = Some(node.disk().operations() + 5 + seed * 23);
        node.disk().set_faults(Faults { stop_at_operation, ..Faults::default() });
        let (env, keys, steps) = (shard.env().clone(), keys_of_a_partition(&shard, 30), Rc::new(Cell::new(0)));
        let (ours, told) = (keys.clone(), steps.clone());
        let writing = async move {
            while step(&shard, &ours, told.get()).await.is_ok() {
                told.set(told.get() + 1);
            }
        };
        simulation.block_on(&env, 2_000_000, writing);
        assert!(node.is_halted(), "seed {seed} writes without end");
        let node = simulation.node(node.crash());
        let shard = crash::boot(&simulation, &node, &plan, crash::FOLDER).unwrap().remove(0);
        let (env, ours) = (shard.env().clone(), keys.clone());
        let found = simulation.block_on(&env, 2_000_000, async move { numbered(&shard, &ours).await }).unwrap();
        // The last step may have come through, and nobody was told.
        let expected = [0, 1].map(|more| after_steps(&keys, steps.get() + more));
        assert!(expected.contains(&found), "seed {seed}: {found:?} after {} steps", steps.get());
        all += steps.get();
    }
    assert!(all > 1000, "only {all} steps in all");
}

/// While a snapshot is open that may read what they delete, ranges are kept, and not without end.
#[test]
fn deleted_ranges_are_bounded() {
    let plan = crash::Plan { shards: 1, ..plan(1, None) };
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::new());
    let shard = crash::boot(&simulation, &node, &plan, crash::FOLDER).unwrap().remove(0);
    let env = shard.env().clone();
    let done = simulation.block_on(&env, 50_000_000, async move {
        let keys = keys_of_a_partition(&shard, DELETED_RANGES_MAX + 2);
        let partition = shard.key_value_partition(b"");
        step(&shard, &keys, 0).await.unwrap();
        let snapshot = shard.begin_snapshot();
        let delete =
            async |place: usize| shard.local_delete_range(partition, &keys[place], Some(&keys[place + 1])).await;
        for place in 0..DELETED_RANGES_MAX {
            delete(place).await.unwrap();
        }
        let error = delete(DELETED_RANGES_MAX).await.unwrap_err();
        assert_eq!(error.state().as_str(), "53400");
        let before = shard.local_first(b"", usize::MAX, snapshot.timestamp()).await.unwrap();
        assert_eq!((before.len(), numbered(&shard, &keys).await.len()), (keys.len(), 2));
        drop(snapshot);
        delete(DELETED_RANGES_MAX).await.unwrap();
        assert_eq!(numbered(&shard, &keys).await.len(), 1);
    });
    assert!(done.is_some());
}

/// Where the fuzz targets keep a folder for each of them.
fn fuzz_folder(kind: &str, entry: &str) -> std::path::PathBuf {
    distdb::base::golden::repository().join("tools/fuzz").join(kind).join(entry)
}

/// Runs an entry over every file of a folder; gives how many there were.
fn replay(entry: fn(&[u8]), folder: &std::path::Path) -> std::io::Result<usize> {
    let mut count = 0;
    for file in std::fs::read_dir(folder)? {
        entry(&std::fs::read(file?.path())?);
        count += 1;
    }
    Ok(count)
}

#[test]
fn what_fuzzing_found_stays_mended() {
    for (name, entry) in any_bytes::ENTRIES {
        let found = fuzz_folder("found", name);
        if found.exists() {
            replay(entry, &found).unwrap();
        }
        assert!(replay(entry, &fuzz_folder("seeds", name)).unwrap() > 0, "{name} has no seeds");
    }
}

/// Rounds per seed; more with `DISTDB_FUZZ_ITERATIONS`.
fn rounds() -> u64 {
    std::env::var("DISTDB_FUZZ_ITERATIONS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(300)
}

#[test]
fn changed_seeds_break_nothing() {
    let mut random = Random::new(7, 1);
    for (name, entry) in any_bytes::ENTRIES {
        for file in std::fs::read_dir(fuzz_folder("seeds", name)).unwrap() {
            let seed = std::fs::read(file.unwrap().path()).unwrap();
            // Each round of the log builds a simulated node.
            let rounds = if name == "log" { rounds() / 10 } else { rounds() };
            (0..rounds).for_each(|_| entry(&changed(&seed, &mut random)));
        }
    }
}

#[test]
fn changed_protobuf_calls_break_nothing() {
    let mut random = Random::new(7, 2);
    for (_, sample) in crate::codec::seeds::samples() {
        (0..rounds()).for_each(|_| any_bytes::message(&changed(&sample, &mut random)));
    }
}

/// A few bytes changed, added, doubled or cut off.
fn changed(seed: &[u8], random: &mut Random) -> Vec<u8> {
    let mut bytes = seed.to_vec();
    for _ in 0..=random.below(4) {
        let at = random.below(bytes.len() as u64 + 1) as usize;
        match random.below(6) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.next() as u8),
            2 => bytes.splice(at..at, seed[..at.min(seed.len())].iter().copied().take(16)).for_each(drop),
            3 => bytes[at..].iter_mut().take(4).for_each(|byte| *byte = [0, 0xff][at % 2]),
            _ => bytes[at..].iter_mut().take(1).for_each(|byte| *byte ^= 1 << (at % 8)),
        }
    }
    bytes
}

/// Seeds for the formats of our own, from values on edges. `DISTDB_REWRITE=1` writes them.
#[test]
fn seeds_of_our_formats_are_kept() {
    if std::env::var_os("DISTDB_REWRITE").is_none() {
        return;
    }
    let keep =
        |entry: &str, name: &str, bytes: &[u8]| std::fs::write(fuzz_folder("seeds", entry).join(name), bytes).unwrap();
    let mut generator = Generator::new(3);
    for data_type in column_types() {
        let kind = KINDS.iter().position(|kind| *kind == data_type.kind).unwrap() as u8;
        let (choice, name) = (kind | u8::from(data_type.array) << 7, data_type.name().replace(['"', ' '], ""));
        let value = generator.value(data_type);
        let mut key = vec![choice, kind % 2];
        encode_value(&value, data_type, kind % 2 == 1, false, &mut key);
        keep("key", &name, &key);
        let row = encode(1, &[value, generator.value(data_type), Value::Null], &[data_type; 3]);
        keep("row", &name, &[&[3, choice, choice, choice], &row[..]].concat());
    }
    for (name, bytes) in crate::codec::seeds::samples() {
        keep("message", &name, &bytes);
    }
    let shape = Shape { block_bytes: 300, restart_interval: 3, filter_bits_per_key: 10, compress: true };
    let mut builder = TableBuilder::new(shape, 7, 99);
    let mut block = BlockBuilder::new(3);
    for number in 0..40u64 {
        let (key, at) = (format!("key-{:04}", number / 2), Timestamp(100 - number));
        let value = (number % 7 != 0).then_some(key.as_bytes());
        builder.add(key.as_bytes(), at, value);
        block.add(key.as_bytes(), at, value);
    }
    let built = builder.finish();
    keep("table", "table", builder.output());
    block.finish(|bytes| keep("table", "block", bytes));
    let mut properties = Vec::new();
    built.properties.encode(&mut properties);
    keep("table", "properties", &properties);
    let Built { file_bytes, identity, properties: of } = built;
    let meta = TableMeta { number: 7, file_bytes, identity, properties: Rc::new(of), stamp: None, rid_of: Vec::new() };
    let edit = Edit { next_number: Some(9), added: vec![(0, meta.clone()), (3, meta)], ..Edit::default() };
    let (mut payload, mut file) = (Vec::new(), Vec::new());
    edit.encode(&mut payload);
    keep("manifest", "edit", &payload);
    record::write(&mut file, record::Kind::Snapshot, 1, 0, &payload);
    record::write(&mut file, record::Kind::Seal, 1, 1, &[]);
    keep("manifest", "file", &file);
    keep("manifest", "current", &record::write_current(4));
}
