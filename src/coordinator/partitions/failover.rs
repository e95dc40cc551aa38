//! A failover on request: the leaders of leader-follower tablets are deposed as if they had died.

use super::{Partitions, TableName, member, name::keyspace_of};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{NodeId, TabletId},
        sqlstate::SqlState,
    },
    catalog::ReplicationMode,
    cluster::{
        Change, Topology,
        failover::{Action, Leadership, Vacancy},
        zones,
    },
    error::{Effect, Error, Result},
    rpc::calls,
};
use serde::Serialize;
use std::{collections::BTreeSet, time::Duration};

const WAIT_POLL: Duration = Duration::from_millis(25);
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Who leads a tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TabletLeader {
    pub tablet: TabletId,
    pub leader: String,
    pub epoch: u64,
}

impl Partitions {
    /// Gives the tablets of a leader-follower table, or of all, to the follower on `node` or to the one that the table's
    /// `failover` option picks. Returns when they serve.
    pub fn fail_over<'a>(&'a self, name: &'a TableName, node: Option<&'a str>) -> Boxed<'a, Result<Vec<TabletLeader>>> {
        boxed(async move {
            let (tablets, control) = (self.leader_tablets(name).await?, self.0.shard.control());
            // A change that does nothing returns the stored topology, which may be newer than this node's.
            let before = match control.topology() {
                topology if topology.is_replicated() => control.change_topology(Change::Leadership(Vec::new())).await?,
                topology => topology,
            };
            let node = node.map(|name| member(&before, name)).transpose()?;
            let mut actions = Vec::new();
            for &tablet in &tablets {
                actions.extend(vacate(&before, tablet, node)?.map(|(epoch, action)| (tablet, epoch, action)));
            }
            if !actions.is_empty() {
                if let Some(node) = node.filter(|node| control.misses(*node)) {
                    let message = format!("node \"{}\" cannot be reached", before.name_of(node));
                    return Err(
                        Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint("Start it, or name another.")
                    );
                }
                self.await_topology(&*control.change_topology(Change::Leadership(actions)).await?).await?;
            }
            self.await_topology(&before).await?;
            let mut leaders = Vec::new();
            for tablet in tablets {
                let waiting = self.0.shard.env().timeout(WAIT_MAX, self.await_leader(&before, tablet, node));
                leaders.push(waiting.await.unwrap_or_else(|| Err(not_taken_over(tablet)))?);
            }
            Ok(leaders)
        })
    }

    async fn leader_tablets(&self, name: &TableName) -> Result<BTreeSet<TabletId>> {
        if *name == TableName::Unspecified {
            self.0.shard.control().try_refresh_catalog().await;
            let catalog = self.0.shard.catalog();
            let keyspaces = catalog.keyspaces().filter(|it| it.replication.mode == ReplicationMode::Leader);
            return Ok(keyspaces.flat_map(|keyspace| keyspace.tablets()).map(|(tablet, _)| tablet).collect());
        }
        let (catalog, table) = self.resolve(name).await?;
        let keyspace = keyspace_of(&catalog, &table)?;
        if keyspace.replication.mode != ReplicationMode::Leader {
            let message = format!("table \"{}\" has replication = '{}'", table.name, keyspace.replication.mode.name());
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Only a table with replication = 'leader' fails over on request."));
        }
        Ok(keyspace.tablets().map(|(tablet, _)| tablet).collect())
    }

    async fn await_leader(&self, before: &Topology, tablet: TabletId, node: Option<NodeId>) -> Result<TabletLeader> {
        let (shard, old) = (&self.0.shard, leadership(before, tablet)?);
        loop {
            let topology = shard.control().topology();
            let state = leadership(&topology, tablet)?;
            match (state.current_leader(), node) {
                (Some(leader), None) if Some(leader) == old.current_leader() => return Err(not_taken_over(tablet)),
                (Some((leader, _)), _) if node.is_none_or(|node| node == leader) => {
                    // The previous leader may still answer until it hears of the epoch.
                    let place = topology.places(tablet).find(|place| place.id() == state.leader);
                    if let Some(place) = place
                        && shard.router().call_at(place.seat, tablet, calls::ReadBarrier).await.is_ok()
                    {
                        return Ok(TabletLeader { tablet, leader: topology.name_of(leader), epoch: state.epoch });
                    }
                }
                _ => {}
            }
            shard.env().sleep(WAIT_POLL).await;
        }
    }
}

/// Fails with 55000 unless the tablet has followers.
fn leadership(topology: &Topology, tablet: TabletId) -> Result<&Leadership> {
    let found = topology.tablets.get(&tablet).filter(|tablet| tablet.wanted.len() > 1);
    found.and_then(|tablet| tablet.leadership.as_ref()).ok_or_else(|| {
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("tablet {tablet} has no follower")).with_hint(
            "A failover needs a replication factor above 1 and a second node. SHOW JOBS lists pending copies.",
        )
    })
}

/// The action that ends the current epoch; `None` if `node` leads already.
fn vacate(topology: &Topology, tablet: TabletId, node: Option<NodeId>) -> Result<Option<(u64, Action)>> {
    let state = leadership(topology, tablet)?;
    check_leader_zone(topology, tablet, state, node)?;
    let Some(node) = node else { return Ok(Some((state.epoch, Action::Vacate(Vacancy::Requested(None))))) };
    if state.current_leader().is_some_and(|(leader, _)| leader == node) {
        return Ok(None);
    }
    let mut wanted = topology.tablets.get(&tablet).into_iter().flat_map(|tablet| &tablet.wanted);
    let place = wanted.find(|place| place.seat.node == node).ok_or_else(|| {
        let message = format!("node \"{}\" has no replica of tablet {tablet}", topology.name_of(node));
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("The column replicas of system.partitions shows the nodes that have one.")
    })?;
    Ok(Some((state.epoch, Action::Vacate(Vacancy::Requested(Some(place.id()))))))
}

/// Fails with 55000 for a failover that may take a working leader out of its table's zone: the planner would undo it at once.
fn check_leader_zone(topology: &Topology, tablet: TabletId, state: &Leadership, to: Option<NodeId>) -> Result<()> {
    let Some(zone) = topology.pool_of(tablet).leader_zone else { return Ok(()) };
    let is_in_zone = |node: NodeId| zones::zone_of(topology, node) == Some(zone);
    if to.is_some_and(is_in_zone) || !state.current_leader().is_some_and(|(leader, _)| is_in_zone(leader)) {
        return Ok(());
    }
    let message = format!("tablet {tablet} keeps its leader in zone \"{zone}\"");
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Name a node of that zone, or change the table: ALTER TABLE … SET or RESET (leader_zone)."))
}

fn not_taken_over(tablet: TabletId) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, format!("no follower has taken over tablet {tablet}"))
        .with_detail("None that is in sync has answered, or it lacks writes that sync_followers protects.")
        .with_hint("system.replicas shows the followers. One that was named takes over when it has caught up.")
        .with_effect(Effect::Unknown)
}
