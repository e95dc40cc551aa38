//! The table option `leader_zone`, checked against the table's other options and the cluster.

use crate::{
    base::{features::Feature, sqlstate::SqlState, zone::Zone},
    catalog::{Replication, ReplicationMode},
    cluster::{Topology, zones},
    error::{Error, Result},
};

/// Fails unless the leaders of a table can be in its leader zone. It may keep its `old` zone although that has lost its nodes.
pub fn check(topology: &Topology, replication: &Replication, is_ring: bool, old: Option<Zone>) -> Result<()> {
    let Some(zone) = replication.leader_zone else { return Ok(()) };
    let invalid =
        |message: String, hint: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint);
    let inapplicable = |option: &str, reason: &str| {
        let message = format!("parameter \"leader_zone\" does not apply to a table with {option}");
        let remedy =
            if old.is_some() { "Remove it first: ALTER TABLE … RESET (leader_zone)." } else { "Leave it out." };
        invalid(message, format!("{reason} {remedy}"))
    };
    if replication.mode == ReplicationMode::Multi {
        return Err(inapplicable("replication = 'multi'", "Every replica takes writes."));
    }
    if is_ring {
        return Err(inapplicable("partitioning = 'ring'", "Every node leads its own arcs."));
    }
    topology.require(Feature::PlacementRules)?;
    let known = zones::staying(topology);
    if known.contains(&zone) || old == Some(zone) {
        return Ok(());
    }
    let hint = match &Vec::from_iter(known.iter().map(Zone::as_str))[..] {
        [] => "Start the nodes with --zone, or leave leader_zone out.".to_owned(),
        names => format!("The zones are {}.", names.join(", ")),
    };
    Err(invalid(format!("no node is in zone \"{zone}\""), hint))
}
