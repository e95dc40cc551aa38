//! What people do to a cluster: who may join, who leaves, what goes where. Over HTTP, as `distdb token`, `node`,
//! `partition` and `setting` ask for it; any node takes it. `distdb backup` asks a node in the same way for its files.

use super::{availability::Availability, backup::Holds};
use crate::{
    base::{
        ids::{NodeId, ShardId, TabletId},
        join::join_all,
        sqlstate::SqlState,
    },
    catalog::repartition,
    cluster::{self, Change, Place, Seat, Topology},
    coordinator::NodeInfo,
    error::{Error, Result},
    kv::history,
    rpc::{Status, calls},
    server::http::{Command, LocalFuture},
    shard::Shard,
    tablet::raft::{Ailing, Ailment},
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long a token may be used.
const TOKEN_VALID: Duration = Duration::from_secs(24 * 3600);
/// How long a partition's leader may take to say that it is there.
const CONFIRM_MAX: Duration = Duration::from_secs(2);

/// The topology, if it has replicas to report on.
fn replicated(shard: &Shard) -> Option<Arc<Topology>> {
    Some(shard.control().topology()).filter(|topology| topology.is_replicated())
}

/// Nodes, replicas that do not do their part, and what is under way, for `/health`. `statuses` are those of this node's cores.
pub fn summary(shard: &Shard, statuses: &[Status], availability: &Availability) -> Value {
    let Some(topology) = replicated(shard) else { return json!({}) };
    json!({
        "nodes": NodeInfo::all(shard),
        "ailing_replicas": ailing(&topology, statuses),
        "jobs": jobs(shard, &topology),
        "features": topology.features.names(),
        "clock_offset_ms": shard.tablets().multi().peer_clocks().offset_micros(shard.env()).map(|micros| micros / 1000),
        "tolerated_node_failures": availability.tolerated_failures.unwrap_or(0),
    })
}

/// The jobs of the topology, and one for all moves of rows: a cluster that has grown is at rest only after those.
fn jobs(shard: &Shard, topology: &Topology) -> Vec<cluster::Job> {
    let (mut jobs, moves) = (cluster::jobs(topology), repartition::pending_moves(&shard.catalog()).len());
    if moves > 0 {
        jobs.push(cluster::Job { job: "move rows between tablets".into(), state: format!("moves left: {moves}") });
    }
    jobs
}

/// The replicas on this node that count towards no majority.
fn out_of_service(statuses: &[Status]) -> BTreeSet<(NodeId, TabletId)> {
    let ailing = statuses.iter().flat_map(|status| &status.ailing);
    let out = ailing.filter(|one| matches!(one.ailment, Ailment::Damaged | Ailment::Stopped));
    out.map(|one| (one.node, one.tablet)).collect()
}

/// An entry for the `troubles` of `/health`, if some nodes are unreachable: which, and what further failures would mean.
pub fn unreachable_nodes(shard: &Shard, availability: &Availability) -> Option<Value> {
    let topology = replicated(shard)?;
    let subject = match &missing(shard, &topology)[..] {
        [] => return None,
        [one] => format!("{one} is"),
        several => format!("{} are", several.join(", ")),
    };
    let margin = match availability.tolerated_failures {
        None => "some tablets have no majority".into(),
        Some(0) => "no further node may be lost".into(),
        Some(more) => format!("{more} more may be lost"),
    };
    let system = topology.tablets.get(&topology.system_tablet());
    let remedy = match system.is_none_or(|it| it.is_available(|place| !shard.control().misses(place.seat.node))) {
        true if topology.tablets.keys().any(|tablet| topology.is_lost(*tablet)) => {
            "Run `distdb partition rebuild`, or drop the unavailable tables."
        }
        true => "Start the node again, or run `distdb node replace` if its data directory is lost.",
        false => "Start the nodes again. If they are lost for good, stop the others and run `distdb recover`.",
    };
    Some(json!({ "core": null, "problem": format!("{subject} unreachable: {margin}"), "remedy": remedy }))
}

/// Replicas that do not do their part, by node and by what is wrong.
fn ailing(topology: &Topology, statuses: &[Status]) -> Vec<Value> {
    let mut by_ailment: BTreeMap<(NodeId, Ailment), BTreeSet<TabletId>> = BTreeMap::new();
    for Ailing { node, tablet, ailment } in statuses.iter().flat_map(|status| &status.ailing) {
        by_ailment.entry((*node, *ailment)).or_default().insert(*tablet);
    }
    let told = by_ailment.into_iter().map(|((node, ailment), partitions)| {
        let state = match ailment {
            Ailment::Damaged => "damaged: takes part in nothing",
            Ailment::Stopped => "out of service until the node restarts",
            Ailment::Repairing => "damaged: waits for a sound copy",
            Ailment::DiskFull => "disk full",
            Ailment::Behind => "behind",
            Ailment::Leaderless => "without a leader",
        };
        json!({ "node": topology.name_of(node), "state": state, "partitions": partitions })
    });
    told.collect()
}

/// Why statements would fail here, for `/ready`: partitions of which this node does not reach a majority that works, or no
/// leader. Rows are served without the system tablet, so that does not count, nor do unused tablets. `statuses` are those of
/// the node's cores.
pub async fn check_majorities(shard: &Shard, statuses: &[Status]) -> std::result::Result<(), String> {
    let Some(topology) = replicated(shard) else { return Ok(()) };
    if shard.control().is_provisional() {
        return Err(format!("only multi-leader tables are served, {}", awaited(shard)));
    }
    let ailing = || statuses.iter().flat_map(|status| &status.ailing);
    let (out, unused) = (out_of_service(statuses), topology.unused_tablets(&shard.catalog().tablets()));
    let counts = |id: TabletId| id != topology.system_tablet() && !unused.contains(&id);
    let has_majority = |(id, tablet): &(&TabletId, &cluster::Tablet)| {
        let works =
            |place: &&Place| !shard.control().misses(place.seat.node) && !out.contains(&(place.seat.node, **id));
        let mut working = tablet.wanted.iter().filter(works);
        match &tablet.leadership {
            _ if !counts(**id) => true,
            Some(state) => {
                tablet.places().filter(works).any(|place| place.id() == state.leader) || {
                    // A failover is in flight.
                    working.count() > tablet.wanted.len() / 2
                }
            }
            None if topology.is_multi(**id) => working.next().is_some(),
            None => working.count() > tablet.wanted.len() / 2,
        }
    };
    let all = topology.tablets.len();
    let lost = topology.tablets.iter().filter(|tablet| !has_majority(tablet)).count();
    if lost > 0 {
        let missing = missing(shard, &topology);
        let mut why = Vec::new();
        if !missing.is_empty() {
            why.push(format!("{} not reached", missing.join(", ")));
        }
        if !out.is_empty() {
            why.push(format!("{} replicas here out of service", out.len()));
        }
        return Err(format!("{lost} of {all} tablets have no majority: {}", why.join(", ")));
    }
    // What a replica here does not hear of may be there, and be found by way of others.
    let leaderless = ailing().filter(|one| one.ailment == Ailment::Leaderless && counts(one.tablet));
    let confirm = |one: &Ailing| shard.env().timeout(CONFIRM_MAX, shard.router().call(one.tablet, calls::ReadBarrier));
    let confirmed = join_all(leaderless.map(|one| Box::pin(confirm(one))).collect()).await;
    match confirmed.iter().filter(|answer| !matches!(answer, Some(Ok(_)))).count() {
        0 => Ok(()),
        lost => Err(format!("this node reaches no leader of {lost} of {all} tablets")),
    }
}

/// What a node waits for that has started and does not know yet what tables there are, for `/ready`.
pub fn awaited(shard: &Shard) -> String {
    let Some(topology) = replicated(shard) else { return "the node is loading its catalog".into() };
    match &missing(shard, &topology)[..] {
        [] => "waiting for the leader of the tablet that holds the catalog".into(),
        [one] => format!("waiting for a majority: {one} does not answer"),
        several => format!("waiting for a majority: {} do not answer", several.join(", ")),
    }
}

/// The names of nodes that this one tries to reach and does not.
fn missing<'a>(shard: &Shard, topology: &'a Topology) -> Vec<&'a str> {
    let missing = topology.members.iter().filter(|(node, _)| shard.control().misses(**node));
    missing.map(|(_, member)| member.name.as_str()).collect()
}

