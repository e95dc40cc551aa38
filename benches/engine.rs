//! What does each part of the storage engine cost by itself? Rows and keys in bytes, the memtable, blocks, filters, the log, and
//! the tree that is made of them, all in memory and on one core.
//!
//! `cargo bench --bench engine` measures and compares with the last time; a word behind `--` picks what has it in its name. Run as
//! a test it does everything once, so that it does not rot. `lsm.rs` has what takes long: loads, compaction, more data than memory.

use criterion::{BatchSize, Criterion, Throughput};
use distdb::{
    base::{
        ids::{IndexId, PartitionId, StorageId},
        key::{encode_value, prefix},
        row::{self, RowReader},
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    env::{Env, glommio},
    storage::{
        log::{self, Log, LogPosition},
        lsm::{
            Cached, Direction, Lsm, Options, Step, View,
            memtable::Memtable,
            table::{
                block::{Block, BlockCursor},
                block_builder::BlockBuilder,
                filter::{self, Filter},
            },
        },
    },
};
use std::{
    hint::black_box,
    ops::Bound,
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant},
};

const ROWS: u64 = 20_000;
const VALUE: [u8; 100] = [7; 100];
/// Entries that fit a block.
const BLOCK_ROWS: u64 = 140;
/// Rows that one scan reads.
const SCANNED: usize = 100;
const AT: Timestamp = Timestamp(5);
/// What the log holds back before somebody must wait.
const RECORDS_BETWEEN_WAITS: u64 = 64;

fn main() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("engine-{}", std::process::id()));
    let own = folder.clone();
    glommio::block_on(move |env| async move {
        let mut criterion = Criterion::default().configure_from_args();
        codec(&mut criterion);
        memtable(&mut criterion);
        block(&mut criterion);
        filters(&mut criterion);
        log_append(&mut criterion, &own);
        tree(&mut criterion, &env, &own).await;
        criterion.final_summary();
    });
    std::fs::remove_dir_all(&folder).expect("the folder can be removed");
}

/// Keys with the beginning that those of a table have, in hashed order.
fn key(number: u64) -> Vec<u8> {
    let hashed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    [&prefix(StorageId(1), IndexId::PRIMARY, PartitionId(0))[..], &hashed.to_be_bytes()].concat()
}

fn sorted_keys(count: u64) -> Vec<Vec<u8>> {
    let mut keys: Vec<_> = (0..count).map(key).collect();
    keys.sort();
    keys
}

/// Gives the keys one after the other, in an order that no cache foresees, without end.
fn endless(keys: &[Vec<u8>]) -> impl Iterator<Item = &[u8]> {
    (0..).map(|number: usize| keys[number.wrapping_mul(7919) % keys.len()].as_slice())
}

fn codec(criterion: &mut Criterion) {
    let types = [TypeKind::Int8, TypeKind::Int4, TypeKind::Text, TypeKind::Timestamptz].map(DataType::of);
    let values = [Value::Int8(1 << 40), Value::Int4(7), Value::text("a word or two"), Value::Timestamptz(1 << 50)];
    let stored = row::encode(3, &values, &types);
    let mut group = criterion.benchmark_group("codec");
    group.bench_function("row to bytes", |bencher| bencher.iter(|| row::encode(3, black_box(&values), &types)));
    group.bench_function("a column of a row", |bencher| {
        bencher.iter(|| RowReader::new(black_box(&stored)).and_then(|row| row.get(2, types[2])).expect("a value"));
    });
    group.bench_function("text to key", |bencher| {
        let mut key = Vec::new();
        bencher.iter(|| {
            key.clear();
            encode_value(black_box(&values[2]), types[2], false, false, &mut key);
            key.len()
        });
    });
}

fn memtable(criterion: &mut Criterion) {
    let keys: Vec<_> = (0..ROWS).map(key).collect();
    let fill = |memtable: Memtable| {
        keys.iter().for_each(|key| memtable.insert(key, AT, Some(&VALUE)));
        memtable
    };
    let mut group = criterion.benchmark_group("memtable");
    group.throughput(Throughput::Elements(ROWS));
    group.bench_function("insert", |bencher| {
        bencher.iter_batched(Memtable::default, fill, BatchSize::PerIteration);
    });
    let memtable = fill(Memtable::default());
    let (view, provisional) = (View::at(AT), Default::default());
    let mut wanted = endless(&keys);
    group.throughput(Throughput::Elements(1));
    group.bench_function("get", |bencher| {
        bencher.iter(|| wanted.next().is_some_and(|key| memtable.get(&view, &provisional, key).is_some()));
    });
}

