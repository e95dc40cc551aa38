//! Counts the reads and writes by key that this core has coordinated, for the detection of hot spots.
//!
//! For each partition of each table it has the exact number of operations and about how many partition keys they used
//! (`distinct.rs`). For all tables together it has the most used keys (`heavy_hitters.rs`) and a sample of positions, from which
//! the middle of a partition's load is found (`sample.rs`). Nothing is stored, and in the steady state nothing is allocated.

mod distinct;
mod heavy_hitters;
mod sample;
#[cfg(test)]
mod tests;

pub use distinct::DistinctKeys;

use crate::{
    base::{hash::HashMap, ids::TableId, key::PREFIX_BYTES},
    catalog::{Catalog, Keyspace, Table},
    cluster::proto::{HotKey, HotKeys, LoadReport, OpsFilter, PartitionLoad, PartitionOps, SampledPosition},
};
use heavy_hitters::HeavyHitters;
use sample::PositionSample;
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

/// Shard-local calls that are all counted after a start or a reset.
const EXACT_LOCAL_CALLS: u32 = 4096;
/// Of later ones, one in so many is counted, with that weight: counting takes a good part of the time of such a call.
const LOCAL_CALL_WEIGHT: u64 = 64;

/// The counters of one core.
#[derive(Default)]
pub struct OpCounts {
    tables: RefCell<HashMap<TableId, Counters>>,
    keys: RefCell<HeavyHitters>,
    positions: RefCell<PositionSample>,
    local_calls: Cell<u32>,
    random: Random,
}

struct Counters {
    /// The partition map that `partitions` is indexed by.
    keyspace: Arc<Keyspace>,
    partitions: Vec<Usage>,
}

#[derive(Clone, Default)]
struct Usage {
    ops: u64,
    /// `ops` when the current interval of the periodic check began.
    earlier_ops: u64,
    keys: DistinctKeys,
}

/// A linear congruential generator (Knuth's MMIX). Sampling only has to be independent of the order of the operations.
#[derive(Default)]
struct Random(Cell<u64>);

impl Random {
    /// True once in `odds` times.
    #[inline]
    fn one_in(&self, odds: u64) -> bool {
        self.0.update(|state| state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407));
        self.0.get().checked_mul(odds).is_some()
    }
}

impl Counters {
    /// Moves each count to the partition that now has the lower bound of its old one.
    fn follow(&mut self, keyspace: &Arc<Keyspace>) {
        let mut partitions = vec![Usage::default(); keyspace.partitions().len()];
        for (start, old) in self.used() {
            let new = &mut partitions[keyspace.pid_at(start)];
            new.ops += old.ops;
            new.earlier_ops += old.earlier_ops;
            new.keys.merge(old.keys.hashes());
        }
        *self = Counters { keyspace: keyspace.clone(), partitions };
    }

    /// The partitions that have operations, each by its lower bound.
    fn used(&self) -> impl Iterator<Item = (&Vec<u8>, &Usage)> {
        let starts = self.keyspace.partitions().iter().map(|partition| &partition.start);
        starts.zip(&self.partitions).filter(|(_, usage)| usage.ops > 0)
    }
}

impl OpCounts {
    /// Counts an operation on the row with this user key.
    #[inline]
    pub fn record(&self, catalog: &Catalog, table: &Table, row_key: &[u8]) {
        self.record_weighted(catalog, table, row_key, 1);
    }

    /// The weight with which the next shard-local call is to be counted; `None` if it is left out.
    #[inline]
    pub fn weight_of_local_call(&self) -> Option<u64> {
        if self.local_calls.get() < EXACT_LOCAL_CALLS {
            self.local_calls.update(|calls| calls + 1);
            return Some(1);
        }
        self.random.one_in(LOCAL_CALL_WEIGHT).then_some(LOCAL_CALL_WEIGHT)
    }

