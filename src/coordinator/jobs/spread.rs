//! Deals partitions over the tablets of their pool: those of a new keyspace, and all after the cores have changed or on request.

use super::{
    change_catalog,
    placement::{claim_pool, corrections, pool_of, ring_tablets},
};
use crate::{
    base::{
        ids::{KeyspaceId, NodeId, Seat, TabletId},
        sqlstate::SqlState,
    },
    catalog::{
        Catalog, Keyspace, Partition, Partitioner, SQL_KEYSPACE, SQL_PARTITIONS_PER_SHARD,
        deal::{Dealer, Effort},
        repartition, ring,
    },
    cluster::{self, Change, Pool, SpreadChange, Topology},
    coordinator::state::shared::Core,
    error::{Error, Result},
    txn::Broken,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// Whether a keyspace gets more partitions for more cores. Programs may rely on a number that they have declared.
pub fn follows_cores(keyspace: &Keyspace) -> bool {
    keyspace.id == SQL_KEYSPACE || keyspace.name == Keyspace::FOLLOWS_CORES
}

/// A keyspace of a backup on the tablets of its pool, which is claimed first.
pub async fn place(core: &Core, keyspace: &Keyspace) -> Result<Keyspace> {
    let topology = claim_pool(core, pool_of(&core.shard.control().topology(), keyspace)).await?;
    placed(&core.shard.catalog(), &topology, keyspace)
}

/// A keyspace without rows on the tablets of a claimed pool. It keeps its bounds, but for a ring, whose bounds follow from the nodes.
pub fn placed(catalog: &Catalog, topology: &Topology, keyspace: &Keyspace) -> Result<Keyspace> {
    let pool = pool_of(topology, keyspace);
    let mut tablets = Vec::from_iter(topology.open_tablets(pool).into_iter().map(|(tablet, _)| tablet));
    // So that keyspaces that are placed at the same time do not all begin in the same tablet.
    let first = (keyspace.id.0 as usize / 3).checked_rem(tablets.len()).ok_or_else(no_tablet)?;
    if keyspace.is_unsplit_auto() {
        // Those that shared a tablet in a backup share one again.
        let old = keyspace.partitions()[0].destination();
        let new = if tablets.contains(&old) { old } else { tablets[old.0 as usize % tablets.len()] };
        return Ok(keyspace.edited(|partitions| partitions[0] = Partition::new(Vec::new(), new)));
    }
    tablets.rotate_left(first);
    if let Partitioner::Ring { tokens_per_node, .. } = *keyspace.partitioner() {
        let nodes = ring_tablets(topology, pool);
        return Ok(ring::create(keyspace.id, keyspace.name.clone(), keyspace.replication, tokens_per_node, &nodes));
    }
    let turns = Dealer::new(groups(topology, keyspace, tablets), repartition::movable(catalog)).turns();
    Ok(keyspace.edited(|partitions| {
        partitions.retain(|partition| !partition.is_merging);
        for (partition, tablet) in partitions.iter_mut().zip(turns.iter().cycle()) {
            *partition = Partition { tablet: *tablet, target: None, ..partition.clone() };
        }
    }))
}

/// The error for a pool without an open tablet.
pub(super) fn no_tablet() -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, "no tablet can take the table now")
        .with_hint("Try again when `SHOW JOBS` lists no split or merge.")
}

/// The tablets that get one share of a keyspace together. Only the default pool has several for each core, and the default
/// keyspace fills them all alike, so that the planner can balance it by counting them.
fn groups(topology: &Topology, keyspace: &Keyspace, tablets: Vec<TabletId>) -> Vec<Vec<TabletId>> {
    if keyspace.id == SQL_KEYSPACE || pool_of(topology, keyspace) != Pool::default() {
        return tablets.into_iter().map(|tablet| vec![tablet]).collect();
    }
    let (mut groups, mut numbers) = (Vec::<Vec<TabletId>>::new(), BTreeMap::<Option<Seat>, usize>::new());
    for tablet in tablets {
        let at = *numbers.entry(topology.places(tablet).next().map(|first| first.seat)).or_insert(groups.len());
        groups.resize_with(numbers.len(), Vec::new);
        groups[at].push(tablet);
    }
    groups
}

