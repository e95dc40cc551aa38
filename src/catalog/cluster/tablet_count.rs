//! How many tablets a cluster has for each core.
//!
//! Each tablet that a transaction writes logs a prepare, and an ordered read seeks in each, so one per core is fastest. More serve
//! only to balance the load, which equal nodes need only after the number of cores has changed.

use super::{Member, Settings, Topology};
use crate::base::ids::TabletId;

/// The topology of a new cluster.
pub fn first_topology(members: Vec<Member>, copies: usize, settings: Settings) -> Topology {
    let starts_compact = settings.starts_compact && members.iter().all(|member| member.cores == members[0].cores);
    let (per_core, weight) =
        if starts_compact { (1, settings.tablets_per_core) } else { (settings.tablets_per_core, 1) };
    let count = per_core as u32 * members.iter().map(|member| u32::from(member.cores)).sum::<u32>();
    let mut topology = Topology::first(members, TabletId::of_new_cluster(count), copies);
    // The largest tablet is split first, and its weight must tell that for as many splits in both layouts.
    topology.tablets.values_mut().for_each(|tablet| tablet.partitions *= weight as u16);
    Topology { settings: Settings { starts_compact, ..settings }, ..topology }
}

/// The cores that are to have work, with those of nodes that are silent for a moment.
pub(super) fn staying_cores(topology: &Topology) -> usize {
    let staying = topology.members.values().filter(|member| !member.is_leaving);
    staying.map(|member| usize::from(member.cores.saturating_sub(member.draining))).sum()
}

/// Whether the cluster began with one tablet for each of the cores that it has now.
fn is_compact(topology: &Topology) -> bool {
    let cores = staying_cores(topology);
    // A lost node's successor may not have joined yet.
    let lost: usize = topology.members.values().filter(|it| it.is_lost).map(|it| usize::from(it.cores)).sum();
    topology.settings.starts_compact && [cores, cores + lost].contains(&(topology.founders().count() - 1))
}

/// Tablets are split until there are so many for each core.
pub fn wanted_per_core(topology: &Topology) -> usize {
    if topology.members.len() == 1 || is_compact(topology) { 1 } else { topology.settings.tablets_per_core }
}
