//! The multi-leader tables of a single node that grows into a cluster (`grow.rs`).
//!
//! They have shared each core's tablet with all other tables, and that becomes a Raft group. So their records are copied to new
//! multi-leader tablets on the same cores, and deleted from the old trees in the next step. The new replicas build the indexes.
//!
//! A single node stamps records with the clock of its transactions, which may be hours ahead of the wall clock. Other replicas would
//! refuse such stamps, so neither the records nor the new trees keep them.

use super::grow::{flush_and_close, open_tree, tree_options};
use crate::{
    base::{
        ids::{IndexId, KeyspaceId, Seat, TableId, TabletId},
        key, merge,
        time::Timestamp,
    },
    catalog::{self, Catalog, Partitioner, ReplicationMode, Table},
    cluster::{Change, Mode, Topology},
    control::SystemRows,
    env::Env,
    error::{Error, Result},
    shard,
    storage::{
        log::LogPosition,
        lsm::{self, Cursor, Direction, Lsm, View},
    },
    txn::{Follower, Sequencer},
};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// Adds the pools that the multi-leader keyspaces need, and moves their partitions there in the catalog. Returns the new catalog.
pub(super) fn place(single: &mut SystemRows, topology: &mut Topology) -> Result<Catalog> {
    let old = single.catalog()?;
    let mut new = old.clone();
    for keyspace in old.keyspaces().filter(|keyspace| keyspace.replication.mode == ReplicationMode::Multi) {
        let is_ring = matches!(keyspace.partitioner(), Partitioner::Ring { .. });
        let pool = topology.pool_for(Mode::Multi, keyspace.replication.factor, is_ring);
        if let Some(claimed) = topology.changed(&Change::ClaimPool(pool), 0)? {
            *topology = claimed;
        }
        // The tablet of a single node has the number of its core.
        let of_pool = topology.tablets.iter().filter(|(_, tablet)| tablet.pool == pool);
        let by_old: BTreeMap<TabletId, TabletId> =
            of_pool.filter_map(|(id, tablet)| Some((TabletId::home(tablet.wanted.first()?.seat.core), *id))).collect();
        if keyspace.tablets().any(|(tablet, _)| !by_old.contains_key(&tablet)) {
            return Err(Error::corrupt("a multi-leader table has a partition on no core"));
        }
        new.put_keyspace(keyspace.edited(|partitions| {
            for partition in partitions {
                partition.tablet = by_old.get(&partition.tablet).copied().unwrap_or(partition.tablet);
                partition.target = partition.target.and_then(|target| by_old.get(&target).copied());
            }
        }));
    }
    for (key, value) in catalog::differences(Some(&old), &new)? {
        single.0.extend(value.map(|value| (key, value)));
    }
    Ok(new)
}

/// All keys of a table in a tree, or those of its rows.
fn keys_of(tree: &Lsm, table: &Table, only_rows: bool) -> Cursor {
    let first = key::prefix(table.storage, IndexId::PRIMARY, Default::default());
    let end = key::prefix_end(&first[..if only_rows { 6 } else { 4 }]).map_or(Bound::Unbounded, Bound::Excluded);
    tree.cursor(View::at(Timestamp::MAX), (Bound::Included(first.to_vec()), end), Direction::Forward)
}

/// Writes to a tree that has no log, and flushes it as often as its memtable would be.
struct Filler<'a> {
    tree: &'a Lsm,
    at: Timestamp,
    position: LogPosition,
    bytes: usize,
    bytes_max: usize,
}

impl Filler<'_> {
    fn new<'a>(tree: &'a Lsm, shard: &shard::Options, at: Timestamp) -> Filler<'a> {
        let position = LogPosition(tree.flushed().0 + 1);
        Filler { tree, at, position, bytes: 0, bytes_max: shard.lsm.memtable_bytes }
    }

    async fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.tree.apply([(key, value)], self.at, self.position);
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        if self.bytes >= self.bytes_max {
            self.bytes = 0;
            self.tree.flush().await?;
        }
        Ok(())
    }
}