fn block(criterion: &mut Criterion) {
    let keys = sorted_keys(BLOCK_ROWS);
    let restart_interval = Options::new("", 0).restart_interval;
    let build = || {
        let mut builder = BlockBuilder::new(restart_interval);
        keys.iter().for_each(|key| builder.add(key, AT, Some(&VALUE)));
        builder.finish(|bytes| Box::<[u8]>::from(bytes))
    };
    let bytes = build();
    let mut group = criterion.benchmark_group("block");
    group.bench_function("build", |bencher| bencher.iter(build));
    group.bench_function("open", |bencher| {
        bencher.iter_batched(|| bytes.clone(), |bytes| Block::new(bytes).expect("it is whole"), BatchSize::SmallInput);
    });
    let block = Rc::new(Block::new(bytes).expect("it is whole"));
    let (mut cursor, mut wanted) = (BlockCursor::default(), endless(&keys));
    cursor.enter(block.clone());
    group.bench_function("search", |bencher| {
        bencher.iter(|| wanted.next().is_some_and(|key| cursor.seek(key, AT).expect("it is whole")));
    });
    group.throughput(Throughput::Elements(BLOCK_ROWS));
    group.bench_function("walk", |bencher| {
        bencher.iter(|| {
            cursor.enter(block.clone());
            let mut rows = 0;
            while cursor.advance().expect("it is whole") {
                rows += 1;
            }
            assert_eq!(rows, BLOCK_ROWS);
        });
    });
}

fn filters(criterion: &mut Criterion) {
    let keys: Vec<_> = (0..ROWS).map(key).collect();
    let hashes: Vec<u64> = keys.iter().map(|key| filter::hash(key)).collect();
    let bits_per_key = Options::new("", 0).filter_bits_per_key;
    let mut group = criterion.benchmark_group("filter");
    group.throughput(Throughput::Elements(ROWS));
    group.bench_function("build", |bencher| bencher.iter(|| filter::build(&hashes, bits_per_key)));
    let filter = Filter::new(filter::build(&hashes, bits_per_key).into()).expect("it is whole");
    let mut wanted = endless(&keys);
    group.throughput(Throughput::Elements(1));
    group.bench_function("ask", |bencher| {
        bencher.iter(|| wanted.next().is_some_and(|key| filter.may_contain(filter::hash(key))));
    });
}

/// Records of 128 bytes, by one who waits for the device only when the log wants it.
fn log_append(criterion: &mut Criterion, folder: &Path) {
    async fn append(env: Env, folder: PathBuf, records: u64) -> Duration {
        let log = Log::open(&env, log::Options::new(folder), LogPosition(0), |_, _| Ok(())).await.expect("a log");
        let begin = Instant::now();
        for number in 0..records {
            log.append(&[&[1; 28], &VALUE]).expect("there is room");
            if number % RECORDS_BETWEEN_WAITS == 0 {
                log.room().await;
            }
        }
        log.durable(log.end()).await.expect("it is written");
        let elapsed = begin.elapsed();
        log.close().await.expect("it closes");
        elapsed
    }
    let mut group = criterion.benchmark_group("log");
    group.sample_size(10).throughput(Throughput::Elements(1));
    let mut times = 0;
    group.bench_function("append", |bencher| {
        bencher.iter_custom(|records| {
            times += 1;
            let folder = folder.join(format!("log-{times}"));
            std::fs::create_dir_all(&folder).expect("a folder");
            glommio::block_on(move |env| append(env, folder, records))
        });
    });
}

async fn tree(criterion: &mut Criterion, env: &Env, folder: &Path) {
    let options = Options::new(folder.join("tree"), 256 << 20);
    options.retention.horizon.set(Timestamp(1));
    let lsm = Lsm::open(env, options).await.expect("the tree opens");
    let keys = sorted_keys(ROWS);
    // Each part holds every fourth key, so that a scan has to merge.
    let apply = |part: usize, at: Timestamp| {
        let rows = keys.iter().skip(part).step_by(4).map(|key| (key.as_slice(), Some(&VALUE[..])));
        lsm.apply(rows, at, LogPosition(at.0 + part as u64));
    };
    (0..4).for_each(|part| apply(part, AT));
    lsm.flush().await.expect("the flush works");
    lsm.settle().await.expect("compaction works");
    let view = View::at(Timestamp::MAX);
    for key in &keys {
        assert!(lsm.get(&view, key).await.expect("the lookup works").is_some());
    }
    let mut group = criterion.benchmark_group("tree");
    let mut wanted = endless(&keys);
    group.bench_function("point read", |bencher| {
        bencher.iter(|| match lsm.get_cached(&view, wanted.next().unwrap_or_default()).expect("the lookup works") {
            Cached::Found(value) => value.len(),
            _ => panic!("it is not in the cache"),
        });
    });
    group.throughput(Throughput::Elements(SCANNED as u64));
    let mut starts = endless(&keys[..keys.len() - SCANNED]);
    group.bench_function("scan 100", |bencher| bencher.iter(|| scan(&lsm, starts.next().unwrap_or_default())));
    // Until somebody waits, nothing is flushed.
    (0..4).for_each(|part| {
        apply(part, Timestamp(AT.0 + 10));
        lsm.seal();
    });
    group.bench_function("merge 100 of five sources", |bencher| {
        bencher.iter(|| scan(&lsm, starts.next().unwrap_or_default()));
    });
    group.finish();
    lsm.close().await.expect("the tree closes");
}

fn scan(lsm: &Lsm, from: &[u8]) -> usize {
    let range = (Bound::Included(from.to_vec()), Bound::Unbounded);
    let mut cursor = lsm.cursor(View::at(Timestamp::MAX), range, Direction::Forward);
    let mut bytes = 0;
    for _ in 0..SCANNED {
        assert_eq!(cursor.try_next().expect("the scan works"), Step::Entry, "all of it is in the cache");
        bytes += cursor.value().len();
    }
    bytes
}
