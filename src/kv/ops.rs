//! Counts the reads and writes by key that this core has coordinated, for each partition of each table.

use crate::{
    base::{hash::HashMap, ids::TableId},
    catalog::{Catalog, Keyspace, Table},
    cluster::proto::PartitionOps,
};
use std::{cell::RefCell, sync::Arc};

/// The counters of one core. They are not stored.
#[derive(Default)]
pub struct OpCounts(RefCell<HashMap<TableId, Counters>>);

struct Counters {
    /// The partition map that `ops` is indexed by.
    keyspace: Arc<Keyspace>,
    ops: Vec<u64>,
}

impl Counters {
    /// Moves each count to the partition that now has the lower bound of its old one.
    fn follow(&mut self, keyspace: &Arc<Keyspace>) {
        let mut ops = vec![0; keyspace.partitions().len()];
        for (partition, count) in self.keyspace.partitions().iter().zip(&self.ops) {
            ops[keyspace.pid_at(&partition.start)] += count;
        }
        *self = Counters { keyspace: keyspace.clone(), ops };
    }
}

impl OpCounts {
    /// Counts an operation on the row with this user key.
    #[inline]
    pub fn record(&self, catalog: &Catalog, table: &Table, row_key: &[u8]) {
        let Some(keyspace) = catalog.keyspace(table.keyspace) else { return };
        let Some(position) = keyspace.partitioner().position_of_key(table, row_key) else { return };
        let mut tables = self.0.borrow_mut();
        // Dropped tables go whenever the map is about to grow, which bounds it.
        if tables.len() == tables.capacity() && !tables.contains_key(&table.id) {
            tables.retain(|id, _| catalog.table(*id).is_some());
        }
        let counters =
            tables.entry(table.id).or_insert_with(|| Counters { keyspace: keyspace.clone(), ops: Vec::new() });
        if counters.ops.is_empty() || !Arc::ptr_eq(&counters.keyspace, keyspace) {
            counters.follow(keyspace);
        }
        counters.ops[keyspace.pid_at(&position)] += 1;
    }

    /// All counts above zero.
    pub fn report(&self) -> Vec<PartitionOps> {
        let mut report = Vec::new();
        for (table, Counters { keyspace, ops }) in self.0.borrow().iter() {
            let used = keyspace.partitions().iter().zip(ops).filter(|(_, ops)| **ops > 0);
            report.extend(used.map(|(it, &ops)| PartitionOps { table: table.0, start: it.start.clone().into(), ops }));
        }
        report
    }
}