/// Brings the stamps of the copied records back to the wall clock.
pub(super) struct Restamper {
    /// The clock of the new trees, from which the node's later stamps go on.
    clock: Arc<Sequencer>,
    now: Timestamp,
    /// The tables that hold the buckets of salted keys.
    companions: Vec<TableId>,
    /// The stamps of those buckets, ascending. The latest record among a row and its buckets is its value, so
    /// these records must keep their order.
    bucket_stamps: Vec<Timestamp>,
}

impl Restamper {
    pub async fn new(env: &Env, shards: &[shard::Options], catalog: &Catalog) -> Result<Restamper> {
        let companions = Vec::from_iter(catalog.tables().filter_map(|it| Some(it.salting()?.companion)));
        let mut bucket_stamps = Vec::new();
        for shard in shards.iter().filter(|_| !companions.is_empty()) {
            let old = open_tree(env, shard).await?;
            for table in companions.iter().filter_map(|id| catalog.table(*id)) {
                let mut rows = keys_of(old.lsm(), table, true);
                while rows.next().await? {
                    bucket_stamps.extend(merge::latest_stamp(rows.value()).ok());
                }
            }
            old.lsm().close().await?;
        }
        bucket_stamps.sort_unstable();
        let clock = Arc::new(Sequencer::new(shards.len() as u16));
        Ok(Restamper { now: clock.draw(env.wall_micros()), clock, companions, bucket_stamps })
    }

    /// A record that cannot be decoded stays as it is, since the conversion cannot be undone and must end.
    fn apply(&self, table: &Table, record: &[u8]) -> Vec<u8> {
        let restamp = || -> Result<Vec<u8>> {
            let (limit, mut start) = (merge::stamp_limit(self.now), self.now);
            if table.salting().is_some() || self.companions.contains(&table.id) {
                let place = self.bucket_stamps.binary_search(&merge::latest_stamp(record)?);
                let rank = place.map_or_else(|before| 2 * before, |equal| 2 * equal + 1);
                start = Timestamp(limit.0 + rank as u64 * Timestamp::STEP);
            }
            let record = merge::with_stamps_up_to(record.to_vec(), start, limit)?;
            self.clock.observe(merge::latest_stamp(&record)?);
            Ok(record)
        };
        restamp().unwrap_or_else(|_| record.to_vec())
    }
}

/// Makes the trees of a core's multi-leader tablets from its old tree, which stays as it is.
pub(super) async fn copy(
    env: &Env,
    shard: &shard::Options,
    catalog: &Catalog,
    topology: &Topology,
    seat: Seat,
    restamper: &Restamper,
) -> Result<()> {
    for (tablet, ..) in topology.places_at(seat).filter(|(tablet, ..)| topology.is_multi(*tablet)) {
        let (old, options) = (open_tree(env, shard).await?, tree_options(shard, tablet));
        lsm::clear(env, &options.dir).await?;
        let new = Follower::open(env, options, restamper.clock.clone()).await?;
        let mut filler = Filler::new(new.lsm(), shard, restamper.now);
        let is_here =
            |keyspace: KeyspaceId| catalog.keyspace(keyspace).is_some_and(|it| !it.owned_by(tablet).is_empty());
        for table in catalog.tables().filter(|table| is_here(table.keyspace)) {
            let mut rows = keys_of(old.lsm(), table, true);
            while rows.next().await? {
                // The LSM tree may have rows of an unfinished move.
                if catalog.tablet_of_key(rows.key()) == Some(tablet) {
                    filler.write(rows.key(), Some(&restamper.apply(table, rows.value())[..])).await?;
                }
            }
        }
        new.lsm().advance(filler.position);
        flush_and_close(new).await?;
        old.lsm().close().await?;
    }
    Ok(())
}

/// Deletes the multi-leader tables from a core's old tree.
pub(super) async fn delete_copied(env: &Env, shard: &shard::Options, catalog: &Catalog) -> Result<()> {
    if !catalog.tables().any(|table| table.is_multi()) {
        return Ok(());
    }
    let old = open_tree(env, shard).await?;
    let mut filler = Filler::new(old.lsm(), shard, shard.sequencer.draw(0));
    for table in catalog.tables().filter(|table| table.is_multi()) {
        let mut keys = keys_of(old.lsm(), table, false);
        while keys.next().await? {
            filler.write(keys.key(), None).await?;
        }
    }
    flush_and_close(old).await
}
