//! Keeps each keyspace in the tablets of its pool while nodes and cores come and go, and removes pools that no table uses.
//!
//! It runs on the core that leads the system tablet, and only plans: the moves are carried out like any others.

use super::{balance::Balancer, change_catalog, running, spread};
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, TabletId},
    },
    catalog::{Catalog, Keyspace, Partitioner, Replication, ReplicationMode, repartition, ring},
    cluster::{Change, Member, Mode, Place, Pool, SpreadChange, Tablet, Topology},
    coordinator::state::shared::Core,
    error::Result,
    kv::history::{self, UnusedTablets},
    rpc::calls,
};
use std::{
    collections::BTreeSet,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

const POLL: Duration = Duration::from_millis(500);

/// How long an unused tablet stays: statements may still read a table that was dropped, and tables are often created again.
const UNUSED_FOR: Duration = Duration::from_secs(20);

/// The pool of a keyspace's tablets.
pub fn pool_of(topology: &Topology, keyspace: &Keyspace) -> Pool {
    pool_for(topology, &keyspace.replication, matches!(keyspace.partitioner(), Partitioner::Ring { .. }))
}

/// The pool for a keyspace with these replication options.
pub fn pool_for(topology: &Topology, replication: &Replication, is_ring: bool) -> Pool {
    let mode = match replication.mode {
        ReplicationMode::Raft => Mode::Raft,
        ReplicationMode::Leader => Mode::Leader,
        ReplicationMode::Multi => Mode::Multi,
    };
    let leader_zone = replication.leader_zone.filter(|_| topology.is_replicated());
    let pool = Pool { leader_zone, ..topology.pool_for(mode, replication.factor, is_ring) };
    match pool {
        pool if pool.mode == Mode::Leader => {
            Pool { sync_followers: replication.sync_followers, failover: replication.failover, ..pool }
        }
        pool if pool.mode == Mode::Multi => Pool { links: replication.links, ..pool },
        pool => pool,
    }
}

/// The tablets that a part of a partition may go to. An arc of a ring stays on its node.
pub fn pool_tablets(topology: &Topology, keyspace: &Keyspace, pid: usize) -> Vec<TabletId> {
    let anchor = topology.tablets.get(&keyspace.partitions()[pid].destination()).and_then(|tablet| tablet.anchor);
    let open = topology.open_tablets(pool_of(topology, keyspace)).into_iter();
    open.filter(|(_, node)| anchor.is_none_or(|anchor| anchor == *node)).map(|(tablet, _)| tablet).collect()
}

/// The tablets of a pool by the names of their nodes.
pub fn ring_tablets(topology: &Topology, pool: Pool) -> ring::RingTablets {
    let mut nodes = ring::RingTablets::new();
    for (tablet, node) in topology.open_tablets(pool) {
        nodes.entry(topology.name_of(node)).or_default().push(tablet);
    }
    nodes
}

/// Makes sure that a pool has its tablets, and that each has a leader. Gives a topology that has them.
pub async fn claim_pool(core: &Core, pool: Pool) -> Result<Arc<Topology>> {
    if pool == Pool::default() {
        return Ok(core.shard.control().topology());
    }
    let topology = core.shard.control().change_topology(Change::ClaimPool(pool)).await?;
    for (tablet, _) in topology.open_tablets(pool) {
        core.shard.router().call(tablet, calls::ReadBarrier).await?;
        if pool.mode == Mode::Multi {
            core.shard.router().await_replicas(tablet).await;
        }
    }
    Ok(topology)
}

/// The keyspaces that do not fit the topology, as they should be.
pub(super) fn corrections(catalog: &Catalog, topology: &Topology) -> Vec<Keyspace> {
    let staying = topology.members.values().filter(|member| !member.is_leaving);
    let members: BTreeSet<String> = staying.map(|member| member.name.clone()).collect();
    let correct = |keyspace: &Keyspace| {
        let pool = pool_of(topology, keyspace);
        let may_keep = |tablet| topology.may_keep(tablet, pool);
        let is_placed = keyspace.partitions().iter().all(|partition| may_keep(partition.destination()));
        match keyspace.partitioner() {
            Partitioner::Ring { nodes, .. } if is_placed && members.iter().eq(nodes) => None,
            Partitioner::Ring { .. } => {
                Some(ring::adjusted(keyspace, &members, &ring_tablets(topology, pool), may_keep))
            }
            _ if is_placed => None,
            _ => Some(keyspace.evened_out(&pool_tablets(topology, keyspace, 0), |it| !may_keep(it.destination()))),
        }
    };
    repartition::movable(catalog).filter_map(|keyspace| correct(keyspace).filter(|new| new != keyspace)).collect()
}

/// Whether every keyspace fits the topology, or is on its way to.
pub fn is_planned(catalog: &Catalog, topology: &Topology) -> bool {
    lacking_pools(catalog, topology).is_empty() && corrections(catalog, topology).is_empty()
}

fn used_pools(catalog: &Catalog, topology: &Topology) -> BTreeSet<Pool> {
    catalog.keyspaces().map(|keyspace| pool_of(topology, keyspace)).collect()
}

/// Pools that need more tablets: rings on every node, others only if they have none, since the planner adds the rest.
fn lacking_pools(catalog: &Catalog, topology: &Topology) -> Vec<Pool> {
    let lacks = |pool: &Pool| pool.is_ring || topology.open_tablets(*pool).is_empty();
    used_pools(catalog, topology)
        .into_iter()
        .filter(|pool| lacks(pool) && !topology.missing_tablets(*pool).is_empty())
        .collect()
}

/// The unused tablets that no table will get partitions in either.
fn spare_tablets(catalog: &Catalog, topology: &Topology) -> Vec<TabletId> {
    let (pools, used) = (used_pools(catalog, topology), catalog.tablets());
    topology.removable(|pool| pools.contains(&pool)).into_iter().filter(|tablet| !used.contains(tablet)).collect()
}

/// The unused tablets that cannot move without dead nodes which an operator has removed, but stay because a table uses their pool.
fn stranded_tablets(core: &Core, topology: &Topology) -> Vec<TabletId> {
    let (catalog, control) = (core.shard.catalog(), core.shard.control());
    let is_gone = |node: NodeId| topology.members.get(&node).is_some_and(|it| it.is_leaving) && control.is_dead(node);
    let works = |place: &Place| !is_gone(place.seat.node);
    let is_stuck = |tablet: &Tablet| match tablet.mode {
        Mode::Raft => !tablet.is_available(works),
        _ => !tablet.places().any(works),
    };
    let pools = used_pools(&catalog, topology);
    let stays = |tablet: &Tablet| pools.contains(&tablet.pool) && !tablet.pool.is_ring && !tablet.is_surplus;
    let unused = topology.unused_tablets(&catalog.tablets()).into_iter().filter(|id| !topology.is_reshaped(*id));
    unused.filter(|id| topology.tablets.get(id).is_some_and(|it| stays(it) && is_stuck(it))).collect()
}

/// Makes those tablets spare, so that they get no partitions and the removal ends. Returns whether there were any.
async fn retire_stranded(core: &Core, topology: &Topology) -> Result<bool> {
    if stranded_tablets(core, topology).is_empty() {
        return Ok(false);
    }
    // A new leader may not know all tables yet, and would take their tablets for unused.
    core.shard.control().refresh_catalog().await?;
    for tablet in stranded_tablets(core, topology) {
        core.shard.control().change_topology(Change::Spread(SpreadChange::RetireTablet(tablet))).await?;
    }
    Ok(true)
}

pub(super) async fn run(core: Weak<Core>) {
    // The versions of the catalog and the topology at which nothing was left to do.
    let (mut settled, mut unused_since, mut balancer) = (None, None, Balancer::default());
    let mut unused = UnusedTablets::default();
    while let Some(core) = running(&core) {
        let (topology, env) = (core.shard.control().topology(), core.shard.env().clone());
        let versions = Some((core.shard.catalog().version(), topology.version));
        let leads = core.shard.tablets().peek(topology.system_tablet()).is_some();
        if !leads {
            balancer = Balancer::default();
        } else if let Err(error) = balancer.poll(&core, &topology).await {
            tracing::debug!(%error, "replicas are not balanced by their usage for now");
        }
        if settled != versions && leads {
            match step(&core, &mut unused_since, &mut unused).await {
                Ok(is_done) => settled = versions.filter(|_| is_done && !topology.spread.is_due()),
                Err(error) => tracing::debug!(%error, "keyspaces are not placed as they should be yet"),
            }
        }
        if !leads {
            // Under another leader, they may be used and given up again.
            unused = UnusedTablets::default();
        }
        drop(core);
        env.sleep(POLL).await;
    }
}

/// Tells whether nothing is left to do.
async fn step(core: &Rc<Core>, unused_since: &mut Option<Duration>, unused: &mut UnusedTablets) -> Result<bool> {
    let control = core.shard.control();
    let mut topology = control.topology();
    for pool in lacking_pools(&core.shard.catalog(), &topology) {
        topology = control.change_topology(Change::ClaimPool(pool)).await?;
    }
    if !corrections(&core.shard.catalog(), &topology).is_empty() {
        let correct = |catalog: &mut Catalog| {
            // Read under the catalog's lock: a new table may know of a node that was not there before.
            let newest = [topology, control.topology()].into_iter().max_by_key(|topology| topology.version);
            let changed = newest.map(|topology| corrections(catalog, &topology)).unwrap_or_default();
            changed.into_iter().for_each(|keyspace| catalog.put_keyspace(keyspace));
            Ok(())
        };
        return change_catalog(core, correct).await.map(|()| false);
    }
    if boxed(super::lost_tablets::rebuild_unused(&core.shard)).await? {
        *unused_since = None;
        return Ok(false);
    }
    let is_removing = topology.members.values().any(|member| member.is_leaving);
    if is_removing && boxed(retire_stranded(core, &topology)).await? {
        return Ok(false);
    }
    if topology.spread.is_due() {
        spread::follow_cores(core, &topology).await?;
    }
    let mut removable = |catalog: &Catalog| unused.without_history(core.shard.kv(), spare_tablets(catalog, &topology));
    if removable(&core.shard.catalog()).is_empty() {
        *unused_since = None;
        // A leaving node may yet die, which changes neither the catalog nor the topology.
        return Ok(!is_removing && spare_tablets(&core.shard.catalog(), &topology).is_empty());
    }
    // A node that is away may have writes in these tablets. It finds them by comparing its replicas with the tablets' own.
    let is_away = |(node, member): (&NodeId, &Member)| !member.is_leaving && control.misses(*node);
    let may_have_writes = |tablet: &TabletId| topology.pool_of(*tablet).mode != Mode::Raft;
    if topology.members.iter().any(is_away)
        && spare_tablets(&core.shard.catalog(), &topology).iter().any(may_have_writes)
    {
        *unused_since = None;
        return Ok(false);
    }
    let now = core.shard.env().now();
    if now >= *unused_since.get_or_insert(now) + UNUSED_FOR {
        // The commit fails a CREATE TABLE that claimed a pool before this topology, and the count one that claims it later.
        let tablets = change_catalog(core, |catalog| Ok(removable(catalog))).await?;
        *unused_since = None;
        if unused.are_needed_by_slots(core.shard.kv(), &tablets) {
            crate::kv::slots::invalidate_all(core.shard.kv()).await?;
        }
        history::log_loss(core.shard.kv(), &topology, &tablets);
        control.change_topology(Change::RemoveTablets { tablets, claims: topology.claims() }).await?;
    }
    Ok(false)
}