/// Why partitions are dealt again.
#[derive(Clone, Copy)]
pub enum Occasion<'a> {
    /// The cores have changed, and these members are down.
    Resize(&'a BTreeSet<NodeId>),
    /// An operator asks for it, for one keyspace or for all.
    Request(Option<KeyspaceId>),
}

/// The keyspaces that are not spread over their pools, with the moves that spread them.
fn changes(catalog: &Catalog, topology: &Topology, occasion: Occasion<'_>) -> Vec<Keyspace> {
    let (silent, only, is_request) = match occasion {
        Occasion::Resize(silent) => (silent.clone(), None, false),
        Occasion::Request(only) => (BTreeSet::new(), only, true),
    };
    // A move that waits for a silent member would hold up the others.
    let can_move = |id: &TabletId| topology.tablets.get(id).is_some_and(|tablet| cluster::can_change(tablet, &silent));
    let cores: usize = topology.members.values().map(|it| usize::from(it.cores.saturating_sub(it.draining))).sum();
    let (mut dealers, mut changed) = (BTreeMap::<Vec<Vec<TabletId>>, Dealer>::new(), Vec::new());
    for old in repartition::movable(catalog)
        .filter(|keyspace| only.map_or(!keyspace.is_unsplit_auto(), |only| only == keyspace.id))
    {
        let pool = pool_of(topology, old);
        // The arcs of a ring stay on their nodes.
        let sets: Vec<Vec<TabletId>> = match pool.is_ring {
            true => ring_tablets(topology, pool).into_values().collect(),
            false => vec![topology.open_tablets(pool).into_iter().map(|(tablet, _)| tablet).collect()],
        };
        let is_default = old.id == SQL_KEYSPACE;
        let effort = Effort { is_exact: is_request, may_split: follows_cores(old) };
        let least = if is_default && effort.is_exact { cores * usize::from(SQL_PARTITIONS_PER_SHARD) } else { 0 };
        let mut new = old.with_at_least(least);
        for tablets in sets {
            let groups = groups(topology, old, tablets.into_iter().filter(can_move).collect());
            let dealer =
                dealers.entry(groups).or_insert_with_key(|it| Dealer::new(it.clone(), repartition::movable(catalog)));
            new = dealer.deal(&new, effort);
        }
        changed.extend((new != *old).then_some(new));
    }
    changed
}

/// Commits the moves that spread the keyspaces. The rows move afterwards.
pub async fn commit(core: &Rc<Core>, topology: &Topology, occasion: Occasion<'_>) -> Result<()> {
    let spread = |catalog: &mut Catalog| {
        let mut is_changed = false;
        // Partitions first leave the tablets that are going away.
        for keyspace in corrections(catalog, topology).into_iter().filter(|it| !pool_of(topology, it).is_ring) {
            catalog.put_keyspace(keyspace);
            is_changed = true;
        }
        for keyspace in changes(catalog, topology, occasion) {
            catalog.put_keyspace(keyspace);
            is_changed = true;
        }
        is_changed
    };
    if spread(&mut Catalog::clone(&core.shard.catalog())) {
        change_catalog(core, |catalog| Ok(spread(catalog))).await?;
    }
    Ok(())
}

/// Spreads the tables after a change of the cores, once the tablets and their leaders are where they will stay.
pub(super) async fn follow_cores(core: &Rc<Core>, topology: &Topology) -> Result<()> {
    let control = core.shard.control();
    let Some(absent) = control.silent_members().filter(|silent| cluster::is_settled(topology, silent)) else {
        return Ok(());
    };
    control.refresh_catalog().await?;
    if !core.shard.transactions().is_broken(Broken::SkipsSpreading) {
        commit(core, topology, Occasion::Resize(&absent)).await?;
    }
    let finish = SpreadChange::Finish { since: topology.spread.due_since, absent };
    control.change_topology(Change::Spread(finish)).await.map(drop)
}