/// Where every replica is, for `/cluster`.
pub fn places(shard: &Shard) -> Value {
    let Some(topology) = replicated(shard) else {
        let topology = shard.control().topology();
        return json!({ "settings": topology.settings, "features": topology.features.names() });
    };
    let there = |place: &Place| {
        let name = topology.members.get(&place.seat.node).map_or("", |member| &member.name);
        format!("{name}/{}", place.seat.core)
    };
    let partitions = topology.tablets.iter().map(|(id, tablet)| {
        let (wanted, going): (Vec<_>, Vec<_>) =
            (tablet.wanted.iter().map(there).collect(), tablet.going.iter().map(there).collect());
        json!({ "partition": id, "parts": tablet.partitions, "replicas": wanted, "going": going })
    });
    let nodes = topology.members.iter().map(|(node, member)| {
        let build = shard.router().build_of(*node, member);
        let version = Some(build.version).filter(|version| !version.is_empty());
        json!({ "node": member.name, "version": version, "features": build.features.names() })
    });
    json!({
        "features": topology.features.names(),
        "nodes": nodes.collect::<Vec<_>>(),
        "cluster": topology.id.to_string(),
        "version": topology.version,
        "settings": topology.settings,
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

/// Carries a command out.
pub fn run(shard: &Shard, holds: &Holds, command: Command) -> LocalFuture<Result<Value>> {
    let (shard, holds) = (shard.clone(), holds.clone());
    Box::pin(async move {
        let topology = replicated(&shard).unwrap_or_default();
        let until = u64::try_from(shard.env().wall_micros() / 1_000_000).unwrap_or(0) + TOKEN_VALID.as_secs();
        match command {
            Command::CreateToken => {
                let token = format!("{:016x}{:016x}", shard.env().random_u64(), shard.env().random_u64());
                shard.control().change_topology(Change::Invite { token: token.clone(), until }).await?;
                Ok(json!({ "token": token }))
            }
            Command::RemoveNode { node } => {
                let after = shard.control().change_topology(Change::Leave { name: node.clone() }).await?;
                let mut answer = json!({ "jobs": cluster::jobs(&after) });
                if let Some(warning) = history::removal_warning(shard.kv(), &after, &node) {
                    answer["warning"] = warning.into();
                }
                Ok(answer)
            }
            Command::ReplaceNode { node } => {
                let after = shard.control().change_topology(Change::Replace { name: node, until }).await?;
                Ok(json!({ "jobs": cluster::jobs(&after) }))
            }
            Command::MovePartition { partition, from, to } => {
                let change = Change::Move {
                    tablet: TabletId(partition),
                    from: seat(&topology, &from)?,
                    to: seat(&topology, &to)?,
                };
                let after = change_visibly(&shard, change).await?;
                Ok(json!({ "jobs": cluster::jobs(&after) }))
            }
            Command::MergePartition { partition, into } => {
                let change = Change::Merge { tablet: TabletId(partition), into: TabletId(into) };
                let after = change_visibly(&shard, change).await?;
                Ok(json!({ "jobs": cluster::jobs(&after) }))
            }
            Command::SplitPartition { partition } => {
                let change = Change::Split { tablet: TabletId(partition), to: Vec::new() };
                let after = change_visibly(&shard, change).await?;
                Ok(json!({ "jobs": cluster::jobs(&after) }))
            }
            Command::RebuildPartitions(options) => Box::pin(super::rebuild::run(&shard, options)).await,
            Command::Set { name, value } => {
                let after = change_visibly(&shard, Change::Set { name, value }).await?;
                Ok(json!({ "settings": after.settings }))
            }
            Command::HoldFiles => holds.begin(&shard).await,
            Command::KeepFiles { hold } => holds.keep(&shard, &hold),
            Command::ReleaseFiles { hold } => holds.release(&hold),
            Command::BeginBackup(options) => Box::pin(holds.exports().begin(&shard, options)).await,
            Command::ReadBackup { backup, page } => Box::pin(holds.exports().read(&shard, &backup, page)).await,
            Command::Follow { slot, reader, step } => holds.exports().feeds.run(&shard, slot, reader, step).await,
            Command::EndBackup { backup, is_stored } => holds.exports().end(&backup, is_stored),
        }
    })
}

/// Makes a change, and has all cores of this node adopt it, so that the user's next command sees it.
pub(super) async fn change_visibly(shard: &Shard, change: Change) -> Result<Arc<Topology>> {
    let after = shard.control().change_topology(change).await?;
    // The change is committed, so a failure here is not the command's: a heartbeat brings the topology again.
    let _ = shard.router().call_core(ShardId(0), calls::InstallTopology { topology: after.clone() }).await;
    Ok(after)
}

/// A core as people write it: `node1/0`.
fn seat(topology: &Topology, text: &str) -> Result<Seat> {
    let refused = || {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{text}\" is not a core of the cluster"))
            .with_hint("Write the node's name and the number of the core, for example node1/0.")
    };
    let (name, core) = text.rsplit_once('/').ok_or_else(refused)?;
    let core = core.parse().map(ShardId).map_err(|_| refused())?;
    let (node, _): (NodeId, _) = topology.member(name).ok_or_else(refused)?;
    Ok(Seat { node, core })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{catalog::Catalog, cluster::Member};

    fn tolerated_failures(topology: &Topology, statuses: &[Status], is_up: impl Fn(NodeId) -> bool) -> Option<usize> {
        Availability::assess(topology, &Catalog::default(), statuses, &[], is_up).tolerated_failures
    }

    #[test]
    fn replicas_that_fail_are_told_by_node() {
        let member = |name: &str| Member::new(name, ([10, 0, 0, 1], 5000).into(), 2);
        let topology = Topology::first(["a", "b"].map(member).into(), [TabletId(70_000), TabletId(70_001)], 2);
        let ailing = |node, tablet, ailment| Ailing { node: NodeId(node), tablet: TabletId(tablet), ailment };
        let status = |ailing: &[Ailing]| Status { ailing: ailing.into(), ..Status::default() };
        let statuses = [
            status(&[ailing(1, 70_001, Ailment::Stopped), ailing(2, 70_000, Ailment::Behind)]),
            status(&[ailing(1, 70_000, Ailment::Stopped)]),
        ];
        let expected = json!([
            { "node": "a", "state": "out of service until the node restarts", "partitions": [70_000, 70_001] },
            { "node": "b", "state": "behind", "partitions": [70_000] },
        ]);
        assert_eq!(Value::from(super::ailing(&topology, &statuses)), expected);
        assert_eq!(tolerated_failures(&topology, &[], |_| true), Some(0));
        assert_eq!(tolerated_failures(&topology, &statuses, |_| true), None);
    }

    #[test]
    fn a_new_replica_adds_tolerance_only_once_it_votes() {
        let (tablet, member) = (TabletId(70_000), |name| Member::new(name, ([10, 0, 0, 1], 5000).into(), 1));
        let [first, third, fourth] = [1, 3, 4].map(|node| Seat { node: NodeId(node), core: ShardId(0) });
        let changed = |topology: &Topology, change| topology.changed(&change, 0).unwrap().unwrap();
        let settled = |topology: &Topology| {
            let voters = topology.tablets[&tablet].wanted.iter().map(Place::id).collect();
            changed(topology, Change::Settle { tablet, voters })
        };
        let two = Topology::first(["a", "b", "c", "d"].map(member).into(), [tablet], 2);
        let growing = changed(&two, Change::Copy { tablet, to: third });
        assert_eq!(tolerated_failures(&growing, &[], |_| true), Some(0));
        assert_eq!(tolerated_failures(&settled(&growing), &[], |_| true), Some(1));

        let moving = changed(&settled(&growing), Change::Move { tablet, from: first, to: fourth });
        assert_eq!(tolerated_failures(&moving, &[], |_| true), Some(1));
        assert_eq!(tolerated_failures(&moving, &[], |node| node != first.node), Some(0));
        assert_eq!(tolerated_failures(&settled(&moving), &[], |node| node != first.node), Some(1));
    }
}
