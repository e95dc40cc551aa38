//! Chooses the first bounds of the keyspaces that a statement is about to fill, so that the rows need not move afterwards.
//!
//! It scans the table once more, and encodes only a sample of the rows.

use super::fill::{RowMaker, keys_of, scan_at, writes_of};
use crate::{
    base::{ids::KeyspaceId, key, write::Write},
    catalog::Table,
    cluster::Topology,
    coordinator::{
        execution::{Execution, write::layout},
        jobs::home,
        state::cold_sort,
    },
    error::Result,
    sql::plan::Scan,
    txn::SHORT_BOUND_BYTES,
};
use std::{collections::BTreeSet, rc::Rc};

/// At first one in so many rows is sampled.
const FIRST_INTERVAL: u64 = 16;
/// The sample is halved when it has more keys.
const SAMPLES_MAX: usize = 16_384;
const SAMPLES_PER_PARTITION_MIN: usize = 4;
/// All bounds of a keyspace are stored in one row of the catalog. Later splits add any further or long ones.
const PARTITIONS_MAX: usize = 2048;
/// 2⁶⁴ divided by the golden ratio. Its multiples select rows evenly, and unlike a fixed step share no period with the values.
const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

struct Sample {
    keyspace: KeyspaceId,
    /// One that is too long for a bound is cut just beyond the limit.
    position: Vec<u8>,
    bytes: u64,
    ticket: u64,
}

/// The keys of the rows whose tickets are among the lowest `1 / interval`.
struct Samples {
    interval: u64,
    all: Vec<Sample>,
}

impl Samples {
    fn ticket_max(&self) -> u64 {
        u64::MAX / self.interval
    }

    fn add(&mut self, table: &Table, wanted: &BTreeSet<KeyspaceId>, writes: &[Write], ticket: u64) {
        self.all.extend(writes.iter().filter_map(|write| {
            let (_, index, _, columns) = key::split(&write.key)?;
            let keyspace = *wanted.get(&table.keyspace_of(index))?;
            // As for later splits, local indexes do not count.
            let position = table.partition_key_of(index, columns).filter(|_| table.is_placed_by_own_columns(index))?;
            let position = position[..position.len().min(SHORT_BOUND_BYTES + 1)].to_vec();
            let bytes = (write.key.len() + write.value().map_or(0, <[u8]>::len)) as u64;
            Some(Sample { keyspace, position, bytes, ticket })
        }));
        if self.all.len() > SAMPLES_MAX {
            self.interval = self.interval.saturating_mul(2);
            let most = self.ticket_max();
            self.all.retain(|sample| sample.ticket <= most);
        }
    }

    /// Ascending bounds between partitions of about equal bytes.
    fn bounds(&self, topology: &Topology, keyspace: KeyspaceId) -> Vec<Vec<u8>> {
        let mut own = Vec::from_iter(self.all.iter().filter(|sample| sample.keyspace == keyspace));
        cold_sort::by(&mut own, |one, other| one.position.cmp(&other.position));
        let total: u64 = own.iter().map(|sample| sample.bytes).sum();
        let count = home::partitions_for(topology, total.saturating_mul(self.interval));
        let count = count.min(own.len() / SAMPLES_PER_PARTITION_MIN).min(PARTITIONS_MAX) as u64;
        let (mut bounds, mut below, mut filled) = (Vec::new(), 0, 0);
        for pair in own.windows(2) {
            below += pair[0].bytes;
            let (due, next) = (below * count / total, &pair[1].position);
            if due > filled && pair[0].position != *next && next.len() <= SHORT_BOUND_BYTES {
                bounds.push(next.clone());
                filled = due;
            }
        }
        bounds
    }
}

/// Cuts the new keyspaces of `into`, which is about to get what `maker` makes of a scan: the rows with their index entries if it
/// has another storage, and else only the entries.
pub async fn cut(execution: &mut Execution<'_>, (scan, into): (&Scan, &Table), maker: &RowMaker) -> Result<()> {
    let (catalog, core) = (execution.connection.catalog(), execution.connection.core.clone());
    let Some(base) = execution.connection.catalog_change().map(|change| change.base.clone()) else { return Ok(()) };
    let wanted = BTreeSet::from_iter(into.keyspaces().filter(|id| {
        *id != scan.table.keyspace
            && base.keyspace(*id).is_none()
            && catalog.keyspace(*id).is_some_and(|keyspace| keyspace.is_unsplit_auto())
    }));
    if wanted.is_empty() || !maker.is_repeatable() {
        return Ok(());
    }
    let (layout, is_rewrite) = (layout(&catalog, into)?, scan.table.storage != into.storage);
    let scan = Scan { ordered: false, with_key: !is_rewrite, ..scan.clone() };
    let mut query = scan_at(execution, scan, Rc::new(core.shard.begin_snapshot()))?;
    let (mut samples, mut ticket) = (Samples { interval: FIRST_INTERVAL, all: Vec::new() }, 0u64);
    let cancel = execution.connection.cancel.clone();
    while let Some(batch) = cancel.race(query.next(&core)).await? {
        for row in 0..batch.rows {
            ticket = ticket.wrapping_add(STEP);
            if ticket <= samples.ticket_max() {
                let scanned = batch.slice(row, 1);
                let values = maker.rows(execution, &scanned).await?.row(0);
                let (key, row_id) = if is_rewrite { (None, core.row_id(into)) } else { (keys_of(&scanned)?.pop(), 0) };
                samples.add(into, &wanted, &writes_of(&layout, key.as_deref(), &values, row_id)?, ticket);
                core.shard.env().yield_if_needed().await;
            }
        }
    }
    let topology = core.shard.control().topology();
    for id in wanted {
        home::cut(execution.connection.catalog_mut()?, &topology, id, samples.bounds(&topology, id))?;
    }
    Ok(())
}
