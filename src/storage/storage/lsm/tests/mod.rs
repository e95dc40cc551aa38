//! What the tree promises, seen from outside.

mod caching;
mod cleanup;
mod clusters;
mod conflicts;
mod crash;
mod damage;
mod deleted;
mod empty_ranges;
mod gap_budget;
mod gap_model;
mod gaps;
mod golden;
mod hints;
mod long;
mod lookaheads;
mod lookups;
mod many_queues;
mod memory;
mod model;
mod newest_many;
mod piles;
mod row_lists;
mod sample;
mod seek;
pub(crate) mod segments;
mod settle;
mod spilled_keys;
mod undecided;
mod versions;
mod writers;

use super::manifest::edit::TableMeta;
use super::table::properties::Properties;
use super::{Bulk, Direction, Lsm, Options, Retention, View, storage_range};
use crate::base::ids::{IndexId, PartitionId, StorageId};
use crate::base::{key, pack::Pack, time::Timestamp};
use crate::env::Env;
use crate::env::sim::{Disk, Simulation};
use crate::storage::log::LogPosition;
use std::ops::Bound;
use std::path::Path;
use std::rc::Rc;

/// Small numbers from a seed.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        crate::base::random::splitmix64(&mut self.0)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub fn one_in(&mut self, bound: u64) -> bool {
        self.below(bound) == 0
    }
}

/// Everything small, so that little data goes through all of the machinery.
pub fn tiny(dir: &Path, retention: Rc<Retention>, seed: u64) -> Options {
    let mut random = Random(seed);
    retention.horizon.set(retention.horizon.get().next());
    Options {
        memtable_bytes: 40 << 10,
        memtables_max: 3,
        cache_bytes: [0, 4 << 10, 64 << 10, 1 << 20][random.below(4) as usize],
        block_bytes: [64, 300, 1000, 4000][random.below(4) as usize],
        restart_interval: 1 + random.below(16) as usize,
        table_bytes: [4 << 10, 32 << 10][random.below(2) as usize],
        level_zero_depth: 2 + random.below(3) as usize,
        level_one_bytes: 16 << 10,
        level_ratio: 4,
        read_ahead_bytes: [0, 2000, 64 << 10][random.below(3) as usize],
        manifest_bytes_max: 64 << 10,
        retention,
        ..Options::new(dir, 1 << 20)
    }
}

pub async fn open(env: &Env, options: &Options) -> Lsm {
    Lsm::open(env, options.clone()).await.unwrap()
}

/// Runs a test on a simulated core.
pub fn simulated<F: Future<Output = ()> + 'static>(test: impl FnOnce(Env) -> F) {
    let simulation = Simulation::new(7);
    let env = simulation.node(Disk::new()).env();
    assert!(simulation.block_on(&env, 50_000_000, test(env.clone())).is_some());
}

pub fn row_key(storage: u32, row: u64) -> Vec<u8> {
    [&key::prefix(StorageId(storage), IndexId::PRIMARY, PartitionId(0))[..], &row.to_be_bytes()].concat()
}

/// Writes one value, or tombstones, to rows of a storage.
pub fn write_rows(lsm: &Lsm, storage: u32, rows: std::ops::Range<u64>, value: Option<&[u8]>, at: u64) {
    for row in rows {
        lsm.apply([(&row_key(storage, row)[..], value)], Timestamp(at), LogPosition(at));
    }
}

/// A load of these keys and values, ready to be installed or written as SSTables.
pub async fn bulk_of(env: &Env, writes: impl IntoIterator<Item = (Vec<u8>, Option<&[u8]>)>, at: u64) -> Bulk {
    let (mut bulk, mut pack) = (Bulk::default(), Pack::default());
    writes.into_iter().zip(0..).for_each(|((key, value), line)| pack.push(&key, value, false, line));
    bulk.take(pack).unwrap();
    assert!(bulk.sort(env).await.is_none());
    bulk.arrange(env).await;
    bulk.set_version(Timestamp(at));
    bulk
}

/// The values of a storage at a snapshot, in the order of the scan.
pub async fn scan(lsm: &Lsm, storage: u32, at: u64, direction: Direction) -> Vec<Vec<u8>> {
    let (start, end) = storage_range(StorageId(storage));
    let mut cursor = lsm.cursor(View::at(Timestamp(at)), (Bound::Included(start), Bound::Excluded(end)), direction);
    let mut values = Vec::new();
    while cursor.next().await.unwrap() {
        values.push(cursor.value().to_vec());
    }
    values
}

/// A table that is only known by its properties.
pub fn meta(number: u64, properties: Properties) -> TableMeta {
    TableMeta {
        number,
        file_bytes: 4096,
        identity: 0xABCD,
        properties: Rc::new(properties),
        stamp: None,
        rid_of: Vec::new(),
    }
}
