//! What the tree promises, seen from outside.

mod caching;
mod cleanup;
mod clusters;
mod conflicts;
mod crash;
mod damage;
mod dead_range_model;
mod dead_ranges;
mod deleted;
mod golden;
mod hints;
mod long;
mod memory;
mod model;
mod newest_many;
mod sample;
mod seek;
pub(crate) mod segments;
mod settle;
mod versions;

use super::manifest::edit::TableMeta;
use super::table::properties::Properties;
use super::{Bulk, Cursor, Direction, Lsm, Options, Resolution, Retention, View, storage_range};
use crate::base::ids::{IndexId, PartitionId, StorageId};
use crate::base::{key, pack::Pack, time::Timestamp};
use crate::env::Env;
use crate::env::sim::{Disk, Simulation};
use crate::storage::log::LogPosition;
use std::ops::Bound;
use std::path::Path;
use std::rc::Rc;

pub const DIRECTIONS: [Direction; 2] = [Direction::Forward, Direction::Backward];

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

/// The same in storage 1, for an open transaction.
pub fn spill(lsm: &Lsm, rows: std::ops::Range<u64>, value: Option<&[u8]>, version: u64) {
    resolve(lsm, version, Resolution::Open);
    write_rows(lsm, 1, rows, value, version);
}

pub fn resolve(lsm: &Lsm, version: u64, resolution: Resolution) {
    lsm.retention().provisional.borrow_mut().set(Timestamp(version), resolution);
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
    scan_in(lsm, storage, View::at(Timestamp(at)), direction).await
}

/// The same for any view.
pub async fn scan_in(lsm: &Lsm, storage: u32, view: View, direction: Direction) -> Vec<Vec<u8>> {
    let mut cursor = cursor_in(lsm, storage, view, direction);
    let mut values = Vec::new();
    while cursor.next().await.unwrap() {
        values.push(cursor.value().to_vec());
    }
    values
}

pub fn cursor_in(lsm: &Lsm, storage: u32, view: View, direction: Direction) -> Cursor {
    let (start, end) = storage_range(StorageId(storage));
    lsm.cursor(view, (Bound::Included(start), Bound::Excluded(end)), direction)
}

/// The rows of storage 1 at a snapshot, and the entries that the scan has stepped over.
pub async fn cost(lsm: &Lsm, at: u64, direction: Direction) -> (usize, u64) {
    let before = lsm.statistics().skipped_entries;
    (scan(lsm, 1, at, direction).await.len(), lsm.statistics().skipped_entries - before)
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