    /// Counts `weight` operations on one row.
    pub fn record_weighted(&self, catalog: &Catalog, table: &Table, row_key: &[u8], weight: u64) {
        // The partitions of a temporary table cannot be split.
        let Some(keyspace) = catalog.keyspace(table.keyspace).filter(|_| !table.id.is_temporary()) else { return };
        let Some(position) = keyspace.partitioner().position_of_key(table, row_key) else { return };
        let mut tables = self.tables.borrow_mut();
        // Dropped tables go whenever the map is about to grow, which bounds it.
        if tables.len() == tables.capacity() && !tables.contains_key(&table.id) {
            tables.retain(|id, _| catalog.table(*id).is_some());
        }
        let unused = || Counters { keyspace: keyspace.clone(), partitions: Vec::new() };
        let counters = tables.entry(table.id).or_insert_with(unused);
        if counters.partitions.is_empty() || !Arc::ptr_eq(&counters.keyspace, keyspace) {
            counters.follow(keyspace);
        }
        let usage = &mut counters.partitions[keyspace.pid_at(&position)];
        usage.ops += weight;
        usage.keys.insert(&position);
        self.positions.borrow_mut().record(table.id, &position, weight, &self.random);
        // The hidden numbers of rows without a primary key would only push real keys out.
        if table.primary_key.is_some() {
            self.keys.borrow_mut().record(table.id, row_key.get(PREFIX_BYTES..).unwrap_or_default(), weight);
        }
    }

    /// All counts above zero.
    pub fn report(&self) -> Vec<PartitionOps> {
        let mut report = Vec::new();
        for (table, counters) in self.tables.borrow().iter() {
            report.extend(counters.used().map(|(start, usage)| PartitionOps {
                table: table.0,
                start: start.clone().into(),
                ops: usage.ops,
            }));
        }
        report
    }

    /// The same with the keys and the sampled positions.
    pub fn load(&self, filter: OpsFilter) -> LoadReport {
        if filter.ends_interval {
            return self.end_interval();
        }
        let mut report = LoadReport::default();
        for (table, counters) in self.tables.borrow().iter().filter(|(table, _)| selects(filter, **table)) {
            report.partitions.extend(counters.used().map(|(start, usage)| PartitionLoad {
                table: table.0,
                start: start.clone().into(),
                ops: usage.ops,
                key_hashes: usage.keys.hashes().to_vec(),
            }));
        }
        for sampled in self.positions.borrow().iter().filter(|sampled| selects(filter, sampled.table)) {
            let position = sampled.position.clone().into();
            report.samples.push(SampledPosition { table: sampled.table.0, position, weight: sampled.weight });
        }
        report
    }

    /// The operations on all tables since the last call, with their sampled positions. The counts go on.
    fn end_interval(&self) -> LoadReport {
        let mut report = LoadReport::default();
        for (table, counters) in self.tables.borrow_mut().iter_mut() {
            for (partition, usage) in counters.keyspace.partitions().iter().zip(&mut counters.partitions) {
                let ops = usage.ops - usage.earlier_ops;
                usage.earlier_ops = usage.ops;
                if ops > 0 {
                    let start = partition.start.clone().into();
                    report.partitions.push(PartitionLoad { table: table.0, start, ops, key_hashes: Vec::new() });
                }
            }
        }
        let mut positions = self.positions.borrow_mut();
        for sampled in positions.iter().filter(|sampled| sampled.is_recent) {
            let position = sampled.position.clone().into();
            report.samples.push(SampledPosition { table: sampled.table.0, position, weight: sampled.weight });
        }
        positions.end_interval(&self.random);
        report
    }

    /// The keys in the sketch, each with the operations that it has certainly had.
    pub fn hot_keys(&self, filter: OpsFilter) -> HotKeys {
        let sketch = self.keys.borrow();
        let keys = sketch.iter().filter(|counter| selects(filter, counter.table));
        HotKeys { keys: keys.map(|it| HotKey { hash: it.hash, key: it.key.clone().into(), ops: it.ops() }).collect() }
    }

    /// Forgets operations.
    pub fn reset(&self, filter: OpsFilter) {
        self.tables.borrow_mut().retain(|table, _| !selects(filter, *table));
        self.keys.borrow_mut().retain(|table| !selects(filter, table));
        self.positions.borrow_mut().retain(|table| !selects(filter, table));
        self.local_calls.set(0);
    }
}

fn selects(filter: OpsFilter, table: TableId) -> bool {
    filter.table.is_none_or(|only| only == table.0)
}
