//! The migration of a simulated node, stopped at each of its disk operations.

use crate::{bank, crash};
use distdb::{
    base::{
        ids::{IndexId, PartitionId, StorageId, TabletId},
        key,
        limits::RECORD_KEY_BYTES_MAX,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{self, KEY_VALUE_STORAGE},
    env::sim::{Disk, Faults, Node, Simulation},
    kv::records,
    node::migrate::{change_catalog, commit, copy_tablet, migrate},
    rpc::calls,
    shard::Shard,
    txn::ReadView,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Small, so that few keys make several pages.
const PAGE_ROWS: u32 = 16;
const STEPS_MAX: u64 = 2_000_000;

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

fn plan(seed: u64, shards: u16) -> crash::Plan {
    let bank = bank::Options { mix: bank::Mix::Anything, accounts: 0, clients: 0, transactions: 0, abandon: false };
    let (stop_at, stop_again_at, faults) = (None, None, Faults::default());
    crash::Plan { seed, shards, bank, stop_at, stop_again_at, faults, afterwards: 0, acknowledge_before_sync: false }
}

/// Enough for several pages and SSTables on each core, with the keys that encoding changes most.
fn records() -> Records {
    let odd = [vec![], vec![0], vec![0, 1], vec![0, 0xFF], vec![0xFF], vec![0; RECORD_KEY_BYTES_MAX]];
    let keys = (0..90u64).map(|number| number.to_be_bytes().to_vec()).chain(odd);
    keys.enumerate().map(|(number, key)| (key, vec![number as u8; number * 9])).collect()
}

fn put(key: Vec<u8>, value: &[u8]) -> Write {
    Write { key, kind: WriteKind::Put(value.to_vec()) }
}

fn key_of_sql_row() -> Vec<u8> {
    key::prefix(StorageId(100), IndexId::PRIMARY, PartitionId(0)).to_vec()
}

/// A disk as a crash of format 1 has left it.
fn disk_of_format_1(simulation: &Simulation, plan: &crash::Plan) -> Disk {
    let node = simulation.node(Disk::new());
    let shards = crash::boot(simulation, &node, plan, crash::FOLDER).unwrap();
    let old = Arc::new(catalog::without_records(&shards[0].catalog()));
    shards.iter().for_each(|shard| shard.transactions().install_catalog(old.clone()));
    let filling = async move {
        let rows = catalog::differences(None, &old).unwrap().into_iter().map(|(key, row)| put(key, &row.unwrap()));
        let rows = rows.chain([put(key_of_sql_row(), b"row")]).collect();
        commit(&shards[0], TabletId(0), Timestamp::MAX, rows, &[]).await.unwrap();
        let mut by_tablet: BTreeMap<TabletId, Vec<Write>> = BTreeMap::new();
        for (key, value) in records() {
            let bucket = key::partition_of(&key, 128);
            let stored = [&key::prefix(KEY_VALUE_STORAGE, IndexId::PRIMARY, bucket)[..], &key].concat();
            let tablet = old.tablet_of(catalog::KEY_VALUE_KEYSPACE, bucket).unwrap();
            by_tablet.entry(tablet).or_default().push(put(stored, &value));
        }
        for (tablet, writes) in by_tablet {
            commit(&shards[0], tablet, Timestamp::MAX, writes, &[]).await.unwrap();
        }
    };
    simulation.block_on(&node.env(), STEPS_MAX, filling).unwrap();
    node.crash()
}

/// Starts a node as far as it would before it serves. `None` if it has halted or failed.
fn start(simulation: &Simulation, node: &Node, plan: &crash::Plan) -> Option<Vec<Shard>> {
    let shards = crash::boot(simulation, node, plan, crash::FOLDER).ok()?;
    let first = shards[0].clone();
    let starting = async move {
        first.control().start_node().await?;
        migrate(&first, PAGE_ROWS).await
    };
    simulation.block_on(&node.env(), STEPS_MAX, starting)?.ok().map(|()| shards)
}

/// What is wrong with a node that has started.
fn check(simulation: &Simulation, shards: Vec<Shard>, expected: Records) -> Option<String> {
    let env = shards[0].env().clone();
    let checking = async move {
        let (snapshot, mut found) = (shards[0].begin_snapshot(), Records::new());
        for shard in &shards {
            found.extend(shard.local_first(b"", usize::MAX, snapshot.timestamp()).await.unwrap());
        }
        let view = ReadView::at(snapshot.timestamp());
        assert_eq!(shards[0].transactions().get(&view, &key_of_sql_row()).await.unwrap(), Some(b"row".to_vec()));
        assert_eq!(shards[0].catalog().version(), 3, "each of the two changes is made once");
        (found != expected).then(|| format!("{} keys instead of {}, or other values", found.len(), expected.len()))
    };
    simulation.block_on(&env, STEPS_MAX, checking).unwrap()
}

/// Stops the first start at a disk operation, and for some the second too. `None` if the first has ended before that operation.
fn crash_at(plan: &crash::Plan, stop_at: u64) -> Option<Result<(), String>> {
    let (simulation, sound) = (Simulation::new(plan.seed + stop_at), self::plan(plan.seed, plan.shards));
    let mut disk = disk_of_format_1(&simulation, &sound);
    let mut has_finished = Vec::new();
    for stop_at in [stop_at].into_iter().chain(stop_at.is_multiple_of(3).then_some(stop_at / 2)) {
        let node = simulation.node(disk);
        let stop_at_operation = Some(node.disk().operations() + stop_at);
        node.disk().set_faults(Faults { stop_at_operation, ..Faults::default() });
        has_finished.push(start(&simulation, &node, plan).is_some());
        assert!(has_finished.last() == Some(&true) || node.is_halted(), "the start has failed by itself");
        disk = node.crash();
    }
    let node = simulation.node(disk);
    let shards = start(&simulation, &node, &sound).expect("it starts after the crash");
    let wrong = check(&simulation, shards, records());
    node.crash();
    wrong.map(Err).or((!has_finished[0]).then_some(Ok(())))
}

#[test]
fn no_key_is_lost_at_any_crash_point() {
    for (seed, shards) in [(1, 1), (2, 3)] {
        let outcomes: Vec<_> = (1..).map_while(|stop_at| crash_at(&plan(seed, shards), stop_at)).take(5000).collect();
        assert!((30..5000).contains(&outcomes.len()), "{} crash points", outcomes.len());
        let failed = outcomes.iter().enumerate().find(|(_, outcome)| outcome.is_err());
        assert_eq!(failed, None, "{shards} cores");
    }
}

/// The control: progress that is marked before the rows are durable loses some.
#[test]
fn marking_before_the_sync_is_found_out() {
    let broken = |seed| crash::Plan { acknowledge_before_sync: true, ..plan(seed, 3) };
    let mut outcomes = (0..10).flat_map(|seed| (1..).map_while(move |stop_at| crash_at(&broken(1000 * seed), stop_at)));
    assert!(outcomes.any(|outcome| outcome.is_err()));
}

#[test]
fn a_start_goes_on_from_the_mark() {
    let (simulation, plan) = (Simulation::new(1), plan(1, 1));
    let node = simulation.node(disk_of_format_1(&simulation, &plan));
    let shard = crash::boot(&simulation, &node, &plan, crash::FOLDER).unwrap().remove(0);
    let copying = async move {
        shard.control().start_node().await.unwrap();
        change_catalog(&shard, |catalog| catalog.add_records(true)).await.unwrap();
        let layout = records::layout(shard.kv()).unwrap();
        let copy = async || copy_tablet(&shard, &layout, TabletId(0), PAGE_ROWS).await.unwrap();
        [copy().await, copy().await]
    };
    assert_eq!(simulation.block_on(&node.env(), STEPS_MAX, copying), Some([records().len(), 0]));
    node.crash();
}

#[test]
fn the_old_keys_are_dropped_and_never_copied_again() {
    let (simulation, plan) = (Simulation::new(1), plan(1, 1));
    let node = simulation.node(disk_of_format_1(&simulation, &plan));
    let shard = start(&simulation, &node, &plan).unwrap().remove(0);
    let serving = async move {
        shard.local_batch([(&[0][..], None), (&[0xFF], Some(&b"new"[..]))]).await.unwrap();
        shard.router().call(TabletId(0), calls::Flush).await.unwrap();
        shard.env().sleep(Duration::from_secs(120)).await;
        let [start, end] =
            [2, 3].map(|storage| key::prefix(StorageId(storage), IndexId::PRIMARY, PartitionId(0)).to_vec());
        let old =
            calls::ScanRange { view: ReadView::at(Timestamp::MAX), start, end: Some(end), limit: 1000, owned: None };
        shard.router().call(TabletId(0), old).await.unwrap().len()
    };
    assert_eq!(simulation.block_on(&node.env(), STEPS_MAX, serving), Some(0));

    let (node, mut expected) = (simulation.node(node.crash()), records());
    expected.remove(&[0][..]);
    expected.insert(vec![0xFF], b"new".to_vec());
    assert_eq!(check(&simulation, start(&simulation, &node, &plan).unwrap(), expected), None);
    node.crash();
}
